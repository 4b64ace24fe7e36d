//! Threads that read pages of ranges and chunks of the scrub, and keep states between the pages of a listing.
//! They are separate from the lookup threads, so that a long listing delays no read of a key.
//!
//! The node decides whose turn it is and limits the jobs in progress (`replica/reading/ranges.rs`). The pool has a thread
//! for each of them.

use std::sync::Arc;
use std::thread::JoinHandle;

use raftkv_protocol::MAX_PAGE_BYTES;
use raftkv_store::{PageJob, PageNumber, PageReader, ScrubJob};

use super::pool::Pool;
use super::store_workers::StoreFiles;
use crate::config::available_cores;
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent, Undelivered};

enum RangeJob {
    Read(Box<PageJob>),
    Scrub(Box<ScrubJob>),
    Release(PageNumber),
}

/// Number of pages of listings that are read at the same time. With few cores it still lets a short listing pass
/// some that wait for the disk.
pub(crate) fn page_readers() -> usize {
    available_cores().clamp(4, 16)
}

/// Queue of the threads, which end when this is dropped.
pub(crate) struct RangeWorkers(Pool<RangeJob>, Arc<Undelivered>);

impl Drop for RangeWorkers {
    fn drop(&mut self) {
        self.1.close();
    }
}

impl RangeWorkers {
    /// Starts the threads with an open store.
    pub(super) fn start(
        files: &StoreFiles,
        event_queue: &EventQueue,
    ) -> Result<(RangeWorkers, JoinHandle<()>), ServerError> {
        let (files, reader) = (files.clone(), PageReader::default());
        // Listings, single keys and the scrub.
        let max_threads = 2 * page_readers() + 1;
        let undelivered = Undelivered::new();
        let of_threads = Arc::clone(&undelivered);
        let (pool, thread) = Pool::start("range", max_threads, event_queue, move |job, _, event_queue| {
            match job {
                RangeJob::Read(job) => {
                    of_threads.wait_for_room();
                    let input = files.read_page(&reader, *job)?;
                    let delivery = of_threads.add(MAX_PAGE_BYTES as usize);
                    event_queue.send(LoopEvent::LargeInput(input, delivery));
                }
                RangeJob::Scrub(job) => event_queue.input(files.scrub(*job)?),
                RangeJob::Release(number) => reader.release(number),
            }
            Ok(())
        })?;
        Ok((RangeWorkers(pool, undelivered), thread))
    }

    pub(crate) fn read(&self, job: Box<PageJob>) {
        self.0.push(RangeJob::Read(job));
    }

    pub(crate) fn scrub(&self, job: Box<ScrubJob>) {
        self.0.push(RangeJob::Scrub(job));
    }

    pub(crate) fn release(&self, number: PageNumber) {
        self.0.push(RangeJob::Release(number));
    }
}
