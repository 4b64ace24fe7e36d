//! Checks that a healthy quorum without a leader campaigns (I65).
//!
//! Any election can end in a split vote, so each new term begins the wait anew. The final check finds elections that
//! never succeed (I20).

use raftkv_raft::RoleName;

use super::serving::longest_timeout_us;
use crate::schedule::NodeSet;
use crate::world::{Micros, World};

/// Number of election timeouts within which a term must begin. A timer takes up to five. The node with the newest log
/// can need two attempts, because the others refuse the first one while their own timers run.
const CAMPAIGNS_WITHIN: u64 = 12;

#[derive(Default)]
pub(super) struct Elections {
    /// The sum of the terms of all running nodes.
    terms: u64,
    /// The last time at which that has changed, or a node has led.
    active_at: Micros,
}

impl World {
    pub(super) fn check_elections(&mut self) {
        let running = self
            .machines
            .iter()
            .filter(|machine| machine.paused_until <= self.now);
        let mut rafts = running.filter_map(|machine| machine.process.as_ref()?.node.raft());
        let terms = rafts.clone().map(|raft| raft.term().0).sum();
        let is_led = rafts.any(|raft| raft.role() == RoleName::Leader);
        let elections = &mut self.service.elections;
        if std::mem::replace(&mut elections.terms, terms) != terms || is_led {
            elections.active_at = self.now;
        }
        let limit_us = CAMPAIGNS_WITHIN * longest_timeout_us(&self.scenario.plan);
        if self.now > elections.active_at + limit_us
            && let Some(quorum) = self.quorum_healthy_since(self.now - limit_us)
        {
            let what = format!(
                "the healthy quorum {quorum:?} has had neither a leader nor an election for {limit_us} us"
            );
            self.observer.violate("I65", None, what);
        }
    }

    /// Returns members that can elect a leader, and have all been healthy and connected to each other since this time.
    fn quorum_healthy_since(&self, since: Micros) -> Option<Vec<usize>> {
        // The only voter waits for the other machines of its `--peers` (R164).
        let voters = self.observer.decided_configuration()?.voters.len();
        (voters > 1 || self.machines.len() == 1).then_some(())?;
        let (health, members) = (&self.service.health, self.good_members());
        let is_healthy = |group: &Vec<usize>| {
            // A late heartbeat restarts the timer of its receiver, whoever has sent it.
            group.iter().all(|one| {
                health.late_message_at(*one) < since
                    && group.iter().all(|other| health.apart_until(*one, *other) < since)
            })
        };
        let all = NodeSet::of(&members).0;
        let first = if self.needs_all_members() { all } else { 1 };
        (first..=all)
            .filter(|set| set & !all == 0)
            .map(|set| {
                Vec::from_iter(
                    members
                        .iter()
                        .copied()
                        .filter(|slot| NodeSet(set).contains(*slot)),
                )
            })
            .find(|group| is_healthy(group) && self.can_go_on(group))
    }
}
