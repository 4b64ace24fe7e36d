//! Closes the gate of a node that has no outage, but cannot serve: it has no leader, or its disk hangs or is full.
//!
//! Such a node still has a sound state, so it answers the stale reads that need no hanging thread. Everything else would
//! wait in vain, and its watches could be silent. So it ends them, and refuses each call that needs the leader. If it merely
//! lacks a leader, no other node may be better, so it keeps the requests and watches of patient clients (R160).

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{RoleName, Time};

use super::RunningNode;
use crate::reading::queue::Wanted;
use crate::state::mode::Gate;
use crate::state::outbox::Outbox;
use crate::state::waits::Work;
use crate::{Hop, Output};

/// Time that a follower with stuck work leaves its leader to report the same. If the disks of A, B and C stall together,
/// no node is better than another, and the clients of B and C would only crowd at the leader A.
const LEADER_REPORTS_WITHIN: Duration = Duration::from_millis(500);

/// Time without a leader after which a node that has never caught up takes gRPC connections. A snapshot of the last
/// survivor must remain possible after its restart.
pub(super) const LONGEST_START_ALONE: Duration = Duration::from_secs(60);

const LEADERLESS: &str =
    "this node has had no leader for a while, and may miss changes; watch through another node";

const STALLED: &str = "this node cannot serve, because its disk hangs; use another node";

/// Whether the node follows its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Following {
    #[default]
    Yes,
    /// No leader is known. An ordinary election is over by this time.
    Electing(Time),
    Leaderless,
    Stalled,
}

impl Following {
    pub(super) fn next_deadline(self) -> Time {
        match self {
            Following::Electing(until) => until,
            Following::Yes | Following::Leaderless | Following::Stalled => Time::NEVER,
        }
    }
}

impl RunningNode {
    /// The gate, unless the mode has an outage.
    pub(crate) fn gate(&self) -> Gate {
        self.gate
    }

    /// See [`Replica::is_starting`](crate::Replica::is_starting).
    pub(crate) fn is_starting(&self) -> bool {
        self.starting_until.is_some() && !mutant("starting_node_takes_connections")
    }

    /// Ends the start when the node has caught up, or has been alone for too long. A node that has a leader may take any
    /// time to catch up.
    pub(super) fn follow_start(&mut self, now: Time, is_caught_up: bool) {
        self.starting_until = match self.starting_until {
            _ if is_caught_up => None,
            Some(_) if self.shared.has_leader(now) => Some(now.after(LONGEST_START_ALONE)),
            until => until.filter(|until| now < *until),
        };
    }

    /// The failure of all watches, and of the calls that need the leader; `None`: the gate is open.
    pub(super) fn closed_because(&self) -> Option<Failure> {
        let (code, message) = match self.gate {
            Gate::Leaderless if self.shared.space.is_full() => (ErrorCode::NoLeader, self.why_full()),
            Gate::Leaderless => (ErrorCode::NoLeader, LEADERLESS.to_owned()),
            Gate::Full => (ErrorCode::NotServing, self.why_full()),
            Gate::Stalled => (ErrorCode::NotServing, STALLED.to_owned()),
            Gate::Open | Gate::Opening | Gate::Closed(_) => return None,
        };
        Some(Failure::new(code, message))
    }

    /// Finds out whether the node follows its cluster. If not, it ends what cannot wait for the leader.
    pub(super) fn keep_gate(&mut self, now: Time, out: &mut Outbox) {
        self.following = self.following_at(now);
        let is_full = self.shared.space.is_full() && !mutant("full_node_keeps_its_clients");
        let gate = match self.following {
            Following::Leaderless if self.is_stuck_apart(now) => Gate::Stalled,
            Following::Leaderless => Gate::Leaderless,
            _ if is_full => Gate::Full,
            Following::Stalled => Gate::Stalled,
            Following::Yes | Following::Electing(_) => Gate::Open,
        };
        let before = std::mem::replace(&mut self.gate, gate);
        if matches!(self.following, Following::Electing(_) | Following::Leaderless) && gate.admits_clients() {
            self.begin_patient_watches(now, out);
        }
        let Some(failure) = self.closed_because() else {
            return;
        };
        planted!("leaderless_node_keeps_its_watches" if gate == Gate::Leaderless => let before = gate);
        if gate != before {
            if gate == Gate::Leaderless {
                mark("watches ended, no leader is known");
            }
            out.push(Output::EndWatches(failure.clone()));
        }
        self.refuse_hanging_reads(now, &failure, out);
        planted!("closed_gate_lets_calls_wait" => return);
        let is_leaderless = gate == Gate::Leaderless;
        let writes = match is_leaderless {
            true => self
                .writes
                .take_unproposed(|ticket| is_full || !ticket.is_patient()),
            // A renewal needs no disk (R106), and its client may have no time left to find another node.
            false => self.writes.take_all_but_renewals(),
        };
        let reads = self
            .reads
            .take_waiting(|read| !(is_leaderless && read.ticket.is_patient()));
        let reads = reads.into_iter().map(|read| (read.ticket, false));
        for (ticket, is_write) in reads.chain(writes.into_iter().map(|ticket| (ticket, true))) {
            let refusal = match (gate, ticket.hop) {
                // The forwarding node tries again when it knows the real leader.
                (_, Hop::Last) => self.shared.refusal(
                    ErrorCode::NotLeader,
                    "this node is not the leader; nothing was proposed",
                ),
                (Gate::Leaderless, Hop::First) if !is_full => self.shared.no_leader_in_time(),
                // As far as this node knows, no other one can do better. That is the case of a single node.
                (Gate::Leaderless, Hop::First) if is_write => {
                    self.shared.refusal(ErrorCode::NoSpace, &failure.message)
                }
                (_, Hop::First) => self.shared.refusal(failure.code, &failure.message),
            };
            out.answer(ticket, refusal);
        }
    }

