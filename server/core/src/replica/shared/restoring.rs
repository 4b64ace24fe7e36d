//! Makes one cluster of nodes that were restored separately, and keeps a restored node from serving beside another
//! cluster.
//!
//! Each restore or recovery creates a cluster of one node. Its first start listens for callers like an empty node, and
//! waits for its peers (R102): the nodes of `--peers` and `--join`, and after a restore those of its contacts.
//! ```text
//! Waiting ─(every peer is empty, or waits with the same backup and a later name)─► Starting ─(log grew)─► Begun
//!    └─────(a peer with the same backup has begun)─► Superseded: the server empties the directory
//! ```
//! The node that begins admits the empty ones (`peers/joining.rs`), and serves when a second node votes.
//!
//! **No write is discarded.** Only a node whose log ends as the restore has left it can wait. It does not campaign,
//! so it has acknowledged nothing. A node reports that it has begun only when its own log can never wait again.
//!
//! **One node begins.** A waiting peer counts only if its introduction names this identity, which is as young as
//! the restore. That peer knows of a smaller name, and does not begin. A majority would not be enough, because an
//! absent peer may run the old cluster.
//!
//! **Different lists elect nobody.** A node with `--join` waits until its peer has begun. That peer then admits it, because
//! it has seen the same backup there.
//!
//! **Later starts do not wait.** But until a second node votes, the node stops serving when a peer answers as a node
//! of another cluster, unless that is its predecessor and stops (R110). It serves again when that peer answers differently, or after a restart.
//!
//! A restored node sends a [`Restore`] with each introduction.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use raftkv_protocol::internal::Restore;
use raftkv_protocol::{
    Address, CheckedCommand, ClusterId, FormedIn, Introduction, NodeId, NodeName, Revision,
};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Entry, EntryKind, Time};

use super::core::{Core, Ending};
use super::members::Members;
use super::outbox::Outbox;
use super::presences::is_only_voter;
use super::standing::LISTENING;
use super::standing::clusters::yields;
use crate::membership::Membership;
use crate::replica::types::log_event::Repeated;
use crate::replica::{LogEvent, NodeConfig, Origin};

/// Time for which an answer counts at the first start. Peers repeat it at least once a second.
const FRESHNESS: Duration = Duration::from_secs(3);

/// Time after which the log names the missing peers.
const PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of peers and of remembered copies, which exceeds the size of any cluster.
const MAX_NODES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// The node campaigns, but would wait again after a crash.
    Starting,
    Begun,
    /// Another node has begun with the same data.
    Superseded,
}

/// Last answer of a listed peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// It has no log, belongs to this cluster, or waits for this node.
    Free,
    /// It has no log and was started with `--join`, or belongs to the stopped predecessor. Only an operator can admit it.
    Joins,
    /// It has no log or waits with the same data, but lists other peers.
    OtherList,
    /// It waits with the same data.
    Waits {
        names_us: bool,
    },
    /// It waits with the same data and another list, and this node is to join it.
    Ahead,
    /// It has begun with the same data, and would admit this node.
    Began(ClusterId),
    Foreign(ClusterId),
}

#[derive(Debug)]
struct Peer {
    name: NodeName,
    address: Address,
    /// Whether `--peers` has it. The name of any other one is known only from its answer.
    is_listed: bool,
    answer: Option<(Answer, Time)>,
    identity: Option<NodeId>,
    /// Identity of its previous directory, whose messages may still arrive, and the time of the change.
    former: Option<(NodeId, Time)>,
}

/// Reason not to take part in consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Obstacle {
    Missing(Vec<(NodeName, Address)>),
    /// It ends without an operator.
    Passing(String),
    Conflict(String),
}

/// State of a node whose cluster may come from a restore or a recovery.
#[derive(Debug)]
pub(crate) struct Restoring {
    origin: Option<Origin>,
    /// The revisions before and after the latest run of changes that the leader's own entries have caused.
    expiries: (Revision, Revision),
    stage: Stage,
    /// The nodes that it knows of; empty unless this node is the only voter that its restored cluster ever had.
    peers: Vec<Peer>,
    /// The nodes that have waited with the same data, and are no members yet.
    copies: BTreeSet<(NodeName, Address)>,
    listening_until: Time,
    obstacle: Option<Obstacle>,
    /// Whether requests wait for a second voter.
    is_forming: bool,
    patient_until: Time,
    missing_said: Repeated,
}

