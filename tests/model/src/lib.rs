//! Do the committed entries produce the right state and the right answers?
//!
//! The model applies the committed entries to an empty state. It follows the rules of the data
//! model, not the code of the store, and it is slow and simple. It keeps every version of every key, so any
//! answer can be checked, and the result of every proposal at each position where it was committed.
//!
//! ```text
//! txn.rs      transactions
//! history.rs  compactions, and watches that must resume
//! hold.rs     holds, and the replay of another store
//! sizes.rs    size limits
//! tenure.rs   leases, sessions and idempotency keys
//! users.rs    users, roles, tokens and guards
//! ```

mod history;
mod hold;
mod sizes;
mod tenure;
mod txn;
mod users;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use raftkv_protocol::AdminCommand;
use raftkv_protocol::{
    Answer, CheckedCommand, ClusterVersion, Command, Condition, Dialect, ErrorCode, KeySpan, LeaseId, Owner,
    Record, Revision, SessionId, decode_command, split_guard,
};
use raftkv_raft::{Entry, EntryKind, Stamp};

use self::history::Trims;
pub use self::hold::replayed_changes;
use self::tenure::Versions;
pub use self::tenure::{Lease, Named, Session};
pub use self::users::Listed;
use self::users::Users;

/// Result of a command: the same on every node.
pub type Outcome = Result<Answer, ErrorCode>;

/// Identity of a proposal, regardless of its sender and the number of its copies: a command, and its sequence
/// number in a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProposalId {
    command: u64,
    session: u64,
    sequence: u64,
}

impl ProposalId {
    /// Returns the identity of the proposal with this payload and stamp.
    pub fn of(command: &[u8], stamp: &Stamp) -> ProposalId {
        // Each node puts its own guard before the command. Under an idempotency key, it also draws an id, and drops the terms
        // that its cluster version lacks.
        let parts = match decode_command(command) {
            Ok(Command::Once {
                idempotency_key,
                command,
            }) => (idempotency_key, Command::without_drawn_id(command)),
            _ => (
                &[][..],
                split_guard(command).map_or(command, |(_, command)| command),
            ),
        };
        ProposalId {
            command: BuildHasherDefault::<DefaultHasher>::new().hash_one(parts),
            session: stamp.session,
            sequence: stamp.sequence,
        }
    }

    /// Returns the identity of a client's write.
    pub fn of_request(command: &CheckedCommand) -> ProposalId {
        let once = command.once();
        let stamp = Stamp {
            session: once.map_or(0, |once| once.session.0),
            sequence: once.map_or(0, |once| once.sequence),
            ..Stamp::default()
        };
        ProposalId::of(command.encoded(), &stamp)
    }

    /// Returns a number that is the same for all copies of the proposal.
    pub fn number(self) -> u64 {
        self.command
    }
}

/// Identifier of one attempt of one operation. It is unique in a run, and the first eight bytes of each
/// written value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Attempt(pub u64);

impl Attempt {
    /// Returns the attempt that wrote a value.
    pub fn of_value(value: &[u8]) -> Option<Attempt> {
        let id = value.get(..8)?;
        Some(Attempt(u64::from_le_bytes(id.try_into().ok()?)))
    }

    /// Returns a value that contains the attempt.
    pub fn value(self, padding: usize) -> Bytes {
        let mut value = self.0.to_le_bytes().to_vec();
        value.resize(8 + padding, b'.');
        value.into()
    }
}

/// Time and origin of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Virtual time at which the entry first appeared in any log, in microseconds.
    pub seen_us: u64,
    /// Time of the first request for the entry, if known.
    pub asked_us: Option<u64>,
}

/// Lease or session that expired.
#[derive(Clone, Debug)]
pub struct Ended {
    /// Its kind and id.
    pub what: String,
    /// Its id, if it is a lease.
    pub lease: Option<LeaseId>,
    /// Its time to live.
    pub ttl_ms: u64,
    /// Last grant or renewal of the full lifetime.
    pub renewed: Moment,
    /// The entry before which it expired.
    pub at: Moment,
    /// Whether it was due earlier, but the entries since then had too much else to expire.
    pub has_waited: bool,
}

/// Result of a proposal at one position in the log.
#[derive(Clone, Debug)]
pub struct Done {
    /// Index of the entry.
    pub index: u64,
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Revision of the state on which the proposal was executed.
    pub revision_before: u64,
    /// Result of the command.
    pub outcome: Outcome,
}

/// State of a key from one revision on.
#[derive(Clone, Debug)]
struct Version {
    since: u64,
    record: Option<Record>,
    deadline_us: Option<u64>,
}

/// Result of a write, and its index.
#[derive(Clone, Debug)]
pub struct Effect {
    /// Index of the entry.
    pub index: u64,
    /// Answer to the write.
    pub answer: Answer,
}

