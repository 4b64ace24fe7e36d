//! Lookups in the LSM store, and the committed entries and reads that wait for them.
//!
//! The size of a value is known only after its lookup. So a lookup leaves out large values beyond a budget, and their
//! keys are then looked up a few at a time (R131).

pub(crate) mod several;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Answer, ErrorCode, Header, ReadBasis, Record, Response};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Entry, Index, LeaderLease, Time};
use raftkv_store::{BaseRecords, Looked};

use self::several::Allowance;
use super::consistency::ReadConsistency;
use super::queue::{PendingRead, Wanted};
use crate::state::expiry::Expiry;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use crate::{LookupNumber, Output};

/// Minimum time between a read by lease and the second check of the lease.
const CHECK_AFTER: Duration = Duration::from_micros(1);

/// Maximum number of postponed reads that have a lookup.
const POSTPONED_AT_ONCE: usize = 8;

/// A record that was read by lease. It is sent once the lease was checked again.
#[derive(Debug)]
struct Leased {
    read: PendingRead,
    lease: LeaderLease,
    header: Header,
    record: Option<Record>,
    check_at: Time,
}

/// The reads that come before the next entry, because a sweep has held them up.
#[derive(Clone, Copy, Debug)]
enum First {
    /// All that wait, until their lookups have begun.
    Waiting,
    /// Those of the lookups before this one.
    Before(LookupNumber),
}

/// Lookups in progress: at most one for entries, and one for each batch of reads.
#[derive(Debug)]
pub(crate) struct Lookups {
    next: LookupNumber,
    /// Lookup for the entries up to this index, and the number of its keys.
    for_entries: Option<(LookupNumber, Index, usize)>,
    /// Maximum number of entries in the next one.
    max_entries: usize,
    for_reads: BTreeMap<LookupNumber, Vec<PendingRead>>,
    allowance: Allowance,
    /// Reads of the next lookup.
    gathering: Vec<PendingRead>,
    /// Reads that a lookup has left out, in order. Each gets a lookup of its own.
    postponed: Vec<PendingRead>,
    for_postponed: BTreeSet<LookupNumber>,
    /// Records read by lease, which wait for the second check of the lease.
    leased: Vec<Leased>,
    first: First,
    /// Not later than the first timeout of a read.
    until: Time,
}

impl Lookups {
    pub(crate) fn new() -> Lookups {
        Lookups {
            next: LookupNumber(1),
            for_entries: None,
            max_entries: usize::MAX,
            for_reads: BTreeMap::new(),
            allowance: Allowance::default(),
            gathering: Vec::new(),
            postponed: Vec::new(),
            for_postponed: BTreeSet::new(),
            leased: Vec::new(),
            first: First::Before(LookupNumber(0)),
            until: Time::NEVER,
        }
    }

    /// Lets the reads that a sweep has held up come before the next entry. That entry can be another sweep, during which the
    /// results of their lookups would be of no use.
    pub(crate) fn sweep_ended(&mut self) {
        self.first = First::Waiting;
    }

    /// Returns whether the next entry waits for those reads.
    pub(crate) fn come_first(&self) -> bool {
        match self.first {
            First::Waiting => true,
            First::Before(next) => self.for_reads.keys().next().is_some_and(|first| *first < next),
        }
    }

    /// Repeats all lookups, because the store was replaced.
    pub(crate) fn ask_again(&mut self) {
        self.for_entries = None;
        self.allowance = Allowance::default();
        self.for_postponed.clear();
        for batch in std::mem::take(&mut self.for_reads).into_values() {
            self.gathering.extend(batch);
        }
    }

    fn number(&mut self) -> LookupNumber {
        let number = self.next;
        self.next = LookupNumber(number.0 + 1);
        number
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.until.min(self.next_lease_check())
    }

    fn push(&mut self, read: PendingRead) {
        self.until = self.until.min(read.ticket.deadline);
        self.gathering.push(read);
    }