/// Returns whether an introduction is that of a restored node that has not begun.
pub(crate) fn is_waiting(restore: Option<&Restore>) -> bool {
    restore.is_some_and(|restore| !restore.has_begun)
}

/// The nodes of `--peers`, except the node itself.
pub(crate) fn others(node: &Introduction) -> impl Iterator<Item = &(NodeName, Address)> {
    node.peers.iter().filter(|(name, _)| *name != node.name)
}

/// Returns whether `--peers` of a node has the other one.
pub(crate) fn lists(node: &Introduction, other: &Introduction) -> bool {
    others(node).any(|(name, address)| *name == other.name && *address == other.address)
}

fn lists_agree(ours: &Introduction, theirs: &Introduction) -> bool {
    let is_shared = |peer: &(NodeName, Address)| peer.0 == theirs.name || theirs.peers.contains(peer);
    lists(ours, theirs)
        && lists(theirs, ours)
        && others(ours).count() == others(theirs).count()
        && others(ours).all(is_shared)
}

impl Restoring {
    /// The state without an [`Origin`]. Released builds store none, but their restores mark the old members as
    /// removed in the bootstrap entry.
    pub(crate) fn new(members: &Members, config: &NodeConfig, now: Time) -> Restoring {
        let mut restoring = Restoring {
            origin: None,
            expiries: (Revision(0), Revision(0)),
            stage: Stage::Begun,
            peers: Vec::new(),
            copies: BTreeSet::new(),
            listening_until: now,
            obstacle: None,
            is_forming: false,
            patient_until: now.after(PATIENCE),
            missing_said: Repeated::default(),
        };
        if !members.current().removed.is_empty() {
            restoring.watch_peers(members, config);
        }
        restoring
    }

    fn watch_peers(&mut self, members: &Members, config: &NodeConfig) {
        let (current, ours) = (members.current(), &config.introduction);
        let bootstrap = members.bootstrap_payload();
        let bootstrap = bootstrap.and_then(|payload| Membership::decode(&payload).ok());
        let has_lost_nobody = bootstrap.is_some_and(|bootstrap| bootstrap.removed == current.removed);
        if has_lost_nobody && is_only_voter(current, ours.identity) {
            let peer = |(name, address): &(NodeName, Address)| Peer::new(Some(name), address);
            self.peers = others(ours).map(peer).collect();
            for address in config.join.iter().flat_map(|at| at.0.split(',')) {
                self.watch(&Address::from(address), ours);
            }
        }
    }

    /// Adds a peer of which only the address is known.
    fn watch(&mut self, address: &Address, ours: &Introduction) {
        let is_new = *address != ours.address && self.peers.iter().all(|peer| peer.address != *address);
        if is_new && self.peers.len() < MAX_NODES {
            self.peers.push(Peer::new(None, address));
        }
    }

    /// Returns whether a node with this name and address has waited with the same data.
    pub(crate) fn had_a_copy(&self, node: &Introduction) -> bool {
        self.copies
            .iter()
            .any(|(name, address)| *name == node.name && *address == node.address)
    }

