//! A state that was extracted, and waits in temporary files for its output.

use std::time::Duration;

use raftkv_protocol::archive::{StatePart, StateRecord};
use raftkv_protocol::{KeyValue, Revision};

use super::backup_file::AsOf;
use super::cut::Cut;
use super::error::ArchiveError;
use super::extract::Extract;
use super::observer::Work;
use super::plan::Point;
use super::sorter::Sorter;

/// Size of the records in a part of a state file, in bytes, and the number of its leases.
const PART_BYTES: usize = 1 << 20;
const PART_LEASES: usize = 50_000;

/// The numbers of keys in a written state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of keys that were passed on.
    pub keys: u64,
    /// Number of keys that an export lacks, because their time to live is over.
    pub left_out: u64,
}

/// The keys of a state.
pub struct SortedKeys<'a> {
    request: Extract<'a>,
    sorter: Sorter,
    as_of: AsOf,
}

impl<'a> SortedKeys<'a> {
    pub(crate) fn new(request: Extract<'a>, sorter: Sorter, as_of: AsOf) -> SortedKeys<'a> {
        SortedKeys {
            request,
            sorter,
            as_of,
        }
    }

    /// The revision of the state.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.as_of.revision
    }

    /// Passes each key to `take` in ascending order, with the rest of its time to live.
    ///
    /// # Errors
    /// Those of `take`, and if a temporary file fails.
    pub fn export<E: From<ArchiveError>>(
        self,
        mut take: impl FnMut(KeyValue, Option<Duration>) -> Result<(), E>,
    ) -> Result<Counts, E> {
        let (mut counts, now_us) = (Counts::default(), self.as_of.log_time_us);
        self.drain(|state| {
            let remaining_ms = state.deadline_us.map(|at_us| at_us.saturating_sub(now_us) / 1000);
            if remaining_ms == Some(0) {
                counts.left_out += 1;
                return Ok(());
            }
            counts.keys += 1;
            let StateRecord { key, record, .. } = state;
            take(KeyValue { key, record }, remaining_ms.map(Duration::from_millis))
        })?;
        Ok(counts)
    }

    /// Passes the records to `take`, in the order of their keys.
    fn drain<E: From<ArchiveError>>(
        self,
        mut take: impl FnMut(StateRecord) -> Result<(), E>,
    ) -> Result<(), E> {
        let failed = |error| self.request.temporary_failed(error);
        let bar = self.request.observer.progress(Work::Keys);
        for effect in self.sorter.finish().map_err(failed)? {
            if let Some(state) = effect.map_err(failed)?.into_record() {
                bar.inc(1);
                take(state)?;
            }
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// The keys, leases and users at a point of an archive.
pub struct State<'a> {
    keys: SortedKeys<'a>,
    cut: Cut,
}

impl<'a> State<'a> {
    pub(crate) fn new(request: Extract<'a>, sorter: Sorter, cut: Cut) -> State<'a> {
        let as_of = AsOf {
            revision: cut.point().revision,
            log_time_us: cut.log_time_us(),
        };
        let keys = SortedKeys::new(request, sorter, as_of);
        State { keys, cut }
    }

    /// The revision and the time of the state.
    #[must_use]
    pub fn point(&self) -> Point {
        self.cut.point()
    }

    /// Drops the leases and users.
    #[must_use]
    pub fn into_keys(self) -> SortedKeys<'a> {
        self.keys
    }

    /// Passes the pieces of a file for `server restore` to `push`.
    ///
    /// # Errors
    /// Those of `push`, and if a temporary file fails.
    pub fn write<E: From<ArchiveError>>(
        self,
        mut push: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<Counts, E> {
        let (mut cut, mut counts) = (self.cut, Counts::default());
        push(&StatePart::header())?;
        let (mut part, mut part_bytes) = (Vec::new(), 0);
        self.keys.drain(|state| {
            counts.keys += 1;
            if let Some(id) = state.record.lease {
                cut.need_lease(id);
            }
            part_bytes += state.key.len() + state.record.value.len() + size_of_val(&state);
            part.push(state);
            if part_bytes < PART_BYTES {
                return Ok(());
            }
            part_bytes = 0;
            push(&StatePart::Records(std::mem::take(&mut part)).encode())
        })?;
        push(&StatePart::Records(part).encode())?;
        let time_us = cut.point().time_us;
        let (leases, summary) = cut.finish(counts.keys);
        for part in leases.chunks(PART_LEASES) {
            push(&StatePart::encode_leases(part))?;
        }
        push(&summary.encode_at(time_us))?;
        Ok(counts)
    }
}
