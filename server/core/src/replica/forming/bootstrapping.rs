//! A node without a log, which bootstraps or joins a cluster. It introduces itself to the listed peers and
//! collects their answers.
//!
//! A cluster is bootstrapped only when every listed peer has answered, has no log either, and lists the same
//! peers. Then the node with the smallest name alone writes the bootstrap entry, and all others receive it
//! from a member. `mod.rs` lists the messages. A majority is not enough: if A and B began without C, and B lost its
//! disk, B and C could form a second cluster.
//!
//! Messages may be delayed or duplicated, and disks may be lost. So the answer of a peer counts only if it
//! names the identity of the bootstrapping node: each new disk gets a new identity, so such an answer is
//! younger than the disk. A node that belonged to a cluster before the disk was lost can not give it, and two
//! bootstraps can never both find a majority. The cluster may also live on with members that are not listed:
//! see [`others`]. A node that was a member asks for its place: see [`rejoining`].

mod others;
mod rejoining;
mod sending;

use std::time::Duration;

use raftkv_protocol::internal::{Account, Condition, NodeMessage, Occasion, Restore, Statement};
use raftkv_protocol::{
    Address, Admission, Bootstrap, ClusterId, ClusterVersion, FormedIn, Introduction, JoinRequest,
    JoinRequestPath, Member, MembershipMessage, MembershipStatus, MembershipStatusReply, NodeId, NodeName,
    PeerMessage, Presence, Repair, VersionMessage,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use self::others::Others;
use self::rejoining::Rejoining;
use self::sending::Readers;
use super::bootstrap::Bootstrapped;
use crate::replica::peers::new_nodes::{NewNodes, send_version};
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::restoring::{is_waiting, lists};
use crate::replica::shared::standing::CALL_INTERVAL;
use crate::replica::shared::standing::clusters::has_any;
use crate::replica::shared::standing::statements::{Statements, has_place};
use crate::replica::types::config::ReplicaSettings;
use crate::replica::types::log_event::Repeated;
use crate::replica::{DataLoss, LogEvent, Output};

/// Approximate interval between introductions. Their repetition lets nodes start in any order and messages
/// get lost.
const INTRODUCTION_INTERVAL: Duration = Duration::from_millis(200);

/// Minimum interval between two answers to the introductions of one peer, so that two nodes do not answer
/// each other endlessly.
const ANSWER_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which an answer of a peer counts. It covers several introductions, so that lost messages rarely
/// delay the bootstrap, and ends soon after a peer was replaced or has joined a cluster.
const FRESHNESS: Duration = Duration::from_secs(3);

/// Time after which the log says what is missing and what to do. Starting three servers by hand takes about
/// as long, and most problems disappear before that.
const PATIENCE: Duration = Duration::from_secs(2);

/// Last answer of a listed peer.
#[derive(Debug)]
enum Heard {
    Nothing,
    /// The peer has no log and lists the same peers.
    Agrees {
        identity: NodeId,
        http: Option<Address>,
        at: Time,
        of: Addressee,
    },
    /// The peer has no log, and lists other peers, or another name or address for itself.
    Differs,
    /// The peer was restored, and has not started its cluster yet.
    Restored,
    /// The peer belongs to a cluster that does not admit this node; `command` fixes that.
    Formed {
        cluster: ClusterId,
        command: String,
    },
}

/// Whether a peer's last answer names this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Addressee {
    /// The answer names this node's identity, so it was sent after that identity was created. If the peer
    /// belonged to a cluster then, it was not one that a former identity of this name had bootstrapped.
    Us,
    /// The answer does not name this node, or is older than its identity.
    Anyone,
}

#[derive(Debug)]
struct Peer {
    name: NodeName,
    address: Address,
    heard: Heard,
    answered_at: Option<Time>,
    said: Repeated,
}

/// A node without a log.
#[derive(Debug)]
pub(crate) struct Bootstrapping {
    ours: Introduction,
    /// All listed peers except this node.
    peers: Vec<Peer>,
    next_introduction: Time,
    polled_at: Time,
    patient_until: Time,
    waiting_said: Repeated,
    unlisted_peer_said: Repeated,
    unlisted_peer_answered_at: Option<Time>,
    joining: Joining,
    pub(crate) statements: Statements,
    others: Others,
    versions: NewNodes,
    pub(crate) rejoining: Rejoining,
    readers: Readers,
}

