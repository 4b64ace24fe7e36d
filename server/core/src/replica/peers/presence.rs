//! Addresses and incarnations of the members, which announce them to each other. So an address may change
//! while the identity stays, a removed node learns of its removal, and two processes on copies of one data
//! directory are detected.
//!
//! ```text
//! start ──(the stored address is this node's)──► participates ──(Duplicate, Removed)──► suspended
//!   └─────(another address is stored)──────────► asks ──(Welcome)──► participates
//! ```
//! A node that asks or is suspended neither sends nor accepts consensus messages: it does not vote or
//! acknowledge entries. If two processes have one identity, the one that is known to be alive wins; the later
//! one waits until nobody has heard of the other for [`ALIVE`].

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    Address, MembershipMessage, MembershipStatus, MembershipStatusReply, NodeId, PeerMessage, Presence,
};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, LeaderLeases, Time};

use super::Peers;
use crate::membership::Membership;
use crate::replica::shared::core::{Core, Ending};
use crate::replica::shared::outbox::Outbox;
use crate::replica::types::log_event::Repeated;
use crate::replica::{Effect, LogEvent};

/// Interval between the announcements of a member that participates, and of one that asks.
const TELL_INTERVAL: Duration = Duration::from_secs(2);
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which a process counts as alive after it was heard of. It covers several announcements.
const ALIVE: Duration = Duration::from_secs(5);

/// Maximum number of remembered addresses, which exceeds the size of any cluster.
const MAX_CONTACTS: usize = 256;

/// Participation of this node in consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Takes,
    /// This node's address differs from the stored one: a member must confirm that no other process has its
    /// identity.
    Asks,
    /// Another process with this identity is alive.
    Duplicate {
        address: Address,
        since: Time,
    },
    Removed,
    /// This cluster of one does not serve because of another cluster; see [`super::claims`] and `restoring.rs`.
    GivenWay {
        explanation: String,
    },
}

/// Last information about the process that uses an identity.
#[derive(Clone, Debug)]
struct Seen {
    /// `None`: the process has sent only consensus messages so far.
    incarnation: Option<u64>,
    /// If the process has not announced its address: the one in this node's configuration, which may be
    /// outdated.
    address: Address,
    heard: Option<Time>,
    lease_drift_ppm: Option<u32>,
    /// Process at another address that claims this identity.
    claim: Option<Claim>,
}

/// A process that is either the source of a member's consensus messages, or runs on a copy of its data.
#[derive(Clone, Debug)]
struct Claim {
    incarnation: u64,
    address: Address,
    since: Time,
}

/// Result of the check of an announcement.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Itself,
    /// Another process with the identity is alive at this address.
    Duplicate(Address),
    /// Not decidable yet: a member that participates sends an announcement every [`TELL_INTERVAL`].
    Unsure,
}

/// Addresses and incarnations of the members, and this node's own participation.
#[derive(Debug)]
pub(in crate::replica) struct Presences {
    incarnation: u64,
    part: Part,
    next_telling: Time,
    seen: BTreeMap<NodeId, Seen>,
    /// Indirectly learned addresses of identities that no local configuration lists yet.
    learned_addresses: BTreeMap<NodeId, Address>,
    leases_said: Repeated,
}

impl Presences {
    pub(in crate::replica) fn new(
        incarnation: u64,
        ours: (NodeId, &Address),
        stored: &Membership,
        now: Time,
    ) -> Presences {
        let (identity, address) = ours;
        let is_alone = is_only_voter(stored, identity);
        let stored = stored.member(raft::NodeId(identity.0));
        let moved = stored.is_some_and(|member| member.address != *address);
        Presences {
            incarnation,
            part: if moved && !is_alone {
                Part::Asks
            } else {
                Part::Takes
            },
            next_telling: now,
            seen: BTreeMap::new(),
            learned_addresses: BTreeMap::new(),
            leases_said: Repeated::default(),
        }
    }

    pub(in crate::replica) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(in crate::replica) fn takes_part(&self) -> bool {
        self.part == Part::Takes
    }

    /// Returns whether this node is permanently outside of its cluster, and thus knows neither leader nor
    /// members.
    pub(in crate::replica) fn is_out(&self) -> bool {
        matches!(self.part, Part::Removed | Part::GivenWay { .. })
    }

    pub(in crate::replica) fn is_removed(&self) -> bool {
        self.part == Part::Removed
    }

    /// Returns whether the other members send their announcements to this process.
    pub(in crate::replica) fn expects_announcements(&self) -> bool {
        matches!(self.part, Part::Takes | Part::Asks)
    }

    /// Time of a member's last message, unless its process has ended since.
    pub(in crate::replica) fn last_heard(&self, identity: NodeId) -> Option<Time> {
        self.seen.get(&identity)?.heard
    }

