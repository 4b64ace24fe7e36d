//! What does a node do, given its own records and the reports of the others?
//!
//! A cluster begins either on empty nodes, or on nodes that were restored or recovered. Both follow the same rules (R102).
//!
//! **All peers answer.** A majority is not enough, because an absent peer may run the old cluster. If A and B began without
//! C, and B lost its disk, B and C could form a second one.
//!
//! **One node begins.** Of the peers with equal data and lists, that is the one with the smallest name. The answer of
//! another counts only if it names this identity, which is as young as the directory. So no delayed message counts, and the
//! peer knows of a smaller name. Different lists elect nobody; a restored node with `--join` follows its peer.
//!
//! **No cluster begins beside another.** `--peers` names the first members, and remains on the command line when the
//! cluster has long had other ones. So a node first listens, and an empty one agrees only while nobody objects:
//!
//! | a new cluster waits for | until that node |
//! |---|---|
//! | a member in a directory that was moved aside | answers that it has no files |
//! | a member of a cluster that a listed peer belongs to, or that lists this node | likewise |
//! | a member that calls | answers that its cluster does not list this node, or falls silent |
//! | a node that waits beside the files of a cluster | has not said so for 5 s |
//! | a node with a log, if another identity speaks from its address too | has been silent, or the only speaker, for 5 s |
//!
//! **A cluster that has begun does not wait,** unless it has a single voter. That node waits in its first hour while another
//! cluster lists it ([`other_cluster_listing`]), and after a start for the peers that it has never had (`state/members.rs`).

#[cfg(any(test, feature = "simulation"))]
mod planted;

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, ClusterId, Introduction, Member, NodeName};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mutant, planted};

use super::ALIVE;
use super::node_reports::{Introduced, NodeReports, Said, has_any};
use crate::state::members::others;

/// What a node knows about itself.
#[derive(Debug)]
pub(in crate::membership) struct Own<'a> {
    pub(in crate::membership) node: &'a Introduction,
    /// Whether its flags or its former files send it to a running cluster.
    pub(in crate::membership) joins: bool,
    /// The nodes whose answers it needs.
    pub(in crate::membership) peers: &'a [Peer],
    pub(in crate::membership) listening_until: Time,
    /// `None`: it has no log.
    pub(in crate::membership) records: Option<OwnLog>,
}

/// What a member knows about its own cluster.
#[derive(Debug)]
pub(in crate::membership) struct OwnLog {
    pub(in crate::membership) cluster: ClusterId,
    /// The restore or recovery that has created it. Directories with equal data have the same one.
    pub(in crate::membership) origin: Option<u64>,
    /// Whether it has been allowed to serve since then.
    pub(in crate::membership) has_begun: bool,
    /// Whether this node has founded it, has never had a second member, and has served for less than an hour.
    pub(in crate::membership) is_new_founder: bool,
}

/// The name and the address of a node.
pub(in crate::membership) type Peer = (NodeName, Address);

/// The result of [`decide`].
#[derive(Debug)]
pub(in crate::membership) enum BootstrapDecision {
    /// This node alone writes the bootstrap entry, with these members.
    Bootstrap(Vec<Member>),
    /// It asks a cluster for a new place, or for its former one.
    Join,
    /// It takes part in its cluster. `awaits_peers`: all peers will be admitted without an operator.
    TakePart {
        awaits_peers: bool,
    },
    Wait(Obstacle),
}

/// The reason why a node neither begins a cluster nor serves. Of several, the first in this order counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) enum Obstacle {
    /// This peer has begun with the same data, and would admit this node.
    Began(Peer),
    Foreign(Peer, ClusterId),
    OtherList(Peer),
    /// This restored peer begins the cluster, and will admit this empty node.
    Ahead(NodeName),
    /// The node at this address has a cluster, or may have one.
    Objector(Address),
    Listening,
    Missing(Vec<Peer>),
    /// This peer has the same data, and a smaller name or the address of `--join`.
    NotFirst(NodeName),
    /// This node has founded a cluster alone, but the cluster of the node at `address` lists it as a member.
    Listed {
        address: Address,
        cluster: ClusterId,
        /// Whether a quorum of that cluster says so.
        by_quorum: bool,
    },
}

/// The explanation of [`Obstacle::Listening`].
pub(in crate::membership) const LISTENING: &str =
    "this node has just started, and listens for a cluster that lists it; retry";

/// The meaning of a peer's report.
#[derive(Clone, Copy, Debug)]
pub(in crate::membership) enum Stance<'a> {
    Silent,
    /// It has the same data and list, and has not begun.
    Equal {
        node: &'a Introduction,
        names_us: bool,
    },
    /// It belongs to this restored cluster, or will follow it.
    Follows,
    /// It was started with `--join`, so only an operator can admit it.
    Joins,
    OtherList,
    Ahead(&'a Introduction),
    Began,
    Foreign(ClusterId),
}

