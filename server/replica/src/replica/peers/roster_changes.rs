//! Requests that refer to members by their public ids, as etcd's API does.
//!
//! ```text
//! operator ──Reserve──────► leader     stores id and URLs; the Raft configuration stays the same
//! new node ──JoinRequest──► leader     adds it as a learner, which uses up the reservation in the same entry
//! ```
//! Promotion and removal take the same steps, with the same checks, as the requests by name.

use raftkv_protocol::{
    Address, MAX_RESERVATIONS, Member, MemberId, Promotion, Reservation, RosterChange, RosterError,
    address_in_url, are_peer_urls, urls_contain,
};
use raftkv_raft::{ChangeChecks, ChangeError, RoleName, Time};

use super::Peers;
use super::changes::{Look, PendingChange, Stage, refused_or_later};
use super::proposals::NotProposed;
use crate::membership::{Membership, Roster};
use crate::replica::shared::core::Core;

/// The next step of a request.
enum Step {
    Members(Box<Membership>),
    Roster(Roster),
    HandOver,
}

impl Peers {
    /// Tries to advance a request.
    pub(super) fn look_at_roster_change(
        &mut self,
        core: &mut Core,
        now: Time,
        pending: &mut PendingChange,
        change: &RosterChange,
    ) -> Look {
        if pending.stage != Stage::Fresh {
            return match is_committed(core, change) {
                true => Look::Done,
                false => Look::Waits,
            };
        }
        if core.raft.role() != RoleName::Leader || !self.may_change(core) {
            return Look::Waits;
        }
        let current = core.members.current().clone();
        let (members, roster, checks) = match self.roster_step(core, change) {
            Ok(Step::Members(next)) => (*next, core.members.roster().clone(), ChangeChecks::All),
            Ok(Step::Roster(next)) => (current, next, ChangeChecks::SameMembers),
            Ok(Step::HandOver) => return self.leave_by_handing_over(core, now),
            Err(error) => return Look::Declined(error),
        };
        let version = core.members.version();

        match self.propose_with_roster(core, now, (&members, &roster, version), checks) {
            Ok(()) => {
                pending.stage = Stage::ProposedById;
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::NotCaughtUp { .. })) => {
                Look::Declined(RosterError::NotCaughtUp)
            }
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { .. }))
                if pending.waits_for_voters(core, now) =>
            {
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { .. }) | NotProposed::BadDisk(_)) => {
                Look::Declined(RosterError::NoLiveMajority)
            }
            Err(error) => refused_or_later(&error),
        }
    }

    fn roster_step(&self, core: &Core, change: &RosterChange) -> Result<Step, RosterError> {
        let (current, roster) = (core.members.current(), core.members.roster());
        match change {
            RosterChange::Reserve(reservation) => {
                with_reservation(current, roster, reservation).map(Step::Roster)
            }
            RosterChange::Update { id, peer_urls } => {
                with_urls(current, roster, *id, peer_urls).map(Step::Roster)
            }
            RosterChange::Promote(id) => match (roster.member(current, *id), roster.reservation(*id)) {
                (Some(member), _) if member.voter => Err(RosterError::NotLearner),
                (Some(member), _) if self.holds_the_log(core, member.identity) => {
                    Ok(Step::Members(current.with_promoted(member.identity).into()))
                }
                (None, Some(reserved)) if reserved.promotion == Promotion::CaughtUp => {
                    Err(RosterError::NotLearner)
                }
                (Some(_), _) | (None, Some(_)) => Err(RosterError::NotCaughtUp),
                (None, None) => Err(RosterError::NotFound),
            },
            RosterChange::Remove(id) if roster.reservation(*id).is_some() => {
                let mut next = roster.clone();
                next.reservations.retain(|reservation| reservation.id != *id);
                Ok(Step::Roster(next))
            }
            RosterChange::Remove(id) => {
                let subject = roster.member(current, *id).ok_or(RosterError::NotFound)?.identity;
                let next = current.without(subject).ok_or(RosterError::OnlyVoter)?;
                Ok(match next.was_removed(core.config.introduction.identity) {
                    true => Step::HandOver,
                    false => Step::Members(next.into()),
                })
            }
        }
    }
}

/// Returns whether a committed configuration shows the result of a proposed change.
fn is_committed(core: &Core, change: &RosterChange) -> bool {
    let commit = core.raft.commit();
    let (members, roster) = (core.members.as_of(commit), core.members.roster_as_of(commit));
    let peer_urls = |id: MemberId| {
        let of_member = roster
            .member(members, id)
            .map(|member| roster.urls_of(member.identity).peer);
        of_member.or_else(|| Some(roster.reservation(id)?.peer_urls.clone()))
    };
    match change {
        RosterChange::Reserve(reservation) => peer_urls(reservation.id).is_some(),
        RosterChange::Update {
            id,
            peer_urls: wanted,
        } => peer_urls(*id).as_ref() == Some(wanted),
        RosterChange::Promote(id) => {
            members.outgoing.is_none() && roster.member(members, *id).is_some_and(|member| member.voter)
        }
        RosterChange::Remove(id) => peer_urls(*id).is_none(),
    }
}

fn with_reservation(
    members: &Membership,
    roster: &Roster,
    reservation: &Reservation,
) -> Result<Roster, RosterError> {
    let id = reservation.id;
    check_urls(members, roster, id, &reservation.peer_urls)?;
    if id.0 == 0 || roster.member(members, id).is_some() || roster.reservation(id).is_some() {
        return Err(RosterError::IdExists);
    }
    if roster.reservations.len() >= MAX_RESERVATIONS {
        return Err(RosterError::TooManyReservations);
    }
    let mut next = roster.clone();
    next.reservations.push(reservation.clone());
    Ok(next)
}

fn with_urls(
    members: &Membership,
    roster: &Roster,
    id: MemberId,
    urls: &[String],
) -> Result<Roster, RosterError> {
    let mut next = roster.clone();
    if let Some(reservation) = next
        .reservations
        .iter_mut()
        .find(|reservation| reservation.id == id)
    {
        reservation.peer_urls = urls.to_vec();
    } else {
        let identity = roster.member(members, id).ok_or(RosterError::NotFound)?.identity;
        let mut stored = roster.urls_of(identity);
        stored.peer = urls.to_vec();
        next.describe(identity, id, stored);
    }
    check_urls(members, roster, id, urls)?;
    Ok(next)
}

/// Refuses invalid URLs, and addresses that belong to another id than `owner`. The scheme does not matter: two nodes
/// cannot listen at one address.
fn check_urls(
    members: &Membership,
    roster: &Roster,
    owner: MemberId,
    urls: &[String],
) -> Result<(), RosterError> {
    if !are_peer_urls(urls) {
        return Err(RosterError::BadUrls);
    }
    let overlaps = |theirs: &[String]| {
        let mut addresses = theirs.iter().filter_map(|url| address_in_url(url));
        addresses.any(|address| urls_contain(urls, &Address::from(address)))
    };
    let uses_one = |member: &Member| {
        roster.id_of(member.identity) != owner
            && (urls_contain(urls, &member.address) || overlaps(&roster.urls_of(member.identity).peer))
    };
    let reserves_one = |other: &Reservation| other.id != owner && overlaps(&other.peer_urls);
    match members.everyone().any(uses_one) || roster.reservations.iter().any(reserves_one) {
        true => Err(RosterError::UrlExists),
        false => Ok(()),
    }
}
