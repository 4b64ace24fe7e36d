//! Holds, during which clients cannot write and no lease expires, and the replay of another store.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Branch, Command, ErrorCode, Hold, KeyValue, LeaseId, MAX_TTL_MS, OpResult, Record, Replay,
    ReplayedChange, Revision, TxnResult,
};
use raftkv_raft::simulation::mark;

use super::{Model, Outcome};

/// A key, the revision of its change, and its new record.
type Change = (Bytes, u64, Option<Record>);

/// Data that a replay stores until the end of its hold.
#[derive(Debug, Default)]
pub(super) struct Replayed {
    note: Bytes,
    /// Parts of the next revision.
    parts: Vec<Vec<Change>>,
    /// Term of the entry with the first part.
    parts_term: u64,
}

/// Returns the key, the revision and the new record of each change of a replay.
pub fn replayed_changes(changes: &[ReplayedChange<'_>]) -> Vec<Change> {
    let change = |change: &ReplayedChange<'_>| {
        let record = change.record.map(|record| Record {
            value: Bytes::copy_from_slice(record.value),
            create_revision: record.create_revision,
            mod_revision: change.revision,
            version: record.version,
            lease: record.lease,
        });
        (Bytes::copy_from_slice(change.key), change.revision.0, record)
    };
    changes.iter().map(change).collect()
}

impl Model {
    /// Returns whether there was a hold after the entry at `index`.
    pub fn is_held_at(&self, index: u64) -> bool {
        self.hold.at_of(index, &()).is_some()
    }

    pub(super) fn is_held(&self) -> bool {
        self.hold.now(&()).is_some()
    }

    /// Returns whether another store is being replayed.
    pub fn is_replaying(&self) -> bool {
        self.hold.now(&()) == Some(&Hold::Replay)
    }

    /// Returns whether a command is executed. A refused one has no result, as if it had never been proposed.
    pub(super) fn passes_hold(&self, command: &Command<'_>) -> bool {
        let is_write = match command {
            // A replay copies the users and compactions of the other store with these commands.
            Command::Admin(_) | Command::Compact { .. } => !self.is_replaying(),
            Command::Put { .. }
            | Command::Delete { .. }
            | Command::Txn(_)
            | Command::EtcdTxn(_)
            | Command::Import { .. }
            | Command::Once { .. }
            | Command::GrantLease { .. }
            | Command::RevokeLease { .. } => true,
            _ => false,
        };
        let is_refused = is_write && self.is_held();
        if is_refused {
            mark("tenants: a write was refused during a hold");
        }
        !is_refused
    }

    pub(super) fn replay(&mut self, step: &Replay<'_>) -> Outcome {
        let hold = self.hold.now(&()).copied();
        let mut results = Vec::new();
        match step {
            Replay::Hold(wanted) if hold == Some(*wanted) => {}
            Replay::Hold(wanted) => {
                let is_written = self.revision > 1 || self.leases.all_now().next().is_some();
                if hold.is_some() || (*wanted == Hold::Replay && is_written) {
                    return Err(ErrorCode::BadRequest);
                }
                self.change_hold(Some(*wanted))?;
            }
            Replay::Release(ended) if hold == Some(*ended) => self.change_hold(None)?,
            Replay::ReadNote if self.is_replaying() => results.push(self.note()),
            Replay::Release(_) | Replay::ReadNote => {}
            _ if !self.is_replaying() => return Err(ErrorCode::BadRequest),
            _ if needed_revision(step).is_some_and(|needed| needed != self.revision) => {
                mark("jobs: a step of a replay arrived again after its revision");
                let current = Some(Revision(self.revision));
                return Ok(Answer::ConditionFailed { current });
            }
            _ => self.replay_on_hold(step)?,
        }
        Ok(Answer::Txn(TxnResult {
            revision: Revision(self.revision),
            branch: Branch::Then,
            results,
        }))
    }

