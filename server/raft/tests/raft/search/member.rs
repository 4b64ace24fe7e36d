//! One real [`Raft`] with its disk. Both searches drive it only through [`Member::step`], which also checks the
//! promises that a single node makes.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_raft::{
    ChangeChecks, Config, Configuration, EntryId, Envelope, Index, Message, NodeId, Raft, ReadId,
    ReadOutcome, RoleName, SendSnapshot, SnapshotOffer, Term, Time, Transition, Verdict,
};

use crate::harness::script::describe_message;
use crate::harness::{Durable, Node, Snapshot, change, command};

/// Anything that travels between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Packet {
    Message(Envelope),
    Snapshot {
        to: NodeId,
        offer: SnapshotOffer,
        snapshot: Snapshot,
    },
}

impl Packet {
    /// Sender and receiver.
    pub(super) fn link(&self) -> (usize, usize) {
        match self {
            Packet::Message(envelope) => (slot(envelope.from), slot(envelope.to)),
            Packet::Snapshot { to, offer, .. } => (slot(offer.from), slot(*to)),
        }
    }

    pub(super) fn term(&self) -> Term {
        match self {
            Packet::Message(envelope) => envelope.term,
            Packet::Snapshot { offer, .. } => offer.term,
        }
    }

    pub(super) fn message(&self) -> Option<&Message> {
        match self {
            Packet::Message(envelope) => Some(&envelope.message),
            Packet::Snapshot { .. } => None,
        }
    }
}

/// The searches number their nodes from 0.
pub(super) fn node_id(slot: usize) -> NodeId {
    NodeId(slot as u64)
}

pub(super) fn slot(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a small number")
}

/// The first configuration: the first nodes vote, and the next ones learn.
pub(super) fn founders(voters: usize, learners: usize) -> Configuration {
    Configuration {
        learners: (voters..voters + learners).map(node_id).collect(),
        ..Configuration::of_voters((0..voters).map(node_id))
    }
}

/// Anything that can happen to a node. The core may refuse requests, and the searches accept that.
#[derive(Clone, Debug)]
pub(super) enum Input {
    Receive(Rc<Packet>),
    Tick,
    Overslept(Duration),
    Read(ReadId),
    Write,
    Change(Configuration, ChangeChecks),
    Transfer(NodeId),
    /// Cuts the log, except for this number of applied entries.
    Compact(u64),
    /// The oldest write becomes durable.
    Sync,
    /// The oldest read of the log ends.
    Fetch,
    /// The oldest transfer of a snapshot ends. Its report need not be true.
    EndTransfer {
        has_succeeded: bool,
    },
    /// A power failure. `kept` unfinished writes survive, and the first `torn` entries of the next one.
    Restart {
        seed: u64,
        kept: usize,
        torn: Option<usize>,
    },
    ConnectionReset(NodeId),
    MemberAppeared,
    CampaignFirst,
    ClockJumped,
    ExpediteCommit,
    WriteCommit,
    ReleaseEntries,
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Input::Receive(packet) = self else {
            return write!(f, "{self:?}");
        };
        write!(f, "gets from n{} ", packet.link().0)?;
        match &**packet {
            Packet::Snapshot { offer, .. } => write!(f, "in term {}: snapshot {}", offer.term, offer.last),
            Packet::Message(Envelope { term, message, .. }) => {
                write!(f, "in term {term}: {}", describe_message(message))
            }
        }
    }
}

/// Everything that a step shows to the outside.
#[derive(Clone, Debug, Default)]
pub(super) struct Output {
    pub(super) sent: Vec<Rc<Packet>>,
    /// The last committed entry, if it is a new one for this process.
    pub(super) commit: Option<EntryId>,
    pub(super) applied: Vec<(EntryId, Bytes)>,
    /// A read that the node has accepted.
    pub(super) asked: Option<ReadId>,
    pub(super) reads: Vec<ReadOutcome>,
    /// Whether the node has written a configuration.
    pub(super) is_reconfigured: bool,
    /// The term that the node has won, and its log from the base on.
    pub(super) elected: Option<(Term, Vec<EntryId>)>,
}

