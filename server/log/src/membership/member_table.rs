//! The part of the member list that consensus does not use: reservations, public ids, URLs, recent
//! replacements, preferred leaders, former addresses, and the clusters that this one supersedes.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_protocol::{
    Address, ClusterId, Decisions, ListedMember, Member, MemberId, MemberList, NodeId, NodeName, Promotion,
    Reservation, Urls, urls_contain,
};
use raftkv_raft as raft;
use raftkv_raft::simulation::planted;
use serde::{Deserialize, Serialize};

use super::Membership;

/// Log time for which a replacement is remembered: 24 hours.
const REMEMBERED_US: u64 = 24 * 3600 * 1_000_000;

/// Number of superseded clusters that are remembered.
const MAX_CLUSTERS: usize = 16;

/// Number of former addresses that are remembered.
const MAX_LEFT: usize = 32;

/// Reservations, and the public ids and URLs of members. It is empty at cluster version 1. The fields, in this
/// order, are its format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberTable {
    /// Places of nodes that have not joined yet, oldest first.
    pub reservations: Vec<Reservation>,
    /// Only members whose id differs from their identity, or that have URLs.
    profiles: BTreeMap<NodeId, Profile>,
    /// Replacements by a node at the same address, oldest first.
    #[serde(skip)]
    replacements: Vec<Replaced>,
    /// It is empty below cluster version 5.
    #[serde(skip)]
    pub preference: Preference,
    /// What the cluster records about the clusters before it.
    #[serde(skip)]
    pub decisions: Decisions,
    /// The addresses that no member has any more, each with the last one there, the latest first.
    #[serde(skip)]
    left: Vec<(NodeId, Address)>,
}

/// The members that should lead. A name outlasts the identities of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preference {
    /// Their names; without any, every voter may lead.
    pub names: Vec<NodeName>,
    /// The log time from which it applies, in microseconds.
    pub from_us: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Replaced {
    name: NodeName,
    successor: NodeId,
    log_time_us: u64,
    by: Initiator,
}

impl Replaced {
    fn is_recent(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.log_time_us) < REMEMBERED_US
    }
}

/// The one who has decided on a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    /// The leader, for a node that has asked for its place.
    Leader,
    /// An operator, with `kvctl member replace`.
    Operator,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Profile {
    id: MemberId,
    urls: Urls,
}

/// The records of a cluster that supersedes these. Those that only release 0.6 reads stay empty.
fn superseding(ancestors: Vec<ClusterId>) -> Decisions {
    Decisions {
        ancestors,
        ..Decisions::default()
    }
}

impl MemberTable {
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

    /// Gives a new node the id and the URLs of a member, and records that. After the decision of an operator, earlier
    /// replacements of the member do not count.
    pub fn note_replacement(&mut self, old: &Member, successor: NodeId, now_us: u64, by: Initiator) {
        let (id, urls) = (self.id_of(old.identity), self.urls_of(old.identity));
        planted!("rejoin_changes_the_member_id" => let (id, urls) = (self.id_of(successor), self.urls_of(successor)));
        self.describe(successor, id, urls);
        self.replacements
            .retain(|one| one.is_recent(now_us) && (by == Initiator::Leader || one.name != old.name));
        self.replacements.push(Replaced {
            name: old.name.clone(),
            successor,
            log_time_us: now_us,
            by,
        });
    }

    /// Number of recent replacements of a member without an operator.
    pub fn automatic_replacements(&self, name: &NodeName, now_us: u64) -> usize {
        let counts =
            |one: &&Replaced| one.name == *name && one.is_recent(now_us) && one.by == Initiator::Leader;
        self.replacements.iter().filter(counts).count()
    }

    /// The member table of a cluster that supersedes `former`, and all clusters that `former` has superseded.
    pub fn for_successor(&self, former: ClusterId) -> MemberTable {
        let ancestors = [&former].into_iter().chain(&self.decisions.ancestors);
        MemberTable {
            decisions: superseding(ancestors.take(MAX_CLUSTERS).copied().collect()),
            ..MemberTable::default()
        }
    }

    /// The clusters that this one supersedes, the latest first.
    pub fn superseded(&self) -> &[ClusterId] {
        &self.decisions.ancestors
    }

    /// Records the addresses that `after` leaves.
    pub fn note_left_addresses(&mut self, before: &Membership, after: &Membership) {
        let known = before
            .members
            .iter()
            .map(|one| (one.identity, one.address.clone()));
        let is_left = |(_, address): &(_, Address)| after.members.iter().all(|one| one.address != *address);
        let left = known.chain(self.left.drain(..)).filter(is_left);
        self.left = left.take(MAX_LEFT).collect();
    }

