//! The bootstrap entry. It holds the first configuration, is written by one node alone, and is identical on
//! all members.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::membership::Membership;
use raftkv_protocol::{Admission, Bootstrap, ClusterId, ClusterVersion, Introduction, Member, MemberId};
use raftkv_raft::{self as raft, Entry, EntryId, EntryKind, HardState, Index, Stamp, Term};
use raftkv_store::StoreNumber;

use crate::{Restored, RestoredLog};

/// The bootstrap entry, with its configuration.
#[derive(Clone, Debug)]
pub(crate) struct Bootstrapped {
    /// Configuration in the entry, or, for a node that joined later, the one that admitted it.
    pub(crate) membership: Membership,
    pub(crate) entry: Entry,
    /// Public id of a node that has got an admission.
    pub(crate) admitted_as: Option<MemberId>,
}

impl Bootstrapped {
    /// Creates the bootstrap entry of a new cluster with these voters.
    pub(crate) fn new(cluster: ClusterId, mut members: Vec<Member>, version: ClusterVersion) -> Bootstrapped {
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let membership = Membership::of(cluster, members);
        let payload = membership.encode_at(version);
        Bootstrapped::of(membership, payload)
    }

    /// Checks a received bootstrap entry: its members must be distinct voters, and exactly the peers that this node was
    /// started with.
    pub(in crate::membership) fn accept(bootstrap: &Bootstrap, ours: &Introduction) -> Option<Bootstrapped> {
        let membership = Membership::decode(&bootstrap.configuration).ok()?;
        let fits = (bootstrap.to, bootstrap.cluster) == (ours.identity, membership.cluster)
            && is_named(ours, &membership)
            && are_peers_of(ours, &membership)
            && membership.configuration().voters.len() == membership.members.len();
        fits.then(|| Bootstrapped::of(membership, Bytes::copy_from_slice(&bootstrap.configuration)))
    }

    /// Checks an admission to a running cluster: the configuration must list this node, and the bootstrap
    /// entry must be of the same cluster.
    pub(in crate::membership) fn admit(admission: &Admission, ours: &Introduction) -> Option<Bootstrapped> {
        let (membership, member_table) =
            Membership::decode_with_member_table(&admission.configuration).ok()?;
        let bootstrap = Membership::decode(&admission.bootstrap).ok()?;
        let fits = (admission.to, admission.cluster) == (ours.identity, membership.cluster)
            && is_named(ours, &membership)
            && bootstrap.cluster == membership.cluster;
        fits.then(|| Bootstrapped {
            membership,
            entry: Bootstrapped::of(bootstrap, Bytes::copy_from_slice(&admission.bootstrap)).entry,
            admitted_as: Some(member_table.id_of(ours.identity)),
        })
    }

    /// A received `payload` is not encoded again, because the entry must be identical on every node.
    fn of(membership: Membership, payload: Bytes) -> Bootstrapped {
        let entry = Entry {
            id: EntryId {
                term: Term(1),
                index: Index::FIRST,
            },
            kind: EntryKind::Configuration,
            stamp: Stamp::default(),
            payload,
            configuration: Some(Arc::new(membership.configuration())),
        };
        Bootstrapped {
            membership,
            entry,
            admitted_as: None,
        }
    }

    /// Hard state of a new log. Nobody has voted in term 1, which has no leader.
    pub(crate) fn hard_state(&self) -> HardState {
        HardState {
            term: self.entry.id.term,
            vote: None,
            commit: self.entry.id.index,
        }
    }

    /// State as recovery would find it in a log with only this entry.
    pub(crate) fn restored(&self) -> Restored {
        let log = RestoredLog {
            hard_state: self.hard_state(),
            base: self.entry.id,
            term_runs: Vec::new(),
            last: self.entry.id,
            configurations: vec![self.entry.clone()],
            log_times: Vec::new(),
        };
        Restored {
            log,
            store: StoreNumber::FIRST,
            state: None,
            quarantine: None,
        }
    }
}

/// Returns whether a node was started with exactly these members as its peers.
pub(in crate::membership) fn are_peers_of(node: &Introduction, membership: &Membership) -> bool {
    let members = membership.members.iter();
    let mut listed = Vec::from_iter(members.map(|member| (member.name.clone(), member.address.clone())));
    listed.sort();
    listed == node.peers
}

fn is_named(ours: &Introduction, membership: &Membership) -> bool {
    let member = membership.member(raft::NodeId(ours.identity.0));
    member.is_some_and(|member| member.name == ours.name && member.address == ours.address)
}