    /// The lookup for reads that has been in progress for the longest time.
    pub(crate) fn oldest_for_reads(&self) -> Option<LookupNumber> {
        planted!("hanging_lookup_goes_unnoticed" => return None);
        self.for_reads.keys().next().copied()
    }

    /// Removes all waiting reads.
    pub(crate) fn take_all(&mut self) -> Vec<Ticket> {
        let batches = self
            .for_reads
            .values_mut()
            .chain([&mut self.gathering, &mut self.postponed]);
        batches
            .flat_map(|batch| batch.drain(..))
            .chain(self.leased.drain(..).map(|leased| leased.read))
            .map(|read| read.ticket)
            .collect()
    }

    fn take_expired(&mut self, now: Time) -> Vec<PendingRead> {
        if now < self.until {
            return Vec::new();
        }
        let mut expiry = Expiry::at(now);
        for batch in self
            .for_reads
            .values_mut()
            .chain([&mut self.gathering, &mut self.postponed])
        {
            expiry.scan(batch, |read| read.ticket.deadline);
        }
        self.until = expiry.until;
        expiry.expired
    }
}

/// Key that a read looks up.
fn key_of(read: &PendingRead) -> &Bytes {
    read.key().expect("only records are looked up")
}

impl Lookups {
    /// Answers a read of a record from memory, or adds it to the next lookup. From now on it may be served from
    /// any newer state.
    pub(crate) fn answer(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        read: PendingRead,
        out: &mut Outbox,
    ) {
        if let Wanted::Records(_) = read.wanted {
            return self.answer_several(shared, read, None, out);
        }
        let record = match shared.store.look(key_of(&read)) {
            Looked::Found(record) => Some(record),
            Looked::Absent => None,
            Looked::Unknown => {
                mark("read looked up in the base");
                self.push(read);
                return;
            }
        };
        self.found(shared, now, read, record, out);
    }

    /// Answers a read with the record that was found.
    pub(crate) fn found(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        read: PendingRead,
        record: Option<Record>,
        out: &mut Outbox,
    ) {
        let answer = match read.consistency {
            ReadConsistency::Linearizable => record.map_or(Answer::NotFound, Answer::Found),
            ReadConsistency::ByReadIndex => Answer::Read {
                record,
                basis: ReadBasis::ReadIndex,
            },
            ReadConsistency::Local { leader_contact_ms } => Answer::Read {
                record,
                basis: ReadBasis::Local {
                    applied_index: shared.applied().get(),
                    leader_contact_ms,
                },
            },
            ReadConsistency::Leased(lease) => {
                // The header must show the revision of the state that was read.
                self.leased.push(Leased {
                    read,
                    lease,
                    header: shared.header(),
                    record,
                    check_at: now.after(CHECK_AFTER),
                });
                return;
            }
        };
        let header = shared.header();
        let outcome = Ok(answer);
        out.answer(read.ticket, Response { header, outcome });
    }

    /// Starts lookups for the reads that wait, unless an entry is applied in part.
    pub(crate) fn submit(&mut self, shared: &SharedState, out: &mut Outbox) {
        if shared.store.is_within_entry() {
            return;
        }
        while !self.postponed.is_empty() && self.for_postponed.len() < POSTPONED_AT_ONCE {
            let read = self.postponed.remove(0);
            self.for_postponed.insert(self.next);
            self.look_up(shared, vec![read], out);
        }
        planted!("lone_read_waits_for_another" if self.gathering.len() == 1 && !self.come_first() => return);
        if !self.gathering.is_empty() {
            let batch = std::mem::take(&mut self.gathering);
            self.look_up(shared, batch, out);
        }
        if matches!(self.first, First::Waiting) {
            self.first = First::Before(self.next);
        }
    }

