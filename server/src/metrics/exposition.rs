//! Metrics in Prometheus' text format (0.0.4), which all common scrapers can read. The meaning of a published
//! name never changes.

use std::fmt;
use std::time::{Duration, SystemTime};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::registry::Registry;
use raftkv_protocol::{ErrorCode, NodeInfo, PrefixSize, RoleName};
use raftkv_replica::{FollowerStatistics, NodeStatistics, RunningStatistics, Warning, WarningKind};

use super::process::Process;
use super::writer::Writer;
use super::{
    EventCounts, HttpStatistics, Requests, Statistics, StoreStatistics, TlsStatistics, WorkStatistics,
};
use crate::access::Problems;

/// Media type of the output of [`text`].
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Encodes all metrics as text.
#[must_use]
pub(crate) fn text(statistics: Statistics, http: HttpStatistics) -> String {
    let collector = StatisticsCollector {
        statistics,
        http,
        process: Process::look(),
    };
    let mut registry = Registry::default();
    registry.register_collector(Box::new(collector));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("a string accepts all text");
    text
}

#[derive(Debug)]
struct StatisticsCollector {
    statistics: Statistics,
    http: HttpStatistics,
    process: Process,
}

impl Collector for StatisticsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut to = Writer(encoder);
        let statistics = &self.statistics;
        to.node(&statistics.node)?;
        to.cluster_versions(&statistics.info)?;
        to.sites(&statistics.info.sites)?;
        to.warnings(&statistics.warnings)?;
        to.gauges(
            "raftkv_setting_differs",
            "1: this setting should be equal on all members, and this node does not have the most common value.",
            statistics.differing_settings.iter().map(|setting| ([("setting", &*setting.name)], 1)),
        )?;
        to.repairs(statistics)?;
        if let Some(running) = &statistics.node.running {
            to.consensus(running)?;
            to.followers(&running.followers)?;
            to.state(running)?;
            to.prefix_sizes(&running.prefix_sizes)?;
        }
        to.history(statistics)?;
        to.idempotency_keys(statistics)?;
        to.events(&statistics.events)?;
        to.requests(&statistics.requests)?;
        to.waiting(statistics)?;
        to.connections(statistics, self.http.connections)?;
        to.http(&self.http)?;
        to.tls(self.http.tls)?;
        to.access(self.http.access.as_ref())?;
        to.work(&statistics.work)?;
        to.files(&statistics.store)?;
        to.etcd(statistics, &self.http)?;
        to.process(&self.process)
    }
}

/// The value of a gauge for a yes or no.
fn flag(holds: bool) -> u64 {
    u64::from(holds)
}

fn seconds(duration: Duration) -> f64 {
    duration.as_secs_f64()
}

