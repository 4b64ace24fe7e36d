//! The part of the member list that consensus does not use: reservations, public ids and URLs.

use std::collections::BTreeMap;

use raftkv_protocol::{
    Address, ListedMember, Member, MemberId, MemberList, NodeId, Promotion, Reservation, Urls, urls_contain,
};
use raftkv_raft as raft;
use serde::{Deserialize, Serialize};

use super::Membership;

/// Reservations, and the public ids and URLs of members. It is empty at cluster version 1. The fields, in this
/// order, are its format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roster {
    /// Places of nodes that have not joined yet, oldest first.
    pub reservations: Vec<Reservation>,
    /// Only members whose id differs from their identity, or that have URLs.
    profiles: BTreeMap<NodeId, Profile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Profile {
    id: MemberId,
    urls: Urls,
}

impl Roster {
    /// Sets the public id and the URLs of a member.
    pub fn describe(&mut self, identity: NodeId, id: MemberId, urls: Urls) {
        if id == identity.into() && urls == Urls::default() {
            self.profiles.remove(&identity);
        } else {
            self.profiles.insert(identity, Profile { id, urls });
        }
    }

    /// Public id of a member.
    #[must_use]
    pub fn id_of(&self, identity: NodeId) -> MemberId {
        self.profiles
            .get(&identity)
            .map_or(identity.into(), |profile| profile.id)
    }

    /// Stored URLs of a member.
    #[must_use]
    pub fn urls_of(&self, identity: NodeId) -> Urls {
        let profile = self.profiles.get(&identity);
        profile.map(|profile| profile.urls.clone()).unwrap_or_default()
    }

    /// The member with this public id, including leaving ones.
    #[must_use]
    pub fn member<'a>(&self, membership: &'a Membership, id: MemberId) -> Option<&'a Member> {
        membership
            .everyone()
            .find(|member| self.id_of(member.identity) == id)
    }

    /// The reservation with this public id.
    #[must_use]
    pub fn reservation(&self, id: MemberId) -> Option<&Reservation> {
        self.reservations.iter().find(|reservation| reservation.id == id)
    }

    /// The reservation for a node at this address.
    #[must_use]
    pub fn reservation_at(&self, address: &Address) -> Option<&Reservation> {
        self.reservations
            .iter()
            .find(|reservation| urls_contain(&reservation.peer_urls, address))
    }

    /// Lists the members and reservations, without a leader.
    #[must_use]
    pub fn list(&self, membership: &Membership) -> MemberList {
        let listed = |member: &Member| {
            let identity = member.identity;
            let promotion = match membership.held.contains(&identity) {
                true => Promotion::Asked,
                false => Promotion::CaughtUp,
            };
            ListedMember::new(
                member.clone(),
                self.id_of(identity),
                self.urls_of(identity),
                promotion,
            )
        };
        let mut list = MemberList::default();
        list.members = membership.everyone().map(listed).collect();
        list.reservations.clone_from(&self.reservations);
        list
    }

    /// The roster after a change of the members. A new member uses up the reservation for its address. A member
    /// that has moved loses its peer URLs, unless they contain the new address.
    #[must_use]
    pub(crate) fn following(&self, before: &Membership, after: &Membership) -> Roster {
        let mut next = Roster {
            reservations: self.reservations.clone(),
            profiles: BTreeMap::new(),
        };
        for member in after.everyone() {
            let (mut id, mut urls) = (self.id_of(member.identity), self.urls_of(member.identity));
            match before.member(raft::NodeId(member.identity.0)) {
                Some(former) => {
                    if former.address != member.address && !urls_contain(&urls.peer, &member.address) {
                        urls.peer.clear();
                    }
                }
                None => {
                    if let Some(reservation) = next.reservation_at(&member.address) {
                        (id, urls.peer) = (reservation.id, reservation.peer_urls.clone());
                        next.reservations.retain(|other| other.id != id);
                    }
                }
            }
            next.describe(member.identity, id, urls);
        }
        next
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reservations.is_empty() && self.profiles.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{ClusterId, ClusterVersion};

    use super::*;

    #[test]
    fn the_roster_follows_the_members_and_its_bytes_never_change() {
        let members = Membership::of(ClusterId(7), Vec::new());
        let plain = members.encode_at(ClusterVersion::V2);
        assert_eq!(members.encode_with(&Roster::default(), ClusterVersion::V2), plain);

        let mut roster = Roster::default();
        roster
            .reservations
            .push(Reservation::new(MemberId(9), vec!["r".into()], Promotion::Asked));
        roster.describe(
            NodeId(1),
            MemberId(8),
            Urls::new(vec!["p".into()], vec!["c".into()]),
        );
        let payload = members.encode_with(&roster, ClusterVersion::V2);
        assert_eq!(
            payload,
            [
                &plain[..],
                b"\x01\x09\x01\x01r\x01",
                b"\x01\x01\x08\x01\x01p\x01\x01c"
            ]
            .concat()
        );
        assert_eq!(Membership::decode_with_roster(&payload), Ok((members, roster)));
        for length in plain.len() + 1..payload.len() {
            assert!(Membership::decode(&payload[..length]).is_err(), "{length} bytes");
        }
    }
}
