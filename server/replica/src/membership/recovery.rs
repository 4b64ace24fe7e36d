//! Makes one cluster of nodes that were restored separately, and keeps a restored node from beginning beside another
//! cluster.
//!
//! Each restore or recovery creates a cluster of one node. Its first start waits for its peers (`decision.rs`): the nodes
//! of `--peers` and `--join`, and after a restore those of its contacts.
//! ```text
//! Waiting ─(every peer is empty, or waits with the same backup and a later name)─► Starting ─(log grew)─► Begun
//!    └─────(a peer with the same backup has begun)─► Superseded: the server empties the directory
//! ```
//! The node that begins admits the empty ones, and serves when a second node votes.
//!
//! **No write is discarded.** Only a node whose log ends as the restore has left it can wait. It does not campaign,
//! so it has acknowledged nothing. A node reports that it has begun only when its own log can never wait again.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_protocol::{Address, NodeName, Restore, shell_operand, shell_word};
use raftkv_raft::Time;

use super::discovery::PATIENCE;
use super::discovery::decision::{LISTENING, Obstacle, Peer, Stance, is_listed};
use crate::membership::Peers;
use crate::state::members::{enumerate, is_only_voter, others};
use crate::state::outbox::Outbox;
use crate::state::participation::{MAX_ADDRESSES, Part};
use crate::state::shared::SharedState;
use crate::{LogEvent, Origin};

/// Time for which each start of a superseding cluster listens for a leader of the old one. It outlasts an election with
/// the default settings.
const OLD_LEADER_SILENCE: Duration = Duration::from_secs(3);

const AS_A_TEST: &str = "For a test, start this node without --peers and --join, at an address that no client of the old cluster uses";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Onset {
    Waiting,
    /// The node campaigns, but would wait again after a crash.
    Starting,
    Begun,
    /// Another node has begun with the same data.
    Superseded,
}

/// State of a node whose cluster may come from a restore or a recovery.
#[derive(Debug)]
pub(crate) struct Restoring {
    pub(super) origin: Option<Origin>,
    stage: Onset,
    /// The nodes that its first start knows of, until a second node votes.
    pub(super) peers: Vec<Peer>,
    /// The nodes that have waited with the same data, and are no members yet. They are admitted without an operator.
    pub(super) copies: BTreeSet<Peer>,
    pub(crate) listening_until: Time,
    /// The leader of a superseded cluster that has called during the first start.
    old_leader: Option<Peer>,
    /// Whether this process has begun a cluster that has fewer members than `--peers` lists.
    awaits_peers: bool,
}

impl Restoring {
    /// The state without an [`Origin`].
    pub(super) fn new(now: Time) -> Restoring {
        Restoring {
            origin: None,
            stage: Onset::Begun,
            peers: Vec::new(),
            copies: BTreeSet::new(),
            listening_until: now,
            old_leader: None,
            awaits_peers: false,
        }
    }

    /// Sets the origin of the data directory, before the first poll.
    pub(crate) fn set_origin(&mut self, shared: &mut SharedState, now: Time, origin: Origin) {
        if origin.cluster != shared.members.current().cluster {
            return;
        }
        self.origin = Some(origin);
        if shared.raft.last().index != origin.last {
            return;
        }
        // This start waits for all its peers, by the rules above.
        shared.participation.unknown_peers.clear();
        self.peers = others(&shared.config.introduction).cloned().collect();
        // The others wait for an import, and a recovery has given them up.
        let contacts = shared.config.contacts.iter().filter(|_| origin.backup.is_some());
        for address in shared.config.join.iter().cloned().chain(contacts.cloned()) {
            self.watch(shared, &address);
        }
        let wait = match shared.members.member_table().superseded().is_empty() {
            true => shared.config.bootstrap_wait,
            false => OLD_LEADER_SILENCE,
        };
        (self.stage, self.listening_until) = (Onset::Waiting, now.after(wait));
        if shared.mode().votes {
            shared.participation.wait(LISTENING.to_owned());
        }
    }