impl Writer<'_> {
    fn cluster_versions(&mut self, info: &NodeInfo) -> fmt::Result {
        self.gauge(
            "raftkv_cluster_version",
            "Cluster version; 0 before this node belongs to a cluster.",
            info.cluster_version.map_or(0, |version| u64::from(version.0)),
        )?;
        self.gauge(
            "raftkv_highest_cluster_version",
            "Highest cluster version that this build can apply.",
            u64::from(info.highest_cluster_version.0),
        )
    }

    fn warnings(&mut self, warnings: &[Warning]) -> fmt::Result {
        let count = |kind| warnings.iter().filter(|warning| warning.kind == kind).count();
        self.gauges(
            "raftkv_warnings",
            "Warnings in the status of this node that report a danger to its data.",
            WarningKind::NAMED
                .iter()
                .map(|(kind, name)| ([("kind", *name)], count(*kind))),
        )
    }

    fn node(&mut self, node: &NodeStatistics) -> fmt::Result {
        let status = &node.status;
        let cluster = status.cluster.map(|cluster| cluster.to_string());
        let labels = [
            ("id", &*status.name.0),
            ("version", &status.version),
            ("cluster_id", cluster.as_deref().unwrap_or_default()),
        ];
        self.gauges(
            "raftkv_info",
            "Always 1; the labels identify this node.",
            [(labels, 1_u64)],
        )?;
        self.gauge(
            "raftkv_ready",
            "1: this node is a member, knows a leader and has caught up.",
            flag(status.ready),
        )?;
        self.gauge(
            "raftkv_is_leader",
            "1: this node is the leader.",
            flag(status.role == RoleName::Leader),
        )?;
        self.gauge(
            "raftkv_has_leader",
            "1: this node knows a leader.",
            flag(status.leader.is_some()),
        )?;
        let votes = !matches!(status.role, RoleName::Learner);
        self.gauge("raftkv_is_voter", "1: this node is a voter.", flag(votes))?;
        let voters = status.members.iter().filter(|member| member.voter).count();
        self.gauge("raftkv_voters", "Number of voters.", voters)?;
        let learners = status.members.len() - voters;
        self.gauge(
            "raftkv_learners",
            "Number of learners, which do not vote (yet).",
            learners,
        )?;
        self.gauge("raftkv_term", "Consensus term.", status.term)?;
        self.gauge(
            "raftkv_commit_index",
            "Index of the last log entry known to be stored by a majority.",
            status.commit_index,
        )?;
        self.gauge(
            "raftkv_applied_index",
            "Index of the last log entry applied to this node's state.",
            status.applied_index,
        )?;
        self.gauge(
            "raftkv_revision",
            "Current revision of the store, which counts changes.",
            status.revision.0,
        )
    }

    fn consensus(&mut self, running: &RunningStatistics) -> fmt::Result {
        let log = running.log;
        self.gauge(
            "raftkv_log_first_index",
            "Index of the first entry in the log.",
            log.first.get(),
        )?;
        self.gauge(
            "raftkv_log_last_index",
            "Index of the last entry in the log, durable or not.",
            log.last.get(),
        )?;
        self.gauge(
            "raftkv_log_durable_index",
            "Index of the last log entry that is durable on this node.",
            log.durable.get(),
        )?;
        self.gauge(
            "raftkv_is_quarantined",
            "1: this node's state differs from the other nodes', so it stopped serving; replace it.",
            flag(running.is_quarantined),
        )?;
        let Some(contact) = running.leader_contact else {
            return Ok(());
        };
        self.gauge(
            "raftkv_leader_contact_seconds",
            "Time since this node last heard from a leader; 0 on the leader.",
            seconds(contact),
        )
    }

    fn followers(&mut self, followers: &[FollowerStatistics]) -> fmt::Result {
        let member = |follower: &FollowerStatistics| [("member", follower.name.to_string())];
        self.gauges(
            "raftkv_follower_match_index",
            "On the leader: index of the last log entry that this member has stored durably.",
            followers
                .iter()
                .map(|follower| (member(follower), follower.matched.map_or(0, |index| index.get()))),
        )?;
        self.gauges(
            "raftkv_follower_contact_seconds",
            "On the leader: time since this member last answered.",
            followers
                .iter()
                .filter_map(|follower| Some((member(follower), seconds(follower.silence?)))),
        )?;
        self.gauges(
            "raftkv_follower_needs_snapshot",
            "On the leader, 1: this member lags so far that the log no longer has its next entry.",
            followers
                .iter()
                .map(|follower| (member(follower), flag(follower.needs_snapshot))),
        )
    }

    fn history(&mut self, statistics: &Statistics) -> fmt::Result {
        if let Some(age) = statistics.info.details.history_seconds {
            self.gauge(
                "raftkv_history_seconds",
                "Age of the oldest change in this node's history, which is how far an undo reaches back.",
                age,
            )?;
        }
        self.gauges(
            "raftkv_history_shortened",
            "1: this limit has made the history shorter than --history-seconds.",
            statistics
                .short_history
                .map(|limit| ([("limit", limit.name())], 1_u64)),
        )
    }

    fn idempotency_keys(&mut self, statistics: &Statistics) -> fmt::Result {
        let Some(keys) = statistics.idempotency_keys else {
            return Ok(());
        };
        self.gauge(
            "raftkv_idempotency_keys",
            "Number of stored idempotency keys.",
            keys.count,
        )?;
        self.gauge(
            "raftkv_idempotency_window_seconds",
            "Age below which all idempotency keys are stored: 86400, unless they have exceeded their limit.",
            seconds(keys.window),
        )
    }

    fn prefix_sizes(&mut self, sizes: &[PrefixSize]) -> fmt::Result {
        let label = |size: &PrefixSize| [("prefix", size.limit.prefix.escape_ascii().to_string())];
        self.gauges(
            "raftkv_prefix_bytes",
            "Size of the keys and values of a prefix that has a size limit.",
            sizes.iter().filter_map(|size| Some((label(size), size.bytes?))),
        )?;
        self.gauges(
            "raftkv_prefix_limit_bytes",
            "Size limit of a prefix.",
            // The encoder accepts no larger integer.
            sizes
                .iter()
                .map(|size| (label(size), size.limit.max_bytes.min(i64::MAX as u64))),
        )
    }

    fn state(&mut self, running: &RunningStatistics) -> fmt::Result {
        self.gauge(
            "raftkv_oldest_revision",
            "Oldest revision at which historical reads and watches can begin.",
            running.oldest_revision.0,
        )?;
        self.gauge("raftkv_leases", "Number of active leases.", running.leases)?;
        self.gauge(
            "raftkv_sessions",
            "Number of active client sessions.",
            running.sessions,
        )?;
        if let Some(lag) = running.archive_lag {
            self.gauge(
                "raftkv_archive_lag_seconds",
                "Age of the newest state that the archive can restore, from the reports of kvctl archive run.",
                seconds(lag),
            )?;
        }
        let memtables = running.memtables;
        self.gauge(
            "raftkv_overlay_bytes",
            "Approximate memory of writes that are not flushed to disk yet.",
            memtables.bytes,
        )?;
        self.gauge(
            "raftkv_overlay_limit_bytes",
            "Limit of that memory (--overlay-mib).",
            memtables.limit_bytes,
        )?;
        self.gauge(
            "raftkv_overlay_undrained",
            "Memtables that wait to be flushed, including the one being flushed.",
            memtables.pending_flushes,
        )?;
        self.gauge(
            "raftkv_writes_slowed",
            "Writes delayed because flushes do not keep up.",
            running.slowed_writes,
        )?;
        let disk = running.disk;
        self.gauge(
            "raftkv_disk_reserve_bytes",
            "Free disk space below which puts are refused (--disk-reserve-mib).",
            disk.reserve_bytes,
        )?;
        self.gauge(
            "raftkv_disk_is_low",
            "1: puts are refused because the disk is nearly full.",
            flag(disk.is_low),
        )?;
        disk.free_bytes.map_or(Ok(()), |free| {
            self.gauge(
                "raftkv_disk_free_bytes",
                "Free space on the disk of the data directory.",
                free,
            )
        })
    }

    fn events(&mut self, events: &EventCounts) -> fmt::Result {
        self.counter(
            "raftkv_leader_changes_total",
            "Changes of the leader as seen by this node, including the first leader.",
            events.leader_changes,
        )?;
        self.counter(
            "raftkv_elections_won_total",
            "Elections that this node won.",
            events.elections_won,
        )?;
        self.counter(
            "raftkv_leaderships_lost_total",
            "Times that this node ceased to be the leader.",
            events.leaderships_lost,
        )?;
        self.counter(
            "raftkv_snapshots_sent_total",
            "Snapshots delivered to other nodes.",
            events.snapshots_sent,
        )?;
        self.counter(
            "raftkv_snapshots_received_total",
            "Snapshots installed by this node.",
            events.snapshots_received,
        )?;
        self.counter(
            "raftkv_differences_total",
            "Times that another node was found to have computed a different state from the same log.",
            events.differences,
        )?;
        self.counter(
            "raftkv_damaged_files_total",
            "Damaged log and history files found.",
            events.damaged_files,
        )?;
        self.counter(
            "raftkv_snapshot_sent_bytes_total",
            "Bytes of snapshots sent to other nodes.",
            events.snapshot_bytes_sent,
        )?;
        self.counter(
            "raftkv_snapshot_received_bytes_total",
            "Bytes of snapshots received by this node.",
            events.snapshot_bytes_received,
        )?;
        self.upkeep(events)
    }

    /// Writes the metrics of scrubs and backups. A time is present only after the first one since startup has
    /// ended.
    fn upkeep(&mut self, events: &EventCounts) -> fmt::Result {
        self.time(
            "raftkv_last_scrub_timestamp_seconds",
            "End of this node's last complete scrub pass, in seconds since 1970.",
            events.last_scrub,
        )?;
        self.gauge(
            "raftkv_last_scrub_findings",
            "Differences and damaged files found by the last scrub pass.",
            events.scrub_findings(),
        )?;
        self.time(
            "raftkv_last_backup_timestamp_seconds",
            "Time when a client last read a complete backup of this node, in seconds since 1970.",
            events.last_backup,
        )?;
        let backups = [
            ("complete", events.backups_complete),
            ("incomplete", events.backups_incomplete),
        ];
        self.counters(
            "raftkv_backups_total",
            "Backups that clients read from this node, by whether they read all of it.",
            backups
                .into_iter()
                .map(|(result, count)| ([("result", result)], count)),
        )
    }

    fn requests(&mut self, requests: &Requests) -> fmt::Result {
        let endings = requests.endings().map(|(kind, from, ending, count)| {
            let code = ending.map_or("ok", ErrorCode::name);
            ([("kind", kind.name()), ("from", from), ("code", code)], count)
        });
        self.counters(
            "raftkv_requests_total",
            "Answered requests by kind, sender and result; those from nodes were forwarded for clients.",
            endings,
        )?;
        let took = requests
            .durations()
            .map(|(kind, from, durations)| ([("kind", kind.name()), ("from", from)], durations));
        self.histograms(
            "raftkv_request_duration_seconds",
            "Time from reading a request to its answer.",
            took,
        )
    }

    fn waiting(&mut self, statistics: &Statistics) -> fmt::Result {
        let backlog = statistics.backlog;
        self.gauge(
            "raftkv_apply_delay_seconds",
            "Time for which the oldest committed entry has waited to be applied.",
            backlog.apply_delay.as_secs_f64(),
        )?;
        self.gauge(
            "raftkv_writes_queued",
            "Writes that wait at the leader for their turn to enter the log.",
            backlog.queued_writes,
        )?;
        self.counter(
            "raftkv_writes_refused_total",
            "Writes refused as overloaded after they have waited for their turn.",
            backlog.refused_writes,
        )?;
        self.gauge(
            "raftkv_requests_waiting",
            "Requests received and not answered yet.",
            statistics.node.waiting_requests,
        )?;
        self.gauge(
            "raftkv_requests_waiting_bytes",
            "Total size of the requests that wait for an answer.",
            statistics.waiting_bytes,
        )
    }

    fn connections(&mut self, statistics: &Statistics, http: usize) -> fmt::Result {
        let counts = [("native", statistics.native_clients), ("http", http)];
        self.gauges(
            "raftkv_connections",
            "Open connections of clients, and of nodes that forward requests.",
            counts.map(|(protocol, count)| ([("protocol", protocol)], count)),
        )?;
        self.gauge("raftkv_watches", "Number of active watches.", statistics.watches)
    }

    fn http(&mut self, http: &HttpStatistics) -> fmt::Result {
        self.time(
            "raftkv_token_expires_timestamp_seconds",
            "First expiry of a token that clients use at this node, if it is within 14 days, in seconds since 1970.",
            http.token_expires,
        )?;
        self.gauge(
            "raftkv_rate_limits",
            "Number of rate limits in force.",
            http.rate_limits,
        )?;
        self.counter(
            "raftkv_http_connections_refused_total",
            "HTTP connections refused because all others had requests in progress.",
            http.refused,
        )?;
        self.counters(
            "raftkv_http_responses_total",
            "Responses to HTTP requests, by status.",
            http.answers
                .iter()
                .map(|(status, count)| ([("status", status.to_string())], *count)),
        )
    }

    fn access(&mut self, problems: Option<&Problems>) -> fmt::Result {
        let Some(problems) = problems else { return Ok(()) };
        self.gauge(
            "raftkv_access_reload_failed",
            "1 while the access file is invalid or unreadable, and grants nothing new.",
            u32::from(problems.reload_failure.is_some()),
        )?;
        self.gauge(
            "raftkv_access_doubtful_lines",
            "Lines of the access file that probably do not have the intended meaning.",
            problems.doubtful_lines,
        )
    }

    fn tls(&mut self, tls: Option<TlsStatistics>) -> fmt::Result {
        let Some(tls) = tls else { return Ok(()) };
        self.counter(
            "raftkv_tls_handshakes_refused_total",
            "Failed TLS handshakes on both ports, mostly because of missing, expired or untrusted \
             certificates.",
            tls.refused,
        )?;
        self.gauge(
            "raftkv_tls_reload_failed",
            "1 while the certificate files are invalid or unreadable, and their previous content is in force.",
            u32::from(tls.reload_failed),
        )?;
        self.time(
            "raftkv_certificate_expires_timestamp_seconds",
            "Expiry of this node's certificate or of an intermediate one, whichever is first, in seconds \
             since 1970.",
            Some(tls.certificate_expires),
        )
    }

    /// Writes a time in seconds since 1970; without a time, the metric is left out entirely.
    fn time(&mut self, name: &str, help: &str, time: Option<SystemTime>) -> fmt::Result {
        let since_1970 = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        since_1970.map_or(Ok(()), |since_1970| self.gauge(name, help, since_1970.as_secs()))
    }

    fn work(&mut self, work: &WorkStatistics) -> fmt::Result {
        self.histogram(
            "raftkv_log_write_duration_seconds",
            "Time to write a batch of entries to the log and sync it.",
            &work.log_writes,
        )?;
        self.histogram(
            "raftkv_drain_duration_seconds",
            "Time to flush a memtable to disk, including pauses.",
            &work.flushes,
        )?;
        self.histogram(
            "raftkv_compaction_duration_seconds",
            "Time of compaction steps, each of which merges a part of some tables.",
            &work.compactions,
        )
    }

    fn files(&mut self, store: &StoreStatistics) -> fmt::Result {
        self.gauge(
            "raftkv_base_bytes",
            "Approximate size of the tables on disk.",
            store.base_bytes,
        )?;
        self.gauge(
            "raftkv_base_waiting_tables",
            "Tables that wait for compaction; a growing number means that compaction does not keep up.",
            store.waiting_tables,
        )?;
        self.gauge(
            "raftkv_base_tombstones",
            "Number of deletions stored in the LSM store.",
            store.tombstones,
        )?;
        self.gauge(
            "raftkv_base_index_bytes",
            "Memory use of the indexes and filters of the LSM store.",
            store.index_bytes,
        )?;
        self.gauge(
            "raftkv_history_bytes",
            "Size of the history files.",
            store.history_bytes,
        )?;
        self.gauge(
            "raftkv_history_events",
            "Number of changes kept in history.",
            store.history_events,
        )
    }

    fn process(&mut self, process: &Process) -> fmt::Result {
        self.counter(
            "process_cpu_seconds_total",
            "User and system CPU time.",
            seconds(process.cpu),
        )?;
        self.counters(
            "raftkv_thread_cpu_seconds_total",
            "User and system CPU time of the running threads with a name.",
            (process.thread_cpu_s.iter()).map(|(name, time)| ([("thread", name.as_str())], *time)),
        )?;
        let gauges = [
            (
                "process_resident_memory_bytes",
                "Resident memory.",
                process.resident_bytes,
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory.",
                process.virtual_bytes,
            ),
            ("process_threads", "Threads.", process.threads),
            ("process_open_fds", "Open files and sockets.", process.open_files),
            (
                "process_max_fds",
                "Maximum number of open files and sockets.",
                process.max_open_files,
            ),
        ];
        for (name, help, value) in gauges {
            if let Some(value) = value {
                self.gauge(name, help, value)?;
            }
        }
        self.counter(
            "raftkv_dropped_log_lines_total",
            "Log lines dropped because the reader of standard error did not keep up.",
            process.dropped_log_lines,
        )?;
        process.started_s.map_or(Ok(()), |started| {
            self.gauge(
                "process_start_time_seconds",
                "Start of this process, in seconds since 1970.",
                started,
            )
        })
    }
}
