//! A cluster gives way if it learns too late of another (R102).
//!
//! | a cluster gives way to | because |
//! |---|---|
//! | a cluster that shares a place with it, and has the later decision of an operator | that was a release (R111), or a move, restore or recovery onto the place (R110) |
//! | its successor with a write, at the place of a member or with a majority that lists one | an operator has declared this cluster dead (R110) |
//! | a majority that lists one of its nodes, unless that is a drill, or the predecessor of a cluster with a write | the other cluster can accept writes |
//! | a single such member, if one node has founded it within the last hour | the founder may have lost its disk |
//! | the cluster to which one of its members gives way at present, unless that may defend an address which the cluster has left | it stops as a whole (R111) |

use std::cmp::Ordering;

use raftkv_protocol::internal::{Account, Condition, Decisions};
use raftkv_protocol::{Address, ClusterId, Introduction, Member, NodeId};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mutant, planted};

use super::statements::{Introduced, Said, Statements, has_place};
use crate::membership::Membership;

/// What a member knows about its own cluster.
#[derive(Debug)]
pub(super) struct OwnLog<'a> {
    /// The restore or recovery that has created it. Directories with equal data have the same one.
    pub(super) origin: Option<u64>,
    /// Whether it has been allowed to serve since then.
    pub(super) has_begun: bool,
    pub(super) members: &'a Membership,
    /// Term and index of the entry with these members.
    pub(super) members_entry: (u64, u64),
    /// Whether it leads, or has run long enough to hear of a later such entry.
    pub(super) has_listened: bool,
    /// The members of the cluster that it has succeeded.
    pub(super) predecessors: Vec<NodeId>,
    /// Whether it has accepted a write since then; `None`: this node cannot tell yet.
    pub(super) has_written: Option<bool>,
    pub(super) decisions: &'a Decisions,
    /// Whether this node has founded it alone, a short time ago.
    pub(super) is_young: bool,
}

/// A cluster to which this one gives way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) cluster: ClusterId,
    /// The address of one of its nodes.
    pub(super) address: Address,
    pub(super) ground: Ground,
    /// Whether a majority of it lists this node.
    pub(super) is_claimed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ground {
    Dismissed,
    Successor,
    /// A majority of a predecessor runs, and this cluster has no write.
    Predecessor,
    /// It runs a release up to 0.5, and so does not stop.
    OldRelease,
    Majority,
    OneMember,
    /// Only another member hears the rival.
    Fellow,
}

/// Returns whether any statement could lead to a [`rival`].
pub(super) fn is_contested(cluster: ClusterId, statements: &Statements, now: Time) -> bool {
    statements.fresh(now).any(|(_, said)| {
        let has_rival = said.account.as_ref().is_some_and(|its| its.rival.is_some());
        has_rival || said.cluster.is_some_and(|theirs| theirs != cluster)
    })
}

/// Returns whether a list has any of these identities.
pub(super) fn has_any(members: &[Member], identities: &[NodeId]) -> bool {
    members.iter().any(|member| identities.contains(&member.identity))
}

/// Returns whether a majority of the voters agrees.
pub(super) fn is_majority(members: &[Member], agrees: impl Fn(&Member) -> bool) -> bool {
    let voters = members.iter().filter(|member| member.voter);
    voters.clone().filter(|voter| agrees(voter)).count() * 2 > voters.count()
}

/// Returns whether this cluster was made from that of a node. Releases up to 0.5 record only its members.
fn succeeds(own: &OwnLog<'_>, said: &Said, list: &Introduced) -> bool {
    let is_ancestor = |cluster| own.decisions.ancestors.contains(&cluster);
    has_any(list.members(), &own.predecessors) || said.cluster.is_some_and(is_ancestor)
}

/// Returns whether a node belongs to the predecessor, and stops when it hears this cluster. Releases up to 0.5 do not.
pub(super) fn yields(node: &Introduction, own: &OwnLog<'_>, said: &Said, list: &Introduced) -> bool {
    let will_stop = said.account.is_some() && list.has_place_of(node);
    planted!("successor_gives_way_to_the_dead" => return false);
    own.has_written != Some(false) && succeeds(own, said, list) && (said.has_given_way() || will_stop)
}

/// The later of the times of another cluster and of this one, and whether it is that of the other.
fn later(theirs: Option<&u64>, ours: Option<&u64>) -> Option<(u64, Ordering)> {
    Some((*theirs.max(ours)?, theirs.cmp(&ours))).filter(|(_, side)| side.is_ne())
}

/// Returns whether a node is at a place that its own cluster has not recorded yet.
fn is_coming(node: &Introduction, own: &OwnLog<'_>) -> bool {
    let mut there = own.members.at_place(&node.name, &node.address);
    there.all(|member| member.identity != node.identity)
}

