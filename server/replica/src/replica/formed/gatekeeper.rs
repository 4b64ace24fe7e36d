//! Closes the gate of a node that has no outage, but cannot follow its cluster: it has no leader, or its disk hangs
//! or is full.
//!
//! Such a node still has a sound state, so it answers stale reads. Everything else would wait in vain, and its watches
//! would be silent. So it ends them, and refuses each call that needs the leader.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{RoleName, Time};

use super::Formed;
use crate::replica::shared::mode::Gate;
use crate::replica::shared::outbox::Outbox;
use crate::replica::{Hop, Output};

/// Time that a follower with stuck work leaves its leader to report the same. If the disks of A, B and C stall together,
/// no node is better than another, and the clients of B and C would only crowd at the leader A.
const LEADER_REPORTS_WITHIN: Duration = Duration::from_millis(500);

const LEADERLESS: &str =
    "this node has had no leader for a while, and may miss changes; watch through another node";

const STALLED: &str = "this node cannot follow its leader, because its disk hangs; use another node";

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

impl Formed {
    /// The gate, unless the mode has an outage.
    pub(in crate::replica) fn gate(&self) -> Gate {
        self.gate
    }

    /// The failure of all watches, and of the calls that need the leader; `None`: the gate is open.
    pub(super) fn closed_because(&self) -> Option<Failure> {
        let (code, message) = match self.gate {
            Gate::Leaderless if self.core.space.is_full() => (ErrorCode::NoLeader, self.why_full()),
            Gate::Leaderless => (ErrorCode::NoLeader, LEADERLESS.to_owned()),
            Gate::Full => (ErrorCode::NotServing, self.why_full()),
            Gate::Stalled => (ErrorCode::NotServing, STALLED.to_owned()),
            Gate::Open | Gate::Opening | Gate::Closed(_) => return None,
        };
        Some(Failure::new(code, message))
    }

    /// Finds out whether the node follows its cluster. If not, it ends all that waits for the leader.
    pub(super) fn keep_gate(&mut self, now: Time, out: &mut Outbox) {
        self.following = self.following_at(now);
        let is_full = self.core.space.is_full() && !mutant("full_node_keeps_its_clients");
        let gate = match self.following {
            Following::Leaderless => Gate::Leaderless,
            _ if is_full => Gate::Full,
            Following::Stalled => Gate::Stalled,
            Following::Yes | Following::Electing(_) => Gate::Open,
        };
        let before = std::mem::replace(&mut self.gate, gate);
        let Some(failure) = self.closed_because() else {
            return;
        };
        if gate != before {
            if gate == Gate::Leaderless {
                mark("watches ended, no leader is known");
            }
            out.push(Output::EndWatches(failure.clone()));
        }
        let writes = match gate {
            Gate::Leaderless => self.writes.take_unproposed(),
            // A renewal needs no disk (R106), and its client may have no time left to find another node.
            _ => self.writes.take_all_but_renewals(),
        };
        let reads = self
            .reads
            .take_waiting()
            .into_iter()
            .map(|ticket| (ticket, false));
        for (ticket, is_write) in reads.chain(writes.into_iter().map(|ticket| (ticket, true))) {
            let refusal = match (gate, ticket.hop) {
                // The forwarding node tries again when it knows the real leader.
                (_, Hop::Last) => self.core.refusal(
                    ErrorCode::NotLeader,
                    "this node is not the leader; nothing was proposed",
                ),
                (Gate::Leaderless, Hop::First) if !is_full => self.core.no_leader_in_time(),
                // As far as this node knows, no other one can do better. That is the case of a single node.
                (Gate::Leaderless, Hop::First) if is_write => {
                    self.core.refusal(ErrorCode::NoSpace, &failure.message)
                }
                (_, Hop::First) => self.core.refusal(failure.code, &failure.message),
            };
            out.answer(ticket, refusal);
        }
    }

    fn following_at(&self, now: Time) -> Following {
        let core = &self.core;
        if core.has_leader(now) {
            return match self.is_left_behind(now) {
                true => Following::Stalled,
                false => Following::Yes,
            };
        }
        match self.following {
            // The end of an outage can need an election, which then gets its full time.
            _ if core.mode().outage.is_some() => Following::Yes,
            Following::Yes | Following::Stalled => Following::Electing(now.after(core.config.leader_wait)),
            Following::Electing(until) if now >= until => Following::Leaderless,
            same @ (Following::Electing(_) | Following::Leaderless) => same,
        }
    }

    /// Returns whether this follower can neither store nor apply entries, while its leader works. A leader
    /// instead gives way if another voter can do better.
    fn is_left_behind(&self, now: Time) -> bool {
        planted!("stalled_follower_keeps_its_clients" => return false);
        let core = &self.core;
        core.waits.holds_up_entries(now, LEADER_REPORTS_WITHIN)
            && core.raft.role() != RoleName::Leader
            && !self.peers.is_leader_stuck(core, now)
    }
}
