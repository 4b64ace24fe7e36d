//! The configurations in this node's log. Each lists the members with names and addresses.

#[cfg(any(test, feature = "simulation"))]
mod planted;
#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use bytes::Bytes;
use raftkv_log::membership::{MemberTable, Membership, UnreadableMembership, cluster_version_in};
use raftkv_protocol::{
    Address, ClusterVersion, Introduction, LeaderHint, Member, MemberId, NodeId, NodeName,
};
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Entry, EntryKind, Index};
use raftkv_store::{Checkpoint, StoredConfiguration};

use crate::Restored;

/// Number of configurations that a state needs: the one in effect, and the one before, which shows whom it has removed
/// or promoted.
const IN_USE: usize = 2;

/// All configurations of the log. The latest one is in effect as soon as it is appended, not when it is
/// committed (thesis 4.1, R56).
///
/// The configuration as of the log's base can be missing after a start, if later ones have been flushed. An older one
/// then stands in its place.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    /// Ascending by index; never empty.
    known: Vec<Known>,
    /// The bootstrap entry, while this node knows it.
    bootstrap: Option<StoredConfiguration>,
}

#[derive(Clone, Debug)]
struct Known {
    entry: StoredConfiguration,
    /// It takes several times the memory of the entry, so it is dropped when the configuration is out of use.
    decoded: OnceLock<Box<(Membership, MemberTable)>>,
}

impl Known {
    fn of(entry: StoredConfiguration) -> Result<Known, UnreadableMembership> {
        let decoded = Box::new(Membership::decode_with_member_table(&entry.payload)?).into();
        Ok(Known { entry, decoded })
    }

    fn decoded(&self) -> &(Membership, MemberTable) {
        self.decoded.get_or_init(|| {
            let decoded = Membership::decode_with_member_table(&self.entry.payload);
            Box::new(decoded.expect("the entry has been decoded before"))
        })
    }

    fn membership(&self) -> &Membership {
        &self.decoded().0
    }

    fn member_table(&self) -> &MemberTable {
        &self.decoded().1
    }
}

/// Copies a configuration entry: its payload may be a slice of a much larger read buffer.
fn stored(entry: &Entry) -> StoredConfiguration {
    StoredConfiguration {
        id: entry.id,
        payload: Bytes::copy_from_slice(&entry.payload),
    }
}

impl Members {
    /// Loads the configuration entries of the log, and the older ones in the checkpoint.
    pub(crate) fn of(restored: &Restored) -> Result<Members, raft::RestoreError> {
        let checkpoint = restored.state.as_ref().map(|state| &state.checkpoint);
        let from_base = checkpoint
            .iter()
            .flat_map(|checkpoint| checkpoint.configurations.clone());
        let from_log = restored.log.configurations.iter().map(stored);
        let mut entries: Vec<_> = from_base.chain(from_log).collect();
        entries.sort_by_key(|entry| entry.id);
        entries.dedup_by_key(|entry| entry.id.index);
        let bootstrap = checkpoint.and_then(|checkpoint| checkpoint.bootstrap.clone());
        let bootstrap = bootstrap.or_else(|| {
            let first = entries.first().filter(|first| first.id.index == Index::FIRST);
            first.cloned()
        });
        let known = entries.into_iter().map(Known::of).collect::<Result<Vec<_>, _>>();
        let known = known.map_err(|error| contradiction(error.to_string()))?;
        if known.is_empty() {
            return Err(contradiction("the log holds no configuration entry".to_owned()));
        }
        Ok(Members { known, bootstrap })
    }

    /// Loads the configurations of a received snapshot.
    pub(crate) fn received(checkpoint: &Checkpoint) -> Result<Members, UnreadableMembership> {
        let entries = checkpoint.configurations.iter().cloned();
        let known = entries.map(Known::of).collect::<Result<Vec<_>, _>>()?;
        let members = Members {
            known,
            bootstrap: checkpoint.bootstrap.clone(),
        };
        match members.known.is_empty() {
            true => Err(UnreadableMembership::missing()),
            false => Ok(members),
        }
    }

    /// These configurations, with those of a fetched state that this node lacks. That state can be as old as the log's base.
    pub(crate) fn with_fetched(&self, checkpoint: &Checkpoint) -> Members {
        let mut members = self.clone();
        members.bootstrap = members.bootstrap.or_else(|| checkpoint.bootstrap.clone());
        members.add_missing(&checkpoint.configurations);
        members
    }

    fn add_missing(&mut self, committed: &[StoredConfiguration]) {
        for entry in committed {
            let index_of = |known: &Known| known.entry.id.index;
            if let Err(place) = self.known.binary_search_by_key(&entry.id.index, index_of)
                && let Ok(known) = Known::of(entry.clone())
            {
                self.known.insert(place, known);
            }
        }
    }

    /// Index of the oldest known configuration.
    pub(crate) fn first_index(&self) -> Index {
        self.known[0].entry.id.index
    }

