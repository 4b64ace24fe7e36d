//! A node without a log. It introduces itself until `decision.rs` lets it found a cluster, or a member lets it in.
//!
//! ```text
//! New node ─(all listed peers agree, this node has the smallest name)─► Creating ─(LogCreated)─► Running
//!    ├──────(Bootstrap: bootstrap entry of a member, which lists this node)─►┤
//!    └──────(Admit: admission to a running cluster, after a join request)───►┘
//! ```

mod advice;

use raftkv_protocol::{
    Account, Address, ClusterId, ClusterVersion, Introduction, JoinRequest, JoinRequestPath, Member,
    MembershipMessage, MembershipStatus, NodeMessage, NodeReport, Occasion, PeerMessage, VersionMessage,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, mutant, planted};

use super::bootstrap::Bootstrapped;
use super::decision::{BootstrapDecision, Leads, Obstacle, Own, Peer, Stance, decide, is_listed, lists};
use super::node_reports::{Introduced, NodeReports};
use super::{CALL_INTERVAL, Logged, PATIENCE, REPEAT_INTERVAL, send, send_version};
use crate::membership::rejoin::request::Rejoining;
use crate::settings::ReplicaSettings;
use crate::state::members::others;
use crate::state::outbox::Outbox;
use crate::{DataLoss, Input, LogEvent};

/// A node without a log.
#[derive(Debug)]
pub(crate) struct NewNode {
    ours: Introduction,
    /// All listed peers except this node.
    peers: Vec<Peer>,
    /// The members that get its join requests; `None`: it may found a cluster.
    join: Option<Vec<Address>>,
    /// The cluster that has removed this identity.
    removed_from: Option<ClusterId>,
    node_reports: NodeReports,
    listening_until: Time,
    patient_until: Time,
    next_introduction: Time,
    polled_at: Time,
    logged: Logged,
    pub(crate) rejoining: Rejoining,
}

impl NewNode {
    pub(crate) fn new(settings: &ReplicaSettings, now: Time) -> NewNode {
        let mut ours = settings.introduction.clone();
        (ours.initialized, ours.heard) = (None, Vec::new());
        let itself = (ours.name.clone(), ours.address.clone());
        if !ours.peers.contains(&itself) {
            ours.peers.push(itself);
        }
        ours.peers.sort();
        let (mut node_reports, mut rejoining) = (NodeReports::default(), Rejoining::default());
        rejoining.may_repair = settings.may_repair;
        let contacts = settings.contacts.iter();
        for address in contacts.filter(|address| !is_listed(&ours, address)) {
            node_reports.await_answer(now, address);
        }
        NewNode {
            peers: others(&ours).cloned().collect(),
            join: Some(settings.join.clone()).filter(|members| !members.is_empty()),
            removed_from: None,
            node_reports,
            listening_until: now.after(settings.bootstrap_wait),
            patient_until: now.after(PATIENCE),
            next_introduction: now,
            polled_at: now,
            logged: Logged::default(),
            rejoining,
            ours,
        }
    }

    /// Lets the node join through all known addresses. Its files may be the last ones of a cluster, so it must not
    /// count as empty for a bootstrap or a restore.
    pub(crate) fn set_loss(&mut self, loss: DataLoss) {
        planted!("damaged_node_bootstraps" => { self.rejoining.loss = Some(loss); return });
        let listed = self.peers.drain(..).map(|(_, address)| address);
        let known = listed.chain(self.join.take().into_iter().flatten());
        self.join = Some(known.chain(loss.members.clone()).collect());
        self.ours.peers.retain(|(name, _)| *name == self.ours.name);
        self.rejoining.loss = Some(loss);
    }

