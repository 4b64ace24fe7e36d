//! Feeds the hub with applied batches and with windows of a [`Reader`].
//!
//! Previous records that are not in memory are read in short steps, between which the caller delivers new events.
//! So a watch that needs thousands of them, as after the end of a large lease, delays only itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_protocol::{Previous, Record};
use raftkv_raft::Time;

use super::catching_up::WindowRead;
use super::groups::Side;
use super::hub::{Hub, Output};
use super::parts::passes;
use super::reader::{Reader, Records};
use super::recent::{Change, change, content_bytes};
use crate::base::Base;
use crate::history::{Event, EventBlock, HistoryError};
use crate::{Slot, StoreError};

/// A window whose previous records are being read.
#[derive(Debug)]
pub(super) struct Loading {
    read: WindowRead,
    /// Index of the next event to visit.
    next: usize,
    previous: BTreeMap<Change, Option<Record>>,
    /// Size of the events that have their previous record, with it.
    loaded_bytes: u64,
    /// Index of the last visited event of each key.
    latest: BTreeMap<Bytes, usize>,
}

impl Hub {
    /// Delivers an applied batch, and leaves it to the reader for watches that begin or lag soon after.
    ///
    /// # Errors
    /// When reading a required record from disk fails.
    pub fn block_applied<D: Disk, B: Base>(
        &mut self,
        now: Time,
        mut block: EventBlock,
        reader: &Reader<D, B>,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        let revisions = block.revisions();
        reader.recent().keep_replaced(block.take_replaced());
        if self.is_empty() || revisions.0 <= self.head {
            self.jump(revisions.1);
            return Ok(());
        }
        let events = self.events_in(&block);
        if events.len() as u64 == block.count() {
            reader.recent().keep_events(revisions, &events);
        }
        self.applied(now, revisions, &events, &reader.now(), out)
    }

    /// Takes one step for the lagging watches. Returns whether there was one to take.
    ///
    /// # Errors
    /// When reading from disk fails.
    pub fn catch_up<D: Disk, B: Base>(
        &mut self,
        now: Time,
        reader: &Reader<D, B>,
        out: &mut Output,
    ) -> Result<bool, StoreError> {
        let mut loading = match (self.next_window(), self.loading.take()) {
            (_, Some(loading)) => loading,
            (Some(window), None) => Loading {
                read: reader.read(window)?,
                next: 0,
                previous: BTreeMap::new(),
                loaded_bytes: 0,
                latest: BTreeMap::new(),
            },
            (None, None) => return Ok(false),
        };
        let records = reader.now();
        if self.groups.have_previous() && !self.load(&mut loading, &records)? {
            self.loading = Some(loading);
            return Ok(true);
        }
        self.window_read(now, loading.read, &records.with(loading.previous), out)?;
        Ok(true)
    }

    /// Reads some previous records, and returns whether the window is complete. The window ends early if they
    /// would not fit into the queue of a woken connection, or need more than this step.
    fn load(&self, loading: &mut Loading, records: &impl Records) -> Result<bool, StoreError> {
        let WindowRead::Events { events, through } = &mut loading.read else {
            return Ok(true);
        };
        let mut reads = 0;
        while let Some(event) = events.get(loading.next) {
            let is_spent = reads >= self.settings.max_reads;
            let last = loading.next.checked_sub(1).map(|last| events[last].revision);
            if let Some(last) = last.filter(|last| *last < event.revision)
                && (is_spent || loading.loaded_bytes >= self.shared_queue_bytes() / 2)
            {
                *through = last;
                events.truncate(loading.next);
                break;
            }
            // The delivery reads the rest of a revision, for the watches that can take it.
            if loading.loaded_bytes > self.settings.max_message_bytes {
                break;
            }
            if is_spent {
                return Ok(false);
            }
            let earlier = match event.revision < *through {
                true => loading.latest.insert(event.key.clone(), loading.next),
                false => loading.latest.get(&event.key).copied(),
            };
            loading.next += 1;
            if !self.lags_with_previous(event) {
                continue;
            }
            let previous = match earlier.and_then(|earlier| state_before(event, &events[earlier])) {
                Some(previous) => previous,
                None => {
                    reads += usize::from(!records.has_previous(event));
                    match records.before(&event.key, event.revision) {
                        Ok(previous) => previous,
                        Err(HistoryError::Store(error)) => return Err(error),
                        // The delivery ends the watches that need it.
                        Err(HistoryError::Compacted { .. } | HistoryError::Future { .. }) => continue,
                    }
                }
            };
            let previous_bytes = previous.as_ref().map_or(0, |record| record.value.len());
            loading.loaded_bytes += (content_bytes(event) + previous_bytes) as u64;
            loading
                .previous
                .insert(change(&event.key, event.revision), previous);
        }
        Ok(true)
    }

    /// Does a lagging watch need the previous record of an event?
    fn lags_with_previous(&self, event: &Event) -> bool {
        let mut is_needed = false;
        self.groups.concerned(Side::CatchingUp, &event.key, &mut |group| {
            let wish = self.groups.wish(group);
            is_needed |= wish.previous == Previous::Wanted && passes(wish.filter, &event.slot);
        });
        is_needed
    }
}

/// The previous record of `event`, if the `earlier` event of its key tells it.
fn state_before(event: &Event, earlier: &Event) -> Option<Option<Record>> {
    match &earlier.slot {
        _ if earlier.revision == event.revision => None,
        Slot::Live(stored) => stored.record().map(Some),
        Slot::Deleted(_) => Some(None),
    }
}