pub(in crate::membership) fn decide(
    own: &Own<'_>,
    node_reports: &NodeReports,
    now: Time,
) -> BootstrapDecision {
    if own.records.is_none() && own.joins {
        return BootstrapDecision::Join;
    }
    let answers = own.answers(node_reports, now);
    planted!("forming_without_every_peer" => let answers = planted::majority_of(own, answers));
    if let Some(obstacle) = obstacle(own, &answers, node_reports, now) {
        return BootstrapDecision::Wait(obstacle);
    }
    if own.records.is_some() {
        let needs_operator = |(_, one): &(_, _)| matches!(one, Stance::Joins | Stance::Foreign(_));
        let awaits_peers = !answers.is_empty() && !answers.iter().any(needs_operator);
        return BootstrapDecision::TakePart { awaits_peers };
    }
    let founders = answers.iter().filter_map(|(_, answer)| answer.partner());
    let mut members = Vec::from_iter(founders.chain([own.node]).map(|node| member(node, true)));
    // Two nodes on copies of one data directory do not count as two.
    let count = members.len();
    members.sort_by_key(|member| member.identity);
    members.dedup_by_key(|member| member.identity);
    match members.len() == count {
        true => BootstrapDecision::Bootstrap(members),
        false => BootstrapDecision::Wait(Obstacle::NotFirst(own.node.name.clone())),
    }
}

/// What leads a node without a log to its cluster (R110). A call alone does not: the caller may be a drill, or a predecessor.
pub(in crate::membership) struct Leads<'a> {
    pub(in crate::membership) node: &'a Introduction,
    /// The members in its damaged files.
    pub(in crate::membership) files: Option<&'a Membership>,
    /// The addresses through which it joins.
    pub(in crate::membership) joined: &'a [Address],
}

impl Leads<'_> {
    fn addresses(&self) -> impl Iterator<Item = &Address> {
        let all = others(self.node).map(|(_, address)| address).chain(self.joined);
        all.filter(|address| **address != self.node.address)
    }

    /// Returns whether a cluster is that of the files, or answers at one of the addresses.
    fn name(&self, cluster: ClusterId, node_reports: &NodeReports, now: Time) -> bool {
        let mut answers = self
            .addresses()
            .filter_map(|address| node_reports.at(now, address));
        self.files.is_some_and(|files| files.cluster == cluster)
            || answers.any(|said| said.cluster == Some(cluster))
    }

    /// Returns whether the node may ask the cluster at an address for its place. If no files or answers name that, it must have
    /// had all addresses of the flags.
    pub(in crate::membership) fn permit(
        &self,
        address: &Address,
        node_reports: &NodeReports,
        now: Time,
    ) -> bool {
        planted!("empty_node_joins_any_caller" => return true);
        node_reports.at(now, address).is_some_and(|said| {
            let has_had = |at| said.account.iter().all(|its| its.addresses.contains(at));
            let is_named = |cluster| self.name(cluster, node_reports, now);
            said.cluster.is_some_and(is_named) || (self.files.is_none() && self.addresses().all(has_had))
        })
    }

    /// The newest list of the cluster in which the node asks for its place. Of several, that is a named one, and then a successor.
    pub(in crate::membership) fn home<'a>(
        &self,
        node_reports: &'a NodeReports,
        now: Time,
    ) -> Option<&'a Introduced> {
        let removed = self.files.iter().flat_map(|files| &files.removed);
        let removed = Vec::from_iter(removed.map(|one| one.identity));
        let running = || {
            node_reports.lists().filter(|(list, initialized)| {
                let is_predecessor = self
                    .files
                    .is_some_and(|files| files.cluster != initialized.cluster)
                    && has_any(list.members(), &removed)
                    && !mutant("damaged_node_joins_the_predecessor");
                // `--join` can have another name for the address. Such a node asks only the callers that are permitted.
                let is_meant = !self.joined.is_empty() || self.permit(&list.node.address, node_reports, now);
                let is_of_interest = list.has_place_of(self.node) || self.joined.contains(&list.node.address);
                is_meant && is_of_interest && !is_predecessor && now.since(list.at) < ALIVE
            })
        };
        let (_, preferred) = running().max_by_key(|(list, initialized)| {
            let is_named = self.name(initialized.cluster, node_reports, now);
            let has_place = list.has_place_of(self.node);
            (
                is_named,
                has_place,
                list.predecessors.len(),
                initialized.cluster.0,
            )
        })?;
        let of_it = running().filter(|(list, initialized)| {
            list.has_place_of(self.node)
                && (initialized.cluster == preferred.cluster || mutant("rejoin_with_any_cluster"))
        });
        of_it.map(|(list, _)| list).max_by_key(|list| list.at)
    }
}