    /// Index and configuration of each entry, ascending.
    pub(crate) fn configurations(&self) -> Vec<(Index, raft::Configuration)> {
        let pair = |known: &Known| (known.entry.id.index, known.membership().configuration());
        self.known.iter().map(pair).collect()
    }

    /// Payload of the bootstrap entry, if this node knows it.
    pub(crate) fn bootstrap_payload(&self) -> Option<Bytes> {
        self.bootstrap.as_ref().map(|bootstrap| bootstrap.payload.clone())
    }

    /// The members in the bootstrap entry.
    pub(crate) fn first(&self) -> Option<Membership> {
        Membership::decode(&self.bootstrap_payload()?).ok()
    }

    /// Configurations to store in the checkpoint with a state up to `applied`, while the log starts after
    /// `base`: those in use, and the one as of `base`, which a start needs.
    ///
    /// The log of a quiet cluster can hold years of changes. Each flush would write all of them again, and each listing
    /// would read them.
    pub(crate) fn to_store(
        &self,
        applied: Index,
        base: Index,
    ) -> (Vec<StoredConfiguration>, Option<StoredConfiguration>) {
        let up_to = |index: Index| self.known.partition_point(|known| known.entry.id.index <= index);
        let first = up_to(base).saturating_sub(1);
        let kept = &self.known[first..up_to(applied).max(first)];
        let (older, in_use) = kept.split_at(kept.len().saturating_sub(IN_USE));
        planted!("all_configurations_flushed" => let in_use = &kept[older.len().min(1)..]);
        let stored = older.first().into_iter().chain(in_use);
        let configurations = stored.map(|known| known.entry.clone()).collect();
        (configurations, self.bootstrap.clone())
    }

    /// Keeps only the encoded form of the configurations that a state up to `applied` does not use.
    pub(crate) fn shrink_before(&mut self, applied: Index) {
        let up_to = self
            .known
            .partition_point(|known| known.entry.id.index <= applied);
        for known in &mut self.known[..up_to.saturating_sub(IN_USE)] {
            known.decoded.take();
        }
    }

    /// Forgets the configurations that are not needed because the log starts after `base`: all but the one in
    /// effect there.
    pub(crate) fn forget_before(&mut self, base: Index) {
        let up_to = self.known.partition_point(|known| known.entry.id.index <= base);
        self.known.drain(..up_to.saturating_sub(1));
    }

    /// The membership in effect.
    pub(crate) fn current(&self) -> &Membership {
        let known = self
            .known
            .last()
            .expect("the configuration in effect is never cut");
        known.membership()
    }

    /// The membership in effect as of `index`, or the oldest known one.
    pub(crate) fn as_of(&self, index: Index) -> &Membership {
        self.latest_as_of(index).1
    }

    /// Returns whether the removal of a member is complete as of `index`. The joint configuration already lists the member as
    /// removed, but no election succeeds without a majority of its old half, so the member may still have to vote (R58).
    pub(crate) fn has_left(&self, identity: NodeId, index: Index) -> bool {
        let membership = self.as_of(index);
        planted!("leaving_voter_counts_as_removed" => return membership.was_removed(identity));
        membership.was_removed(identity) && membership.member(raft::NodeId(identity.0)).is_none()
    }

    /// The membership in effect as of `index`, with the index of its entry.
    pub(crate) fn latest_as_of(&self, index: Index) -> (Index, &Membership) {
        let known = self.known_as_of(index);
        (known.entry.id.index, known.membership())
    }

    /// Term and index of the configuration in effect as of `index`. They order the configurations of different logs.
    pub(crate) fn entry_as_of(&self, index: Index) -> (u64, u64) {
        let id = self.known_as_of(index).entry.id;
        planted!("configurations_ordered_by_index" => return (0, id.index.get()));
        (id.term.0, id.index.get())
    }

    /// Index of the configuration in effect.
    pub(crate) fn latest_index(&self) -> Index {
        self.known
            .last()
            .map_or(Index::FIRST, |known| known.entry.id.index)
    }

    /// The member table in effect.
    pub(crate) fn member_table(&self) -> &MemberTable {
        let known = self
            .known
            .last()
            .expect("the configuration in effect is never cut");
        known.member_table()
    }

    /// The member table in effect as of `index`, or the oldest known one.
    pub(crate) fn member_table_as_of(&self, index: Index) -> &MemberTable {
        self.known_as_of(index).member_table()
    }

    /// Returns whether no configuration follows `index`.
    pub(crate) fn is_unchanged_after(&self, index: Index) -> bool {
        self.known
            .last()
            .is_some_and(|known| known.entry.id.index <= index)
    }

