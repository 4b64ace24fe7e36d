//! Events and records that stay in memory, because history bypasses the page cache.
//!
//! History never changes, so nothing here becomes outdated. Each of the three tables has a fixed limit, and what history
//! has trimmed is forgotten.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{Record, Revision};

use super::catching_up::{Window, WindowRead};
use crate::history::{Event, MAX_REPLACED_BYTES, Replaced};
use crate::{Lineage, Stored};

/// Size at which a window ends, in bytes of keys and values. It always contains at least one whole revision.
pub(super) const WINDOW_BYTES: usize = 1 << 20;

/// Limit for the events, in bytes.
const MAX_EVENT_BYTES: usize = 8 << 20;

/// Limit for the lineages, in bytes, and the memory of each without its key.
const MAX_LINEAGE_BYTES: usize = 2 << 20;
const LINEAGE_OVERHEAD_BYTES: usize = 96;

/// The change of a key at a revision.
pub(super) type Change = (Revision, Bytes);

/// Copies the key, which may be a slice of a whole batch.
pub(super) fn change(key: &[u8], revision: Revision) -> Change {
    (revision, Bytes::copy_from_slice(key))
}

/// Size of the key and the value of an event.
pub(super) fn content_bytes(event: &Event) -> usize {
    event.key.len() + event.slot.live().map_or(0, |stored| stored.value.len())
}

/// All events of consecutive revisions: an applied batch, or a window that was read.
struct Run {
    events: Vec<Event>,
    through: Revision,
    size_bytes: usize,
}

#[derive(Default)]
pub(super) struct Recent {
    /// Runs by their first revision. They can overlap.
    runs: BTreeMap<Revision, Run>,
    /// First revisions of the runs, in the order of their arrival.
    arrivals: VecDeque<Revision>,
    run_bytes: usize,
    /// Records that the latest changes have replaced.
    replaced: BTreeMap<Change, Replaced>,
    replaced_bytes: u64,
    /// For the first of a series of blind puts: the creation revision of its key, and the version before it.
    lineages: BTreeMap<Change, (Revision, u64)>,
    lineage_bytes: usize,
}

impl Recent {
    /// Keeps `events`, which are all events of the revisions `from..=through`.
    pub(super) fn keep_events(&mut self, (from, through): (Revision, Revision), events: &[Event]) {
        let sizes = events
            .iter()
            .map(|event| size_of::<Event>() + content_bytes(event));
        let size_bytes = 4 * size_of::<Run>() + sizes.sum::<usize>();
        if size_bytes > MAX_EVENT_BYTES / 2 || self.runs.contains_key(&from) {
            return;
        }
        let run = Run {
            events: events.to_vec(),
            through,
            size_bytes,
        };
        self.runs.insert(from, run);
        self.arrivals.push_back(from);
        self.run_bytes += size_bytes;
        while self.run_bytes > MAX_EVENT_BYTES
            && let Some(oldest) = self.arrivals.pop_front().and_then(|from| self.runs.remove(&from))
        {
            self.run_bytes -= oldest.size_bytes;
        }
    }

    /// Drops the events before `oldest_kept`, and the records that they have replaced. No watch can read them any more.
    pub(super) fn forget_before(&mut self, oldest_kept: Revision) {
        let trimmed = self
            .runs
            .extract_if(..oldest_kept, |_, run| run.through < oldest_kept);
        self.run_bytes -= trimmed.map(|(_, run)| run.size_bytes).sum::<usize>();
        self.arrivals
            .retain(|from| *from >= oldest_kept || self.runs.contains_key(from));
        let kept = self.replaced.split_off(&(oldest_kept, Bytes::new()));
        let trimmed = std::mem::replace(&mut self.replaced, kept);
        self.replaced_bytes -= trimmed.values().map(Replaced::size_bytes).sum::<u64>();
    }

