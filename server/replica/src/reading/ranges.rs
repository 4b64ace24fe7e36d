//! Range reads in pages, all of which show the same revision.
//!
//! ```text
//! requested ─(confirmed, or revision reached)─► gathering ─(ReadPage)─► reading ─(PageRead)─► answered
//! ```
//! A page of the latest state is read from the memtables as they are when the read thread is free: the
//! snapshot view is taken as late as possible, so that little memory is held twice. A page of an earlier
//! revision, usually the next one of a listing, is read from the snapshot view that was kept for it
//! (`kept_states.rs`), or else from history. A revision that this node has not reached is first confirmed by
//! a read index: after that, it is applied here or does not exist anywhere yet.
//!
//! A page that found only deleted keys is not sent: the node continues with the rest of the range, after the
//! other waiting pages. So a long run of deleted keys delays no other listing. Empty parts of a range are
//! remembered (`store/reads/empty_ranges.rs`). Among clients, the one that has used the threads least goes first.

mod requests;
mod turns;

use std::collections::{BTreeMap, VecDeque};

use raftkv_protocol::{Answer, Cursor, ErrorCode, Failure, RangePage, ReadBasis, Response, UsageEntry};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};
use raftkv_store::client::ClientKey;
use raftkv_store::{
    BeforeFirstRecord, Keep, Page, PageAt, PageContent, PageJob, PageNumber, PageOutcome, PageSource,
};

use self::turns::Turns;
use super::consistency::ReadConsistency;
use super::kept_states::KeptStates;
use super::page_read::{Target, future};
use super::queue::{PendingRead, Wanted};
use crate::Output;
use crate::state::expiry::Expiry;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
pub(crate) use requests::AskedPage;

/// Limit of the pending range reads, without its reserve. Further ones are refused as `Overloaded`. Each may return
/// a page of 1 MiB.
pub const MAX_RANGE_READS: usize = 64;

/// Number of the readers of listings that never count. A count has many steps, which would keep all of them busy.
const READERS_WITHOUT_COUNTS: usize = 2;

/// Kind of page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Listing,
    Count,
    Key,
}

fn kind_of(read: &PendingRead) -> Kind {
    match &read.wanted {
        Wanted::Page(page) if page.is_of_one_key() => Kind::Key,
        Wanted::Page(page) if page.is_count() => Kind::Count,
        Wanted::Page(_) | Wanted::History(_) => Kind::Listing,
        Wanted::Record(_)
        | Wanted::Records(_)
        | Wanted::Leases(_)
        | Wanted::ArchivedLeases(_)
        | Wanted::LeaseKeys { .. }
        | Wanted::Watch(_)
        | Wanted::Backup => Kind::Key,
    }
}

fn client_of(read: &PendingRead) -> &ClientKey {
    match &read.wanted {
        Wanted::Page(page) => &page.place,
        Wanted::History(history) => &history.place,
        _ => unreachable!("only pages are gathered here"),
    }
}

/// A page that is being read. `read` is `None` once the request has timed out; the page still arrives.
#[derive(Debug)]
struct Reading {
    read: Option<PendingRead>,
    kind: Kind,
    client: ClientKey,
    since: Time,
    keep: Keep,
    /// Memory that only the snapshot view may come to hold if it is kept, in bytes; `None`: it must not be
    /// kept.
    held_bytes: Option<u64>,
    /// Last entry that is part of the state.
    applied_index: u64,
    /// Wall-clock time of the state, if one was requested.
    as_of_us: Option<u64>,
}

/// All range reads of this node.
#[derive(Debug)]
pub(crate) struct Ranges {
    /// Reads that wait for the read thread.
    gathering: VecDeque<PendingRead>,
    reading: BTreeMap<PageNumber, Reading>,
    kept: KeptStates,
    /// Not later than the first timeout of a read.
    until: Time,
    turns: Turns,
}

impl Ranges {
    pub(crate) fn new() -> Ranges {
        Ranges {
            gathering: VecDeque::new(),
            reading: BTreeMap::new(),
            kept: KeptStates::default(),
            until: Time::NEVER,
            turns: Turns::default(),
        }
    }

    /// Adds a page that may be read from the present state.
    pub(crate) fn push(&mut self, read: PendingRead) {
        self.until = self.until.min(read.ticket.deadline);
        self.gathering.push_back(read);
    }

