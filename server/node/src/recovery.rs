//! Recovery of a surviving data directory, independent of the kind of disk: all entries of its log are
//! flushed to the LSM store, which a new cluster of one node continues. `server recover` uses it on real
//! disks, the simulator on simulated ones.
//!
//! **All durable entries count**, even if this node did not know that they were committed: every acknowledged
//! write was durable on a majority, and this node may have the last copy.
//!
//! **The new log continues at the end of the old one**, in a later term. Ids of sessions, of leases whose id
//! the server chose, and of idempotency keys derive from the index of their entry, and these objects continue
//! to exist. A log that began at index 1 again would assign their ids a second time. The new log begins after
//! its bootstrap entry, so that new members receive a snapshot first, and their logs can not be mistaken for
//! those of the old cluster.
//!
//! **Revisions and ids have a gap.** Clients remember revisions, sessions and leases of entries that this
//! directory never had, and none of them may be assigned again. Otherwise a put with the condition that a key
//! is unchanged since a lost write could match another write, a session could get the answers of another one,
//! or a lease could keep another one's keys. So all of them continue at much higher numbers (`gap.rs`);
//! in history the gap is a memtable without events.

mod gap;
mod loading;
mod logs;
mod salvage;

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_log::membership::{MemberTable, Membership, Tombstone, UnreadableMembership, cluster_version_in};
use raftkv_log::{self as log, Log, LogConfig, LogError, LogOwner, LogReader};
use raftkv_protocol::{ClusterId, ClusterVersion, Member, NodeId, NodeName, Revision};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Entry, EntryId, EntryKind, HardState, Index, Stamp, Term, Write, WriteNumber};
use raftkv_replica::{Origin, Restored};
use raftkv_store::base::Base;
use raftkv_store::history::History;
use thiserror::Error;

use crate::data_directory::identity::{self, IdentityError};
use gap::SHORTEST_LEAP;
pub use gap::{LEAP_STEP, leap_into};
pub use loading::Loader;
pub use raftkv_store::salvage::Loss;
use raftkv_store::{
    Applied, BaseRecords, Checkpoint, Outcome, Store, StoreConfig, StoreError, StoredConfiguration,
    checkpoint_in, flush_memtable, rewrite_checkpoint,
};
pub use salvage::{Remains, SalvageTarget};

/// Size of each read from the log, in bytes.
const READ_BYTES: usize = 4 << 20;

/// Errors of a recovery.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum RecoveryError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Members(#[from] UnreadableMembership),
    #[error("the directory belongs to no member of a cluster, or contains only a bootstrap entry")]
    Nothing,
}

/// Ids of the new cluster and node. They are chosen once, before anything is changed, and do not change if a
/// recovery is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Id of the new cluster.
    pub cluster: ClusterId,
    /// New identity of the node.
    pub identity: NodeId,
}

/// Files of a state.
pub struct StateFiles<'a, B, D: Disk> {
    /// The LSM store.
    pub base: &'a B,
    /// The history.
    pub history: &'a History<D>,
    /// Settings of the state machine during the recovery.
    pub store: StoreConfig,
}

/// Result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BegunAnew {
    /// The new cluster, with this node as its only member.
    pub membership: Membership,
    /// First revision of the new cluster, far above those in the directory.
    pub revision: Revision,
    /// Last entry of the old log, after which the new log begins.
    pub base: EntryId,
    /// First number for new ids; see [`Checkpoint::names_from`].
    pub names_from: u64,
}

impl BegunAnew {
    /// The origin of the directory. `backup` is the hash of the restored file; a recovery has none.
    #[must_use]
    pub fn origin(&self, backup: Option<u64>) -> Origin {
        Origin::new(self.membership.cluster, self.base.index.next(), backup)
    }
}

/// Does the directory contain more than the bootstrap of a cluster? Otherwise no write was ever acknowledged,
/// and there is nothing to recover.
#[must_use]
pub fn holds_anything(restored: &Restored) -> bool {
    restored.state.is_some() || restored.log.last.index > Index::FIRST
}

/// Was `name` a member at the last write to the directory? The state of a removed node is outdated, because
/// the others have continued without it.
///
/// # Errors
/// When the members can not be read.
pub fn is_of_a_member(restored: &Restored, name: &NodeName) -> Result<bool, UnreadableMembership> {
    let Some(latest) = latest_configuration(restored) else {
        return Ok(false);
    };
    let members = Membership::decode(&latest.payload)?;
    Ok(members.everyone().any(|member| member.name == *name))
}

fn latest_configuration(restored: &Restored) -> Option<StoredConfiguration> {
    let in_log = restored.log.configurations.last().map(stored);
    in_log.or_else(|| restored.state.as_ref()?.checkpoint.configurations.last().cloned())
}

/// Reads all rows of the tables and all current values, which verifies their checksums.
///
/// # Errors
/// When one of them is damaged, or the disk fails.
pub fn verify_state(base: &impl Base) -> Result<(), StoreError> {
    raftkv_store::salvage::verify(&base.view()?)
}