/// State of a node that is to join a running cluster, and therefore never bootstraps one.
#[derive(Debug)]
struct Joining {
    /// Addresses of the members that receive the join requests, separated by commas.
    at: Option<Address>,
    /// Answer of that cluster.
    heard: Option<JoinAnswer>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum JoinAnswer {
    /// The cluster does not list this node yet; `command` admits it.
    Waits { cluster: ClusterId, command: String },
    /// Its admission could cost data or a running member; this explains why.
    Warns(String),
    /// This identity was a member of the cluster, and was removed.
    Removed(ClusterId),
}

impl Bootstrapping {
    pub(crate) fn new(settings: &ReplicaSettings, now: Time) -> Bootstrapping {
        let mut ours = settings.introduction.clone();
        ours.formed = None;
        ours.heard = Vec::new();
        let itself = (ours.name.clone(), ours.address.clone());
        if !ours.peers.contains(&itself) {
            ours.peers.push(itself);
        }
        ours.peers.sort();
        let peers = ours.peers.iter().filter(|(name, _)| *name != ours.name);
        let mut statements = Statements::default();
        Bootstrapping {
            peers: peers.map(|(name, address)| Peer::new(name, address)).collect(),
            next_introduction: now,
            polled_at: now,
            patient_until: now.after(PATIENCE),
            waiting_said: Repeated::default(),
            unlisted_peer_said: Repeated::default(),
            unlisted_peer_answered_at: None,
            joining: Joining {
                at: settings.join.clone(),
                heard: None,
            },
            others: Others::new(settings, &mut statements, now),
            statements,
            versions: NewNodes::default(),
            rejoining: Rejoining::new(settings.may_repair),
            readers: Readers::new(),
            ours,
        }
    }

    /// Lets the node join through all known addresses. Its files may be the last ones of a cluster, so it must not
    /// count as empty for a bootstrap or a restore.
    pub(crate) fn set_loss(&mut self, loss: DataLoss) {
        planted!("damaged_node_bootstraps" => { self.rejoining.loss = Some(loss); return });
        let listed = self.peers.drain(..).map(|peer| peer.address);
        let known = listed.chain(self.joining.at.take()).chain(loss.members.clone());
        let known: Vec<String> = known.map(|address| address.to_string()).collect();
        self.joining.at = Some(Address::from(known.join(",").as_str()));
        self.ours.peers.retain(|(name, _)| *name == self.ours.name);
        self.rejoining.loss = Some(loss);
    }

    /// Handles the report of a new node.
    pub(crate) fn version_received(&mut self, now: Time, message: &VersionMessage) {
        self.versions.note(now, message);
    }

    pub(crate) fn step(&mut self, now: Time, message: NodeMessage, out: &mut Outbox) {
        match message {
            NodeMessage::Rejoin(message) => self.rejoining.answered(now, &message, self.ours.identity),
            NodeMessage::Restored {
                introduction,
                restore,
            } => self.meet(now, &introduction, Some(&restore), out),
            NodeMessage::AskPieces(request) => self.pieces_asked(*request, out),
            // All other messages are for members.
            _ => {}
        }
    }

    /// Asks a member that contacts this address for its cluster, unless a node in the flags has answered with one.
    pub(crate) fn called(&mut self, now: Time, presence: &Presence, out: &mut Outbox) {
        if self.may_found() && !self.is_listed(&presence.address) {
            return self.request_to_join(&presence.address, out);
        }
        let is_known = self.rejoining.cause().is_some();
        let is_silent = |peer: &Peer| matches!(peer.heard, Heard::Nothing);
        let is_alone = self.joining.heard.is_none() && self.peers.iter().all(is_silent);
        if !self.rejoining.is_off && (is_known || (is_alone && now >= self.patient_until)) {
            self.request_to_join(&presence.address, out);
        }
    }

    /// The repair of a node that was a member.
    pub(crate) fn repair(&self) -> Option<Repair> {
        self.rejoining
            .repair(self.polled_at, || self.advice(self.polled_at))
    }