    /// Refuses the reads that wait for a hanging thread. Further ones are refused before they reach its queue.
    fn refuse_hanging_reads(&mut self, now: Time, failure: &Failure, out: &mut Outbox) {
        let hangs =
            |work| self.gate == Gate::Stalled && self.shared.waits.is_stuck_for(work, now, Duration::ZERO);
        let gets = hangs(Work::Lookup).then(|| self.lookups.take_all());
        let pages = hangs(Work::Scan).then(|| self.ranges.take_all());
        for ticket in gets.into_iter().chain(pages).flatten() {
            out.answer(ticket, self.shared.refusal(failure.code, &failure.message));
        }
    }

    /// Begins the patient watches from the present without a confirmation. As in etcd, the present is what this node has applied.
    fn begin_patient_watches(&mut self, now: Time, out: &mut Outbox) {
        if !self.starting.knows_users(&self.shared, now) || self.shared.store.is_within_entry() {
            return;
        }
        let watches = self
            .reads
            .take_waiting(|read| read.ticket.is_patient() && matches!(read.wanted, Wanted::Watch(_)));
        for watch in watches {
            self.answer_read(now, watch, out);
        }
    }

    fn following_at(&self, now: Time) -> Following {
        let shared = &self.shared;
        let (has_leader, leader_wait) = (shared.has_leader(now), shared.config.leader_wait);
        planted!("gate_closes_after_an_election" if planted::is_electing(self) => let has_leader = false);
        planted!("gate_reopens_late" if planted::overlooks_leader(self, now) => let has_leader = false);
        planted!("gate_closes_late" => let leader_wait = 4 * leader_wait);
        if has_leader {
            return match self.is_left_behind(now) {
                true => Following::Stalled,
                false => Following::Yes,
            };
        }
        match self.following {
            // The end of an outage can need an election, which then gets its full time.
            _ if shared.mode().outage.is_some() => Following::Yes,
            Following::Yes | Following::Stalled => Following::Electing(now.after(leader_wait)),
            Following::Electing(until) if now >= until => Following::Leaderless,
            same @ (Following::Electing(_) | Following::Leaderless) => same,
        }
    }

    /// Returns whether the log hangs here, and the others can do without this node. It may then never hear of their
    /// leader: after a campaign it ignores older terms, and cannot announce its own before that is stored.
    fn is_stuck_apart(&self, now: Time) -> bool {
        planted!("stalled_candidate_keeps_its_clients" => return false);
        let shared = &self.shared;
        shared
            .waits
            .is_stuck_for(Work::LogWrite, now, LEADER_REPORTS_WITHIN)
            && self.peers.can_others_go_on(shared, now)
    }

    /// Returns whether this follower cannot apply entries or read its state, while its leader works. A leader
    /// instead gives way if another voter can do better.
    fn is_left_behind(&self, now: Time) -> bool {
        planted!("stalled_follower_keeps_its_clients" => return false);
        let shared = &self.shared;
        let is_stuck = |work| shared.waits.is_stuck_for(work, now, LEADER_REPORTS_WITHIN);
        let holds_up_reads =
            (is_stuck(Work::Lookup) || is_stuck(Work::Scan)) && !mutant("hanging_reads_keep_their_clients");
        (holds_up_reads || shared.waits.holds_up_entries(now, LEADER_REPORTS_WITHIN))
            && shared.raft.role() != RoleName::Leader
            && !self.peers.is_leader_stuck(shared, now)
    }
}
