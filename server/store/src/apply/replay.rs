//! Replay of another store's history, during a hold (`tables/hold.rs`).

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Branch, ErrorCode, Failure, Hold, LeaseId, MAX_TTL_MS, Replay, ReplayedChange, Revision,
    TxnResult,
};
use raftkv_raft::simulation::planted;

use super::machine::Store;
use crate::effects::kind;
use crate::memory::memtable::Put;
use crate::records::record::Lineage;
use crate::tables::hold::changes_in;
use crate::tables::outcome::Outcome;

impl Store {
    /// Executes a step of a replay.
    pub(super) fn replay(&mut self, step: &Replay<'_>) -> Outcome {
        let refused = |message: &str| Err(Failure::new(ErrorCode::BadRequest, message));
        let (next, mut results) = (Revision(self.revision.0 + 1), Vec::new());
        match (step, self.hold()) {
            (Replay::Hold(wanted), Some(hold)) if *wanted == hold => {}
            (Replay::Hold(_), Some(_)) => return refused("this cluster is on hold for another reason"),
            (Replay::Hold(Hold::Replay), None) if self.revision > Revision(1) || self.lease_count() > 0 => {
                return refused(
                    "only a cluster without keys, leases and history can take the revisions of etcd",
                );
            }
            (Replay::Hold(hold), None) => self.set_hold(Some(*hold)),
            (Replay::Release(ended), hold) if Some(*ended) == hold => self.set_hold(None),
            (Replay::Release(_), _) => {}
            (Replay::Changes { after, .. }, Some(Hold::Replay)) if *after != self.revision => {
                let current = Some(self.revision);
                return Ok(Answer::ConditionFailed { current });
            }
            (Replay::Part { revision, .. } | Replay::Parts { revision, .. }, Some(Hold::Replay))
                if *revision != next =>
            {
                let current = Some(self.revision);
                return Ok(Answer::ConditionFailed { current });
            }
            (Replay::Part { number, changes, .. }, Some(Hold::Replay)) => {
                let (tables, mut context) = self.tables_in_context();
                tables.hold.store_part(*number, changes, &mut context)?;
            }
            (Replay::Parts { count, .. }, Some(Hold::Replay)) => {
                let parts = self.tables.hold.take_first_parts(*count as usize)?;
                self.revision = next;
                self.chunked.replay(parts);
            }
            (Replay::Note(note), Some(Hold::Replay)) => {
                self.tables.hold.set_note(Bytes::copy_from_slice(note));
                self.effects.add_bytes(note);
            }
            (Replay::ReadNote, Some(Hold::Replay)) => results.push(self.tables.hold.read_note(self.revision)),
            (Replay::ReadNote, _) => {}
            (Replay::Changes { through, changes, .. }, Some(Hold::Replay)) => {
                self.tables.hold.take_parts();
                for change in changes {
                    self.replay_change(change);
                }
                if *through > self.revision {
                    self.skip_to(*through);
                }
            }
            (Replay::Leases(leases), Some(Hold::Replay)) => {
                let (tables, mut context) = self.tables_in_context();
                for (id, ttl_ms) in leases {
                    tables.leases.set_lease(*id, *ttl_ms, &mut context);
                }
            }
            _ => return refused("this cluster is not on hold for a replay"),
        }
        Ok(Answer::Txn(TxnResult {
            revision: self.revision,
            branch: Branch::Then,
            results,
        }))
    }

    /// Applies a stored part at the current revision.
    pub(super) fn replay_part(&mut self, part: &[u8]) {
        for change in changes_in(part).expect("a part was encoded or checked here") {
            self.replay_change(&change);
        }
    }

    /// Begins or ends a hold. All leases get new deadlines, which `set_lease` puts off during a hold.
    fn set_hold(&mut self, hold: Option<Hold>) {
        self.tables.hold.set_hold(hold);
        self.effects
            .add(kind::HOLD, hold.map_or(0, |hold| hold as u64 + 1));
        let leases: Vec<_> = self.tables.leases.after(LeaseId(0)).collect();
        let (tables, mut context) = self.tables_in_context();
        for (id, lease) in leases {
            tables.leases.set_lease(id, lease.ttl_ms, &mut context);
        }
    }

    fn replay_change(&mut self, change: &ReplayedChange<'_>) {
        let ReplayedChange {
            key,
            revision,
            record,
        } = *change;
        assert!(
            revision >= self.revision,
            "the changes of a replay were checked for their order"
        );
        if revision.0 > self.revision.0 + 1 {
            self.skip_to(revision);
        }
        // A replay reads no old records, so the prefixes are counted again after it.
        self.sizes.clear();
        self.revision = revision;
        self.effects.add(kind::TXN, revision.0);
        let former_lease = self.tables.leases.lease_of(key);
        match record {
            None => self.remove(kind::DELETED, key, revision),
            Some(record) => {
                if let Some(id) = record.lease.filter(|id| self.tables.leases.get(*id).is_none()) {
                    let (tables, mut context) = self.tables_in_context();
                    tables.leases.set_lease(id, MAX_TTL_MS, &mut context);
                }
                let put = Put {
                    value: record.value,
                    revision,
                    deadline_us: None,
                    lease: record.lease,
                };
                let lineage = Lineage::Known {
                    create_revision: record.create_revision,
                    version: record.version,
                };
                self.effects.add(record.create_revision.0, record.version);
                let given = Some(lineage);
                planted!("replayed_put_counts_its_own_version" => let given = None);
                self.write_as(key, put, given);
            }
        }
        // Old changes name leases that have ended long ago.
        let leases = &self.tables.leases;
        if let Some(id) = former_lease
            && leases.key_count(id) == 0
            && leases.get(id).is_some_and(|lease| lease.ttl_ms == MAX_TTL_MS)
        {
            self.end_lease(id);
        }
    }

    /// Continues at a later revision. The changes before it are unknown, so no watch resumes across them.
    fn skip_to(&mut self, revision: Revision) {
        self.events.skip(Revision(self.revision.0 + 1), revision);
        self.revision = revision;
        self.keep_history_from(revision);
        self.tables.compactions.note_import(revision);
    }
}