    /// Time at which [`Bootstrapping::poll`] must be called again.
    pub(crate) fn next_deadline(&self) -> Time {
        self.next_introduction
    }

    /// Handles the introduction of another node.
    pub(crate) fn meet(
        &mut self,
        now: Time,
        theirs: &Introduction,
        restore: Option<&Restore>,
        out: &mut Outbox,
    ) {
        if theirs.identity == self.ours.identity {
            // An echo of this node, or a copy of its data directory, which must not count as a second node.
            mark("introduction with our own identity ignored");
            return;
        }
        match &theirs.formed {
            Some(cluster) => {
                self.rejoining.learn(now, cluster, &self.ours);
                self.rejoining.poll(now, &self.ours, &self.statements);
                self.learn_of(now, theirs, cluster, restore);
                self.meet_formed(now, theirs, cluster, restore, out);
            }
            None if self.rejoining.loss.is_some() && self.peers.is_empty() => {}
            None => self.meet_unformed(now, theirs, out),
        }
    }

    /// Accepts the bootstrap entry of a member whose bootstrap configuration lists this node.
    pub(crate) fn accept(&self, bootstrap: &Bootstrap) -> Option<Bootstrapped> {
        match Bootstrapped::accept(bootstrap, &self.ours) {
            Ok(bootstrapped) => self.rejoining.restart().is_none().then_some(bootstrapped),
            Err(_) => {
                mark("founding refused");
                None
            }
        }
    }

    /// Accepts the admission to a running cluster.
    pub(crate) fn admit(&mut self, admission: &Admission) -> Option<Bootstrapped> {
        match Bootstrapped::admit(admission, &self.ours) {
            Ok(bootstrapped) => self.rejoining.admitted(admission.cluster).then_some(bootstrapped),
            Err(_) => {
                mark("admission refused");
                None
            }
        }
    }

    /// Notes that this identity was removed from its cluster.
    pub(crate) fn membership_status(&mut self, reply: &MembershipStatusReply) {
        if reply.to == self.ours.identity && reply.membership_status == MembershipStatus::Removed {
            self.joining.heard = Some(JoinAnswer::Removed(reply.cluster));
        }
    }

    /// Repeats introductions and log events. Returns `Some` when this node alone has to bootstrap the cluster
    /// now.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        rng: &mut fastrand::Rng,
        out: &mut Outbox,
    ) -> Option<Bootstrapped> {
        self.polled_at = now;
        self.rejoining.poll(now, &self.ours, &self.statements);
        if now >= self.next_introduction {
            let half_us = INTRODUCTION_INTERVAL.as_micros() as u64 / 2;
            let jittered = Duration::from_micros(half_us + half_us / 2 + rng.u64(0..=half_us));
            // A founder listens only for a short time, and must hear of these files in it.
            let interval = self.rejoining.remains().map_or(jittered, |_| CALL_INTERVAL);
            self.next_introduction = now.after(interval).min(self.others.end_of_listening(now));
            if let Some((request, members)) = self.rejoining.request(now, &self.ours) {
                for member in members {
                    self.report_version(member, out);
                    out.send(member, request.clone());
                }
            }
            match &self.joining.at {
                Some(at) => {
                    for member in at.0.split(',').filter(|member| !member.is_empty()) {
                        self.request_to_join(&Address::from(member), out);
                    }
                    self.say_that_nobody_answers(now, out);
                }
                None => {
                    for peer in &self.peers {
                        self.introduce(now, &peer.address, out);
                    }
                    self.ask_others(now, out);
                    self.say_who_is_missing(now, out);
                }
            }
        }
        let members = self.agreed_members(now)?;
        if self.objection(now).is_some() {
            return None;
        }
        Some(Bootstrapped::new(
            ClusterId(rng.u64(1..)),
            members,
            self.common_version(now),
        ))
    }

    /// The highest cluster version that all founders can apply.
    fn common_version(&self, now: Time) -> ClusterVersion {
        planted!("founded_above_a_founder" => return ClusterVersion::HIGHEST);
        let peers = self.peers.iter().filter_map(Peer::identity);
        peers
            .map(|peer| self.versions.highest(now, peer))
            .fold(ClusterVersion::HIGHEST, Ord::min)
    }

