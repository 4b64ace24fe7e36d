//! Replicated tables that are completely in memory as well as in the LSM store. They are read once, at startup
//! or after a snapshot was installed. A new one implements [`Table`] and gets a line in `tables!` below.
//!
//! A command that changes only one table is a method of that table. Commands that also change records are in
//! `apply/`.
//!
//! # Files
//! ```text
//! context.rs      what a command may use besides its table
//! leases.rs       table of leases
//! sessions.rs     table of sessions
//! once.rs         tables of idempotency keys; their cached responses are not all in memory
//! compactions.rs  table of the compactions and imports of clients
//! auth.rs         table of users, roles and tokens
//! hold.rs         table of the hold that keeps clients from writing
//! deadlines.rs    index of the keys that expire next
//! shares.rs       quotas: the part of these tables that one client can use
//! holdings.rs     the part that each client uses
//! outcome.rs      results of commands, stored for retries
//! planted.rs      wrong logic of planted bugs
//! ```
//!
//! # A new table
//! A table with its command touches these files:
//!
//! | files | change |
//! |---|---|
//! | `store/tables/NAME.rs` | the table: `impl Table`, and what the command does |
//! | `store/records/rows.rs`, `store/tables/mod.rs` | its key space; its line in the list, for restart, snapshot and backup |
//! | `protocol/src/command.rs` | a variant of `Command`, with its cluster version |
//! | `protocol/src/command/walk.rs` | what it touches, which decides about permissions and rate limits |
//! | `store/apply/execute.rs`, `store/apply/needs.rs` | the call; the records that it reads, if any |
//! | `store/effects.rs` | its number in the state hash |
//! | `access/audit/actions.rs` | its line in the audit trail |
//! | `protocol/src/`, `store/tables/outcome.rs` | only for a new kind of answer: a variant of `Answer` |
//!
//! Each interface that offers the command adds its own files, and the simulator its model.

pub(super) mod auth;
pub(super) mod compactions;
pub(super) mod context;
pub(super) mod deadlines;
pub(super) mod hold;
pub(super) mod holdings;
pub(super) mod leases;
pub(super) mod once;
pub(super) mod outcome;
#[cfg(any(test, feature = "simulation"))]
mod planted;
pub(super) mod sessions;
mod shares;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use raftkv_protocol::{LeaseId, SessionId};
use raftkv_raft::Index;

use crate::base::{BaseView, Row};
use crate::error::StoreError;
use crate::records::key::Key;
use crate::records::reading::damaged;
use crate::records::{checkpoint, rows};
use auth::AuthTable;
use compactions::Compactions;
use deadlines::Deadlines;
use hold::HoldTable;
use leases::Leases;
use once::OnceTable;
use once::batches::Batches;
use once::cached_responses::ChangedCachedResponses;
use outcome::Outcome;
use sessions::Sessions;

/// A replicated table.
pub(super) trait Table {
    /// First bytes of the keys of its rows.
    fn key_spaces(&self) -> &'static [u8];

    /// Adds a stored row. Rows arrive in ascending order.
    ///
    /// # Errors
    /// A description of the problem, if the row is invalid.
    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str>;

    /// Approximate memory that the next flush needs for the changes, in bytes.
    fn changed_bytes(&self) -> u64;

    /// Takes the changes since the last freeze.
    fn take_changed(&mut self) -> Box<dyn ChangedRows>;
}

/// Changes of one table, with their state at a freeze.
pub(super) trait ChangedRows: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// The rows, ascending.
    fn rows(&self) -> Box<dyn Iterator<Item = Row> + '_>;
}

impl ChangedRows for Vec<Row> {
    fn rows(&self) -> Box<dyn Iterator<Item = Row> + '_> {
        Box::new(self.iter().cloned())
    }
}

/// Error of [`Table::restore`].
pub(super) const SHORT_KEY: &str = "the key of a row is too short";

macro_rules! tables {
    ($($name:ident: $table:ty,)+) => {
        /// The replicated tables of a state.
        #[derive(Clone, Debug, Default)]
        pub struct Tables {
            $(pub(super) $name: $table,)+
        }

        impl Tables {
            fn each(&mut self) -> impl Iterator<Item = &mut dyn Table> {
                [$(&mut self.$name as &mut dyn Table),+].into_iter()
            }

            /// Memory for the changes since the last freeze, in bytes.
            pub(super) fn changed_bytes(&self) -> u64 {
                0 $(+ self.$name.changed_bytes())+
            }
        }
    };
}

