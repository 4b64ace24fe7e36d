//! Replay of another store's history, and the hold during which clients cannot write.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, Branch, Command, ErrorCode, Failure, Hold, LeaseId, MAX_TTL_MS, Replay, ReplayedChange, Revision,
    TxnResult,
};

use super::base::Row;
use super::effects::kind;
use super::machine::Store;
use super::memtable::Put;
use super::outcome::Outcome;
use super::record::Lineage;
use super::rows;
use super::tables::{ChangedRows, Table};

/// Approximate memory of the changed row, in bytes.
const CHANGED_BYTES: u64 = 64;

/// The table. It has one row during a hold.
#[derive(Clone, Debug, Default)]
pub(super) struct HoldTable {
    hold: Option<Hold>,
    is_changed: bool,
}

impl Table for HoldTable {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::HOLD]
    }

    fn restore(&mut self, _: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.hold = Some(postcard::from_bytes(value).map_err(|_| "the reason of the hold is unknown")?);
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        u64::from(self.is_changed) * CHANGED_BYTES
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        let encode = |hold| {
            postcard::to_allocvec(&hold)
                .expect("plain data always encodes")
                .into()
        };
        let row = std::mem::take(&mut self.is_changed).then(|| Row {
            key: Bytes::from_static(&[rows::HOLD]),
            value: self.hold.map(encode),
        });
        Box::new(Vec::from_iter(row))
    }
}

impl Store {
    /// The reason why clients cannot write; `None`: they can.
    #[must_use]
    pub fn hold(&self) -> Option<Hold> {
        self.tables.hold.hold
    }

    /// Refuses a command that must wait for the end of the hold.
    pub(super) fn check_hold(&self, command: &Command<'_>) -> Result<(), Failure> {
        let message = match (self.hold(), command) {
            (None, _)
            | (
                Some(_),
                Command::Tick
                | Command::WallTime { .. }
                | Command::Authors { .. }
                | Command::KeepHistoryFrom { .. }
                | Command::Scrub { .. }
                | Command::Replay(_)
                | Command::RenewLeases { .. }
                | Command::OpenSession { .. }
                | Command::OpenSessionAs { .. }
                | Command::RenewSession { .. }
                | Command::CloseSession { .. },
            )
            | (Some(Hold::Replay), Command::Auth(_) | Command::Compact { .. }) => return Ok(()),
            (Some(Hold::Replay), _) => "this cluster accepts writes when it has replayed the history of etcd",
            (Some(_), _) => "this cluster accepts writes when a majority of its members has the data of etcd",
        };
        Err(Failure::new(ErrorCode::NotServing, message))
    }

    /// Executes a step of a replay.
    pub(super) fn replay(&mut self, step: &Replay<'_>) -> Outcome {
        let refused = |message: &str| Err(Failure::new(ErrorCode::BadRequest, message));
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
            (Replay::Changes { through, changes, .. }, Some(Hold::Replay)) => {
                for change in changes {
                    self.replay_change(change);
                }
                if *through > self.revision {
                    self.skip_to(*through);
                }
            }
            (Replay::Leases(leases), Some(Hold::Replay)) => {
                for (id, ttl_ms) in leases {
                    self.set_lease(*id, *ttl_ms);
                }
            }
            _ => return refused("this cluster is not on hold for a replay"),
        }
        Ok(Answer::Txn(TxnResult {
            revision: self.revision,
            branch: Branch::Then,
            results: Vec::new(),
        }))
    }

    /// Begins or ends a hold. All leases get new deadlines, which [`Store::set_lease`] puts off during a hold.
    fn set_hold(&mut self, hold: Option<Hold>) {
        self.tables.hold = HoldTable {
            hold,
            is_changed: true,
        };
        self.effects
            .add(kind::HOLD, hold.map_or(0, |hold| hold as u64 + 1));
        let leases: Vec<_> = self.tables.leases.after(LeaseId(0)).collect();
        for (id, lease) in leases {
            self.set_lease(id, lease.ttl_ms);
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
        self.revision = revision;
        self.effects.add(kind::TXN, revision.0);
        let former_lease = self.tables.leases.lease_of(key);
        match record {
            None => self.remove(kind::DELETED, key, revision),
            Some(record) => {
                if let Some(id) = record.lease.filter(|id| self.tables.leases.get(*id).is_none()) {
                    self.set_lease(id, MAX_TTL_MS);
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
                self.write_as(key, put, Some(lineage));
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