    fn report_version(&self, to: &Address, out: &mut Outbox) {
        let (identity, highest) = (self.ours.identity, ClusterVersion::HIGHEST);
        send_version(to, VersionMessage::NewNode { identity, highest }, out);
    }

    /// Explains why this node does not serve yet, and what to do about it.
    pub(crate) fn explanation(&self, now: Time) -> String {
        self.rejoining.explanation(now, self.advice(now))
    }

    /// The explanation while no leader repairs this node.
    fn advice(&self, now: Time) -> String {
        if let Some(explanation) = self.joining_explanation(now) {
            return explanation;
        }
        let formed = self.peers.iter().find_map(|peer| match &peer.heard {
            Heard::Formed { cluster, command } => Some((peer, cluster, command)),
            Heard::Nothing | Heard::Agrees { .. } | Heard::Differs | Heard::Restored => None,
        });
        if let Some((peer, cluster, command)) = formed {
            return format!(
                "{} already belongs to cluster {cluster}, which does not list this node as a member; run: {command}",
                peer.name
            );
        }
        if let Some(peer) = self
            .peers
            .iter()
            .find(|peer| matches!(peer.heard, Heard::Differs))
        {
            return format!(
                "{} ({}) was started with a different --peers list; start all nodes with the same names and addresses",
                peer.name, peer.address
            );
        }
        if let Some(peer) = self
            .peers
            .iter()
            .find(|peer| matches!(peer.heard, Heard::Restored))
        {
            return format!(
                "{0} was restored or recovered, and admits this node when it has started the cluster; the status of \
                 {0} says what it waits for",
                peer.name
            );
        }
        if let Some(objection) = self.objection(now) {
            return objection;
        }
        let missing = self.missing(now);
        let is_there =
            |peer: &Peer| matches!(peer.heard, Heard::Agrees { at, .. } if now.since(at) <= FRESHNESS);
        match missing.first() {
            None => return "all peers have answered; the cluster is being formed".to_owned(),
            Some((name, address)) if self.peers.iter().all(is_there) => {
                return format!(
                    "the cluster is not formed yet: waiting for {name} ({address}) to agree; its status says why"
                );
            }
            Some(_) => {}
        }
        let missing: Vec<_> = missing
            .iter()
            .map(|(name, address)| format!("{name} ({address})"))
            .collect();
        format!(
            "the cluster is not formed yet: waiting for {}; start them with the same --peers list. A majority is not \
             enough, because an absent node may hold the data of this cluster",
            missing.join(", ")
        )
    }

    fn joining_explanation(&self, now: Time) -> Option<String> {
        match (&self.joining.heard, &self.joining.at) {
            (Some(JoinAnswer::Removed(cluster)), _) => Some(format!(
                "this data directory belonged to a member of cluster {cluster} that was removed; start with \
                 an empty one to join again"
            )),
            (Some(JoinAnswer::Waits { cluster, command }), Some(_)) => Some(format!(
                "waiting for admission to cluster {cluster}; run: {command}"
            )),
            (Some(JoinAnswer::Warns(explanation)), _) => Some(explanation.clone()),
            (None, Some(_)) if self.rejoining.loss.is_some() && now < self.patient_until => {
                Some("waiting for an answer of the other members".to_owned())
            }
            (None, Some(_)) if self.rejoining.loss.is_some() => Some(
                "no member has answered. Start the other nodes; if they are lost too, stop this node and use `server \
                 recover` or `server restore`"
                    .to_owned(),
            ),
            (None, Some(at)) => Some(format!(
                "waiting for an answer from {at} (--join); is a server of the cluster running there?"
            )),
            (Some(JoinAnswer::Waits { .. }) | None, None) => None,
        }
    }

