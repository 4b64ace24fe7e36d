//! The newest report of each address. The table only records; it judges nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    Account, Address, ClusterId, ClusterVersion, FenceCause, Introduction, KnownCluster, Member,
    MembershipMessage, NodeId, NodeMessage, NodeName, Occasion, PeerMessage, RejoinMessage, Residence,
    Restore, VersionMessage, VotingState,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use super::{ALIVE, PATIENCE};
use crate::Input;
use crate::state::participation::MAX_ADDRESSES;

/// What the nodes at other addresses have said about themselves.
#[derive(Debug, Default)]
pub(crate) struct NodeReports {
    rows: BTreeMap<Address, Sender>,
    /// The last introduction of any node with a log. It outlasts the directory of its sender.
    last_list: Option<Introduced>,
    /// The highest cluster versions of new nodes. The message with the version precedes each report, and names no address.
    versions: BTreeMap<NodeId, (ClusterVersion, Time)>,
}

#[derive(Debug, Default)]
struct Sender {
    said: Option<Said>,
    /// The identity that was there before, and the time of the change.
    former: Option<(NodeId, Time)>,
    /// Whether that identity has spoken last. Either its message was late, or its directory is back.
    is_doubtful: bool,
    /// Whether a member is or was there, so that only its own answer shows that it has no cluster.
    is_awaited: bool,
    answered_at: Option<Time>,
    /// The last report of a node that waits there beside damaged files.
    showed_files_at: Option<Time>,
    /// The last report with a log that has met one of another identity there. Either of the two can be the late one.
    disputed_log_at: Option<Time>,
}

/// The last report from an address.
#[derive(Debug)]
pub(in crate::membership) struct Said {
    pub(in crate::membership) identity: NodeId,
    pub(in crate::membership) name: NodeName,
    /// The cluster of the log on which it runs.
    pub(in crate::membership) cluster: Option<ClusterId>,
    /// `None`: it has no files.
    pub(in crate::membership) account: Option<Account>,
    at: Time,
    /// An announcement keeps the last introduction of its sender.
    pub(in crate::membership) introduced: Option<Introduced>,
}

/// An introduction, with the additions of its message.
#[derive(Clone, Debug)]
pub(in crate::membership) struct Introduced {
    pub(in crate::membership) node: Introduction,
    pub(in crate::membership) asks_to_join: bool,
    pub(in crate::membership) restore: Option<Restore>,
    /// The members of the cluster that its own has succeeded.
    pub(in crate::membership) predecessors: Vec<NodeId>,
    pub(in crate::membership) at: Time,
}

impl Said {
    /// Its introduction, if that is recent.
    pub(in crate::membership) fn recent(&self, now: Time) -> Option<&Introduced> {
        self.introduced.as_ref().filter(|one| now.since(one.at) < ALIVE)
    }

    pub(in crate::membership) fn residence(&self) -> Option<&Residence> {
        self.account.as_ref()?.residence.as_ref()
    }

    pub(in crate::membership) fn condition(&self) -> Option<VotingState> {
        self.account.as_ref().map(|account| account.condition)
    }

    pub(in crate::membership) fn is_fenced_by(&self, cause: FenceCause) -> bool {
        self.condition() == Some(VotingState::Fenced(cause))
    }
}

impl Introduced {
    pub(in crate::membership) fn members(&self) -> &[Member] {
        self.node
            .initialized
            .as_ref()
            .map_or(&[], |initialized| &initialized.members)
    }

    /// Returns whether it was restored, and has never served.
    pub(in crate::membership) fn is_unused(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.has_begun)
    }

    /// Returns whether its cluster has a member with the name and the address of a node.
    pub(in crate::membership) fn has_place_of(&self, node: &Introduction) -> bool {
        has_place(self.members(), &node.name, &node.address)
    }
}

/// Returns whether one of these members has this name and this address.
fn has_place(members: &[Member], name: &NodeName, address: &Address) -> bool {
    members
        .iter()
        .any(|member| member.name == *name && member.address == *address)
}

/// Returns whether a list has any of these identities.
pub(in crate::membership) fn has_any(members: &[Member], identities: &[NodeId]) -> bool {
    members.iter().any(|member| identities.contains(&member.identity))
}

