//! Reports of the loop: statistics for metrics, the state for other threads, and log lines.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use raftkv_protocol::{ClusterVersion, PeerMessage, RaftBody};
use raftkv_raft::{Index, Time};
use raftkv_replica::{Input, LogEvent, Restart, Warning};
use raftkv_store::Store;
use tracing::info;

use super::NodeLoop;
use crate::error::ServerError;
use crate::metrics::Statistics;

/// Interval between log lines about the progress of a received snapshot.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between checks whether the node is ready, until it is.
const READY_INTERVAL: Duration = Duration::from_millis(50);

/// Time for which `status` shows the warning of another thread.
const WARNING_TIME: Duration = Duration::from_secs(3600);

/// Duration above which etcd counts the application of an entry as slow.
const SLOW_APPLY: Duration = Duration::from_millis(100);

/// State of the reports.
#[derive(Debug, Default)]
pub(super) struct Reports {
    is_ready_reported: bool,
    /// The node has been admitted to a running cluster since its start.
    has_joined: bool,
    has_known_leader: std::cell::Cell<bool>,
    /// The last applied entry after the previous batch.
    applied: Option<Index>,
    /// The cluster version after the previous batch.
    version: Option<ClusterVersion>,
    next_look: Time,
    next_progress: Time,
    /// Received size of the current snapshot in bytes.
    received_bytes: u64,
}

impl NodeLoop {
    /// Collects the statistics for metrics.
    pub(super) fn statistics(&self) -> Statistics {
        let mut info = self.node.info();
        info.sites = self.node.sites(self.clock.now());
        info.details.history_seconds = self.node.history_seconds(self.clock.now());
        Statistics {
            node: self.node.statistics(self.clock.now()),
            backlog: self.node.backlog(self.clock.now()),
            info,
            member_id: self.node.member_id(),
            warnings: self.node.warnings(self.clock.now()),
            differing_settings: self.node.differing_settings(self.clock.now()),
            short_history: self.node.short_history(self.clock.now()).map(|short| short.limit),
            alarms: self.node.alarms(self.clock.now()),
            idempotency_keys: self.node.idempotency_keys(self.clock.now()),
            repair_times: self.repairs.times(),
            store: self.store.statistics(),
            requests: self.requests.clone(),
            waiting_bytes: self.inbox.pending().size_bytes(),
            work: self.work.clone(),
            events: self.event_counts,
            native_clients: self.state.native_clients.load(Ordering::Relaxed),
            watches: self.watches.watching(),
            pending_events: self.watches.pending_events(),
            peers: self
                .peers
                .traffic()
                .of_members(&self.node.member_list().members, self.context.identity),
        }
    }

    pub(super) fn publish_state(&self, now: Time) {
        let leader_term = self.node.leader_term(now);
        if leader_term.is_some() {
            self.reports.has_known_leader.set(true);
        }
        if let Some((raft, store)) = self.node.raft().zip(self.node.store()) {
            self.state.publish_position(raft.term(), store.revision());
        }
        self.state.publish_member_id(self.node.member_id());
        self.state.publish_pauses(self.node.pause_detector(), self.clock);
        let leader_wait = self.context.bounds.leader_wait;
        if self.state.publish(leader_term, leader_wait, self.node.store()) {
            self.forwards.recall();
        }
    }

    /// Publishes a removal. It follows the outputs, so that a node which starts again for it is not ended.
    pub(super) fn publish_removal(&self) {
        if self.node.is_removed() && !self.state.removal.has_begun() {
            self.state.removal.begin();
        }
    }

    /// Asks the supervisor of the node for another start.
    pub(super) fn leave(&self, restart: Restart) {
        match restart {
            // Like etcd, a member that is removed while it runs ends.
            Restart::Removed
                if self.state.ends_when_removed.load(Ordering::Acquire)
                    && self.reports.has_known_leader.get() => {}
            _ => self.state.leaving.begin(restart),
        }
    }

    /// Publishes the applied users, and how far they can be trusted.
    pub(super) fn publish_users(&mut self, now: Time) {
        self.state.users.publish(&self.node, now);
        if let Some(file) = &self.context.access {
            self.node.note_access_file(file.checksum());
        }
    }

    /// Publishes the gate. It follows the users, which the calls behind it need. It precedes the outputs, so that
    /// a client gets GOAWAY before the end of its watches, and does not resume them here.
    pub(super) fn publish_gate(&self, now: Time) {
        if self.state.gate.publish(self.node.gate(), self.node.is_starting()) && self.shutdown_until.is_none()
        {
            let reason = self.node.status(now).not_ready_because;
            info!(
                reason,
                "this node cannot serve, and sends its clients to other nodes"
            );
        }
    }

