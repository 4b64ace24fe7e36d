//! Threads that read pages of ranges, and keep states between the pages of a listing. They are separate from
//! the lookup thread, so that a long listing delays no read of a key, and from each other, so that it delays
//! no historical read. The thread for listings also reads the chunks of the scrub, which are no larger than
//! pages.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;

use super::store_workers::{StoreFiles, worker};
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent};
use crate::replica::Event;
use crate::store::{PageContent, PageJob, PageNumber, PageReader, PageSource, ScrubJob, StoreError};

enum RangeJob {
    Read(Box<PageJob>),
    Scrub(Box<ScrubJob>),
    Release(PageNumber),
}

/// Queues of the threads, which end when this is dropped.
pub(crate) struct RangeWorkers {
    listings: Sender<RangeJob>,
    /// Queue for single keys, which need no kept state.
    keys: Sender<RangeJob>,
}

impl RangeWorkers {
    /// Starts the threads with an open store.
    pub(super) fn start(
        files: &StoreFiles,
        event_queue: &EventQueue,
    ) -> Result<(RangeWorkers, [JoinHandle<()>; 2]), ServerError> {
        let start = |name| -> Result<_, ServerError> {
            let (jobs, queue) = mpsc::channel();
            let files = files.clone();
            let thread = worker(name, event_queue, move |event_queue| {
                read_pages(&files, &queue, event_queue)
            })?;
            Ok((jobs, thread))
        };
        let (listings, lister) = start("range")?;
        let (keys, looker) = start("past")?;
        Ok((RangeWorkers { listings, keys }, [lister, looker]))
    }

    pub(crate) fn read(&self, job: Box<PageJob>) {
        let is_of_one_key =
            matches!(&job.wanted, PageContent::Records(wanted) if wanted.range.only_key().is_some());
        let jobs = match job.source {
            PageSource::Memory(_) if is_of_one_key => &self.keys,
            PageSource::Memory(_) | PageSource::Kept(_) => &self.listings,
        };
        // If the thread has ended, it has reported the reason.
        let _ = jobs.send(RangeJob::Read(job));
    }

    pub(crate) fn scrub(&self, job: Box<ScrubJob>) {
        let _ = self.listings.send(RangeJob::Scrub(job));
    }

    pub(crate) fn release(&self, number: PageNumber) {
        let _ = self.listings.send(RangeJob::Release(number));
    }
}

fn read_pages(
    files: &StoreFiles,
    jobs: &Receiver<RangeJob>,
    event_queue: &EventQueue,
) -> Result<(), StoreError> {
    let mut reader = PageReader::default();
    for job in jobs {
        let PageJob {
            page,
            source,
            wanted,
            keep,
        } = match job {
            RangeJob::Read(job) => *job,
            RangeJob::Scrub(job) => {
                event_queue.send(LoopEvent::Event(scrubbed(files, *job)?));
                continue;
            }
            RangeJob::Release(number) => {
                reader.release(number);
                continue;
            }
        };
        let outcome = match reader.open(&files.base, source)? {
            Ok(state) => reader.read(&files.history, state, (page, keep), &wanted)?,
            Err(outcome) => outcome,
        };
        event_queue.send(LoopEvent::Event(Event::PageRead { page, outcome }));
    }
    Ok(())
}

fn scrubbed(files: &StoreFiles, job: ScrubJob) -> Result<Event, StoreError> {
    let scrub = job.scrub;
    let outcome = match job.open(&files.base)? {
        Ok((state, wanted)) => Ok(wanted.read(&state)?),
        Err(overtaken) => Err(overtaken),
    };
    Ok(Event::Scrubbed { scrub, outcome })
}