/// Numbers of the store after an entry.
#[derive(Clone, Copy, Debug)]
struct After {
    revision: u64,
    log_time_us: u64,
    oldest_kept: u64,
}

/// Model of the replicated store.
pub struct Model {
    version_in: fn(&[u8]) -> ClusterVersion,
    version: ClusterVersion,
    revision: u64,
    log_time_us: u64,
    oldest_kept: u64,
    trims: Trims,
    /// Offset between the index of an entry and the ids of the leases and sessions that it creates. A
    /// recovery raises it.
    names_from: u64,
    keys: BTreeMap<Bytes, Vec<Version>>,
    deadlines: BTreeSet<(u64, Bytes)>,
    /// Numbers of the store after each index, starting at index 1.
    after: Vec<After>,
    effects: HashMap<Attempt, Effect>,
    leases: Versions<LeaseId, Lease>,
    sessions: Versions<SessionId, Session>,
    /// Idempotency keys, by the index of the executed entry.
    names: Versions<u64, Named>,
    /// Size of all answers that were ever stored under them.
    cached_response_bytes: usize,
    users: Versions<(), Users>,
    /// The last time of day that a leader has recorded, and its log time.
    wall_time_us: Option<(u64, u64)>,
    hold: Versions<(), raftkv_protocol::Hold>,
    replayed: hold::Replayed,
    done: HashMap<ProposalId, Vec<Done>>,
    /// Moment of the entry that is being applied.
    moment: Moment,
    /// The client that a lease of that entry is charged to.
    caller: Option<Owner>,
    ended: Vec<Ended>,
    /// The log time of the previous entry, if that has expired as much as one entry may.
    backlog_until_us: Option<u64>,
}

impl Model {
    /// Returns an empty store. `version_in` reads the cluster version from the payload of a configuration entry.
    pub fn new(version_in: fn(&[u8]) -> ClusterVersion) -> Model {
        Model {
            version_in,
            version: ClusterVersion::V1,
            revision: 1,
            log_time_us: 0,
            oldest_kept: 1,
            trims: Trims::default(),
            names_from: 0,
            keys: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            after: Vec::new(),
            effects: HashMap::new(),
            leases: Versions::default(),
            sessions: Versions::default(),
            names: Versions::default(),
            cached_response_bytes: 0,
            users: Versions::default(),
            wall_time_us: None,
            hold: Versions::default(),
            replayed: hold::Replayed::default(),
            done: HashMap::new(),
            moment: Moment::default(),
            caller: None,
            ended: Vec::new(),
            backlog_until_us: None,
        }
    }

    /// Applies the next committed entry, and returns the attempt that a put carries in its value.
    pub fn apply(&mut self, entry: &Entry, moment: Moment) -> Option<Attempt> {
        self.moment = moment;
        self.log_time_us = self.log_time_us.max(entry.stamp.log_time_us);
        self.end_due();
        self.end_limits();
        self.follow_wall_time(entry);
        let attempt = match (entry.kind, decode_command(&entry.payload)) {
            (EntryKind::Command, Ok(command)) => self.apply_command(entry, &command),
            (EntryKind::Command | EntryKind::Noop | EntryKind::Configuration, _) => None,
        };
        self.follow_version(entry);
        self.after.push(After {
            revision: self.revision,
            log_time_us: self.log_time_us,
            oldest_kept: self.oldest_kept,
        });
        attempt
    }

    fn apply_command(&mut self, entry: &Entry, command: &Command<'_>) -> Option<Attempt> {
        let index = self.index();
        let revision_before = self.revision;
        let outcome = self.execute_entry(entry, command)?;
        let attempt = match (command, &outcome) {
            (Command::Put { value, .. }, Ok(answer)) => Attempt::of_value(value).inspect(|attempt| {
                let answer = answer.clone();
                self.effects.insert(*attempt, Effect { index, answer });
            }),
            _ => None,
        };
        let done = Done {
            index,
            term: self.moment.term,
            revision_before,
            outcome,
        };
        let id = ProposalId::of(&entry.payload, &entry.stamp);
        self.done.entry(id).or_default().push(done);
        attempt
    }

