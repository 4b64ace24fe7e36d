//! Transfers leadership away from a node that cannot work, if another voter can do better.
//!
//! | trouble | successor |
//! |---|---|
//! | The disk is low on space. | It has reported enough space. |
//! | A write to the log hangs. | Any other voter. |
//! | Some work is stuck (`waits.rs`). | Its waits are much shorter, and so were the leader's own. |
//! | Its quorum needs a bad disk (`working_quorum.rs`). | It hears enough further voters. |
//!
//! An election needs disks, and a leader can renew leases and confirm reads without them. So the leader first appends an
//! empty entry, the *probe*. It gives way only if the successor and a quorum store that at once (R145). A voter that
//! the probe cannot reach counts without it: one that waits for a stuck read, or one that only the successor hears.
//!
//! A node with stuck work reports that to the voters, and they reply to their leader with their own waits. An older
//! build does not reply, so it is no successor in the third case.
//!
//! Leadership never goes to a voter that is known to have trouble, and a node transfers it at
//! most once per [`INTERVAL`]. A job that is slow everywhere shows in the waits of each node that has tried it. So
//! it moves leadership at most once to each voter, even if only a leader runs it. Two voters can take turns only
//! while neither has a working quorum, and lost links hide from each a bad disk that the other needs. Their turns then become
//! ever longer (`working_quorum.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{Address, NodeId, NodeMessage};
use raftkv_raft::internal::{any_successor, transfer_to_any};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{self as raft, EntryId, Index, PeerProgress, Time};

use super::Peers;
use super::free_space::{FreeSpaceReports, REPORT_HOLDS, is_quorum};
use super::probes::{has_stored, propose_probe};
use super::working_quorum::BridgeSearch;
use crate::io::output::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::state::waits::HANGS_AFTER;
use crate::{DiskProblem, LogEvent};

/// Minimum interval between two transfers because of this node's disk.
const INTERVAL: Duration = Duration::from_secs(10);

/// Factor by which stuck work must outlast all other recent waits of the leader and of its successor.
const MUCH_LONGER: u32 = 4;

/// Interval between the reports of a node with stuck work.
const STUCK_INTERVAL: Duration = Duration::from_secs(1);

// A stuck voter must not pass for a successor between two reports.
const _: () = assert!(2 * STUCK_INTERVAL.as_micros() < REPORT_HOLDS.as_micros());

/// The waits of a member, and the arrival of their report.
#[derive(Debug)]
struct ReportedWaits {
    at: Time,
    is_stuck: bool,
    longest: Duration,
}

/// State of the members' disks.
#[derive(Debug, Default)]
pub(super) struct ForcedTransfer {
    pub(super) free_space: FreeSpaceReports,
    pub(super) bridge: BridgeSearch,
    waits: BTreeMap<raft::NodeId, ReportedWaits>,
    /// Earliest time of the next report about stuck work.
    report_at: Time,
    /// Earliest time of the next transfer because of this node's disk.
    not_before: Time,
    /// The last probe, and the time of its proposal.
    probe: Option<(EntryId, Time)>,
}

impl ForcedTransfer {
    fn waits(&self, now: Time, node: raft::NodeId) -> Option<&ReportedWaits> {
        let waits = self.waits.get(&node);
        waits.filter(|waits| now.since(waits.at) < REPORT_HOLDS)
    }

    /// Returns whether this node has reported neither a full disk nor stuck work.
    pub(super) fn is_fit(&self, now: Time, node: raft::NodeId) -> bool {
        !self.free_space.is_low(now, node) && !self.is_stuck(now, node)
    }

    pub(super) fn is_stuck(&self, now: Time, node: raft::NodeId) -> bool {
        self.waits(now, node).is_some_and(|waits| waits.is_stuck)
    }

    /// Returns whether this node would do better than a leader whose work has been stuck since that time. The waits
    /// are compared as of the report, because those of the node may have grown too.
    fn waits_less(&self, shared: &SharedState, now: Time, node: raft::NodeId, since: Time) -> bool {
        self.waits(now, node).is_some_and(|theirs| {
            let usual = theirs.longest.max(shared.waits.longest_ended(now));
            theirs.at.since(since) >= shared.waits.limit.max(usual * MUCH_LONGER)
        })
    }

