//! The read interface of the store: snapshot views, and answers from the tables. Nothing here changes the
//! replicated state. `lookup.rs` reads single records.

use bytes::Bytes;
use raftkv_protocol::archive::{ChangeCursor, Digests, Moment, Source};
use raftkv_protocol::{
    CheckedCommand, Command, Failure, Hold, Holdings, HoldingsQuestion, LeaseId, LeasePage, LeaseState,
    Revision, decode_command,
};
use raftkv_raft::Entry;

use super::machine::Store;
use crate::reads::archive_page::ArchiveParams;
use crate::reads::empty_ranges::EmptyRange;
use crate::reads::scrub::{ScrubJob, ScrubNumber, ScrubParams};
use crate::reads::state::MemoryView;
use crate::tables::auth::AuthState;
use crate::tables::holdings::LeaseCallers;
use crate::tables::leases::{LeaseTimes, page_of};

impl Store {
    /// Takes a snapshot of the memtables.
    ///
    /// # Panics
    /// If an entry is applied in part.
    #[must_use]
    pub fn pin(&self) -> MemoryView {
        assert!(!self.is_within_entry(), "readers see only whole entries");
        self.pin_within_entry()
    }

    /// Like [`Store::pin`], for the lookups of the current entry, which see its changes so far.
    pub(super) fn pin_within_entry(&self) -> MemoryView {
        MemoryView::of(&self.memtables, self.revision, self.empty.ranges.clone())
    }

    /// Starts recording puts, because a scan of the current state begins. Recording ends with
    /// [`Store::expect_no_empty_ranges`].
    pub fn expect_empty_ranges(&mut self) {
        self.empty.expect_empty_ranges(self.revision);
    }

    /// Stops recording puts, because no scan is running.
    pub fn expect_no_empty_ranges(&mut self) {
        self.empty.expect_no_empty_ranges();
    }

    /// Adds the empty ranges found by a scan of the state at revision `at`.
    pub fn learn_empty_ranges(&mut self, at: Revision, found: Vec<EmptyRange>) {
        self.empty.learn_empty_ranges(at, found);
    }

    /// Takes the scrub request of the last applied entry, if any.
    pub fn take_scrub(&mut self) -> Option<ScrubParams> {
        self.scrub.take()
    }

    /// Creates the job for a scrub with a snapshot view of the current state. Takes constant time.
    #[must_use]
    pub fn scrub_job(&self, scrub: ScrubNumber, wanted: ScrubParams) -> ScrubJob {
        ScrubJob {
            scrub,
            memory: Box::new(self.pin()),
            flushed: self.memtables.flushed(),
            wanted,
        }
    }

    /// Prepares the page from `after` up to the present.
    pub fn archive_wanted(
        &self,
        (source, after): (Source, ChangeCursor),
        known: Option<Digests>,
        now: Moment,
    ) -> ArchiveParams {
        ArchiveParams {
            source,
            after,
            known,
            now,
            wall_clock: self.wall_clock().clone(),
            cluster_version: self.cluster_version(),
            last_id: self.applied().map_or(0, |index| self.fresh_name(index)),
            leases: self.tables.leases.copy(),
            users: self.auth().clone(),
        }
    }

    /// The next leases of an archive.
    pub fn archived_leases(&self, after: LeaseId) -> LeasePage {
        page_of(&self.tables.leases.copy(), std::ops::Bound::Excluded(after))
    }

    /// Sets whether [`EventBlock::take_replaced`](crate::history::EventBlock::take_replaced) returns
    /// records. It costs a second search for each change, and the memory of a value cannot be used for its
    /// successor.
    pub fn keep_replaced(&mut self, is_wanted: bool) {
        self.events.keep_replaced(is_wanted);
    }

