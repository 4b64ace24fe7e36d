//! Snapshot views that are kept between the pages of a listing: a few, for a minute, while memory and disk
//! have free space.
//!
//! A snapshot view shares all unchanged data with the current state. In memory it may come to hold the
//! memtable that was active, and later, when flushed memtables are freed, those as well: at that point it is
//! dropped. Its version of the LSM store keeps files on disk that compactions have replaced, so it is dropped
//! when the disk is nearly full. The listing then continues from history.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;
use raftkv_store::PageNumber;

use crate::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Maximum number of snapshot views that are kept at the same time.
const MAX: usize = 16;

/// Lifetime of a snapshot view, however often it is used. Slower readers continue from history.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct KeptState {
    number: PageNumber,
    revision: Revision,
    /// Memory that only this view may come to hold.
    held_bytes: u64,
    until: Time,
}

/// The kept snapshot views, oldest first.
#[derive(Debug, Default)]
pub(crate) struct KeptStates {
    states: VecDeque<KeptState>,
}

impl KeptStates {
    /// The snapshot view of a revision, if it is kept.
    pub(crate) fn of_revision(&self, revision: Revision) -> Option<PageNumber> {
        let kept = self.states.iter().find(|state| state.revision == revision)?;
        Some(kept.number)
    }

    pub(crate) fn next_expiry(&self) -> Time {
        self.states.front().map_or(Time::NEVER, |state| state.until)
    }

    fn held_bytes(&self) -> u64 {
        self.states.iter().map(|state| state.held_bytes).sum()
    }
}

impl KeptStates {
    /// Keeps the snapshot view that a page was read from. The oldest ones are dropped to make room. If that
    /// is not enough, or there is one of the same revision, the new one is dropped at once.
    pub(crate) fn keep(
        &mut self,
        shared: &SharedState,
        now: Time,
        number: PageNumber,
        (revision, held_bytes): (Revision, Option<u64>),
        out: &mut Outbox,
    ) {
        let max_bytes = shared.config.store.memtable_bytes();
        let is_refused = self.of_revision(revision).is_some() || shared.space.is_low();
        let held_bytes = held_bytes.filter(|held_bytes| *held_bytes <= max_bytes && !is_refused);
        let Some(held_bytes) = held_bytes else {
            return out.push(Output::ReleaseState(number));
        };
        let kept = self;
        while kept.states.len() >= MAX || kept.held_bytes().saturating_add(held_bytes) > max_bytes {
            let Some(oldest) = kept.states.pop_front() else {
                break;
            };
            mark("kept state gives way to another");
            out.push(Output::ReleaseState(oldest.number));
        }
        kept.states.push_back(KeptState {
            number,
            revision,
            held_bytes,
            until: now.after(KEPT_FOR),
        });
    }

    /// Drops the snapshot view of a listing that has read its last page. Another listing of the same revision
    /// continues from history.
    pub(crate) fn ended(&mut self, revision: Revision, out: &mut Outbox) {
        let states = &mut self.states;
        if let Some(at) = states.iter().position(|state| state.revision == revision)
            && let Some(ended) = states.remove(at)
        {
            out.push(Output::ReleaseState(ended.number));
        }
    }

    /// Drops the snapshot views that have expired.
    pub(crate) fn poll(&mut self, now: Time, out: &mut Outbox) {
        let states = &mut self.states;
        while let Some(oldest) = states.pop_front_if(|oldest| oldest.until <= now) {
            out.push(Output::ReleaseState(oldest.number));
        }
    }

    /// Drops all snapshot views.
    pub(crate) fn release(&mut self, out: &mut Outbox) {
        for state in self.states.drain(..) {
            mark("kept state released before its time");
            out.push(Output::ReleaseState(state.number));
        }
    }
}
