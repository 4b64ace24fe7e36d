//! Makes one cluster of nodes that were restored separately, and keeps a restored node from serving beside another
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
use std::sync::LazyLock;

use raftkv_protocol::internal::Restore;
use raftkv_protocol::{Address, AuthCommand, CheckedCommand, Command, NodeName, Revision, decode_command};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Entry, EntryKind, Term, Time};

use super::super::PATIENCE;
use super::super::decision::{LISTENING, Obstacle, Peer, Stance, enumerate, is_listed};
use crate::replica::peers::Peers;
use crate::replica::shared::core::Core;
use crate::replica::shared::members::{is_only_voter, others};
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::presences::{MAX_ADDRESSES, Part};
use crate::replica::{LogEvent, Origin};
use crate::store::Store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Onset {
    Waiting,
    /// The node campaigns, but would wait again after a crash.
    Starting,
    Begun,
    /// Another node has begun with the same data.
    Superseded,
}

/// The numbers of a store that show a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteCounters {
    revision: Revision,
    auth_revision: u64,
    leases: usize,
}

impl WriteCounters {
    pub(crate) fn of(store: &Store) -> WriteCounters {
        WriteCounters {
            revision: store.revision(),
            auth_revision: store.auth().revision(),
            leases: store.lease_count(),
        }
    }
}

/// State of a node whose cluster may come from a restore or a recovery.
#[derive(Debug)]
pub(crate) struct Restoring {
    pub(super) origin: Option<Origin>,
    /// The revisions before and after the latest run of changes that the leader's own entries have caused.
    expiries: (Revision, Revision),
    /// Whether a client has changed users or leases, which takes no revision.
    has_other_write: bool,
    /// The term of the last write of a client that this process has applied.
    pub(super) write_term: Term,
    stage: Onset,
    /// The nodes that it knows of; empty unless this node is the only voter that its restored cluster ever had.
    pub(super) peers: Vec<Peer>,
    /// The nodes that have waited with the same data, and are no members yet. They are admitted without an operator.
    pub(super) copies: BTreeSet<Peer>,
    pub(super) listening_until: Time,
    /// Whether this process has begun a cluster that has fewer members than `--peers` lists.
    awaits_peers: bool,
}

impl Restoring {
    /// The state without an [`Origin`]. The first releases store none, but their restores mark the old members as removed in
    /// the bootstrap entry.
    pub(super) fn new(core: &Core, now: Time) -> Restoring {
        let mut restoring = Restoring {
            origin: None,
            expiries: (Revision(0), Revision(0)),
            has_other_write: false,
            write_term: Term(0),
            stage: Onset::Begun,
            peers: Vec::new(),
            copies: BTreeSet::new(),
            listening_until: now,
            awaits_peers: false,
        };
        if !core.members.current().removed.is_empty() {
            restoring.watch_peers(core);
        }
        restoring
    }

    /// Sets the origin of the data directory, before the first poll.
    pub(crate) fn set_origin(&mut self, core: &mut Core, now: Time, origin: Origin) {
        if origin.cluster != core.members.current().cluster {
            return;
        }
        self.origin = Some(origin);
        self.watch_peers(core);
        if core.raft.last().index == origin.last {
            // The others wait for an import, and a recovery has given them up.
            for address in core.config.contacts.iter().filter(|_| origin.backup.is_some()) {
                self.watch(core, address);
            }
            (self.stage, self.listening_until) = (Onset::Waiting, now.after(core.config.founding_wait));
            if core.mode().votes {
                core.presences.wait(LISTENING.to_owned());
            }
        }
    }

    fn watch_peers(&mut self, core: &Core) {
        let (current, ours) = (core.members.current(), &core.config.introduction);
        let first = core.members.first();
        let has_lost_nobody = first.is_some_and(|first| first.removed == current.removed);
        if has_lost_nobody && is_only_voter(current, ours.identity) {
            self.peers = others(ours).cloned().collect();
            core.config
                .join_addresses()
                .for_each(|address| self.watch(core, &address));
        }
    }