    /// Sends a join request to a member of a running cluster.
    fn request_to_join(&self, to: &Address, out: &mut Outbox) {
        self.report_version(to, out);
        if let Some(remains) = self.rejoining.remains() {
            let account = Account {
                cluster: remains.membership.cluster,
                last: remains.last,
                condition: Condition::Damaged,
                residence: None,
                term_start: None,
                has_written: false,
                first_revision: None,
                rival: None,
                misses: Vec::new(),
            };
            let occasion = Occasion::AsksToJoin(self.ours.clone());
            return out.send(
                to,
                NodeMessage::Statement(Box::new(Statement { occasion, account })),
            );
        }
        let join_request = JoinRequest {
            introduction: self.ours.clone(),
            way: JoinRequestPath::Direct,
        };
        out.push(Output::Send {
            to: to.clone(),
            message: PeerMessage::Membership(MembershipMessage::JoinRequest(join_request)),
        });
    }

    /// Explains that the answering cluster is not that of this node's files, nor its successor.
    fn stranger_warning(&self, now: Time, at: &Address, theirs: ClusterId) -> Option<String> {
        let own = &self.rejoining.remains()?.membership;
        let list = self.statements.at(now, at)?.list(now)?;
        (own.cluster != theirs && !has_any(&own.members, &list.predecessors)).then(|| {
            format!(
                "its files belong to cluster {}, but the node at {at} has cluster {theirs}, which may have begun on an empty \
                 directory. Do not add this node there, unless that cluster has the right data. Start the other members, or \
                 run `server recover --salvage` on a copy of this directory",
                own.cluster
            )
        })
    }

    /// Explains that the member of this node's files runs at another address.
    fn move_warning(&self, cluster: &FormedIn) -> Option<String> {
        let name = &self.rejoining.remains().and(Some(&self.ours.name))?;
        let mut namesakes = cluster.members.iter().filter(|member| member.name == **name);
        let address = &namesakes
            .next()
            .filter(|_| !has_place(&cluster.members, name, &self.ours.address))?
            .address;
        Some(format!(
            "the cluster has {name} at {address}. If that node runs, stop this one; if it is lost, run: kvctl member replace {name}"
        ))
    }

    fn meet_cluster_to_join(&mut self, now: Time, at: &Address, cluster: &FormedIn, out: &mut Outbox) {
        if let Some(warning) = self
            .stranger_warning(now, at, cluster.cluster)
            .or_else(|| self.move_warning(cluster))
        {
            self.joining.heard = Some(JoinAnswer::Warns(warning));
            return;
        }
        let is_known = cluster.members.iter().any(|member| member.name == self.ours.name);
        let verb = if is_known { "replace" } else { "add" };
        // The operator of a removed node may have no other endpoint than that node.
        let was_removed = self.rejoining.loss.as_ref().is_some_and(|loss| loss.was_removed);
        let endpoint = if was_removed {
            format!(" --endpoints {at}")
        } else {
            String::new()
        };
        let (cluster, command) = (
            cluster.cluster,
            format!("kvctl member {verb} {}{endpoint}", self.ours.name),
        );
        if !matches!(self.joining.heard, Some(JoinAnswer::Removed(_))) {
            self.joining.heard = Some(JoinAnswer::Waits {
                cluster,
                command: command.clone(),
            });
        }
        if !self.expects_repair(now) {
            let log_event = LogEvent::WaitingForAdmission { cluster, command };
            say(now, &mut self.unlisted_peer_said, log_event, out);
        }
    }

    /// Returns whether it is too early to ask for a command, because a leader may admit this node.
    fn expects_repair(&self, now: Time) -> bool {
        self.rejoining.needs_no_command(now) || (self.rejoining.cause().is_some() && now < self.patient_until)
    }

