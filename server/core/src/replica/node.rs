//! The node: its phases, and acceptance of requests.

mod links;
mod repairing;

use raftkv_protocol::{
    Answer, ClusterVersion, ErrorCode, Failure, Header, MemberId, MemberList, MembershipMessage, NodeId,
    NodeInfo, PeerMessage, RaftBody, Repair, Request, Response, Revision, RoleName, ScrubCommand, Status,
    Urls,
};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, RestoreError, Time};

use super::formed::Formed;
use super::forming::bootstrap::Bootstrapped;
use super::forming::bootstrapping::Bootstrapping;
use super::forming::rejoin::{DataLoss, Progress};
use super::peers::{ignored_flags, not_named};
use super::repair::state_repair::DAMAGED;
use super::shared::members::may_grow;
use super::shared::outbox::{Outbox, Ticket};
use super::shared::warnings::Reported;
use super::{
    Effect, Event, HistoryDefaults, LogEvent, MemoryDefaults, NodeConfig, Origin, Quarantine, Restored,
    ScrubStatus, Warning,
};
use crate::membership::FIRST_EPOCH;
use crate::store::{Store, StoreNumber};

/// Error message for requests and watches during a graceful shutdown.
const SHUTTING_DOWN: &str = "this node is shutting down; use another node";

/// A node of raftkv, with or without a cluster.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    rng: fastrand::Rng,
    phase: Phase,
    admission: Admission,
    /// See [`Event::WallClock`].
    wall_origin_us: Option<u64>,
    /// See [`Node::advertise`].
    urls: Urls,
    history_defaults: HistoryDefaults,
    memory_defaults: MemoryDefaults,
    /// See [`Node::warn`].
    reported: Reported,
    /// See [`Node::set_repair`].
    may_repair: bool,
    /// The repair of a node that has lost its log and was admitted again.
    rejoin: Option<Progress>,
    out: Outbox,
}

#[derive(Debug)]
enum Phase {
    Bootstrapping(Box<Bootstrapping>),
    /// The log with the bootstrap entry is being created; the node sends nothing until that is durable.
    Creating {
        bootstrapped: Box<Bootstrapped>,
        author: Author,
    },
    Formed(Box<Formed>),
}

/// Author of the bootstrap entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Author {
    /// This node, which then sends the entry to the other members.
    Itself,
    Another,
}

/// A request that no part of the node has taken yet.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) ticket: Ticket,
    pub(super) request: Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Open,
    /// Requests are refused because of a graceful shutdown.
    ShuttingDown,
}

impl Node {
    /// Creates a node. `restored` is `None` if there is no log yet. `seed` drives all randomness of the node,
    /// including the id of a new cluster, so the server passes a random one.
    ///
    /// # Errors
    /// When the restored state is inconsistent or the settings are invalid: the node must not start.
    pub fn new(
        config: NodeConfig,
        restored: Option<Restored>,
        seed: u64,
        now: Time,
    ) -> Result<Node, RestoreError> {
        config.raft.validate()?;
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut out = Outbox::default();
        let phase = match restored {
            None => Phase::Bootstrapping(Box::new(Bootstrapping::new(
                config.introduction.clone(),
                config.join.clone(),
                now,
            ))),
            Some(restored) => {
                let formed = Formed::new(config.clone(), restored, rng.u64(..), now)?;
                let stored = formed.core.members.current();
                let may_grow = may_grow(formed.core.members.bootstrap_payload().as_ref());
                let log_events = [
                    ignored_flags(&config.introduction, stored).filter(|_| !may_grow),
                    not_named(&config.introduction, stored),
                    config
                        .join
                        .clone()
                        .filter(|_| formed.core.is_bootstrapped_alone())
                        .map(|at| LogEvent::JoinIgnored { at }),
                ];
                // Logged again, because the log of this process does not contain the message of the process
                // that found it.
                let quarantined = formed.core.quarantine.as_ref().map(|quarantine| {
                    mark("quarantined replica started");
                    LogEvent::Quarantined {
                        explanation: quarantine.report(),
                    }
                });
                log_events
                    .into_iter()
                    .chain([quarantined])
                    .flatten()
                    .for_each(|log_event| out.log_event(log_event));
                Phase::Formed(Box::new(formed))
            }
        };
        Ok(Node {
            config,
            rng,
            phase,
            admission: Admission::Open,
            wall_origin_us: None,
            urls: Urls::default(),
            history_defaults: HistoryDefaults::default(),
            memory_defaults: MemoryDefaults::default(),
            reported: Reported::default(),
            may_repair: true,
            rejoin: None,
            out,
        })
    }

