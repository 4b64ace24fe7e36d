//! The disk space of the members, which each of them reports with its announcements (R104).
//!
//! A leader accepts puts only while a quorum answers, follows the log and has room. A member that has stopped storing puts also
//! misses the deletes behind them in the log, so it gets a snapshot instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, MembershipMessage, NodeId, PeerMessage, RoomReport};
use raftkv_raft::simulation::{mutant, planted};
use raftkv_raft::{self as raft, Configuration, Index, RoleName, Time};

use super::Peers;
use super::forced_transfer::send_waits;
use crate::replica::peers::standing::{ALIVE, send};
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::space::Lack;

/// Time for which a member's report is valid. Reports come at least every two seconds.
pub(super) const REPORT_HOLDS: Duration = Duration::from_secs(5);

/// Time after its start for which a node waits for the first measurement of its disk.
const FIRST_MEASUREMENT_WITHIN: Duration = Duration::from_secs(2);

/// Time without progress after which a member no longer counts for puts, and gets a snapshot if its disk is nearly full.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// A member's last entry and the time since which it has not changed, while the member lags.
#[derive(Debug, Default)]
struct Standstill(Option<(Option<Index>, Time)>);

impl Standstill {
    fn follow(&mut self, now: Time, matched: Option<Index>, lags: bool) {
        let unchanged = self.0.filter(|(before, _)| *before == matched);
        self.0 = unchanged.or(Some((matched, now))).filter(|_| lags);
    }

    fn has_lasted(&self, now: Time) -> bool {
        self.0.is_some_and(|(_, since)| now.since(since) >= STALLED_AFTER)
    }
}

/// The last report of a member.
#[derive(Debug, Default)]
struct Report {
    at: Time,
    is_low: bool,
    /// Its standstill before the commit index, and with a nearly full disk before the leader's last flush.
    before_commit: Standstill,
    before_flush: Standstill,
}

impl Report {
    fn is_valid(&self, now: Time) -> bool {
        now.since(self.at) < REPORT_HOLDS
    }
}

/// The reports of the other members.
#[derive(Debug, Default)]
pub(super) struct Rooms(BTreeMap<raft::NodeId, Report>);

impl Rooms {
    fn report(&self, now: Time, node: raft::NodeId) -> Option<&Report> {
        self.0.get(&node).filter(|report| report.is_valid(now))
    }

    pub(super) fn has_reported(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node).is_some()
    }

    /// Returns whether this node has reported that its disk is nearly full.
    pub(super) fn is_low(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node).is_some_and(|report| report.is_low)
    }

    /// Returns whether this node has reported that its disk has space.
    pub(super) fn reports_room(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node).is_some_and(|report| !report.is_low)
    }

    /// Returns whether this node or another member has room. One without a report counts as having it.
    pub(super) fn has_room(&self, core: &Core, now: Time, node: raft::NodeId) -> bool {
        match node == core.raft.id() {
            true => !core.space.is_low(),
            false => !self.is_low(now, node),
        }
    }

    fn has_low_member(&self, core: &Core, now: Time) -> bool {
        core.space.is_low() || self.0.keys().any(|node| self.is_low(now, *node))
    }

    /// Describes the lack of a quorum with room.
    fn lack(&self, core: &Core, now: Time) -> Option<Lack> {
        let voters = core.raft.configuration();
        let has_room = |node| self.has_room(core, now, node);
        let answers = |node| answers(core, now, node);
        // A voter can have room by its report, and yet too little for the snapshot that it needs.
        let is_stalled = |node| {
            let has_lasted = |report: &Report| report.before_commit.has_lasted(now);
            self.0.get(&node).is_some_and(has_lasted) && !mutant("stalled_voter_counts_for_puts")
        };
        if is_quorum(voters, |node| {
            answers(node) && has_room(node) && !is_stalled(node)
        }) {
            return None;
        }
        let is_due_to_silence = is_quorum(voters, has_room);
        // Without any quorum, more space would not help.
        if is_due_to_silence && !is_quorum(voters, answers) {
            return None;
        }
        let low = core.members.current().everyone().filter(|member| {
            let node = raft::NodeId(member.identity.0);
            voters.is_voter(node) && !has_room(node)
        });
        let (nodes, names): (Vec<_>, Vec<_>) = low.map(|it| (it.identity, it.name.to_string())).unzip();
        Some(Lack {
            names: names.join(", "),
            has_other_node: nodes
                .iter()
                .any(|node| *node != core.config.introduction.identity),
            is_due_to_silence,
        })
    }

    /// Notes the members that stand still. One with a nearly full disk that stays before `flushed` gets a snapshot.
    fn follow_progress(&mut self, core: &mut Core, now: Time, flushed: Index) {
        for (node, report) in &mut self.0 {
            let is_short = report.is_low && report.is_valid(now) && core.is_alive(now, NodeId(node.0));
            let matched = core.raft.progress(*node).and_then(|progress| progress.matched);
            report
                .before_commit
                .follow(now, matched, matched < Some(core.raft.commit()));
            let lags = is_short && matched.is_some_and(|matched| matched < flushed);
            report.before_flush.follow(now, matched, lags);
            if report.before_flush.has_lasted(now) {
                core.raft.send_snapshot(*node);
            }
        }
    }
}

