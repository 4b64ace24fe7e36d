//! Metrics under the names that etcd's dashboards and alerts read.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use raftkv_etcd::{Code, VERSION};
use raftkv_protocol::{ErrorCode, RoleName};

use super::writer::Writer;
use super::{Durations, EventCounts, HttpStatistics, RequestKind, Sharded, Statistics};

/// The labels of a gRPC method.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MethodName {
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) kind: &'static str,
}

/// The values of the label `client_api_version`. Clients send any text, so all others count as the first.
const CLIENT_VERSIONS: [&str; 9] = ["unknown", "3.0", "3.1", "3.2", "3.3", "3.4", "3.5", "3.6", "3.7"];

/// The codes with which a call can end.
const CODES: [Code; 14] = [
    Code::OK,
    Code::Canceled,
    Code::Unknown,
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::NotFound,
    Code::PermissionDenied,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::OutOfRange,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::Unauthenticated,
];

/// The directions of messages.
const RECEIVED: usize = 0;
const SENT: usize = 1;

impl MethodName {
    fn labels(&self) -> Vec<(&'static str, &'static str)> {
        vec![
            ("grpc_type", self.kind),
            ("grpc_service", self.service),
            ("grpc_method", self.method),
        ]
    }
}

/// The number of calls of a method that have ended with a code; without a code, of those that have started.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CallCount {
    method: &'static MethodName,
    code: Option<Code>,
    /// Version of the clients that have started the calls.
    version: Option<&'static str>,
    calls: u64,
}

/// Counters and durations of all calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallStatistics {
    counts: Vec<CallCount>,
    durations: Vec<(&'static MethodName, Durations)>,
    /// Durations of the calls of `Range` that have failed, and of those that have succeeded.
    ranges: [Durations; 2],
    /// Answers of `/health`, in the same order.
    health_checks: [u64; 2],
    received_bytes: u64,
    sent_bytes: u64,
    /// Received and sent messages of streams. Those of other calls follow from their counts.
    messages: Vec<(&'static MethodName, [u64; 2])>,
    /// Conditions and ranges that transactions have read.
    txn_reads: u64,
}

/// The value of a method, which is created if it has none.
fn of_method<'a, T: Default>(
    values: &'a mut Vec<(&'static MethodName, T)>,
    method: &'static MethodName,
) -> &'a mut T {
    let known = values.iter().position(|(known, _)| std::ptr::eq(*known, method));
    let place = known.unwrap_or_else(|| {
        values.push((method, T::default()));
        values.len() - 1
    });
    &mut values[place].1
}

impl CallStatistics {
    /// Leaves out the histograms of the methods, as etcd does by default.
    pub(crate) fn omit_durations(&mut self) {
        self.durations.clear();
    }

    /// The number of calls of the methods with this name that have succeeded.
    fn succeeded(&self, method: &str) -> u64 {
        let counts = self.counts.iter();
        let counts = counts.filter(|count| count.method.method == method && count.code == Some(Code::OK));
        counts.map(|count| count.calls).sum()
    }

    /// The received or the sent messages of each method.
    fn messages(&self, direction: usize) -> impl Iterator<Item = (Vec<(&'static str, &'static str)>, u64)> {
        let single = self.counts.iter().filter(move |count| match direction {
            RECEIVED => count.code.is_none() && count.method.kind != "bidi_stream",
            _ => count.code == Some(Code::OK) && count.method.kind == "unary",
        });
        let single = single.map(|count| (count.method, count.calls));
        let streamed = self
            .messages
            .iter()
            .map(move |(method, counts)| (*method, counts[direction]));
        summed(
            single
                .chain(streamed)
                .map(|(method, count)| (method.labels(), count)),
        )
    }

    fn count(&mut self, more: CallCount) {
        match self.counts.iter_mut().find(|count| {
            std::ptr::eq(count.method, more.method)
                && (count.code, count.version) == (more.code, more.version)
        }) {
            Some(count) => count.calls += more.calls,
            None => self.counts.push(more),
        }
    }
}

/// Counters of the calls of the etcd API, shared by all clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallCounts(Arc<Sharded<CallStatistics>>);

