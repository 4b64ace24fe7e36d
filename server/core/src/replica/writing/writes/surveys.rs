//! Scans of long ranges. The leader scans them before it proposes a write that depends on them.
//!
//! An entry is applied when the ranges that it depends on were read, and all later entries wait for it. If a
//! range contains many deleted keys, that takes seconds. So the leader scans it beforehand, page by page
//! among other listings. The empty parts are remembered (`store/reads/empty_ranges.rs`), which makes the later read
//! short.
//!
//! On a tight disk it also counts the keys that a write would delete, and refuses a delete that does not fit.
//!
//! Only the leader does this: a follower that applies late delays no writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, MAX_PAGE_BYTES, MAX_TXN_KEYS, Shape, key_after};
use raftkv_raft::Time;
use raftkv_raft::simulation::{buggify, mark};

use super::room::NO_ROOM_TO_DELETE;
use super::{WaitingWrite, Writes};
use crate::replica::Output;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::shared::space::{LEAST_DELETED_BYTES, deleted_bytes};
use crate::store::history::{Direction, KeyRange};
use crate::store::{
    Keep, Page, PageAt, PageContent, PageJob, PageNumber, PageOutcome, PageSource, PageWanted,
    deleted_ranges_of, ranges_of,
};

/// Number of tombstones in the LSM store below which every range is short.
const MANY_TOMBSTONES: u64 = 50_000;

/// A write whose ranges are being scanned.
#[derive(Debug)]
struct Survey {
    write: WaitingWrite,
    /// Rest of the range that is being scanned.
    range: KeyRange,
    /// Ranges that are scanned next.
    others: Vec<KeyRange>,
    /// Size of the keys so far, if the ranges are those that the write deletes.
    deleted_bytes: Option<u64>,
}

/// Writes whose ranges are being scanned.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    under_way: BTreeMap<PageNumber, Survey>,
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

    /// Removes all writes.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = WaitingWrite> + use<> {
        std::mem::take(&mut self.under_way)
            .into_values()
            .map(|survey| survey.write)
    }
}

impl Writes {
    /// Returns whether the ranges of some writes are being scanned.
    pub(in crate::replica) fn has_surveys(&self) -> bool {
        !self.surveys.under_way.is_empty()
    }

    /// The page of a scan that has been in progress for the longest time.
    pub(in crate::replica) fn oldest_survey(&self) -> Option<PageNumber> {
        self.surveys.under_way.keys().next().copied()
    }

    /// Treats all writes whose ranges are being scanned like new ones, because the store was replaced.
    pub(in crate::replica) fn survey_again(&mut self) {
        for write in self.surveys.take_all() {
            self.push(write);
        }
    }

    /// Removes the writes from `batch` that depend on possibly long ranges, and scans these ranges.
    pub(super) fn survey_ranges(&mut self, core: &mut Core, batch: &mut Vec<WaitingWrite>, out: &mut Outbox) {
        if batch.is_empty() {
            return;
        }
        if core.space.most_deleted_bytes().is_some() {
            let deleted = |write: &WaitingWrite| deleted_ranges_of(write.command.encoded());
            for write in batch.extract_if(.., |write| !write.is_surveyed && !deleted(write).is_empty()) {
                let others = deleted(&write);
                self.survey_next(core, write, (others, Some(0)), out);
            }
        }
        if core.store.is_within_entry() || !self.surveys.may_be_long() {
            return;
        }
        let is_wanted = |write: &mut WaitingWrite| !write.is_surveyed && depends_on_ranges(write);
        let surveyed: Vec<WaitingWrite> = batch.extract_if(.., is_wanted).collect();
        for write in surveyed {
            let others = ranges_of(write.command.encoded());
            self.survey_next(core, write, (others, None), out);
        }
    }

