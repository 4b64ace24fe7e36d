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
        let (members, member_table, checks) = match self.member_table_step(shared, change) {
            Ok(Step::Members(next)) => (*next, shared.members.member_table().clone(), ChangeChecks::All),
            Ok(Step::MemberTable(next)) => (current, next, ChangeChecks::SameMembers),
            Ok(Step::HandOver) => return self.leave_by_handing_over(shared, now),
            Err(error) => return Look::Declined(error),
        };
        let version = shared.members.version();

        match self.propose_with_member_table(shared, now, (&members, &member_table, version), checks) {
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
        let (current, member_table) = (shared.members.current(), shared.members.member_table());
        match change {
            MemberTableChange::Reserve(reservation) => {
                with_reservation(current, member_table, reservation).map(Step::MemberTable)
            }
            MemberTableChange::Update { id, peer_urls } => {
                with_urls(current, member_table, *id, peer_urls).map(Step::MemberTable)
            }
            MemberTableChange::Promote(id) => {
                match (member_table.member(current, *id), member_table.reservation(*id)) {
                    (Some(member), _) if member.voter => Err(MemberTableError::NotLearner),
                    (Some(member), _) if self.holds_the_log(shared, member.identity) => {
                        Ok(Step::Members(current.with_promoted(member.identity).into()))
                    }
                    (None, Some(reserved)) if reserved.promotion == Promotion::CaughtUp => {
                        Err(MemberTableError::NotLearner)
                    }
                    (Some(_), _) | (None, Some(_)) => Err(MemberTableError::NotCaughtUp),
                    (None, None) => Err(MemberTableError::NotFound),
                }
            }
            MemberTableChange::Remove(id) if member_table.reservation(*id).is_some() => {
                let mut next = member_table.clone();
                next.reservations.retain(|reservation| reservation.id != *id);
                Ok(Step::MemberTable(next))
            }
            MemberTableChange::Remove(id) => {
                let subject = member_table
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
    let (members, member_table) = (
        shared.members.as_of(commit),
        shared.members.member_table_as_of(commit),
    );
    let peer_urls = |id: MemberId| {
        let of_member = member_table
            .member(members, id)
            .map(|member| member_table.urls_of(member.identity).peer);
        of_member.or_else(|| Some(member_table.reservation(id)?.peer_urls.clone()))
    };
    match change {
        MemberTableChange::Reserve(reservation) => peer_urls(reservation.id).is_some(),
        MemberTableChange::Update {
            id,
            peer_urls: wanted,
        } => peer_urls(*id).as_ref() == Some(wanted),
        MemberTableChange::Promote(id) => {
            members.outgoing.is_none()
                && member_table
                    .member(members, *id)
                    .is_some_and(|member| member.voter)
        }
        MemberTableChange::Remove(id) => peer_urls(*id).is_none(),
    }
}

fn with_reservation(
    members: &Membership,
    member_table: &MemberTable,
    reservation: &Reservation,
) -> Result<MemberTable, MemberTableError> {
    let id = reservation.id;
    check_urls(members, member_table, id, &reservation.peer_urls)?;
    if id.0 == 0 || member_table.member(members, id).is_some() || member_table.reservation(id).is_some() {
        return Err(MemberTableError::IdExists);
    }
    if member_table.reservations.len() >= MAX_RESERVATIONS {
        return Err(MemberTableError::TooManyReservations);
    }
    let mut next = member_table.clone();
    next.reservations.push(reservation.clone());
    Ok(next)
}

fn with_urls(
    members: &Membership,
    member_table: &MemberTable,
    id: MemberId,
    urls: &[String],
) -> Result<MemberTable, MemberTableError> {
    let mut next = member_table.clone();
    if let Some(reservation) = next
        .reservations
        .iter_mut()
        .find(|reservation| reservation.id == id)
    {
        reservation.peer_urls = urls.to_vec();
    } else {
        let identity = member_table
            .member(members, id)
            .ok_or(MemberTableError::NotFound)?
            .identity;
        let mut stored = member_table.urls_of(identity);
        stored.peer = urls.to_vec();
        next.describe(identity, id, stored);
    }
    check_urls(members, member_table, id, urls)?;
    Ok(next)
}

/// Refuses invalid URLs, and addresses that belong to another id than `owner`. The scheme does not matter: two nodes
/// cannot listen at one address.
fn check_urls(
    members: &Membership,
    member_table: &MemberTable,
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
        member_table.id_of(member.identity) != owner
            && (urls_contain(urls, &member.address) || overlaps(&member_table.urls_of(member.identity).peer))
    };
    let reserves_one = |other: &Reservation| other.id != owner && overlaps(&other.peer_urls);
    match members.everyone().any(uses_one) || member_table.reservations.iter().any(reserves_one) {
        true => Err(MemberTableError::UrlExists),
        false => Ok(()),
    }
}