    /// The events of a window as far as they are here; `None`: not even the first one is.
    pub(super) fn window(&self, window: Window) -> Option<WindowRead> {
        let (mut events, mut bytes, mut next) = (Vec::new(), 0, window.from);
        while next <= window.to
            && bytes <= WINDOW_BYTES
            && let Some((_, run)) = self.runs.range(..=next).next_back()
            && next <= run.through
        {
            let through = run.through.min(window.to);
            let start = run.events.partition_point(|event| event.revision < next);
            let end = run.events.partition_point(|event| event.revision <= through);
            bytes += run.events[start..end].iter().map(content_bytes).sum::<usize>();
            events.extend_from_slice(&run.events[start..end]);
            next = Revision(through.0 + 1);
        }
        (!events.is_empty()).then(|| WindowRead::Events {
            events,
            through: Revision(next.0 - 1),
        })
    }

    /// Keeps the replaced records of the newest batch. All of them fit.
    pub(super) fn keep_replaced(&mut self, replaced: Vec<Replaced>) {
        for replaced in replaced {
            self.replaced_bytes += replaced.size_bytes();
            let change = (replaced.revision, replaced.key.clone());
            if let Some(same) = self.replaced.insert(change, replaced) {
                self.replaced_bytes -= same.size_bytes();
            }
        }
        while self.replaced_bytes > MAX_REPLACED_BYTES
            && let Some((_, oldest)) = self.replaced.pop_first()
        {
            self.replaced_bytes -= oldest.size_bytes();
        }
    }

    /// The record that a change has replaced. `Some(None)`: the key did not exist. `None`: it is not here.
    ///
    /// A record with an unknown lineage counts as missing. It can belong to an earlier memtable than the change, and
    /// history may no longer have the records beneath it.
    pub(super) fn previous(&self, change: &Change) -> Option<Option<Record>> {
        match &self.replaced.get(change)?.record {
            Some(stored) => self.resolved(&change.1, stored).map(Some),
            None => Some(None),
        }
    }

    /// The complete record, if that needs no read.
    pub(super) fn resolved(&self, key: &[u8], stored: &Stored) -> Option<Record> {
        let Lineage::Over { first, writes } = stored.lineage else {
            return stored.record();
        };
        let (create_revision, version) = *self.lineages.get(&change(key, first))?;
        let lineage = Lineage::Known {
            create_revision,
            version: version + writes,
        };
        Stored {
            lineage,
            ..stored.clone()
        }
        .record()
    }

    /// Notes the complete form of a record, from which those of the following blind puts can be computed.
    pub(super) fn keep_lineage(&mut self, key: &[u8], stored: &Stored, resolved: &Record) {
        let Lineage::Over { first, writes } = stored.lineage else {
            return;
        };
        if self.lineage_bytes > MAX_LINEAGE_BYTES {
            (self.lineages, self.lineage_bytes) = Default::default();
        }
        self.lineage_bytes += key.len() + LINEAGE_OVERHEAD_BYTES;
        let before = (resolved.create_revision, resolved.version - writes);
        self.lineages.insert(change(key, first), before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_history_has_trimmed_is_forgotten() {
        let mut recent = Recent::default();
        for (from, through) in [(1, 2), (3, 5), (6, 6)] {
            recent.keep_events((Revision(from), Revision(through)), &[]);
        }
        let replaced = |revision| Replaced {
            revision: Revision(revision),
            key: Bytes::from_static(b"key"),
            record: None,
        };
        recent.keep_replaced((1..=6).map(replaced).collect());
        recent.forget_before(Revision(4));
        assert_eq!(recent.arrivals, [Revision(3), Revision(6)]);
        let is_known = |revision: &u64| recent.previous(&change(b"key", Revision(*revision))).is_some();
        assert_eq!(Vec::from_iter((1..=6).filter(is_known)), [4, 5, 6]);
        recent.forget_before(Revision(7));
        assert_eq!(
            (recent.runs.len(), recent.run_bytes, recent.replaced_bytes),
            (0, 0, 0)
        );
    }
}
