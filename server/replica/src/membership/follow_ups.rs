//! Membership changes that happen without a request: they follow from other changes, from flags, and from new
//! addresses.

use raftkv_log::membership::Membership;
use raftkv_protocol::{Introduction, Member, Promotion};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, ChangeChecks, Configuration, RoleName, Time};

use super::Peers;
use super::discovery::decision::member;
use crate::LogEvent;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

impl Peers {
    /// Leaves a committed joint configuration (R59).
    pub(crate) fn leave_joint(&mut self, shared: &mut SharedState, now: Time, configuration: &Configuration) {
        let next = shared.members.current().without_outgoing();
        if next.configuration() != *configuration {
            // The configuration has changed since the core asked; the core will ask again.
            mark("leaving a joint configuration that is not the latest one was put off");
            return;
        }
        if self.hand_over_before_demotion(shared, now) {
            return;
        }
        // If the proposal is refused, the core asks again with the next heartbeat.
        if self
            .propose_membership(shared, now, &next, ChangeChecks::SafetyAlone)
            .is_ok()
        {
            mark("joint configuration left");
        }
    }

    /// Logs a completed change once. The leader also notifies the members that were removed by it.
    pub(super) fn tell_complete_change(&mut self, shared: &mut SharedState, out: &mut Outbox) {
        let commit = shared.raft.commit();
        let (index, membership) = shared.members.latest_as_of(commit);
        if index <= self.changes.reported || membership.outgoing.is_some() {
            return;
        }
        if shared.raft.role() == RoleName::Leader {
            let before = index.previous().map(|before| shared.members.as_of(before));
            let before = before.into_iter().flat_map(Membership::everyone);
            for member in before.filter(|member| membership.was_removed(member.identity)) {
                shared.tell_removed(member.identity, &member.address, out);
            }
        }
        out.log_event(LogEvent::MembersChanged(membership.clone()));
        self.changes.reported = index;
        shared.participation.tell_now();
    }

    /// Stores changed addresses of members.
    pub(super) fn follow_moves(&mut self, shared: &mut SharedState, now: Time) {
        let moves = std::mem::take(&mut self.changes.moves);
        let mut next = shared.members.current().clone();
        for (identity, (address, http)) in &moves {
            if let Some(member) = next
                .members
                .iter_mut()
                .find(|member| member.identity == *identity)
            {
                (member.address, member.http) = (address.clone(), http.clone());
            }
        }
        let ours = &shared.config.introduction;
        if let Some(itself) = next
            .members
            .iter_mut()
            .find(|member| member.identity == ours.identity)
        {
            (itself.address, itself.http) = (ours.address.clone(), ours.http.clone());
        }
        if next != *shared.members.current()
            && self
                .propose_membership(shared, now, &next, ChangeChecks::SameMembers)
                .is_ok()
        {
            mark("new address of a member stored");
        }
    }

    /// Admits a node that has a reservation, or is a listed peer of a node that bootstrapped alone.
    pub(super) fn grow(&mut self, shared: &mut SharedState, now: Time) {
        if !self.may_change(shared) {
            return;
        }
        while let Some((identity, theirs)) = self.changes.growth.pop_first() {
            let current = shared.members.current();
            let is_taken = current.named(&theirs.name).is_some() || current.was_removed(identity);
            let candidate = self.candidate(shared, now, &theirs.name);
            let is_there = candidate.is_some_and(|candidate| candidate.identity == identity);
            if is_taken || !is_there || self.check_version(shared, &theirs).is_err() {
                continue;
            }
            // The reservation may have been used or removed since the join request.
            let reserved = shared.members.member_table().reservation_at(&theirs.address);
            let promotion = reserved.map(|reservation| reservation.promotion);
            let is_wanted = match promotion {
                Some(_) => self.check_address(shared, &theirs, None).is_ok(),
                None => self.is_wanted_peer(shared, &theirs),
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
                .propose_membership(shared, now, &next, ChangeChecks::All)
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
    pub(super) fn promote_who_caught_up(&mut self, shared: &mut SharedState, now: Time) {
        if !self.may_change(shared) {
            return;
        }
        let current = shared.members.current();
        let is_ready = |member: &&Member| {
            !member.voter
                && !current.held.contains(&member.identity)
                && shared.raft.is_caught_up(now, raft::NodeId(member.identity.0))
        };
        let ready = current.members.iter().filter(is_ready);
        let promotions = Vec::from_iter(ready.map(|member| current.with_promoted(member.identity)));
        // A learner with a bad disk must not hold up the others.
        let is_proposed = |next| {
            self.propose_membership(shared, now, next, ChangeChecks::All)
                .is_ok()
        };
        if promotions.iter().any(is_proposed) {
            mark("learner promoted");
        }
    }

    /// Returns whether the cluster knows this node's present address.
    pub(super) fn is_own_address_stored(&self, shared: &SharedState) -> bool {
        let ours = &shared.config.introduction;
        let stored = shared.members.current().member(shared.raft.id());
        stored.is_none_or(|member| member.address == ours.address && member.http == ours.http)
    }
}

/// The member entry of a node that joins.
pub(super) fn learner(theirs: &Introduction) -> Member {
    member(theirs, false)
}