impl CallCounts {
    /// Counts the start of a call with this value of the header field `client-api-version`.
    pub(crate) fn start(&self, method: &'static MethodName, version: Option<&[u8]>) -> CountedCall {
        let known = CLIENT_VERSIONS
            .into_iter()
            .find(|known| Some(known.as_bytes()) == version);
        self.0.own().count(CallCount {
            method,
            code: None,
            version: known.or(Some(CLIENT_VERSIONS[0])),
            calls: 1,
        });
        CountedCall {
            counts: self.clone(),
            method,
            code: Code::Canceled,
            began: Instant::now(),
        }
    }

    /// The sums. As in etcd, each count of the `methods` exists from the start, so that `rate()` sees its first call.
    pub(crate) fn values(&self, methods: impl Iterator<Item = &'static MethodName>) -> CallStatistics {
        let mut sum = CallStatistics::default();
        for method in methods {
            let none = |code, version| CallCount {
                method,
                code,
                version,
                calls: 0,
            };
            sum.counts.push(none(None, Some(CLIENT_VERSIONS[0])));
            sum.messages.push((method, [0; 2]));
            sum.counts.extend(CODES.map(|code| none(Some(code), None)));
        }
        for shard in self.0.all() {
            shard.counts.iter().for_each(|count| sum.count(count.clone()));
            for (method, durations) in &shard.durations {
                of_method(&mut sum.durations, method).add(durations);
            }
            for (method, [received, sent]) in &shard.messages {
                let messages = of_method(&mut sum.messages, method);
                *messages = [messages[RECEIVED] + received, messages[SENT] + sent];
            }
            sum.txn_reads += shard.txn_reads;
            for outcome in 0..2 {
                sum.ranges[outcome].add(&shard.ranges[outcome]);
                sum.health_checks[outcome] += shard.health_checks[outcome];
            }
            sum.received_bytes += shard.received_bytes;
            sum.sent_bytes += shard.sent_bytes;
        }
        sum
    }

    /// Counts an answer of `/health`.
    pub(crate) fn checked_health(&self, is_healthy: bool) {
        self.0.own().health_checks[usize::from(is_healthy)] += 1;
    }

    /// Counts the size of a request.
    pub(crate) fn received(&self, bytes: usize) {
        self.0.own().received_bytes += bytes as u64;
    }

    /// Counts a request of a call that has many.
    pub(crate) fn received_in_stream(&self, method: &'static MethodName, bytes: usize) {
        let mut statistics = self.0.own();
        statistics.received_bytes += bytes as u64;
        of_method(&mut statistics.messages, method)[RECEIVED] += 1;
    }

    /// Counts the conditions and ranges of a transaction.
    pub(crate) fn read_in_txn(&self, reads: usize) {
        self.0.own().txn_reads += reads as u64;
    }
}

/// A call under way. Dropping it counts its end with `code`.
#[derive(Debug)]
pub(crate) struct CountedCall {
    counts: CallCounts,
    pub(crate) method: &'static MethodName,
    pub(crate) code: Code,
    began: Instant,
}

impl CountedCall {
    /// Counts the size of responses, and their number in a stream.
    pub(crate) fn sent(&self, bytes: usize, streamed: u64) {
        let mut statistics = self.counts.0.own();
        statistics.sent_bytes += bytes as u64;
        if streamed > 0 {
            of_method(&mut statistics.messages, self.method)[SENT] += streamed;
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        let mut statistics = self.counts.0.own();
        statistics.count(CallCount {
            method: self.method,
            code: Some(self.code),
            version: None,
            calls: 1,
        });
        let took = self.began.elapsed();
        // These calls wait for other clients, and etcd's alert would take that for a slow server.
        if !matches!(self.method.method, "Lock" | "Campaign") {
            of_method(&mut statistics.durations, self.method).record(took);
        }
        if self.method.method == "Range" {
            statistics.ranges[usize::from(self.code == Code::OK)].record(took);
        }
    }
}

impl Statistics {
    /// Size of the LSM store, the memtables and history, in bytes. It is never 0, because etcdctl divides by it.
    pub(crate) fn data_bytes(&self) -> u64 {
        let memtables = self
            .node
            .running
            .as_ref()
            .map_or(0, |running| running.memtables.bytes);
        (self.store.base_bytes + self.store.history_bytes + memtables).max(1)
    }