    /// The addresses at which the cluster has or had a member. Releases up to 0.5 store no former ones, but the `first` members
    /// show those of the founders. A restored cluster has never had that of its first entry, which is from the backup.
    pub fn addresses(&self, first: Option<Membership>, current: &Membership) -> BTreeSet<Address> {
        let mut addresses = BTreeSet::from_iter(self.left.iter().map(|(_, address)| address.clone()));
        if let Some(first) = first {
            let founders = first.members.into_iter().map(|founder| founder.address);
            match first.removed.is_empty() {
                true => addresses.extend(founders),
                false => founders.for_each(|address| _ = addresses.remove(&address)),
            }
        }
        addresses.extend(current.everyone().map(|member| member.address.clone()));
        addresses
    }

    /// Returns whether a member that is elsewhere now is known to have been at this address.
    pub fn has_been_at(&self, first: Option<Membership>, member: NodeId, address: &Address) -> bool {
        let founders = first.into_iter().flat_map(|first| first.members);
        let mut known = founders
            .map(|one| (one.identity, one.address))
            .chain(self.left.iter().cloned());
        known.any(|(identity, at)| identity == member && at == *address)
    }

    /// The last node that has recently taken the place of a member.
    pub fn successor(&self, name: &NodeName, now_us: u64) -> Option<NodeId> {
        let last = self.replacements.iter().rfind(|one| one.name == *name)?;
        last.is_recent(now_us).then_some(last.successor)
    }