    fn survey_next(
        &mut self,
        core: &mut Core,
        mut write: WaitingWrite,
        (mut others, deleted_bytes): (Vec<KeyRange>, Option<u64>),
        out: &mut Outbox,
    ) {
        match others.pop() {
            Some(range) => self.scan(
                core,
                Survey {
                    write,
                    range,
                    others,
                    deleted_bytes,
                },
                out,
            ),
            None => {
                core.space.note_delete(deleted_bytes.unwrap_or(0));
                write.is_surveyed = true;
                self.push(write);
            }
        }
    }

    fn scan(&mut self, core: &mut Core, survey: Survey, out: &mut Outbox) {
        if core.store.is_within_entry() {
            if survey.deleted_bytes.is_some() {
                let message =
                    "the disk is tight, and another large change is under way; nothing was proposed, retry";
                return out.answer(survey.write.ticket, core.refusal(ErrorCode::Overloaded, message));
            }
            // The store cannot be read now, so the entry will read its ranges itself.
            return self.survey_next(core, survey.write, (Vec::new(), None), out);
        }
        mark("ranges of a write surveyed");
        let page = core.next_page();
        let job = PageJob {
            page,
            source: PageSource::Memory(Box::new(core.store.pin())),
            wanted: PageContent::Records(PageWanted {
                range: survey.range.clone(),
                direction: Direction::Ascending,
                shape: survey.deleted_bytes.map_or(Shape::CountOnly, |_| Shape::KeysOnly),
                // With more keys, the read of the entry is long whether or not it meets tombstones.
                max_keys: MAX_TXN_KEYS as u32,
                max_bytes: survey.deleted_bytes.map_or(u32::MAX, |_| MAX_PAGE_BYTES),
                at: PageAt::Held,
            }),
            keep: Keep::Nothing,
        };
        core.store.expect_empty_ranges();
        self.surveys.under_way.insert(page, survey);
        let (store, job) = (core.store_number, Box::new(job));
        out.push(Output::ReadPage { store, job });
    }

    /// Handles a page that was read for a scan.
    pub(in crate::replica) fn surveyed(
        &mut self,
        core: &mut Core,
        now: Time,
        page: PageNumber,
        outcome: PageOutcome,
        out: &mut Outbox,
    ) {
        let Some(mut survey) = self.surveys.under_way.remove(&page) else {
            return;
        };
        if survey.write.ticket.deadline <= now {
            let message =
                "timed out while scanning the long ranges of the write; nothing was proposed, retry";
            return out.answer(survey.write.ticket, core.refusal(ErrorCode::Overloaded, message));
        }
        if let (PageOutcome::Read(page), Some(bytes)) = (&outcome, &mut survey.deleted_bytes) {
            *bytes += deleted_bytes((page.count, page.kvs.iter().map(|kv| kv.key.len() as u64).sum()));
            let space = core.space.after_memtable(core.store.memtables_bytes().1);
            if let Some(most) = space.most_deleted_bytes().filter(|most| *bytes > *most) {
                // Clients halve a delete that is too large, and would use up the rest.
                let (code, cure) = match most > LEAST_DELETED_BYTES {
                    true => (ErrorCode::TooLarge, "Free disk space, or delete narrower ranges"),
                    false => (ErrorCode::NoSpace, "Free disk space"),
                };
                return out.answer(
                    survey.write.ticket,
                    core.refusal(code, &format!("{NO_ROOM_TO_DELETE}. {cure}")),
                );
            }
        }
        match outcome {
            PageOutcome::Read(Page {
                count,
                last: Some(last),
                ..
            }) if count < MAX_TXN_KEYS as u64 || survey.deleted_bytes.is_some() => {
                survey.range.from = key_after(&last);
                self.scan(core, survey, out);
            }
            // After any error the scan is skipped: the entry will read its ranges itself.
            _ => self.survey_next(core, survey.write, (survey.others, survey.deleted_bytes), out),
        }
    }
}

fn depends_on_ranges(write: &WaitingWrite) -> bool {
    let command: &Bytes = write.command.encoded();
    !ranges_of(command).is_empty()
}
