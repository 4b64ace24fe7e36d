//! Configuration changes on the leader: acceptance, automatic steps, and the end of a leader that was removed
//! (thesis 4).

use super::{Leader, Next};
use crate::shared::Shared;
use crate::simulation::{mark, mutant, planted};
use crate::{
    ChangeChecks, ChangeError, Configuration, ConfigurationChange, Entry, EntryId, EntryKind, NodeId,
    StepDown, Time, quorum,
};

impl Leader {
    /// Appends a configuration, if it may follow the latest one now.
    pub(crate) fn change(
        &mut self,
        shared: &mut Shared,
        now: Time,
        change: ConfigurationChange,
    ) -> Result<EntryId, ChangeError> {
        self.check_change(shared, now, &change.configuration, change.checks)?;
        let id = EntryId {
            term: shared.term(),
            index: shared.log.last().index.next(),
        };
        let entry = Entry {
            id,
            kind: EntryKind::Configuration,
            stamp: change.stamp,
            payload: change.payload,
            configuration: Some(change.configuration.into()),
        };
        self.append(shared, now, vec![entry]);
        Ok(id)
    }

    /// Checks that a configuration may follow the latest one now.
    pub(crate) fn check_change(
        &self,
        shared: &Shared,
        now: Time,
        wanted: &Configuration,
        checks: ChangeChecks,
    ) -> Result<(), ChangeError> {
        self.check_moment(shared, wanted)?;
        // The step out of a joint configuration was decided together with the step into it.
        let is_leave = shared.configuration().outgoing.is_some();
        match checks {
            ChangeChecks::SameMembers if wanted == shared.configuration() => {}
            ChangeChecks::SameMembers => return Err(ChangeError::NotASuccessor),
            ChangeChecks::SafetyAlone => check_step(shared.configuration(), wanted)?,
            ChangeChecks::All => {
                check_step(shared.configuration(), wanted)?;
                if !is_leave {
                    self.check_prospects(shared, now, wanted)?;
                }
            }
        }
        Ok(())
    }

    /// Allows only one change at a time, and none before an entry of this term is committed (R57).
    fn check_moment(&self, shared: &Shared, wanted: &Configuration) -> Result<(), ChangeError> {
        if let Some(target) = self.transfer_target() {
            return Err(ChangeError::TransferUnderWay { target });
        }
        if !self.has_committed_in_term(shared) && !mutant("X15_change_before_own_term_commit") {
            mark("change refused before the term's first commit");
            return Err(ChangeError::NotCommittedInTerm);
        }
        let since = shared.configurations.latest_index();
        let is_left = shared.configuration().without_outgoing() == *wanted;
        let is_joint = shared.configuration().outgoing.is_some();
        let is_committed = since <= shared.commit();
        planted!("X17_joint_left_before_it_is_committed" if is_joint => let is_committed = true);
        if !is_committed || (is_joint && !is_left) {
            mark("change refused while another is under way");
            return Err(ChangeError::UnderWay { since });
        }
        Ok(())
    }

    /// Checks that the requested voters will be able to commit (R60, R64).
    fn check_prospects(&self, shared: &Shared, now: Time, wanted: &Configuration) -> Result<(), ChangeError> {
        let latest = shared.configuration();
        let mut new_voters = wanted.voters.iter().filter(|voter| !latest.is_voter(**voter));
        if let Some(node) = new_voters.find(|voter| !self.is_caught_up(shared, now, **voter)) {
            mark("change refused, a new voter has not caught up");
            return Err(ChangeError::NotCaughtUp { node: *node });
        }
        let is_alive = |node: NodeId| node == shared.id || self.is_alive(shared, now, node);
        if !quorum::has_quorum(&wanted.without_outgoing(), is_alive) {
            mark("change refused, no majority would be alive");
            return Err(ChangeError::QuorumNotAlive {
                voters: wanted.voters.len(),
                alive: wanted.voters.iter().filter(|voter| is_alive(**voter)).count(),
            });
        }
        Ok(())
    }

    /// Returns whether `peer` has answered within an election time-out.
    pub(super) fn is_alive(&self, shared: &Shared, now: Time, peer: NodeId) -> bool {
        let timeout = shared.config.election_timeout;
        self.peers
            .get(&peer)
            .is_some_and(|progress| progress.has_answered() && now.since(progress.heard()) < timeout)
    }

    /// Returns whether `peer` has caught up by the measure of thesis 4.2.1: it stores new entries in less
    /// than an election time-out.
    pub(crate) fn is_caught_up(&self, shared: &Shared, now: Time, peer: NodeId) -> bool {
        let timeout = shared.config.election_timeout;
        self.is_alive(shared, now, peer)
            && self
                .peers
                .get(&peer)
                .is_some_and(|progress| progress.is_caught_up(now, shared.log.last().index, timeout))
    }

    /// The configuration that the caller has to propose, because a joint one is committed (R59). Repeated
    /// with each heartbeat until it is in the log.
    pub(crate) fn joint_to_leave(&mut self, shared: &Shared) -> Option<Configuration> {
        let latest = shared.configuration();
        let index = shared.configurations.latest_index();
        if self.is_leave_asked
            || latest.outgoing.is_none()
            || self.transfer_target().is_some()
            || !self.has_committed_in_term(shared)
            || (index > shared.commit() && !mutant("X17_joint_left_before_it_is_committed"))
        {
            return None;
        }
        if index < self.noop {
            planted!("X17_joint_left_by_its_own_leader_alone" => return None);
            mark("joint configuration of another leader left");
        }
        self.is_leave_asked = true;
        Some(latest.without_outgoing())
    }

    /// Ends the leadership of a node that the committed configuration does not list as a voter (R62, thesis
    /// 4.2.2): it sends the commit index, transfers leadership to the voter with the longest log, and steps
    /// down.
    pub(crate) fn retire_if_dropped(&mut self, shared: &mut Shared, now: Time) -> Next {
        let is_voter = shared.configuration().is_voter(shared.id);
        if is_voter || shared.configurations.latest_index() > shared.commit() {
            return Next::Stay;
        }
        mark("leader outside its configuration stepped down");
        self.beat(shared, now);
        if let Some(successor) = self.best_successor(shared, now, |_| true) {
            self.send_timeout_now(shared, successor);
        }
        Next::StepDown(StepDown::NotAVoter)
    }
}

/// Checks that `wanted` is one step from `latest`: into a joint configuration, out of it, or a change of
/// learners alone.
fn check_step(latest: &Configuration, wanted: &Configuration) -> Result<(), ChangeError> {
    if let Some(what) = wanted.contradiction() {
        return Err(ChangeError::Contradiction { what });
    }
    if wanted == latest {
        return Err(ChangeError::NoChange);
    }
    let is_step = match latest.outgoing {
        Some(_) => *wanted == latest.without_outgoing(),
        None => *wanted == latest.towards(wanted.voters.clone(), wanted.learners.clone()),
    };
    if is_step {
        Ok(())
    } else {
        Err(ChangeError::NotASuccessor)
    }
}