pub(super) struct Member {
    node: Node,
    config: Config,
    /// Whether writes, fetches and transfers wait for their own inputs. Otherwise they end within the step.
    pub(super) is_slow: bool,
    /// Whether the node answers the leader of an earlier term like raftkv 0.4.
    pub(super) is_older: bool,
    transfers: VecDeque<(SendSnapshot, EntryId)>,
    /// Number of applied entries that were reported since the start of the process.
    reported: usize,
}

impl Member {
    pub(super) fn new(
        slot: usize,
        founders: &Configuration,
        config: &Config,
        seed: u64,
        now: Time,
    ) -> Member {
        let disk = Durable::bootstrapped(founders.clone());
        Member {
            node: Node::start(node_id(slot).0, config, disk, seed, now),
            config: config.clone(),
            is_slow: false,
            is_older: false,
            transfers: VecDeque::new(),
            reported: 0,
        }
    }

    /// A second process on a copy of this node's disk.
    pub(super) fn copy(&self, seed: u64, now: Time) -> Member {
        self.on_disk(self.disk().clone(), seed, now)
    }

    /// A second process of this node on another disk.
    pub(super) fn on_disk(&self, disk: Durable, seed: u64, now: Time) -> Member {
        Member {
            node: Node::start(self.raft().id().0, &self.config, disk, seed, now),
            config: self.config.clone(),
            is_slow: false,
            is_older: false,
            transfers: VecDeque::new(),
            reported: 0,
        }
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.node.raft
    }

    pub(super) fn disk(&self) -> &Durable {
        &self.node.disk
    }

    pub(super) fn leads(&self) -> bool {
        self.raft().role() == RoleName::Leader
    }

    pub(super) fn unfinished_writes(&self) -> usize {
        self.node.queued.len() + self.node.installs.len()
    }

    pub(super) fn applied(&self) -> Index {
        self.node
            .applied
            .last()
            .map_or(Index::FIRST, |entry| entry.id.index)
    }

    /// All that decides the future of this node, as text.
    pub(super) fn state(&self) -> String {
        let Node {
            raft,
            disk,
            queued,
            installs,
            fetches,
            ..
        } = &self.node;
        format!("{:?}", (raft, disk, queued, installs, fetches, &self.transfers))
    }

