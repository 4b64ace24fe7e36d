//! Closes the gate of a node that has no outage, but cannot follow its cluster: it has no leader, or its disk hangs.
//!
//! Such a node still has a sound state, so it answers stale reads. Everything else would wait in vain, and its watches
//! would be silent. So it ends them, and refuses each call that needs the leader.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, Response};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{RoleName, Time};

use super::Formed;
use crate::replica::shared::core::Core;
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

    /// The failure of all watches; `None`: they can continue.
    pub(super) fn end_of_watches(self) -> Option<Failure> {
        match self {
            Following::Yes | Following::Electing(_) => None,
            Following::Leaderless => Some(Failure::new(ErrorCode::NoLeader, LEADERLESS)),
            Following::Stalled => Some(Failure::new(ErrorCode::NotServing, STALLED)),
        }
    }

    fn refusal(self, core: &Core, hop: Hop) -> Response {
        match (self, hop) {
            // The forwarding node tries again when it knows the real leader.
            (_, Hop::Last) => core.refusal(
                ErrorCode::NotLeader,
                "this node is not the leader; nothing was proposed",
            ),
            (Following::Stalled, Hop::First) => core.refusal(ErrorCode::NotServing, STALLED),
            (_, Hop::First) => core.no_leader_in_time(),
        }
    }
}

impl Formed {
    /// The gate, unless the mode has an outage.
    pub(in crate::replica) fn gate(&self) -> Gate {
        match self.following {
            Following::Yes | Following::Electing(_) => Gate::Open,
            Following::Leaderless => Gate::Leaderless,
            Following::Stalled => Gate::Stalled,
        }
    }

    /// Finds out whether the node follows its cluster. If not, it ends all that waits for the leader.
    pub(super) fn keep_gate(&mut self, now: Time, out: &mut Outbox) {
        let (before, following) = (self.following, self.following_at(now));
        self.following = following;
        if self.gate() == Gate::Open {
            return;
        }
        if following != before {
            if following == Following::Leaderless {
                mark("watches ended, no leader is known");
            }
            let failure = following.end_of_watches().expect("the gate is closed");
            out.push(Output::EndWatches(failure));
        }
        let writes = match following {
            // A renewal needs no disk (R106), and its client may have no time left to find another node.
            Following::Stalled => self.writes.take_all_but_renewals(),
            _ => self.writes.take_unproposed(),
        };
        for ticket in self.reads.take_waiting().into_iter().chain(writes) {
            let refusal = following.refusal(&self.core, ticket.hop);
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

    /// Returns whether this follower can neither store nor apply entries, while its leader works. A leader never closes
    /// its gate: it gives way if another voter can do better.
    fn is_left_behind(&self, now: Time) -> bool {
        planted!("stalled_follower_keeps_its_clients" => return false);
        let core = &self.core;
        core.waits.holds_up_entries(now, LEADER_REPORTS_WITHIN)
            && core.raft.role() != RoleName::Leader
            && !self.peers.is_leader_stuck(core, now)
    }
}
