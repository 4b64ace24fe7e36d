//! Scans that are held open across flushes, and historical reads.

use raftkv_protocol::Revision;
use raftkv_store::base::{Base, TwinView};
use raftkv_store::{MemoryView, State, StoreNumber};

use super::store::StoreStep;
use super::{ProcessId, World};
use crate::observer::PastCheck;

/// Step of a scan in one process.
#[derive(Debug)]
pub(super) enum Scan {
    /// The memtables are pinned.
    Begins,
    /// A view of the LSM store below them is taken, from the same store number.
    GetsBase(StoreNumber, Box<MemoryView>),
    /// The state is read, together with the history of that store.
    IsRead(StoreNumber, Box<State<TwinView>>),
}

impl Scan {
    pub(super) fn word(&self) -> u64 {
        match self {
            Scan::Begins => 0,
            Scan::GetsBase(..) => 1,
            Scan::IsRead(_, state) => 2 << 32 | state.revision().0,
        }
    }
}

impl World {
    pub(super) fn scan_step(&mut self, id: ProcessId, scan: Scan) {
        let plan = &self.scenario.plan.store;
        let (scan_us, pause_us) = (plan.scan_us, plan.scan_pause_us);
        let machine = &mut self.machines[id.slot];
        let base = machine.base.clone();
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let current = process.store;
        let (mean_us, next) = match scan {
            // A snapshot replaced the store: no LSM store matches the pinned memtables.
            Scan::GetsBase(store, _) if store != current => (pause_us, Scan::Begins),
            // A snapshot was received, but the process switches to its store only with the next poll.
            Scan::Begins if process.node.store_number() != Some(current) => (pause_us, Scan::Begins),
            Scan::Begins if process.node.is_state_damaged() => (pause_us, Scan::Begins),
            Scan::Begins => match process.node.store() {
                Some(store) if store.is_within_entry() => (pause_us, Scan::Begins),
                Some(store) => (scan_us, Scan::GetsBase(current, Box::new(store.pin()))),
                None => (pause_us, Scan::Begins),
            },
            Scan::GetsBase(store, pinned) => {
                let state = base.view().and_then(|view| pinned.over(view));
                match self.survives(id, state) {
                    Some(Ok(state)) => (scan_us, Scan::IsRead(store, Box::new(state))),
                    // The LSM store has advanced too far. The scan restarts, as a reader would.
                    Some(Err(_)) => (pause_us, Scan::Begins),
                    None => return,
                }
            }
            Scan::IsRead(store, state) => {
                self.observer.at(id.slot).check_scan(id.slot, &state);
                if store == current && !self.read_past(id, &state) {
                    return;
                }
                (pause_us, Scan::Begins)
            }
        };
        self.arrange_store_step(id, mean_us, StoreStep::Scan(next));
    }

    /// Reads at some retained revisions and below the oldest one. Returns whether the process survived.
    fn read_past(&mut self, id: ProcessId, state: &State<TwinView>) -> bool {
        let machine = &mut self.machines[id.slot];
        let mut rng = machine.store_rng.fork();
        let Some(process) = machine.process_of(id.life) else {
            return false;
        };
        let history = process.history.clone();
        let oldest = history.oldest_kept();
        let current = state.revision();
        let mut revisions = vec![Revision(oldest.0.saturating_sub(1)), oldest, current];
        if oldest < current {
            revisions.push(Revision(rng.u64(oldest.0..current.0)));
        }
        // The scan may have been held until all its history was discarded.
        revisions.retain(|revision| *revision <= current);
        let check = PastCheck {
            history: &history,
            state,
            revisions: &revisions,
        };
        let checked = self.observer.at(id.slot).check_past(id.slot, &check, &mut rng);
        let checked = checked.or_else(|error| history.give_up(&error, state.view()).map(drop).ok_or(error));
        self.survives(id, checked).is_some()
    }
}
