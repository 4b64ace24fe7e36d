//! The processes of the members, and whether this node takes part. `membership/discovery/` decides both; the other parts read
//! the results here.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, Introduction, NodeId, NodeName, Reason};
use raftkv_raft::{self as raft, LeaderLeases, Time};

use super::latest::Latest;
use super::members::{enumerate, is_only_voter, unknown_peers};
use crate::markers::fence::Fence;

/// `kvctl status` recognises a copy by these words.
const COPIED: &str = Reason::CopiedDirectory.text();

/// Maximum number of remembered addresses, which exceeds the size of any cluster.
pub(crate) const MAX_ADDRESSES: usize = 256;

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
    Fenced(Fence),
    /// This cluster of one waits: for its peers after a restore, or while another cluster lists its founder.
    Waits {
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
    pub(crate) contender: Option<Contender>,
}

/// A process at another address, which is either the source of a member's consensus messages, or runs on a copy of its data.
#[derive(Clone, Debug)]
pub(crate) struct Contender {
    pub(crate) incarnation: u64,
    pub(crate) address: Address,
    pub(crate) since: Time,
}

/// Addresses and incarnations of the members, and this node's own participation.
#[derive(Debug)]
pub(crate) struct Participation {
    pub(crate) incarnation: u64,
    pub(crate) part: Part,
    /// Whether requests wait until a restored cluster has a second voter.
    pub(crate) awaits_second_voter: bool,
    /// The nodes of `--peers` that must answer before this node, the only voter, may lead (R164).
    pub(crate) unknown_peers: Vec<(NodeName, Address)>,
    pub(crate) next_telling: Time,
    /// The last start of this process or of another member's, until a leader is heard after it.
    pub(crate) start_without_leader: Option<Time>,
    /// The members that have spoken since this process started. So they have had a log.
    pub(crate) seen: BTreeMap<NodeId, Seen>,
    /// Indirectly learned addresses of identities that no local configuration lists yet.
    pub(crate) learned_addresses: Latest<NodeId, Address>,
}

impl Participation {
    pub(crate) fn new(
        incarnation: u64,
        ours: &Introduction,
        stored: &Membership,
        now: Time,
    ) -> Participation {
        let itself = stored.member(raft::NodeId(ours.identity.0));
        let has_moved = itself.is_some_and(|member| member.address != ours.address);
        let asks = has_moved && !is_only_voter(stored, ours.identity);
        Participation {
            incarnation,
            part: if asks { Part::Asks } else { Part::Takes },
            awaits_second_voter: false,
            unknown_peers: unknown_peers(ours, stored),
            next_telling: now,
            start_without_leader: Some(now),
            seen: BTreeMap::new(),
            learned_addresses: Latest::default(),
        }
    }

