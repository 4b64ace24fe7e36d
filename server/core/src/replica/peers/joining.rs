//! Admission of new nodes to a running cluster.
//!
//! ```text
//! new node ──JoinRequest──► member ──relayed──► leader    remembered for 5 s
//! operator ──member add NAME──────────────────► leader    proposes to add the node as a learner
//! new node ──JoinRequest──► leader ──Admit──► new node    once that is committed; the node creates its log
//! ```
//! A node with a reservation for its address needs no operator.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    Address, Admission, Introduction, JoinRequest, JoinRequestPath, MembershipMessage, MembershipStatus,
    MembershipStatusReply, NodeId, NodeName, PeerMessage, VersionMessage,
};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, RoleName, Time};

use super::Peers;
use crate::replica::Output;
use crate::replica::peers::new_nodes::send_version;
use crate::replica::shared::core::Core;
use crate::replica::shared::members::may_grow;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::restoring::others;

/// Time for which a join request proves that the node is running.
const FRESHNESS: Duration = Duration::from_secs(5);

/// Maximum number of remembered join requests.
const MAX_CANDIDATES: usize = 64;

/// Interval between messages to the addresses that operators named.
const CALL_INTERVAL: Duration = Duration::from_millis(200);

/// Recent join requests.
#[derive(Debug)]
pub(super) struct Joining {
    candidates: BTreeMap<NodeName, Candidate>,
    next_call: Time,
    /// Whether this process has begun a restored cluster that has fewer members than `--peers` lists.
    awaits_peers: bool,
}

#[derive(Debug)]
struct Candidate {
    introduction: Introduction,
    at: Time,
}

impl Joining {
    pub(super) fn new() -> Joining {
        Joining {
            candidates: BTreeMap::new(),
            next_call: Time(0),
            awaits_peers: false,
        }
    }

    fn note(&mut self, now: Time, introduction: &Introduction) {
        self.candidates
            .retain(|_, candidate| now.since(candidate.at) < FRESHNESS);
        let is_known = self.candidates.contains_key(&introduction.name);
        if is_known || self.candidates.len() < MAX_CANDIDATES {
            let candidate = Candidate {
                introduction: introduction.clone(),
                at: now,
            };
            self.candidates.insert(introduction.name.clone(), candidate);
        }
    }

    /// The last join request under this name.
    fn candidate(&self, now: Time, name: &NodeName) -> Option<&Introduction> {
        let candidate = self.candidates.get(name)?;
        (now.since(candidate.at) < FRESHNESS).then_some(&candidate.introduction)
    }
}

impl Peers {
    /// The new node that has asked to join under this name. A node that has since been admitted or removed
    /// does not count: each identity is admitted only once (R63).
    pub(super) fn candidate(&self, core: &Core, now: Time, name: &NodeName) -> Option<&Introduction> {
        let current = core.members.current();
        let is_new = |theirs: &&Introduction| {
            let is_member = current.member(raft::NodeId(theirs.identity.0)).is_some();
            !is_member && !current.was_removed(theirs.identity)
        };
        self.joining.candidate(now, name).filter(is_new)
    }

    /// Handles a join request.
    pub(super) fn join_requested(
        &mut self,
        core: &mut Core,
        now: Time,
        join_request: &JoinRequest,
        out: &mut Outbox,
    ) {
        let theirs = &join_request.introduction;
        if theirs.identity == core.config.introduction.identity || theirs.formed.is_some() {
            return;
        }
        core.restoring_heard(now, theirs, None, true);
        if core.members.current().was_removed(theirs.identity) {
            mark("removed identity knocked");
            self.tell_removed(core, theirs.identity, &theirs.address, out);
            return;
        }
        let is_member = core
            .members
            .current()
            .member(raft::NodeId(theirs.identity.0))
            .is_some();
        let is_reserved = core.members.roster().reservation_at(&theirs.address).is_some();
        if !is_member && (is_reserved || self.is_wanted_peer(core, theirs)) {
            self.grow_by(core, now, theirs);
        } else if !is_member {
            self.joining.note(now, theirs);
        }
        match self.way_in(core, theirs) {
            Some(message) => out.push(Output::Send {
                to: theirs.address.clone(),
                message,
            }),
            None if join_request.way == JoinRequestPath::Direct => {
                core.introduce(&theirs.address, out);
                self.relay(core, now, theirs, out);
            }
            None => {}
        }
    }

    /// Relays a join request to the leader.
    fn relay(&self, core: &Core, now: Time, theirs: &Introduction, out: &mut Outbox) {
        let leader = core.raft.leader().filter(|leader| *leader != core.raft.id());
        if let Some(to) = leader.and_then(|leader| core.address_of(leader)) {
            let (identity, highest) = (theirs.identity, self.new_nodes.highest(now, theirs.identity));
            send_version(to, VersionMessage::NewNode { identity, highest }, out);
            let join_request = JoinRequest {
                introduction: theirs.clone(),
                way: JoinRequestPath::Relayed,
            };
            out.push(Output::Send {
                to: to.clone(),
                message: PeerMessage::Membership(MembershipMessage::JoinRequest(join_request)),
            });
        }
    }

