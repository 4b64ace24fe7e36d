//! How a new leader keeps the promises of earlier ones (steps 2, 4 and 5 of the argument).

use crate::bugs::Bug;
use crate::cluster::{Cluster, require};
use crate::log::Command;
use crate::members::NodeId;
use crate::model::Renewals;
use crate::node::Leader;
use crate::time::Clock;

impl Cluster {
    /// Elects a node, which commits and applies the entries that it has.
    ///
    /// That is one step, because a real leader makes and takes over no promise before it has applied its log. Only the
    /// winner learns of the new term. If B wins, A continues to lead and C to follow A, until they hear of B.
    pub(crate) fn elect(&mut self, id: NodeId, kept: usize, extrapolates: bool) -> Option<()> {
        if let Some(deposed) = self.newest_leader() {
            // A leader that is elected again has all its own entries.
            require(deposed != id || kept == self.log.uncommitted.len())?;
            let view = self.log.view();
            let leader = self[deposed].leader.as_mut()?;
            leader.stale_view = Some(view);
            leader.gathered_from = None;
        }
        self.log.uncommitted.truncate(kept);
        self.log.commit(kept);
        let store = self.log.store;
        require(store.configuration.can_lead(id))?;
        self.term += 1;
        self.catch_up(id);
        // A real clock starts between these two, depending on how long the node has heard the former leader.
        let clock = match extrapolates {
            true => store.clock,
            false => Clock::showing(store.log_time, self.now),
        };
        self[id].leader = Some(Leader {
            clock,
            ..Leader::default()
        });
        Some(())
    }

    /// Renews the lease at the end of the log, if it can have a promise that the log lacks.
    pub(crate) fn take_over_promises(&mut self, model: &Renewals, id: NodeId) -> Option<()> {
        if model.has(Bug::NewLeaderForgetsPromises) {
            self[id].noted = None;
        }
        let end = self.log.store.log_time;
        let forgotten = self[id]
            .forgotten
            .filter(|_| !model.has(Bug::RestartedLeaderTrustsItsLog));
        if let Some(lease) = self.log.store.lease {
            let is_noted = self[id].noted.is_some();
            // A promise from before the restart has run out when the process is as old as the time to live.
            let is_forgotten = forgotten.is_some_and(|forgotten| self.now - forgotten.restarted < lease.ttl)
                && (!lease.is_marked || model.has(Bug::EachRestartProlongsALease));
            if end < lease.reach(lease.renewed) && (is_noted || is_forgotten) {
                // A has promised at log time 10, and the log of B ends at 0. The renewal at 0 gives the client its full
                // time only if the clock of B goes back to 0 too.
                if !model.has(Bug::TakeoverKeepsTheTimeSinceTheLastEntry) {
                    self[id].leader.as_mut()?.clock = Clock::showing(end, self.now);
                }
                self.append(
                    id,
                    if is_noted {
                        Command::TakeOver
                    } else {
                        Command::Prolong
                    },
                    end,
                )?;
                if forgotten.is_some() {
                    self.append_record(id, end)?;
                }
            }
        }
        if self[id].forgotten.is_some() {
            self.ask_log_time(model, id, id)?;
        }
        Some(())
    }

    /// Tells a restarted node the log time of a leader. It trusts its log again when it has applied a later one in that term.
    pub(crate) fn ask_log_time(&mut self, model: &Renewals, id: NodeId, leader: NodeId) -> Option<()> {
        let (term, log_time) = (self[leader].term, self.log_time_of(leader)?);
        let node = &mut self[id];
        require(node.hear(term))?;
        node.forgotten.as_mut()?.until.get_or_insert(log_time);
        if model.has(Bug::ForgottenPromisesTakenForKept) {
            node.forgotten = None;
        }
        Some(())
    }
}
