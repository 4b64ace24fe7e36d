//! Checks that nodes act on what they know about disk space (I51).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_core::internal::{Input, Output, Replica};
use raftkv_protocol::{MembershipMessage, PeerMessage, RaftBody, decode_command};
use raftkv_raft::{EntryKind, Index, NodeId, RoleName, Time};

/// Time for which a leader must follow a report.
const REPORT_HOLDS: Duration = Duration::from_secs(4);

/// What a process was told about disks.
#[derive(Default)]
pub(super) struct KnownSpace {
    /// Whether its last measurement was below an eighth of the reserve.
    is_full: bool,
    /// The members whose last report was a nearly full disk, and the arrival of that report.
    low: BTreeMap<NodeId, Time>,
}

fn is_put(payload: &[u8]) -> bool {
    decode_command(payload).is_ok_and(|command| command.grows_the_store())
}

impl KnownSpace {
    /// Notes an input before the node handles it. Returns the index of an entry in it that must not extend the log.
    pub(super) fn note(&mut self, node: &Replica, now: Time, input: &Input) -> Option<u64> {
        let raft = node.raft()?;
        match input {
            Input::FreeSpace(measurement) => {
                self.is_full = measurement.free_bytes < node.settings().retention.reserve_bytes / 8
            }
            Input::Peer(PeerMessage::Membership(MembershipMessage::Room(report))) => {
                let member = NodeId(report.identity.0);
                match report.is_low && raft.configuration().is_member(member) {
                    true => self.low.insert(member, now),
                    false => self.low.remove(&member),
                };
            }
            Input::Peer(PeerMessage::Raft(message)) if self.is_full => {
                if let RaftBody::Append { prev, entries, .. } = &message.body {
                    let (last, end) = (
                        raft.last().index.get(),
                        prev.index.saturating_add(entries.len() as u64),
                    );
                    return (end > last).then_some(last + 1);
                }
            }
            _ => {}
        }
        None
    }

    /// The end of the log, if the node leads voters of which no majority has room.
    pub(super) fn last_without_room(&self, node: &Replica, now: Time) -> Option<Index> {
        let raft = node.raft().filter(|raft| raft.role() == RoleName::Leader)?;
        let is_low = |voter: &&NodeId| {
            self.low
                .get(voter)
                .is_some_and(|at| now.since(*at) < REPORT_HOLDS)
        };
        let lacks = |half: &BTreeSet<NodeId>| 2 * half.iter().filter(is_low).count() >= half.len();
        let configuration = raft.configuration();
        let is_short = lacks(&configuration.voters) || configuration.outgoing.as_ref().is_some_and(lacks);
        is_short.then(|| raft.last().index)
    }
}

/// Returns whether these outputs write a put after the entry `last`.
pub(super) fn writes_put_after(outputs: &[Output], last: Index) -> bool {
    outputs.iter().any(|effect| {
        let Output::Write(write) = effect else {
            return false;
        };
        let mut new = write.entries.iter().filter(|entry| entry.id.index > last);
        new.any(|entry| entry.kind == EntryKind::Command && is_put(&entry.payload))
    })
}
