//! The compactions and imports of clients. The leader's own trims are not recorded here.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, Failure, Revision};
use serde::{Deserialize, Serialize};

use super::context::Context;
use super::{ChangedRows, Table};
use crate::base::{BaseView, Row};
use crate::effects::kind;
use crate::error::StoreError;
use crate::records::reading::damaged;
use crate::records::rows;

const FORMAT_VERSION: u8 = 1;

/// Approximate memory of the changed row, in bytes.
const CHANGED_BYTES: u64 = 64;

/// Minimum time after a compaction for which another one is expected. It covers a daily job.
const EXPECTED_WITHIN: Duration = Duration::from_secs(25 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Compaction {
    revision: Revision,
    log_time_us: u64,
    /// Log time since the compaction before; 0 for the first one.
    interval_us: u64,
}

/// The table. It has one row, from cluster version 2 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compactions {
    last: Option<Compaction>,
    /// The highest floor of an import.
    imported: Revision,
    #[serde(skip)]
    is_changed: bool,
}

impl Compactions {
    /// Reads the table alone from a version of the LSM store.
    pub(crate) fn stored_in(view: &impl BaseView) -> Result<Compactions, StoreError> {
        let row = view.get(rows::COMPACTIONS_ROW)?;
        row.map_or(Ok(Compactions::default()), |row| {
            Compactions::decode(&row).map_err(damaged)
        })
    }

    fn decode(bytes: &[u8]) -> Result<Compactions, &'static str> {
        let known = bytes.strip_prefix(&[FORMAT_VERSION]);
        postcard::from_bytes(known.ok_or("the last compaction has an unknown format version")?)
            .map_err(|_| "the last compaction cannot be decoded")
    }

    /// The revision below which no watch resumes, even if its keys have not changed.
    pub(crate) fn floor(&self) -> Revision {
        let compacted = self.last.map(|last| last.revision).unwrap_or_default();
        self.imported.max(compacted).max(Revision(1))
    }

    /// Records that an import has trimmed history before `floor`.
    pub(crate) fn note_import(&mut self, floor: Revision) {
        if floor > self.imported {
            (self.imported, self.is_changed) = (floor, true);
        }
    }

    /// Records a client's compaction. `latest` is the current revision.
    pub(crate) fn compact(
        &mut self,
        oldest: Revision,
        latest: Revision,
        context: &mut Context<'_>,
    ) -> Result<(), Failure> {
        let last = self.last;
        if let Some(Compaction { revision, .. }) = last.filter(|last| oldest <= last.revision) {
            let message = format!("a client has already compacted history at revision {revision}");
            return Err(Failure::new(ErrorCode::Compacted, message));
        }
        if oldest > latest {
            let message = format!("revision {oldest} does not exist yet, the latest is {latest}");
            return Err(Failure::new(ErrorCode::FutureRevision, message));
        }
        self.last = Some(Compaction {
            revision: oldest,
            log_time_us: context.log_time_us,
            interval_us: last.map_or(0, |last| context.log_time_us - last.log_time_us),
        });
        self.is_changed = true;
        context.effects.add(kind::COMPACTED, oldest.0);
        Ok(())
    }

    /// The log time until which clients are expected to compact again, in microseconds; 0 if they never have.
    pub(crate) fn compaction_expected_until_us(&self) -> u64 {
        self.last.map_or(0, |last| {
            let wait_us = last
                .interval_us
                .saturating_mul(2)
                .max(EXPECTED_WITHIN.as_micros() as u64);
            last.log_time_us.saturating_add(wait_us)
        })
    }
}

impl Table for Compactions {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::TRIMMED]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        match key {
            rows::COMPACTIONS_ROW => *self = Compactions::decode(value)?,
            // Flushes and watches read it from the LSM store.
            rows::SUMMARY_ROW => {}
            _ => return Err("a row about trimmed history is unknown"),
        }
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        u64::from(self.is_changed) * CHANGED_BYTES
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        let row = std::mem::take(&mut self.is_changed).then(|| {
            let encoded = postcard::to_extend(self, vec![FORMAT_VERSION]);
            Row {
                key: Bytes::from_static(rows::COMPACTIONS_ROW),
                value: Some(encoded.expect("numbers always encode").into()),
            }
        });
        Box::new(Vec::from_iter(row))
    }
}