    /// The log as it will be when all writes are done.
    pub(super) fn log(&self) -> Cow<'_, Durable> {
        let mut log = Cow::Borrowed(&self.node.disk);
        let install = self.node.installs.back();
        if let Some((install, snapshot)) = install {
            log.to_mut().install(install, snapshot.clone());
        }
        for write in &self.node.queued {
            if install.is_none_or(|(install, _)| install.number < write.number) {
                log.to_mut().write(write.clone());
            }
        }
        log
    }

    /// Handles one input, and carries out all that follows from it.
    ///
    /// # Panics
    /// When the node breaks a promise, or an assertion of its own.
    pub(super) fn step(&mut self, now: Time, input: Input) -> Output {
        let mut out = Output::default();
        let is_restart = matches!(input, Input::Restart { .. });
        let before = Before::of(self);
        self.handle(now, input, &mut out);
        self.collect(now, &mut out);
        while !self.is_slow
            && let Some(work) = self.next_work()
        {
            self.handle(now, work, &mut out);
            self.collect(now, &mut out);
        }
        self.check_vote(&before);
        if !is_restart {
            self.check_progress(&before);
        }
        if self.raft().commit() > before.commit {
            out.commit = self.log().id_at(self.raft().commit());
        }
        out
    }

    fn next_work(&self) -> Option<Input> {
        if self.unfinished_writes() > 0 {
            Some(Input::Sync)
        } else if !self.node.fetches.is_empty() {
            Some(Input::Fetch)
        } else {
            // The leader then repeats the snapshot until it is acknowledged.
            (!self.transfers.is_empty()).then_some(Input::EndTransfer { has_succeeded: false })
        }
    }

    fn handle(&mut self, now: Time, input: Input, out: &mut Output) {
        let raft = &mut self.node.raft;
        match input {
            Input::Receive(packet) => self.receive(now, Rc::unwrap_or_clone(packet), out),
            Input::Tick => raft.tick(now),
            Input::Overslept(by) => raft.overslept(by),
            Input::Read(id) => out.asked = raft.read(now, id).ok().map(|()| id),
            // The payload tells apart the entries of two nodes that use the same id.
            Input::Write => _ = raft.propose(now, vec![command(&raft.id().0.to_string())]),
            Input::Change(wanted, checks) => _ = raft.propose_change(now, change(wanted, checks)),
            Input::Transfer(target) => _ = raft.transfer(now, target),
            Input::Compact(keep) => self.node.compact(keep),
            Input::Sync => _ = self.node.persist_one(now),
            Input::Fetch => _ = self.node.fetch_one(now),
            Input::EndTransfer { has_succeeded } => match self.transfers.pop_front() {
                Some((asked, last)) if has_succeeded => raft.snapshot_sent(now, asked, last),
                Some((asked, _)) => raft.snapshot_failed(now, asked),
                None => {}
            },
            Input::Restart { seed, kept, torn } => self.restart(now, seed, kept, torn),
            Input::ConnectionReset(peer) => raft.peer_reset(now, peer),
            Input::MemberAppeared => raft.member_appeared(now),
            Input::CampaignFirst => raft.campaign_first(now),
            Input::ClockJumped => raft.clock_jumped(),
            Input::ExpediteCommit => raft.expedite_commit_notice(),
            Input::WriteCommit => raft.write_commit(),
            Input::ReleaseEntries => raft.release_entries(),
        }
    }

    fn receive(&mut self, now: Time, packet: Packet, out: &mut Output) {
        match packet {
            Packet::Snapshot { offer, snapshot, .. } => _ = self.node.receive(now, offer, snapshot),
            Packet::Message(envelope) => match self.answer_of_an_older_release(&envelope) {
                Some(answer) => out.sent.push(Rc::new(Packet::Message(answer))),
                None => self.node.raft.step(now, envelope),
            },
        }
    }

    /// Up to 0.4, the answer to the leader of an earlier term repeats parts of its question.
    fn answer_of_an_older_release(&self, question: &Envelope) -> Option<Envelope> {
        let raft = self.raft();
        if !self.is_older || question.term >= raft.term() || !raft.is_term_durable() {
            return None;
        }
        let message = match question.message {
            Message::Heartbeat { session, round, .. } => Message::HeartbeatReply { session, round },
            Message::Append { session, prev, .. } => Message::AppendRefused {
                session,
                refused: prev.index,
                hint: raft.base(),
            },
            _ => return None,
        };
        Some(Envelope {
            from: question.to,
            to: question.from,
            term: raft.term(),
            message,
        })
    }

    fn restart(&mut self, now: Time, seed: u64, kept: usize, torn: Option<usize>) {
        for _ in 0..kept {
            self.node.persist_one(now);
        }
        // An install is never torn.
        if let (Some(entries), true) = (torn, self.node.installs.is_empty())
            && let Some(mut write) = self.node.queued.pop_front()
        {
            write.entries.truncate(entries);
            self.node.disk.write(write);
        }
        self.node = Node::start(self.raft().id().0, &self.config, self.disk().clone(), seed, now);
        self.transfers.clear();
        self.reported = 0;
    }

    fn collect(&mut self, now: Time, out: &mut Output) {
        let (writes, queued) = (self.unfinished_writes(), self.node.queued.len());
        for envelope in self.node.drain(now) {
            self.check_durable(&envelope);
            out.sent.push(Rc::new(Packet::Message(envelope)));
        }
        if self.unfinished_writes() > writes {
            self.check_configuration();
            let mut entries = self.node.queued.range(queued..).flat_map(|write| &write.entries);
            if entries.any(|entry| entry.configuration.is_some()) {
                out.is_reconfigured = true;
                self.check_one_change();
            }
        }
        for asked in std::mem::take(&mut self.node.wanted) {
            out.sent.push(Rc::new(self.send_snapshot(asked)));
        }
        out.reads.append(&mut self.node.reads);
        let applied = &self.node.applied[self.reported..];
        out.applied
            .extend(applied.iter().map(|entry| (entry.id, entry.payload.clone())));
        self.reported = self.node.applied.len();
        for transition in std::mem::take(&mut self.node.transitions) {
            if let Transition::Elected { term, .. } = transition {
                out.elected = Some((term, self.log().ids().collect()));
            }
        }
    }

    fn send_snapshot(&mut self, asked: SendSnapshot) -> Packet {
        let snapshot = self.log().snapshot_of(&self.node.applied);
        self.transfers.push_back((asked, snapshot.last));
        let offer = SnapshotOffer {
            from: self.raft().id(),
            term: asked.term,
            session: asked.session,
            last: snapshot.last,
        };
        Packet::Snapshot {
            to: asked.to,
            offer,
            snapshot,
        }
    }

    /// I11: a power failure takes back nothing that a message has promised.
    fn check_durable(&self, envelope: &Envelope) {
        let stored = self.disk().hard_state;
        let has_voted_for = |node| (stored.term, stored.vote) == (envelope.term, Some(node));
        let is_durable = match envelope.message {
            Message::HeartbeatReply { .. } | Message::ReadIndexRequest { .. } => true,
            Message::VoteRequest { .. } => has_voted_for(envelope.from),
            Message::VoteReply {
                verdict: Verdict::Granted,
            } => has_voted_for(envelope.to),
            Message::AppendAccepted { matched, .. } => {
                stored.term == envelope.term && matched <= self.disk().last().index
            }
            _ => stored.term == envelope.term,
        };
        assert!(is_durable, "I11: {envelope:?} leaves before it is durable");
    }

    /// R56: the configuration in effect is the last one in the log.
    fn check_configuration(&self) {
        let log = self.log();
        let mut later = log.entries.iter().rev();
        let latest = later.find_map(|entry| entry.configuration.as_deref());
        let latest = latest.unwrap_or(&log.snapshot.configuration);
        assert_eq!(
            self.raft().configuration(),
            latest,
            "R56: not the log's configuration"
        );
    }

    /// I14: a leader appends a configuration only after the commit of the one before it.
    fn check_one_change(&self) {
        let log = self.log();
        let configurations = log.entries.iter().filter(|entry| entry.configuration.is_some());
        let open = configurations.filter(|entry| entry.id.index > self.raft().commit());
        assert!(!self.leads() || open.count() <= 1, "I14: two changes at a time");
    }

    /// I2: a stored vote stays until the term rises.
    fn check_vote(&self, before: &Before) {
        let stored = self.disk().hard_state;
        let (term, vote) = before.stored_vote;
        assert!(
            stored.term > term || (stored.term == term && vote.is_none_or(|vote| stored.vote == Some(vote))),
            "I2: {stored:?} follows the vote for {vote:?} in term {term}"
        );
    }

    /// I8, R23: term, commit index and matches never fall. A match can only be withdrawn as a whole (R99).
    fn check_progress(&self, before: &Before) {
        let raft = self.raft();
        assert!(raft.term() >= before.term, "I8: the term falls");
        assert!(raft.commit() >= before.commit, "I8: the commit index falls");
        for peer in raft.peer_progress().filter(|_| raft.term() == before.term) {
            let matched = before.matches.get(&peer.peer).copied();
            assert!(
                peer.matched >= matched || peer.matched.is_none(),
                "R23: {peer:?} follows the match {matched:?}"
            );
        }
    }
}

/// The values of a node that a step must not take back.
struct Before {
    term: Term,
    commit: Index,
    stored_vote: (Term, Option<NodeId>),
    matches: BTreeMap<NodeId, Index>,
}

impl Before {
    fn of(member: &Member) -> Before {
        let (raft, stored) = (member.raft(), member.disk().hard_state);
        let peers = raft.peer_progress();
        Before {
            term: raft.term(),
            commit: raft.commit(),
            stored_vote: (stored.term, stored.vote),
            matches: peers
                .filter_map(|peer| Some((peer.peer, peer.matched?)))
                .collect(),
        }
    }
}
