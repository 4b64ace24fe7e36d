//! Watches that begin before the retained history. They resume if their keys have not changed in between.

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::WatchId;
use super::catching_up::compacted;
use super::hub::{Begin, Hub, Output, Start};
use super::reader::Reader;
use crate::StoreError;
use crate::base::Base;

impl Hub {
    /// Like [`Hub::begin`], but a watch from a trimmed revision skips ahead. If it may have missed a change, it ends
    /// without a first part. `trimmed_before` is [`Store::trimmed_before`](crate::Store::trimmed_before).
    ///
    /// # Errors
    /// When reading from disk fails.
    pub fn begin_or_resume<D: Disk, B: Base>(
        &mut self,
        now: Time,
        (begin, trimmed_before): (&Begin, Option<Revision>),
        reader: &Reader<D, B>,
        out: &mut Output,
    ) -> Result<WatchId, StoreError> {
        let (Start::From(from), Some(agreed)) = (begin.start, trimmed_before) else {
            return Ok(self.begin(now, begin, out));
        };
        // All events after the head reach the hub.
        let first_to_come = Revision(begin.head.0 + 1);
        let oldest_kept = agreed.max(reader.oldest_event()).min(first_to_come);
        if from >= oldest_kept {
            return Ok(self.begin(now, begin, out));
        }
        let next = reader.next_change(&begin.request.span, from, oldest_kept)?;
        if next < oldest_kept {
            let id = self.begin(now, begin, &mut Output::new());
            self.end(id, Some(compacted(from, oldest_kept)), out);
            return Ok(id);
        }
        mark("watch: resumed from a trimmed revision");
        let start = Start::From(next.min(first_to_come));
        Ok(self.begin(
            now,
            &Begin {
                start,
                ..begin.clone()
            },
            out,
        ))
    }
}