    /// Removes the next read that may start now. Single keys may overtake listings, because they have a
    /// limit of their own. Listings may overtake counts.
    fn next_for_disk(&mut self, readers: usize) -> Option<PendingRead> {
        if self.gathering.is_empty() {
            return None;
        }
        let [listings, counts, keys] = [Kind::Listing, Kind::Count, Kind::Key].map(|kind| {
            self.reading
                .values()
                .filter(|reading| reading.kind == kind)
                .count()
        });
        let may_list = listings + counts < readers;
        let may_count = may_list && (counts == 0 || counts + READERS_WITHOUT_COUNTS < readers);
        let has_room = [may_list, may_count, keys < readers];
        let waiting = self.gathering.iter().enumerate();
        let mut may_go = waiting.filter(|(_, read)| has_room[kind_of(read) as usize]);
        let next = self.turns.next(may_go.clone().map(|(_, read)| client_of(read)))?;
        let (at, _) = may_go.nth(next)?;
        self.gathering.remove(at)
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.until.min(self.kept.next_expiry())
    }

    /// Returns whether this page is read for a listing.
    pub(crate) fn is_reading(&self, page: PageNumber) -> bool {
        self.reading.contains_key(&page)
    }

    /// The page that has been in progress for the longest time.
    pub(crate) fn oldest_page(&self) -> Option<PageNumber> {
        self.reading.keys().next().copied()
    }

    /// Returns whether no listing is being read or waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.reading.is_empty() && self.gathering.is_empty()
    }

    /// Removes all pending reads.
    pub(crate) fn take_all(&mut self) -> Vec<Ticket> {
        let with_disk = self.reading.values_mut();
        let with_disk = with_disk.filter_map(|reading| reading.read.take());
        let all = with_disk.chain(self.gathering.drain(..));
        all.map(|read| read.ticket).collect()
    }

    fn take_expired(&mut self, now: Time) -> Vec<PendingRead> {
        if now < self.until {
            return Vec::new();
        }
        let mut expiry = Expiry::at(now);
        expiry.scan_queue(&mut self.gathering, |read| read.ticket.deadline);
        for reading in self.reading.values_mut() {
            let over = reading.read.take_if(|read| expiry.is_over(read.ticket.deadline));
            expiry.expired.extend(over);
        }
        self.until = expiry.until;
        expiry.expired
    }

    /// Repeats the pages that are being read, because the store was replaced.
    pub(crate) fn read_again(&mut self) {
        for reading in std::mem::take(&mut self.reading).into_values() {
            self.gathering.extend(reading.read);
        }
    }
}

impl Ranges {
    /// Starts reading pages, up to the limits.
    pub(crate) fn submit(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        if shared.space.is_low() {
            self.release_kept_states(out);
        }
        while !shared.store.is_within_entry()
            && let Some(read) = self.next_for_disk(shared.config.page_readers)
        {
            self.submit_page(shared, now, read, out);
        }
    }

    fn submit_page(&mut self, shared: &mut SharedState, now: Time, mut read: PendingRead, out: &mut Outbox) {
        if let Wanted::History(history) = &read.wanted {
            let wanted = match history.wanted(shared, now) {
                Ok(wanted) => PageContent::History(wanted),
                Err(failure) => return refuse(shared, read.ticket, &failure, out),
            };
            let source = PageSource::Memory(Box::new(shared.store.pin()));
            return self.start_reading(shared, now, (read, None), (source, wanted, Keep::Nothing), out);
        }
        let Wanted::Page(page) = &mut read.wanted else {
            unreachable!("only pages are gathered here");
        };
        let mut source = self.source_of(shared, now, page.target);
        if source.is_err() && page.begin_again() {
            source = self.source_of(shared, now, page.target);
        }
        let (source, at, keep) = match source {
            Ok(source) => source,
            Err(failure) => {
                let response = shared.refusal(failure.code, &failure.message);
                return out.answer(read.ticket, response);
            }
        };
        let as_of_us = match page.target {
            Target::Ago { ago_ms } => shared.wall_time_ago(now, ago_ms.saturating_mul(1000)),
            Target::Latest | Target::Revision(_) | Target::Continued(_) => page.as_of_us,
        };
        let wanted = PageContent::Records(page.wanted(at));
        self.start_reading(shared, now, (read, as_of_us), (source, wanted, keep), out);
    }

