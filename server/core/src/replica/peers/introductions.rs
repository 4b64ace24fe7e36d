//! Contacts of a member with nodes that have no log yet, or belong to another cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::internal::Restore;
use raftkv_protocol::{Address, Bootstrap, FormedIn, Introduction, NodeId, NodeName, PeerMessage};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, Time};

use super::Peers;
use crate::membership::Membership;
use crate::replica::shared::core::Core;
use crate::replica::shared::members::may_grow;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::restoring::{is_waiting, others};
use crate::replica::types::log_event::Repeated;
use crate::replica::{LogEvent, Output, Warning, WarningKind};

/// Interval between messages to peers that the flags list and the stored membership does not.
const JOIN_REQUEST_INTERVAL: Duration = Duration::from_secs(10);

/// Time for which a node of another cluster causes a warning. It covers several of its messages.
const FOREIGNER_WARNING: Duration = Duration::from_secs(30);

/// State for contacts with nodes outside of this cluster.
#[derive(Debug)]
pub(super) struct Meeting {
    /// Payload of the bootstrap entry, for members that have no log yet; `None` once this log no longer holds
    /// it.
    bootstrap: Option<Bytes>,
    /// Members that have sent consensus messages since this process started.
    spoken: BTreeSet<raft::NodeId>,
    /// Addresses of unlisted peers: the flags name them, the stored membership does not.
    unlisted_peers: Vec<Address>,
    next_join_request: Time,
    foreign_said: Repeated,
    /// Warning about the last such node, and the time of its message.
    foreigner: Option<(Warning, Time)>,
}

impl Meeting {
    pub(super) fn new(
        bootstrap: Option<Bytes>,
        ours: &Introduction,
        stored: &Membership,
        now: Time,
    ) -> Meeting {
        let is_stored = |address: &Address| stored.members.iter().any(|member| member.address == *address);
        let listed = ours.peers.iter().map(|(_, address)| address);
        let unlisted_peers: Vec<_> = listed
            .filter(|address| **address != ours.address && !is_stored(address))
            .cloned()
            .collect();
        // Peers that are admitted automatically need not be notified first that they are not members.
        let first_join_request = match may_grow(bootstrap.as_ref()) {
            true => now.after(JOIN_REQUEST_INTERVAL),
            false => now,
        };
        Meeting {
            bootstrap,
            spoken: BTreeSet::new(),
            next_join_request: if unlisted_peers.is_empty() {
                Time::NEVER
            } else {
                first_join_request
            },
            unlisted_peers,
            foreign_said: Repeated::default(),
            foreigner: None,
        }
    }

    pub(super) fn next_join_request(&self) -> Time {
        self.next_join_request
    }

    /// Addresses of unlisted peers.
    pub(super) fn unlisted_peers(&self) -> &[Address] {
        &self.unlisted_peers
    }

    /// Notes a message that only a member with a log sends: the node may have voted.
    pub(super) fn heard_from(&mut self, node: raft::NodeId) {
        self.spoken.insert(node);
    }
}

/// Log event for flags that differ from the stored membership, which takes precedence.
pub(in crate::replica) fn ignored_flags(ours: &Introduction, stored: &Membership) -> Option<LogEvent> {
    let mut flags: Vec<NodeName> = ours.peers.iter().map(|(name, _)| name.clone()).collect();
    flags.push(ours.name.clone());
    flags.sort();
    flags.dedup();
    let mut stored: Vec<NodeName> = stored.members.iter().map(|member| member.name.clone()).collect();
    stored.sort();
    (others(ours).next().is_some() && flags != stored).then_some(LogEvent::FlagsIgnored { stored, flags })
}

/// Log event for a node whose log shows its removal. A log that has not reached the admission needs no command.
pub(in crate::replica) fn not_named(ours: &Introduction, stored: &Membership) -> Option<LogEvent> {
    let is_named = stored.member(raft::NodeId(ours.identity.0)).is_some();
    (!is_named && stored.was_removed(ours.identity)).then(|| LogEvent::NotAMember {
        cluster: stored.cluster,
        command: stored.command_to_admit(&ours.name),
    })
}

impl Peers {
    /// Notes a message that only a member with a log sends.
    pub(in crate::replica) fn heard_from(&mut self, node: raft::NodeId) {
        self.meeting.heard_from(node);
    }

    /// Warns of a node of another cluster that has recently contacted this one.
    pub(in crate::replica) fn warning(&self, now: Time) -> Option<Warning> {
        let (warning, at) = self.meeting.foreigner.as_ref()?;
        (now.since(*at) < FOREIGNER_WARNING).then(|| warning.clone())
    }

    /// Handles the introduction of another node.
    pub(in crate::replica) fn meet(
        &mut self,
        core: &mut Core,
        now: Time,
        theirs: &Introduction,
        restore: Option<&Restore>,
        out: &mut Outbox,
    ) {
        if theirs.identity == core.config.introduction.identity {
            return;
        }
        core.restoring_heard(now, theirs, restore, false);
        match &theirs.formed {
            Some(formed) if formed.cluster == core.members.current().cluster => {
                core.presences.learn(theirs.identity, &theirs.address);
                for member in &formed.members {
                    core.presences.learn(member.identity, &member.address);
                }
            }
            // One of the two has never served, so there is no second cluster.
            Some(_) if is_waiting(restore) || core.restoring.is_superseded() => {
                self.exchange_lists(core, now, &theirs.address, out);
            }
            Some(formed) => self.meet_foreigner(core, now, theirs, formed, out),
            None => self.meet_unformed(core, now, theirs, out),
        }
    }

