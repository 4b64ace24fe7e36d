//! Decides whether a quorum can store writes. Raft counts each voter that answers, even if its disk hangs or is full.
//!
//! A voter *works* if it answers the leader and has reported neither. A change of the voters must keep a working
//! quorum (R64). A missing report proves nothing, so the change waits for the reports that it depends on. A leader that
//! lacks a working quorum looks for a [`Bridge`], and hands over to it (R145).

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_protocol::NodeId;
use raftkv_raft::internal::any_successor;
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Configuration, RoleName, Time};

use super::Peers;
use super::discovery::{ALIVE, TELL_INTERVAL};
use super::forced_transfer::is_unable;
use super::free_space::{is_quorum, knows_own_free_space};
use super::proposals::NotProposed;
use crate::state::shared::SharedState;

/// Interval between the searches for a bridge.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which each search must have found a bridge.
const CONFIRMED_AFTER: Duration = Duration::from_secs(10);

/// Number of times that this time doubles while leadership keeps coming back.
///
/// The leader A cannot see the disks behind its bridge B, and B cannot see those behind A. If both sides have a bad disk,
/// each takes the other for a bridge, and every turn costs the clients an election. The turns must not end altogether,
/// because only a turn shows that the disk on the other side was repaired.
const MAX_DOUBLINGS: u32 = 4;

// The account of a member misses a dead voter only after this time, also after a start.
const _: () = assert!(ALIVE.as_micros() + TELL_INTERVAL.as_micros() < CONFIRMED_AFTER.as_micros());

/// A working voter that has a quorum, because it hears voters to which the leader has no link.
#[derive(Debug)]
pub(super) struct Bridge {
    pub(super) node: raft::NodeId,
    /// Those voters. The leader cannot test their disks.
    pub(super) beyond: BTreeSet<raft::NodeId>,
}

/// The searches of a leader for a bridge.
#[derive(Debug, Default)]
pub(super) struct BridgeSearch {
    next: Time,
    /// The last result, and the time since which each search has had one.
    found: Option<(Bridge, Time)>,
    /// Number of transfers to a bridge since this node has last led a working quorum.
    turns: u32,
}

impl BridgeSearch {
    pub(super) fn confirmed(&self, now: Time) -> Option<&Bridge> {
        let (bridge, since) = self.found.as_ref()?;
        (now.since(*since) >= CONFIRMED_AFTER * (1 << self.turns)).then_some(bridge)
    }

    pub(super) fn note_transfer(&mut self) {
        planted!("voters_take_turns_without_a_pause" => return);
        self.turns = MAX_DOUBLINGS.min(self.turns + 1);
    }
}

impl Peers {
    /// Returns whether a member answers, and is not known to have stuck work.
    fn runs(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        match node == shared.raft.id() {
            true => !is_unable(shared, now),
            false => shared.is_alive(now, NodeId(node.0)) && !self.forced_transfer.is_stuck(now, node),
        }
    }

    fn works(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        self.runs(shared, now, node) && self.forced_transfer.free_space.has_room(shared, now, node)
    }

    /// Returns whether this node knows the state of a member's disk.
    fn knows_disk(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        planted!("unreported_disk_taken_for_good" => return true);
        if node == shared.raft.id() {
            return knows_own_free_space(shared, now);
        }
        self.forced_transfer.free_space.has_reported(now, node)
    }

    /// The voters of `wanted` that count for its quorum, or the disk that prevents the change. Raft checks for silent voters.
    pub(super) fn dependable_voters(
        &self,
        shared: &SharedState,
        now: Time,
        wanted: &Configuration,
    ) -> Result<BTreeSet<raft::NodeId>, NotProposed> {
        let current = shared.raft.configuration();
        let answers = |node: raft::NodeId| shared.is_alive(now, NodeId(node.0));
        let is_known = |node| self.knows_disk(shared, now, node);
        // If no quorum has free space anyway, the way to larger disks takes several changes. None of them adds a full voter.
        let is_full = !is_quorum(current, |node| {
            self.forced_transfer.free_space.has_room(shared, now, node)
        });
        let is_excused = |node| is_full && current.is_voter(node) && self.runs(shared, now, node);
        let works = |node| is_known(node) && (self.works(shared, now, node) || is_excused(node));
        let working =
            |voters: &BTreeSet<_>| BTreeSet::from_iter(voters.iter().copied().filter(|node| works(*node)));
        if is_quorum(wanted, works) || !is_quorum(wanted, answers) {
            return Ok(working(&wanted.voters));
        }
        let first_that_is_not = |voters: &BTreeSet<raft::NodeId>, is_good: &dyn Fn(raft::NodeId) -> bool| {
            let node = voters.iter().find(|node| answers(**node) && !is_good(**node))?;
            Some(shared.members.current().member(*node)?.name.clone())
        };
        if let Some(name) = first_that_is_not(&(&wanted.voters | &current.voters), &is_known) {
            return Err(NotProposed::UnknownDisk(name));
        }
        // The way back to a working quorum can take several further voters.
        let is_better =
            !is_quorum(current, works) && working(&wanted.voters).len() > working(&current.voters).len();
        match first_that_is_not(&wanted.voters, &works) {
            Some(name) if !is_better => Err(NotProposed::BadDisk(name)),
            _ => Ok(wanted.voters.clone()),
        }
    }

    pub(super) fn search_bridge(&mut self, shared: &SharedState, now: Time) {
        if now < self.forced_transfer.bridge.next {
            return;
        }
        let leads = shared.raft.role() == RoleName::Leader;
        let has_quorum =
            leads && is_quorum(shared.raft.configuration(), |node| self.works(shared, now, node));
        let bridge = (leads && !has_quorum)
            .then(|| self.best_bridge(shared, now))
            .flatten();
        let search = &mut self.forced_transfer.bridge;
        let since = search.found.as_ref().map_or(now, |(_, since)| *since);
        *search = BridgeSearch {
            next: now.after(SEARCH_INTERVAL),
            found: bridge.map(|bridge| (bridge, since)),
            turns: if has_quorum { 0 } else { search.turns },
        };
    }

    fn best_bridge(&self, shared: &SharedState, now: Time) -> Option<Bridge> {
        let node = any_successor(&shared.raft, now, |peer| {
            self.hears_working_quorum(shared, now, peer.peer)
        })?;
        self.as_bridge(shared, now, node)
    }

    /// Returns whether writes would commit under this voter, as far as the reports say.
    pub(super) fn hears_working_quorum(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        self.as_bridge(shared, now, node).is_some()
    }

    fn as_bridge(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> Option<Bridge> {
        // Only its account says whom it hears.
        self.node_reports
            .account(now, shared.members.current().member(node)?)?;
        let hears = |other| !self.are_apart(shared, now, node, other);
        let mut beyond = shared.raft.configuration().members();
        beyond.retain(|&other| {
            hears(other)
                && self.are_apart(shared, now, shared.raft.id(), other)
                && self.forced_transfer.is_fit(now, other)
        });
        let counts = |other| beyond.contains(&other) || (hears(other) && self.works(shared, now, other));
        (counts(node) && is_quorum(shared.raft.configuration(), counts)).then_some(Bridge { node, beyond })
    }
}
