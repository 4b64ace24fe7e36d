//! Lookups in the LSM store, and the committed entries and reads that wait for them.

pub(crate) mod several;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Answer, ErrorCode, Header, ReadBasis, Record, Response};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, Index, LeaderLease, Time};

use self::several::Allowance;
use super::consistency::ReadConsistency;
use super::reads::{PendingRead, Wanted};
use crate::replica::shared::core::Core;
use crate::replica::shared::expiry::Expiry;
use crate::replica::shared::outbox::{Outbox, Ticket};
use crate::replica::{LookupNumber, Output};
use crate::store::{BaseRecords, Looked};

/// Minimum time between a read by lease and the second check of the lease.
const CHECK_AFTER: Duration = Duration::from_micros(1);

/// A record that was read by lease. It is sent once the lease was checked again.
#[derive(Debug)]
struct Leased {
    read: PendingRead,
    lease: LeaderLease,
    header: Header,
    record: Option<Record>,
    check_at: Time,
}

/// Lookups in progress: at most one for entries, and one for each batch of reads.
#[derive(Debug)]
pub(crate) struct Lookups {
    next: LookupNumber,
    /// Lookup for the entries up to this index.
    for_entries: Option<(LookupNumber, Index)>,
    for_reads: BTreeMap<LookupNumber, Vec<PendingRead>>,
    allowance: Allowance,
    /// Reads of the next lookup.
    gathering: Vec<PendingRead>,
    /// Records read by lease, which wait for the second check of the lease.
    leased: Vec<Leased>,
    /// Not later than the first timeout of a read.
    until: Time,
}

impl Lookups {
    pub(crate) fn new() -> Lookups {
        Lookups {
            next: LookupNumber(1),
            for_entries: None,
            for_reads: BTreeMap::new(),
            allowance: Allowance::default(),
            gathering: Vec::new(),
            leased: Vec::new(),
            until: Time::NEVER,
        }
    }

    /// Repeats all lookups, because the store was replaced.
    pub(crate) fn ask_again(&mut self) {
        self.for_entries = None;
        self.allowance = Allowance::default();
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

    /// Removes all waiting reads.
    pub(crate) fn take_all(&mut self) -> Vec<Ticket> {
        let batches = self.for_reads.values_mut().chain([&mut self.gathering]);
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
        for batch in self.for_reads.values_mut().chain([&mut self.gathering]) {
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
    pub(crate) fn answer(&mut self, core: &mut Core, now: Time, read: PendingRead, out: &mut Outbox) {
        if let Wanted::Records(_) = read.wanted {
            return self.answer_several(core, read, None, out);
        }
        let record = match core.store.look(key_of(&read)) {
            Looked::Found(record) => Some(record),
            Looked::Absent => None,
            Looked::Unknown => {
                mark("read looked up in the base");
                self.push(read);
                return;
            }
        };
        self.found(core, now, read, record, out);
    }

    /// Answers a read with the record that was found.
    pub(crate) fn found(
        &mut self,
        core: &mut Core,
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
                    applied_index: core.applied().get(),
                    leader_contact_ms,
                },
            },
            ReadConsistency::Leased(lease) => {
                // The header must show the revision of the state that was read.
                self.leased.push(Leased {
                    read,
                    lease,
                    header: core.header(),
                    record,
                    check_at: now.after(CHECK_AFTER),
                });
                return;
            }
        };
        let header = core.header();
        let outcome = Ok(answer);
        out.answer(read.ticket, Response { header, outcome });
    }

    /// Starts a lookup for the reads that have gathered, unless an entry is applied in part.
    pub(crate) fn submit(&mut self, core: &Core, out: &mut Outbox) {
        if self.gathering.is_empty() || core.store.is_within_entry() {
            return;
        }
        let batch = std::mem::take(&mut self.gathering);
        let (lookup, mut keys) = (self.number(), Vec::with_capacity(batch.len()));
        for read in &batch {
            match &read.wanted {
                Wanted::Records(wanted) => self.allowance.select(&core.store, (lookup, &mut keys), wanted),
                _ => keys.push(key_of(read).clone()),
            }
        }
        keys.sort_unstable();
        keys.dedup();
        self.for_reads.insert(lookup, batch);
        let ranges = None;
        out.push(Output::Lookup { lookup, keys, ranges });
    }

    /// Starts a lookup for the committed entries, unless one is in progress.
    pub(crate) fn look_up_for_entries(
        &mut self,
        core: &mut Core,
        unapplied: &VecDeque<Entry>,
        out: &mut Outbox,
    ) {
        if self.for_entries.is_some() {
            return;
        }
        let missing = core.store.missing(unapplied.iter());
        assert!(
            !missing.is_empty(),
            "an entry that waits lacks a record or a range"
        );
        let through = missing.through.expect("an entry waits");
        let (keys, ranges) = (missing.keys.into_iter().collect(), missing.ranges);
        let lookup = self.number();
        self.for_entries = Some((lookup, through));
        out.push(Output::Lookup { lookup, keys, ranges });
    }

    /// Handles the result of a lookup.
    pub(crate) fn looked_up(
        &mut self,
        core: &mut Core,
        now: Time,
        lookup: LookupNumber,
        found: BaseRecords,
        out: &mut Outbox,
    ) {
        if let Some((_, through)) = self.for_entries.take_if(|(asked, _)| *asked == lookup) {
            core.store.gathered(through, found);
            return;
        }
        let Some(batch) = self.for_reads.remove(&lookup) else {
            return;
        };
        self.allowance.give_back(lookup);
        let Some(records) = core.store.looked_up(found) else {
            for read in batch {
                self.answer(core, now, read, out);
            }
            return;
        };
        for read in batch {
            if let Wanted::Records(_) = read.wanted {
                self.answer_several(core, read, Some(&records), out);
                continue;
            }
            let asked = records.binary_search_by(|(key, _)| key.cmp(key_of(&read)));
            let (_, record) = &records[asked.expect("a lookup returns each requested key")];
            self.found(core, now, read, record.clone(), out);
        }
    }

    /// Answers the reads by lease whose lease was valid all the time. Returns the others, which need a read index.
    pub(crate) fn check_leases(&mut self, core: &mut Core, now: Time, out: &mut Outbox) -> Vec<PendingRead> {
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
            if core.raft.still_holds(now, lease) {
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
    pub(crate) fn poll(&mut self, core: &mut Core, now: Time, out: &mut Outbox) {
        for read in self.take_expired(now) {
            let message = match core.store.is_within_entry() {
                true => "this node is still applying a large delete; the read changed nothing, retry",
                false => "this node's disk did not respond in time; the read changed nothing, retry",
            };
            out.answer(read.ticket, core.refusal(ErrorCode::Overloaded, message));
        }
    }

    fn next_lease_check(&self) -> Time {
        let checks = self.leased.iter().map(|leased| leased.check_at);
        checks.max().unwrap_or(Time::NEVER)
    }
}
