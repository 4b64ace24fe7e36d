//! How a leader makes a promise, answers it, and brings it into the log (step 1 of the argument).
//!
//! A deposed leader makes promises by the same rules, because it does not know that it is deposed. Its entries can never
//! commit, so the model neither gathers nor proposes them.

use crate::bugs::Bug;
use crate::cluster::{Cluster, require};
use crate::log::{Command, Entry, Lease, View};
use crate::members::NodeId;
use crate::model::Renewals;
use crate::node::{Node, Promise, Round};
use crate::time::{Clock, INTERVAL, MICROSECOND, Time};

impl Cluster {
    /// Makes a promise, and begins its round. An earlier round times out without an answer.
    pub(crate) fn promise(&mut self, model: &Renewals, id: NodeId) -> Option<()> {
        let (term, leader) = (self[id].term, self[id].leader.as_ref()?);
        let view = leader.stale_view.unwrap_or_else(|| self.log.view());
        let (log_time, lease) = (leader.clock.read(self.now), view.lease?);
        // The entry for the gathered promises must not get an earlier log time than this one.
        require(leader.gathered_from.is_none_or(|from| log_time < from + INTERVAL))?;
        require(can_promise(model, view) && is_promisable(model, &self[id], lease, log_time))?;

        let missing = view.voters.without(id);
        let round = Round {
            log_time,
            missing,
            deadline: self.now + lease.ttl,
        };
        self[id].note(Promise { term, log_time });
        let leader = self[id].leader.as_mut()?;
        if leader.stale_view.is_none() {
            leader.gathered_from.get_or_insert(log_time);
        }
        leader.round = Some(round);
        self.answer_if(id, |round| round.missing.is_empty());
        Some(())
    }

    /// Lets a voter or a learner note the promise of an open round.
    pub(crate) fn note_promise(&mut self, model: &Renewals, node: NodeId, leader: NodeId) -> Option<()> {
        let term = self[leader].term;
        let round = self[leader].leader.as_mut()?.round.as_mut()?;
        round.missing = round.missing.without(node);
        let log_time = round.log_time;
        // If B has deposed A, then B refuses here, and the round of A never completes.
        require(self[node].hear(term) || model.has(Bug::DeposedLeaderIsFollowed))?;
        self[node].note(Promise { term, log_time });
        self.answer_if(leader, |round| {
            round.missing.is_empty() || model.has(Bug::RenewalAnsweredBeforeAllVotersKnow)
        });
        Some(())
    }

    /// If C is down, A answers when it has applied a later log time, because the renewal precedes that.
    pub(crate) fn answer_from_the_log(&mut self, leader: NodeId) {
        let applied = self.log.store.log_time;
        self.answer_if(leader, |round| round.log_time < applied);
    }

    fn answer_if(&mut self, id: NodeId, is_complete: impl FnOnce(&mut Round) -> bool) {
        if let Some(round) = self[id]
            .leader
            .as_mut()
            .and_then(|leader| leader.round.take_if(is_complete))
        {
            self.told = self.told.max(round.deadline);
        }
    }

    /// Proposes one renewal for the gathered promises, if there are any.
    pub(crate) fn propose_promises(&mut self, model: &Renewals, id: NodeId) -> Option<()> {
        let present = self.log_time_of(id)?;
        if let Some(from) = self[id].leader.as_mut()?.gathered_from.take() {
            // If A was paused beyond the old deadline, the present log time would end the lease before it is renewed.
            let log_time = match model.has(Bug::PromisesStampedAfterAPause) {
                true => present,
                false => present.min(from + INTERVAL),
            };
            self.append(id, Command::Renew, log_time)?;
        }
        Some(())
    }

    /// Lets the newest leader propose its promises, and then a command.
    pub(crate) fn propose(&mut self, model: &Renewals, command: Command) -> Option<()> {
        let id = self.newest_leader()?;
        match command {
            Command::Configure(_) if model.has(Bug::ConfigurationDropsPromises) => {
                self[id].leader.as_mut()?.gathered_from = None;
            }
            Command::Configure(_) => self.propose_promises(model, id)?,
            _ if model.has(Bug::EntriesOvertakePromises) => {}
            _ => self.propose_promises(model, id)?,
        }
        let log_time = self.log_time_of(id)?;
        match command {
            Command::Record => self.append_record(id, log_time),
            _ => self.append(id, command, log_time),
        }
    }

    /// Appends a record one microsecond after `log_time`, and sets the leader's clock to it.
    pub(crate) fn append_record(&mut self, id: NodeId, log_time: Time) -> Option<()> {
        self[id].leader.as_mut()?.clock = Clock::showing(log_time + MICROSECOND, self.now);
        self.append(id, Command::Record, log_time + MICROSECOND)
    }

    pub(crate) fn append(&mut self, id: NodeId, command: Command, log_time: Time) -> Option<()> {
        let clock = self[id].leader.as_ref()?.clock;
        self.log.append(Entry {
            command,
            log_time,
            clock,
        });
        Some(())
    }
}

/// Returns whether a leader with this view of its log can promise anything.
fn can_promise(model: &Renewals, view: View) -> bool {
    // During a change from {A, B} to {A, C}, both B and C can be the next leader, and a round asks only one of them.
    let knows_its_successors = !view.is_changing || model.has(Bug::PromiseDuringAChangeOfMembers);
    // The record can mark a lease that the store still shows without a mark.
    let knows_the_mark = !view.has_unapplied_record || model.has(Bug::PromiseBeforeTheMarkIsApplied);
    knows_its_successors && knows_the_mark
}

/// Returns whether the lease outlives the next entry of promises, and whether a later leader would renew it.
fn is_promisable(model: &Renewals, leader: &Node, lease: Lease, log_time: Time) -> bool {
    if lease.is_marked && !model.has(Bug::ProlongedLeasePromised) {
        return false;
    }
    let own_promise = leader.noted.filter(|promise| promise.term == leader.term);
    let renewed = own_promise
        .map_or(0, |promise| promise.log_time)
        .max(lease.renewed);
    let limit = match model.has(Bug::PromiseBeyondTheReachOfARestart) {
        true => renewed + lease.ttl,
        false => lease.reach(renewed),
    };
    log_time + INTERVAL < limit
}
