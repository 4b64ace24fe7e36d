//! Payload of configuration entries: the members, with the names and addresses assigned by operators.
//!
//! # Format
//! There are three versions, all in postcard. The first has no version byte: it begins with the cluster id,
//! which is never 0. All later ones begin with a 0 and their version. The first has no history epoch either;
//! it is 1 in clusters bootstrapped by commit 57e2480, which wrote and read the first two versions.
//!
//! The second is written at cluster version 1. The third has the cluster version, 2 or higher, as one more byte
//! before the same fields. A build that does not know this cluster version cannot decode the entry. It therefore
//! accepts no bootstrap, admission or snapshot with it, and no later entry of the log. In the third version a
//! [`MemberTable`] follows the fields, unless it is empty. Its list of replacements, its preferred leaders and its
//! decisions come last, as far as they are not empty. A release ignores those that it does not know.

mod member_table;

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_protocol::{
    Address, ClusterId, ClusterVersion, HistoryEpoch, Member, NodeId, NodeName, shell_operand,
};
use raftkv_raft as raft;
use raftkv_raft::simulation::{mutant, planted};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use member_table::MemberTable;
pub use member_table::{Initiator, Preference};

/// History epoch of a cluster bootstrapped by commit 57e2480, and of a node without a cluster.
pub const FIRST_EPOCH: HistoryEpoch = HistoryEpoch(1);

/// First byte of each later version; no cluster id begins with it.
const VERSIONED: u8 = 0;
const VERSION_2: u8 = 2;
const VERSION_3: u8 = 3;

/// Maximum number of removed identities to remember; beyond it the oldest are forgotten.
///
/// Each change of the members carries them, and a node keeps the changes of its log in memory.
const MAX_REMOVED: usize = 1024;

/// Members of the cluster. The fields, in this order, are version 2 of the format after its first two bytes.
/// A released struct never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Epoch of the cluster's history.
    pub epoch: HistoryEpoch,
    /// Members sorted by name. While a member is replaced, two of them have the same name.
    pub members: Vec<Member>,
    /// During a change of voters: the previous voters, which also vote until the change is complete.
    pub outgoing: Option<BTreeSet<NodeId>>,
    /// Previous voters that are not members afterwards.
    pub leaving: Vec<Member>,
    /// Learners that only an operator can promote to voters.
    pub held: BTreeSet<NodeId>,
    /// Learners that will replace a member.
    pub replacing: Vec<Replacement>,
    /// Identities of removed members, which can never join again (R63). Oldest first.
    pub removed: Vec<Tombstone>,
}

/// A learner that replaces a member when it has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// Identity of the learner.
    pub new: NodeId,
    /// Identity of the replaced member.
    pub old: NodeId,
}

/// A removed member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// Identity of the member.
    pub identity: NodeId,
    /// Name of the member.
    pub name: NodeName,
}

/// First version of the format.
#[derive(Deserialize)]
struct Version1 {
    cluster: ClusterId,
    members: Vec<Member>,
}

/// Error for a configuration entry that this version can not read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("a configuration entry can not be read ({0}); was the data directory written by a newer version?")]
pub struct UnreadableMembership(String);

impl UnreadableMembership {
    /// Error for a missing configuration entry.
    #[must_use]
    pub fn missing() -> UnreadableMembership {
        UnreadableMembership("it is missing".to_owned())
    }
}

/// The cluster version in the payload of a configuration entry. It applies to all later entries.
#[must_use]
pub fn cluster_version_in(payload: &[u8]) -> ClusterVersion {
    match payload {
        [VERSIONED, VERSION_3, version, ..] => ClusterVersion(*version),
        _ => ClusterVersion::V1,
    }
}

impl Membership {
    /// Members of a new cluster with a history of its own.
    #[must_use]
    pub fn of(cluster: ClusterId, members: Vec<Member>) -> Membership {
        Membership {
            cluster,
            epoch: HistoryEpoch::of(cluster),
            members,
            outgoing: None,
            leaving: Vec::new(),
            held: BTreeSet::new(),
            replacing: Vec::new(),
            removed: Vec::new(),
        }
    }

