//! Scans of long ranges. The leader scans them before it proposes a write that depends on them.
//!
//! An entry is applied when the ranges that it depends on were read, and all later entries wait for it. If a
//! range contains many deleted keys, that takes seconds. So the leader scans it beforehand, page by page
//! among other listings. The empty parts are remembered (`store/reads/empty_ranges.rs`), which makes the later read
//! short.
//!
//! On a tight disk it also counts the keys that a write would delete, and refuses a delete that does not fit. On any disk it
//! counts the values that updates keep, which take time and space like those of puts.
//!
//! Only the leader does this: a follower that applies late delays no writes.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_protocol::{
    ErrorCode, KeySpan, MAX_PAGE_BYTES, MAX_TXN_KEYS, MAX_TXN_RANGE_BYTES, Order, Response, Shape, key_after,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{buggify, mark, planted};
use raftkv_store::{
    Keep, PageAt, PageContent, PageJob, PageNumber, PageOutcome, PageParams, PageSource, Rewritten, ranges_of,
};

use super::free_space::NO_ROOM_TO_DELETE;
use super::{WaitingWrite, Writes};
use crate::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::state::space::{MIN_DELETED_BYTES, deleted_bytes};

/// Number of tombstones in the LSM store below which every range is short.
const MANY_TOMBSTONES: u64 = 50_000;

const TIMED_OUT: &str = "timed out while scanning the long ranges of the write; nothing was proposed, retry";

/// The quantity that the scan of a range counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Count {
    Nothing,
    DeletedKeys,
    KeptValue,
}

/// A write whose ranges are being scanned.
#[derive(Debug)]
struct Survey {
    write: WaitingWrite,
    /// The ranges that remain. The last one is being scanned.
    ranges: Vec<(KeySpan, Count)>,
    /// Size of the deleted keys so far.
    deleted_bytes: u64,
}

/// Writes whose ranges are being scanned.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    under_way: BTreeMap<PageNumber, Survey>,
    /// The pages that are still being read for writes that have timed out. They show that scans are stuck.
    abandoned: BTreeSet<PageNumber>,
    /// Number of tombstones in the LSM store.
    tombstones: u64,
}

impl Surveys {
    pub(super) fn tombstones_counted(&mut self, rows: u64) {
        self.tombstones = rows;
    }

    fn may_be_long(&self) -> bool {
        self.tombstones >= MANY_TOMBSTONES || buggify("ranges are surveyed")
    }

    /// Earliest time at which one of the writes times out.
    pub(super) fn next_deadline(&self) -> Time {
        planted!("scanned_write_outlives_its_deadline" => return Time::NEVER);
        let deadlines = self.under_way.values().map(|survey| survey.write.ticket.deadline);
        deadlines.min().unwrap_or(Time::NEVER)
    }

    /// Ends the writes that have timed out. A stalled disk can hold up their page for much longer.
    pub(super) fn expire(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if now < self.next_deadline() {
            return;
        }
        for (page, survey) in self
            .under_way
            .extract_if(.., |_, survey| survey.write.ticket.deadline <= now)
        {
            self.abandoned.insert(page);
            out.answer(
                survey.write.ticket,
                shared.refusal(ErrorCode::Overloaded, TIMED_OUT),
            );
        }
    }

    /// Removes some writes.
    pub(super) fn take(&mut self, is_taken: impl Fn(&WaitingWrite) -> bool) -> Vec<WaitingWrite> {
        let taken = self.under_way.extract_if(.., |_, survey| is_taken(&survey.write));
        taken.map(|(_, survey)| survey.write).collect()
    }
}

impl Writes {
    /// Returns whether the ranges of some writes are being scanned.
    pub(crate) fn has_surveys(&self) -> bool {
        self.oldest_survey().is_some()
    }

    /// The page of a scan that has been in progress for the longest time.
    pub(crate) fn oldest_survey(&self) -> Option<PageNumber> {
        let oldest = self.surveys.under_way.keys().next();
        oldest
            .into_iter()
            .chain(self.surveys.abandoned.first())
            .min()
            .copied()
    }

    /// Treats all writes whose ranges are being scanned like new ones, because the store was replaced.
    pub(crate) fn survey_again(&mut self) {
        self.surveys.abandoned.clear();
        for write in self.surveys.take(|_| true) {
            self.push(write);
        }
    }

    /// Removes the writes from `batch` that depend on possibly long ranges, and scans these ranges.
    pub(super) fn survey_ranges(
        &mut self,
        shared: &mut SharedState,
        batch: &mut Vec<WaitingWrite>,
        out: &mut Outbox,
    ) {
        if batch.is_empty() {
            return;
        }
        let is_tight = shared.space.max_deleted_bytes(0).is_some();
        self.survey_each(shared, batch, |write| counted_ranges(write, is_tight), out);
        if !shared.store.is_within_entry() && self.surveys.may_be_long() {
            self.survey_each(shared, batch, needed_ranges, out);
        }
    }

    fn survey_each(
        &mut self,
        shared: &mut SharedState,
        batch: &mut Vec<WaitingWrite>,
        ranges_of: impl Fn(&WaitingWrite) -> Vec<(KeySpan, Count)>,
        out: &mut Outbox,
    ) {
        for mut write in batch.extract_if(.., |write| !write.is_surveyed && !ranges_of(write).is_empty()) {
            write.kept_bytes = 0;
            let survey = Survey {
                ranges: ranges_of(&write),
                write,
                deleted_bytes: 0,
            };
            self.scan(shared, survey, out);
        }
    }

