//! The memory that an idle node returns: memtables, the cache of records, and the end of the log.
//!
//! A node is idle after a period with few requests and entries. Probes and the clock of leases do not prevent
//! that. It flushes only a memtable that is worth it, so further idle periods cause no writes.

use raftkv_raft::simulation::mark;
use raftkv_raft::{Index, Time};

use crate::MemoryDefaults;
use crate::state::shared::SharedState;

/// Length of a period, as a fraction of the age at which a memtable is frozen: a minute by default.
const PERIODS_OF_A_MEMTABLE: u32 = 5;

/// Maximum number of requests and entries in an idle period.
const MAX_WORK: u64 = 300;

/// The work in the present period, and the result of the last one.
#[derive(Debug)]
pub(crate) struct Idle {
    /// End of the period. After an idle one, the next begins with its first work.
    ends_at: Time,
    /// Last applied entry before the period, and the requests in it.
    applied: Index,
    requests: u64,
    was_idle: bool,
    wanted_flush: Option<Index>,
}

impl Idle {
    pub(crate) fn new(shared: &SharedState) -> Idle {
        Idle {
            ends_at: Time::NEVER,
            applied: shared.applied(),
            requests: 0,
            was_idle: false,
            wanted_flush: None,
        }
    }

    pub(crate) fn note_request(&mut self) {
        self.requests += 1;
    }

    fn work(&self, shared: &SharedState) -> u64 {
        self.requests + shared.applied().get().saturating_sub(self.applied.get())
    }

    /// Begins or ends a period.
    pub(crate) fn poll(&mut self, shared: &mut SharedState, now: Time) {
        if shared.config.memory_defaults == MemoryDefaults::default() {
            return;
        }
        let next_end = now.after(shared.config.retention.freeze_age / PERIODS_OF_A_MEMTABLE);
        if self.ends_at == Time::NEVER && self.work(shared) > 0 {
            self.ends_at = next_end;
        }
        if now < self.ends_at {
            return;
        }
        let was_idle = self.work(shared) <= MAX_WORK;
        *self = Idle {
            was_idle,
            ..Idle::new(shared)
        };
        if !was_idle {
            self.ends_at = next_end;
            return;
        }
        shared.raft.release_entries();
        if shared.config.memory_defaults.cache {
            shared.store.shrink_cache();
        }
        if shared.config.memory_defaults.memtables && shared.store.is_worth_an_idle_flush() {
            mark("memtable of an idle node flushed");
            self.wanted_flush = Some(shared.applied());
        }
    }

    /// Entry up to which the state should be flushed.
    pub(crate) fn wanted_flush(&self) -> Option<Index> {
        self.wanted_flush
    }

    /// Returns whether flushed memtables are freed although their budget is not used up.
    pub(crate) fn frees_memtables(&self, shared: &SharedState) -> bool {
        self.was_idle && shared.config.memory_defaults.memtables && self.work(shared) <= MAX_WORK
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.ends_at
    }
}
