//! Replays all valid batches of a log in order.

use std::collections::VecDeque;

use raftkv_raft::{Entry, EntryId, HardState, Index};

use bytes::Bytes;

use super::format::{BATCH_HEADER_BYTES, BatchHeader, Follows, Origin, SegmentHeader};
use super::index::{Content, EntryIndex, Place};
use super::outline::Outline;
use super::record::{EntryRecord, Record, Records};

/// State of the log after the batches replayed so far.
pub(super) struct Replay {
    pub(super) outline: Outline,
    pub(super) hard_state: HardState,
    pub(super) configurations: Vec<Entry>,
    /// See [`super::Recovered::log_times`].
    pub(super) log_times: VecDeque<(Index, u64)>,
    pub(super) index: EntryIndex,
    pub(super) next_batch: u64,
    pub(super) chain: u32,
    /// Last batch that a valid header proves to be synced.
    pub(super) proven: u64,
    /// The snapshot that was announced after the last record.
    pub(super) announced: Option<Index>,
}

impl Replay {
    /// Initial state, from the header of the oldest segment.
    pub(super) fn new(oldest: &SegmentHeader) -> Replay {
        // The remaining log begins after the last entry of the compacted segments.
        let base = oldest.last_before.unwrap_or(oldest.base);
        Replay {
            outline: Outline::new(base, oldest.last_before),
            hard_state: oldest.hard_state,
            configurations: Vec::new(),
            log_times: VecDeque::new(),
            index: EntryIndex::default(),
            next_batch: oldest.first_batch,
            chain: oldest.chain,
            proven: oldest.synced_through,
            announced: None,
        }
    }

    /// Header of the next segment after `newest`.
    pub(super) fn header_after(&self, newest: &SegmentHeader) -> SegmentHeader {
        SegmentHeader {
            number: newest.number + 1,
            owner: newest.owner,
            origin: Origin::ZeroFilled,
            file_bytes: 0,
            first_batch: self.next_batch,
            synced_through: self.next_batch - 1,
            chain: self.chain,
            base: self.outline.base(),
            last_before: self.outline.last(),
            hard_state: self.hard_state,
            follows: Follows::Former,
        }
    }

    /// Applies the next batch, whose checksums are valid. Returns the reason if it contradicts the log.
    pub(super) fn take(
        &mut self,
        segment: u64,
        offset: u64,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), String> {
        let mut content = Content::default();
        let body = BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + header.body_bytes as usize;
        for record in Records::new(batch, body, header.records) {
            match record? {
                Record::Entry(entry) => self.take_entry(&entry, batch, &mut content)?,
                Record::Truncation(left) => self.cut_after(left, &mut content)?,
            }
        }
        self.take_hard_state(header.hard_state)?;
        let place = Place {
            segment,
            offset,
            end: offset + header.batch_bytes(),
            batch: header.number,
            chain_before: self.chain,
        };
        self.index.add(place, content);
        self.proven = self.proven.max(header.synced_through);
        self.announced = header
            .announced
            .or(self.announced.filter(|_| header.records == 0));
        self.chain = header.chain;
        self.next_batch += 1;
        Ok(())
    }

    fn take_entry(
        &mut self,
        record: &EntryRecord,
        batch: &[u8],
        content: &mut Content,
    ) -> Result<(), String> {
        self.outline.push(record.id)?;
        content.push(record.id.index);
        let log_time_us = record.stamp.log_time_us;
        if self.log_times.back().is_none_or(|(_, last)| log_time_us > *last) {
            self.log_times.push_back((record.id.index, log_time_us));
        }
        if record.kind == raftkv_raft::EntryKind::Configuration {
            let payload = Bytes::copy_from_slice(&batch[record.payload.clone()]);
            let alone = EntryRecord {
                payload: 0..payload.len(),
                ..record.clone()
            };
            self.configurations.push(alone.entry(&payload)?);
        }
        Ok(())
    }

    fn cut_after(&mut self, left: EntryId, content: &mut Content) -> Result<(), String> {
        self.outline.cut_after(left)?;
        content.cut_after(left.index);
        self.configurations.retain(|entry| entry.id.index <= left.index);
        while self
            .log_times
            .pop_back_if(|(index, _)| *index > left.index)
            .is_some()
        {}
        Ok(())
    }

    /// Checks the hard state. A contradiction despite valid checksums comes from a defect, or from files of
    /// different logs (R43, R46).
    fn take_hard_state(&mut self, now: HardState) -> Result<(), String> {
        let before = std::mem::replace(&mut self.hard_state, now);
        while self
            .log_times
            .get(1)
            .is_some_and(|(index, _)| *index <= now.commit)
        {
            self.log_times.pop_front();
        }
        if now.term < before.term {
            return Err(format!("the term decreases from {} to {}", before.term, now.term));
        }
        let Some(last) = self.outline.last() else {
            return Err("the first batch contains no entry".to_owned());
        };
        if last.term > now.term {
            return Err(format!(
                "entry {last} has a newer term than the hard state ({}), so a record is missing",
                now.term
            ));
        }
        if now.commit > last.index {
            return Err(format!(
                "the commit index {} is after the last entry {last}",
                now.commit
            ));
        }
        Ok(())
    }
}
