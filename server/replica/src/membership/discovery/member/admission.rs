//! Admission of new nodes to a running cluster.
//!
//! ```text
//! new node ──JoinRequest──► member ──relayed──► leader    counts for 5 s
//! operator ──member add NAME──────────────────► leader    proposes to add the node as a learner
//! new node ──JoinRequest──► leader ──Admit──► new node    once that is committed; the node creates its log
//! ```
//! A node with a reservation for its address needs no operator.

use raftkv_protocol::{
    Address, Admission, Bootstrap, Introduction, JoinRequest, JoinRequestPath, MembershipMessage,
    MembershipStatus, MembershipStatusReply, NodeId, NodeName, PeerMessage, VersionMessage,
};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, RoleName, Time};

use super::super::bootstrap::are_peers_of;
use super::super::decision::lists;
use super::super::{REPEAT_INTERVAL, send, send_version};
use crate::membership::Peers;
use crate::membership::discovery::node_reports::Introduced;
use crate::state::members::may_grow;
use crate::state::outbox::Outbox;
use crate::state::participation::Part;
use crate::state::shared::SharedState;

impl SharedState {
    /// Notifies a node that its identity was removed, which applies to every incarnation. The notice is final, so it
    /// waits until the last entry of the change is committed: the next leader can drop an uncommitted one.
    pub(crate) fn tell_removed(&self, identity: NodeId, at: &Address, out: &mut Outbox) {
        if self.members.has_left(identity, self.raft.commit()) && !mutant("removed_node_not_told") {
            self.tell_status((identity, 0), MembershipStatus::Removed, at, out);
        }
    }

    /// Tells one incarnation of a node whether it is welcome.
    pub(in crate::membership) fn tell_status(
        &self,
        node: (NodeId, u64),
        status: MembershipStatus,
        at: &Address,
        out: &mut Outbox,
    ) {
        let reply = MembershipMessage::MembershipStatus(MembershipStatusReply {
            to: node.0,
            incarnation: node.1,
            cluster: self.members.current().cluster,
            membership_status: status,
        });
        send(at, PeerMessage::Membership(reply), out);
    }

    /// The message with which a founder creates its log; `None`: this node does not know the bootstrap entry.
    fn bootstrap_for(&self, to: NodeId) -> Option<PeerMessage> {
        Some(PeerMessage::Bootstrap(Bootstrap {
            to,
            cluster: self.members.current().cluster,
            configuration: self.members.bootstrap_payload()?.to_vec(),
        }))
    }

    /// Likewise for any member, whatever its `--peers`.
    fn admission_for(&self, to: NodeId) -> Option<PeerMessage> {
        Some(PeerMessage::Membership(MembershipMessage::Admit(Admission {
            to,
            cluster: self.members.current().cluster,
            bootstrap: self.members.bootstrap_payload()?.to_vec(),
            configuration: self.members.current_payload().to_vec(),
        })))
    }

    /// Sends the bootstrap entry to the other founders, now that it is durable here.
    pub(crate) fn send_bootstrap(&self, out: &mut Outbox) {
        let members = self.members.current().members.iter();
        for member in members.filter(|member| member.identity != self.config.introduction.identity) {
            if let Some(message) = self.bootstrap_for(member.identity) {
                send(&member.address, message, out);
            }
        }
    }

    /// Returns whether a member with this name has left this cluster. The members of the cluster that it was restored from
    /// do not count.
    pub(in crate::membership) fn has_removed(&self, name: &NodeName) -> bool {
        let inherited = self
            .members
            .first()
            .map(|first| first.removed)
            .unwrap_or_default();
        let mut removed = self.members.current().removed.iter();
        removed.any(|one| one.name == *name && !inherited.contains(one))
    }

    /// Committed learners that have never answered this leader.
    fn silent_learners(&self) -> Vec<(NodeId, Address)> {
        if self.raft.role() != RoleName::Leader || self.raft.configuration().learners.is_empty() {
            return Vec::new();
        }
        let is_silent = |identity: NodeId| {
            let progress = self.raft.progress(raft::NodeId(identity.0));
            progress.is_some_and(|progress| progress.last_heard.is_none() && progress.matched.is_none())
        };
        let committed = self.members.as_of(self.raft.commit()).members.iter();
        let silent = committed.filter(|member| !member.voter && is_silent(member.identity));
        Vec::from_iter(silent.map(|member| (member.identity, member.address.clone())))
    }
}

impl Peers {
    /// The new nodes with this name, the one that has spoken last first.
    pub(crate) fn candidates(&self, shared: &SharedState, now: Time, name: &NodeName) -> Vec<&Introduction> {
        let mut named = self.new_nodes_named(shared, now, name);
        named.sort_by_key(|one| std::cmp::Reverse(one.at));
        named.into_iter().map(|one| &one.node).collect()
    }

    /// The time at which one of the [candidates](Self::candidates) has last spoken.
    pub(crate) fn last_join_request(&self, shared: &SharedState, now: Time, name: &NodeName) -> Option<Time> {
        self.new_nodes_named(shared, now, name)
            .iter()
            .map(|one| one.at)
            .max()
    }

    fn new_nodes_named(&self, shared: &SharedState, now: Time, name: &NodeName) -> Vec<&Introduced> {
        let new_nodes = self.node_reports.new_nodes(now);
        Vec::from_iter(new_nodes.filter(|one| one.node.name == *name && shared.is_new(one.node.identity)))
    }

