//! A cluster gives way if it learns too late of another (R102).
//!
//! | a cluster gives way to | because |
//! |---|---|
//! | its successor at the place of a member, if that has accepted a write | an operator has declared this cluster dead (R110) |
//! | a majority that lists one of its nodes, unless that is a drill, or the predecessor of a cluster with a write | the other cluster can accept writes |
//! | a single such member, if one node has founded it within the last hour | the founder may have lost its disk |
//! | the cluster to which one of its members gives way at present, unless that may defend an address which the cluster has left | it stops as a whole (R111) |

use raftkv_protocol::{Address, ClusterId, Introduction, Member, NodeId};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mutant, planted};

use super::decision::is_listed;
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
    /// The members of the cluster that it has succeeded.
    pub(super) predecessors: Vec<NodeId>,
    /// Whether it has accepted a write since then; `None`: this node cannot tell yet.
    pub(super) has_written: Option<bool>,
    /// Whether this node has replaced a member at its address, as an empty one does without an operator.
    pub(super) has_rejoined: bool,
    /// Whether its first members had one with the name and the address of this node.
    pub(super) had_this_place_first: bool,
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ground {
    Successor,
    /// A majority of a successor lists this node.
    SuccessorHere,
    /// A majority of a predecessor runs, and this cluster has no write.
    Predecessor,
    Majority,
    OneMember,
    /// Only another member hears the rival.
    Fellow,
}

/// Returns whether any statement could lead to a [`rival`].
pub(super) fn is_contested(cluster: ClusterId, statements: &Statements, now: Time) -> bool {
    statements.fresh(now).any(|(_, said)| {
        said.cluster.is_some_and(|theirs| theirs != cluster)
            || said
                .account
                .as_ref()
                .is_some_and(|account| account.rival.is_some())
    })
}

/// Returns whether a list has any of these identities.
pub(super) fn has_any(members: &[Member], identities: &[NodeId]) -> bool {
    members.iter().any(|member| identities.contains(&member.identity))
}

/// Returns whether a predecessor has given the place of a recovered node to a member that the recovery did not know. That is
/// the later record: an operator has kept the predecessor. A backup can be older than such a member, so it proves nothing.
fn has_replaced(members: &[Member], node: &Introduction, predecessors: &[NodeId]) -> bool {
    let mut there = members
        .iter()
        .filter(|member| member.name == node.name && member.address == node.address);
    there.any(|member| !predecessors.contains(&member.identity))
}

/// Returns whether a node belongs to the predecessor, and stops when it hears this cluster. Releases up to 0.5 do not.
pub(super) fn yields(node: &Introduction, own: &OwnLog<'_>, said: &Said, list: &Introduced) -> bool {
    let will_stop = said.account.is_some() && list.has_place_of(node);
    planted!("successor_gives_way_to_the_dead" => return false);
    let is_recovered = own.origin == Some(own.members.cluster.0);
    let is_overruled = is_recovered && has_replaced(list.members(), node, &own.predecessors);
    own.has_written != Some(false)
        && has_any(list.members(), &own.predecessors)
        && (said.has_given_way() || will_stop)
        && !is_overruled
}