/// Applies all durable entries of the log and flushes the whole state to the LSM store. Returns the number of
/// applied entries. It can be repeated after a crash.
///
/// # Errors
/// When the disk fails, or the directory contains nothing to recover ([`holds_anything`]).
pub fn fold_log_into_base<B: Base, D: Disk>(
    reader: &LogReader<D>,
    restored: Restored,
    files: &StateFiles<'_, B, D>,
) -> Result<u64, RecoveryError> {
    if !holds_anything(&restored) {
        return Err(RecoveryError::Nothing);
    }
    let base = restored.log.base.index;
    let last = restored.log.last.index;
    planted!("recovery_leaves_the_uncommitted_out" => let last = last.min(restored.log.hard_state.commit));
    // A flush stores the configuration of its state, which determines the cluster version after a crash.
    let mut in_effect = match &restored.state {
        None => restored.log.configurations.first().map(stored),
        Some(state) => state.checkpoint.configurations.last().cloned(),
    }
    .ok_or_else(UnreadableMembership::missing)?;
    let mut store = match restored.state {
        None => Store::at_version(base.next(), files.store, cluster_version_in(&in_effect.payload)),
        Some(state) => Store::over_base(&state.checkpoint, state.tables, files.store),
    };
    let from = store.applied().unwrap_or(base);
    let mut next = from.next();
    while next <= last {
        let entries = reader.read(next, last, READ_BYTES)?;
        for entry in &entries {
            apply(&mut store, entry, files.base)?;
            if entry.kind == EntryKind::Configuration {
                in_effect = stored(entry);
            }
            if let Some(events) = store.take_events() {
                files.history.push(events);
            }
            if store.memtables_bytes().1 >= files.store.freeze_bytes() {
                flush_now(&mut store, files, vec![in_effect.clone()])?;
            }
            next = entry.id.index.next();
        }
    }
    flush_now(&mut store, files, vec![in_effect])?;
    Ok(last.get().saturating_sub(from.get()))
}

fn apply<B: Base>(store: &mut Store, entry: &Entry, base: &B) -> Result<Option<Outcome>, StoreError> {
    loop {
        if let Applied::Done(outcome) = store.apply(entry) {
            return Ok(outcome);
        }
        let missing = store.missing(std::iter::once(entry));
        let through = missing.through.unwrap_or(entry.id.index);
        let keys: Vec<_> = missing.keys.into_iter().collect();
        let found = BaseRecords::read(&base.view()?, &keys, missing.ranges)?;
        store.gathered(through, found);
    }
}

fn flush_now<B: Base, D: Disk>(
    store: &mut Store,
    files: &StateFiles<'_, B, D>,
    configurations: Vec<StoredConfiguration>,
) -> Result<(), StoreError> {
    let immutable = store.freeze(configurations, None);
    files.history.seal(immutable.number())?;
    let images = files.history.image_writer(immutable.number(), None)?;
    flush_memtable(&immutable, files.base, images, &mut |_| {})?;
    store.flushed_up_to(immutable.number());
    drop(store.release());
    Ok(())
}

/// Gives a directory whose LSM store contains everything a new identity and a new log, and adapts the LSM
/// store to them. It can be repeated after a crash. The new cluster fences no node of the old one.
///
/// # Errors
/// When the LSM store belongs to no member, or the disk fails.
pub fn begin_anew<B: Base, D: Disk>(
    (disk, log): (&D, LogConfig),
    (base, history): (&B, &History<D>),
    name: &NodeName,
    successor: Successor,
) -> Result<BegunAnew, RecoveryError> {
    begin_anew_at((disk, log), (base, history), name, (successor, Moment::default())).map(|new| new.begun)
}

/// What an operator has decided about the cluster whose data a new one continues (R110).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Succession {
    /// The old cluster may live on, as during a test restore.
    #[default]
    Independent,
    /// The old cluster is dead, and the new one fences its nodes if they return.
    Superseding,
}

/// Result of [`begin_anew_at`].
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// Its member and its first revision.
    pub begun: BegunAnew,
    /// The cluster that it supersedes. Data of etcd names none, and cluster version 1 cannot record one.
    pub superseded: Option<ClusterId>,
}

/// The occasion on which a new cluster begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    /// The time in microseconds since 1970.
    pub now_us: Option<u64>,
    /// Whether the data is that of a node, and not of a backup.
    pub is_recovery: bool,
    /// Whether the new cluster fences the old one.
    pub succession: Succession,
}