    /// Handles the introduction of a node without a log.
    pub(in crate::membership) fn meet_new_node(
        &mut self,
        shared: &SharedState,
        now: Time,
        theirs: &Introduction,
        out: &mut Outbox,
    ) {
        let is_free =
            shared.members.current().named(&theirs.name).is_none() || mutant("empty_peer_gets_no_answer");
        let is_wanted = is_free && !shared.is_member(theirs.identity) && self.is_wanted_peer(shared, theirs);
        if is_wanted && self.check_version(shared, theirs).is_ok() {
            // The node is notified when it is admitted; an earlier answer would only alarm its operator.
            return self.grow_by(shared, theirs);
        }
        match self.way_in(shared, theirs) {
            Some(message) => send(&theirs.address, message, out),
            None => self.introduce(shared, now, &theirs.address, out),
        }
    }

    pub(crate) fn join_requested(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        request: &JoinRequest,
        out: &mut Outbox,
    ) {
        let theirs = &request.introduction;
        if theirs.identity == shared.config.introduction.identity || theirs.initialized.is_some() {
            return;
        }
        self.decide_part(shared, now, out);
        if shared.members.current().was_removed(theirs.identity) {
            mark("removed identity knocked");
            return shared.tell_removed(theirs.identity, &theirs.address, out);
        }
        let is_reserved = shared
            .members
            .member_table()
            .reservation_at(&theirs.address)
            .is_some();
        if !shared.is_member(theirs.identity) && (is_reserved || self.is_wanted_peer(shared, theirs)) {
            self.grow_by(shared, theirs);
        }
        match self.way_in(shared, theirs) {
            Some(message) => send(&theirs.address, message, out),
            None if request.way == JoinRequestPath::Direct => {
                self.introduce(shared, now, &theirs.address, out);
                self.relay(shared, theirs, out);
            }
            None => {}
        }
    }

    /// Relays a join request to the leader.
    fn relay(&self, shared: &SharedState, theirs: &Introduction, out: &mut Outbox) {
        if let (Some(to), false) = (shared.leader_address(), shared.raft.role() == RoleName::Leader) {
            let identity = theirs.identity;
            if let Some(highest) = self.node_reports.highest_version(identity) {
                send_version(to, VersionMessage::NewNode { identity, highest }, out);
            }
            let (introduction, way) = (theirs.clone(), JoinRequestPath::Relayed);
            let request = MembershipMessage::JoinRequest(JoinRequest { introduction, way });
            send(to, PeerMessage::Membership(request), out);
        }
    }

    /// The bootstrap entry or the admission for a member without a log. Any other new node gets this node's introduction,
    /// from which it derives the command that admits it.
    fn way_in(&self, shared: &SharedState, theirs: &Introduction) -> Option<PeerMessage> {
        let (identity, node) = (theirs.identity, raft::NodeId(theirs.identity.0));
        shared.members.current().member(node)?;
        if self.has_had_a_log(shared, identity) {
            // It has lost its votes and acknowledgements with that log, so it must not return under this identity (R44).
            mark("member came back without its log");
            return None;
        }
        if let Some(first) = shared
            .members
            .first()
            .filter(|first| first.member(node).is_some())
        {
            // A founder whose `--peers` have changed since refuses the bootstrap entry. There may be no leader without its vote.
            return match are_peers_of(theirs, &first) || mutant("founder_with_other_peers_not_admitted") {
                true => shared.bootstrap_for(identity),
                false => shared.admission_for(identity),
            };
        }
        // Only the leader knows whether the node has acknowledged entries before. An uncommitted configuration may be rolled
        // back, and must not create a log.
        shared.members.as_of(shared.raft.commit()).member(node)?;
        shared
            .admission_for(identity)
            .filter(|_| shared.raft.role() == RoleName::Leader)
    }

    /// Returns whether a member is known to have had a log.
    pub(in crate::membership) fn has_had_a_log(&self, shared: &SharedState, member: NodeId) -> bool {
        shared.participation.seen.contains_key(&member) || self.holds_the_log(shared, member)
    }

    /// Returns whether to admit a new node automatically: this node bootstrapped alone and was restarted with
    /// `--peers`, and both nodes list each other. Or both were restored from one backup. A removal is an operator's decision,
    /// so only an operator admits that name again.
    pub(crate) fn is_wanted_peer(&self, shared: &SharedState, theirs: &Introduction) -> bool {
        let ours = &shared.config.introduction;
        let peer = (theirs.name.clone(), theirs.address.clone());
        may_grow(shared.members.bootstrap_payload().as_ref())
            && !matches!(shared.participation.part, Part::Waits { .. })
            && (self.member.restoring.copies.contains(&peer) || (lists(ours, theirs) && lists(theirs, ours)))
            && !shared.has_removed(&theirs.name)
    }

    /// Admits a new node without an operator, if this node leads.
    fn grow_by(&mut self, shared: &SharedState, theirs: &Introduction) {
        if shared.raft.role() == RoleName::Leader {
            self.changes.grow_by(theirs);
        }
    }

    /// Contacts the addresses that operators named, and repeats the admission of learners that have not answered yet.
    pub(in crate::membership) fn call_candidates(
        &mut self,
        shared: &SharedState,
        now: Time,
        out: &mut Outbox,
    ) {
        if now < self.next_admission(shared) {
            return;
        }
        self.member.next_admission = now.after(REPEAT_INTERVAL);
        for to in self.changes.addresses_to_call() {
            self.introduce(shared, now, &to, out);
        }
        for (identity, to) in shared.silent_learners() {
            if let Some(message) = shared.admission_for(identity) {
                send(&to, message, out);
            }
        }
    }

    pub(in crate::membership) fn next_admission(&self, shared: &SharedState) -> Time {
        match self.changes.addresses_to_call().is_empty() && shared.silent_learners().is_empty() {
            true => Time::NEVER,
            false => self.member.next_admission,
        }
    }
}
