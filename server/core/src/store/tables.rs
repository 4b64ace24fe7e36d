//! Tables that are completely in memory as well as in the LSM store: deadlines, leases with their attached
//! keys, sessions and idempotency keys. They are read once, at startup or after a snapshot was installed.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{LeaseId, SessionId};
use raftkv_raft::Index;

use super::base::{BaseView, Row};
use super::error::StoreError;
use super::key::Key;
use super::leases::{ChangedLeases, StoredLease};
use super::once::Remembered;
use super::outcome::Outcome;
use super::rows;
use super::sessions::Session;
use super::state::damaged;

/// The tables in a version of the LSM store.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Deadlines of keys.
    pub(super) deadlines: Vec<(u64, Key)>,
    pub(super) leases: Vec<(LeaseId, StoredLease)>,
    pub(super) attached: Vec<(LeaseId, Key)>,
    pub(super) sessions: Vec<(SessionId, Session)>,
    pub(super) remembered: Vec<(Index, Remembered)>,
}

impl Tables {
    /// Deadlines of keys, ascending.
    pub fn deadlines(&self) -> impl Iterator<Item = (u64, &Key)> {
        self.deadlines
            .iter()
            .map(|(deadline_us, key)| (*deadline_us, key))
    }

    /// Leases with their time to live and their deadlines, ascending.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, u64, u64)> {
        let leases = self.leases.iter();
        leases.map(|(id, lease)| (*id, lease.ttl_ms, lease.deadline_us))
    }

    /// Keys attached to leases, ascending by lease.
    pub fn attached(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        self.attached.iter().map(|(id, key)| (*id, key))
    }

    /// Sessions with their deadlines and the results of their unacknowledged writes, by sequence number.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, u64, BTreeMap<u64, Outcome>)> {
        let sessions = self.sessions.iter();
        sessions.map(|(id, session)| (*id, session.deadline_us, session.outcomes()))
    }

    /// Idempotency keys with their results, by the index of the entry.
    pub fn remembered(&self) -> impl Iterator<Item = (Index, &[u8], Outcome)> {
        let remembered = self.remembered.iter();
        remembered.map(|(index, one)| (*index, one.key(), one.outcome()))
    }
}

/// Reads all tables from a version of the LSM store.
///
/// # Errors
/// If the LSM store fails or a row is damaged.
pub fn tables_in(view: &impl BaseView) -> Result<Tables, StoreError> {
    let too_short = "the key of a row is too short";
    let deadline = |key: &[u8], _: &[u8]| rows::deadline_of_row(key).ok_or(too_short);
    let lease = |key: &[u8], value: &[u8]| {
        let id = rows::number_of_row(key).ok_or(too_short)?;
        Ok((LeaseId(id), StoredLease::decode(value)?))
    };
    let attached = |key: &[u8], _: &[u8]| rows::attached_of_row(key).ok_or(too_short);
    let session = |key: &[u8], value: &[u8]| {
        let id = rows::number_of_row(key).ok_or(too_short)?;
        Ok((SessionId(id), Session::decode(value)?))
    };
    let remembered = |key: &[u8], value: &[u8]| {
        let index = rows::number_of_row(key).and_then(Index::new);
        Ok((
            index.ok_or("the key of a row has no index")?,
            Remembered::decode(value)?,
        ))
    };
    Ok(Tables {
        deadlines: table(view, rows::DEADLINES, deadline)?,
        leases: table(view, rows::LEASES, lease)?,
        attached: table(view, rows::ATTACHED, attached)?,
        sessions: table(view, rows::SESSIONS, session)?,
        remembered: table(view, rows::REMEMBERED, remembered)?,
    })
}

fn table<T>(
    view: &impl BaseView,
    space: u8,
    decode: impl Fn(&[u8], &[u8]) -> Result<T, &'static str>,
) -> Result<Vec<T>, StoreError> {
    let decoded = |row: Result<(Bytes, Bytes), StoreError>| {
        let (key, value) = row?;
        decode(&key, &value).map_err(damaged)
    };
    view.range(&[space], Some(&[space + 1])).map(decoded).collect()
}

/// Leases, sessions and idempotency keys that changed while a memtable was active, with their state when it
/// was frozen. The records of the memtable contain the changes to lease attachments.
#[derive(Debug, Default)]
pub(super) struct ChangedTables {
    pub(super) leases: ChangedLeases,
    pub(super) sessions: Vec<Row>,
    pub(super) remembered: Vec<Row>,
    /// Approximate memory use, in bytes.
    pub(super) size_bytes: u64,
}

impl ChangedTables {
    /// Rows of all changed items, ascending.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        let others = self.sessions.iter().chain(&self.remembered).cloned();
        self.leases.rows().chain(others)
    }
}
