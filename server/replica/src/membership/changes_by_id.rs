//! Requests that refer to members by their public ids, as etcd's API does.
//!
//! ```text
//! operator ──Reserve──────► leader     stores id and URLs; the Raft configuration stays the same
//! new node ──JoinRequest──► leader     adds it as a learner, which uses up the reservation in the same entry
//! ```
//! Promotion and removal take the same steps, with the same checks, as the requests by name.

use raftkv_log::membership::{MemberTable, Membership};
use raftkv_protocol::{
    Address, MAX_RESERVATIONS, Member, MemberId, MemberTableChange, MemberTableError, Promotion, Reservation,
    address_in_url, are_peer_urls, urls_contain,
};
use raftkv_raft::{ChangeChecks, ChangeError, RoleName, Time};

use super::Peers;
use super::changes::{Look, PendingChange, Stage, refused_or_later};
use super::proposals::NotProposed;
use crate::state::shared::SharedState;

/// The next step of a request.
enum Step {
    Members(Box<Membership>),
    MemberTable(MemberTable),
    HandOver,
}

impl Peers {
    /// Tries to advance a request.
    pub(super) fn look_at_member_table_change(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        pending: &mut PendingChange,
        change: &MemberTableChange,
    ) -> Look {
        if pending.stage != Stage::Fresh {
            return match is_committed(shared, change) {
                true => Look::Done,
                false => Look::Waits,
            };
        }
        if shared.raft.role() != RoleName::Leader || !self.may_change(shared) {
            return Look::Waits;
        }
        let current = shared.members.current().clone();
        let (members, roster, checks) = match self.member_table_step(shared, change) {
            Ok(Step::Members(next)) => (*next, shared.members.roster().clone(), ChangeChecks::All),
            Ok(Step::MemberTable(next)) => (current, next, ChangeChecks::SameMembers),
            Ok(Step::HandOver) => return self.leave_by_handing_over(shared, now),
            Err(error) => return Look::Declined(error),
        };
        let version = shared.members.version();

        match self.propose_with_member_table(shared, now, (&members, &roster, version), checks) {
            Ok(()) => {
                pending.stage = Stage::ProposedById;
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::NotCaughtUp { .. })) => {
                Look::Declined(MemberTableError::NotCaughtUp)
            }
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { .. }))
                if pending.waits_for_voters(shared, now) =>
            {
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { .. }) | NotProposed::BadDisk(_)) => {
                Look::Declined(MemberTableError::NoLiveMajority)
            }
            Err(error) => refused_or_later(&error),
        }
    }

    fn member_table_step(
        &self,
        shared: &SharedState,
        change: &MemberTableChange,
    ) -> Result<Step, MemberTableError> {
        let (current, roster) = (shared.members.current(), shared.members.roster());
        match change {
            MemberTableChange::Reserve(reservation) => {
                with_reservation(current, roster, reservation).map(Step::MemberTable)
            }
            MemberTableChange::Update { id, peer_urls } => {
                with_urls(current, roster, *id, peer_urls).map(Step::MemberTable)
            }
            MemberTableChange::Promote(id) => match (roster.member(current, *id), roster.reservation(*id)) {
                (Some(member), _) if member.voter => Err(MemberTableError::NotLearner),
                (Some(member), _) if self.holds_the_log(shared, member.identity) => {
                    Ok(Step::Members(current.with_promoted(member.identity).into()))
                }
                (None, Some(reserved)) if reserved.promotion == Promotion::CaughtUp => {
                    Err(MemberTableError::NotLearner)
                }
                (Some(_), _) | (None, Some(_)) => Err(MemberTableError::NotCaughtUp),
                (None, None) => Err(MemberTableError::NotFound),
            },
            MemberTableChange::Remove(id) if roster.reservation(*id).is_some() => {
                let mut next = roster.clone();
                next.reservations.retain(|reservation| reservation.id != *id);
                Ok(Step::MemberTable(next))
            }
            MemberTableChange::Remove(id) => {
                let subject = roster
                    .member(current, *id)
                    .ok_or(MemberTableError::NotFound)?
                    .identity;
                let next = current.without(subject).ok_or(MemberTableError::OnlyVoter)?;
                Ok(match next.was_removed(shared.config.introduction.identity) {
                    true => Step::HandOver,
                    false => Step::Members(next.into()),
                })
            }
        }
    }
}

/// Returns whether a committed configuration shows the result of a proposed change.
fn is_committed(shared: &SharedState, change: &MemberTableChange) -> bool {
    let commit = shared.raft.commit();
    let (members, roster) = (
        shared.members.as_of(commit),
        shared.members.member_table_as_of(commit),
    );
    let peer_urls = |id: MemberId| {
        let of_member = roster
            .member(members, id)
            .map(|member| roster.urls_of(member.identity).peer);
        of_member.or_else(|| Some(roster.reservation(id)?.peer_urls.clone()))
    };
    match change {
        MemberTableChange::Reserve(reservation) => peer_urls(reservation.id).is_some(),
        MemberTableChange::Update {
            id,
            peer_urls: wanted,
        } => peer_urls(*id).as_ref() == Some(wanted),
        MemberTableChange::Promote(id) => {
            members.outgoing.is_none() && roster.member(members, *id).is_some_and(|member| member.voter)
        }
        MemberTableChange::Remove(id) => peer_urls(*id).is_none(),
    }
}

fn with_reservation(
    members: &Membership,
    roster: &MemberTable,
    reservation: &Reservation,
) -> Result<MemberTable, MemberTableError> {
    let id = reservation.id;
    check_urls(members, roster, id, &reservation.peer_urls)?;
    if id.0 == 0 || roster.member(members, id).is_some() || roster.reservation(id).is_some() {
        return Err(MemberTableError::IdExists);
    }
    if roster.reservations.len() >= MAX_RESERVATIONS {
        return Err(MemberTableError::TooManyReservations);
    }
    let mut next = roster.clone();
    next.reservations.push(reservation.clone());
    Ok(next)
}

fn with_urls(
    members: &Membership,
    roster: &MemberTable,
    id: MemberId,
    urls: &[String],
) -> Result<MemberTable, MemberTableError> {
    let mut next = roster.clone();
    if let Some(reservation) = next
        .reservations
        .iter_mut()
        .find(|reservation| reservation.id == id)
    {
        reservation.peer_urls = urls.to_vec();
    } else {
        let identity = roster
            .member(members, id)
            .ok_or(MemberTableError::NotFound)?
            .identity;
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
    roster: &MemberTable,
    owner: MemberId,
    urls: &[String],
) -> Result<(), MemberTableError> {
    if !are_peer_urls(urls) {
        return Err(MemberTableError::BadUrls);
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
        true => Err(MemberTableError::UrlExists),
        false => Ok(()),
    }
}