    /// Returns whether the node has never served.
    pub(crate) fn is_unused(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Superseded)
    }

    /// The last revision that the cluster has reached without a write of its own.
    pub(crate) fn first_revision(&self) -> Option<Revision> {
        Some(self.past_expiries(self.origin?.revision?))
    }

    /// Returns the origin if expiries have moved its revision. A start does not see those that were flushed.
    pub(crate) fn move_origin(&mut self) -> Option<Origin> {
        planted!("expiry_is_a_write_after_a_restart" => return None);
        let first = self.first_revision();
        let origin = self.origin.as_mut().filter(|origin| origin.revision != first)?;
        origin.revision = first;
        Some(*origin)
    }

    /// Moves a revision past the expiries that follow it directly.
    pub(crate) fn past_expiries(&self, revision: Revision) -> Revision {
        let (before, after) = self.expiries;
        if before <= revision {
            revision.max(after)
        } else {
            revision
        }
    }

    /// Notes the revisions around an applied entry. An expiry is no write: the predecessor makes it too.
    pub(crate) fn note_applied(&mut self, entry: &Entry, before: Revision, after: Revision) {
        static TICK: LazyLock<CheckedCommand> = LazyLock::new(CheckedCommand::tick);
        if before != after && (entry.kind != EntryKind::Command || entry.payload == *TICK.encoded()) {
            let continues = self.expiries.1 == before;
            self.expiries = (if continues { self.expiries.0 } else { before }, after);
        }
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.stage == Stage::Superseded
    }

    /// Returns whether this module keeps the node out of consensus.
    pub(crate) fn is_blocked(&self) -> bool {
        self.obstacle.is_some()
    }

    /// Returns whether requests wait for a second voter.
    pub(crate) fn is_forming(&self) -> bool {
        self.is_forming
    }

    /// The addition to this node's introduction; `None`: it was not restored.
    pub(crate) fn report(&self) -> Option<Restore> {
        let waits = |peer: &&Peer| {
            self.stage == Stage::Waiting && matches!(peer.answer, Some((Answer::Waits { .. }, _)))
        };
        Some(Restore {
            origin: self.origin?.id(),
            has_begun: self.stage == Stage::Begun,
            waiting: self
                .peers
                .iter()
                .filter(waits)
                .filter_map(|peer| peer.identity)
                .collect(),
        })
    }

    /// The answer of a node of another cluster.
    fn judge(
        &self,
        config: &NodeConfig,
        theirs: &Introduction,
        formed: &FormedIn,
        restore: Option<&Restore>,
    ) -> Answer {
        let Some(restore) = restore.filter(|restore| Some(restore.origin) == self.origin.map(Origin::id))
        else {
            return Answer::Foreign(formed.cluster);
        };
        let (ours, joins) = (&config.introduction, config.join.is_some());
        let has_our_name = formed.members.iter().any(|member| member.name == ours.name);
        match restore.has_begun {
            false if lists_agree(ours, theirs) => Answer::Waits {
                names_us: restore.waiting.contains(&ours.identity),
            },
            false if lists(theirs, ours) && !lists(ours, theirs) => Answer::Free,
            false if joins => Answer::Ahead,
            false => Answer::OtherList,
            true if (joins || lists(theirs, ours)) && !has_our_name => Answer::Began(formed.cluster),
            true => Answer::Foreign(formed.cluster),
        }
    }

    /// The obstacle of a node that has begun.
    fn rival(&self) -> Option<Obstacle> {
        self.peers.iter().find_map(|peer| match peer.answer? {
            (Answer::Foreign(cluster) | Answer::Began(cluster), _) => Some(peer.conflict(cluster)),
            _ => None,
        })
    }

    /// The obstacle of a waiting node; `None`: it begins.
    fn first_obstacle(&mut self, ours: &Introduction, now: Time) -> Option<Obstacle> {
        let answers = || {
            self.peers
                .iter()
                .filter_map(|peer| Some((peer, peer.fresh(now)?)))
        };
        if let Some((peer, _)) = answers().find(|(_, answer)| matches!(answer, Answer::Began(_))) {
            let explanation = format!(
                "{} has started the cluster from the same backup: this node empties its data directory and joins it",
                peer.name
            );
            self.stage = Stage::Superseded;
            return Some(Obstacle::Passing(explanation));
        }
        let conflict = answers().find_map(|(peer, answer)| match answer {
            Answer::Foreign(cluster) => Some(peer.conflict(cluster)),
            Answer::OtherList => Some(Obstacle::Conflict(format!(
                "this node was restored or recovered, and {} ({}) was started with a different --peers list; start \
                 all nodes with the same names and addresses",
                peer.name, peer.address
            ))),
            _ => None,
        });
        let is_missing =
            |peer: &&Peer| matches!(peer.fresh(now), None | Some(Answer::Waits { names_us: false }));
        let missing = self.peers.iter().filter(is_missing);
        let missing: Vec<_> = missing
            .map(|peer| (peer.name.clone(), peer.address.clone()))
            .collect();
        let waiting = answers().filter(|(_, answer)| matches!(answer, Answer::Waits { .. }));
        let first = waiting.map(|(peer, _)| &peer.name).min();
        let ahead = answers().find(|(_, answer)| *answer == Answer::Ahead);
        let first = first.filter(|first| **first < ours.name);
        let first = first.or(ahead.map(|(peer, _)| &peer.name)).map(|first| {
            Obstacle::Passing(format!(
                "this node was restored from the same backup as {first}, and waits until that node has started the cluster. \
                 If it waits for this node too, give both the same --peers list"
            ))
        });
        let listening = (now < self.listening_until).then(|| Obstacle::Passing(LISTENING.to_owned()));
        conflict
            .or_else(|| (!missing.is_empty()).then_some(Obstacle::Missing(missing)))
            .or(first)
            .or(listening)
    }
}