    fn change_hold(&mut self, hold: Option<Hold>) -> Result<(), ErrorCode> {
        if self.is_replaying() && self.revision > 1 {
            mark("jobs: a replay was completed");
        }
        self.hold.set(self.index(), &(), hold);
        self.replayed = Replayed::default();
        let leases = Vec::from_iter(self.leases.all_now().map(|(id, _)| *id));
        if !leases.is_empty() && hold.is_none() {
            mark("tenants: the end of a hold renewed leases");
        }
        self.renew_leases(&leases).map(drop)
    }

    fn note(&self) -> OpResult {
        let record = Record {
            value: self.replayed.note.clone(),
            create_revision: Revision(self.revision),
            mod_revision: Revision(self.revision),
            version: 1,
            lease: None,
        };
        let key = Bytes::from_static(b"note");
        OpResult::Got {
            kvs: vec![KeyValue { key, record }],
            count: 1,
        }
    }

    fn replay_on_hold(&mut self, step: &Replay<'_>) -> Result<(), ErrorCode> {
        let replayed = &mut self.replayed;
        match step {
            Replay::Changes { through, changes, .. } => {
                replayed.parts.clear();
                replayed_changes(changes)
                    .into_iter()
                    .for_each(|change| self.replay_change(change));
                if through.0 > self.revision {
                    self.skip_to(through.0);
                }
            }
            Replay::Part { number, changes, .. } => {
                if replayed.parts.is_empty() {
                    replayed.parts_term = self.moment.term;
                }
                if replayed.parts.len() == *number as usize {
                    replayed.parts.push(Vec::new());
                }
                let part = replayed.parts.get_mut(*number as usize);
                *part.ok_or(ErrorCode::BadRequest)? = replayed_changes(changes);
            }
            Replay::Parts { count, .. } => {
                let parts = replayed.parts.get(..*count as usize);
                let changes = parts.ok_or(ErrorCode::BadRequest)?.concat();
                replayed.parts.clear();
                if replayed.parts_term != self.moment.term {
                    mark("jobs: the parts of a replayed revision were applied under a later leader");
                }
                changes.into_iter().for_each(|change| self.replay_change(change));
            }
            Replay::Note(note) => replayed.note = Bytes::copy_from_slice(note),
            Replay::Leases(leases) => {
                for (id, ttl_ms) in leases {
                    self.let_lease_live(*id, *ttl_ms, self.moment.term);
                }
            }
            other => unreachable!("no run draws {other:?}"),
        }
        Ok(())
    }

    /// Applies a change under its own revision. A lease that only changes have named exists while it has keys.
    fn replay_change(&mut self, (key, revision, record): Change) {
        if revision > self.revision + 1 {
            self.skip_to(revision);
        }
        self.revision = revision;
        let former = self.latest(&key).and_then(|old| old.lease);
        let named = record.as_ref().and_then(|record| record.lease);
        if let Some(id) = named.filter(|id| self.leases.now(id).is_none()) {
            self.let_lease_live(id, MAX_TTL_MS, self.moment.term);
        }
        self.set(&key, record, None);
        let is_unused = |id: &LeaseId| {
            let is_only_named = self
                .leases
                .now(id)
                .is_some_and(|lease| lease.ttl_ms == MAX_TTL_MS);
            is_only_named && self.keys_on(*id, revision).is_empty()
        };
        if let Some(id) = former.filter(is_unused) {
            mark("jobs: a lease of a replay ended with its last key");
            self.leases.set(self.index(), &id, None);
        }
    }
}

/// Returns the revision at which a step must find the store, if it has changes.
fn needed_revision(step: &Replay<'_>) -> Option<u64> {
    match step {
        Replay::Changes { after, .. } => Some(after.0),
        Replay::Part { revision, .. } | Replay::Parts { revision, .. } => Some(revision.0 - 1),
        _ => None,
    }
}