    /// Returns whether this node is permanently outside of its cluster, and thus knows neither leader nor
    /// members.
    pub(crate) fn is_out(&self) -> bool {
        self.is_removed() || self.is_fenced_or_waiting()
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

    /// Address that an identity has announced since this process started.
    pub(crate) fn address(&self, identity: NodeId) -> Option<&Address> {
        let seen = self.seen.get(&identity)?;
        match seen.incarnation {
            Some(_) => Some(&seen.address),
            None => seen.contender.as_ref().map(|contender| &contender.address),
        }
    }

    /// Sends the next announcement at once, for example because new members do not know this node.
    pub(crate) fn tell_now(&mut self) {
        self.next_telling = Time(0);
    }

    /// Stores an indirectly learned address.
    pub(crate) fn learn(&mut self, identity: NodeId, address: &Address) {
        self.learned_addresses.insert(identity, address.clone());
    }

    /// Forgets the former members that have been silent for this time. One that has just left may still need answers.
    pub(crate) fn forget_former_members(&mut self, members: &Membership, now: Time, silence: Duration) {
        self.seen.retain(|identity, seen| {
            members.member(raft::NodeId(identity.0)).is_some()
                || seen.heard.is_some_and(|heard| now.since(heard) < silence)
        });
        self.learned_addresses
            .retain(|identity| !members.was_removed(*identity) || self.seen.contains_key(identity));
    }

    /// Notes a consensus message of a member, whose configured address is `configured`.
    pub(crate) fn heard_from(&mut self, identity: NodeId, configured: &Address, now: Time) {
        let seen = self.seen.entry(identity).or_insert_with(|| Seen {
            incarnation: None,
            address: configured.clone(),
            heard: None,
            lease_drift_ppm: None,
            contender: None,
        });
        seen.heard = Some(now);
        if seen.incarnation.is_none() && seen.address != *configured {
            seen.address = configured.clone();
        }
    }

    /// Notes that the process at this address has ended.
    pub(crate) fn reset(&mut self, address: &Address) {
        for seen in self.seen.values_mut().filter(|seen| seen.address == *address) {
            seen.heard = None;
        }
    }

    /// Returns whether all these voters have announced the same limit of clock drift for leader leases.
    pub(crate) fn leases_agree(&self, ours: Option<u32>, mut others: impl Iterator<Item = NodeId>) -> bool {
        others.all(|voter| {
            let seen = self.seen.get(&voter).filter(|seen| seen.incarnation.is_some());
            seen.is_some_and(|seen| seen.lease_drift_ppm == ours)
        })
    }

    /// Stays out of consensus while a cluster of one has an obstacle. Returns whether that one is new.
    pub(crate) fn wait(&mut self, explanation: String) -> bool {
        let part = Part::Waits { explanation };
        let is_new = self.part != part;
        if is_new {
            self.part = part;
            self.tell_now();
        }
        is_new
    }

    pub(crate) fn is_fenced_or_waiting(&self) -> bool {
        matches!(self.part, Part::Waits { .. } | Part::Fenced(_))
    }

    pub(crate) fn fence(&self) -> Option<&Fence> {
        match &self.part {
            Part::Fenced(fence) => Some(fence),
            _ => None,
        }
    }

    /// Explains why the only voter does not elect itself, if that is so.
    pub(crate) fn wait_for_peers(&self) -> Option<String> {
        (!self.unknown_peers.is_empty()).then(|| {
            format!(
                "this node is the only voter in its data directory, and waits for an answer from {}. That directory has \
                 never had them as members, but it could be an old copy from before they joined. Start them; new nodes \
                 need an empty data directory. If they are not meant to be members, remove them from --peers",
                enumerate(&self.unknown_peers)
            )
        })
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
                "the server at {original} has this node's identity, so {COPIED}: stop \
                 this server, and start new nodes with an empty --data-dir. If that server is lost, move this \
                 directory away, start this node with --join, and run `kvctl member replace` with its name"
            )),
            Part::Duplicate { address, .. } => Some(format!(
                "another server has used this node's identity at {address}, so {COPIED}: stop one of the two, and start new nodes with an empty --data-dir. If that server has ended and this \
                 directory has its latest data, restart the other members one by one, and then this node"
            )),
            Part::Removed => Some(
                "this node was removed from the cluster, so it serves no requests; its files are kept. If \
                 that was intended, stop it and use other nodes. Otherwise `kvctl member add` adds it \
                 again. With --repair off, first empty its data directory and start it with --join. With \
                 the flags of etcd, delete the directory `member`, run `etcdctl member add`, and start it \
                 with the printed settings"
                    .to_owned(),
            ),
            Part::Waits { explanation } | Part::Fenced(Fence { explanation, .. }) => {
                Some(explanation.clone())
            }
        }
    }
}

/// Limit of clock drift for leader leases; `None`: they are off.
pub(crate) fn lease_drift_ppm(leases: LeaderLeases) -> Option<u32> {
    match leases {
        LeaderLeases::Off => None,
        LeaderLeases::On { max_clock_drift_ppm } => Some(max_clock_drift_ppm),
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{ClusterId, Member};

    use super::*;

    fn address(number: u64) -> Address {
        Address::from(format!("node{number}:7001").as_str())
    }

    fn participation() -> Participation {
        Participation {
            incarnation: 1,
            part: Part::Takes,
            awaits_second_voter: false,
            unknown_peers: Vec::new(),
            next_telling: Time(0),
            start_without_leader: None,
            seen: BTreeMap::new(),
            learned_addresses: Latest::default(),
        }
    }

    #[test]
    fn a_removed_member_is_forgotten_once_it_is_silent() {
        let member = |number| Member {
            name: format!("n{number}").as_str().into(),
            identity: NodeId(number),
            address: address(number),
            http: None,
            voter: number == 1,
        };
        let members = Membership::of(ClusterId(1), vec![member(1), member(2)]).towards(vec![member(1)]);
        let (mut participation, silence) = (participation(), Duration::from_secs(5));
        (1..=2).for_each(|number| participation.heard_from(NodeId(number), &address(number), Time(0)));
        (2..=3).for_each(|number| participation.learn(NodeId(number), &address(number)));
        let mut known_at = |now| {
            participation.forget_former_members(&members, now, silence);
            let seen = Vec::from_iter(participation.seen.keys().map(|node| node.0));
            (
                seen,
                Vec::from_iter(participation.learned_addresses.keys().map(|node| node.0)),
            )
        };
        assert_eq!(known_at(Time(0)), (vec![1, 2], vec![2, 3]));
        assert_eq!(known_at(Time(0).after(silence)), (vec![1], vec![3]));
    }

    #[test]
    fn a_new_address_is_learned_after_hundreds_of_others() {
        let mut participation = participation();
        (1..=1000).for_each(|number| participation.learn(NodeId(number), &address(number)));
        let learned = &participation.learned_addresses;
        assert_eq!(learned.get(&NodeId(1000)), Some(&address(1000)));
        assert_eq!(learned.keys().count(), MAX_ADDRESSES);
    }
}