    fn start_reading(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (read, as_of_us): (PendingRead, Option<u64>),
        (source, wanted, keep): (PageSource, PageContent, Keep),
        out: &mut Outbox,
    ) {
        let number = shared.next_page();
        let job = PageJob {
            page: number,
            source,
            wanted,
            keep,
        };
        let reading = Reading {
            kind: kind_of(&read),
            client: client_of(&read).clone(),
            since: now,
            read: Some(read),
            keep,
            held_bytes: Some(shared.store.memtables_bytes().1),
            applied_index: shared.applied().get(),
            as_of_us,
        };
        self.reading.insert(number, reading);
        shared.store.expect_empty_ranges();
        let store = shared.store_number;
        let job = Box::new(job);
        out.push(Output::ReadPage { store, job });
    }

    /// Chooses the source of a page, and whether to keep the snapshot view for the next one.
    fn source_of(
        &self,
        shared: &SharedState,
        now: Time,
        target: Target,
    ) -> Result<(PageSource, PageAt, Keep), Failure> {
        let memory = || PageSource::Memory(Box::new(shared.store.pin()));
        let keep = match shared.space.is_low() {
            true => Keep::Nothing,
            false => Keep::ForMore,
        };
        let at = match target {
            Target::Latest => return Ok((memory(), PageAt::Held, keep)),
            Target::Ago { ago_ms } => {
                let at_us = shared.log_time_ago(now, ago_ms.saturating_mul(1000));
                let at_us = at_us.map_err(|BeforeFirstRecord| {
                    target.mark_compacted();
                    target.compacted(shared.store.oldest_kept())
                })?;
                return Ok((memory(), PageAt::LogTime(at_us), Keep::Nothing));
            }
            Target::Revision(at) | Target::Continued(at) => at,
        };
        let (oldest, current) = (shared.store.oldest_kept(), shared.store.revision());
        // A listing may finish after a trim, but no new one begins at a trimmed revision.
        let is_readable = at >= oldest || target == Target::Continued(at);
        if is_readable && let Some(kept) = self.kept.of_revision(at) {
            mark("page read from a kept state");
            return Ok((PageSource::Kept(kept), PageAt::Held, Keep::Nothing));
        }
        if at > current {
            mark("page of a revision that has not come refused");
            return Err(future(at, current));
        }
        if at < oldest {
            target.mark_compacted();
            return Err(target.compacted(oldest));
        }
        if at == current {
            return Ok((memory(), PageAt::Held, keep));
        }
        match target {
            Target::Continued(_) => mark("page continued from history"),
            Target::Revision(_) | Target::Latest | Target::Ago { .. } => mark("page read from history"),
        }
        Ok((memory(), PageAt::Revision(at), Keep::Nothing))
    }

    /// Handles a page that was read for a listing. Returns the listing if it has to be confirmed.
    pub(crate) fn page_read(
        &mut self,
        shared: &SharedState,
        now: Time,
        page: PageNumber,
        outcome: PageOutcome,
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        let reading = self.reading.remove(&page)?;
        match self.gathering.is_empty() {
            true => self.turns.forget(),
            false => self.turns.count(&reading.client, reading.since, now),
        }
        if let PageOutcome::Read(found) = &outcome
            && found.last.is_some()
            && reading.keep == Keep::ForMore
        {
            let held_bytes = reading.held_bytes.filter(|_| reading.read.is_some());
            self.kept.keep(shared, now, page, (found.at, held_bytes), out);
        }
        let basis = (reading.applied_index, reading.as_of_us);
        self.came_back(shared, now, (reading.read?, basis), outcome, out)
    }

    fn came_back(
        &mut self,
        shared: &SharedState,
        now: Time,
        (mut read, basis): (PendingRead, (u64, Option<u64>)),
        outcome: PageOutcome,
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        if let Wanted::History(history) = &read.wanted {
            match outcome {
                PageOutcome::History(found) => out.answer(
                    read.ticket,
                    shared.respond(Ok(history.answer(shared, now, &found))),
                ),
                PageOutcome::Compacted { oldest_kept } => {
                    refuse(shared, read.ticket, &history.compacted(oldest_kept), out)
                }
                PageOutcome::Overtaken => self.gathering.push_front(read),
                other => unreachable!("a page of history at an existing revision ended as {other:?}"),
            }
            return None;
        }
        let Wanted::Page(wanted) = &mut read.wanted else {
            unreachable!("only pages are read");
        };
        let target = wanted.target;
        match outcome {
            PageOutcome::Read(Page {
                at,
                count: 0,
                last: Some(last),
                ..
            }) => {
                mark("page goes on after deleted keys");
                wanted.go_on(at, last);
                wanted.as_of_us = basis.1;
                self.gathering.push_back(read);
            }
            PageOutcome::Compacted { .. } if wanted.begin_again() => self.gathering.push_back(read),
            PageOutcome::Read(found) => return self.page_found(shared, now, read, (found, basis), out),
            PageOutcome::Overtaken => {
                mark("page overtaken by a flush");
                self.gathering.push_front(read);
            }
            PageOutcome::History(_) => unreachable!("records were requested"),
            PageOutcome::NotKept => self.gathering.push_front(read),
            PageOutcome::Compacted { oldest_kept } => {
                target.mark_compacted();
                refuse(shared, read.ticket, &target.compacted(oldest_kept), out);
            }
            PageOutcome::Future { current } => {
                let at = target.revision().unwrap_or(current);
                refuse(shared, read.ticket, &future(at, current), out);
            }
        }
        None
    }

