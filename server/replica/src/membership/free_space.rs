//! The disk space of the members, which each of them reports with its announcements (R104).
//!
//! A leader accepts puts only while a quorum answers, follows the log and has free space. A member that has stopped storing puts also
//! misses the deletes behind them in the log, so it gets a snapshot instead.
//!
//! Deletes still commit on low disks. When the last put was accepted, a quorum had free space, with most of the reserve left for the
//! puts that overtake the next report. So that quorum holds the whole log, and stores all other entries down to the floor. An append
//! that is cut for lack of space equals a lost message, so it cannot affect safety.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, FreeSpaceReport, MembershipMessage, NodeId, PeerMessage};
use raftkv_raft::simulation::{mutant, planted};
use raftkv_raft::{self as raft, Configuration, Index, RoleName, Time};

use super::Peers;
use super::forced_transfer::send_waits;
use crate::membership::discovery::{ALIVE, send};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::state::space::Lack;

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
pub(super) struct FreeSpaceReports(BTreeMap<raft::NodeId, Report>);

impl FreeSpaceReports {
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
    pub(super) fn reports_free_space(&self, now: Time, node: raft::NodeId) -> bool {
        self.report(now, node).is_some_and(|report| !report.is_low)
    }

    /// Returns whether this node or another member has free space. One without a report counts as having it.
    pub(super) fn has_room(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        match node == shared.raft.id() {
            true => !shared.space.is_low(),
            false => !self.is_low(now, node),
        }
    }

    fn has_low_member(&self, shared: &SharedState, now: Time) -> bool {
        shared.space.is_low() || self.0.keys().any(|node| self.is_low(now, *node))
    }

    /// Describes the lack of a quorum with free space.
    fn lack(&self, shared: &SharedState, now: Time) -> Option<Lack> {
        let voters = shared.raft.configuration();
        let has_room = |node| self.has_room(shared, now, node);
        let answers = |node| answers(shared, now, node);
        // A voter can have free space by its report, and yet too little for the snapshot that it needs.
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
        let low = shared.members.current().everyone().filter(|member| {
            let node = raft::NodeId(member.identity.0);
            voters.is_voter(node) && !has_room(node)
        });
        let (nodes, names): (Vec<_>, Vec<_>) = low.map(|it| (it.identity, it.name.to_string())).unzip();
        Some(Lack {
            names: names.join(", "),
            has_other_node: nodes
                .iter()
                .any(|node| *node != shared.config.introduction.identity),
            is_due_to_silence,
        })
    }

    /// Notes the members that stand still. One with a nearly full disk that stays before `flushed` gets a snapshot.
    fn follow_progress(&mut self, shared: &mut SharedState, now: Time, flushed: Index) {
        for (node, report) in &mut self.0 {
            let is_short = report.is_low && report.is_valid(now) && shared.is_alive(now, NodeId(node.0));
            let matched = shared.raft.progress(*node).and_then(|progress| progress.matched);
            report
                .before_commit
                .follow(now, matched, matched < Some(shared.raft.commit()));
            let lags = is_short && matched.is_some_and(|matched| matched < flushed);
            report.before_flush.follow(now, matched, lags);
            if report.before_flush.has_lasted(now) {
                shared.raft.send_snapshot(*node);
            }
        }
    }
}

/// Returns whether this node has measured its disk. If that fails or hangs for long, it takes the room for granted.
pub(super) fn knows_own_free_space(shared: &SharedState, now: Time) -> bool {
    planted!("room_reported_before_the_measurement" => return true);
    shared.space.is_measured() || now.since(shared.started_at) >= FIRST_MEASUREMENT_WITHIN
}

/// Returns whether a member answers this leader. Before its first answer in this term, and at a node that does not
/// lead, any recent message counts.
fn answers(shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
    let identity = NodeId(node.0);
    let is_new = shared
        .raft
        .progress(node)
        .is_none_or(|it| it.last_heard.is_none());
    let heard = shared.participation.last_heard(identity);
    shared.is_alive(now, identity) || (is_new && heard.is_some_and(|heard| now.since(heard) < ALIVE))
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
    pub(super) fn report_disk(shared: &SharedState, now: Time, to: &Address, out: &mut Outbox) {
        if !knows_own_free_space(shared, now) {
            return;
        }
        if shared.waits.stuck(now).is_some() && !mutant("room_reported_without_stuck_work") {
            send_waits(shared, now, to, out);
        }
        let report = MembershipMessage::FreeSpace(FreeSpaceReport {
            cluster: shared.members.current().cluster,
            identity: shared.config.introduction.identity,
            is_low: shared.space.is_low(),
        });
        send(to, PeerMessage::Membership(report), out);
    }

    /// Handles the report of a member.
    pub(super) fn free_space_received(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        report: &FreeSpaceReport,
    ) {
        let node = raft::NodeId(report.identity.0);
        let (members, FreeSpaceReports(reports)) = (
            shared.raft.configuration().members(),
            &mut self.forced_transfer.free_space,
        );
        if report.cluster == shared.members.current().cluster && members.contains(&node) {
            reports.retain(|node, _| members.contains(node));
            let stored = reports.entry(node).or_default();
            (stored.at, stored.is_low) = (now, report.is_low);
        }
    }

    /// Returns whether another member has reported a nearly full disk.
    pub(crate) fn is_low(&self, now: Time, node: raft::NodeId) -> bool {
        self.forced_transfer.free_space.is_low(now, node)
    }

    /// The reason why the leader refuses puts. Each member gets the reports from which the leader decides that.
    pub(crate) fn lack_of_free_space(&self, shared: &SharedState, now: Time) -> Option<Lack> {
        let free_space = &self.forced_transfer.free_space;
        free_space
            .has_low_member(shared, now)
            .then(|| free_space.lack(shared, now))?
    }

    /// Acts on the reports, if this node leads. Its LSM store holds the entries up to `flushed`.
    pub(crate) fn follow_free_space(&mut self, shared: &mut SharedState, now: Time, flushed: Index) {
        let free_space = &mut self.forced_transfer.free_space;
        let acts = free_space.has_low_member(shared, now) && shared.raft.role() == RoleName::Leader;
        if !acts || mutant("puts_ignore_the_disks_of_followers") {
            for report in free_space.0.values_mut() {
                (report.before_commit, report.before_flush) = Default::default();
            }
            return shared.space.voters.follow(now, None);
        }
        free_space.follow_progress(shared, now, flushed);
        let lack = free_space.lack(shared, now);
        shared.space.voters.follow(now, lack);
    }
}