    pub(super) fn next_telling(&self) -> Time {
        self.next_telling
    }

    /// Address that an identity has announced since this process started.
    pub(in crate::replica) fn address(&self, identity: NodeId) -> Option<&Address> {
        let seen = self.seen.get(&identity)?;
        match seen.incarnation {
            Some(_) => Some(&seen.address),
            None => seen.claim.as_ref().map(|claim| &claim.address),
        }
    }

    /// Sends the next announcement at once, for example because new members do not know this node.
    pub(in crate::replica) fn tell_now(&mut self) {
        self.next_telling = Time(0);
    }

    pub(in crate::replica) fn learned_addresses(&self, identity: NodeId) -> Option<&Address> {
        self.learned_addresses.get(&identity)
    }

    /// Stores an indirectly learned address.
    pub(in crate::replica) fn learn(&mut self, identity: NodeId, address: &Address) {
        if self.learned_addresses.len() < MAX_CONTACTS || self.learned_addresses.contains_key(&identity) {
            self.learned_addresses.insert(identity, address.clone());
        }
    }

    /// Notes a consensus message of a member, whose configured address is `configured`.
    pub(in crate::replica) fn heard_from(&mut self, identity: NodeId, configured: &Address, now: Time) {
        match self.seen.get_mut(&identity) {
            Some(seen) => {
                seen.heard = Some(now);
                if seen.incarnation.is_none() && seen.address != *configured {
                    seen.address = configured.clone();
                }
            }
            None => {
                let seen = Seen {
                    incarnation: None,
                    address: configured.clone(),
                    heard: Some(now),
                    lease_drift_ppm: None,
                    claim: None,
                };
                self.seen.insert(identity, seen);
            }
        }
    }

    /// Notes that the process at this address has ended.
    pub(in crate::replica) fn reset(&mut self, address: &Address) {
        for seen in self.seen.values_mut().filter(|seen| seen.address == *address) {
            seen.heard = None;
        }
    }

    /// Checks whether an announcement comes from the process that is known to be alive, if there is one.
    fn judge(&mut self, presence: &Presence, now: Time) -> Verdict {
        let Some(seen) = self.seen.get_mut(&presence.identity) else {
            return Verdict::Itself;
        };
        let is_other = seen.address != presence.address && seen.incarnation != Some(presence.incarnation);
        let is_alive = seen.heard.is_some_and(|heard| now.since(heard) < ALIVE);
        if !is_other || !is_alive {
            return Verdict::Itself;
        }
        if seen.incarnation.is_some() {
            return Verdict::Duplicate(seen.address.clone());
        }
        let is_same = |claim: &&Claim| claim.incarnation == presence.incarnation;
        match seen.claim.as_ref().filter(is_same) {
            Some(claim) if now.since(claim.since) > TELL_INTERVAL * 2 => Verdict::Itself,
            Some(_) => Verdict::Unsure,
            None => {
                seen.claim = Some(Claim {
                    incarnation: presence.incarnation,
                    address: presence.address.clone(),
                    since: now,
                });
                Verdict::Unsure
            }
        }
    }

    /// Returns whether all these voters have announced the same limit of clock drift for leader leases.
    pub(in crate::replica) fn leases_agree(
        &self,
        ours: Option<u32>,
        mut others: impl Iterator<Item = NodeId>,
    ) -> bool {
        others.all(|voter| {
            let seen = self.seen.get(&voter).filter(|seen| seen.incarnation.is_some());
            seen.is_some_and(|seen| seen.lease_drift_ppm == ours)
        })
    }

    /// Stops serving, in favour of the cluster that lists this node as a member.
    pub(in crate::replica) fn give_way(&mut self, explanation: String) {
        self.part = Part::GivenWay { explanation };
        self.tell_now();
    }

    pub(in crate::replica) fn has_given_way(&self) -> bool {
        matches!(self.part, Part::GivenWay { .. })
    }

    /// Serves again, because no other cluster lists this node any more.
    pub(in crate::replica) fn serve_again(&mut self) {
        self.part = Part::Takes;
    }

    /// Explains why this node does not participate, if that is so.
    pub(in crate::replica) fn explanation(&self) -> Option<String> {
        match &self.part {
            Part::Takes => None,
            Part::Asks => Some(
                "this node's address differs from the one that the cluster has stored; waiting for a member \
                 to confirm that no other process uses its identity"
                    .to_owned(),
            ),
            Part::Duplicate { address, .. } => Some(format!(
                "another server with this node's identity is running at {address}, so one data directory is \
                 a copy of the other: stop one of the two, and start new nodes with an empty --data-dir"
            )),
            Part::Removed => Some(
                "this node was removed from the cluster; to add it again, empty its data directory and start \
                 it with --join. With the flags of etcd, delete the directory `member`, run `etcdctl member add`, and \
                 start it with the printed settings"
                    .to_owned(),
            ),
            Part::GivenWay { explanation } => Some(explanation.clone()),
        }
    }
}