impl Peer {
    fn new(name: Option<&NodeName>, address: &Address) -> Peer {
        Peer {
            name: name.cloned().unwrap_or_else(|| NodeName::from("a node")),
            address: address.clone(),
            is_listed: name.is_some(),
            answer: None,
            identity: None,
            former: None,
        }
    }

    /// Returns whether the peer has just given up this identity. Later an operator may have brought it back.
    fn was(&self, identity: NodeId, now: Time) -> bool {
        self.former
            .is_some_and(|(former, at)| former == identity && now.since(at) <= FRESHNESS)
    }

    fn fresh(&self, now: Time) -> Option<Answer> {
        let (answer, at) = self.answer?;
        (now.since(at) <= FRESHNESS).then_some(answer)
    }

    fn conflict(&self, cluster: ClusterId) -> Obstacle {
        let Peer { name, address, .. } = self;
        let source = if self.is_listed { " of --peers" } else { "" };
        Obstacle::Conflict(format!(
            "this node was restored or recovered, but {name} ({address}){source} belongs to another cluster \
             ({cluster}), so both could accept writes. To keep the data of this node, stop {name}, move its data \
             directory away and start it again; to keep the data of {name}, do that with this node"
        ))
    }
}

impl Obstacle {
    fn explanation(&self) -> String {
        match self {
            Obstacle::Passing(explanation) | Obstacle::Conflict(explanation) => explanation.clone(),
            Obstacle::Missing(peers) => {
                let peers: Vec<_> = peers
                    .iter()
                    .map(|(name, address)| format!("{name} ({address})"))
                    .collect();
                format!(
                    "this node was restored or recovered, and waits for {}, because an absent node may run another \
                     cluster. Start them with the same backup restored, or with an empty data directory. If one is lost, \
                     remove it from the settings of all others, and move away their directories raftkv.old.N, if any",
                    peers.join(", ")
                )
            }
        }
    }
}

impl Core {
    /// Sets the origin of the data directory, before the first poll.
    pub(crate) fn set_origin(&mut self, now: Time, origin: Origin) {
        if origin.cluster != self.members.current().cluster {
            return;
        }
        self.restoring.origin = Some(origin);
        self.restoring.watch_peers(&self.members, &self.config);
        if self.raft.last().index == origin.last {
            // The others wait for an import, and a recovery has given them up.
            for address in self.config.contacts.iter().filter(|_| origin.backup.is_some()) {
                self.restoring.watch(address, &self.config.introduction);
            }
            self.restoring.listening_until = now.after(self.config.founding_wait);
            self.restoring.stage = Stage::Waiting;
            self.decide_restoring(now);
        }
    }