    fn meet_formed(
        &mut self,
        now: Time,
        theirs: &Introduction,
        cluster: &FormedIn,
        restore: Option<&Restore>,
        out: &mut Outbox,
    ) {
        if self.joining.at.is_some() {
            self.meet_cluster_to_join(now, &theirs.address, cluster, out);
            return;
        }
        if is_waiting(restore) {
            let listed = self
                .peers
                .iter_mut()
                .filter(|peer| peer.address == theirs.address);
            return listed.for_each(|peer| peer.heard = Heard::Restored);
        }
        let command = self.mending_command(cluster);
        let Some(place) = self.peers.iter().position(|peer| peer.address == theirs.address) else {
            let log_event = LogEvent::ForeignPeer {
                peer: theirs.name.clone(),
                address: theirs.address.clone(),
                cluster: cluster.cluster,
            };
            if !self.statements.is_awaited(&theirs.address) {
                say(now, &mut self.unlisted_peer_said, log_event, out);
            }
            // An operator may have given this node's address to that cluster, which then needs to know its
            // name and identity.
            if is_due(self.unlisted_peer_answered_at, now) {
                self.unlisted_peer_answered_at = Some(now);
                self.request_to_join(&theirs.address, out);
            }
            return;
        };
        // The cluster may have been asked to replace the member that had this node's name.
        if is_due(self.peers[place].answered_at, now) {
            self.peers[place].answered_at = Some(now);
            self.request_to_join(&theirs.address, out);
        }
        self.peers[place].heard = Heard::Formed {
            cluster: cluster.cluster,
            command: command.clone(),
        };
        mark("unformed node met a formed cluster without it");
        let log_event = LogEvent::NotAMember {
            cluster: cluster.cluster,
            command,
        };
        // Every member of that cluster sends the same answer, and may still admit this node automatically.
        let is_said = self
            .peers
            .iter()
            .any(|peer| peer.said.has_just_said(now, &log_event));
        if now >= self.patient_until && !is_said && !self.expects_repair(now) {
            say(now, &mut self.peers[place].said, log_event, out);
        }
    }

    /// Command that lets this node into the cluster. A member that expects this node sends `Bootstrap`. If
    /// it introduces itself instead, it does not know this identity, or knows that the log of this identity was
    /// lost.
    fn mending_command(&self, cluster: &FormedIn) -> String {
        let ours = &self.ours;
        let is_known = |member: &Member| member.name == ours.name || member.identity == ours.identity;
        match cluster.members.iter().find(|member| is_known(member)) {
            Some(member) => format!("kvctl member replace {}", member.name),
            None => format!("kvctl member add {}", ours.name),
        }
    }

    fn meet_unformed(&mut self, now: Time, theirs: &Introduction, out: &mut Outbox) {
        let mut their_list = theirs.peers.clone();
        their_list.sort();
        let lists_agree = their_list == self.ours.peers;
        let known = |peer: &&mut Peer| peer.name == theirs.name || peer.address == theirs.address;
        let peer = self.peers.iter_mut().find(known);
        let said = match peer {
            Some(peer) if lists_agree && peer.name == theirs.name && peer.address == theirs.address => {
                peer.heard = Heard::Agrees {
                    identity: theirs.identity,
                    http: theirs.http.clone(),
                    at: now,
                    of: match theirs.heard.contains(&self.ours.identity) {
                        true => Addressee::Us,
                        false => Addressee::Anyone,
                    },
                };
                if is_due(peer.answered_at, now) {
                    peer.answered_at = Some(now);
                    self.introduce(now, &theirs.address, out);
                }
                return;
            }
            Some(peer) => {
                peer.heard = Heard::Differs;
                &mut peer.said
            }
            None => {
                // The peer lists this node, which does not list the peer. Without an answer the peer would
                // wait as if this node were down.
                if is_due(self.unlisted_peer_answered_at, now) {
                    self.unlisted_peer_answered_at = Some(now);
                    self.introduce(now, &theirs.address, out);
                }
                // One of the two asks whether the other has a cluster.
                if self.statements.is_awaited(&theirs.address) || !lists(theirs, &self.ours) {
                    return;
                }
                &mut self.unlisted_peer_said
            }
        };
        mark("peer lists differ");
        let log_event = LogEvent::PeerListsDiffer {
            peer: theirs.name.clone(),
            ours: self.ours.peers.clone(),
            theirs: theirs.peers.clone(),
        };
        say(now, said, log_event, out);
    }

    fn say_that_nobody_answers(&mut self, now: Time, out: &mut Outbox) {
        if let (Some(at), None) = (&self.joining.at, &self.joining.heard)
            && now >= self.patient_until
            && self.rejoining.loss.is_none()
        {
            let log_event = LogEvent::NoAnswerToJoin { at: at.clone() };
            say(now, &mut self.waiting_said, log_event, out);
        }
    }

