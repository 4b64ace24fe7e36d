//! Counters of the node's log events.

use std::time::SystemTime;

use raftkv_raft::{NodeId, Transition};
use raftkv_replica::LogEvent;
use raftkv_store::history::EventBlock;

/// Number of events since the start of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventCounts {
    /// Changes of the leader as seen by this node, its own elections included.
    pub(crate) leader_changes: u64,
    /// Elections that this node won.
    pub(crate) elections_won: u64,
    /// Times that this node ceased to lead.
    pub(crate) leaderships_lost: u64,
    /// Complete snapshots delivered to followers.
    pub(crate) snapshots_sent: u64,
    /// Snapshots that replaced this node's state.
    pub(crate) snapshots_received: u64,
    /// Replicas found to have computed different states from the same log.
    pub(crate) differences: u64,
    /// Log and history files found damaged.
    pub(crate) damaged_files: u64,
    /// Bytes of snapshots sent to other nodes.
    pub(crate) snapshot_bytes_sent: u64,
    /// Bytes of snapshots received.
    pub(crate) snapshot_bytes_received: u64,
    /// Backups read completely.
    pub(crate) backups_complete: u64,
    /// Backups begun but not read completely.
    pub(crate) backups_incomplete: u64,
    /// Puts that this node has applied.
    pub(crate) puts: u64,
    /// Keys that this node has deleted.
    pub(crate) deletes: u64,
    /// Batches of the event loop that applied entries and were slow.
    pub(crate) slow_applies: u64,
    /// End of the last complete backup.
    pub(crate) last_backup: Option<SystemTime>,
    /// End of the last complete scrub pass of this node.
    pub(crate) last_scrub: Option<SystemTime>,
    /// Numbers of differences and damaged files known at the end of the last pass and of the one before.
    pub(super) found_by: [u64; 2],
    /// The last known leader.
    pub(super) leader: Option<NodeId>,
}

impl EventCounts {
    /// Counts a log event of the node.
    pub(crate) fn count(&mut self, log_event: &LogEvent, itself: NodeId, now: SystemTime) {
        match log_event {
            LogEvent::BackupEnded {
                is_complete: true, ..
            } => {
                self.backups_complete += 1;
                self.last_backup = Some(now);
            }
            LogEvent::BackupEnded {
                is_complete: false, ..
            } => self.backups_incomplete += 1,
            LogEvent::RecordsScrubbed { .. } => {
                self.last_scrub = Some(now);
                self.found_by = [self.differences + self.damaged_files, self.found_by[0]];
            }
            LogEvent::Transition(Transition::Elected { .. }) => {
                self.elections_won += 1;
                self.follow(itself);
            }
            LogEvent::Transition(Transition::Follows {
                leader: Some(leader), ..
            }) => self.follow(*leader),
            LogEvent::Transition(Transition::SteppedDown { .. }) => self.leaderships_lost += 1,
            LogEvent::SnapshotDelivered { .. } => self.snapshots_sent += 1,
            LogEvent::SnapshotInstalled { .. } => self.snapshots_received += 1,
            LogEvent::StatesDiffer { .. } => self.differences += 1,
            LogEvent::ColdFileDamaged { .. } => self.damaged_files += 1,
            _ => {}
        }
    }

    /// Counts the changes of an applied batch.
    pub(crate) fn count_changes(&mut self, events: &EventBlock) {
        let deletes = events.deletes();
        self.deletes += deletes;
        self.puts += events.count() - deletes;
    }

    /// Findings of the last scrub pass. The hashes of other nodes can arrive after its end, so everything
    /// since the end of the previous pass counts.
    pub(crate) fn scrub_findings(&self) -> u64 {
        self.differences + self.damaged_files - self.found_by[1]
    }

    fn follow(&mut self, leader: NodeId) {
        if self.leader.replace(leader) != Some(leader) {
            self.leader_changes += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::{StepDown, Term};

    use super::*;

    #[test]
    fn a_leader_that_is_met_again_is_no_change() {
        let mut counts = EventCounts::default();
        let mut count = |transition| {
            counts.count(
                &LogEvent::Transition(transition),
                NodeId(1),
                SystemTime::UNIX_EPOCH,
            );
            (
                counts.leader_changes,
                counts.elections_won,
                counts.leaderships_lost,
            )
        };
        let follows = |term, leader: Option<u64>| Transition::Follows {
            term: Term(term),
            leader: leader.map(NodeId),
        };
        assert_eq!(count(follows(1, Some(2))), (1, 0, 0));
        assert_eq!(count(follows(1, None)), (1, 0, 0));
        assert_eq!(count(follows(2, Some(2))), (1, 0, 0));
        let elected = Transition::Elected {
            term: Term(3),
            noop: raftkv_raft::Index::FIRST,
        };
        assert_eq!(count(elected), (2, 1, 0));
        let lost = Transition::SteppedDown {
            term: Term(4),
            reason: StepDown::HigherTerm,
        };
        assert_eq!(count(lost), (2, 1, 1));
        assert_eq!(count(follows(4, Some(3))), (3, 1, 1));
    }

    #[test]
    fn a_pass_of_the_scrub_answers_for_what_came_since_the_one_before() {
        let mut counts = EventCounts::default();
        let mut count = |log_event| {
            counts.count(&log_event, NodeId(1), SystemTime::UNIX_EPOCH);
            counts.scrub_findings()
        };
        let ended = || LogEvent::RecordsScrubbed {
            keys: 1,
            last: raftkv_raft::Index::FIRST,
        };
        let damaged = || LogEvent::ColdFileDamaged {
            damage: String::new(),
        };
        assert_eq!(count(ended()), 0);
        assert_eq!(count(damaged()), 1);
        assert_eq!(count(ended()), 1);
        assert_eq!(count(damaged()), 2, "found after the end of the pass");
        assert_eq!(count(ended()), 1);
        assert_eq!(count(ended()), 0);
    }
}