/// The sender of an input, and what it says there.
fn node_report_in(input: &Input, now: Time) -> Option<(&Address, Said)> {
    use MembershipMessage::{Announce, JoinRequest};
    use NodeMessage::{Rejoin, Restored};
    let said = |identity, name: &NodeName, cluster, introduced| Said {
        identity,
        name: name.clone(),
        cluster,
        account: None,
        at: now,
        introduced,
    };
    let (node, restore, asks_to_join) = match input {
        Input::Peer(PeerMessage::Introduce(node)) => (node, None, false),
        Input::Peer(PeerMessage::Node(Restored {
            introduction,
            restore,
        })) => (&**introduction, Some(restore.clone()), false),
        Input::Peer(PeerMessage::Membership(JoinRequest(request))) => (&request.introduction, None, true),
        Input::Peer(PeerMessage::Node(Rejoin(RejoinMessage::Request { introduction, .. }))) => {
            (&**introduction, None, true)
        }
        Input::Peer(PeerMessage::Membership(Announce(one))) => {
            let said = said(one.identity, &one.name, Some(one.cluster), None);
            return Some((&one.address, said));
        }
        _ => return None,
    };
    let cluster = node.initialized.as_ref().map(|initialized| initialized.cluster);
    let introduced = Some(Introduced {
        node: node.clone(),
        asks_to_join,
        restore,
        predecessors: Vec::new(),
        at: now,
    });
    let said = said(node.identity, &node.name, cluster, introduced);
    Some((&node.address, said))
}

impl NodeReports {
    /// Records what an input says about its sender, and returns the input without its account. `None`: it is a report
    /// that cannot be recorded now, so it counts as lost.
    pub(crate) fn hear(&mut self, now: Time, input: Input) -> Option<Input> {
        let (input, account, predecessors) = match input {
            Input::Peer(PeerMessage::Node(NodeMessage::NodeReport(mut node_report))) => {
                let predecessors = match &mut node_report.occasion {
                    Occasion::Introduces { predecessors, .. } => std::mem::take(predecessors),
                    Occasion::Announces(_) | Occasion::AsksToJoin(_) => Vec::new(),
                };
                let input = Input::Peer(node_report.occasion.into());
                (input, Some(node_report.account), predecessors)
            }
            Input::Peer(PeerMessage::Node(_) | PeerMessage::Introduce(_) | PeerMessage::Membership(_)) => {
                (input, None, Vec::new())
            }
            input => return Some(input),
        };
        if let Input::Peer(PeerMessage::Membership(MembershipMessage::Version(message))) = &input {
            self.note_version(now, message);
        }
        if let Some((address, mut said)) = node_report_in(&input, now) {
            said.account = account;
            if let Some(introduced) = &mut said.introduced {
                introduced.predecessors = predecessors;
            }
            let list = said.cluster.and(said.introduced.as_ref()).cloned();
            self.row(now, address)?.record(now, said)?;
            self.last_list = list.or(self.last_list.take());
        }
        Some(input)
    }

    /// Returns whether an input shows a node without a log, although that node has just spoken with one. No identity returns
    /// without its log (R98), so the input is the older report.
    pub(in crate::membership) fn is_overtaken(&self, now: Time, input: &Input) -> bool {
        let without_log = node_report_in(input, now).filter(|(_, said)| said.cluster.is_none());
        without_log.is_some_and(|(address, said)| {
            let known = self.at(now, address);
            known.is_some_and(|known| known.identity == said.identity && known.cluster.is_some())
        })
    }

    fn note_version(&mut self, now: Time, message: &VersionMessage) {
        if let VersionMessage::NewNode { identity, highest } = *message {
            self.versions
                .retain(|other, (_, at)| *other != identity && now.since(*at) < 2 * ALIVE);
            if self.versions.len() < MAX_ADDRESSES {
                self.versions.insert(identity, (highest, now));
            }
        }
    }

    /// The highest cluster version that a new node can apply; `None`: its report has not arrived.
    pub(crate) fn highest_version(&self, identity: NodeId) -> Option<ClusterVersion> {
        self.versions.get(&identity).map(|(highest, _)| *highest)
    }

    /// The row of an address; `None`: there are too many.
    fn row(&mut self, now: Time, address: &Address) -> Option<&mut Sender> {
        if self.rows.len() >= MAX_ADDRESSES && !self.rows.contains_key(address) {
            self.rows
                .retain(|_, row| row.is_awaited || row.fresh(now).is_some());
            if self.rows.len() >= MAX_ADDRESSES {
                return None;
            }
        }
        Some(self.rows.entry(address.clone()).or_default())
    }

    /// The report from an address, if it still counts.
    pub(in crate::membership) fn at(&self, now: Time, address: &Address) -> Option<&Said> {
        self.rows.get(address)?.fresh(now)
    }

    /// The account of a member, if it speaks from its address.
    pub(crate) fn account(&self, now: Time, of: &Member) -> Option<&Account> {
        self.of_member(now, of)?.account.as_ref()
    }

    fn of_member(&self, now: Time, member: &Member) -> Option<&Said> {
        let said = self.at(now, &member.address);
        said.filter(|said| said.identity == member.identity)
    }

    /// The last report from an address, however old.
    pub(in crate::membership) fn last_at(&self, address: &Address) -> Option<&Said> {
        self.rows.get(address)?.said.as_ref()
    }

