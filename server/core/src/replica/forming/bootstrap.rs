//! The bootstrap entry. It holds the first configuration, is written by one node alone, and is identical on
//! all members.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{
    Address, Admission, Bootstrap, ClusterId, ClusterVersion, Introduction, Member, MemberId, NodeId,
    NodeName,
};
use raftkv_raft::{self as raft, Entry, EntryId, EntryKind, HardState, Index, Stamp, Term};
use thiserror::Error;

use crate::membership::{Membership, UnreadableMembership};
use crate::replica::{Restored, RestoredLog};
use crate::store::StoreNumber;

/// Reason why a [`Bootstrap`] or an [`Admission`] is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum BootstrapRefused {
    #[error("the message is addressed to node {meant}")]
    AnotherNode { meant: NodeId },
    #[error(transparent)]
    Unreadable(#[from] UnreadableMembership),
    #[error("the message is from cluster {received}, its configuration from cluster {configured}")]
    TwoClusters {
        received: ClusterId,
        configured: ClusterId,
    },
    #[error("the configuration does not list this node's identity")]
    NotNamed,
    #[error("the members differ from this node's --peers list")]
    OtherMembers,
    #[error("some members do not vote, or share an identity")]
    NotAllVote,
    #[error("the bootstrap entry is not from cluster {received}")]
    BootstrappedElsewhere { received: ClusterId },
}

/// The bootstrap entry, with its configuration.
#[derive(Clone, Debug)]
pub(crate) struct Bootstrapped {
    /// Configuration in the entry, or, for a node that joined later, the one that admitted it.
    pub(crate) membership: Membership,
    pub(crate) entry: Entry,
    /// Public id of a node that joined later.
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

    /// Checks a received bootstrap entry: it must list this node, and exactly the peers that this node was
    /// started with.
    pub(crate) fn accept(
        bootstrap: &Bootstrap,
        ours: &Introduction,
    ) -> Result<Bootstrapped, BootstrapRefused> {
        if bootstrap.to != ours.identity {
            return Err(BootstrapRefused::AnotherNode { meant: bootstrap.to });
        }
        let membership = Membership::decode(&bootstrap.configuration)?;
        if membership.cluster != bootstrap.cluster {
            return Err(BootstrapRefused::TwoClusters {
                received: bootstrap.cluster,
                configured: membership.cluster,
            });
        }
        match membership.member(raft::NodeId(ours.identity.0)) {
            Some(member) if member.name == ours.name && member.address == ours.address => {}
            Some(_) | None => return Err(BootstrapRefused::NotNamed),
        }
        if listed(&membership.members) != ours.peers {
            return Err(BootstrapRefused::OtherMembers);
        }
        if membership.configuration().voters.len() != membership.members.len() {
            return Err(BootstrapRefused::NotAllVote);
        }
        // The bytes are copied, not encoded again: the bootstrap entry must be identical on every node.
        let payload = Bytes::copy_from_slice(&bootstrap.configuration);
        Ok(Bootstrapped::of(membership, payload))
    }

    /// Checks an admission to a running cluster: the configuration must list this node, and the bootstrap
    /// entry must be of the same cluster.
    pub(crate) fn admit(
        admission: &Admission,
        ours: &Introduction,
    ) -> Result<Bootstrapped, BootstrapRefused> {
        if admission.to != ours.identity {
            return Err(BootstrapRefused::AnotherNode { meant: admission.to });
        }
        let (membership, roster) = Membership::decode_with_roster(&admission.configuration)?;
        let bootstrap = Membership::decode(&admission.bootstrap)?;
        if membership.cluster != admission.cluster {
            return Err(BootstrapRefused::TwoClusters {
                received: admission.cluster,
                configured: membership.cluster,
            });
        }
        if bootstrap.cluster != membership.cluster {
            return Err(BootstrapRefused::BootstrappedElsewhere {
                received: admission.cluster,
            });
        }
        match membership.member(raft::NodeId(ours.identity.0)) {
            Some(member) if member.name == ours.name && member.address == ours.address => {}
            Some(_) | None => return Err(BootstrapRefused::NotNamed),
        }
        let payload = Bytes::copy_from_slice(&admission.bootstrap);
        let Bootstrapped { entry, .. } = Bootstrapped::of(bootstrap, payload);
        Ok(Bootstrapped {
            membership,
            entry,
            admitted_as: Some(roster.id_of(ours.identity)),
        })
    }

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

/// Names and addresses, sorted by name.
pub(crate) fn listed(members: &[Member]) -> Vec<(NodeName, Address)> {
    let mut listed: Vec<_> = members
        .iter()
        .map(|member| (member.name.clone(), member.address.clone()))
        .collect();
    listed.sort();
    listed
}
