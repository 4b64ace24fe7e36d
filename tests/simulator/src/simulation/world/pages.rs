//! Pages of ranges, as the reader thread of a node handles them: a view of the LSM store is taken at one
//! moment and read at a later one.

use raftkv_core::replica::Event;
use raftkv_core::store::base::TwinView;
use raftkv_core::store::{Keep, PageContent, PageJob, PageNumber, PageOutcome, State, StoreNumber};

use super::store::StoreStep;
use super::{ProcessId, World};

/// Event of a page in progress.
#[derive(Debug)]
pub(super) enum PageStep {
    /// The state to read is determined: a retained one, or the memtables above a new view of the LSM store.
    GetsState { store: StoreNumber, job: Box<PageJob> },
    /// The page is read.
    IsRead {
        store: StoreNumber,
        page: (PageNumber, Keep),
        wanted: Box<PageContent>,
        state: Box<State<TwinView>>,
    },
    /// The node receives the page.
    IsReported {
        page: PageNumber,
        outcome: Box<PageOutcome>,
    },
}

impl PageStep {
    pub(super) fn word(&self) -> u64 {
        match self {
            PageStep::GetsState { job, .. } => job.page.0,
            PageStep::IsRead { page, state, .. } => 1 << 60 | page.0.0 << 32 | state.revision().0,
            PageStep::IsReported { page, outcome } => {
                let count = match &**outcome {
                    PageOutcome::Read(read) => read.count,
                    _ => u64::from(u32::MAX),
                };
                2 << 60 | page.0 << 32 | count
            }
        }
    }
}

impl World {
    pub(super) fn page_step(&mut self, id: ProcessId, step: PageStep) {
        let base = self.machines[id.slot].base.clone();
        let (scan_us, reported_us) = (
            self.scenario.plan.store.scan_us,
            self.scenario.plan.store.lookup_us / 2,
        );
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let (mean_us, next) = match step {
            // A snapshot replaced the store: the node sends a new request.
            PageStep::GetsState { store, .. } | PageStep::IsRead { store, .. } if store != process.store => {
                return;
            }
            PageStep::GetsState { store, job } => {
                let PageJob {
                    page,
                    source,
                    wanted,
                    keep,
                } = *job;
                let opened = process.pages.open(&base, source);
                match self.survives(id, opened) {
                    None => return,
                    Some(Ok(state)) => {
                        let (wanted, state) = (Box::new(wanted), Box::new(state));
                        let page = (page, keep);
                        let step = PageStep::IsRead {
                            store,
                            page,
                            wanted,
                            state,
                        };
                        (scan_us, step)
                    }
                    Some(Err(outcome)) => {
                        let outcome = Box::new(outcome);
                        (reported_us, PageStep::IsReported { page, outcome })
                    }
                }
            }
            PageStep::IsRead {
                page, wanted, state, ..
            } => {
                let history = process.history.clone();
                let read = process.pages.read(&history, *state, page, &wanted);
                let Some(outcome) = self.survives(id, read) else {
                    return;
                };
                let outcome = Box::new(outcome);
                (
                    reported_us,
                    PageStep::IsReported {
                        page: page.0,
                        outcome,
                    },
                )
            }
            PageStep::IsReported { page, outcome } => {
                let outcome = *outcome;
                return self.handle(id, Event::PageRead { page, outcome });
            }
        };
        self.arrange_store_step(id, mean_us, StoreStep::Page(next));
    }

    pub(super) fn release_state(&mut self, id: ProcessId, number: PageNumber) {
        if let Some(process) = self.machines[id.slot].process_of(id.life) {
            process.pages.release(number);
        }
    }
}