    /// Executes a command. Returns `None` if the command has no answer.
    fn execute(&mut self, command: &Command<'_>) -> Option<Outcome> {
        Some(match *command {
            Command::Put {
                key,
                value,
                condition,
                ttl_ms,
            } => self.put(key, value, condition, ttl_ms),
            Command::Delete { key, condition } => Ok(self.delete(key, condition)),
            Command::Txn(ref txn) => self.transact(txn, Dialect::Native, None),
            Command::EtcdTxn(ref txn) => self.transact(txn, Dialect::Etcd, None),
            Command::Import { floor, ref txn } => self.import(floor, txn),
            Command::Once {
                idempotency_key,
                command,
            } => return self.execute_named(idempotency_key, command),
            Command::Admin(ref change) => match **change {
                AdminCommand::Forget(forgetting) => self.forget(forgetting),
                _ => self.change_users(change),
            },
            Command::GrantLease { id, ttl_ms } => self.grant_lease(id, ttl_ms),
            Command::RenewLeases { ref ids } => self.renew_leases(ids),
            Command::RevokeLease { id } => self.revoke_lease(id),
            Command::OpenSession { ttl_ms } => {
                let session = SessionId(self.fresh_name());
                self.open_session(session, ttl_ms)
            }
            Command::OpenSessionAs { session, ttl_ms } => self.open_session(session, ttl_ms),
            Command::RenewSession { session } => self.keep_session(session),
            Command::CloseSession { session } => self.close_session(session),
            Command::Compact { oldest } => self.compact(oldest),
            Command::KeepHistoryFrom { oldest } => {
                self.oldest_kept = self.oldest_kept.max(oldest.0.min(self.revision));
                return None;
            }
            Command::Replay(ref step) => self.replay(step),
            Command::Tick | Command::WallTime { .. } | Command::Authors { .. } | Command::Scrub { .. } => {
                return None;
            }
        })
    }

    fn put(&mut self, key: &[u8], value: &[u8], condition: Condition, ttl_ms: Option<u64>) -> Outcome {
        let key = Bytes::copy_from_slice(key);
        let old = self.latest(&key);
        if !is_met(condition, old.as_ref()) {
            return Ok(failed(old.as_ref()));
        }
        self.check_sizes(&[(key.clone(), Some(value.len()))].into())?;
        let mod_revision = Revision(self.revision + 1);
        let record = Record {
            value: Bytes::copy_from_slice(value),
            create_revision: old.as_ref().map_or(mod_revision, |old| old.create_revision),
            mod_revision,
            version: old.as_ref().map_or(0, |old| old.version) + 1,
            lease: None,
        };
        let deadline_us = ttl_ms.map(|ttl_ms| self.log_time_us + ttl_ms * 1000);
        self.change(&key, Some(record), deadline_us);
        Ok(Answer::Put {
            revision: mod_revision,
        })
    }

    fn delete(&mut self, key: &[u8], condition: Condition) -> Answer {
        let key = Bytes::copy_from_slice(key);
        let old = self.latest(&key);
        if !is_met(condition, old.as_ref()) {
            return failed(old.as_ref());
        }
        if old.is_some() {
            self.change(&key, None, None);
        }
        Answer::Deleted {
            existed: old.is_some(),
            revision: Revision(self.revision),
        }
    }

    /// Returns the index of the entry that is being applied.
    pub fn index(&self) -> u64 {
        self.after.len() as u64 + 1
    }

    /// Applies a recovery: its last entry leaves the store at this revision, and new ids start at
    /// `names_from`.
    pub fn leap(&mut self, revision: u64, names_from: u64) {
        self.revision = revision;
        self.names_from = names_from;
        self.trims.forget_through(revision);
        if let Some(last) = self.after.last_mut() {
            last.revision = revision;
        }
    }

    /// Returns the id of a lease or session that the current entry creates.
    pub fn fresh_name(&self) -> u64 {
        self.names_from + self.index()
    }

    /// Applies a change that is a transaction of its own.
    fn change(&mut self, key: &Bytes, record: Option<Record>, deadline_us: Option<u64>) {
        self.revision += 1;
        self.set(key, record, deadline_us);
    }

    /// Applies a change of the transaction that created the latest revision.
    fn set(&mut self, key: &Bytes, record: Option<Record>, deadline_us: Option<u64>) {
        let versions = self.keys.entry(key.clone()).or_default();
        if let Some(old) = versions.last().and_then(|version| version.deadline_us) {
            self.deadlines.remove(&(old, key.clone()));
        }
        if let Some(at) = deadline_us {
            self.deadlines.insert((at, key.clone()));
        }
        versions.push(Version {
            since: self.revision,
            record,
            deadline_us,
        });
    }

    fn latest(&self, key: &[u8]) -> Option<Record> {
        self.keys.get(key)?.last()?.record.clone()
    }

    /// Returns the latest record of a key with its deadline.
    fn cell(&self, key: &[u8]) -> Option<(Record, Option<u64>)> {
        let version = self.keys.get(key)?.last()?;
        Some((version.record.clone()?, version.deadline_us))
    }

    /// Returns the keys attached to a lease at a revision, in order.
    pub fn keys_on(&self, id: LeaseId, revision: u64) -> Vec<Bytes> {
        let hanging = self
            .state_at(revision)
            .filter(|(_, record, _)| record.lease == Some(id));
        hanging.map(|(key, ..)| key.clone()).collect()
    }