    /// Notes a call from the leader of a cluster that this one supersedes. A node that has not begun then waits until its
    /// next start (R110).
    ///
    /// Suppose an operator runs `recover` on node C by mistake, while A and B serve. If C began, it would fence them. A
    /// later silence proves nothing, because a broken link or a pause of C causes one too.
    pub(super) fn hear_old_leader(&mut self, leader: Peer) {
        if self.stage == Onset::Waiting {
            (self.listening_until, self.old_leader) = (Time::NEVER, Some(leader));
        }
    }

    /// Adds a peer of which only the address is known.
    fn watch(&mut self, shared: &SharedState, address: &Address) {
        let is_new = *address != shared.config.introduction.address
            && self.peers.iter().all(|peer| peer.1 != *address);
        if is_new && self.peers.len() < MAX_ADDRESSES {
            self.peers.push((NodeName::from("a node"), address.clone()));
        }
    }

    /// Returns whether the node has never served.
    pub(super) fn is_unused(&self) -> bool {
        matches!(self.stage, Onset::Waiting | Onset::Superseded)
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.stage == Onset::Superseded
    }
}

impl Peers {
    /// The addition to this node's introduction; `None`: it was not restored.
    pub(super) fn restore_report(&self, shared: &SharedState, now: Time) -> Option<Restore> {
        let Restoring { origin, stage, .. } = self.member.restoring;
        let origin = origin?.id();
        let answers = self.own(shared, now).answers(&self.node_reports, now).into_iter();
        let waiting = answers.filter_map(|(_, answer)| answer.partner().filter(|_| stage == Onset::Waiting));
        Some(Restore {
            origin,
            has_begun: stage == Onset::Begun,
            waiting: waiting.map(|node| node.identity).collect(),
        })
    }

    /// Notes what the introduction from an address means for a restore. Returns whether that node has never served.
    pub(super) fn note_restored_peer(&mut self, shared: &SharedState, now: Time, address: &Address) -> bool {
        let said = self.node_reports.last_at(address).expect("it has been heard");
        let restore = said.introduced.as_ref().and_then(|list| list.restore.as_ref());
        let unused = restore.filter(|its| !its.has_begun).map(|its| its.origin);
        // `--join` can have another name for the address.
        let is_joined = self.member.restoring.stage == Onset::Waiting
            && !shared.config.join.is_empty()
            && matches!(
                self.own(shared, now).answer(said),
                Stance::Began | Stance::Foreign(_)
            );
        let restoring = &mut self.member.restoring;
        if is_joined {
            restoring.watch(shared, address);
        }
        if unused.is_some()
            && unused == restoring.origin.map(Origin::id)
            && restoring.copies.len() < MAX_ADDRESSES
        {
            restoring.copies.insert((said.name.clone(), address.clone()));
        }
        unused.is_some()
    }

    /// Follows the log and the members.
    pub(super) fn follow_restore(&mut self, shared: &mut SharedState) {
        let (restoring, members) = (&mut self.member.restoring, shared.members.current());
        let ours = &shared.config.introduction;
        restoring.copies.retain(|(name, _)| members.named(name).is_none());
        restoring.awaits_peers = restoring.awaits_peers && members.members.len() <= others(ours).count();
        let has_grown = |origin: Origin| shared.raft.persisted_index() > origin.last;
        if restoring.stage == Onset::Starting && restoring.origin.is_some_and(has_grown) {
            restoring.stage = Onset::Begun;
        }
        if !restoring.peers.is_empty() && !is_only_voter(members, ours.identity) {
            restoring.peers.clear();
            self.begin_restored(shared, false);
        }
    }

    /// Takes part, now that no other node prevents it. Requests wait for a second voter if `awaits_peers` holds from the beginning.
    pub(super) fn begin_restored(&mut self, shared: &mut SharedState, awaits_peers: bool) {
        let (restoring, participation) = (&mut self.member.restoring, &mut shared.participation);
        if restoring.stage == Onset::Waiting {
            (restoring.stage, restoring.awaits_peers) = (Onset::Starting, awaits_peers);
            participation.awaits_second_voter = true;
        }
        participation.awaits_second_voter &= awaits_peers;
        if matches!(participation.part, Part::Waits { .. }) {
            participation.part = Part::Takes;
        }
    }