    /// Notifies a node that its identity was removed.
    pub(super) fn tell_removed(&self, core: &Core, identity: NodeId, to: &Address, out: &mut Outbox) {
        let reply = MembershipStatusReply {
            to: identity,
            // A removal applies to every incarnation.
            incarnation: 0,
            cluster: core.members.current().cluster,
            membership_status: MembershipStatus::Removed,
        };
        out.push(Output::Send {
            to: to.clone(),
            message: PeerMessage::Membership(MembershipMessage::MembershipStatus(reply)),
        });
    }

    /// The message with which an admitted node creates its log; `None` if this node does not know the
    /// bootstrap entry.
    pub(super) fn admission(&self, core: &Core, identity: NodeId) -> Option<PeerMessage> {
        let admission = Admission {
            to: identity,
            cluster: core.members.current().cluster,
            bootstrap: core.members.bootstrap_payload()?.to_vec(),
            configuration: core.members.current_payload().to_vec(),
        };
        Some(PeerMessage::Membership(MembershipMessage::Admit(admission)))
    }

    /// Returns whether a committed configuration lists the node. An uncommitted one may be rolled back, and
    /// must not create a log.
    pub(super) fn is_admitted(&self, core: &Core, identity: NodeId) -> bool {
        let committed = core.members.as_of(core.raft.commit());
        committed.member(raft::NodeId(identity.0)).is_some()
    }

    /// Returns whether to admit a new node automatically: this node bootstrapped alone and was restarted with
    /// `--peers`, and both nodes list each other. Or both were restored from one backup.
    pub(super) fn is_wanted_peer(&self, core: &Core, theirs: &Introduction) -> bool {
        let ours = &core.config.introduction;
        let named = |peers: &[(NodeName, Address)], name: &NodeName, address: &Address| {
            peers.iter().any(|(n, a)| n == name && a == address)
        };
        may_grow(core.members.bootstrap_payload().as_ref())
            && !core.restoring.is_blocked()
            && (core.restoring.had_a_copy(theirs)
                || named(&ours.peers, &theirs.name, &theirs.address)
                    && named(&theirs.peers, &ours.name, &ours.address))
    }

    /// Admits a new node automatically: it has a reservation, or the flags of both nodes say that they belong
    /// together.
    pub(super) fn grow_by(&mut self, core: &mut Core, now: Time, theirs: &Introduction) {
        self.joining.note(now, theirs);
        if core.raft.role() == RoleName::Leader {
            self.changes.grow_by(theirs);
        }
    }

    /// Follows the growth of a cluster that this process has begun after a restore.
    pub(super) fn follow_restored_peers(&mut self, core: &Core) {
        let is_incomplete =
            || core.members.current().members.len() <= others(&core.config.introduction).count();
        self.joining.awaits_peers =
            (self.joining.awaits_peers || core.restoring.is_forming()) && is_incomplete();
    }

    /// A listed peer that the restored cluster still has to admit. Its members cannot show that one is missing.
    pub(in crate::replica) fn awaited_peer<'a>(&self, core: &'a Core) -> Option<&'a NodeName> {
        let mut names = others(&core.config.introduction).map(|(name, _)| name);
        names.find(|name| self.joining.awaits_peers && core.members.current().named(name).is_none())
    }

    /// Contacts the addresses that operators named, and repeats the admission of learners that have not
    /// answered yet.
    pub(super) fn call_candidates(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if now < self.next_call(core) {
            return;
        }
        self.joining.next_call = now.after(CALL_INTERVAL);
        for to in self.changes.addresses_to_call() {
            core.introduce(&to, out);
        }
        for (identity, to) in self.silent_learners(core) {
            if let Some(message) = self.admission(core, identity) {
                out.push(Output::Send { to, message });
            }
        }
    }

    pub(super) fn next_call(&self, core: &Core) -> Time {
        if self.changes.addresses_to_call().is_empty() && self.silent_learners(core).is_empty() {
            Time::NEVER
        } else {
            self.joining.next_call
        }
    }

    /// Committed learners that have never answered this leader.
    fn silent_learners(&self, core: &Core) -> Vec<(NodeId, Address)> {
        if core.raft.role() != RoleName::Leader || core.raft.configuration().learners.is_empty() {
            return Vec::new();
        }
        let is_silent = |identity: NodeId| {
            let progress = core.raft.progress(raft::NodeId(identity.0));
            progress.is_some_and(|progress| progress.last_heard.is_none() && progress.matched.is_none())
        };
        let committed = core.members.as_of(core.raft.commit());
        let learners = committed.members.iter().filter(|member| !member.voter);
        learners
            .filter(|member| is_silent(member.identity))
            .map(|member| (member.identity, member.address.clone()))
            .collect()
    }
}