    /// The value of [`Statistics::data_bytes`] at which puts would be refused; `None`: free space is unknown.
    pub(crate) fn quota_bytes(&self) -> Option<u64> {
        let disk = self.node.running.as_ref()?.disk;
        Some(
            self.data_bytes()
                .saturating_add(disk.free_bytes?.saturating_sub(disk.reserve_bytes)),
        )
    }
}

impl Writer<'_> {
    pub(super) fn etcd(&mut self, statistics: &Statistics, http: &HttpStatistics) -> fmt::Result {
        let calls = &http.etcd_calls;
        let status = &statistics.node.status;
        let last = statistics
            .node
            .running
            .as_ref()
            .map_or(0, |running| running.log.last.get());
        let size = statistics.data_bytes();
        for (name, help, value) in [
            (
                "etcd_server_has_leader",
                "1: this node knows a leader.",
                u64::from(status.leader.is_some()),
            ),
            (
                "etcd_server_is_leader",
                "1: this node is the leader.",
                u64::from(status.role == RoleName::Leader),
            ),
            (
                "etcd_server_proposals_pending",
                "Log entries that are not committed yet.",
                last.saturating_sub(status.commit_index),
            ),
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the LSM store, the memtables and history.",
                size,
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Size of the LSM store, the memtables and history.",
                size,
            ),
            (
                "etcd_debugging_mvcc_watcher_total",
                "Number of active watches.",
                statistics.watches as u64,
            ),
            (
                "etcd_debugging_mvcc_pending_events_total",
                "Events that wait to be sent to watches.",
                statistics.pending_events,
            ),
        ] {
            self.gauge(name, help, value)?;
        }
        if let Some(quota) = statistics.quota_bytes() {
            self.gauge(
                "etcd_server_quota_backend_bytes",
                "Size of the data plus the free space above the reserve.",
                quota,
            )?;
        }
        self.counter(
            "etcd_server_leader_changes_seen_total",
            "Changes of the leader.",
            statistics.events.leader_changes,
        )?;
        self.counter(
            "etcd_server_proposals_committed_total",
            "Commit index.",
            status.commit_index,
        )?;
        self.counter(
            "etcd_server_proposals_applied_total",
            "Applied index.",
            status.applied_index,
        )?;
        let failed = statistics
            .requests
            .endings()
            .filter_map(|(kind, _, ending, count)| {
                (kind == RequestKind::Write
                    && matches!(ending?, ErrorCode::NoLeader | ErrorCode::OutcomeUnknown))
                .then_some(count)
            });
        self.counter(
            "etcd_server_proposals_failed_total",
            "Writes that found no leader or were not confirmed.",
            failed.sum::<u64>(),
        )?;
        self.histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Write and sync of one batch of log entries.",
            &statistics.work.log_writes,
        )?;
        self.histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "Last write and sync of a flush to the LSM store.",
            &statistics.work.flush_ends,
        )?;
        if let Some(keys) = http.keys {
            self.gauge(
                "etcd_debugging_mvcc_keys_total",
                "Number of keys at the last count.",
                keys,
            )?;
        }
        self.counter(
            "etcd_debugging_mvcc_db_compaction_keys_total",
            "Changes that were removed from the files of history.",
            statistics.store.trimmed_events,
        )?;
        self.gauge(
            "etcd_debugging_mvcc_current_revision",
            "Current revision of the store.",
            statistics.node.status.revision.0,
        )?;
        self.gauge(
            "etcd_debugging_mvcc_compact_revision",
            "Oldest revision at which historical reads and watches can begin.",
            statistics
                .node
                .running
                .as_ref()
                .map_or(0, |running| running.oldest_revision.0),
        )?;
        self.etcd_member(statistics)?;
        self.etcd_version_2()?;
        self.etcd_work(&statistics.events, calls)?;
        self.peers(&statistics.peers)?;
        self.calls(calls)
    }

    fn etcd_member(&mut self, statistics: &Statistics) -> fmt::Result {
        let id = format!("{:x}", statistics.member_id.0);
        let minor = VERSION.rsplit_once('.').map_or(VERSION, |(minor, _)| minor);
        for (name, help, label) in [
            (
                "etcd_server_version",
                "Version of the served etcd API.",
                ("server_version", VERSION),
            ),
            (
                "etcd_cluster_version",
                "Version of the served etcd API, without its patch level.",
                ("cluster_version", minor),
            ),
            ("etcd_server_id", "Id of this member.", ("server_id", &id)),
        ] {
            self.gauges(name, help, [([label], 1)])?;
        }
        self.gauge(
            "etcd_server_is_learner",
            "1: this node is a learner.",
            u64::from(statistics.node.status.role == RoleName::Learner),
        )
    }

    /// The template of Zabbix needs these counters, which stay at 0 without the API v2.
    fn etcd_version_2(&mut self) -> fmt::Result {
        for name in [
            "etcd_debugging_store_reads_total",
            "etcd_debugging_store_writes_total",
            "etcd_debugging_store_expires_total",
        ] {
            self.counter(name, "Operations of the API v2, which is not served.", 0_u64)?;
        }
        Ok(())
    }

    fn etcd_work(&mut self, events: &EventCounts, calls: &CallStatistics) -> fmt::Result {
        self.counter("etcd_mvcc_put_total", "Applied puts.", events.puts)?;
        self.counter("etcd_mvcc_delete_total", "Deleted keys.", events.deletes)?;
        self.counter(
            "etcd_mvcc_range_total",
            "Ranges and conditions that calls of the etcd API have read.",
            calls.succeeded("Range") + calls.succeeded("RangeStream") + calls.txn_reads,
        )?;
        self.counter(
            "etcd_mvcc_txn_total",
            "Calls of Txn that have succeeded.",
            calls.succeeded("Txn"),
        )?;
        self.counter(
            "etcd_server_slow_apply_total",
            "Batches that applied log entries and took more than 100 ms.",
            events.slow_applies,
        )?;
        let [failures, successes] = calls.health_checks;
        self.untyped(
            "etcd_server_health_failures",
            "Failed checks of /health.",
            failures,
        )?;
        self.untyped(
            "etcd_server_health_success",
            "Passed checks of /health.",
            successes,
        )?;
        let [failed, succeeded] = &calls.ranges;
        self.histograms(
            "etcd_server_range_duration_seconds",
            "Duration of the calls of Range.",
            [
                ([("success", "true")], succeeded),
                ([("success", "false")], failed),
            ]
            .into_iter(),
        )
    }

    fn calls(&mut self, calls: &CallStatistics) -> fmt::Result {
        self.counter(
            "etcd_network_client_grpc_received_bytes_total",
            "Size of the requests of the etcd API.",
            calls.received_bytes,
        )?;
        self.counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "Size of the responses of the etcd API.",
            calls.sent_bytes,
        )?;
        self.counters(
            "grpc_server_msg_received_total",
            "Requests of the etcd API.",
            calls.messages(RECEIVED),
        )?;
        self.counters(
            "grpc_server_msg_sent_total",
            "Responses of the etcd API.",
            calls.messages(SENT),
        )?;
        self.histograms(
            "grpc_server_handling_seconds",
            "Duration of the calls of the etcd API that have ended.",
            calls
                .durations
                .iter()
                .map(|(method, durations)| (method.labels(), durations)),
        )?;
        let labelled = |count: &CallCount| {
            let mut labels = count.method.labels();
            labels.extend(count.code.map(|code| ("grpc_code", code.name())));
            (labels, count.calls)
        };
        let (ended, started): (Vec<_>, Vec<_>) = calls.counts.iter().partition(|count| count.code.is_some());
        let by_client = |count: &CallCount| {
            let kind = if count.method.kind == "unary" {
                "unary"
            } else {
                "stream"
            };
            (
                vec![
                    ("type", kind),
                    ("client_api_version", count.version.unwrap_or_default()),
                ],
                count.calls,
            )
        };
        self.counters(
            "etcd_server_client_requests_total",
            "Calls of the etcd API that have started, by the version of their client.",
            summed(started.iter().copied().map(by_client)),
        )?;
        self.counters(
            "grpc_server_started_total",
            "Calls of the etcd API that have started.",
            summed(started.into_iter().map(labelled)),
        )?;
        self.counters(
            "grpc_server_handled_total",
            "Calls of the etcd API that have ended.",
            ended.into_iter().map(labelled),
        )
    }
}

/// Adds up the counts with equal labels.
fn summed<L: Ord>(counts: impl Iterator<Item = (L, u64)>) -> impl Iterator<Item = (L, u64)> {
    let mut sums = BTreeMap::<L, u64>::new();
    counts.for_each(|(labels, count)| *sums.entry(labels).or_default() += count);
    sums.into_iter()
}