pub(super) fn rival(
    node: &Introduction,
    own: &OwnLog<'_>,
    statements: &Statements,
    now: Time,
) -> Option<Rival> {
    let strangers = || {
        statements.fresh(now).filter_map(|(address, said)| {
            let cluster = said.cluster.filter(|cluster| *cluster != own.members.cluster)?;
            let list = said.recent(now).filter(|list| !list.is_unused())?;
            Some((cluster, address, said, list))
        })
    };
    let is_successor = |list: &Introduced| has_any(&own.members.members, &list.predecessors);
    let is_in_use =
        |said: &Said| said.account.as_ref().is_some_and(|its| its.has_written) && !said.has_given_way();
    // A successor that lists this node is a drill to whose machine it has come, unless it may have rejoined the wrong cluster.
    let is_drill = |address, said, list: &Introduced| {
        let is_later = own.has_rejoined && !list.predecessors.contains(&node.identity);
        let may_have_strayed = (is_later || mutant("drill_taken_for_a_successor"))
            && (own.had_this_place_first || is_listed(node, address));
        let is_heir = may_have_strayed && is_in_use(said) && !mutant("successor_taken_for_a_drill");
        is_successor(list) && !is_heir && !mutant("drill_claims_a_member")
    };
    let claims = || {
        strangers().filter(|(_, address, said, list)| {
            list.has_place_of(node) && !is_drill(address, said, list) && !yields(node, own, said, list)
        })
    };
    let has_majority = |cluster: ClusterId, list: &Introduced| {
        let voters = list.members().iter().filter(|member| member.voter);
        let agrees = |voter: &&Member| {
            claims().any(|(of, _, said, _)| (of, said.identity) == (cluster, voter.identity))
        };
        voters.clone().filter(agrees).count() * 2 > voters.count()
    };
    let successor = strangers().find(|(cluster, address, said, list)| {
        let is_in_place =
            has_place(&own.members.members, &said.name, address) || mutant("drill_stops_its_original");
        let is_recovered = list
            .restore
            .as_ref()
            .is_some_and(|restore| restore.origin == cluster.0);
        let is_overruled = is_recovered && has_replaced(&own.members.members, &list.node, &list.predecessors);
        is_in_use(said) && is_in_place && is_successor(list) && !is_overruled
    });
    planted!("predecessor_serves_on" => let successor = None);
    let majority = || claims().find(|(cluster, .., list)| has_majority(*cluster, list));
    let one = || claims().find(|_| own.is_young || mutant("minority_stops_an_agreed_cluster"));
    let heard = (successor.zip(Some(Ground::Successor)))
        .or_else(|| majority().zip(Some(Ground::Majority)))
        .or_else(|| one().zip(Some(Ground::OneMember)))
        .map(|((cluster, address, _, list), ground)| Rival {
            cluster,
            address: address.clone(),
            ground: match ground {
                Ground::Majority if has_any(list.members(), &own.predecessors) => Ground::Predecessor,
                Ground::Majority if is_successor(list) => Ground::SuccessorHere,
                ground => ground,
            },
        });
    planted!("cluster_gives_way_in_part" => return heard);
    heard.or_else(|| {
        let is_fellow = |(address, said): &(&Address, &Said)| {
            // An outdated process defends addresses that the cluster may have left, so only a claim to its own counts.
            let is_current = said
                .residence()
                .is_some_and(|seen| seen.entry >= own.members_entry);
            let is_claimed = said.account.as_ref().is_some_and(|account| account.is_claimed)
                && has_place(&own.members.members, &said.name, address)
                && !mutant("claim_to_an_outdated_member_ignored");
            said.cluster == Some(own.members.cluster)
                && has_any(&own.members.members, &[said.identity])
                && (is_current || is_claimed || mutant("verdict_of_an_outdated_member_followed"))
        };
        let mut fellows = statements.fresh(now).filter(is_fellow);
        let (cluster, address) = fellows.find_map(|(_, said)| said.account.as_ref()?.rival.clone())?;
        Some(Rival {
            cluster,
            address,
            ground: Ground::Fellow,
        })
    })
}

impl Rival {
    /// The evidence, and the choices of the operator.
    pub(super) fn explanation(&self, node: &Introduction) -> String {
        let (Rival { cluster, address, .. }, name) = (self, &node.name);
        let evidence = match self.ground {
            Ground::Successor | Ground::SuccessorHere => format!(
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
            Ground::Fellow => {
                format!(
                    "cluster {cluster} at {address} competes with this cluster for one of its members, so both could accept writes"
                )
            }
        };
        let verb = match self.ground {
            Ground::Successor | Ground::Fellow => "add",
            Ground::SuccessorHere | Ground::Predecessor | Ground::Majority | Ground::OneMember => "replace",
        };
        format!(
            "{evidence}. This cluster has stopped, and keeps its files. To keep its data, stop that cluster, stop all nodes \
             of this one, delete the file `stopped` in each data directory, and start them. To keep that cluster, switch \
             this machine off if that cluster runs a {name} of its own. Otherwise start this node with its data directory \
             from there. If it has none, move this one away, start the node with --join {address} and run: kvctl \
             --endpoints {address} member {verb} {name}. If the other members still serve, only this node was outdated: \
             stop it and that cluster, delete its file `stopped`, and start it"
        )
    }
}
