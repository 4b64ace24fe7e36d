//! Fills an empty store from a state file, which `kvctl archive extract` writes.
//!
//! The new store has no history, sessions or idempotency keys. Each lease has its full time to live.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::{Bytes, BytesMut};
use raftkv_protocol::archive::{StatePart, StateReader, StateRecord, StateSummary};
use raftkv_protocol::backup_file::invalid;
use raftkv_protocol::{LeaseId, Member, Revision};
use raftkv_raft::{EntryId, Index, Term};

use super::backup::BackupError;
use super::receiver::BATCH_BYTES;
use crate::disk::Disk;
use crate::identity_file;
use crate::membership::Membership;
use crate::store::base::{Base, Row};
use crate::store::error::io_error;
use crate::store::history::History;
use crate::store::records::{flush_metadata, rows};
use crate::store::tables::leases::StoredLease;
use crate::store::{
    FlushMetadata, Lineage, MemtableNumber, SlotRef, StoreError, StoreNumber, StoredConfiguration, WallTime,
    tables_in,
};

pub(super) const MEMTABLE: MemtableNumber = MemtableNumber(1);

/// Writes the state in `file` to an empty LSM store, as that of a cluster with one former `member`. Returns its
/// history. [`begin_anew`](crate::recovery::begin_anew) then makes a new cluster of it.
///
/// # Errors
/// If the file is damaged or incomplete, or the disk fails.
pub fn load_state<B: Base, D: Disk>(
    mut file: StateReader<impl Read>,
    (base, disk): (&B, &D),
    member: Member,
) -> Result<History<D>, BackupError> {
    let mut loading = Loading::default();
    let summary = loop {
        match file.read()? {
            StatePart::Records(records) => records.iter().for_each(|record| loading.add(record)),
            StatePart::Leases(leases) => loading.leases.extend(leases),
            StatePart::Summary(summary) => break summary,
        }
        if loading.records_bytes >= BATCH_BYTES {
            loading.ingest_records(base)?;
        }
    };
    loading.ingest_records(base)?;
    let mut tables = loading.tables(&summary)?;
    let mut metadata = flush_metadata_of(&summary, member);
    metadata.wall_times.extend(file.time_us().map(|wall_us| WallTime {
        log_time_us: summary.log_time_us,
        wall_us,
    }));
    tables.insert(Bytes::from_static(flush_metadata::ROW_KEY), metadata.encode());
    base.ingest(&mut tables.into_iter().map(|(key, value)| Ok(row(key, value))))?;
    tables_in(&base.view()?)?;
    identity_file::raise_version(disk, summary.cluster_version)
        .map_err(io_error("raising the version in", identity_file::FILE.name))?;
    Ok(empty_history(disk, StoreNumber::FIRST, summary.revision)?)
}

#[derive(Default)]
struct Loading {
    records: Vec<Row>,
    records_bytes: usize,
    /// Rows of deadlines and attached keys. A server has all of them in memory too.
    hints: BTreeMap<Bytes, Bytes>,
    leases: BTreeMap<LeaseId, u64>,
}

impl Loading {
    fn add(&mut self, state: &StateRecord) {
        let (key, record) = (&state.key, &state.record);
        let slot = SlotRef::Live {
            value: &record.value,
            mod_revision: record.mod_revision,
            lineage: Lineage::Known {
                create_revision: record.create_revision,
                version: record.version,
            },
            deadline_us: state.deadline_us,
            lease: record.lease,
        };
        let mut value = BytesMut::with_capacity(slot.encoded_len());
        slot.encode(&mut value);
        self.records_bytes += key.len() + value.len();
        self.records.push(row(rows::record_row(key), value.freeze()));
        let deadline = state.deadline_us.map(|at_us| rows::deadline_row(at_us, key));
        let attached = record.lease.map(|id| rows::attached_row(id, key));
        let hints = deadline.into_iter().chain(attached);
        self.hints.extend(hints.map(|hint| (hint, Bytes::new())));
    }

    fn ingest_records(&mut self, base: &impl Base) -> Result<(), StoreError> {
        self.records_bytes = 0;
        match self.records.is_empty() {
            true => Ok(()),
            false => base.ingest(&mut self.records.drain(..).map(Ok)),
        }
    }

    /// All rows after the records, except the flush metadata.
    fn tables(self, summary: &StateSummary) -> Result<BTreeMap<Bytes, Bytes>, BackupError> {
        let attached = self.hints.keys().filter(|row| row[0] == rows::ATTACHED);
        let mut attached = attached.filter_map(|row| rows::attached_of_row(row));
        if attached.any(|(id, _)| !self.leases.contains_key(&id)) {
            return Err(invalid("the lease of a key is missing").into());
        }
        let mut users = summary.users.iter();
        if users.any(|(key, _)| key.first() != Some(&rows::AUTH)) {
            return Err(invalid("a row of the users is invalid").into());
        }
        let mut tables = self.hints;
        tables.extend(summary.users.iter().cloned());
        tables.extend(self.leases.into_iter().map(|(id, ttl_ms)| {
            let deadline_us = summary.log_time_us.saturating_add(ttl_ms.saturating_mul(1000));
            (rows::lease_row(id), StoredLease { ttl_ms, deadline_us }.encode())
        }));
        Ok(tables)
    }
}

fn row(key: Bytes, value: Bytes) -> Row {
    let value = Some(value);
    Row { key, value }
}

fn flush_metadata_of(summary: &StateSummary, member: Member) -> FlushMetadata {
    let entry = |index| EntryId { term: Term(1), index };
    let membership = Membership::of(summary.source.cluster, vec![member]);
    FlushMetadata {
        memtable: MEMTABLE,
        applied: entry(Index::FIRST.next()),
        revision: summary.revision,
        log_time_us: summary.log_time_us,
        effects: 0,
        oldest_kept: summary.revision,
        configurations: vec![StoredConfiguration {
            id: entry(Index::FIRST),
            payload: membership.encode_at(summary.cluster_version),
        }],
        bootstrap: None,
        names_from: summary.last_id,
        wall_times: Vec::new(),
        authors: None,
    }
}

/// The files of one flushed memtable without events.
pub(super) fn empty_history<D: Disk>(
    disk: &D,
    store: StoreNumber,
    revision: Revision,
) -> Result<History<D>, StoreError> {
    let history = History::open(disk.clone(), store, None, revision)?;
    history.seal(MEMTABLE)?;
    history.image_writer(MEMTABLE, None)?.finish()?;
    Ok(history)
}