    fn look_up(&mut self, shared: &SharedState, batch: Vec<PendingRead>, out: &mut Outbox) {
        let (lookup, mut keys) = (self.number(), Vec::with_capacity(batch.len()));
        for read in &batch {
            match &read.wanted {
                Wanted::Records(wanted) => self.allowance.select(&shared.store, (lookup, &mut keys), wanted),
                _ => keys.push(key_of(read).clone()),
            }
        }
        // A single key is never left out.
        if self.for_postponed.contains(&lookup) {
            keys.truncate(1);
        }
        keys.sort_unstable();
        keys.dedup();
        self.for_reads.insert(lookup, batch);
        let ranges = None;
        out.push(Output::Lookup { lookup, keys, ranges });
    }

    /// Returns whether a lookup for the committed entries is in progress.
    pub(crate) fn is_reading_for_entries(&self) -> bool {
        self.for_entries.is_some()
    }

    /// Starts a lookup for the committed entries, unless one is in progress.
    pub(crate) fn look_up_for_entries(
        &mut self,
        shared: &mut SharedState,
        unapplied: &VecDeque<Entry>,
        out: &mut Outbox,
    ) {
        if self.for_entries.is_some() {
            return;
        }
        let missing = shared.store.missing(unapplied.iter().take(self.max_entries));
        assert!(
            !missing.is_empty(),
            "an entry that waits lacks a record or a range"
        );
        let through = missing.through.expect("an entry waits");
        let (keys, ranges) = (Vec::from_iter(missing.keys), missing.ranges);
        let lookup = self.number();
        self.for_entries = Some((lookup, through, keys.len()));
        out.push(Output::Lookup { lookup, keys, ranges });
    }

    /// Handles the result of a lookup.
    pub(crate) fn looked_up(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        lookup: LookupNumber,
        found: BaseRecords,
        out: &mut Outbox,
    ) {
        if let Some((_, through, keys)) = self.for_entries.take_if(|(asked, ..)| *asked == lookup) {
            self.max_entries = match found.records.len() < keys {
                true => 1,
                false => self.max_entries.saturating_mul(2),
            };
            shared.store.gathered(through, found);
            return;
        }
        let Some(batch) = self.for_reads.remove(&lookup) else {
            return;
        };
        self.allowance.give_back(lookup);
        self.for_postponed.remove(&lookup);
        let Some(records) = shared.store.looked_up(found) else {
            for read in batch {
                self.answer(shared, now, read, out);
            }
            return;
        };
        for read in batch {
            if let Wanted::Records(_) = read.wanted {
                self.answer_several(shared, read, Some(&records), out);
                continue;
            }
            match records.binary_search_by(|(key, _)| key.cmp(key_of(&read))) {
                Ok(place) => self.found(shared, now, read, records[place].1.clone(), out),
                Err(_) => self.postponed.push(read),
            }
        }
    }

    /// Answers the reads by lease whose lease was valid all the time. Returns the others, which need a read index.
    pub(crate) fn check_leases(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        out: &mut Outbox,
    ) -> Vec<PendingRead> {
        let mut unconfirmed = Vec::new();
        if self.next_lease_check() > now {
            return unconfirmed;
        }
        for leased in std::mem::take(&mut self.leased) {
            let Leased {
                read,
                lease,
                header,
                record,
                ..
            } = leased;
            if shared.raft.still_holds(now, lease) {
                mark("read served by leader lease");
                let outcome = Ok(Answer::Read {
                    record,
                    basis: ReadBasis::LeaderLease,
                });
                out.answer(read.ticket, Response { header, outcome });
            } else {
                unconfirmed.push(PendingRead {
                    consistency: ReadConsistency::ByReadIndex,
                    ..read
                });
            }
        }
        unconfirmed
    }

    /// Ends the reads that have timed out.
    pub(crate) fn poll(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        for read in self.take_expired(now) {
            let message = match shared.store.is_within_entry() {
                true => "this node is still applying a large delete; the read changed nothing, retry",
                false => "this node's disk did not respond in time; the read changed nothing, retry",
            };
            out.answer(read.ticket, shared.refusal(ErrorCode::Overloaded, message));
        }
    }

    fn next_lease_check(&self) -> Time {
        let checks = self.leased.iter().map(|leased| leased.check_at);
        checks.max().unwrap_or(Time::NEVER)
    }
}