    fn end_survey(&mut self, shared: &mut SharedState, mut survey: Survey) {
        shared.space.note_delete(survey.deleted_bytes);
        survey.write.is_surveyed = true;
        // An entry that would keep more is refused when it is applied.
        survey.write.kept_bytes = survey.write.kept_bytes.min(MAX_TXN_RANGE_BYTES as u64);
        self.push(survey.write);
    }

    /// Reads the next page of a survey, or ends it.
    fn scan(&mut self, shared: &mut SharedState, mut survey: Survey, out: &mut Outbox) {
        let Some((range, count)) = survey.ranges.last().cloned() else {
            return self.end_survey(shared, survey);
        };
        if shared.store.is_within_entry() {
            let left = |kind| survey.ranges.iter().filter(|(_, count)| *count == kind).count();
            if left(Count::DeletedKeys) > 0 {
                let message =
                    "the disk is tight, and another large change is under way; nothing was proposed, retry";
                return out.answer(
                    survey.write.ticket,
                    shared.refusal(ErrorCode::Overloaded, message),
                );
            }
            // The store cannot be read now, so the entry will read its ranges itself, and its values count as the largest.
            survey.write.kept_bytes += (left(Count::KeptValue) * shared.config.limits.value_bytes) as u64;
            return self.end_survey(shared, survey);
        }
        let (shape, max_bytes) = match count {
            Count::Nothing => (Shape::CountOnly, u32::MAX),
            Count::DeletedKeys | Count::KeptValue => (Shape::KeysOnly, MAX_PAGE_BYTES),
        };
        mark("ranges of a write surveyed");
        let page = shared.next_page();
        let job = PageJob {
            page,
            source: PageSource::Memory(Box::new(shared.store.pin())),
            wanted: PageContent::Records(PageParams {
                range,
                direction: Order::Ascending,
                shape,
                // With more keys, the read of the entry is long whether or not it meets tombstones.
                max_keys: MAX_TXN_KEYS as u32,
                max_bytes,
                at: PageAt::Held,
            }),
            keep: Keep::Nothing,
        };
        shared.store.expect_empty_ranges();
        self.surveys.under_way.insert(page, survey);
        let (store, job) = (shared.store_number, Box::new(job));
        out.push(Output::ReadPage { store, job });
    }

    /// Handles a page that was read for a scan.
    pub(crate) fn surveyed(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        page: PageNumber,
        outcome: PageOutcome,
        out: &mut Outbox,
    ) {
        self.surveys.abandoned.remove(&page);
        let Some(mut survey) = self.surveys.under_way.remove(&page) else {
            return;
        };
        if survey.write.ticket.deadline <= now {
            return out.answer(
                survey.write.ticket,
                shared.refusal(ErrorCode::Overloaded, TIMED_OUT),
            );
        }
        if matches!(outcome, PageOutcome::Overtaken) {
            return self.scan(shared, survey, out);
        }
        let (mut range, count) = survey.ranges.pop().expect("the range of the page");
        // After any other error the range is skipped: the entry will read it itself.
        let PageOutcome::Read(page) = outcome else {
            return self.scan(shared, survey, out);
        };
        let goes_on = match count {
            Count::Nothing => page.count < MAX_TXN_KEYS as u64,
            Count::KeptValue => {
                survey.write.kept_bytes += page.value_lengths.iter().copied().map(u64::from).sum::<u64>();
                false
            }
            Count::DeletedKeys => {
                let key_bytes = page.kvs.iter().map(|kv| kv.key.len() as u64).sum();
                survey.deleted_bytes += deleted_bytes((page.count, key_bytes));
                if let Some(refusal) = refusal_of_delete(shared, survey.deleted_bytes) {
                    return out.answer(survey.write.ticket, refusal);
                }
                true
            }
        };
        if let Some(last) = page.last.filter(|_| goes_on) {
            range.from = key_after(&last);
            survey.ranges.push((range, count));
        }
        self.scan(shared, survey, out);
    }
}

/// The refusal of a delete of this size, if the disk has no free space for it.
fn refusal_of_delete(shared: &SharedState, bytes: u64) -> Option<Response> {
    let max = shared.space.max_deleted_bytes(shared.store.memtables_bytes().1);
    let max = max.filter(|max| bytes > *max)?;
    // Clients halve a delete that is too large, and would use up the rest.
    let (code, cure) = match max > MIN_DELETED_BYTES {
        true => (ErrorCode::TooLarge, "Free disk space, or delete narrower ranges"),
        false => (ErrorCode::NoSpace, "Free disk space"),
    };
    Some(shared.refusal(code, &format!("{NO_ROOM_TO_DELETE}. {cure}")))
}

/// The ranges that decide how much space a write takes. Any delete fits on a disk that is not tight.
fn counted_ranges(write: &WaitingWrite, is_tight: bool) -> Vec<(KeySpan, Count)> {
    let Rewritten { deleted, kept } = Rewritten::by(write.command.encoded());
    let deleted = deleted
        .into_iter()
        .filter(|_| is_tight)
        .map(|range| (range, Count::DeletedKeys));
    let kept = kept.into_iter().map(|range| (range, Count::KeptValue));
    deleted.chain(kept).collect()
}

/// The ranges that a write depends on.
fn needed_ranges(write: &WaitingWrite) -> Vec<(KeySpan, Count)> {
    let ranges = ranges_of(write.command.encoded()).into_iter();
    ranges.map(|range| (range, Count::Nothing)).collect()
}
