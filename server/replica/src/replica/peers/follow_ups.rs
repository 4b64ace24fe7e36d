//! Membership changes that happen without a request: they follow from other changes, from flags, and from new
//! addresses.

use raftkv_protocol::{Introduction, Member, Promotion};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, ChangeChecks, Configuration, RoleName, Time};

use super::Peers;
use super::standing::decision::member;
use crate::membership::Membership;
use crate::replica::LogEvent;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;

impl Peers {
    /// Leaves a committed joint configuration (R59).
    pub(in crate::replica) fn leave_joint(
        &mut self,
        core: &mut Core,
        now: Time,
        configuration: &Configuration,
    ) {
        let next = core.members.current().without_outgoing();
        if next.configuration() != *configuration {
            // The configuration has changed since the core asked; the core will ask again.
            mark("leaving a joint configuration that is not the latest one was put off");
            return;
        }
        if self.hand_over_before_demotion(core, now) {
            return;
        }
        // If the proposal is refused, the core asks again with the next heartbeat.
        if self
            .propose_membership(core, now, &next, ChangeChecks::SafetyAlone)
            .is_ok()
        {
            mark("joint configuration left");
        }
    }

    /// Logs a completed change once. The leader also notifies the members that were removed by it.
    pub(super) fn tell_complete_change(&mut self, core: &mut Core, out: &mut Outbox) {
        let commit = core.raft.commit();
        let (index, membership) = core.members.latest_as_of(commit);
        if index <= self.changes.reported || membership.outgoing.is_some() {
            return;
        }
        if core.raft.role() == RoleName::Leader {
            let before = index.previous().map(|before| core.members.as_of(before));
            let before = before.into_iter().flat_map(Membership::everyone);
            for member in before.filter(|member| membership.was_removed(member.identity)) {
                core.tell_removed(member.identity, &member.address, out);
            }
        }
        out.log_event(LogEvent::MembersChanged(membership.clone()));
        self.changes.reported = index;
        core.presences.tell_now();
    }

    /// Stores changed addresses of members.
    pub(super) fn follow_moves(&mut self, core: &mut Core, now: Time) {
        let moves = std::mem::take(&mut self.changes.moves);
        let mut next = core.members.current().clone();
        for (identity, (address, http)) in &moves {
            if let Some(member) = next
                .members
                .iter_mut()
                .find(|member| member.identity == *identity)
            {
                (member.address, member.http) = (address.clone(), http.clone());
            }
        }
        let ours = &core.config.introduction;
        if let Some(itself) = next
            .members
            .iter_mut()
            .find(|member| member.identity == ours.identity)
        {
            (itself.address, itself.http) = (ours.address.clone(), ours.http.clone());
        }
        if next != *core.members.current()
            && self
                .propose_membership(core, now, &next, ChangeChecks::SameMembers)
                .is_ok()
        {
            mark("new address of a member stored");
        }
    }

    /// Admits a node that has a reservation, or is a listed peer of a node that bootstrapped alone.
    pub(super) fn grow(&mut self, core: &mut Core, now: Time) {
        if !self.may_change(core) {
            return;
        }
        while let Some((identity, theirs)) = self.changes.growth.pop_first() {
            let current = core.members.current();
            let is_taken = current.named(&theirs.name).is_some() || current.was_removed(identity);
            let candidate = self.candidate(core, now, &theirs.name);
            let is_there = candidate.is_some_and(|candidate| candidate.identity == identity);
            if is_taken || !is_there || self.check_version(core, &theirs).is_err() {
                continue;
            }
            // The reservation may have been used or removed since the join request.
            let reserved = core.members.roster().reservation_at(&theirs.address);
            let promotion = reserved.map(|reservation| reservation.promotion);
            let is_wanted = match promotion {
                Some(_) => self.check_address(core, &theirs, None).is_ok(),
                None => self.is_wanted_peer(core, &theirs),
            };
            if !is_wanted {
                continue;
            }
            let mut members = current.members.clone();
            members.push(learner(&theirs));
            let mut next = current.towards(members);
            if promotion == Some(Promotion::Asked) && !mutant("reserved_learner_promoted_unasked") {
                next.held.insert(identity);
            }
            if self
                .propose_membership(core, now, &next, ChangeChecks::All)
                .is_ok()
                && promotion.is_none()
            {
                mark("peer of a node that was formed alone let in");
            }
            return;
        }
    }

    /// Promotes a learner that has caught up. If it replaces a member, that member is removed by the same
    /// change.
    pub(super) fn promote_who_caught_up(&mut self, core: &mut Core, now: Time) {
        if !self.may_change(core) {
            return;
        }
        let current = core.members.current();
        let is_ready = |member: &&Member| {
            !member.voter
                && !current.held.contains(&member.identity)
                && core.raft.is_caught_up(now, raft::NodeId(member.identity.0))
        };
        let ready = current.members.iter().filter(is_ready);
        let promotions = Vec::from_iter(ready.map(|member| current.with_promoted(member.identity)));
        // A learner with a bad disk must not hold up the others.
        let is_proposed = |next| {
            self.propose_membership(core, now, next, ChangeChecks::All)
                .is_ok()
        };
        if promotions.iter().any(is_proposed) {
            mark("learner promoted");
        }
    }

    /// Returns whether the cluster knows this node's present address.
    pub(super) fn is_own_address_stored(&self, core: &Core) -> bool {
        let ours = &core.config.introduction;
        let stored = core.members.current().member(core.raft.id());
        stored.is_none_or(|member| member.address == ours.address && member.http == ours.http)
    }
}

/// The member entry of a node that joins.
pub(super) fn learner(theirs: &Introduction) -> Member {
    member(theirs, false)
}
