//! Removes the head of the log, by whole segments.

use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{EntryId, HardState, Index};

use super::append::Log;
use super::error::LogError;
use super::format::{Follows, Origin, SegmentHeader};
use super::index::{EntryIndex, Extent};
use super::names;
use super::outline::Outline;
use super::recovery::Recovered;
use crate::disk::Disk;

impl<D: Disk> Log<D> {
    /// The disk space of all entries, in ascending parts. It tells how much a compaction would free.
    #[must_use]
    pub fn extents(&self) -> Vec<Extent> {
        self.index.read(|index| index.extents(self.segments[0]))
    }

    /// Removes the segments that contain only entries before `keep_from`, and keeps their files as spares
    /// while there is enough disk space. The caller must have durable state that covers the removed entries.
    /// Durable on return.
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls.
    ///
    /// # Panics
    /// When an entry before `keep_from` is not committed, because it can still be truncated.
    pub fn compact(&mut self, keep_from: Index) -> Result<(), LogError> {
        assert!(
            keep_from <= self.hard_state.commit.next(),
            "entries from {keep_from} on are to be kept, but the commit index is {}",
            self.hard_state.commit
        );
        self.unless_stopped(|log| {
            while log.segments.len() > 1 && log.is_oldest_below(keep_from) {
                log.drop_oldest()?;
            }
            log.spares.make_room()
        })
    }

    /// Compacts like [`Log::compact`], for a caller whose durable state covers all entries before
    /// `keep_from`, even if the log's hard state does not show yet that they are committed. Returns the new
    /// base if it has changed.
    ///
    /// # Errors
    /// As for [`Log::compact`].
    pub fn cut_after(&mut self, keep_from: Index) -> Result<Option<EntryId>, LogError> {
        let before = self.base();
        let kept = self.hard_state.commit.next();
        planted!("last_committed_entry_never_cut" => let kept = self.hard_state.commit);
        self.compact(keep_from.min(kept))?;
        let base = self.base();
        Ok((base != before).then_some(base))
    }

    /// Restarts the log after the last entry of a snapshot, with this hard state, and removes all previous
    /// entries. Durable on return; a crash before leaves the log unchanged.
    ///
    /// # Errors
    /// When the disk fails; after that the log refuses all calls.
    ///
    /// # Panics
    /// When the hard state's term or commit index is lower than the snapshot's.
    pub fn begin_anew(&mut self, base: EntryId, hard_state: HardState) -> Result<(), LogError> {
        assert!(
            base.term <= hard_state.term && base.index <= hard_state.commit,
            "{hard_state:?} contradicts a snapshot that ends at {base}"
        );
        self.unless_stopped(|log| {
            log.sync_active()?;
            let header = SegmentHeader {
                base,
                last_before: Some(base),
                hard_state,
                follows: Follows::Nothing,
                ..log.segment_header(log.active.number + 1, Origin::ZeroFilled)
            };
            log.begin_segment(header, 0)?;
            log.outline = Outline::new(base, Some(base));
            log.hard_state = hard_state;
            let void = std::mem::replace(&mut log.segments, vec![header.number]);
            // The index is reset first: from now on the files may contain batches of other segments.
            log.index.change(|index| *index = EntryIndex::default());
            mark("log: begun anew after a snapshot");
            log.give_up(&void)
        })
    }

    /// Keeps the files of these segments as spares or removes them, the oldest first.
    pub(super) fn give_up(&self, void: &[u64]) -> Result<(), LogError> {
        for number in void {
            self.spares.recycle(&names::segment(*number))?;
        }
        Ok(())
    }

    /// Are all entries of the oldest segment before `keep_from`?
    fn is_oldest_below(&self, keep_from: Index) -> bool {
        let first_after = self.index.read(|index| index.first_from(self.segments[1]));
        first_after.map_or(
            self.outline.last().is_some_and(|last| last.index < keep_from),
            |first| first <= keep_from,
        )
    }

    /// Removes the oldest segment durably, so that a crash leaves no gap between segments.
    fn drop_oldest(&mut self) -> Result<(), LogError> {
        let oldest = self.segments.remove(0);
        let kept = self.segments[0];
        let first_after = self.index.read(|index| index.first_from(kept));
        let base = match first_after.and_then(Index::previous) {
            Some(base) => self.outline.entry_id(base),
            None => self.outline.last(),
        };
        // The index is updated first: from now on the file may contain batches of another segment.
        self.index.change(|index| index.compact(kept));
        self.spares.recycle(&names::segment(oldest))?;
        self.outline
            .compact(base.expect("the entry before a kept one is in the log"));
        mark("log: segment compacted");
        Ok(())
    }
}

impl<D: Disk> Recovered<D> {
    /// Makes the log consistent with a state that covers all entries up to `applied`. If the log does not
    /// contain that entry, a crash has interrupted the installation of a snapshot before the log was
    /// restarted (R49), and this function restarts it.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn after(mut self, applied: EntryId) -> Result<Recovered<D>, LogError> {
        let is_held = self.log.outline.entry_id(applied.index) == Some(applied);
        if is_held || applied.index < self.base.index {
            return Ok(self);
        }
        mark("log: install finished at the start");
        let was = self.hard_state;
        let hard_state = HardState {
            term: was.term.max(applied.term),
            // A vote is only valid in its own term (R2).
            vote: was.vote.filter(|_| was.term >= applied.term),
            commit: was.commit.max(applied.index),
        };
        self.log.begin_anew(applied, hard_state)?;
        Ok(Recovered {
            hard_state,
            base: applied,
            term_runs: Vec::new(),
            last: applied,
            configurations: Vec::new(),
            log_times: Vec::new(),
            ..self
        })
    }
}