    /// Notes the introduction of another node, which may be part of a join request.
    pub(crate) fn restoring_heard(
        &mut self,
        now: Time,
        theirs: &Introduction,
        restore: Option<&Restore>,
        asks_to_join: bool,
    ) {
        let ours = &self.config.introduction;
        let said = self
            .statements
            .at(now, &theirs.address)
            .filter(|_| !self.restoring.peers.is_empty());
        let has_yielded = || {
            said.is_some_and(|said| {
                said.list(now)
                    .is_some_and(|list| yields(&self.own_cluster(now), said, list))
            })
        };
        let answer = match &theirs.formed {
            Some(formed) if formed.cluster == self.members.current().cluster => Answer::Free,
            Some(_) if has_yielded() => Answer::Joins,
            Some(formed) => self.restoring.judge(&self.config, theirs, formed, restore),
            None if lists_agree(ours, theirs) => Answer::Free,
            None if !others(ours).any(|(_, address)| *address == theirs.address) => Answer::Joins,
            None if asks_to_join && others(theirs).next().is_none() => Answer::Joins,
            None => Answer::OtherList,
        };
        let restoring = &mut self.restoring;
        let origin = restoring.origin.map(Origin::id);
        let has_copy = restore.is_some_and(|restore| !restore.has_begun && Some(restore.origin) == origin);
        if has_copy && restoring.copies.len() < MAX_NODES {
            restoring
                .copies
                .insert((theirs.name.clone(), theirs.address.clone()));
        }
        // `--join` can have another name for the address.
        let has_cluster = matches!(answer, Answer::Began(_) | Answer::Foreign(_));
        if has_cluster && restoring.stage == Stage::Waiting && self.config.join.is_some() {
            restoring.watch(&theirs.address, ours);
        }
        let is_theirs = |peer: &&mut Peer| peer.address == theirs.address && !peer.was(theirs.identity, now);
        let Some(peer) = self.restoring.peers.iter_mut().find(is_theirs) else {
            return;
        };
        if peer.identity != Some(theirs.identity) {
            peer.former = peer.identity.replace(theirs.identity).map(|former| (former, now));
        }
        if !peer.is_listed {
            peer.name = theirs.name.clone();
        }
        peer.answer = Some((answer, now));
        self.decide_restoring(now);
    }

    /// Follows the log, the members and the age of the answers.
    pub(crate) fn poll_restoring(&mut self, now: Time, out: &mut Outbox) {
        let restoring = &mut self.restoring;
        let members = self.members.current();
        restoring.copies.retain(|(name, _)| members.named(name).is_none());
        if restoring.peers.is_empty() && restoring.stage == Stage::Begun {
            return;
        }
        let has_grown = |origin: Origin| self.raft.persisted_index() > origin.last;
        if restoring.stage == Stage::Starting && restoring.origin.is_some_and(has_grown) {
            restoring.stage = Stage::Begun;
        }
        if !is_only_voter(self.members.current(), self.config.introduction.identity) {
            restoring.peers.clear();
            restoring.is_forming = false;
        }
        self.decide_restoring(now);
        let restoring = &mut self.restoring;
        if let Some(Obstacle::Missing(peers)) = &restoring.obstacle {
            let log_event = LogEvent::WaitingFor { peers: peers.clone() };
            if now >= restoring.patient_until && restoring.missing_said.is_due(now, &log_event) {
                out.log_event(log_event);
            }
        }
    }

    fn decide_restoring(&mut self, now: Time) {
        // The node is suspended for another reason.
        if self.presences.stop().is_some() || (self.restoring.obstacle.is_none() && !self.mode().votes) {
            return;
        }
        let restoring = &mut self.restoring;
        let obstacle = match restoring.stage {
            Stage::Superseded => return,
            Stage::Waiting => restoring.first_obstacle(&self.config.introduction, now),
            Stage::Starting | Stage::Begun => restoring.rival(),
        };
        if restoring.stage == Stage::Waiting && obstacle.is_none() {
            (restoring.stage, restoring.is_forming) = (Stage::Starting, !restoring.peers.is_empty());
        }
        let joins = |peer: &Peer| matches!(peer.answer, Some((Answer::Joins, _)));
        restoring.is_forming &= !restoring.peers.iter().any(joins);
        if obstacle == restoring.obstacle {
            return;
        }
        match &obstacle {
            None => self.presences.serve_again(),
            Some(obstacle) => self.presences.give_way(obstacle.explanation()),
        }
        if let Some(Obstacle::Conflict(reason)) = &obstacle {
            let reason = reason.clone();
            self.ending = Some(Ending::SetAside { reason });
        }
        restoring.obstacle = obstacle;
    }

    /// Introduces this node to the peers that it watches.
    pub(crate) fn introduce_restored(&self, out: &mut Outbox) {
        for peer in self
            .restoring
            .peers
            .iter()
            .filter(|_| self.restoring.is_blocked())
        {
            self.introduce(&peer.address, out);
        }
    }
}
