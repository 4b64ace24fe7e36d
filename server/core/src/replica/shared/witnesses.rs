//! What nodes outside of this node's cluster have said about theirs. A node founds a cluster only when nobody that it
//! can know of has one, and gives way if it learns too late of a cluster that lists it (R102).
//!
//! | source | a new cluster waits |
//! |---|---|
//! | a member in a directory that was moved aside | until it answers that it has no log |
//! | a member of a cluster that a listed peer belongs to, or that lists this node | likewise |
//! | a node that calls | until it answers that its cluster does not list this node, or stops calling |
//!
//! The last statement from an address counts. The nodes of `--peers` must also agree on their list, so
//! `forming/bootstrapping.rs` and `restoring.rs` keep their answers. `peers/claims.rs` acts for a node with a log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, FormedIn, Introduction, Member, NodeId};
use raftkv_raft::Time;

/// Interval between the calls of a member to a silent one.
pub(crate) const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a server listens before it founds a cluster. It covers a call, and the connection for it.
pub const FOUNDING_WAIT: Duration = CALL_INTERVAL.saturating_mul(3);

/// The explanation during that time.
pub(crate) const LISTENING: &str =
    "this node has just started, and listens for a cluster that lists it; retry";

/// Time for which a statement is news. It covers two announcements of a member of any release.
const FRESHNESS: Duration = Duration::from_secs(5);

/// Minimum interval between two introductions to one address, so that two clusters do not answer each other endlessly.
const INTRODUCTION_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of remembered addresses, which exceeds the size of any cluster.
const MAX_WITNESSES: usize = 64;

/// The nodes by their addresses.
#[derive(Debug, Default)]
pub(crate) struct Witnesses(BTreeMap<Address, Witness>);

#[derive(Debug, Default)]
struct Witness {
    /// Whether only its own answer shows that it has no cluster.
    is_awaited: bool,
    said: Option<(Statement, Time)>,
    introduced_at: Option<Time>,
}

#[derive(Debug)]
enum Statement {
    /// It belongs to a cluster, whose members are not known yet.
    Calls,
    /// It belongs to no other cluster.
    Free,
    /// Its cluster does not list this node.
    Stranger,
    Claims(Claim),
}

/// The statement of a member that its cluster lists the name and the address of this node.
#[derive(Debug)]
struct Claim {
    cluster: ClusterId,
    by: NodeId,
    voters: BTreeSet<NodeId>,
}

/// The number of claims to which a cluster gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needed {
    One,
    /// Those of a majority of the other cluster's voters, which shows that it can accept writes.
    Majority,
}

/// Returns whether a cluster has a member with the name and the address of a node.
pub(crate) fn has_place_of(cluster: &FormedIn, node: &Introduction) -> bool {
    let is_there = |member: &Member| member.name == node.name && member.address == node.address;
    cluster.members.iter().any(is_there)
}

impl Witness {
    fn fresh(&self, now: Time) -> Option<&Statement> {
        let (statement, at) = self.said.as_ref()?;
        (now.since(*at) < FRESHNESS).then_some(statement)
    }

    fn claim(&self) -> Option<&Claim> {
        match &self.said {
            Some((Statement::Claims(claim), _)) => Some(claim),
            _ => None,
        }
    }
}

impl Witnesses {
    /// The record of an address; `None`: there are too many.
    fn at(&mut self, now: Time, address: &Address) -> Option<&mut Witness> {
        if self.0.len() >= MAX_WITNESSES && !self.0.contains_key(address) {
            self.0
                .retain(|_, one| one.is_awaited || one.claim().is_some() || one.fresh(now).is_some());
            if self.0.len() >= MAX_WITNESSES {
                return None;
            }
        }
        Some(self.0.entry(address.clone()).or_default())
    }

    /// Notes that a member of a cluster is or was at this address.
    pub(crate) fn await_answer(&mut self, now: Time, address: &Address) {
        if let Some(witness) = self.at(now, address) {
            witness.is_awaited = true;
        }
    }

    /// Notes an announcement of a member of another cluster.
    pub(crate) fn called(&mut self, now: Time, address: &Address) {
        if let Some(witness) = self.at(now, address)
            && witness.claim().is_none()
            && !matches!(witness.fresh(now), Some(Statement::Stranger))
        {
            witness.said = Some((Statement::Calls, now));
        }
    }

    /// Notes the member list of another cluster.
    pub(crate) fn listed(
        &mut self,
        now: Time,
        theirs: &Introduction,
        cluster: &FormedIn,
        ours: &Introduction,
    ) {
        let voters = cluster.members.iter().filter(|member| member.voter);
        let statement = match has_place_of(cluster, ours) {
            true => Statement::Claims(Claim {
                cluster: cluster.cluster,
                by: theirs.identity,
                voters: voters.map(|member| member.identity).collect(),
            }),
            false => Statement::Stranger,
        };
        if let Some(witness) = self.at(now, &theirs.address) {
            witness.said = Some((statement, now));
        }
    }

    /// Notes that the node at an address has no log, or belongs to the cluster of this node.
    pub(crate) fn note_free(&mut self, now: Time, address: &Address) {
        if let Some(witness) = self.0.get_mut(address) {
            witness.said = Some((Statement::Free, now));
        }
    }

    /// Returns whether to send an introduction to this address now.
    pub(crate) fn take_turn(&mut self, now: Time, address: &Address) -> bool {
        let Some(witness) = self.at(now, address) else {
            return false;
        };
        let is_due = witness
            .introduced_at
            .is_none_or(|at| now.since(at) >= INTRODUCTION_INTERVAL);
        if is_due {
            witness.introduced_at = Some(now);
        }
        is_due
    }

    /// The addresses from which a new cluster needs an answer.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Address> {
        let awaited = self.0.iter().filter(|(_, witness)| witness.is_awaited);
        awaited.map(|(address, _)| address)
    }

    /// The address of a node that has a cluster or may have one, preferably of one that has said so.
    pub(crate) fn objector(&self, now: Time) -> Option<&Address> {
        let objectors = self.0.iter().filter(|(_, witness)| match witness.fresh(now) {
            Some(Statement::Free) => false,
            Some(Statement::Calls | Statement::Claims(_)) => true,
            Some(Statement::Stranger) | None => witness.is_awaited,
        });
        let (address, _) = objectors.min_by_key(|(_, witness)| witness.fresh(now).is_none())?;
        Some(address)
    }

    /// The addresses of the members that list this node. Silence withdraws no claim.
    pub(crate) fn claimants(&self) -> impl Iterator<Item = &Address> {
        let claimants = self.0.iter().filter(|(_, witness)| witness.claim().is_some());
        claimants.map(|(address, _)| address)
    }

    /// A cluster with enough claims, and the address of a member. With `now`, only recent claims count.
    pub(crate) fn rival(&self, needed: Needed, now: Option<Time>) -> Option<(ClusterId, &Address)> {
        let claims = || {
            let counts = |witness: &Witness| now.is_none_or(|now| witness.fresh(now).is_some());
            self.0
                .iter()
                .filter(move |(_, witness)| counts(witness))
                .filter_map(|(address, witness)| Some((witness.claim()?, address)))
        };
        let has_majority = |claim: &Claim| {
            let agrees = |voter: &&NodeId| {
                claims().any(|(other, _)| other.cluster == claim.cluster && other.by == **voter)
            };
            claim.voters.iter().filter(agrees).count() * 2 > claim.voters.len()
        };
        let (claim, address) = claims().find(|(claim, _)| needed == Needed::One || has_majority(claim))?;
        Some((claim.cluster, address))
    }
}
