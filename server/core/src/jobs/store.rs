//! Jobs on the files of one store.

use std::ops::ControlFlow;

use super::Incident;
use crate::cold_files::check_and_locate;
use crate::internal::Input;
use crate::life::Directory;
use crate::log::LogReader;
use crate::replica::WarningKind;
use crate::store::base::Base;
use crate::store::history::History;
use crate::store::snapshot::copy_flush;
use crate::store::{
    ImmutableMemtable, MemtableNumber, PageJob, PageReader, ScrubJob, StoreError, StoreNumber, flush_memtable,
};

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
    /// Makes the events of a memtable durable.
    pub fn seal(&self, memtable: MemtableNumber) -> Result<Input, StoreError> {
        self.history.seal(memtable)?;
        let store = self.number;
        Ok(Input::Sealed { store, memtable })
    }

    /// Flushes a memtable. `rest` gets the number of bytes after each write, and can limit the rate.
    pub fn flush(
        &self,
        immutable: &ImmutableMemtable,
        most_image_bytes: Option<u64>,
        rest: &mut dyn FnMut(u64),
        incidents: &mut Vec<Incident>,
    ) -> Result<Input, StoreError> {
        let memtable = immutable.number();
        let images = self.history.image_writer(memtable, most_image_bytes)?;
        let report = flush_memtable(immutable, &self.base, images, rest)?;
        copy_flush(&self.disk, (self.number, &self.base), immutable.flush_metadata())?;
        self.history.finish_repair(&self.base)?;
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