    /// Adds a peer of which only the address is known.
    fn watch(&mut self, core: &Core, address: &Address) {
        let is_new =
            *address != core.config.introduction.address && self.peers.iter().all(|peer| peer.1 != *address);
        if is_new && self.peers.len() < MAX_ADDRESSES {
            self.peers.push((NodeName::from("a node"), address.clone()));
        }
    }

    /// Returns whether the answers of peers can still keep the node from serving.
    pub(super) fn is_open(&self) -> bool {
        self.stage == Onset::Waiting || !self.peers.is_empty()
    }

    /// Returns whether the node has never served.
    pub(super) fn is_unused(&self) -> bool {
        matches!(self.stage, Onset::Waiting | Onset::Superseded)
    }

    /// The last revision that the cluster has reached without a write of its own. After a write that takes no revision it is 0,
    /// so the stored origin needs no further field.
    pub(super) fn first_revision(&self) -> Option<Revision> {
        let none = self.has_other_write.then_some(Revision(0));
        none.or_else(|| Some(self.past_expiries(self.origin?.revision?)))
    }

    /// Returns the origin if expiries have moved its revision. A start does not see those that were flushed.
    pub(crate) fn move_origin(&mut self) -> Option<Origin> {
        planted!("expiry_is_a_write_after_a_restart" => return None);
        let first = self.first_revision();
        let origin = self.origin.as_mut().filter(|origin| origin.revision != first)?;
        origin.revision = first;
        Some(*origin)
    }

    /// Moves a revision past the expiries that follow it directly.
    pub(super) fn past_expiries(&self, revision: Revision) -> Revision {
        let (before, after) = self.expiries;
        if before <= revision {
            revision.max(after)
        } else {
            revision
        }
    }

    /// Notes the counters around an applied entry. An expiry is no write: the predecessor makes it too.
    pub(crate) fn note_applied(&mut self, entry: &Entry, before: WriteCounters, after: WriteCounters) {
        static TICK: LazyLock<CheckedCommand> = LazyLock::new(CheckedCommand::tick);
        // The renewal of the login key after a restore is not a write of a client.
        let renews_key =
            |command| matches!(command, Command::Auth(auth) if matches!(*auth, AuthCommand::RenewKey(_)));
        let is_other_write = after.leases > before.leases
            || (after.auth_revision > before.auth_revision
                && !decode_command(&entry.payload).is_ok_and(renews_key));
        self.has_other_write |= is_other_write;
        let (before, after) = (before.revision, after.revision);
        if before != after && (entry.kind != EntryKind::Command || entry.payload == *TICK.encoded()) {
            let continues = self.expiries.1 == before;
            self.expiries = (if continues { self.expiries.0 } else { before }, after);
        } else if before != after || is_other_write {
            self.write_term = entry.id.term;
        }
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.stage == Onset::Superseded
    }
}

impl Peers {
    /// The addition to this node's introduction; `None`: it was not restored.
    pub(super) fn restore_report(&self, core: &Core, now: Time) -> Option<Restore> {
        let Restoring { origin, stage, .. } = self.member.restoring;
        let origin = origin?.id();
        let answers = self.own(core, now).answers(&self.statements, now).into_iter();
        let waiting = answers.filter_map(|(_, answer)| answer.partner().filter(|_| stage == Onset::Waiting));
        Some(Restore {
            origin,
            has_begun: stage == Onset::Begun,
            waiting: waiting.map(|node| node.identity).collect(),
        })
    }