    /// Finds the trouble of this leader that another voter can cure, and that voter.
    fn find(&self, shared: &SharedState, now: Time) -> Option<(DiskProblem, raft::NodeId)> {
        let successor = |does_better: &dyn Fn(&PeerProgress) -> bool| {
            let is_able = |peer: &PeerProgress| self.is_fit(now, peer.peer) && does_better(peer);
            any_successor(&shared.raft, now, is_able)
        };
        if shared.space.is_low()
            && let Some(successor) = successor(&|peer| self.free_space.reports_free_space(now, peer.peer))
        {
            return Some((DiskProblem::NoFreeSpace, successor));
        }
        if log_hangs(shared, now) {
            return Some((DiskProblem::DiskHangs, successor(&|_| true)?));
        }
        planted!("stuck_leader_stays" => return None);
        let (_, since) = shared.waits.stuck(now)?;
        // A follower that lags may be waiting for the stuck work itself.
        let successor = successor(&|peer| {
            peer.matched >= Some(shared.raft.commit()) && self.waits_less(shared, now, peer.peer, since)
        })?;
        Some((DiskProblem::DiskHangs, successor))
    }

    /// Returns whether `successor` and a quorum have stored an entry, as far as this leader can send it to them.
    fn is_stored(&self, shared: &SharedState, now: Time, successor: raft::NodeId, index: Index) -> bool {
        let has_it = |node| has_stored(shared, node, index);
        let waits_for_read = |node: raft::NodeId| {
            let waits = |since| self.waits_less(shared, now, node, since);
            shared.is_alive(now, NodeId(node.0)) && shared.waits.reads_since().is_some_and(waits)
        };
        let bridge = self
            .bridge
            .confirmed(now)
            .filter(|bridge| bridge.node == successor);
        let is_beyond = |node| bridge.is_some_and(|bridge| bridge.beyond.contains(&node));
        let counts = |node| has_it(node) || waits_for_read(node) || is_beyond(node);
        has_it(successor) && (shared.raft.commit() >= index || is_quorum(shared.raft.configuration(), counts))
    }

    /// Begins a transfer to `successor` if that can win. Returns whether it has begun.
    fn hand_over(&mut self, shared: &mut SharedState, now: Time, successor: raft::NodeId) -> bool {
        let has_begun = self.can_win(shared, now, successor)
            && transfer_to_any(&mut shared.raft, now, |peer| peer.peer == successor).is_some();
        if has_begun {
            self.not_before = now.after(INTERVAL);
        }
        has_begun
    }

    /// Returns whether the disks that `successor` needs for its election work now. Begins a probe to find that out.
    pub(super) fn can_win(&mut self, shared: &mut SharedState, now: Time, successor: raft::NodeId) -> bool {
        let holds = |forced_transfer: &Self, shared: &SharedState, index| {
            forced_transfer.is_stored(shared, now, successor, index)
        };
        planted!("successor_judged_by_past_writes" => return holds(self, shared, shared.raft.persisted_index().next()));
        if let Some((probe, at)) = self.probe.filter(|(probe, _)| probe.term == shared.raft.term()) {
            if !holds(self, shared, probe.index) {
                return false;
            }
            if now.since(at) < shared.config.raft.election_timeout {
                return true;
            }
        }
        self.probe = propose_probe(shared, now).map(|probe| (probe, now));
        // A log that takes no entry although the others have all waits for this node's disk. No lease can be renewed.
        self.probe.is_none() && holds(self, shared, shared.raft.last().index)
    }
}

fn log_hangs(shared: &SharedState, now: Time) -> bool {
    let limit = shared.config.raft.election_timeout * HANGS_AFTER;
    let since = shared.raft.writes_since();
    since.is_some_and(|since| now.since(since) >= limit)
}

/// Returns whether this node could not do the work of a leader now.
pub(super) fn is_unable(shared: &SharedState, now: Time) -> bool {
    shared.waits.stuck(now).is_some() || !shared.mode().has_sound_state()
}