    /// Tells the node which limits of history are defaults, and can give way to clients that compact it.
    pub fn set_history_defaults(&mut self, defaults: HistoryDefaults) {
        self.history_defaults = defaults;
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.history_defaults = defaults;
        }
    }

    /// Tells the node which budgets of memory are defaults, and can shrink for large values and while it is idle.
    pub fn set_memory_defaults(&mut self, defaults: MemoryDefaults) {
        self.memory_defaults = defaults;
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.set_memory_defaults(defaults);
        }
    }

    /// Tells the node whether it repairs itself, which is the default. It must precede all events and polls.
    pub fn set_repair(&mut self, may_repair: bool) {
        self.may_repair = may_repair;
        if let Phase::Bootstrapping(bootstrapping) = &mut self.phase {
            bootstrapping.rejoining.is_off = !may_repair;
        }
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.may_repair = may_repair;
        }
    }

    /// See [`Node::set_repair`].
    #[must_use]
    pub fn may_repair(&self) -> bool {
        self.may_repair
    }

    /// The latest repair of each kind.
    #[must_use]
    pub fn repairs(&self) -> Vec<Repair> {
        let of_history = self.formed().and_then(|formed| formed.giving_up.repair());
        let of_state = self.formed().and_then(Formed::state_repair);
        of_history
            .into_iter()
            .chain(of_state)
            .chain(self.rejoin_repair())
            .collect()
    }

    fn rejoin_repair(&self) -> Option<Repair> {
        match &self.phase {
            Phase::Bootstrapping(bootstrapping) => bootstrapping.repair(),
            Phase::Creating { .. } | Phase::Formed(_) => self.rejoin.as_ref().map(Progress::repair),
        }
    }

    /// Tells a node without a log that it has had one, which is damaged. It must precede all events and polls.
    pub fn set_loss(&mut self, loss: DataLoss) {
        if let Phase::Bootstrapping(bootstrapping) = &mut self.phase {
            bootstrapping.set_loss(loss);
        }
    }

    /// Tells the node which restore or recovery has created its data directory. It must precede all events and
    /// polls.
    pub fn set_origin(&mut self, now: Time, origin: Origin) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.set_origin(now, origin);
        }
    }

    /// Returns whether the node cannot continue with its data directory. The driver then stops it, and starts it again:
    /// - with an empty directory, if it was restored and has never served, and a peer has started the cluster;
    /// - with its new identity and without its damaged files, if it was admitted; see [`Node::set_loss`];
    /// - with another identity, if it has no log and its identity has had one;
    /// - like a damaged node, if it has created an empty cluster in place of a member.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        match &self.phase {
            Phase::Bootstrapping(bootstrapping) => bootstrapping.rejoining.is_superseded(),
            Phase::Creating { .. } => false,
            Phase::Formed(formed) => formed.is_superseded(),
        }
    }

    /// Returns whether a member has reported the removal of this node, which is final. The driver then sends the
    /// clients elsewhere.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.formed()
            .is_some_and(|formed| formed.core.presences.is_removed())
    }

    /// Adds a warning of the driver to [`Node::warnings`] until this time, in place of an earlier one of its kind.
    pub fn warn(&mut self, warning: Warning, until: Time) {
        self.reported.add(warning, until);
    }

    /// Dangers to the data. The answer to [`Request::NodeInfo`] contains their texts.
    #[must_use]
    pub fn warnings(&self, now: Time) -> Vec<Warning> {
        let own = self.formed().into_iter().flat_map(|formed| formed.warnings(now));
        own.chain(self.reported.current(now)).collect()
    }

    /// Tells the node whether a watch needs previous records; see [`Store::keep_replaced`].
    pub fn keep_replaced(&mut self, is_wanted: bool) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.store.keep_replaced(is_wanted);
        }
    }

    /// Sets the URLs that the member list shows for this node from cluster version 2 on. Peer URLs count only if
    /// they contain the node's address, and none were set by a reservation or an update.
    pub fn advertise(&mut self, urls: Urls) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.urls = urls.clone();
        }
        self.urls = urls;
    }

    /// Handles an event. The resulting effects are returned by the next [`Node::poll`].
    pub fn handle(&mut self, now: Time, event: Event) {
        if let Some(rejoin) = &mut self.rejoin {
            rejoin.count(&event);
        }
        match event {
            Event::Request {
                token,
                request,
                hop,
                deadline,
            } => {
                let ticket = self.out.issue(token, hop, deadline);
                self.request(now, Asked { ticket, request });
            }
            Event::Shutdown => {
                self.admission = Admission::ShuttingDown;
                let failure = Failure::new(ErrorCode::NotServing, SHUTTING_DOWN);
                self.out.push(Effect::EndWatches(failure));
            }
            Event::LogCreated => self.log_created(now),
            Event::WallClock { origin_us } => {
                self.wall_origin_us = Some(origin_us);
                if let Phase::Formed(formed) = &mut self.phase {
                    formed.core.clock.set_wall_origin(origin_us);
                }
            }
            // If two nodes were stopping at the same time, they would transfer leadership back and forth
            // forever.
            Event::Peer(PeerMessage::Raft(message))
                if self.admission == Admission::ShuttingDown && message.body == RaftBody::TimeoutNow => {}
            event => match &mut self.phase {
                Phase::Bootstrapping(_) => self.handle_unformed(now, event),
                // Nothing is guaranteed before the log is durable, and peers repeat what matters.
                Phase::Creating { .. } => mark("event ignored while the log is created"),
                Phase::Formed(formed) => formed.handle(now, event, &mut self.out),
            },
        }
    }

    /// Names the client of a request for a page, in the batch of that request and before its event. Clients share
    /// the read threads.
    pub fn name_reader(&mut self, token: super::Token, client: crate::client::ClientKey) {
        self.out.readers.insert(token, client);
    }

    /// Lets a linearizable or stale [`Request::Get`] read further keys, in the batch of that request and before its
    /// event. The answer may then be an [`Answer::Range`]: it covers the first `count` of all keys, at least one, and
    /// has the records of those that exist, in the same order.
    pub fn name_further_keys(&mut self, token: super::Token, keys: Box<[bytes::Bytes]>) {
        self.out.further_keys.insert(token, keys);
    }

    /// The applied state, after a poll, if a watch can begin there without asking the leader. That state may lag, but
    /// contains everything that this node has shown to a client, and its users are known.
    #[must_use]
    pub fn local_watch_start(&self) -> Option<Header> {
        let formed = self.formed().filter(|_| self.admission == Admission::Open)?;
        formed.local_watch_start(&self.out)
    }

    /// Appends one batch of effects to `effects`, for everything that was handled since the last poll.
    pub fn poll(&mut self, now: Time, effects: &mut Vec<Effect>) {
        match &mut self.phase {
            Phase::Bootstrapping(bootstrapping) => {
                if let Some(bootstrapped) = bootstrapping.poll(now, &mut self.rng, &mut self.out) {
                    mark("cluster founded");
                    self.create_log(bootstrapped, Author::Itself);
                }
            }
            Phase::Creating { .. } => {}
            Phase::Formed(formed) => {
                let is_stopping = self.admission == Admission::ShuttingDown;
                if is_stopping && formed.core.could_hand_over() {
                    formed.hand_over(now);
                }
                let released = formed.poll(now, is_stopping, &mut self.out);
                if let Some(rejoin) = &mut self.rejoin {
                    rejoin.follow(formed, now);
                }
                if !released.is_empty() {
                    released.into_iter().for_each(|asked| self.request(now, asked));
                    return self.poll(now, effects);
                }
            }
        }
        self.out.drain_into(effects);
    }

    /// Latest time at which [`Node::poll`] must be called again. It must also be called after each
    /// [`Node::handle`].
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        if !self.out.is_empty() {
            return Time(0);
        }
        match &self.phase {
            Phase::Bootstrapping(bootstrapping) => bootstrapping.next_deadline(),
            Phase::Creating { .. } => Time::NEVER,
            Phase::Formed(formed) => formed.next_deadline(),
        }
    }

    /// Identity of the node's data directory.
    #[must_use]
    pub fn identity(&self) -> NodeId {
        self.config.introduction.identity
    }

    /// Public id of the node. Before its admission this is its identity.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        let known = self.formed().and_then(|formed| formed.core.member_id());
        known.unwrap_or_else(|| self.identity().into())
    }

    /// The committed members and reservations.
    #[must_use]
    pub fn member_list(&self) -> MemberList {
        self.formed()
            .map(|formed| formed.core.member_list())
            .unwrap_or_default()
    }

    /// The consensus core, if the node belongs to a cluster; for status and the simulator's observer.
    #[must_use]
    pub fn raft(&self) -> Option<&raft::Raft> {
        self.formed().map(|formed| &formed.core.raft)
    }

    /// Makes the state deviate from the log, like a defect of memory or program. Only for tests.
    #[cfg(any(test, feature = "simulation"))]
    pub fn corrupt_state(&mut self) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.core.store.corrupt();
        }
    }

    /// The store, if the node belongs to a cluster.
    #[must_use]
    pub fn store(&self) -> Option<&Store> {
        self.formed().map(|formed| &formed.core.store)
    }

    /// Progress of the scrub, if the node belongs to a cluster.
    #[must_use]
    pub fn scrub(&self) -> Option<ScrubStatus> {
        self.formed().map(|formed| formed.scrub_progress())
    }

    /// Finding that made this replica stop serving, if it has diverged.
    #[must_use]
    pub fn quarantine(&self) -> Option<&Quarantine> {
        self.formed().and_then(|formed| formed.core.quarantine.as_ref())
    }

    /// Number of the store that [`Node::store`] returns. It changes as soon as a snapshot is received
    /// completely.
    #[must_use]
    pub fn store_number(&self) -> Option<StoreNumber> {
        self.formed().map(|formed| formed.core.store_number)
    }

    /// Returns whether the node has caught up with a leader since its start and its last snapshot.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.formed()
            .is_some_and(|formed| formed.starting.has_caught_up())
    }

    /// Returns whether the applied users may decide about local reads.
    #[must_use]
    pub fn knows_users(&self, now: Time) -> bool {
        self.formed()
            .is_some_and(|formed| formed.starting.knows_users(&formed.core, now))
    }

    /// Latest time for which it is proven that the store contains everything acknowledged before.
    #[must_use]
    pub fn fresh_as_of(&self) -> Option<Time> {
        self.formed()?.core.fresh_as_of
    }

    /// Number of pending requests.
    pub(super) fn waiting_requests(&self) -> usize {
        self.out.waiting()
    }

    /// Returns whether the graceful shutdown has started and all pending requests are answered.
    #[must_use]
    pub fn is_shut_down(&self) -> bool {
        self.admission == Admission::ShuttingDown && self.out.waiting() == 0
    }

    /// Returns whether leadership is being transferred because of a graceful shutdown. It is worth a short
    /// wait.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.admission == Admission::ShuttingDown
            && self.formed().is_some_and(|formed| formed.core.could_hand_over())
    }

    /// Role, leader, indices, members, and readiness.
    #[must_use]
    pub fn status(&self, now: Time) -> Status {
        match &self.phase {
            Phase::Formed(formed) => formed.status(now),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => Status {
                name: self.config.introduction.name.clone(),
                role: RoleName::Learner,
                leader: None,
                term: 0,
                commit_index: 0,
                applied_index: 0,
                revision: Revision(1),
                cluster: None,
                version: self.config.version.clone(),
                members: Vec::new(),
                ready: false,
                not_ready_because: Some(self.unformed_explanation(now)),
            },
        }
    }

    /// The cluster version, the highest one of this build, and the repairs.
    #[must_use]
    pub fn info(&self) -> NodeInfo {
        let mut info = self
            .formed()
            .map_or(NodeInfo::new(None, ClusterVersion::HIGHEST), |formed| {
                formed.core.info()
            });
        info.repairs = self.repairs();
        info
    }

    pub(super) fn formed(&self) -> Option<&Formed> {
        match &self.phase {
            Phase::Formed(formed) => Some(formed),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => None,
        }
    }

    pub(super) fn formed_with_outbox(&mut self) -> Option<(&mut Formed, &mut Outbox)> {
        match &mut self.phase {
            Phase::Formed(formed) => Some((formed, &mut self.out)),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => None,
        }
    }

    fn unformed_explanation(&self, now: Time) -> String {
        match &self.phase {
            Phase::Bootstrapping(bootstrapping) => bootstrapping.explanation(now),
            Phase::Creating { .. } | Phase::Formed(_) => "the cluster is being formed, retry".to_owned(),
        }
    }

    /// Handles a request of any protocol.
    fn request(&mut self, now: Time, mut asked: Asked) {
        asked.ticket.start_leader_wait(now, self.config.leader_wait);
        let must_wait = |formed: &Formed| formed.starting.must_wait(&formed.core, now, &asked);
        if self.formed().is_some_and(must_wait) {
            return self.hold(now, asked);
        }
        if matches!(asked.request, Request::Status) {
            let outcome = Ok(Answer::Status(Box::new(self.status(now))));
            self.answer(asked.ticket, outcome);
            return;
        }
        if matches!(asked.request, Request::NodeInfo) {
            let mut info = self.info();
            info.warnings
                .extend(self.warnings(now).into_iter().map(|warning| warning.text));
            return self.answer(asked.ticket, Ok(Answer::NodeInfo(info)));
        }
        if matches!(&asked.request, Request::Roster(roster) if !roster.is_change()) {
            return self.answer(asked.ticket, Ok(Answer::Roster(Ok(self.member_list()).into())));
        }
        // A diverged replica answers this request too.
        if let (Request::Scrub(ScrubCommand::Status), Some(formed)) = (&asked.request, self.formed()) {
            let reported = formed.scrub_status(now);
            return self.out.answer(asked.ticket, reported);
        }
        if let Some(failure) = self.refusal(now, asked.ticket.deadline) {
            self.answer(asked.ticket, Err(failure));
            return;
        }
        match &mut self.phase {
            Phase::Formed(formed) => formed.take_request(now, asked, &mut self.out),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => {
                unreachable!("an unformed node refuses requests")
            }
        }
    }

    /// Lets a request wait for the start of the node, within the limits of all requests.
    fn hold(&mut self, now: Time, asked: Asked) {
        if let Some(failure) = self.refusal(now, asked.ticket.deadline) {
            self.answer(asked.ticket, Err(failure));
        } else if let Phase::Formed(formed) = &mut self.phase {
            formed.starting.hold(asked);
        }
    }

    /// Reason to refuse a request now, if there is one.
    fn refusal(&self, now: Time, deadline: Time) -> Option<Failure> {
        // The request itself has a ticket too.
        let others = self.out.waiting() - 1;
        let (code, message) = if self.admission == Admission::ShuttingDown {
            (ErrorCode::NotServing, SHUTTING_DOWN.to_owned())
        } else if self.formed().is_none() {
            (ErrorCode::NoLeader, self.unformed_explanation(now))
        } else if let Some(quarantine) = self.quarantine() {
            (ErrorCode::NoLeader, quarantine.explanation())
        } else if self.is_state_damaged() && !mutant("damaged_node_serves") {
            (ErrorCode::NotServing, DAMAGED.to_owned())
        } else if others >= self.config.max_pending_requests {
            mark("request refused: too many wait");
            let message = format!(
                "{others} requests are already pending on this node; nothing was proposed, retry later"
            );
            (ErrorCode::Overloaded, message)
        } else if deadline <= now {
            (
                ErrorCode::NoLeader,
                "the request had timed out before it arrived; nothing was proposed".to_owned(),
            )
        } else {
            return None;
        };
        let leader = self
            .formed()
            // A client would return to a damaged leader at once.
            .filter(|formed| !formed.core.is_damaged || formed.core.raft.role() != raft::RoleName::Leader)
            .and_then(|formed| formed.core.members.hint(formed.core.raft.leader()));
        Some(Failure {
            code,
            message,
            leader,
        })
    }

    /// Answers a request, in any phase.
    fn answer(&mut self, ticket: Ticket, outcome: Result<Answer, Failure>) {
        let header = self.header();
        self.out.answer(ticket, Response { header, outcome });
    }

    fn header(&self) -> Header {
        match &self.phase {
            Phase::Formed(formed) => formed.core.header(),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => Header {
                cluster: None,
                node: self.config.introduction.identity,
                term: 0,
                revision: Revision(1),
                epoch: FIRST_EPOCH,
            },
        }
    }

    fn handle_unformed(&mut self, now: Time, event: Event) {
        let Phase::Bootstrapping(bootstrapping) = &mut self.phase else {
            return;
        };
        match event {
            Event::Peer(PeerMessage::Introduce(theirs)) => bootstrapping.meet(now, &theirs, &mut self.out),
            Event::Peer(PeerMessage::Bootstrap(bootstrap)) => {
                if let Some(bootstrapped) = bootstrapping.accept(&bootstrap) {
                    self.create_log(bootstrapped, Author::Another);
                }
            }
            Event::Peer(PeerMessage::Membership(MembershipMessage::Admit(admission))) => {
                if let Some(bootstrapped) = bootstrapping.admit(&admission) {
                    mark("node let into a running cluster");
                    self.rejoin = bootstrapping.rejoining.cause().map(Progress::new);
                    self.create_log(bootstrapped, Author::Another);
                }
            }
            Event::Peer(PeerMessage::Membership(MembershipMessage::MembershipStatus(reply))) => {
                bootstrapping.membership_status(&reply)
            }
            Event::Peer(PeerMessage::Membership(MembershipMessage::Version(message))) => {
                bootstrapping.version_received(now, &message)
            }
            Event::Peer(PeerMessage::Membership(MembershipMessage::Present(presence))) => {
                bootstrapping.called(now, &presence, &mut self.out)
            }
            Event::Peer(PeerMessage::Membership(
                MembershipMessage::JoinRequest(_) | MembershipMessage::Room(_) | MembershipMessage::Urls(_),
            )) => mark("membership message to an unformed node dropped"),
            Event::Peer(PeerMessage::Raft(_)) => mark("consensus message to an unformed node dropped"),
            // Results of an earlier process of this node, or connections of peers: irrelevant before there is
            // a log.
            Event::PeerReset(_)
            | Event::Persisted(_)
            | Event::Fetched { .. }
            | Event::FetchGone(_)
            | Event::Forwarded { .. }
            | Event::LookedUp { .. }
            | Event::PageRead { .. }
            | Event::Scrubbed { .. }
            | Event::FilesChecked(_)
            | Event::Sealed { .. }
            | Event::SnapshotOpened { .. }
            | Event::PartRead { .. }
            | Event::PartTaken { .. }
            | Event::MemtableFlushed { .. }
            | Event::Tombstones { .. }
            | Event::LogCut { .. }
            | Event::FreeSpace { .. } => {}
            Event::Request { .. } | Event::LogCreated | Event::WallClock { .. } | Event::Shutdown => {
                unreachable!("handled for all phases alike")
            }
        }
    }

    fn create_log(&mut self, bootstrapped: Bootstrapped, author: Author) {
        self.out.push(Effect::CreateLog {
            membership: bootstrapped.membership.clone(),
            bootstrap: bootstrapped.entry.clone(),
            hard_state: bootstrapped.hard_state(),
        });
        self.phase = Phase::Creating {
            bootstrapped: Box::new(bootstrapped),
            author,
        };
    }

    /// Handles the end of the log's creation: the bootstrap entry is durable, so this node belongs to the
    /// cluster.
    fn log_created(&mut self, now: Time) {
        let Phase::Creating { bootstrapped, author } = &self.phase else {
            mark("log created twice");
            return;
        };
        let mut formed = Formed::new(
            self.config.clone(),
            bootstrapped.restored(),
            self.rng.u64(..),
            now,
        )
        .expect(
            "a log with only the bootstrap entry is consistent, and the settings were checked at startup",
        );
        if let Some(origin_us) = self.wall_origin_us {
            formed.core.clock.set_wall_origin(origin_us);
        }
        formed.core.history_defaults = self.history_defaults;
        formed.core.set_memory_defaults(self.memory_defaults);
        formed.core.may_repair = self.may_repair;
        formed.core.admitted_as = bootstrapped.admitted_as;
        formed.core.urls = self.urls.clone();
        if *author == Author::Itself {
            formed.announce(&mut self.out);
            self.out
                .log_event(LogEvent::Bootstrapped(bootstrapped.membership.cluster));
        }
        // The configuration that lists a joining node and its members is not in its log yet.
        for member in bootstrapped.membership.everyone() {
            formed.core.presences.learn(member.identity, &member.address);
        }
        self.out
            .log_event(LogEvent::Formed(bootstrapped.membership.clone()));
        self.phase = Phase::Formed(Box::new(formed));
    }
}
