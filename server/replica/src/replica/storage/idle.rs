//! The memory that an idle node returns: memtables, the cache of records, and the end of the log.
//!
//! A node is idle after a period with few requests and entries. Probes and the clock of leases do not prevent
//! that. It flushes only a memtable that is worth it, so further idle periods cause no writes.

use raftkv_raft::simulation::mark;
use raftkv_raft::{Index, Time};

use crate::replica::MemoryDefaults;
use crate::replica::shared::core::Core;

/// Length of a period, as a fraction of the age at which a memtable is frozen: a minute by default.
const PERIODS_OF_A_MEMTABLE: u32 = 5;

/// Maximum number of requests and entries in an idle period.
const MOST_WORK: u64 = 300;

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
    pub(crate) fn new(core: &Core) -> Idle {
        Idle {
            ends_at: Time::NEVER,
            applied: core.applied(),
            requests: 0,
            was_idle: false,
            wanted_flush: None,
        }
    }

    pub(crate) fn note_request(&mut self) {
        self.requests += 1;
    }

    fn work(&self, core: &Core) -> u64 {
        self.requests + core.applied().get().saturating_sub(self.applied.get())
    }

    /// Begins or ends a period.
    pub(crate) fn poll(&mut self, core: &mut Core, now: Time) {
        if core.config.memory_defaults == MemoryDefaults::default() {
            return;
        }
        let next_end = now.after(core.config.retention.freeze_age / PERIODS_OF_A_MEMTABLE);
        if self.ends_at == Time::NEVER && self.work(core) > 0 {
            self.ends_at = next_end;
        }
        if now < self.ends_at {
            return;
        }
        let was_idle = self.work(core) <= MOST_WORK;
        *self = Idle {
            was_idle,
            ..Idle::new(core)
        };
        if !was_idle {
            self.ends_at = next_end;
            return;
        }
        core.raft.release_entries();
        if core.config.memory_defaults.cache {
            core.store.shrink_cache();
        }
        if core.config.memory_defaults.memtables && core.store.is_worth_an_idle_flush() {
            mark("memtable of an idle node flushed");
            self.wanted_flush = Some(core.applied());
        }
    }

    /// Entry up to which the state should be flushed.
    pub(crate) fn wanted_flush(&self) -> Option<Index> {
        self.wanted_flush
    }

    /// Returns whether flushed memtables are freed although their budget has room.
    pub(crate) fn frees_memtables(&self, core: &Core) -> bool {
        self.was_idle && core.config.memory_defaults.memtables && self.work(core) <= MOST_WORK
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.ends_at
    }
}
