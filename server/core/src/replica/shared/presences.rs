//! Addresses and incarnations of the members, which announce them to each other. So an address may change
//! while the identity stays, a removed node learns of its removal, and two processes on copies of one data
//! directory are detected.
//!
//! ```text
//! start ──(the stored address is this node's)──► participates ──(Duplicate, Removed)──► suspended
//!   └─────(another address is stored)──────────► asks ──(Welcome)──► participates
//!                                                  └────(Original)─► suspended until it stops
//! ```
//! A node that asks or is suspended neither sends nor accepts consensus messages: it does not vote or
//! acknowledge entries. Of two processes with one identity, one that has missed a move loses (`peers/presence.rs`). If
//! no record tells them apart, the one that is known to be alive wins; the later
//! one waits until nobody has heard of the other for [`ALIVE`].
//!
//! Silence proves a move only if the two have never run side by side. So a suspended node also calls the address of the
//! other process. An answer that names its incarnation proves that it is a *known copy*; announcements prove nothing,
//! because they can be late. A known copy stays suspended, and tells the members. They remember its address, so that a
//! restart of the copy does not help it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, ClusterId, NodeId, Presence};
use raftkv_raft::simulation::{mutant, planted};
use raftkv_raft::{self as raft, LeaderLeases, Time};

use super::standing::{ALIVE, MAX_ADDRESSES, TELL_INTERVAL};
use super::warnings::{Warning, WarningKind};
use crate::membership::Membership;
use crate::replica::types::log_event::Repeated;
use crate::replica::types::stop::Stop;

/// Duration of the warning about a copy after its last announcement.
const COPY_WARNING: Duration = Duration::from_secs(30);

/// Participation of this node in consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Takes,
    /// This node's address differs from the stored one: a member must confirm that no other process has its
    /// identity.
    Asks,
    /// Another process with this identity is alive.
    Duplicate {
        address: Address,
        since: Time,
    },
    /// The process with this identity at `original` has answered this one.
    Copy {
        original: Address,
    },
    Removed,
    Stopped(Stop),
    /// This restored cluster of one waits for its peers; see `restoring.rs`.
    GivenWay {
        explanation: String,
    },
}

/// Last information about the process that uses an identity.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// `None`: the process has sent only consensus messages so far.
    pub(crate) incarnation: Option<u64>,
    /// If the process has not announced its address: the one in this node's configuration, which may be
    /// outdated.
    pub(crate) address: Address,
    pub(crate) heard: Option<Time>,
    pub(crate) lease_drift_ppm: Option<u32>,
    /// Process at another address that claims this identity.
    pub(crate) claim: Option<Claim>,
}

/// A process that is either the source of a member's consensus messages, or runs on a copy of its data.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) incarnation: u64,
    pub(crate) address: Address,
    pub(crate) since: Time,
}

/// Result of the check of an announcement.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Itself,
    /// Another process with the identity is alive at this address.
    Duplicate(Address),
    /// Not decidable yet: a member that participates sends an announcement every [`TELL_INTERVAL`].
    Unsure,
}

/// Addresses and incarnations of the members, and this node's own participation.
#[derive(Debug)]
pub(crate) struct Presences {
    pub(crate) incarnation: u64,
    pub(crate) part: Part,
    /// The cluster to which this node gives way, while it hears that itself.
    pub(crate) rival: Option<(ClusterId, Address)>,
    pub(crate) next_telling: Time,
    started: Time,
    /// The members that were silent for [`ALIVE`] at the last announcement of this node, or have ended.
    pub(crate) misses: Vec<NodeId>,
    pub(crate) seen: BTreeMap<NodeId, Seen>,
    /// Indirectly learned addresses of identities that no local configuration lists yet.
    pub(crate) learned_addresses: BTreeMap<NodeId, Address>,
    pub(crate) leases_said: Repeated,
    /// The addresses at which known copies have run.
    copies: BTreeSet<(NodeId, Address)>,
    /// The last announcement of a known copy, with its time.
    copy_heard: Option<(Presence, Time)>,
}