    /// Prefetches the data for puts among the first [`PREFETCHED_AT_ONCE`] of `entries`. Changes nothing, and
    /// has no effect on results.
    ///
    /// [`PREFETCHED_AT_ONCE`]: crate::PREFETCHED_AT_ONCE
    pub fn prefetch<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        self.memtables.prefetch(entries);
    }

    /// Prefetches the data for reads of the first [`PREFETCHED_AT_ONCE`] of `keys`; `None` stands for another
    /// kind of request. Changes nothing, and has no effect on results.
    ///
    /// [`PREFETCHED_AT_ONCE`]: crate::PREFETCHED_AT_ONCE
    pub fn prefetch_for_reads<'a>(&self, keys: impl ExactSizeIterator<Item = Option<&'a Bytes>>) {
        self.memtables.prefetch_for_reads(keys);
    }

    /// State of a lease, with as many of its keys as fit in an answer.
    #[must_use]
    pub fn lease(&self, id: LeaseId, now_us: u64) -> Option<LeaseState> {
        self.lease_with_keys(id, now_us, &[], u32::MAX)
    }

    /// State of a lease, with its first keys from `from` on: at most `limit`, and as many as fit in an answer.
    #[must_use]
    pub fn lease_with_keys(&self, id: LeaseId, now_us: u64, from: &[u8], limit: u32) -> Option<LeaseState> {
        self.tables
            .leases
            .lease_with_keys(id, self.lease_time(now_us), from, limit)
    }

    /// States of the leases with an id above `id`, as many as fit in an answer.
    #[must_use]
    pub fn leases_after(&self, id: LeaseId, now_us: u64) -> Vec<LeaseState> {
        self.tables.leases.leases_after(id, self.lease_time(now_us))
    }

    /// The leases that a renewal names; `None` for one that does not exist. Returns `None` if the command is no plain
    /// renewal, or would be refused.
    pub fn renewed_by(&self, payload: &[u8]) -> Option<Vec<(LeaseId, Option<LeaseTimes>)>> {
        let (command, leases) = (decode_command(payload).ok()?, &self.tables.leases);
        let Command::RenewLeases { ids } = &command else {
            return None;
        };
        let is_allowed = self.hold().is_none() && self.auth().check_guard(leases, payload, &command).is_ok();
        let found = |id: &LeaseId| match leases.get(*id) {
            Some(lease) => Some((*id, Some(lease.times()?))),
            None => Some((*id, None)),
        };
        is_allowed.then(|| ids.iter().map(found).collect())?
    }

    /// Number and total length of the keys of a lease; `None`: of all leases.
    pub fn leased_keys(&self, id: Option<LeaseId>) -> (u64, u64) {
        self.tables.leases.size_of(id)
    }

    /// All leases that can have a promise.
    pub fn lease_times(&self) -> impl Iterator<Item = (LeaseId, LeaseTimes)> {
        let all = self
            .tables
            .leases
            .after(LeaseId(0))
            .filter(|_| self.hold().is_none());
        all.filter_map(|(id, lease)| Some((id, lease.times()?)))
    }

    /// Log time from which the remaining time of leases counts; `None` during a hold.
    fn lease_time(&self, now_us: u64) -> Option<u64> {
        self.hold().is_none().then_some(now_us)
    }

    /// The users, roles and tokens.
    #[must_use]
    pub fn auth(&self) -> &AuthState {
        self.tables.auth()
    }

    /// The clients that have granted the leases.
    #[must_use]
    pub fn lease_callers(&self) -> LeaseCallers {
        self.tables.lease_callers()
    }

    /// Answers a question about what is charged to clients.
    pub fn holdings(&self, question: &HoldingsQuestion) -> Holdings {
        self.tables.holdings(question)
    }

    /// The revision below which no watch can begin, because a client or an import has compacted it. At cluster
    /// version 1 every trim counts as such.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        match self.rules.resumes_watches {
            false => self.oldest_kept,
            true => self.tables.compactions.floor(),
        }
    }

    /// The oldest readable revision, if watches from older ones can resume; `None` at cluster version 1.
    #[must_use]
    pub fn trimmed_before(&self) -> Option<Revision> {
        self.rules.resumes_watches.then_some(self.oldest_kept)
    }

    /// The log time until which clients are expected to compact again, in microseconds; 0 if they never have.
    #[must_use]
    pub fn compaction_expected_until_us(&self) -> u64 {
        self.tables.compactions.compaction_expected_until_us()
    }

    /// The reason why clients cannot write; `None`: they can.
    #[must_use]
    pub fn hold(&self) -> Option<Hold> {
        self.tables.hold.hold()
    }

    /// Explains why clients cannot write; `None` if they can.
    pub fn hold_explanation(&self) -> Option<&'static str> {
        self.tables.hold.hold_explanation()
    }

    /// Returns the failure that a write would get if it were applied now, during a hold.
    #[must_use]
    pub fn refusal_by_hold(&self, write: &CheckedCommand) -> Option<Failure> {
        self.tables.hold.hold()?;
        self.tables
            .hold
            .check_hold(&decode_command(write.encoded()).ok()?)
            .err()
    }
}