    /// Notes what the introduction from an address means for a restore. Returns whether that node has never served.
    pub(super) fn note_restored_peer(&mut self, core: &Core, now: Time, address: &Address) -> bool {
        let said = self.statements.last_at(address).expect("it has been heard");
        let restore = said.introduced.as_ref().and_then(|list| list.restore.as_ref());
        let unused = restore.filter(|its| !its.has_begun).map(|its| its.origin);
        // `--join` can have another name for the address.
        let is_joined = self.member.restoring.stage == Onset::Waiting
            && core.config.join.is_some()
            && matches!(
                self.own(core, now).answer(said),
                Stance::Began(_) | Stance::Foreign(_)
            );
        let restoring = &mut self.member.restoring;
        if is_joined {
            restoring.watch(core, address);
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
    pub(super) fn follow_restore(&mut self, core: &mut Core) {
        let (restoring, members) = (&mut self.member.restoring, core.members.current());
        let ours = &core.config.introduction;
        restoring.copies.retain(|(name, _)| members.named(name).is_none());
        restoring.awaits_peers = restoring.awaits_peers && members.members.len() <= others(ours).count();
        let has_grown = |origin: Origin| core.raft.persisted_index() > origin.last;
        if restoring.stage == Onset::Starting && restoring.origin.is_some_and(has_grown) {
            restoring.stage = Onset::Begun;
        }
        if !restoring.peers.is_empty() && !is_only_voter(members, ours.identity) {
            restoring.peers.clear();
            self.begin_restored(core, false);
        }
    }

    /// Takes part, now that no peer prevents it. Requests wait for a second voter if `awaits_peers` holds from the beginning.
    pub(super) fn begin_restored(&mut self, core: &mut Core, awaits_peers: bool) {
        let (restoring, presences) = (&mut self.member.restoring, &mut core.presences);
        if restoring.stage == Onset::Waiting {
            (restoring.stage, restoring.awaits_peers) = (Onset::Starting, awaits_peers);
            presences.awaits_second_voter = true;
        }
        presences.awaits_second_voter &= awaits_peers;
        if matches!(presences.part, Part::Waits { .. }) {
            presences.part = Part::Takes;
        }
    }

    /// A listed peer that the restored cluster still has to admit. Its members cannot show that one is missing.
    pub(crate) fn awaited_peer<'a>(&self, core: &'a Core) -> Option<&'a NodeName> {
        let mut names = others(&core.config.introduction).map(|(name, _)| name);
        names.find(|name| self.member.restoring.awaits_peers && core.members.current().named(name).is_none())
    }

    /// Stays out of consensus because of an obstacle.
    pub(super) fn wait_restored(
        &mut self,
        core: &mut Core,
        now: Time,
        obstacle: &Obstacle,
        out: &mut Outbox,
    ) {
        let flag = |address| is_listed(&core.config.introduction, address).then_some(" of --peers");
        let explanation = match obstacle {
            Obstacle::Began((name, _)) => {
                self.member.restoring.stage = Onset::Superseded;
                format!(
                    "{name} has started the cluster from the same backup: this node empties its data directory and joins it"
                )
            }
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
                if now.since(core.started_at) >= PATIENCE {
                    let event = LogEvent::WaitingFor { peers: peers.clone() };
                    self.member.logged.log(now, event, out);
                }
                format!(
                    "this node was restored or recovered, and waits for {}, because an absent node may run another \
                     cluster. Start them with the same backup restored, or with an empty data directory. If one is lost, \
                     remove it from the settings of all others, and move away their directories raftkv.old.N, if any",
                    enumerate(peers)
                )
            }
            Obstacle::NotFirst(first) => format!(
                "this node was restored from the same backup as {first}, and waits until that node has started the cluster. \
                 If it waits for this node too, give both the same --peers list"
            ),
            Obstacle::Listening | Obstacle::Objector(_) | Obstacle::Ahead(_) => LISTENING.to_owned(),
        };
        if core.presences.wait(explanation)
            && matches!(obstacle, Obstacle::Foreign(..) | Obstacle::OtherList(_))
        {
            core.set_aside();
        }
    }
}