/// Returns whether no other member votes, so that nobody could confirm this node.
pub(in crate::replica) fn is_only_voter(members: &Membership, identity: NodeId) -> bool {
    let mut everyone = members.everyone();
    everyone.all(|member| member.identity == identity || !member.voter)
}

/// Limit of clock drift for leader leases; `None`: they are off.
pub(in crate::replica) fn lease_drift_ppm(leases: LeaderLeases) -> Option<u32> {
    match leases {
        LeaderLeases::Off => None,
        LeaderLeases::On { max_clock_drift_ppm } => Some(max_clock_drift_ppm),
    }
}

impl Peers {
    /// Announces this node's address and incarnation to all other members.
    pub(super) fn tell_presence(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        if now < core.presences.next_telling {
            return;
        }
        let interval = if core.presences.takes_part() {
            TELL_INTERVAL
        } else {
            ASK_INTERVAL
        };
        core.presences.next_telling = now.after(interval);
        self.ask_claimants(core, out);
        core.introduce_restored(out);
        self.report_urls(core, out);
        let ours = &core.config.introduction;
        let presence = Presence {
            cluster: core.members.current().cluster,
            identity: ours.identity,
            name: ours.name.clone(),
            address: ours.address.clone(),
            http: ours.http.clone(),
            incarnation: core.presences.incarnation,
            lease_drift_ppm: lease_drift_ppm(core.config.raft.leader_leases),
        };
        // Members that moved at the same time as this node may be at the addresses in the flags.
        for to in self.meeting.unlisted_peers() {
            let message = MembershipMessage::Present(presence.clone());
            out.push(Effect::Send {
                to: to.clone(),
                message: PeerMessage::Membership(message),
            });
        }
        let room = self.room_report(core);
        let members = core.members.current().everyone().map(|member| member.identity);
        let mut others: Vec<NodeId> = members
            .chain(core.presences.learned_addresses.keys().copied())
            .collect();
        others.sort_unstable();
        others.dedup();
        for other in others.into_iter().filter(|other| *other != ours.identity) {
            // A member whose known address is this node's own is no longer there. It may have this node's former one.
            let mut to = core.address_of(raft::NodeId(other.0));
            if to == Some(&ours.address) && !mutant("exchanged_address_not_tried") {
                to = core.members.address(core.raft.id());
            }
            if let Some(to) = to.filter(|to| **to != ours.address) {
                for message in [MembershipMessage::Present(presence.clone()), room.clone()] {
                    out.push(Effect::Send {
                        to: to.clone(),
                        message: PeerMessage::Membership(message),
                    });
                }
            }
        }
    }

    /// Participates again if no other process was reported for [`ALIVE`] and there is no other voter that
    /// could confirm this node.
    pub(in crate::replica) fn end_silent_accusation(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        let Part::Duplicate { since, .. } = core.presences.part else {
            return;
        };
        let is_alone = is_only_voter(core.members.current(), core.config.introduction.identity);
        if is_alone && now.since(since) >= ALIVE {
            mark("the only voter takes part again, nobody spoke of a rival");
            core.presences.part = Part::Takes;
            out.log_event(LogEvent::TakesPart);
        }
    }

    /// Starts the first election as soon as another member has a log and can vote. Only the bootstrapping
    /// node does so.
    fn lead_first(&mut self, core: &mut Core, now: Time) {
        let bootstrapping_node = core
            .members
            .current()
            .members
            .iter()
            .min_by_key(|member| &member.name);
        if bootstrapping_node.is_some_and(|bootstrapping_node| {
            bootstrapping_node.identity == core.config.introduction.identity
        }) {
            mark("the founder may lead first");
            core.raft.campaign_first(now);
        }
    }