    fn say_who_is_missing(&mut self, now: Time, out: &mut Outbox) {
        let peers = self.missing(now);
        if now >= self.patient_until && !peers.is_empty() && self.rejoining.cause().is_none() {
            say(now, &mut self.waiting_said, LogEvent::WaitingFor { peers }, out);
        }
    }

    /// Sends this node's introduction. It names the identities of the peers only if a cluster may be founded.
    fn introduce(&self, now: Time, to: &Address, out: &mut Outbox) {
        self.report_version(to, out);
        let agrees = self.objection(now).is_none();
        let heard = self
            .peers
            .iter()
            .filter(|_| agrees)
            .filter_map(Peer::identity)
            .collect();
        let ours = Introduction {
            heard,
            ..self.ours.clone()
        };
        out.push(Output::Send {
            to: to.clone(),
            message: PeerMessage::Introduce(ours),
        });
    }

    /// Listed peers that did not answer recently, or whose answer does not name this node.
    fn missing(&self, now: Time) -> Vec<(NodeName, Address)> {
        let is_missing = |peer: &&Peer| match peer.heard {
            Heard::Nothing => true,
            Heard::Agrees { at, of, .. } => now.since(at) > FRESHNESS || of == Addressee::Anyone,
            Heard::Differs | Heard::Restored | Heard::Formed { .. } => false,
        };
        let missing = self.peers.iter().filter(is_missing);
        missing
            .map(|peer| (peer.name.clone(), peer.address.clone()))
            .collect()
    }

    /// Returns all members if every listed peer agrees and this node has the smallest name.
    fn agreed_members(&self, now: Time) -> Option<Vec<Member>> {
        let is_to_join = self.joining.at.is_some() || self.joining.heard.is_some();
        if is_to_join || self.peers.iter().any(|peer| peer.name < self.ours.name) {
            return None;
        }
        let agreed: Vec<_> = self.peers.iter().filter_map(|peer| peer.agreed(now)).collect();
        let is_enough = agreed.len() == self.peers.len();
        planted!("forming_without_every_peer" => let is_enough = agreed.len() * 2 >= self.peers.len());
        let mut members = agreed;
        members.push(Member {
            name: self.ours.name.clone(),
            identity: self.ours.identity,
            address: self.ours.address.clone(),
            http: self.ours.http.clone(),
            voter: true,
        });
        (is_enough && has_distinct_identities(&members)).then_some(members)
    }
}

impl Peer {
    fn new(name: &NodeName, address: &Address) -> Peer {
        Peer {
            name: name.clone(),
            address: address.clone(),
            heard: Heard::Nothing,
            answered_at: None,
            said: Repeated::default(),
        }
    }

    /// Identity of the peer, if it agreed.
    fn identity(&self) -> Option<NodeId> {
        match &self.heard {
            Heard::Agrees { identity, .. } => Some(*identity),
            Heard::Nothing | Heard::Differs | Heard::Restored | Heard::Formed { .. } => None,
        }
    }

    /// The peer as a member, if it agreed recently and named this node.
    fn agreed(&self, now: Time) -> Option<Member> {
        match &self.heard {
            Heard::Agrees {
                identity,
                http,
                at,
                of: Addressee::Us,
            } if now.since(*at) <= FRESHNESS => Some(Member {
                name: self.name.clone(),
                identity: *identity,
                address: self.address.clone(),
                http: http.clone(),
                voter: true,
            }),
            Heard::Nothing
            | Heard::Agrees { .. }
            | Heard::Differs
            | Heard::Restored
            | Heard::Formed { .. } => None,
        }
    }
}

/// Returns whether an introduction may be answered again.
fn is_due(answered_at: Option<Time>, now: Time) -> bool {
    answered_at.is_none_or(|at| now.since(at) >= ANSWER_INTERVAL)
}

/// Returns whether all identities differ. Two nodes on copies of one data directory do not count as two.
fn has_distinct_identities(members: &[Member]) -> bool {
    let mut identities: Vec<_> = members.iter().map(|member| member.identity).collect();
    identities.sort_unstable();
    identities.windows(2).all(|pair| pair[0] != pair[1])
}

fn say(now: Time, said: &mut Repeated, log_event: LogEvent, out: &mut Outbox) {
    if said.is_due(now, &log_event) {
        out.log_event(log_event);
    }
}