    /// A listed peer that the restored cluster still has to admit. Its members cannot show that one is missing.
    pub(crate) fn awaited_peer<'a>(&self, shared: &'a SharedState) -> Option<&'a NodeName> {
        let mut names = others(&shared.config.introduction).map(|(name, _)| name);
        let is_missing = |name| shared.members.current().named(name).is_none() && !shared.has_removed(name);
        names.find(|name| self.member.restoring.awaits_peers && is_missing(*name))
    }

    /// Keeps this cluster of one out of service because of an obstacle.
    pub(super) fn wait_alone(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        obstacle: &Obstacle,
        out: &mut Outbox,
    ) {
        let flag = |address| is_listed(&shared.config.introduction, address).then_some(" of --peers");
        // An independent cluster may be a test beside production, whose nodes must not be touched.
        let supersedes = !shared.members.member_table().superseded().is_empty();
        let explanation = match obstacle {
            Obstacle::Began((name, _)) => {
                self.member.restoring.stage = Onset::Superseded;
                format!(
                    "{name} has started the cluster from the same backup: this node empties its data directory and joins it"
                )
            }
            Obstacle::Foreign((name, address), cluster) if !supersedes => format!(
                "this node was restored or recovered as an independent cluster, but {name} ({address}){} belongs to another \
                 cluster ({cluster}), so both could accept writes. {AS_A_TEST}. To join that cluster, start this node with \
                 another, empty directory. To replace that cluster, follow the manual's steps for a restore",
                flag(address).unwrap_or_default()
            ),
            Obstacle::Foreign((name, address), cluster) => format!(
                "this node was restored or recovered, but {name} ({address}){} belongs to another cluster ({cluster}), so \
                 both could accept writes. To keep the data of this node, stop {name}, move its data directory away and start \
                 it again; to keep the data of {name}, do that with this node",
                flag(address).unwrap_or_default()
            ),
            Obstacle::OtherList((name, address)) => format!(
                "this node was restored or recovered, and {name} ({address}) was started with a different --peers list; start \
                 all nodes with the same names and addresses"
            ),
            Obstacle::Missing(peers) => {
                if now.since(shared.started_at) >= PATIENCE {
                    let event = LogEvent::WaitingFor { peers: peers.clone() };
                    self.member.logged.log(now, event, out);
                }
                let start = match supersedes {
                    true => "Start".to_owned(),
                    false => format!("{AS_A_TEST}. Only if their old cluster is lost, start"),
                };
                format!(
                    "this node was restored or recovered, and waits for {}, because an absent node may run another \
                     cluster. {start} them with the same backup restored, or with an empty data directory. If one is lost, \
                     remove it from the settings of all others, and move away their directories raftkv.old.N, if any",
                    enumerate(peers)
                )
            }
            Obstacle::NotFirst(first) => format!(
                "this node was restored from the same backup as {first}, and waits until that node has started the cluster. \
                 If it waits for this node too, give both the same --peers list"
            ),
            Obstacle::Listed { address, cluster, .. } => format!(
                "this node has founded a new cluster, but cluster {cluster} at {address} lists it as a member, so both could \
                 accept writes. The node has probably lost its data directory; the present one stays as it is. To rejoin, \
                 start the node with another, empty directory and --join {at}. If it no longer belongs to that \
                 cluster, run instead: kvctl --endpoints {at} member remove {}",
                shell_operand(&shared.config.introduction.name.0),
                at = shell_word(address.to_string())
            ),
            Obstacle::Listening | Obstacle::Objector(_) | Obstacle::Ahead(_) => {
                match &self.member.restoring.old_leader {
                    Some((name, address)) => format!(
                        "this node was recovered or restored to supersede its old cluster, but that cluster still had a leader, \
                         {name} ({address}), after this start. Nothing has been fenced. To keep the old cluster, start this node \
                         with another, empty directory. To replace the old cluster, stop its nodes, and then restart this node"
                    ),
                    None => LISTENING.to_owned(),
                }
            }
        };
        if shared.participation.wait(explanation)
            && matches!(
                obstacle,
                Obstacle::Foreign(..) | Obstacle::OtherList(_) | Obstacle::Listed { .. }
            )
        {
            shared.set_aside();
        }
    }
}