/// Sends this node's waits to a member.
pub(super) fn send_waits(shared: &SharedState, now: Time, to: &Address, out: &mut Outbox) {
    if !shared.mode().votes {
        return;
    }
    let report = NodeMessage::Waits {
        identity: shared.config.introduction.identity,
        is_stuck: is_unable(shared, now),
        longest_ms: u32::try_from(shared.waits.longest(now).as_millis()).unwrap_or(u32::MAX),
    };
    out.send(to, report);
}

impl Peers {
    /// Returns whether the leader has reported stuck work.
    pub(crate) fn is_leader_stuck(&self, shared: &SharedState, now: Time) -> bool {
        let leader = shared.raft.leader();
        leader.is_some_and(|leader| self.forced_transfer.is_stuck(now, leader))
    }

    /// Returns whether the other voters are a quorum without those that have reported stuck work.
    pub(crate) fn can_others_go_on(&self, shared: &SharedState, now: Time) -> bool {
        let works = |node| node != shared.raft.id() && !self.forced_transfer.is_stuck(now, node);
        is_quorum(shared.raft.configuration(), works)
    }

    /// Tells the other voters while work of this node is stuck.
    pub(super) fn report_stuck_work(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if now < self.forced_transfer.report_at || shared.waits.stuck(now).is_none() {
            return;
        }
        self.forced_transfer.report_at = now.after(STUCK_INTERVAL);
        let configuration = shared.raft.configuration();
        for node in configuration.members() {
            if node != shared.raft.id()
                && configuration.is_voter(node)
                && let Some(to) = shared.address_of(node)
            {
                send_waits(shared, now, to, out);
            }
        }
    }

    /// Handles the waits of a member, and replies to a stuck leader.
    pub(crate) fn waits_received(
        &mut self,
        shared: &SharedState,
        now: Time,
        NodeId(identity): NodeId,
        (is_stuck, longest_ms): (bool, u32),
        out: &mut Outbox,
    ) {
        let waits = ReportedWaits {
            at: now,
            is_stuck,
            longest: Duration::from_millis(longest_ms.into()),
        };
        let (node, configuration) = (raft::NodeId(identity), shared.raft.configuration());
        let reported = &mut self.forced_transfer.waits;
        reported.insert(node, waits);
        reported.retain(|node, _| configuration.is_member(*node));
        planted!("waits_of_learners_ignored" => reported.retain(|node, _| configuration.is_voter(*node)));
        // A lagging node may not know yet that its leader votes.
        // No reply causes another one, even if two nodes take each other for the leader.
        if is_stuck
            && shared.raft.leader() == Some(node)
            && !is_unable(shared, now)
            && let Some(to) = shared.address_of(node)
        {
            send_waits(shared, now, to, out);
        }
    }

    /// Transfers leadership if this node leads, it has trouble, and another voter can do better.
    pub(super) fn seek_successor(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        if !shared.could_hand_over()
            || now < self.forced_transfer.not_before
            || shared.raft.transfer_target().is_some()
        {
            return;
        }
        if let Some(bridge) = self
            .forced_transfer
            .bridge
            .confirmed(now)
            .map(|bridge| bridge.node)
        {
            if self.forced_transfer.hand_over(shared, now, bridge) {
                self.forced_transfer.bridge.note_transfer();
                out.push(Output::LogWarning(
                    "this leader transfers leadership because it reaches too few voters with a working disk: check the \
                     links and disks with `kvctl status`"
                        .to_owned(),
                ));
            }
        } else if let Some((trouble, successor)) = self.forced_transfer.find(shared, now)
            && self.forced_transfer.hand_over(shared, now, successor)
        {
            match trouble {
                DiskProblem::NoFreeSpace => mark("leader without room hands over"),
                DiskProblem::DiskHangs if log_hangs(shared, now) => {
                    mark("leader whose disk hangs hands over")
                }
                DiskProblem::DiskHangs => mark("leader with stuck work hands over"),
            }
            out.log_event(LogEvent::SeeksRelief { trouble });
        }
    }
}
