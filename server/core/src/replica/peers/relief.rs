//! Transfers leadership away from a node whose disk is in trouble, if another voter has a better one.
//!
//! There are two reasons: the disk has no space, so puts are refused; or a write to the log takes very long,
//! so that every commit needs all other voters. Leadership does not bounce: it only goes to a voter that is
//! known not to have the same trouble, and a node transfers it for this reason at most once per [`INTERVAL`].

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{MembershipMessage, NodeId, RoomReport};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, PeerProgress, Time};

use super::Peers;
use crate::replica::core::Core;
use crate::replica::outbox::Outbox;
use crate::replica::{LogEvent, Trouble};

/// Minimum interval between two transfers because of this node's disk.
const INTERVAL: Duration = Duration::from_secs(10);

/// Number of election time-outs after which a write counts as hanging. Shorter stalls harm nobody.
const HANGS_AFTER: u32 = 4;

/// Time for which a member's report about its disk is valid. Reports come every two seconds.
const REPORT_HOLDS: Duration = Duration::from_secs(5);

/// State of the members' disks.
#[derive(Debug, Default)]
pub(super) struct Relief {
    /// Last report of each member: its time, and whether the disk is nearly full.
    reports: BTreeMap<raft::NodeId, (Time, bool)>,
    /// Earliest time of the next transfer because of this node's disk.
    not_before: Time,
}

impl Relief {
    fn report(&self, now: Time, node: raft::NodeId) -> Option<bool> {
        let (at, is_low) = self.reports.get(&node)?;
        (now.since(*at) < REPORT_HOLDS).then_some(*is_low)
    }

    /// Returns whether this node has reported that its disk is nearly full.
    pub(super) fn is_low(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node) == Some(true)
    }

    /// Returns whether this node has reported that its disk has space.
    fn has_room(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node) == Some(false)
    }
}

impl Peers {
    /// Report about this node's disk.
    pub(super) fn room_report(&self, core: &Core) -> MembershipMessage {
        MembershipMessage::Room(RoomReport {
            cluster: core.members.current().cluster,
            identity: core.config.introduction.identity,
            is_low: core.space.is_low(),
        })
    }

    /// Handles the report of a member.
    pub(super) fn room_received(&mut self, core: &mut Core, now: Time, report: &RoomReport) {
        let NodeId(identity) = report.identity;
        let node = raft::NodeId(identity);
        let members = core.raft.configuration().members();
        if report.cluster == core.members.current().cluster && members.contains(&node) {
            self.relief.reports.retain(|node, _| members.contains(node));
            self.relief.reports.insert(node, (now, report.is_low));
            if report.is_low {
                core.space.note_low_member(now.after(REPORT_HOLDS));
            }
        }
    }

    /// Transfers leadership if this node leads, its disk is in trouble, and another voter's is not.
    pub(super) fn seek_relief(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if !core.could_hand_over() || now < self.relief.not_before || core.raft.transfer_target().is_some() {
            return;
        }
        let hang = core.config.raft.election_timeout * HANGS_AFTER;
        let hangs = core
            .raft
            .writes_since()
            .is_some_and(|since| now.since(since) >= hang);
        let trouble = match (core.space.is_low(), hangs) {
            (true, _) => Trouble::NoRoom,
            (false, true) => Trouble::DiskHangs,
            (false, false) => return,
        };
        let durable = core.raft.persisted_index();
        let successor = core
            .raft
            .best_successor_of(now, |peer: &PeerProgress| match trouble {
                Trouble::NoRoom => self.relief.has_room(now, peer.peer),
                Trouble::DiskHangs => peer.matched > Some(durable) && !self.relief.is_low(now, peer.peer),
            });
        let Some(successor) = successor else { return };
        if core.raft.transfer(now, successor).is_ok() {
            match trouble {
                Trouble::NoRoom => mark("leader without room hands over"),
                Trouble::DiskHangs => mark("leader whose disk hangs hands over"),
            }
            self.relief.not_before = now.after(INTERVAL);
            out.log_event(LogEvent::SeeksRelief { trouble });
        }
    }
}