    /// All reports that still count.
    pub(in crate::membership) fn fresh(&self, now: Time) -> impl Iterator<Item = (&Address, &Said)> {
        let rows = self.rows.iter();
        rows.filter_map(move |(address, row)| Some((address, row.fresh(now)?)))
    }

    /// The addresses at which a node has just waited beside damaged files. No later message takes that back: such a node
    /// draws an identity at each start, so its messages cannot be put in order, and its requests do not mention the files.
    pub(in crate::membership) fn beside_files(&self, now: Time) -> impl Iterator<Item = &Address> {
        let is_recent = move |row: &Sender| row.showed_files_at.is_some_and(|at| now.since(at) < ALIVE);
        let rows = self.rows.iter().filter(move |(_, row)| is_recent(row));
        rows.map(|(address, _)| address)
    }

    /// The addresses at which a node with a log may run, although another identity has spoken from there too (R169).
    pub(in crate::membership) fn disputed(&self, now: Time) -> impl Iterator<Item = &Address> {
        let is_recent = move |row: &Sender| row.disputed_log_at.is_some_and(|at| now.since(at) < ALIVE);
        let rows = self.rows.iter().filter(move |(_, row)| is_recent(row));
        rows.map(|(address, _)| address)
    }

    /// The running nodes without a log.
    pub(in crate::membership) fn new_nodes(&self, now: Time) -> impl Iterator<Item = &Introduced> {
        let without_log = self.fresh(now).filter(|(_, said)| said.cluster.is_none());
        without_log.filter_map(|(_, said)| said.introduced.as_ref())
    }

    fn all(&self) -> impl Iterator<Item = &Said> {
        self.rows.values().filter_map(|row| row.said.as_ref())
    }

    /// The last introductions of nodes with a log, however old.
    pub(in crate::membership) fn lists(&self) -> impl Iterator<Item = (&Introduced, &KnownCluster)> {
        let introductions = self.all().filter_map(|said| said.introduced.as_ref());
        introductions.filter_map(|one| Some((one, one.node.initialized.as_ref()?)))
    }

    pub(in crate::membership) fn last_list(&self) -> Option<(&Introduced, &KnownCluster)> {
        let list = self.last_list.as_ref()?;
        Some((list, list.node.initialized.as_ref()?))
    }

    /// Notes that a member of a cluster is or was at this address.
    pub(in crate::membership) fn await_answer(&mut self, now: Time, address: &Address) {
        if let Some(row) = self.row(now, address) {
            row.is_awaited = true;
        }
    }

    /// The addresses from which a new cluster needs an answer.
    pub(in crate::membership) fn awaited(&self) -> impl Iterator<Item = &Address> {
        let awaited = self.rows.iter().filter(|(_, row)| row.is_awaited);
        awaited.map(|(address, _)| address)
    }

    pub(in crate::membership) fn is_awaited(&self, address: &Address) -> bool {
        self.rows.get(address).is_some_and(|row| row.is_awaited)
    }

    /// Returns whether to answer an address now. Without the `interval`, two nodes would answer each other endlessly.
    pub(in crate::membership) fn take_turn(
        &mut self,
        now: Time,
        address: &Address,
        interval: Duration,
    ) -> bool {
        let is_due = |row: &&mut Sender| row.answered_at.is_none_or(|at| now.since(at) >= interval);
        let row = self.row(now, address).filter(is_due);
        row.map(|row| row.answered_at = Some(now)).is_some()
    }
}

impl Sender {
    fn fresh(&self, now: Time) -> Option<&Said> {
        let said = self.said.as_ref();
        said.filter(|said| now.since(said.at) < ALIVE && !self.is_doubtful)
    }

    /// `None`: the identity has just left this address, so the report may be older than the recorded one.
    fn record(&mut self, now: Time, mut said: Said) -> Option<()> {
        planted!("later_message_hides_damaged_files" => self.showed_files_at = None);
        if said.cluster.is_none() && said.account.is_some() {
            self.showed_files_at = Some(now);
        }
        if let Some(before) = self
            .said
            .as_ref()
            .filter(|before| before.identity != said.identity)
        {
            let with_log = [before, &said].into_iter().filter(|one| one.cluster.is_some());
            self.disputed_log_at = self.disputed_log_at.max(with_log.map(|one| one.at).max());
        }
        let has_left = |(identity, at)| identity == said.identity && now.since(at) < PATIENCE;
        self.is_doubtful = self.former.is_some_and(has_left);
        if self.is_doubtful {
            return None;
        }
        match self.said.take() {
            Some(before) if before.identity != said.identity => self.former = Some((before.identity, now)),
            Some(before) if before.cluster == said.cluster => {
                said.introduced = said.introduced.or(before.introduced);
                // A relayed request has no account.
                said.account = said.account.or(before.account.filter(|_| said.cluster.is_none()));
            }
            Some(_) | None => {}
        }
        self.said = Some(said);
        Some(())
    }
}
