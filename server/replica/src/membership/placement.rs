//! Requests that name the preferred leaders or the voters.
//!
//! A switch of the voters is one joint change with the usual checks (R58, R60, R64). A leader that it demotes hands over
//! while the configuration is joint, so that its successor has the whole log, and no write is lost on the way.

use raftkv_log::membership::{Membership, Preference};
use raftkv_protocol::{NodeName, Placement};
use raftkv_raft::simulation::mark;
use raftkv_raft::{ChangeChecks, ChangeError, RoleName, Time};

use super::Peers;
use super::change_steps::named;
use super::changes::{Look, PendingChange, Stage, majority_wait, refused_or_later};
use super::proposals::NotProposed;
use crate::membership::discovery::TELL_INTERVAL;
use crate::state::shared::SharedState;

/// Returns whether the committed configuration shows the result.
fn is_committed(shared: &SharedState, placement: &Placement) -> bool {
    let commit = shared.raft.commit();
    let members = shared.members.as_of(commit);
    match placement {
        Placement::Prefer(names) => {
            shared.members.member_table_as_of(commit).preference.names == sorted(names)
        }
        Placement::Voters(names) => {
            members.outgoing.is_none()
                && members
                    .members
                    .iter()
                    .all(|member| member.voter == names.contains(&member.name))
        }
    }
}

/// Returns whether this leader hears a majority of the new voters, but none of them does.
fn are_split(peers: &Peers, shared: &SharedState, now: Time, members: &Membership) -> bool {
    let voters = members.configuration().voters;
    let reaches = |node| peers.reaches_a_majority(shared, now, node, &voters);
    reaches(shared.raft.id()) && !voters.iter().copied().any(reaches)
}

fn sorted(names: &[NodeName]) -> Vec<NodeName> {
    Vec::from_iter(std::collections::BTreeSet::from_iter(names.iter().cloned()))
}

impl Peers {
    /// Tries to advance a request.
    pub(super) fn look_at_placement(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        pending: &mut PendingChange,
        placement: &Placement,
    ) -> Look {
        if let Stage::Placed(index) = pending.stage {
            return match shared.raft.commit() >= index && is_committed(shared, placement) {
                true => Look::Done,
                false => Look::Waits,
            };
        }
        if shared.raft.role() != RoleName::Leader || !self.may_change(shared) {
            return Look::Waits;
        }
        let (mut members, mut member_table) = (
            shared.members.current().clone(),
            shared.members.member_table().clone(),
        );
        let (Placement::Prefer(names) | Placement::Voters(names)) = placement;
        if let Some(unknown) = names.iter().find_map(|name| named(&members, name).err()) {
            return Look::Refused(unknown);
        }
        if let Err(refusal) = Placement::check_names(names) {
            return Look::Refused(refusal.to_owned());
        }
        match placement {
            Placement::Prefer(_) => {
                member_table.preference = Preference {
                    names: sorted(names),
                    from_us: shared.log_time_now_us(now),
                };
            }
            Placement::Voters(_) if !members.replacing.is_empty() => {
                return Look::Refused(
                    "a member is being replaced: wait for that, or remove it; nothing was changed".to_owned(),
                );
            }
            Placement::Voters(_) => members = members.with_voters(names),
        }
        if members.outgoing.is_some() && are_split(self, shared, now, &members) {
            // The accounts can be one announcement old.
            return match now.since(pending.since) < TELL_INTERVAL + majority_wait(shared) {
                true => Look::Waits,
                false => Look::Refused(
                    "these members do not hear each other, so they could elect no leader: check the network between them; \
                     nothing was changed"
                        .to_owned(),
                ),
            };
        }
        let checks = match members.outgoing {
            Some(_) => ChangeChecks::All,
            None => ChangeChecks::SameMembers,
        };
        match self.propose_with_member_table(
            shared,
            now,
            (&members, &member_table, shared.members.version()),
            checks,
        ) {
            Ok(()) => {
                mark("preference or switch of voters proposed");
                pending.stage = Stage::Placed(shared.raft.last().index);
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::NotCaughtUp { .. } | ChangeError::QuorumNotAlive { .. }))
                if pending.waits_for_voters(shared, now) =>
            {
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::NotCaughtUp { node })) => Look::Refused(format!(
                "{} lags or does not answer, so it cannot become a voter: wait for it, or leave it out; nothing was changed",
                members.member(node).map_or("a member", |member| &member.name.0)
            )),
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { voters, alive })) => Look::Refused(format!(
                "only {alive} of these {voters} members answer, which is no majority, so the cluster would stop; nothing was changed"
            )),
            Err(error) => refused_or_later(&error),
        }
    }

    /// Begins a transfer if a joint configuration demotes this leader, once in each term. Returns whether it has begun.
    pub(super) fn hand_over_before_demotion(&mut self, shared: &mut SharedState, now: Time) -> bool {
        let mut members = shared.members.current().members.iter();
        let is_demoted = members.any(|member| member.identity.0 == shared.raft.id().0 && !member.voter);
        let term = Some(shared.raft.term());
        let successor = self
            .successor(shared, now)
            .filter(|_| is_demoted && self.changes.handed_over_in != term)
            // Without such a successor the change ends first, and the new voters then elect alone.
            .filter(|successor| self.reaches_a_quorum(shared, now, *successor));
        let has_begun = successor.is_some_and(|successor| shared.raft.transfer(now, successor).is_ok());
        if has_begun {
            mark("leader hands over before it is demoted");
            self.changes.handed_over_in = term;
        }
        has_begun
    }
}