    /// Handles the announcement of a member.
    pub(super) fn presence_received(
        &mut self,
        core: &mut Core,
        now: Time,
        presence: &Presence,
        out: &mut Outbox,
    ) {
        if core.presences.part == Part::Removed {
            mark("a removed node judges nobody");
            return;
        }
        let membership = core.members.current();
        if presence.cluster != membership.cluster {
            return self.called_by_another_cluster(core, now, presence, out);
        }
        let ours = &core.config.introduction;
        let is_member = membership.member(raft::NodeId(presence.identity.0)).is_some();
        let membership_status = if presence.identity == ours.identity {
            if presence.incarnation == core.presences.incarnation || !core.presences.takes_part() {
                return;
            }
            mark("our own identity spoke to us from another process");
            MembershipStatus::Duplicate {
                address: ours.address.clone(),
            }
        } else if core
            .members
            .as_of(core.raft.commit())
            .was_removed(presence.identity)
            && !is_member
        {
            MembershipStatus::Removed
        } else if !is_member {
            // This node may lag: the sender may be a member that the local log does not list yet.
            core.presences.learn(presence.identity, &presence.address);
            return;
        } else {
            match core.presences.judge(presence, now) {
                Verdict::Duplicate(address) => {
                    mark("second process with a member's identity refused");
                    MembershipStatus::Duplicate { address }
                }
                Verdict::Unsure => {
                    mark("presence at another address than the stored one heard out");
                    return;
                }
                Verdict::Itself => {
                    self.take_note(core, now, presence, out);
                    self.meeting.heard_from(raft::NodeId(presence.identity.0));
                    self.lead_first(core, now);
                    core.raft.member_appeared(now);
                    MembershipStatus::Welcome
                }
            }
        };
        let reply = MembershipStatusReply {
            to: presence.identity,
            incarnation: presence.incarnation,
            cluster: presence.cluster,
            membership_status,
        };
        let message = MembershipMessage::MembershipStatus(reply);
        out.push(Effect::Send {
            to: presence.address.clone(),
            message: PeerMessage::Membership(message),
        });
    }

    /// Stores the announcement of a member.
    fn take_note(&mut self, core: &mut Core, now: Time, presence: &Presence, out: &mut Outbox) {
        let seen = Seen {
            incarnation: Some(presence.incarnation),
            address: presence.address.clone(),
            heard: Some(now),
            lease_drift_ppm: presence.lease_drift_ppm,
            claim: None,
        };
        let before = core.presences.seen.insert(presence.identity, seen);
        if before.and_then(|before| before.incarnation) != Some(presence.incarnation) {
            core.clock.member_updated(now);
        }
        let ours = lease_drift_ppm(core.config.raft.leader_leases);
        if ours != presence.lease_drift_ppm {
            let log_event = LogEvent::LeasesDiffer {
                peer: presence.name.clone(),
                ours,
                theirs: presence.lease_drift_ppm,
            };
            if core.presences.leases_said.is_due(now, &log_event) {
                out.log_event(log_event);
            }
        }
        let stored = core.members.current().member(raft::NodeId(presence.identity.0));
        let is_moved =
            stored.is_some_and(|member| member.address != presence.address || member.http != presence.http);
        if is_moved {
            self.changes
                .moved(presence.identity, &presence.address, presence.http.as_ref());
        }
        if is_moved {
            // The member may not know all present members.
            out.push(Effect::Send {
                to: presence.address.clone(),
                message: PeerMessage::Introduce(core.introduction()),
            });
        }
    }

    /// Handles this node's membership status, as reported by a member.
    pub(super) fn membership_status_received(
        &mut self,
        core: &mut Core,
        now: Time,
        reply: &MembershipStatusReply,
        out: &mut Outbox,
    ) {
        // A removal applies to every incarnation.
        let is_this_life = reply.incarnation == core.presences.incarnation
            || reply.membership_status == MembershipStatus::Removed;
        let is_ours = reply.to == core.config.introduction.identity
            && is_this_life
            && reply.cluster == core.members.current().cluster;
        if !is_ours {
            mark("verdict on another node or life ignored");
            return;
        }
        let next = match (&reply.membership_status, &core.presences.part) {
            (MembershipStatus::Welcome, Part::Takes) => return core.raft.member_appeared(now),
            // The member that reported the duplicate may know more than the one that sent `Welcome`.
            (MembershipStatus::Welcome, Part::Duplicate { since, .. }) if now.since(*since) < ALIVE => return,
            // A removal is final, so any other reply is late, or comes from a member that lags.
            (_, Part::Removed | Part::GivenWay { .. }) => return,
            (MembershipStatus::Welcome, Part::Duplicate { .. } | Part::Asks) => Part::Takes,
            (MembershipStatus::Duplicate { address }, _) => Part::Duplicate {
                address: address.clone(),
                since: now,
            },
            (MembershipStatus::Removed, _) => Part::Removed,
        };
        let (did, does) = (core.presences.takes_part(), next == Part::Takes);
        let is_news = std::mem::discriminant(&next) != std::mem::discriminant(&core.presences.part);
        core.presences.part = next;
        match (did, does) {
            (false, true) => {
                mark("node takes part after it asked");
                out.log_event(LogEvent::TakesPart);
            }
            (_, false) if is_news => {
                mark("node set aside");
                self.set_aside(core);
            }
            (_, _) => {}
        }
    }

    /// Suspends this node: refuses all pending requests.
    pub(super) fn set_aside(&mut self, core: &mut Core) {
        let reason = core.presences.explanation().unwrap_or_default();
        core.ending = Some(Ending::SetAside { reason });
    }
}