/// A running node of another cluster.
#[derive(Clone, Copy)]
struct Stranger<'a> {
    cluster: ClusterId,
    address: &'a Address,
    said: &'a Said,
    list: &'a Introduced,
    /// `None` also if its own list has it elsewhere: the first entry of a restored cluster has an address of the backup.
    account: Option<&'a Account>,
}

impl Stranger<'_> {
    /// Compares the last decisions of operators for its cluster and for this one: the releases, and between clusters with a
    /// common origin the times at which they got their shared places. A cluster without a write has no such right.
    fn rank(self, own: &OwnLog<'_>) -> Option<Ordering> {
        let (its, ours) = (self.account?, own.decisions);
        let theirs = its.decisions.dismissed.get(&own.members.cluster);
        let theirs = theirs.filter(|_| its.has_leader);
        let by_release = later(theirs, ours.dismissed.get(&self.cluster));
        planted!("release_forgotten" => let by_release = None);
        let members = self.list.members().iter();
        let shared = members.filter(|one| has_place(&own.members.members, &one.name, &one.address));
        let times_of = |at| its.decisions.places.get(at).zip(ours.places.get(at));
        let times = shared.filter_map(|one| times_of(&one.address));
        let by_place = times.filter_map(|(its, ours)| later(Some(its), Some(ours))).max();
        let is_related = self.is_of_our_data(own) || succeeds(own, self.said, self.list);
        let counts = |(_, side): &(_, Ordering)| match side {
            Ordering::Greater => its.has_leader && its.has_written,
            _ => own.has_written != Some(false),
        };
        let by_place =
            by_place.filter(|last| is_related && counts(last) && !mutant("times_of_places_ignored"));
        planted!("release_outlasts_a_move" => let by_place = by_place.filter(|_| by_release.is_none()));
        by_release.max(by_place).map(|(_, side)| side)
    }

    /// Returns whether its cluster was made from this one, or from the same former one.
    fn is_of_our_data(self, own: &OwnLog<'_>) -> bool {
        let is_shared = |one| self.list.predecessors.contains(one);
        self.is_successor(own) || own.predecessors.iter().any(is_shared)
    }

    fn is_successor(self, own: &OwnLog<'_>) -> bool {
        let names_us = |its: &Account| its.decisions.ancestors.contains(&own.members.cluster);
        has_any(&own.members.members, &self.list.predecessors)
            || (self.said.account.iter().any(names_us) && !mutant("ancestors_forgotten"))
    }

    /// Returns whether it is a successor that serves, and has accepted a write.
    fn is_heir(self, own: &OwnLog<'_>) -> bool {
        let is_in_use = self.said.account.as_ref().is_some_and(|its| its.has_written);
        is_in_use && !self.said.has_given_way() && self.is_successor(own)
    }

    /// Returns whether its list has this node, and that counts. It may be a drill to whose machine the node has come.
    fn claims(self, node: &Introduction, own: &OwnLog<'_>) -> bool {
        let since = |decisions: &Decisions| decisions.places.get(&node.address).copied();
        let is_owner = |its: &Account| its.has_written && since(&its.decisions) >= since(own.decisions);
        let is_owner = self.account.is_some_and(is_owner) && !mutant("successor_taken_for_a_drill");
        let is_drill =
            (is_coming(node, own) && self.is_of_our_data(own)) || (self.is_successor(own) && !is_owner);
        self.list.has_place_of(node)
            && (!is_drill || mutant("drill_claims_a_member"))
            && !yields(node, own, self.said, self.list)
    }
}