/// The first of the obstacles in their order.
fn obstacle(
    own: &Own<'_>,
    answers: &[(Peer, Stance<'_>)],
    said: &NodeReports,
    now: Time,
) -> Option<Obstacle> {
    if let Some(records) = own.records.as_ref().filter(|records| records.has_begun) {
        return other_cluster_listing(own.node, records, said, now);
    }
    let is_empty = own.records.is_none();
    let (mut obstacles, mut missing) = (Vec::new(), Vec::new());
    for (peer, answer) in answers.iter().cloned() {
        match answer {
            Stance::Began => obstacles.push(Obstacle::Began(peer)),
            Stance::Foreign(other) => obstacles.push(Obstacle::Foreign(peer, other)),
            Stance::OtherList => obstacles.push(Obstacle::OtherList(peer)),
            Stance::Ahead(_) if is_empty => obstacles.push(Obstacle::Ahead(peer.0)),
            Stance::Ahead(_) => obstacles.push(Obstacle::NotFirst(peer.0)),
            _ if answer.is_missing(is_empty) => missing.push(peer),
            Stance::Equal { .. } if peer.0 < own.node.name => obstacles.push(Obstacle::NotFirst(peer.0)),
            _ => {}
        }
    }
    obstacles.extend((!missing.is_empty()).then_some(Obstacle::Missing(missing)));
    obstacles.extend(match is_empty {
        true => own.objection(said, now),
        false => (now < own.listening_until).then_some(Obstacle::Listening),
    });
    obstacles.into_iter().min()
}

/// A node that has founded a cluster alone waits while a member of another cluster lists it (R102).
///
/// Suppose node A has founded a cluster without `--peers`, and B and C have joined. A loses its disk, and restarts while
/// it cannot hear them. It looks like a first start, so A founds an empty cluster at the address that clients know.
/// Without this rule those clients would find no keys, and their writes would never reach B and C.
///
/// After an hour of service, or with a second member, the founder is a real cluster that no stray machine may stop.
fn other_cluster_listing(
    node: &Introduction,
    own: &OwnLog,
    said: &NodeReports,
    now: Time,
) -> Option<Obstacle> {
    planted!("listed_founder_serves_on" => return None);
    let listing = || {
        said.fresh(now).filter_map(|(address, said)| {
            let list = said
                .recent(now)
                .filter(|list| list.has_place_of(node) && !list.is_unused())?;
            Some((address, said.cluster.filter(|other| *other != own.cluster)?, list))
        })
    };
    let (address, cluster, list) = listing().next().filter(|_| own.is_new_founder)?;
    let agrees = |voter: &&Member| listing().any(|(.., other)| other.node.identity == voter.identity);
    let voters = list.members().iter().filter(|member| member.voter);
    Some(Obstacle::Listed {
        address: address.clone(),
        cluster,
        by_quorum: voters.clone().filter(agrees).count() * 2 > voters.count(),
    })
}

impl<'a> Stance<'a> {
    /// Returns whether a node still waits for this peer. A restored cluster can begin without one that will join.
    pub(in crate::membership) fn is_missing(self, is_empty: bool) -> bool {
        matches!(self, Stance::Silent | Stance::Equal { names_us: false, .. })
            || (is_empty && matches!(self, Stance::Joins))
    }

    /// The peer, if this node would begin with it, or follow it.
    pub(in crate::membership) fn partner(self) -> Option<&'a Introduction> {
        match self {
            Stance::Equal { node, .. } | Stance::Ahead(node) => Some(node),
            _ => None,
        }
    }
}

impl Own<'_> {
    fn has_begun(&self) -> bool {
        self.records.as_ref().is_some_and(|records| records.has_begun)
    }

    /// Each peer, under the name that it gives itself if `--peers` lacks it.
    pub(in crate::membership) fn answers<'a>(
        &self,
        node_reports: &'a NodeReports,
        now: Time,
    ) -> Vec<(Peer, Stance<'a>)> {
        let answer_of = |(name, address): &Peer| {
            // A cluster that has begun relies on the last answer, however old.
            let said = match self.has_begun() {
                true => node_reports.last_at(address),
                false => node_reports
                    .at(now, address)
                    .filter(|said| said.recent(now).is_some()),
            };
            let answer = match said.filter(|said| said.identity != self.node.identity) {
                Some(said) => self.answer(said),
                None if node_reports.new_nodes(now).any(|other| {
                    self.records.is_none() && other.node.name == *name && !other.asks_to_join
                }) =>
                {
                    Stance::OtherList
                }
                None => Stance::Silent,
            };
            let given = said.filter(|_| !is_listed(self.node, address));
            (
                (given.map_or(name, |said| &said.name).clone(), address.clone()),
                answer,
            )
        };
        self.peers.iter().map(answer_of).collect()
    }

    pub(in crate::membership) fn answer<'a>(&self, said: &'a Said) -> Stance<'a> {
        let Some(introduced) = &said.introduced else {
            return Stance::Silent;
        };
        let (ours, theirs) = (self.node, &introduced.node);
        let equal = |named: &[_]| Stance::Equal {
            node: theirs,
            names_us: named.contains(&ours.identity),
        };
        let has_our_entries = theirs.peers.iter().all(|peer| ours.peers.contains(peer));
        match (said.cluster, &self.records) {
            (None, Some(_)) if lists_agree(ours, theirs) => Stance::Follows,
            (None, None) if lists_agree(ours, theirs) && has_our_entries => equal(&theirs.heard),
            (None, _) if !is_listed(ours, &theirs.address) => Stance::Joins,
            (None, _) if introduced.asks_to_join && others(theirs).next().is_none() => Stance::Joins,
            (None, _) => Stance::OtherList,
            (Some(_), None) if introduced.is_unused() => Stance::Ahead(theirs),
            (Some(cluster), None) => Stance::Foreign(cluster),
            (Some(cluster), Some(records)) if cluster == records.cluster => Stance::Follows,
            (Some(cluster), Some(records)) => match &introduced.restore {
                Some(restore) if Some(restore.origin) == records.origin => match restore.has_begun {
                    false if lists_agree(ours, theirs) => equal(&restore.waiting),
                    // The node with the smaller name begins if two nodes join each other.
                    false
                        if restore.waiting.contains(&ours.identity)
                            && (!self.joins || ours.name < theirs.name) =>
                    {
                        Stance::Follows
                    }
                    false if self.joins => Stance::Ahead(theirs),
                    false if lists(theirs, ours) && !lists(ours, theirs) => Stance::Follows,
                    false => Stance::OtherList,
                    true if self.would_be_admitted(introduced) => Stance::Began,
                    true => Stance::Foreign(cluster),
                },
                Some(_) | None => Stance::Foreign(cluster),
            },
        }
    }

    fn would_be_admitted(&self, by: &Introduced) -> bool {
        let has_our_name = by.members().iter().any(|member| member.name == self.node.name);
        (self.joins || lists(&by.node, self.node)) && !has_our_name
    }

    /// The reason why an empty node agrees to no cluster. The listed peers must agree in any case, so they count here only for
    /// their files. A node that has spoken is preferred to a silent one.
    pub(in crate::membership) fn objection(&self, node_reports: &NodeReports, now: Time) -> Option<Obstacle> {
        planted!("founded_beside_known_members" => return None);
        let objects = |(address, said): &(&Address, &Said)| match said.cluster {
            None => false,
            Some(_) if said.identity == self.node.identity || is_listed(self.node, address) => false,
            Some(_) => {
                node_reports.is_awaited(address)
                    || said.recent(now).is_none_or(|list| list.has_place_of(self.node))
            }
        };
        let spoken = node_reports.fresh(now).find(objects).map(|(address, _)| address);
        let silent = || {
            node_reports
                .awaited()
                .find(|at| node_reports.at(now, at).is_none())
        };
        let damaged = node_reports.beside_files(now).next();
        planted!("founded_beside_damaged_files" => let damaged = None);
        // Suppose member B calls, and then a late message arrives from the empty node that ran at B's address before. If that
        // message counted as B's answer, this node would found a second cluster beside a member that it can hear.
        let disputed = node_reports.disputed(now).find(|at| !is_listed(self.node, at));
        planted!("former_identity_hides_a_member" => let disputed = None);
        let objector = damaged.or(spoken).or(disputed).or_else(silent);
        let objector = objector.cloned().map(Obstacle::Objector);
        objector.or((now < self.listening_until).then_some(Obstacle::Listening))
    }
}

/// The entry of a node in a member list.
pub(crate) fn member(node: &Introduction, voter: bool) -> Member {
    Member {
        name: node.name.clone(),
        identity: node.identity,
        address: node.address.clone(),
        http: node.http.clone(),
        voter,
    }
}

/// Returns whether `--peers` of a node has this address.
pub(in crate::membership) fn is_listed(node: &Introduction, address: &Address) -> bool {
    node.peers.iter().any(|(_, listed)| listed == address)
}

/// Returns whether `--peers` of a node has the other one.
pub(in crate::membership) fn lists(node: &Introduction, other: &Introduction) -> bool {
    others(node).any(|(name, address)| *name == other.name && *address == other.address)
}

fn lists_agree(ours: &Introduction, theirs: &Introduction) -> bool {
    let is_shared = |peer: &Peer| peer.0 == theirs.name || theirs.peers.contains(peer);
    lists(ours, theirs)
        && lists(theirs, ours)
        && others(ours).count() == others(theirs).count()
        && others(ours).all(is_shared)
}