/// Like [`begin_anew`], with the time and the decision of the operator.
pub fn begin_anew_at<B: Base, D: Disk>(
    (disk, log): (&D, LogConfig),
    (base, history): (&B, &History<D>),
    name: &NodeName,
    (successor, moment): (Successor, Moment),
) -> Result<NewCluster, RecoveryError> {
    let mut checkpoint = checkpoint_in(&base.view()?)?.ok_or(RecoveryError::Nothing)?;
    let latest = checkpoint.configurations.last().ok_or(RecoveryError::Nothing)?;
    let version = cluster_version_in(&latest.payload);
    let payload = latest.payload.clone();
    let (latest, member_table) = Membership::decode_with_member_table(&payload)?;
    let (membership, payload) = if latest.cluster == successor.cluster {
        (latest, payload)
    } else {
        let membership = alone(&latest, name, successor).ok_or(RecoveryError::Nothing)?;
        let gap = gap::after(&checkpoint, moment, successor.cluster);
        leap(&mut checkpoint, history, gap)?;
        planted!("test_restore_supersedes" => let moment = Moment { succession: Succession::Superseding, ..moment });
        let member_table = match moment.succession {
            Succession::Independent => MemberTable::default(),
            Succession::Superseding => member_table.for_successor(latest.cluster),
        };
        let payload = match version {
            ClusterVersion::V1 => membership.encode(),
            later => membership.encode_with(&member_table, later),
        };
        (membership, payload)
    };
    let (_, member_table) = Membership::decode_with_member_table(&payload)?;
    log::discard(disk)?;
    identity::replace(disk, name, membership.members[0].identity)?;
    let starts_after = checkpoint.applied;
    planted!("recovery_counts_from_one_again" => let starts_after = place(1, 2));
    make_log((disk, log), &membership, &payload, starts_after)?;
    let bootstrap = StoredConfiguration {
        id: place(1, 1),
        payload,
    };
    let (revision, names_from) = (checkpoint.revision, checkpoint.names_from);
    let checkpoint = Checkpoint {
        applied: starts_after,
        configurations: vec![bootstrap.clone()],
        bootstrap: Some(bootstrap),
        ..checkpoint
    };
    rewrite_checkpoint(base, &checkpoint)?;
    let begun = BegunAnew {
        membership,
        revision,
        base: starts_after,
        names_from,
    };
    let superseded = member_table.superseded().first().copied();
    Ok(NewCluster { begun, superseded })
}

/// Creates the gap. History is written first, because the LSM store then refers to its new memtable.
fn leap<D: Disk>(checkpoint: &mut Checkpoint, history: &History<D>, leap: u64) -> Result<(), StoreError> {
    planted!("recovery_gives_names_again" => return Ok(()));
    checkpoint.memtable = checkpoint.memtable.next();
    checkpoint.revision = Revision(checkpoint.revision.0.saturating_add(leap));
    checkpoint.names_from = checkpoint.names_from.saturating_add(leap);
    history.leap(checkpoint.memtable, checkpoint.revision)
}

/// Membership of the new cluster: this node alone. All identities of the old cluster, including this node's
/// former one, are marked as removed. A backup may be restored under a new name; the node announces its
/// address when it starts. Its identities are new, so that old members cannot join it (R65).
fn alone(old: &Membership, name: &NodeName, successor: Successor) -> Option<Membership> {
    let namesake = old.everyone().find(|member| member.name == *name);
    let member = namesake.or_else(|| old.everyone().next())?;
    planted!("recovery_keeps_the_old_cluster" => return Some(Membership::of(old.cluster, vec![member.clone()])));
    let itself = Member {
        name: name.clone(),
        identity: successor.identity,
        voter: true,
        ..member.clone()
    };
    let buried = old.everyone().map(|member| Tombstone {
        identity: member.identity,
        name: member.name.clone(),
    });
    Some(Membership {
        removed: old.removed.iter().cloned().chain(buried).collect(),
        ..Membership::of(successor.cluster, vec![itself])
    })
}

/// Creates a log after the last entry of the old one, with the new configuration as its only entry.
fn make_log<D: Disk>(
    (disk, config): (&D, LogConfig),
    membership: &Membership,
    payload: &Bytes,
    base: EntryId,
) -> Result<(), RecoveryError> {
    let owner = LogOwner {
        cluster: membership.cluster,
        node: membership.members[0].identity,
    };
    let configuration = |id| Entry {
        payload: payload.clone(),
        ..configuration_at(id, membership)
    };
    let bootstrap = configuration(place(1, 1));
    let first = EntryId {
        term: base.term.next(),
        index: base.index.next(),
    };
    let committed = |commit: EntryId| HardState {
        term: commit.term,
        vote: None,
        commit: commit.index,
    };
    let mut log = Log::create(disk.clone(), config, owner, &bootstrap, committed(bootstrap.id))?;
    log.begin_anew(base, committed(base))?;
    let write = Write {
        number: WriteNumber::default(),
        hard_state: committed(first),
        truncate_from: None,
        entries: vec![configuration(first)],
    };
    log.append(&[write])?;
    log.sync()?;
    log.mark()?;
    Ok(())
}

/// Creates the configuration entry for these members, at cluster version 1.
#[must_use]
pub fn configuration_at(id: EntryId, membership: &Membership) -> Entry {
    Entry {
        id,
        kind: EntryKind::Configuration,
        stamp: Stamp::default(),
        payload: membership.encode(),
        configuration: Some(membership.configuration().into()),
    }
}

fn place(term: u64, index: u64) -> EntryId {
    EntryId {
        term: Term(term),
        index: Index::new(index).expect("counted from 1"),
    }
}

fn stored(entry: &Entry) -> StoredConfiguration {
    StoredConfiguration {
        id: entry.id,
        payload: entry.payload.clone(),
    }
}