// In the order of their key spaces.
tables! {
    deadlines: Deadlines,
    leases: Leases,
    sessions: Sessions,
    once: OnceTable,
    compactions: Compactions,
    auth: AuthTable,
    hold: HoldTable,
    batches: Batches,
}

impl Tables {
    /// Takes the changes since the last freeze.
    pub(super) fn take_changed(&mut self) -> ChangedTables {
        let spaces = self.each().flat_map(|table| table.key_spaces());
        assert!(
            spaces.is_sorted_by(|one, next| one < next),
            "the key spaces of the tables ascend"
        );
        let changed = ChangedTables {
            size_bytes: self.changed_bytes(),
            tables: self.each().map(|table| table.take_changed()).collect(),
            cached_responses: std::mem::take(&mut self.batches.cached_responses),
        };
        assert_eq!(self.changed_bytes(), 0, "a freeze takes all changes");
        changed
    }

    /// Adds a stored row to its table. Rows arrive in ascending order.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let table = self.each().find(|table| table.key_spaces().contains(&key[0]));
        table
            .ok_or("a row belongs to an unknown table; if a newer version of raftkv wrote it, start that version")
            .and_then(|table| table.restore(key, value))
            .map_err(damaged)
    }

    /// The first deadlines of keys, ascending: those that fit into memory.
    pub fn deadlines(&self) -> impl Iterator<Item = (u64, &Key)> {
        self.deadlines.due(u64::MAX)
    }

    /// Leases with their time to live and their deadlines, ascending.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, u64, u64)> {
        let leases = self.leases.after(LeaseId(0));
        leases.map(|(id, lease)| (id, lease.ttl_ms, lease.deadline_us))
    }

    /// Keys attached to leases, ascending by lease.
    pub fn attached(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        self.leases.attachments()
    }

    /// Sessions with their deadlines and the results of their unacknowledged writes, by sequence number.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, u64, BTreeMap<u64, Outcome>)> {
        let sessions = self.sessions.iter();
        sessions.map(|(id, session)| (*id, session.deadline_us, session.outcomes()))
    }

    /// Idempotency keys from before cluster version 4 with their results, by the index of the entry.
    pub fn remembered(&self) -> impl Iterator<Item = (Index, &[u8], Outcome)> {
        let remembered = self.once.iter();
        remembered.map(|(index, one)| (*index, one.key(), one.outcome()))
    }
}

/// Reads all tables from a version of the LSM store.
///
/// # Errors
/// If the LSM store fails, or a row is damaged or belongs to an unknown table.
pub fn tables_in(view: &impl BaseView) -> Result<Tables, StoreError> {
    let mut tables = Tables::default();
    let before_records = view.range(&[0], Some(&rows::record_row(&[])));
    for row in before_records.chain(view.range(rows::RECORDS_END, Some(&[rows::CACHED_RESPONSE_ORDER]))) {
        let (key, value) = row?;
        if key == checkpoint::ROW_KEY {
            continue;
        }
        tables.restore(&key, &value)?;
    }
    tables.leases.finish_restore();
    assert_eq!(tables.changed_bytes(), 0, "restored rows are no changes");
    Ok(tables)
}

/// Changes to the tables while a memtable was active, with their state when it was frozen. The records of the
/// memtable contain the changes to deadlines and lease attachments.
#[derive(Debug, Default)]
pub(super) struct ChangedTables {
    tables: Vec<Box<dyn ChangedRows>>,
    pub(super) cached_responses: ChangedCachedResponses,
    /// Approximate memory use, in bytes.
    pub(super) size_bytes: u64,
}

impl ChangedTables {
    /// Rows of all changed items, ascending.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        self.tables.iter().flat_map(|table| table.rows())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Base, BaseConfig, LsmBase};

    #[test]
    fn a_row_of_an_unknown_table_is_an_error() {
        for space in [0, 3, 200, 249] {
            let directory = tempfile::tempdir().unwrap();
            let base = LsmBase::open(&directory.path().join("base"), &BaseConfig::default()).unwrap();
            let row = Row {
                key: vec![space, 1].into(),
                value: Some("row".into()),
            };
            base.ingest(&mut std::iter::once(Ok(row))).unwrap();
            let error = tables_in(&base.view().unwrap()).unwrap_err();
            assert!(error.to_string().contains("unknown table"), "{error}");
        }
    }
}