    /// Encodes the membership as an entry's payload, at cluster version 1.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_at(ClusterVersion::V1)
    }

    /// Encodes the membership and the cluster version as an entry's payload.
    ///
    /// # Panics
    /// If this build does not know the version.
    #[must_use]
    pub fn encode_at(&self, version: ClusterVersion) -> Bytes {
        assert!(version.is_known(), "cluster version {version} is unknown");
        let header = match version {
            ClusterVersion::V1 => vec![VERSIONED, VERSION_2],
            later => vec![VERSIONED, VERSION_3, later.0],
        };
        let encoded = postcard::to_extend(self, header);
        encoded.expect("plain data always encodes").into()
    }

    /// Encodes the membership, the member table and the cluster version as an entry's payload.
    ///
    /// # Panics
    /// If this build does not know the version, or if it is 1 and the member table is not empty.
    #[must_use]
    pub fn encode_with(&self, member_table: &MemberTable, version: ClusterVersion) -> Bytes {
        let members = self.encode_at(version);
        if member_table.is_empty() {
            return members;
        }
        assert!(
            version > ClusterVersion::V1,
            "cluster version 1 has no member table"
        );
        let encoded = member_table.encode_after(members.to_vec());
        encoded.expect("plain data always encodes").into()
    }

    /// Decodes an entry's payload, without its member table.
    ///
    /// # Errors
    /// When the payload is invalid.
    pub fn decode(payload: &[u8]) -> Result<Membership, UnreadableMembership> {
        Membership::decode_with_member_table(payload).map(|(membership, _)| membership)
    }

    /// Decodes an entry's payload.
    ///
    /// # Errors
    /// When the payload is invalid.
    pub fn decode_with_member_table(
        payload: &[u8],
    ) -> Result<(Membership, MemberTable), UnreadableMembership> {
        let mut member_table = MemberTable::default();
        let decoded = match payload {
            [VERSIONED, VERSION_2, rest @ ..] => postcard::from_bytes(rest),
            [VERSIONED, VERSION_3, version, rest @ ..] => {
                if !ClusterVersion(*version).is_known() {
                    return Err(UnreadableMembership(format!("it has cluster version {version}")));
                }
                postcard::take_from_bytes(rest).and_then(|(membership, rest)| {
                    if !rest.is_empty() {
                        member_table = MemberTable::decode(rest)?;
                    }
                    Ok(membership)
                })
            }
            [VERSIONED, version, ..] => {
                return Err(UnreadableMembership(format!("it has version {version}")));
            }
            _ => postcard::from_bytes(payload).map(|read: Version1| Membership {
                epoch: FIRST_EPOCH,
                ..Membership::of(read.cluster, read.members)
            }),
        };
        let membership = decoded.map_err(|error| UnreadableMembership(error.to_string()))?;
        Ok((membership, member_table))
    }

    /// Configuration for the raft core.
    #[must_use]
    pub fn configuration(&self) -> raft::Configuration {
        let (voters, learners): (Vec<_>, Vec<_>) = self.members.iter().partition(|member| member.voter);
        let ids = |members: Vec<&Member>| members.into_iter().map(|m| raft::NodeId(m.identity.0)).collect();
        let outgoing = self.outgoing.as_ref();
        raft::Configuration {
            voters: ids(voters),
            outgoing: outgoing.map(|half| half.iter().map(|voter| raft::NodeId(voter.0)).collect()),
            learners: ids(learners),
        }
    }

    /// All nodes that receive the log: the members, and those that are leaving.
    pub fn everyone(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.leaving)
    }

    /// Member with this identity, including leaving ones.
    #[must_use]
    pub fn member(&self, identity: raft::NodeId) -> Option<&Member> {
        self.everyone().find(|member| member.identity.0 == identity.0)
    }

    /// Member that an operator refers to by this name. While a member is replaced, this is the old one.
    #[must_use]
    pub fn named(&self, name: &NodeName) -> Option<&Member> {
        let is_new = |member: &&Member| self.replacing.iter().any(|pair| pair.new == member.identity);
        let named = || self.members.iter().filter(|member| member.name == *name);
        named().find(|member| !is_new(member)).or_else(|| named().next())
    }

    /// Members with this name and address. There are two while a new node there replaces a member.
    pub fn at_place<'a>(&'a self, name: &NodeName, address: &Address) -> impl Iterator<Item = &'a Member> {
        let is_there = move |member: &&Member| member.name == *name && member.address == *address;
        self.members.iter().filter(is_there)
    }

    /// Returns whether a learner is about to replace this member.
    pub fn is_replaced(&self, identity: NodeId) -> bool {
        self.replacing.iter().any(|pair| pair.old == identity)
    }

    /// The command that admits a new node with this name.
    pub fn command_to_admit(&self, name: &NodeName) -> String {
        let verb = self.named(name).map_or("add", |_| "replace");
        format!("kvctl member {verb} {}", shell_operand(&name.0))
    }

    /// Was this identity a member and removed?
    #[must_use]
    pub fn was_removed(&self, identity: NodeId) -> bool {
        self.removed
            .iter()
            .any(|tombstone| tombstone.identity == identity)
    }

    /// Next step of a change to `members`: a joint configuration if the voters change, otherwise the whole
    /// change.
    #[must_use]
    pub fn towards(&self, mut members: Vec<Member>) -> Membership {
        members.sort_by(|a, b| (&a.name, a.identity).cmp(&(&b.name, b.identity)));
        let voters = |members: &[Member]| -> BTreeSet<NodeId> {
            let voters = members.iter().filter(|member| member.voter);
            voters.map(|member| member.identity).collect()
        };
        let before = voters(&self.members);
        let stays = |member: &Member| members.iter().any(|kept| kept.identity == member.identity);
        let gone: Vec<Member> = self.members.iter().filter(|m| !stays(m)).cloned().collect();
        let outgoing = (voters(&members) != before).then_some(before);
        let mut next = Membership {
            members,
            leaving: Vec::new(),
            outgoing,
            ..self.clone()
        };
        next.bury(gone.iter());
        if next.outgoing.is_some() {
            next.leaving = gone;
        }
        next.forget_what_is_done();
        next
    }

    /// Next step to promote a learner to voter. If it replaces a member, that one is removed in the same
    /// step.
    #[must_use]
    pub fn with_promoted(&self, learner: NodeId) -> Membership {
        let pair = self.replacing.iter().find(|pair| pair.new == learner);
        let is_replaced = |member: &Member| pair.is_some_and(|pair| pair.old == member.identity);
        let members = self.members.iter().filter(|member| !is_replaced(member));
        let promote = |member: &Member| Member {
            voter: member.voter || member.identity == learner,
            ..member.clone()
        };
        self.towards(members.map(promote).collect())
    }

    /// Next step to make exactly these members the voters. The others stay learners until an operator promotes them.
    pub fn with_voters(&self, names: &[NodeName]) -> Membership {
        let placed = |member: &Member| Member {
            voter: names.contains(&member.name),
            ..member.clone()
        };
        let mut next = self.towards(self.members.iter().map(placed).collect());
        let learners = next.members.iter().filter(|member| !member.voter);
        planted!("demoted_voter_promoted_again" => return next);
        next.held = learners.map(|member| member.identity).collect();
        next
    }

    /// Next step to remove a member, with its successor or predecessor at the same address; `None`: no voter would
    /// remain.
    pub fn without(&self, identity: NodeId) -> Option<Membership> {
        let subject = self.member(raft::NodeId(identity.0));
        let shares_place = |member: &Member| {
            subject.is_some_and(|subject| subject.name == member.name && subject.address == member.address)
                && !mutant("removal_spares_the_successor")
        };
        let stays = |member: &&Member| member.identity != identity && !shares_place(member);
        let members = self.members.iter().filter(stays);
        let members: Vec<Member> = members.cloned().collect();
        members
            .iter()
            .any(|member| member.voter)
            .then(|| self.towards(members))
    }

    /// A joint configuration without its outgoing half.
    #[must_use]
    pub fn without_outgoing(&self) -> Membership {
        Membership {
            outgoing: None,
            leaving: Vec::new(),
            ..self.clone()
        }
    }

    fn bury<'a>(&mut self, gone: impl Iterator<Item = &'a Member>) {
        for member in gone {
            if !self.was_removed(member.identity) {
                self.removed.push(Tombstone {
                    identity: member.identity,
                    name: member.name.clone(),
                });
            }
        }
        let surplus = self.removed.len().saturating_sub(MAX_REMOVED);
        self.removed.drain(..surplus);
    }

    /// Removes data about former learners, and about replacements whose old member is gone.
    fn forget_what_is_done(&mut self) {
        let members = &self.members;
        let is_learner = |id: NodeId| members.iter().any(|m| m.identity == id && !m.voter);
        let is_member = |id: NodeId| members.iter().any(|m| m.identity == id);
        self.held.retain(|learner| is_learner(*learner));
        self.replacing
            .retain(|pair| is_learner(pair.new) && is_member(pair.old));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64, voter: bool) -> Member {
        Member {
            name: NodeName::from(format!("n{number}").as_str()),
            identity: NodeId(number),
            address: format!("h:{number}").as_str().into(),
            http: None,
            voter,
        }
    }

    fn three() -> Membership {
        Membership::of(ClusterId(7), (1..=3).map(|number| member(number, true)).collect())
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn version_1_is_still_read() {
        // Payload of a cluster bootstrapped by commit 57e2480.
        let payload = b"\x07\x01\x02n1\x01\x03h:1\x00\x01";
        let one = Membership {
            epoch: FIRST_EPOCH,
            ..Membership::of(ClusterId(7), vec![member(1, true)])
        };
        assert_eq!(Membership::decode(payload), Ok(one));
    }

    #[test]
    fn the_bytes_of_version_2_never_change() {
        let mut joint = three().towards(vec![member(1, true), member(2, true), member(4, false)]);
        joint.held.insert(NodeId(4));
        joint.replacing.push(Replacement {
            new: NodeId(4),
            old: NodeId(2),
        });
        joint.epoch = HistoryEpoch(2);
        let golden = "0002070203026e310103683a310001026e320203683a320001026e340403683a34000001030102\
                      0301026e330303683a33000101040104020103026e33";
        assert_eq!(hex(&joint.encode()), golden);
        assert_eq!(Membership::decode(&joint.encode()), Ok(joint));
    }

    #[test]
    fn what_is_cut_short_or_newer_is_an_error() {
        let whole = three().towards(vec![member(1, true), member(2, true)]).encode();
        for length in 0..whole.len() {
            assert!(Membership::decode(&whole[..length]).is_err(), "{length} bytes");
        }
        assert!(Membership::decode(&[0, 3, 1]).is_err());
    }

    #[test]
    fn r58_a_change_of_voters_is_joint_and_the_core_sees_it_so() {
        let joint = three().towards(vec![member(1, true), member(2, true), member(4, true)]);
        let three = three().configuration();
        let wanted = [1, 2, 4].map(raft::NodeId).into();
        assert_eq!(joint.configuration(), three.towards(wanted, [].into()));
        assert!(
            joint.member(raft::NodeId(3)).is_some(),
            "it is sent to until it has left"
        );
        let left = joint.without_outgoing();
        assert_eq!(left.configuration(), joint.configuration().without_outgoing());
        assert!(left.member(raft::NodeId(3)).is_none());
        assert!(left.was_removed(NodeId(3)));
    }

    #[test]
    fn a_change_of_learners_is_whole_at_once() {
        let mut members = three().members;
        members.push(member(4, false));
        let mut next = three().towards(members);
        assert_eq!(next.outgoing, None);
        next.held.insert(NodeId(4));
        let back = next.towards(three().members);
        assert!(back.held.is_empty(), "nothing is noted about who is gone");
        assert!(back.was_removed(NodeId(4)));
    }

    #[test]
    fn the_cluster_version_precedes_the_members_and_an_unknown_one_is_refused() {
        let (first, mut second) = (three().encode(), three().encode_at(ClusterVersion::V2).to_vec());
        assert_eq!(second, [&[0, 3, 2], &first[2..]].concat());
        assert_eq!(cluster_version_in(&first), ClusterVersion::V1);
        assert_eq!(cluster_version_in(&second), ClusterVersion::V2);
        assert_eq!(Membership::decode(&second), Ok(three()));
        second[2] = ClusterVersion::HIGHEST.0 + 1;
        assert!(Membership::decode(&second).is_err());
    }
}
