//! Jobs on the files of one store.

use std::ops::ControlFlow;

use raftkv_log::LogReader;
use raftkv_log::disk::{Disk, other_limit};
use raftkv_raft::simulation::mutant;
use raftkv_replica::cold_files::check_and_locate;
use raftkv_replica::{Input, WarningKind};
use raftkv_store::base::Base;
use raftkv_store::history::History;
use raftkv_store::snapshot::copy_flush;
use raftkv_store::{
    ImmutableMemtable, MemtableNumber, PageJob, PageReader, ScrubJob, StoreError, StoreNumber, continue_flush,
};

use super::Incident;
use crate::startup::Directory;

/// The files of one store.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct StoreFiles<D: Directory> {
    pub number: StoreNumber,
    pub base: D::Base,
    pub history: History<D::Disk>,
    pub disk: D::Disk,
}

#[allow(clippy::missing_errors_doc, reason = "each fails if the disk does")]
impl<D: Directory> StoreFiles<D> {
    /// Writes the pending events. Returns `false` if the disk is full: they stay in memory until their seal.
    pub fn write_events(&self) -> Result<bool, StoreError> {
        match self.history.write_pending() {
            Err(error) if error.only_lacks_space() => Ok(false),
            written => written.map(|()| true),
        }
    }

    /// Makes the events of a memtable durable.
    pub fn seal(&self, memtable: MemtableNumber) -> Result<Input, StoreError> {
        let store = self.number;
        match self.history.seal(memtable) {
            Ok(()) => Ok(Input::Sealed { store, memtable }),
            Err(error) => self.postpone(error),
        }
    }

    /// Reports a step of a flush that has found the disk full. Any other error stays one.
    fn postpone(&self, error: StoreError) -> Result<Input, StoreError> {
        if !error.only_lacks_space() || mutant("full_disk_ends_a_flush") {
            return Err(error);
        }
        match self.disk.free_bytes().ok().and_then(other_limit) {
            Some(cause) => tracing::warn!(
                "{cause}. Meanwhile a flush waits, and older history gives way; no write is lost"
            ),
            None => tracing::warn!(
                "the disk is full, so a flush waits, and older history gives way; no write is lost. Free disk space, or enlarge the volume"
            ),
        }
        Ok(Input::FlushLacksSpace {
            store: self.number,
            widest_trim: self.history.widest_trim(),
        })
    }

    /// Flushes a memtable. `rest` gets the number of bytes after each write, and can limit the rate.
    pub fn flush(
        &self,
        immutable: &ImmutableMemtable,
        max_image_bytes: Option<u64>,
        rest: &mut dyn FnMut(u64),
        incidents: &mut Vec<Incident>,
    ) -> Result<Input, StoreError> {
        let memtable = immutable.number();
        let mut flush = || {
            let report = continue_flush(immutable, (&self.base, &self.history), max_image_bytes, rest)?;
            copy_flush(&self.disk, (self.number, &self.base), immutable.checkpoint())?;
            Ok(report)
        };
        let report = match flush() {
            Ok(report) => report,
            Err(error) => return self.postpone(error),
        };
        self.history.finish_repair(&self.base)?;
        self.history.drop_empty(immutable.checkpoint())?;
        tracing::debug!(
            memtable = memtable.0,
            rows = report.rows,
            bytes = report.bytes,
            "flushed a memtable to disk"
        );
        if let Some(before) = report.past_given_up {
            tracing::warn!(
                oldest_kept = before.0,
                "not enough disk space for overwritten records: older history was removed from this node"
            );
            let warning = WarningKind::HistoryLost.warning(format!(
                "the disk had no space for the history before revision {before}, so this node has removed it: \
                 free disk space"
            ));
            incidents.push(Incident::HistoryGivenUp { before, warning });
        }
        Ok(Input::MemtableFlushed {
            store: self.number,
            memtable,
            history: self.history.statistics(),
        })
    }

    /// Reads a page. `reader` keeps states between the pages of a listing.
    pub fn read_page(
        &self,
        reader: &PageReader<<D::Base as Base>::View>,
        job: PageJob,
    ) -> Result<Input, StoreError> {
        let page = job.page;
        let outcome = match reader.open(&self.base, job.source)? {
            Ok(state) => reader.read(&self.history, state, (page, job.keep), &job.wanted)?,
            Err(outcome) => outcome,
        };
        Ok(Input::PageRead { page, outcome })
    }

    /// Reads and hashes a chunk of the scrub.
    pub fn scrub(&self, job: ScrubJob) -> Result<Input, StoreError> {
        let scrub = job.scrub;
        let outcome = match job.open(&self.base)? {
            Ok((state, wanted)) => Ok(wanted.read(&state)?),
            Err(overtaken) => Err(overtaken),
        };
        Ok(Input::Scrubbed { scrub, outcome })
    }

    /// Verifies the files that no longer change. Returns `None` if `rest` has ended the check.
    pub fn check(
        &self,
        log: &LogReader<D::Disk>,
        rest: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Option<Input> {
        let (checked, of_log) = check_and_locate(log, &self.base, &self.history, rest)?;
        Some(Input::FilesChecked { checked, of_log })
    }
}