    /// The member with this public id, including leaving ones. A member shares its id with the node that replaces it
    /// at its address; then this is the new node.
    #[must_use]
    pub fn member<'a>(&self, membership: &'a Membership, id: MemberId) -> Option<&'a Member> {
        let age = |member: &&Member| {
            let is_leaving = membership.leaving.contains(member);
            (
                is_leaving,
                membership.is_replaced(member.identity),
                member.voter != is_leaving,
            )
        };
        let everyone = membership.everyone();
        everyone
            .filter(|member| self.id_of(member.identity) == id)
            .min_by_key(age)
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

    /// Lists the members and reservations, each id once, without a leader.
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
        let has_its_id =
            |member: &&Member| self.member(membership, self.id_of(member.identity)) == Some(member);
        list.members = membership.everyone().filter(has_its_id).map(listed).collect();
        list.reservations.clone_from(&self.reservations);
        list
    }

    /// The member table after a change of the members. A new member uses up the reservation for its address. A member
    /// that has moved loses its peer URLs, unless they contain the new address.
    #[must_use]
    pub fn following(&self, before: &Membership, after: &Membership) -> MemberTable {
        let mut next = MemberTable {
            reservations: self.reservations.clone(),
            profiles: BTreeMap::new(),
            replacements: self.replacements.clone(),
            preference: self.preference.clone(),
            decisions: superseding(self.decisions.ancestors.clone()),
            left: self.left.clone(),
        };
        next.preference.names.retain(|name| after.named(name).is_some());
        next.replacements.retain(|one| after.named(&one.name).is_some());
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
        self.reservations.is_empty()
            && self.profiles.is_empty()
            && self.replacements.is_empty()
            && self.preference.names.is_empty()
            && self.decisions == Decisions::default()
            && self.left.is_empty()
    }

    pub(super) fn encode_after(&self, members: Vec<u8>) -> postcard::Result<Vec<u8>> {
        let bytes = postcard::to_extend(self, members)?;
        // The fields at the end are left out while they are empty.
        let (replacements, preference, decisions) = (&self.replacements, &self.preference, &self.decisions);
        if !self.left.is_empty() {
            postcard::to_extend(&(replacements, preference, decisions, &self.left), bytes)
        } else if *decisions != Decisions::default() {
            postcard::to_extend(&(replacements, preference, decisions), bytes)
        } else if !preference.names.is_empty() {
            postcard::to_extend(&(replacements, preference), bytes)
        } else if !replacements.is_empty() {
            postcard::to_extend(replacements, bytes)
        } else {
            Ok(bytes)
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> postcard::Result<MemberTable> {
        let (mut member_table, mut rest): (MemberTable, _) = postcard::take_from_bytes(bytes)?;
        if !rest.is_empty() {
            (member_table.replacements, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (member_table.preference, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (member_table.decisions, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            member_table.left = postcard::from_bytes(rest)?;
        }
        Ok(member_table)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::ClusterVersion;

    use super::*;

    #[test]
    fn the_member_table_follows_the_members_and_its_bytes_never_change() {
        let members = Membership::of(ClusterId(7), Vec::new());
        let plain = members.encode_at(ClusterVersion::V2);
        assert_eq!(
            members.encode_with(&MemberTable::default(), ClusterVersion::V2),
            plain
        );

        let mut member_table = MemberTable::default();
        member_table
            .reservations
            .push(Reservation::new(MemberId(9), vec!["r".into()], Promotion::Asked));
        member_table.describe(
            NodeId(1),
            MemberId(8),
            Urls::new(vec!["p".into()], vec!["c".into()]),
        );
        let payload = members.encode_with(&member_table, ClusterVersion::V2);
        assert_eq!(
            payload,
            [
                &plain[..],
                b"\x01\x09\x01\x01r\x01",
                b"\x01\x01\x08\x01\x01p\x01\x01c"
            ]
            .concat()
        );
        assert_eq!(
            Membership::decode_with_member_table(&payload),
            Ok((members, member_table))
        );
        for length in plain.len() + 1..payload.len() {
            assert!(Membership::decode(&payload[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn the_preference_follows_the_replacements() {
        let mut member_table = MemberTable::default();
        (member_table.preference.names, member_table.preference.from_us) = (vec!["n".into()], 5);
        let bytes = member_table.encode_after(Vec::new()).unwrap();
        assert_eq!(bytes, b"\0\0\0\x01\x01n\x05");
        assert_eq!(MemberTable::decode(&bytes), Ok(member_table));
    }

    #[test]
    fn the_decisions_of_release_0_6_precede_the_former_addresses() {
        let mut member_table = MemberTable::default();
        member_table.decisions.padding.0.insert("a".into(), 4);
        member_table.decisions.padding.1.insert(ClusterId(6), 8);
        let bytes = member_table.encode_after(Vec::new()).unwrap();
        assert_eq!(bytes, b"\0\0\0\0\0\x01\x01a\x04\x01\x06\x08\0");
        assert_eq!(MemberTable::decode(&bytes).as_ref(), Ok(&member_table));
        member_table.left.push((NodeId(2), "b".into()));
        let longer = member_table.encode_after(Vec::new()).unwrap();
        assert_eq!(longer, [&bytes[..], b"\x01\x02\x01b"].concat());
        assert_eq!(MemberTable::decode(&longer).as_ref(), Ok(&member_table));
    }

    #[test]
    fn the_addresses_that_no_member_has_any_more_are_remembered() {
        let member = |&(identity, name, address): &(u64, &str, &str)| Member {
            name: name.into(),
            identity: NodeId(identity),
            address: address.into(),
            http: None,
            voter: true,
        };
        let cluster = |members: &[_]| Membership::of(ClusterId(7), members.iter().map(member).collect());
        let left = |steps: &[&[_]]| {
            let mut member_table = MemberTable::default();
            for step in steps.windows(2) {
                member_table.note_left_addresses(&cluster(step[0]), &cluster(step[1]));
            }
            Vec::from_iter(member_table.left.iter().map(|(_, address)| address.to_string())).join(" ")
        };
        let (a, b, c) = ((1, "n1", "a"), (2, "n2", "b"), (3, "n3", "c"));
        assert_eq!(left(&[&[a], &[a], &[a, b], &[a, b, c]]), "");
        // A founder moves there and back, and rejoins.
        let (moved, rejoined) = ((2, "n2", "c"), (4, "n2", "b"));
        let steps: [&[_]; 5] = [&[a, b], &[a, moved], &[a, b], &[a, b, rejoined], &[a, rejoined]];
        assert_eq!(left(&steps), "c");
        assert_eq!(left(&[&[a, b], &[a, moved], &[a], &[a]]), "c b");
        assert_eq!(left(&[&[a, b], &[a, b, rejoined], &[a, rejoined]]), "");
    }

    #[test]
    fn replacements_follow_the_member_table_of_release_0_3_and_count_for_a_day() {
        let old = Member {
            name: "n".into(),
            identity: NodeId(1),
            address: "h:1".into(),
            http: None,
            voter: true,
        };
        let mut member_table = MemberTable::default();
        member_table.note_replacement(&old, NodeId(2), 5, Initiator::Leader);
        let bytes = member_table.encode_after(Vec::new()).unwrap();
        assert_eq!(bytes, b"\x00\x01\x02\x01\x00\x00\x01\x01n\x02\x05\x00");
        assert_eq!(MemberTable::decode(&bytes).as_ref(), Ok(&member_table));
        let released: MemberTable = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(released.id_of(NodeId(2)), MemberId(1));

        assert_eq!(
            member_table.automatic_replacements(&old.name, REMEMBERED_US + 4),
            1
        );
        assert_eq!(
            member_table.automatic_replacements(&old.name, REMEMBERED_US + 5),
            0
        );
        assert_eq!(member_table.successor(&old.name, REMEMBERED_US + 5), None);
    }
}