/// Returns whether this node has measured its disk. If that fails or hangs for long, it takes the room for granted.
pub(super) fn knows_own_room(core: &Core, now: Time) -> bool {
    planted!("room_reported_before_the_measurement" => return true);
    core.space.is_measured() || now.since(core.started_at) >= FIRST_MEASUREMENT_WITHIN
}

/// Returns whether a member answers this leader. Before its first answer in this term, and at a node that does not
/// lead, any recent message counts.
fn answers(core: &Core, now: Time, node: raft::NodeId) -> bool {
    let identity = NodeId(node.0);
    let is_new = core.raft.progress(node).is_none_or(|it| it.last_heard.is_none());
    let heard = core.presences.last_heard(identity);
    core.is_alive(now, identity) || (is_new && heard.is_some_and(|heard| now.since(heard) < ALIVE))
}

/// Returns whether the voters that count are a majority, in both halves of a joint configuration (R58). Unlike Raft's
/// own test it accepts a configuration without voters, which a request can name.
pub(super) fn is_quorum(configuration: &Configuration, counts: impl Fn(raft::NodeId) -> bool) -> bool {
    let is_majority =
        |half: &BTreeSet<raft::NodeId>| half.iter().filter(|node| counts(**node)).count() > half.len() / 2;
    is_majority(&configuration.voters) && configuration.outgoing.as_ref().is_none_or(is_majority)
}

impl Peers {
    /// Reports this node's disk to a member. Stuck work is sent first, so a member that knows the space knows both.
    pub(super) fn report_disk(core: &Core, now: Time, to: &Address, out: &mut Outbox) {
        if !knows_own_room(core, now) {
            return;
        }
        if core.waits.stuck(now).is_some() && !mutant("room_reported_without_stuck_work") {
            send_waits(core, now, to, out);
        }
        let report = MembershipMessage::Room(RoomReport {
            cluster: core.members.current().cluster,
            identity: core.config.introduction.identity,
            is_low: core.space.is_low(),
        });
        send(to, PeerMessage::Membership(report), out);
    }

    /// Handles the report of a member.
    pub(super) fn room_received(&mut self, core: &mut Core, now: Time, report: &RoomReport) {
        let node = raft::NodeId(report.identity.0);
        let (members, Rooms(reports)) = (core.raft.configuration().members(), &mut self.relief.rooms);
        if report.cluster == core.members.current().cluster && members.contains(&node) {
            reports.retain(|node, _| members.contains(node));
            let stored = reports.entry(node).or_default();
            (stored.at, stored.is_low) = (now, report.is_low);
        }
    }

    /// Returns whether another member has reported a nearly full disk.
    pub(in crate::replica) fn is_low(&self, now: Time, node: raft::NodeId) -> bool {
        self.relief.rooms.is_low(now, node)
    }

    /// The reason why the leader refuses puts. Each member gets the reports from which the leader decides that.
    pub(in crate::replica) fn lack_of_room(&self, core: &Core, now: Time) -> Option<Lack> {
        let rooms = &self.relief.rooms;
        rooms.has_low_member(core, now).then(|| rooms.lack(core, now))?
    }

    /// Acts on the reports, if this node leads. Its LSM store holds the entries up to `flushed`.
    pub(in crate::replica) fn follow_rooms(&mut self, core: &mut Core, now: Time, flushed: Index) {
        let rooms = &mut self.relief.rooms;
        let acts = rooms.has_low_member(core, now) && core.raft.role() == RoleName::Leader;
        if !acts || mutant("puts_ignore_the_disks_of_followers") {
            for report in rooms.0.values_mut() {
                (report.before_commit, report.before_flush) = Default::default();
            }
            return core.space.voters.follow(now, None);
        }
        rooms.follow_progress(core, now, flushed);
        let lack = rooms.lack(core, now);
        core.space.voters.follow(now, lack);
    }
}