    pub(super) fn log_event(&mut self, log_event: &LogEvent) {
        let itself = raftkv_raft::NodeId(self.context.identity.0);
        self.event_counts.count(log_event, itself, SystemTime::now());
        match log_event {
            LogEvent::Formed(membership) => {
                self.reports.has_joined = !membership.member(itself).is_some_and(|member| member.voter);
                self.context.join_cluster(membership);
            }
            LogEvent::MembersChanged(membership) => {
                self.context.know_members(membership);
                self.peers.traffic().keep_members(membership);
                let leads = self.node.raft().is_some_and(|raft| raft.leader() == Some(itself));
                if let Some(before) = self.log_events.members.as_ref().filter(|_| leads) {
                    self.state.users.member_requests.log_others(before, membership);
                }
            }
            LogEvent::BackupBegun { backup, token } => {
                let client = self.inbox.pending().client(*token);
                return self.log_events.backup_begun(*backup, client);
            }
            LogEvent::SnapshotStarted { .. } => {
                let files = self.store.statistics();
                self.log_events.know_size(files.base_bytes + files.history_bytes);
            }
            LogEvent::WaitingFor { .. } | LogEvent::NoAnswerToJoin { .. } => {
                self.log_events.know_failures(self.peers.failures());
            }
            _ => {}
        }
        self.log_events.write(log_event);
    }

    pub(super) fn warn(&mut self, warning: Warning) {
        let until = self.clock.now().after(WARNING_TIME);
        self.handle(Input::Warning { warning, until });
    }

    /// Logs once that the node is ready.
    ///
    /// # Errors
    /// When the node needs users. Only now does it know that the cluster has none.
    pub(super) fn look_whether_ready(&mut self, now: Time) -> Result<(), ServerError> {
        if self.reports.is_ready_reported || now < self.reports.next_look {
            return Ok(());
        }
        self.reports.next_look = now.after(READY_INTERVAL);
        if self.node.status(now).ready {
            self.reports.is_ready_reported = true;
            match self.context.check_exposure() {
                // The cluster may just have made this node a voter, and would lose its quorum if that were the second.
                Err(error) if self.reports.has_joined => {
                    tracing::error!("this node serves no clients: {error}");
                }
                checked => checked?,
            }
            let after_ms = now.since(Time(0)).as_millis();
            // Test containers for etcd wait for the words of the last two fields.
            info!(
                after_ms = u64::try_from(after_ms).unwrap_or(u64::MAX),
                etcd_api = "ready to serve client requests",
                status = "SERVING",
                "ready: this node serves requests"
            );
            // Bitnami's start script waits for these words, to learn that the member has not been removed.
            if self.context.ports.etcd.is_of_etcd && self.node.member_list().members.len() > 1 {
                info!(
                    etcd_api = "established TCP streaming connection with remote peer",
                    "the other members accept this node"
                );
            }
        }
        Ok(())
    }

    /// Counts a batch that began at this time, if it was slow and has applied entries.
    pub(super) fn note_applied(&mut self, began: Time) {
        let applied = self.node.store().and_then(Store::applied);
        let has_applied = std::mem::replace(&mut self.reports.applied, applied) != applied;
        self.event_counts.slow_applies +=
            u64::from(has_applied && self.answered_at.since(began) > SLOW_APPLY);
    }

    /// Logs a raise of the cluster version, which an old cluster makes without being asked.
    pub(super) fn note_cluster_version(&mut self) {
        let filled = self.node.store().filter(|store| store.applied().is_some());
        let version = filled.map(Store::cluster_version);
        if let Some((from, to)) = std::mem::replace(&mut self.reports.version, version).zip(version)
            && from < to
        {
            info!(from = from.0, to = to.0, "the cluster version has been raised");
        }
    }

    /// Counts a sent part of a snapshot.
    pub(super) fn note_sent_part(&mut self, message: &PeerMessage) {
        if let PeerMessage::Raft(message) = message
            && let RaftBody::SnapshotPart { part, .. } = &message.body
        {
            self.event_counts.snapshot_bytes_sent += part.len() as u64;
        }
    }

    /// Counts a received part of a snapshot.
    pub(super) fn note_received_part(&mut self, bytes: u64) {
        self.event_counts.snapshot_bytes_received += bytes;
        self.reports.received_bytes += bytes;
        let now = self.clock.now();
        if now >= self.reports.next_progress {
            self.reports.next_progress = now.after(PROGRESS_INTERVAL);
            info!(
                received_mib = self.reports.received_bytes >> 20,
                "receiving a snapshot; the sender has logged its size"
            );
        }
    }

    /// Resets the progress after a snapshot is complete or abandoned.
    pub(super) fn end_received_parts(&mut self) {
        self.reports.received_bytes = 0;
        self.reports.next_progress = Time(0);
    }
}