    fn meet_unformed(&mut self, core: &mut Core, now: Time, theirs: &Introduction, out: &mut Outbox) {
        let identity = raft::NodeId(theirs.identity.0);
        let is_member = core.members.current().member(identity).is_some();
        if !is_member && self.is_wanted_peer(core, theirs) && self.check_version(core, now, theirs).is_ok() {
            // The node is notified when it is admitted; an earlier answer would only alarm its operator.
            self.grow_by(core, now, theirs);
            return;
        }
        match self.way_in(core, theirs) {
            Some(message) => out.push(Output::Send {
                to: theirs.address.clone(),
                message,
            }),
            None => core.introduce(&theirs.address, out),
        }
    }

    /// The bootstrap entry or the admission for a member without a log. Any other node without a log receives
    /// this node's introduction, from which it derives the command that admits it.
    pub(super) fn way_in(&self, core: &Core, theirs: &Introduction) -> Option<PeerMessage> {
        let identity = raft::NodeId(theirs.identity.0);
        let is_member = core.members.current().member(identity).is_some();
        match &self.meeting.bootstrap {
            Some(_) | None if !is_member => None,
            // The member had a log before, and has lost its votes and acknowledgements with it: under the
            // same identity it must not return (R44).
            Some(_) | None if self.has_had_a_log(core, theirs.identity) => {
                mark("member came back without its log");
                None
            }
            Some(bootstrap) if self.is_bootstrapping_node(identity) => {
                Some(PeerMessage::Bootstrap(Bootstrap {
                    to: theirs.identity,
                    cluster: core.members.current().cluster,
                    configuration: bootstrap.to_vec(),
                }))
            }
            // Only the leader knows whether the node has acknowledged entries before.
            Some(_) | None if core.raft.role() == raft::RoleName::Leader => self
                .is_admitted(core, theirs.identity)
                .then(|| self.admission(core, theirs.identity))
                .flatten(),
            Some(_) | None => None,
        }
    }

    /// Returns whether a member is known to have had a log.
    pub(super) fn has_had_a_log(&self, core: &Core, member: NodeId) -> bool {
        self.meeting.spoken.contains(&raft::NodeId(member.0)) || self.holds_the_log(core, member)
    }

    fn is_bootstrapping_node(&self, identity: raft::NodeId) -> bool {
        let bootstrap = self.meeting.bootstrap.as_deref();
        let bootstrap = bootstrap.and_then(|payload| Membership::decode(payload).ok());
        bootstrap.is_some_and(|bootstrap| bootstrap.member(identity).is_some())
    }

    fn meet_foreigner(
        &mut self,
        core: &mut Core,
        now: Time,
        theirs: &Introduction,
        formed: &FormedIn,
        out: &mut Outbox,
    ) {
        mark("foreign cluster met");
        let ours = &core.config.introduction;
        let is_listed = ours.peers.iter().any(|(_, address)| *address == theirs.address);

        self.judge_claims(core, now, out);
        self.exchange_lists(core, now, &theirs.address, out);
        let warning = WarningKind::OtherCluster.warning(format!(
            "{} at {} belongs to another cluster ({}), so clients may write to two clusters: stop the nodes of the \
             wrong one{}",
            theirs.name,
            theirs.address,
            formed.cluster,
            if is_listed { ", or correct --peers" } else { "" }
        ));
        self.meeting.foreigner = Some((warning, now));
        let log_event = LogEvent::ForeignPeer {
            peer: theirs.name.clone(),
            address: theirs.address.clone(),
            cluster: formed.cluster,
        };
        let ours = &core.config.introduction;
        if self.meeting.foreign_said.is_due_at_all(now, &log_event) {
            out.log_event(log_event);
            let ignored = ignored_flags(ours, core.members.current()).filter(|_| is_listed);
            ignored.into_iter().for_each(|log_event| out.log_event(log_event));
        }
    }

    /// Sends the bootstrap entry to the other members, now that it is durable here.
    pub(in crate::replica) fn announce(&self, core: &Core, out: &mut Outbox) {
        let Some(bootstrap) = &self.meeting.bootstrap else {
            return;
        };
        let membership = core.members.current();
        let itself = core.config.introduction.identity;
        for member in membership
            .members
            .iter()
            .filter(|member| member.identity != itself)
        {
            let found = Bootstrap {
                to: member.identity,
                cluster: membership.cluster,
                configuration: bootstrap.to_vec(),
            };
            out.push(Output::Send {
                to: member.address.clone(),
                message: PeerMessage::Bootstrap(found),
            });
        }
    }

    /// Sends this node's introduction to unlisted peers, so that either log shows what is wrong.
    pub(super) fn request_to_join(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if now < self.meeting.next_join_request {
            return;
        }
        self.meeting.next_join_request = now.after(JOIN_REQUEST_INTERVAL);
        for to in &self.meeting.unlisted_peers {
            core.introduce(to, out);
        }
    }
}
