//! Fills an empty store from a state file, which `kvctl archive extract` writes.
//!
//! The new store has no history, sessions or idempotency keys. Each lease has its full time to live.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use raftkv_log::disk::Disk;
use raftkv_log::identity_file;
use raftkv_log::membership::Membership;
use raftkv_protocol::archive::{StatePart, StateReader, StateRecord, StateSummary};
use raftkv_protocol::backup_file::invalid;
use raftkv_protocol::{ArchivedLease, Member};

use super::backup::BackupError;
use super::builder::{Builder, first_metadata};
use crate::base::Base;
use crate::error::io_error;
use crate::history::History;
use crate::records::rows;
use crate::tables::leases::StoredLease;
use crate::{Checkpoint, Lineage, StoreNumber, Stored, WallTime, tables_in};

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
    let mut builder = Builder::new(base.clone(), disk.clone(), StoreNumber::FIRST);
    let (mut leases, mut used_leases) = (BTreeMap::new(), BTreeSet::new());
    let summary = loop {
        match file.read()? {
            StatePart::Records(records) => {
                for state in &records {
                    used_leases.extend(state.record.lease);
                    builder.put(&state.key, &stored(state))?;
                }
            }
            StatePart::Leases(more) => {
                let more = ArchivedLease::joined(more, file.take_callers());
                leases.extend(
                    more.into_iter()
                        .map(|lease| (lease.id, (lease.ttl_ms, lease.caller))),
                );
            }
            StatePart::Summary(summary) => break summary,
        }
    };
    builder.ingest()?;
    if used_leases.iter().any(|id| !leases.contains_key(id)) {
        return Err(invalid("the lease of a key is missing").into());
    }
    for (key, value) in &summary.users {
        if key.first() != Some(&rows::AUTH) {
            return Err(invalid("a row of the users is invalid").into());
        }
        builder.set(key, Some(value))?;
    }
    for (id, (ttl_ms, caller)) in leases {
        let deadline_us = summary.log_time_us.saturating_add(ttl_ms.saturating_mul(1000));
        let lease = StoredLease {
            ttl_ms,
            deadline_us,
            caller,
        };
        builder.set(&rows::lease_row(id), Some(&lease.encode()))?;
    }
    builder.commit(&checkpoint_of(&summary, member, file.time_us()))?;
    tables_in(&base.view()?)?;
    identity_file::raise_version(disk, summary.cluster_version)
        .map_err(io_error("raising the version in", identity_file::FILE.name))?;
    Ok(builder.empty_history(summary.revision)?)
}

fn stored(state: &StateRecord) -> Stored {
    let record = &state.record;
    Stored {
        value: record.value.clone(),
        mod_revision: record.mod_revision,
        lineage: Lineage::Known {
            create_revision: record.create_revision,
            version: record.version,
        },
        deadline_us: state.deadline_us,
        lease: record.lease,
    }
}

fn checkpoint_of(summary: &StateSummary, member: Member, wall_us: Option<u64>) -> Checkpoint {
    let membership = Membership::of(summary.source.cluster, vec![member]);
    let mut first = first_metadata(membership.encode_at(summary.cluster_version));
    first.applied.index = first.applied.index.next();
    let log_time_us = summary.log_time_us;
    Checkpoint {
        revision: summary.revision,
        log_time_us,
        oldest_kept: summary.revision,
        names_from: summary.last_id,
        wall_times: Vec::from_iter(wall_us.map(|wall_us| WallTime { log_time_us, wall_us })),
        ..first
    }
}