    fn page_found(
        &mut self,
        shared: &SharedState,
        now: Time,
        mut read: PendingRead,
        (found, (applied_index, as_of_us)): (Page, (u64, Option<u64>)),
        out: &mut Outbox,
    ) -> Option<PendingRead> {
        let Wanted::Page(wanted) = &read.wanted else {
            unreachable!("only pages are read");
        };
        let (is_continued, with_lifetimes) = (wanted.is_continued(), wanted.with_lifetimes);
        let usage_below = wanted.usage_below;
        let basis = match read.consistency {
            ReadConsistency::Linearizable => None,
            ReadConsistency::ByReadIndex => Some(ReadBasis::ReadIndex),
            ReadConsistency::Local { leader_contact_ms } => Some(ReadBasis::Local {
                applied_index,
                leader_contact_ms,
            }),
            // The snapshot view was taken in an earlier batch, so the present time is late enough for the
            // second check of the lease.
            ReadConsistency::Leased(lease) if shared.raft.still_holds(now, lease) => {
                mark("page read by leader lease");
                Some(ReadBasis::LeaderLease)
            }
            ReadConsistency::Leased(_) => {
                if let Wanted::Page(page) = &mut read.wanted {
                    page.begin_again();
                }
                return Some(PendingRead {
                    consistency: ReadConsistency::ByReadIndex,
                    ..read
                });
            }
        };
        let Page {
            at,
            mut kvs,
            deadlines_us,
            value_lengths,
            count,
            last,
            ..
        } = found;
        let header = shared.header();
        if last.is_none() && is_continued {
            self.kept.ended(at, out);
        }
        let epoch = header.epoch;
        let cursor = last.map(|last| Cursor { at, epoch, last }.encode());
        let now_us = shared.log_time_now_us(now);
        let remaining_ms = |deadline_us: u64| deadline_us.saturating_sub(now_us) / 1000;
        let usage = usage_below.map(|prefix_bytes| {
            let keys = std::mem::take(&mut kvs).into_iter().map(|kv| kv.key);
            UsageEntry::of_keys(keys.zip(value_lengths), prefix_bytes as usize).into_boxed_slice()
        });
        let page = RangePage {
            at,
            kvs,
            count,
            cursor,
            basis,
            as_of_us,
            usage,
            remaining_ms: with_lifetimes.then(|| {
                let deadlines = deadlines_us.into_iter();
                deadlines.map(|deadline| deadline.map(remaining_ms)).collect()
            }),
        };
        let outcome = Ok(Answer::Range(page));
        out.answer(read.ticket, Response { header, outcome });
        None
    }

    /// Ends the pages and the kept snapshot views that have timed out.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        planted!("damaged_node_ignores_a_deadline" if shared.is_damaged => return);
        self.kept.poll(now, out);
        for read in self.take_expired(now) {
            let message = "this node did not finish the listing in time: its disk is slow or busy with other \
                reads, or the range contains many deleted keys. Nothing was changed; retry, or read a \
                narrower range";
            out.answer(read.ticket, shared.refusal(ErrorCode::Overloaded, message));
        }
    }

    /// Drops all kept snapshot views, and those being read: memory has freed a memtable that they hold, the disk
    /// is nearly full, or they belong to a replaced store.
    pub(crate) fn release_kept_states(&mut self, out: &mut Outbox) {
        for reading in self.reading.values_mut() {
            reading.held_bytes = None;
        }
        self.kept.release(out);
    }
}

fn refuse(shared: &SharedState, ticket: Ticket, failure: &Failure, out: &mut Outbox) {
    out.answer(ticket, shared.refusal(failure.code, &failure.message));
}