    fn own(&self) -> Own<'_> {
        Own {
            node: &self.ours,
            joins: self.join.is_some() || self.removed_from.is_some(),
            peers: &self.peers,
            listening_until: self.listening_until,
            records: None,
        }
    }

    fn bootstrap_decision(&self, now: Time) -> BootstrapDecision {
        decide(&self.own(), &self.node_reports, now)
    }

    fn leads(&self) -> Leads<'_> {
        Leads {
            node: &self.ours,
            files: self.rejoining.remains().map(|remains| &remains.membership),
            joined: self.join.as_deref().unwrap_or_default(),
        }
    }

    /// The list of the cluster in which it asks for its place.
    fn home<'a>(&self, node_reports: &'a NodeReports, now: Time) -> Option<&'a Introduced> {
        let home = self.leads().home(node_reports, now);
        home.filter(|_| self.rejoining.may_repair)
    }

    /// Handles an input. Returns the first entry of the log if a member has let this node in.
    pub(crate) fn handle(&mut self, now: Time, input: Input, out: &mut Outbox) -> Option<Bootstrapped> {
        if self.node_reports.is_overtaken(now, &input) && !mutant("late_request_hides_a_member") {
            return None;
        }
        match self.node_reports.hear(now, input)? {
            Input::Peer(PeerMessage::Introduce(theirs)) => self.meet(now, &theirs, out),
            Input::Peer(PeerMessage::Node(NodeMessage::Restored { introduction, .. })) => {
                self.meet(now, &introduction, out)
            }
            Input::Peer(PeerMessage::Bootstrap(bootstrap)) => {
                match Bootstrapped::accept(&bootstrap, &self.ours) {
                    Some(bootstrapped) => return self.rejoining.restart.is_none().then_some(bootstrapped),
                    None => mark("founding refused"),
                }
            }
            Input::Peer(PeerMessage::Membership(message)) => match message {
                MembershipMessage::Admit(admission) => match Bootstrapped::admit(&admission, &self.ours) {
                    Some(bootstrapped) => {
                        return self.rejoining.admitted(admission.cluster).then_some(bootstrapped);
                    }
                    None => mark("admission refused"),
                },
                MembershipMessage::MembershipStatus(reply) => {
                    if reply.to == self.ours.identity && reply.membership_status == MembershipStatus::Removed
                    {
                        self.removed_from = Some(reply.cluster);
                    }
                }
                MembershipMessage::Announce(announcement) => self.called(now, &announcement.address, out),
                MembershipMessage::Version(_) => {}
                _ => mark("membership message to an unformed node dropped"),
            },
            Input::Peer(PeerMessage::Raft(_)) => mark("consensus message to an unformed node dropped"),
            Input::Peer(PeerMessage::Node(NodeMessage::Rejoin(message))) => {
                self.rejoining.answered(now, &message, self.ours.identity)
            }
            // The others are results of an earlier process, or concern a state or a member. A new node has neither.
            _ => {}
        }
        None
    }

    /// Asks a member that contacts this address for its cluster, if this node may rejoin that, or would found another.
    fn called(&self, now: Time, caller: &Address, out: &mut Outbox) {
        let may_found = !matches!(
            self.bootstrap_decision(now),
            BootstrapDecision::Join | BootstrapDecision::Wait(Obstacle::Foreign(..) | Obstacle::Ahead(_))
        );
        let may_rejoin = self.rejoining.may_repair
            && (self.rejoining.cause().is_some() || now >= self.patient_until)
            && self.leads().permit(caller, &self.node_reports, now);
        if may_rejoin || (may_found && !is_listed(&self.ours, caller)) {
            self.request_to_join(caller, out);
        }
    }

    /// Handles the introduction of another node.
    fn meet(&mut self, now: Time, theirs: &Introduction, out: &mut Outbox) {
        if theirs.identity == self.ours.identity {
            // An echo of this node, or a copy of its data directory, which must not count as a second node.
            return mark("introduction with our own identity ignored");
        }
        let (peer, address) = (theirs.name.clone(), &theirs.address);
        let is_known = is_listed(&self.ours, address);
        let said = self.node_reports.last_at(address).expect("it has been heard");
        let answer = self.own().answer(said);
        let (is_equal, is_unused) = (answer.partner().is_some(), matches!(answer, Stance::Ahead(_)));
        let Some(initialized) = &theirs.initialized else {
            if self.rejoining.loss.is_some() && self.peers.is_empty() {
                return;
            }
            // Without an answer, a node that lists this one would wait as if it were down.
            if (is_equal || !is_known) && self.node_reports.take_turn(now, address, CALL_INTERVAL) {
                self.introduce(now, address, out);
            }
            // Of an awaited node and this one, one only asks whether the other has a cluster.
            let is_mistaken = lists(theirs, &self.ours) && !self.node_reports.is_awaited(address);
            if !is_equal && (is_known || is_mistaken || self.peers.iter().any(|(name, _)| *name == peer)) {
                mark("peer lists differ");
                let (ours, theirs) = (self.ours.peers.clone(), theirs.peers.clone());
                self.logged
                    .log(now, LogEvent::PeerListsDiffer { peer, ours, theirs }, out);
            }
            return;
        };
        let list = said.introduced.as_ref().expect("it has introduced itself");
        let is_meant = list.has_place_of(&self.ours) || (list.restore.is_some() && lists(theirs, &self.ours));
        if is_meant || (is_known && !is_unused) {
            self.await_members(now, theirs, &initialized.members);
        }
        let home = self.home(&self.node_reports, now);
        self.rejoining.poll(now, &self.ours, &self.node_reports, home);
        if self.join.is_some() || is_unused {
            return;
        }
        // The cluster may have been asked to replace a member by this node, or have been given its address.
        if self.node_reports.take_turn(now, address, CALL_INTERVAL) {
            self.request_to_join(address, out);
        }
        if is_known {
            mark("unformed node met a formed cluster without it");
        } else if !self.node_reports.is_awaited(address) {
            self.logged.foreign_peer(now, theirs, initialized.cluster, out);
        }
    }

    /// Notes the members of a cluster that may live on without the listed peers.
    fn await_members(&mut self, now: Time, sender: &Introduction, members: &[Member]) {
        // A restored node may send no members while it waits, or have the address of the backup among them.
        let others = members.iter().filter(|member| member.identity != sender.identity);
        let others = others.map(|member| (&member.name, &member.address));
        for (name, address) in others.chain([(&sender.name, &sender.address)]) {
            let mut listed = self.ours.peers.iter();
            if listed.all(|peer| peer.0 != *name && peer.1 != *address) {
                self.node_reports.await_answer(now, address);
            }
        }
    }

    /// Time at which [`NewNode::poll`] must be called again.
    pub(crate) fn next_deadline(&self) -> Time {
        self.next_introduction
    }

    /// Repeats requests and log events. Returns `Some` when this node alone has to bootstrap the cluster now.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        rng: &mut fastrand::Rng,
        out: &mut Outbox,
    ) -> Option<Bootstrapped> {
        self.polled_at = now;
        let home = self.home(&self.node_reports, now);
        self.rejoining.poll(now, &self.ours, &self.node_reports, home);
        if now >= self.next_introduction {
            let jittered = REPEAT_INTERVAL * rng.u32(750..=1250) / 1000;
            // A founder listens only for a short time, and must hear of these files in it.
            self.next_introduction = now.after(self.rejoining.remains().map_or(jittered, |_| CALL_INTERVAL));
            if now < self.listening_until {
                self.next_introduction = self.next_introduction.min(self.listening_until);
            }
            self.repeat_requests(now, home, out);
            if let Some(event) = self.log_event(now) {
                self.logged.log(now, event, out);
            }
        }
        let BootstrapDecision::Bootstrap(members) = self.bootstrap_decision(now) else {
            return None;
        };
        let others = members.iter().filter(|one| one.identity != self.ours.identity);
        let mut version = ClusterVersion::HIGHEST;
        for member in others {
            // The report is repeated before each introduction.
            let highest = self.node_reports.highest_version(member.identity);
            planted!("founded_without_a_report" => let highest = highest.or(Some(ClusterVersion::V1)));
            version = version.min(highest?);
        }
        planted!("founded_above_a_founder" => let version = ClusterVersion::HIGHEST);
        Some(Bootstrapped::new(ClusterId(rng.u64(1..)), members, version))
    }

    fn repeat_requests(&self, now: Time, home: Option<&Introduced>, out: &mut Outbox) {
        for (member, request) in self.rejoining.requests(&self.ours, home) {
            self.report_version(member, out);
            out.send(member, request);
        }
        if let Some(members) = &self.join {
            return members.iter().for_each(|to| self.request_to_join(to, out));
        }
        self.peers
            .iter()
            .for_each(|(_, address)| self.introduce(now, address, out));
        // An empty node answers the introduction, and a member needs the join request.
        for address in self.node_reports.awaited() {
            self.introduce(now, address, out);
            self.request_to_join(address, out);
        }
    }

    fn report_version(&self, to: &Address, out: &mut Outbox) {
        let (identity, highest) = (self.ours.identity, ClusterVersion::HIGHEST);
        send_version(to, VersionMessage::NewNode { identity, highest }, out);
    }

    fn request_to_join(&self, to: &Address, out: &mut Outbox) {
        self.report_version(to, out);
        let introduction = self.ours.clone();
        let Some(remains) = self.rejoining.remains() else {
            let way = JoinRequestPath::Direct;
            let request = MembershipMessage::JoinRequest(JoinRequest { introduction, way });
            return send(to, PeerMessage::Membership(request), out);
        };
        let node_report = Box::new(NodeReport {
            occasion: Occasion::AsksToJoin(introduction),
            account: Account::of_damaged_files(remains.membership.cluster, remains.last),
            padding: true,
        });
        out.send(to, NodeMessage::NodeReport(node_report));
    }

    /// Sends this node's introduction. It names the identities of the peers only if a cluster may be founded.
    fn introduce(&self, now: Time, to: &Address, out: &mut Outbox) {
        self.report_version(to, out);
        let (own, mut ours) = (self.own(), self.ours.clone());
        if own.objection(&self.node_reports, now).is_none() {
            let answers = own.answers(&self.node_reports, now).into_iter();
            ours.heard = Vec::from_iter(answers.filter_map(|(_, answer)| Some(answer.partner()?.identity)));
        }
        send(to, PeerMessage::Introduce(ours), out);
    }
}
