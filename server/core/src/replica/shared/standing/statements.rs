//! The newest statement of each address. The table only records; it judges nothing.

use std::collections::BTreeMap;

use raftkv_protocol::internal::{Account, Condition, Message, NodeMessage, Occasion, Restore};
use raftkv_protocol::{
    Address, ClusterId, Introduction, Member, MembershipMessage, NodeId, NodeName, PeerMessage, Presence,
};
use raftkv_raft::Time;

use super::{ALIVE, INTRODUCTION_INTERVAL, MAX_ADDRESSES};
use crate::replica::Input;

/// What the nodes at other addresses have said about themselves.
#[derive(Debug, Default)]
pub(crate) struct Statements(BTreeMap<Address, Row>);

#[derive(Debug, Default)]
struct Row {
    said: Option<Said>,
    /// Whether a member is or was there, so that only its own answer shows that it has no cluster.
    is_awaited: bool,
    introduced_at: Option<Time>,
}

/// The last statement from an address.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) identity: NodeId,
    pub(crate) name: NodeName,
    /// The cluster of the log on which it runs.
    pub(crate) cluster: Option<ClusterId>,
    /// `None`: it has no files, or runs a release up to 0.5.
    pub(crate) account: Option<Account>,
    at: Time,
    /// An announcement has no list, so it keeps that of the last introduction.
    list: Option<List>,
}

/// The members of a cluster, by the introduction of one.
#[derive(Debug)]
pub(crate) struct List {
    pub(crate) members: Vec<Member>,
    /// The members of the cluster that it has succeeded.
    pub(crate) predecessors: Vec<NodeId>,
    /// Whether it was restored, and has never served.
    pub(crate) is_unused: bool,
    at: Time,
}

impl Said {
    /// Its member list, if that is recent.
    pub(crate) fn list(&self, now: Time) -> Option<&List> {
        self.list.as_ref().filter(|list| now.since(list.at) < ALIVE)
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        self.account.as_ref().map(|account| account.condition)
    }

    fn announced(now: Time, presence: &Presence) -> Said {
        Said {
            identity: presence.identity,
            name: presence.name.clone(),
            cluster: Some(presence.cluster),
            account: None,
            at: now,
            list: None,
        }
    }

    fn introduced(now: Time, theirs: &Introduction, restore: Option<&Restore>) -> Said {
        Said {
            identity: theirs.identity,
            name: theirs.name.clone(),
            cluster: theirs.formed.as_ref().map(|formed| formed.cluster),
            account: None,
            at: now,
            list: theirs.formed.as_ref().map(|formed| List {
                members: formed.members.clone(),
                predecessors: Vec::new(),
                is_unused: restore.is_some_and(|restore| !restore.has_begun),
                at: now,
            }),
        }
    }
}

impl List {
    /// Returns whether it has a member with the name and the address of a node.
    pub(crate) fn has_place_of(&self, node: &Introduction) -> bool {
        has_place(&self.members, &node.name, &node.address)
    }
}

/// Returns whether one of these members has this name and this address.
pub(crate) fn has_place(members: &[Member], name: &NodeName, address: &Address) -> bool {
    members
        .iter()
        .any(|member| member.name == *name && member.address == *address)
}

impl Statements {
    /// Records what an input says about its sender, and returns the input without its account.
    pub(crate) fn hear(&mut self, now: Time, input: Input) -> Input {
        let Input::Message(NodeMessage::Statement(statement)) = input else {
            self.record(now, &input, None, Vec::new());
            return input;
        };
        let mut occasion = statement.occasion;
        let predecessors = match &mut occasion {
            Occasion::Introduces { predecessors, .. } => std::mem::take(predecessors),
            Occasion::Announces(_) | Occasion::AsksToJoin(_) => Vec::new(),
        };
        let input = Message::from(occasion).into();
        self.record(now, &input, Some(statement.account), predecessors);
        input
    }

    fn record(&mut self, now: Time, input: &Input, account: Option<Account>, predecessors: Vec<NodeId>) {
        let introduced = |theirs, restore| Said::introduced(now, theirs, restore);
        let (address, mut said) = match input {
            Input::Peer(PeerMessage::Introduce(theirs)) => (&theirs.address, introduced(theirs, None)),
            Input::Message(NodeMessage::Restored {
                introduction,
                restore,
            }) => (&introduction.address, introduced(introduction, Some(restore))),
            Input::Peer(PeerMessage::Membership(MembershipMessage::JoinRequest(request))) => (
                &request.introduction.address,
                introduced(&request.introduction, None),
            ),
            Input::Peer(PeerMessage::Membership(MembershipMessage::Present(presence))) => {
                (&presence.address, Said::announced(now, presence))
            }
            _ => return,
        };
        let Some(row) = self.row(now, address) else { return };
        let former = row
            .said
            .take()
            .filter(|former| (former.identity, former.cluster) == (said.identity, said.cluster));
        match &mut said.list {
            Some(list) => list.predecessors = predecessors,
            None => said.list = former.and_then(|former| former.list),
        }
        row.said = Some(Said { account, ..said });
    }

    /// The row of an address; `None`: there are too many.
    fn row(&mut self, now: Time, address: &Address) -> Option<&mut Row> {
        if self.0.len() >= MAX_ADDRESSES && !self.0.contains_key(address) {
            self.0.retain(|_, row| row.is_awaited || row.fresh(now).is_some());
            if self.0.len() >= MAX_ADDRESSES {
                return None;
            }
        }
        Some(self.0.entry(address.clone()).or_default())
    }

    /// The statement from an address, if it still counts.
    pub(crate) fn at(&self, now: Time, address: &Address) -> Option<&Said> {
        self.0.get(address)?.fresh(now)
    }

    /// All statements that still count.
    pub(crate) fn fresh(&self, now: Time) -> impl Iterator<Item = (&Address, &Said)> {
        self.0
            .iter()
            .filter_map(move |(address, row)| Some((address, row.fresh(now)?)))
    }

    /// The last accounts of the nodes of a cluster, however old.
    pub(crate) fn accounts_of(&self, cluster: ClusterId) -> impl Iterator<Item = &Account> {
        let accounts = self
            .0
            .values()
            .filter_map(|row| row.said.as_ref()?.account.as_ref());
        accounts.filter(move |account| account.cluster == cluster)
    }

    /// Notes that a member of a cluster is or was at this address.
    pub(crate) fn await_answer(&mut self, now: Time, address: &Address) {
        if let Some(row) = self.row(now, address) {
            row.is_awaited = true;
        }
    }

    /// The addresses from which a new cluster needs an answer.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Address> {
        self.0
            .iter()
            .filter(|(_, row)| row.is_awaited)
            .map(|(address, _)| address)
    }

    pub(crate) fn is_awaited(&self, address: &Address) -> bool {
        self.0.get(address).is_some_and(|row| row.is_awaited)
    }

    /// Returns whether to send an introduction to this address now.
    pub(crate) fn take_turn(&mut self, now: Time, address: &Address) -> bool {
        let is_due = |row: &&mut Row| {
            row.introduced_at
                .is_none_or(|at| now.since(at) >= INTRODUCTION_INTERVAL)
        };
        let row = self.row(now, address).filter(is_due);
        row.map(|row| row.introduced_at = Some(now)).is_some()
    }
}

impl Row {
    fn fresh(&self, now: Time) -> Option<&Said> {
        self.said.as_ref().filter(|said| now.since(said.at) < ALIVE)
    }
}