pub(super) fn rival(node: &Introduction, own: &OwnLog<'_>, table: &Statements, now: Time) -> Option<Rival> {
    let strangers = table.fresh(now).filter_map(|(address, said)| {
        let list = said.recent(now).filter(|list| !list.is_unused())?;
        let is_stored = has_place(list.members(), &said.name, address);
        Some(Stranger {
            cluster: said.cluster.filter(|cluster| *cluster != own.members.cluster)?,
            account: said.account.as_ref().filter(|_| is_stored),
            address,
            said,
            list,
        })
    });
    let strangers = Vec::from_iter(strangers.filter(|one| one.rank(own) != Some(Ordering::Less)));
    let claims = Vec::from_iter(strangers.iter().filter(|one| one.claims(node, own)));
    // A node that has missed a configuration would defend addresses that its cluster has left.
    let is_behind = table.fresh(now).any(|(_, said)| {
        let is_fellow =
            said.cluster == Some(own.members.cluster) && said.condition() == Some(Condition::Votes);
        is_fellow && said.residence().is_some_and(|at| at.entry > own.members_entry)
    });
    let is_current = (own.has_listened && !is_behind) || mutant("former_place_defended");
    let is_in_place =
        |one: &Stranger<'_>| is_current && has_place(&own.members.members, &one.said.name, one.address);
    let kept = strangers.iter().find(|one| {
        let shares_a_place = (one.list.has_place_of(node) && !is_coming(node, own)) || is_in_place(one);
        one.rank(own) == Some(Ordering::Greater) && shares_a_place && !mutant("dismissed_cluster_serves_on")
    });
    let successor = strangers.iter().find(|one| {
        let is_in_place = is_in_place(one) || mutant("drill_stops_its_original");
        one.is_heir(own) && is_in_place && !mutant("predecessor_serves_on")
    });
    let majority = claims.iter().find(|one| {
        let running = claims.iter().filter(|other| other.cluster == one.cluster);
        let running = Vec::from_iter(running.map(|other| other.said.identity));
        is_majority(one.list.members(), |voter| running.contains(&voter.identity))
    });
    let is_weak = own.is_young || mutant("minority_stops_an_agreed_cluster");
    let is_sure = |its: &Account| its.has_listened || mutant("removed_machine_stops_a_young_cluster");
    let single = claims.iter().find(|one| one.said.account.iter().all(is_sure));
    let (one, ground) = match (kept, successor, majority, single) {
        (Some(one), ..) if !one.is_heir(own) => (one, Ground::Dismissed),
        (Some(one), ..) | (_, Some(one), ..) => (one, Ground::Successor),
        (.., Some(one), _) if succeeds(own, one.said, one.list) => match own.has_written {
            Some(false) => (*one, Ground::Predecessor),
            Some(true) | None => (*one, Ground::OldRelease),
        },
        (.., Some(one), _) if one.is_successor(own) => (*one, Ground::Successor),
        (.., Some(one), _) => (*one, Ground::Majority),
        (.., Some(one)) if is_weak => (*one, Ground::OneMember),
        _ => return rival_of_a_fellow(own, table, now),
    };
    Some(Rival {
        cluster: one.cluster,
        address: one.address.clone(),
        is_claimed: (kept.is_some() || majority.is_some()) && one.list.has_place_of(node),
        ground,
    })
}

fn rival_of_a_fellow(own: &OwnLog<'_>, statements: &Statements, now: Time) -> Option<Rival> {
    planted!("cluster_gives_way_in_part" => return None);
    let (cluster, address) = statements.fresh(now).find_map(|(address, said)| {
        let (account, members) = (said.account.as_ref()?, &own.members.members);
        // An outdated process defends addresses that the cluster may have left, so only a claim to its own counts.
        let is_current = said.residence().is_some_and(|at| at.entry >= own.members_entry);
        let is_claimed = account.is_claimed && has_place(members, &said.name, address);
        let counts = is_current
            || (is_claimed && !mutant("claim_to_an_outdated_member_ignored"))
            || mutant("verdict_of_an_outdated_member_followed");
        let is_fellow = said.cluster == Some(own.members.cluster) && has_any(members, &[said.identity]);
        account.rival.clone().filter(|_| is_fellow && counts)
    })?;
    Some(Rival {
        cluster,
        address,
        ground: Ground::Fellow,
        is_claimed: false,
    })
}

impl Rival {
    /// The evidence, and the choices of the operator.
    pub(super) fn explanation(&self, node: &Introduction) -> String {
        let (Rival { cluster, address, .. }, name) = (self, &node.name);
        let evidence = match self.ground {
            Ground::Dismissed => format!(
                "an operator has kept cluster {cluster} at {address} instead of this cluster, or has given it the place of a member"
            ),
            Ground::OldRelease => format!(
                "a majority of the former cluster {cluster} runs, and does not stop, because its release is 0.5 or older. It \
                 lacks all writes that this cluster has accepted since its recovery or restore"
            ),
            Ground::Successor => format!(
                "cluster {cluster} at {address} was recovered or restored from this cluster, and has accepted writes"
            ),
            Ground::Predecessor => format!(
                "this cluster has accepted no write since its recovery or restore, and a majority of the former cluster \
                 {cluster} runs, so both could accept writes. If this was a second recovery, that cluster lacks the writes \
                 between the two"
            ),
            Ground::Majority | Ground::OneMember => format!(
                "cluster {cluster} lists {name} as a member at this address, but this node belongs to another cluster, so \
                 both could accept writes. One of them may have begun on empty data directories"
            ),
            Ground::Fellow => format!(
                "cluster {cluster} at {address} competes with this cluster for one of its members, so both could accept \
                 writes"
            ),
        };
        let is_listed = self.is_claimed || self.ground == Ground::OneMember;
        let verb = if is_listed { "replace" } else { "add" };
        format!(
            "{evidence}. This cluster has stopped, and keeps its files. To keep this cluster, stop that one, stop all nodes \
             of this one, delete the file `stopped` in each data directory, and start them. To keep that cluster, switch \
             this machine off if that cluster runs a {name} of its own. Otherwise start this node with its data directory \
             from there. If it has none, move this one away, start the node with --join {address} and run: kvctl \
             --endpoints {address} member {verb} {name}. If the other members still serve, only this node was outdated: \
             stop it and that cluster, delete its file `stopped`, and start it"
        )
    }
}