impl Presences {
    pub(crate) fn new(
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
            rival: None,
            next_telling: now,
            started: now,
            misses: Vec::new(),
            seen: BTreeMap::new(),
            learned_addresses: BTreeMap::new(),
            leases_said: Repeated::default(),
            copies: BTreeSet::new(),
            copy_heard: None,
        }
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) fn takes_part(&self) -> bool {
        self.part == Part::Takes
    }

    /// Returns whether this node is permanently outside of its cluster, and thus knows neither leader nor
    /// members.
    pub(crate) fn is_out(&self) -> bool {
        self.is_removed() || self.has_given_way()
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.part == Part::Removed
    }

    /// Returns whether the other members send their announcements to this process.
    pub(crate) fn expects_announcements(&self) -> bool {
        matches!(self.part, Part::Takes | Part::Asks)
    }

    /// Time of a member's last message, unless its process has ended since.
    pub(crate) fn last_heard(&self, identity: NodeId) -> Option<Time> {
        self.seen.get(&identity)?.heard
    }

    /// Notes which of the other members this node does not hear.
    pub(crate) fn count_misses(&mut self, now: Time, others: &[NodeId]) {
        let is_missed = |other: &NodeId| now.since(self.last_heard(*other).unwrap_or(self.started)) >= ALIVE;
        self.misses = others.iter().copied().filter(is_missed).collect();
    }

    pub(crate) fn next_telling(&self) -> Time {
        self.next_telling
    }

    /// Address that an identity has announced since this process started.
    pub(crate) fn address(&self, identity: NodeId) -> Option<&Address> {
        let seen = self.seen.get(&identity)?;
        match seen.incarnation {
            Some(_) => Some(&seen.address),
            None => seen.claim.as_ref().map(|claim| &claim.address),
        }
    }

    /// Sends the next announcement at once, for example because new members do not know this node.
    pub(crate) fn tell_now(&mut self) {
        self.next_telling = Time(0);
    }

    pub(crate) fn learned_addresses(&self, identity: NodeId) -> Option<&Address> {
        self.learned_addresses.get(&identity)
    }

    /// Stores an indirectly learned address.
    pub(crate) fn learn(&mut self, identity: NodeId, address: &Address) {
        if self.learned_addresses.len() < MAX_ADDRESSES || self.learned_addresses.contains_key(&identity) {
            self.learned_addresses.insert(identity, address.clone());
        }
    }

    /// Notes a consensus message of a member, whose configured address is `configured`.
    pub(crate) fn heard_from(&mut self, identity: NodeId, configured: &Address, now: Time) {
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
    pub(crate) fn reset(&mut self, address: &Address) {
        for seen in self.seen.values_mut().filter(|seen| seen.address == *address) {
            seen.heard = None;
        }
    }

    /// Checks the announcement of a member whose stored address is `stored`.
    pub(crate) fn judge(&mut self, presence: &Presence, stored: &Address, now: Time) -> Verdict {
        let is_copy = self
            .copies
            .contains(&(presence.identity, presence.address.clone()));
        if is_copy && presence.address != *stored && !mutant("copy_forgotten_by_the_members") {
            self.hear_copy(presence, now);
            return Verdict::Duplicate(stored.clone());
        }
        let verdict = self.judge_by_life(presence, now);
        planted!("copy_inferred_from_announcements" if verdict != Verdict::Itself => self.hear_copy(presence, now));
        verdict
    }

    /// Notes the announcement of a known copy.
    pub(crate) fn hear_copy(&mut self, presence: &Presence, now: Time) {
        if self.copies.len() < MAX_ADDRESSES {
            self.copies.insert((presence.identity, presence.address.clone()));
        }
        self.warn_of_copy(presence, now);
    }

    pub(crate) fn warn_of_copy(&mut self, presence: &Presence, now: Time) {
        self.copy_heard = Some((presence.clone(), now));
    }

    /// Ends the warning about an address at which a member is welcome now.
    pub(crate) fn forget_copy_at(&mut self, address: &Address) {
        self.copy_heard.take_if(|(copy, _)| copy.address == *address);
    }

    pub(crate) fn copy_warning(&self, now: Time) -> Option<Warning> {
        let (Presence { name, address, .. }, heard) = self.copy_heard.as_ref()?;
        (now.since(*heard) < COPY_WARNING).then(|| {
            WarningKind::CopiedDirectory.warning(format!(
                "the server at {address} runs on a copy of the data directory of {name}, and is suspended: stop it. \
                 To make another cluster from a copy, run `server recover --new-cluster` on it"
            ))
        })
    }

    /// Checks whether an announcement comes from the process that is known to be alive, if there is one.
    fn judge_by_life(&mut self, presence: &Presence, now: Time) -> Verdict {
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
    pub(crate) fn leases_agree(&self, ours: Option<u32>, mut others: impl Iterator<Item = NodeId>) -> bool {
        others.all(|voter| {
            let seen = self.seen.get(&voter).filter(|seen| seen.incarnation.is_some());
            seen.is_some_and(|seen| seen.lease_drift_ppm == ours)
        })
    }

    /// Stays out of consensus while a restored node has an obstacle.
    pub(crate) fn give_way(&mut self, explanation: String) {
        self.part = Part::GivenWay { explanation };
        self.tell_now();
    }

    pub(crate) fn has_given_way(&self) -> bool {
        matches!(self.part, Part::GivenWay { .. } | Part::Stopped(_))
    }

    pub(crate) fn stop(&self) -> Option<&Stop> {
        match &self.part {
            Part::Stopped(stop) => Some(stop),
            _ => None,
        }
    }

    /// Ends that.
    pub(crate) fn serve_again(&mut self) {
        self.part = Part::Takes;
    }

    /// Explains why this node does not participate, if that is so.
    pub(crate) fn explanation(&self) -> Option<String> {
        match &self.part {
            Part::Takes => None,
            Part::Asks => Some(
                "this node's address differs from the one that the cluster has stored; waiting for a member \
                 to confirm that no other process uses its identity"
                    .to_owned(),
            ),
            Part::Copy { original } => Some(format!(
                "the server at {original} has this node's identity, so one data directory is a copy of the other: stop \
                 this server, and start new nodes with an empty --data-dir. If that server is lost, empty this \
                 directory, and run `kvctl member replace NAME`"
            )),
            Part::Duplicate { address, .. } => Some(format!(
                "another server has used this node's identity at {address}, so one data directory is a copy of the \
                 other: stop one of the two, and start new nodes with an empty --data-dir. If that server is lost, \
                 empty this directory, and run `kvctl member replace NAME`"
            )),
            Part::Removed => Some(
                "this node was removed from the cluster; `kvctl member add` adds it again. With --repair off, first \
                 empty its data directory and start it with --join. With the flags of etcd, delete the directory `member`, run `etcdctl member add`, and \
                 start it with the printed settings"
                    .to_owned(),
            ),
            Part::GivenWay { explanation } | Part::Stopped(Stop { explanation, .. }) => Some(explanation.clone()),
        }
    }
}

/// Returns whether no other member votes, so that nobody could confirm this node.
pub(crate) fn is_only_voter(members: &Membership, identity: NodeId) -> bool {
    let mut everyone = members.everyone();
    everyone.all(|member| member.identity == identity || !member.voter)
}

/// Limit of clock drift for leader leases; `None`: they are off.
pub(crate) fn lease_drift_ppm(leases: LeaderLeases) -> Option<u32> {
    match leases {
        LeaderLeases::Off => None,
        LeaderLeases::On { max_clock_drift_ppm } => Some(max_clock_drift_ppm),
    }
}