    /// Public id of a node, by the latest configuration that lists it.
    pub(crate) fn id_of(&self, identity: NodeId) -> Option<MemberId> {
        let lists_it = |known: &&Known| known.membership().member(raft::NodeId(identity.0)).is_some();
        let known = self.known.iter().rfind(lists_it)?;
        Some(known.member_table().id_of(identity))
    }

    fn known_as_of(&self, index: Index) -> &Known {
        let up_to = self.known.partition_point(|known| known.entry.id.index <= index);
        &self.known[up_to.saturating_sub(1)]
    }

    /// The cluster version at the end of the log, by which the next entry will be applied.
    pub(crate) fn version(&self) -> ClusterVersion {
        cluster_version_in(self.current_payload())
    }

    /// The cluster version as of `index`.
    pub(crate) fn version_as_of(&self, index: Index) -> ClusterVersion {
        cluster_version_in(&self.known_as_of(index).entry.payload)
    }

    /// Returns whether any known configuration lists this node.
    pub(crate) fn ever_named(&self, id: raft::NodeId) -> bool {
        let mut memberships = self.known.iter().rev().map(Known::membership);
        memberships.any(|membership| membership.member(id).is_some())
    }

    /// Payload of the configuration entry in effect.
    pub(crate) fn current_payload(&self) -> &Bytes {
        let known = self
            .known
            .last()
            .expect("the configuration in effect is never cut");
        &known.entry.payload
    }

    /// Forgets the configurations that a new leader has overwritten (R56). This cannot wait for the write to the log: the same
    /// append can move the commit index beyond them, and until then they would look committed.
    pub(crate) fn forget_truncated(&mut self, raft: &raft::Raft) {
        planted!("truncated_configuration_looks_committed" => return);
        let was_truncated = |known: &mut Known| raft::internal::was_truncated(raft, known.entry.id);
        while self.known.pop_if(was_truncated).is_some() {}
    }

    /// Adds the configurations in a write to the log.
    pub(crate) fn follow(&mut self, write: &raft::Write) {
        planted!("truncated_configuration_looks_committed" => self.truncate_late(write));
        for entry in &write.entries {
            if entry.kind == EntryKind::Configuration {
                let known = Known::of(stored(entry));
                self.known
                    .push(known.expect("configurations are decoded before they reach the core"));
            }
        }
    }

    pub(crate) fn address(&self, id: raft::NodeId) -> Option<&Address> {
        self.current().member(id).map(|member| &member.address)
    }

    /// The members at an address. There are two while a member is replaced by a node at the same address.
    pub(crate) fn at_address(&self, address: &Address) -> impl Iterator<Item = &Member> {
        self.current()
            .everyone()
            .filter(|member| member.address == *address)
    }

    pub(crate) fn hint(&self, leader: Option<raft::NodeId>) -> Option<LeaderHint> {
        let member = self.current().member(leader?)?;
        Some(LeaderHint {
            name: member.name.clone(),
            address: member.address.clone(),
            http: member.http.clone(),
        })
    }
}

pub(crate) fn contradiction(what: String) -> raft::RestoreError {
    raft::RestoreError::Contradiction { what }
}

/// Returns whether no other member votes, so that nobody could confirm this node.
pub(crate) fn is_only_voter(members: &Membership, identity: NodeId) -> bool {
    let mut everyone = members.everyone();
    everyone.all(|member| member.identity == identity || !member.voter)
}

/// The nodes of `--peers`, except the node itself.
pub(crate) fn others(node: &Introduction) -> impl Iterator<Item = &(NodeName, Address)> {
    node.peers.iter().filter(|(name, _)| *name != node.name)
}

/// The nodes of `--peers` whose names have never been those of members, if this node is the only voter (R164).
///
/// Suppose node A ran alone, B and C joined, and then A's disk was put back to a snapshot of its time alone. If A elected
/// itself, it would serve old values, and acknowledge writes that B and C never get. Only its `--peers` still names them.
pub(crate) fn unknown_peers(node: &Introduction, members: &Membership) -> Vec<(NodeName, Address)> {
    planted!("former_single_node_serves_alone" => return Vec::new());
    let is_unknown = |name: &NodeName| {
        members.named(name).is_none() && members.removed.iter().all(|one| one.name != *name)
    };
    let unknown = others(node).filter(|(name, _)| is_only_voter(members, node.identity) && is_unknown(name));
    unknown.cloned().collect()
}

/// The names and addresses of peers, for a message.
pub(crate) fn enumerate(peers: &[(NodeName, Address)]) -> String {
    Vec::from_iter(peers.iter().map(|(name, address)| format!("{name} ({address})"))).join(", ")
}

/// Returns whether the cluster was bootstrapped by one node alone. Such a cluster admits the peers that its
/// flags list.
pub(crate) fn may_grow(bootstrap: Option<&Bytes>) -> bool {
    let bootstrap = bootstrap.and_then(|payload| Membership::decode(payload).ok());
    bootstrap.is_some_and(|bootstrap| bootstrap.members.len() == 1)
}