    /// Returns the result of a proposal at each position where it was committed.
    pub fn done(&self, id: ProposalId) -> &[Done] {
        self.done.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Returns the leases and sessions that expired since the last call.
    pub fn take_ended(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the range of entries after which the store was at this revision.
    pub fn indices_at(&self, revision: u64) -> std::ops::RangeInclusive<u64> {
        let first = self.after.partition_point(|after| after.revision < revision);
        let end = self.after.partition_point(|after| after.revision <= revision);
        first as u64 + 1..=end as u64
    }

    /// Returns the effect of an attempt, if it was committed.
    pub fn effect(&self, attempt: Attempt) -> Option<&Effect> {
        self.effects.get(&attempt)
    }

    /// Returns the revision after the entry at `index`.
    pub fn revision_at_index(&self, index: u64) -> Option<u64> {
        self.after_index(index).map(|after| after.revision)
    }

    /// Returns the log time after the entry at `index`.
    pub fn log_time_at_index(&self, index: u64) -> Option<u64> {
        self.after_index(index).map(|after| after.log_time_us)
    }

    /// Returns the oldest kept revision after the entry at `index`.
    pub fn oldest_kept_at_index(&self, index: u64) -> Option<u64> {
        self.after_index(index).map(|after| after.oldest_kept)
    }

    fn after_index(&self, index: u64) -> Option<After> {
        match index {
            0 => Some(After {
                revision: 1,
                log_time_us: 0,
                oldest_kept: 1,
            }),
            _ => self.after.get(index as usize - 1).copied(),
        }
    }

    /// Returns the oldest revision that the cluster has agreed to keep.
    pub fn oldest_kept(&self) -> u64 {
        self.oldest_kept
    }

    /// Returns all keys that ever existed, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.keys()
    }

    /// Returns keys, records and deadlines at a revision, in the order of keys.
    pub fn state_at(&self, revision: u64) -> impl Iterator<Item = (&Bytes, &Record, Option<u64>)> {
        self.keys.iter().filter_map(move |(key, versions)| {
            let count = versions.partition_point(|version| version.since <= revision);
            let version = versions[..count].last()?;
            Some((key, version.record.as_ref()?, version.deadline_us))
        })
    }

    /// Returns the latest revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the record of a key at a revision.
    pub fn record_at(&self, key: &[u8], revision: u64) -> Option<Record> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|version| version.since <= revision);
        versions[..count].last()?.record.clone()
    }

    /// Returns all changes of the given keys at `from..=to`, in the order of keys: each with its revision and
    /// the new state of the key.
    pub fn changes_of(
        &self,
        span: &KeySpan,
        from: u64,
        to: u64,
    ) -> impl Iterator<Item = (&Bytes, u64, Option<&Record>)> {
        let keys = self.keys.iter().filter(|(key, _)| span.contains(key));
        keys.flat_map(move |(key, versions)| {
            let first = versions.partition_point(|version| version.since < from);
            let within = versions[first..]
                .iter()
                .take_while(move |version| version.since <= to);
            within.map(move |version| (key, version.since, version.record.as_ref()))
        })
    }

    /// Returns whether the revision deleted this key.
    pub fn is_deletion(&self, key: &[u8], revision: u64) -> bool {
        let version = self.keys.get(key).and_then(|versions| {
            let at = versions
                .binary_search_by_key(&revision, |version| version.since)
                .ok()?;
            versions.get(at)
        });
        version.is_some_and(|version| version.record.is_none())
    }

    /// Returns whether, at some revision in `from..=to`, the last change of the key was `current` (`None`:
    /// absent).
    pub fn was_ever(&self, key: &[u8], current: Option<Revision>, from: u64, to: u64) -> bool {
        let Some(versions) = self.keys.get(key) else {
            return current.is_none();
        };
        let first = versions.partition_point(|version| version.since <= from);
        let before = match first {
            0 => current.is_none(),
            _ => matches(&versions[first - 1], current),
        };
        before
            || versions[first..]
                .iter()
                .take_while(|version| version.since <= to)
                .any(|version| matches(version, current))
    }
}

fn matches(version: &Version, current: Option<Revision>) -> bool {
    version.record.as_ref().map(|record| record.mod_revision) == current
}

fn is_met(condition: Condition, record: Option<&Record>) -> bool {
    match condition {
        Condition::Always => true,
        Condition::Absent => record.is_none(),
        Condition::ModRevision(revision) => record.is_some_and(|record| record.mod_revision == revision),
    }
}

fn failed(record: Option<&Record>) -> Answer {
    Answer::ConditionFailed {
        current: record.map(|record| record.mod_revision),
    }
}
