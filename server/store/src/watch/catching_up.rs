//! Reads for lagging watches: windows of history, and pages of snapshots that watches begin with.

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, Failure, KeySpan, KeyValue, PartKind, Revision, WatchEvent, WatchPart};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use super::WatchId;
use super::delivery::Round;
use super::groups::Side;
use super::hub::{Effect, Hub, Output};
use super::parts::{EVENT_OVERHEAD_BYTES, Made};
use super::phases::{Phase, Snapshot};
use super::reader::Records;
use crate::StoreError;
use crate::history::Event;

/// A range of revisions in history, over all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub to: Revision,
}

/// Result of reading a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WindowRead {
    /// All events from the begin of the window up to `through`, in order.
    Events {
        /// The events.
        events: Vec<Event>,
        /// Last revision that is complete. It exceeds the end of the window if no events follow up to it.
        through: Revision,
    },
    /// The begin of the window is no longer in history.
    Compacted {
        /// Oldest revision in history.
        oldest_kept: Revision,
    },
}

/// Request for a page of the state that a watch begins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageParams {
    /// Watch that receives the page.
    pub watch: WatchId,
    /// Keys that the watch covers.
    pub span: KeySpan,
    /// Last key of the previous page; `None`: begin with the first key.
    pub after: Option<Bytes>,
    /// Size at which the page ends, in bytes of keys and values. The last key may exceed it.
    pub bytes: u64,
}

/// Page of a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Records in the order of their keys.
    pub kvs: Vec<KeyValue>,
    /// Is it the last page?
    pub is_last: bool,
}

impl Hub {
    /// Next window of history to read, if none is being read. The result is passed to [`Hub::window_read`].
    pub fn next_window(&mut self) -> Option<Window> {
        if self.reading.is_some() {
            return None;
        }
        self.wake_for_large_parts();
        let from = loop {
            self.wake_starved();
            match self.next_ready() {
                Some(from) => break from,
                None if self.waking.is_empty() => return None,
                None => {}
            }
        };
        let to = from.0.saturating_add(self.settings.window_revisions - 1);
        let window = Window {
            from,
            to: Revision(to.min(self.head.0)),
        };
        self.reading = Some(window);
        Some(window)
    }

    /// Position of the next watch that can receive events. Its queue may have filled up since it became ready.
    fn next_ready(&mut self) -> Option<Revision> {
        loop {
            let next = self.ready.range((self.chunked, WatchId(0))..).next();
            let (from, id) = next.or(self.ready.first()).copied()?;
            if self.has_room(self.watches.get(id.0).expect("a ready watch exists")) {
                return Some(from);
            }
            self.pass_over(id);
        }
    }

    /// Delivers the events of a window.
    ///
    /// # Errors
    /// When reading a required record from disk fails.
    ///
    /// # Panics
    /// When no window is being read.
    pub fn window_read(
        &mut self,
        now: Time,
        read: WindowRead,
        records: &impl Records,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        assert!(self.reading.is_some(), "a window is being read");
        match read {
            WindowRead::Compacted { oldest_kept } => {
                self.reading = None;
                self.resume_or_end_below(oldest_kept, records, out)?;
            }
            WindowRead::Events { events, through } => {
                assert!(through <= self.head, "events are applied before they are read");
                mark("watch: window of history read");
                let round = Round {
                    now,
                    side: Side::CatchingUp,
                    through,
                };
                self.deliver(round, &events, records, out)?;
                self.reading = None;
                self.chunked = Revision(through.0 + 1);
            }
        }
        Ok(())
    }

    /// Moves the watches that received this window up to `through` completely to the position after it.
    pub(super) fn advance_ready(&mut self, through: Revision) {
        let Some(window) = self.reading else { return };
        let within = (window.from, WatchId(0))..=(through, WatchId(u64::MAX));
        let passed: Vec<WatchId> = self.ready.range(within).map(|(_, id)| *id).collect();
        for id in passed {
            let next = Revision(through.0 + 1);
            planted!("watch_event_lost_at_hand_over" if through < self.head => let next = Revision(self.head.0 + 1));
            self.move_to(id, next);
            if let Some(watch) = self.watches.get(id.0)
                && matches!(watch.phase, Phase::Live)
            {
                mark("watch: caught up");
            }
        }
    }

    /// Oldest revision that a watch has yet to receive; `None`: there is no watch. Watches that lag behind
    /// `oldest_kept` do not count, because they cannot continue. Visits all watches.
    #[must_use]
    pub fn oldest_needed(&self, oldest_kept: Revision) -> Option<Revision> {
        let watches = self.watches.names().filter_map(|id| self.watches.get(id));
        let positions = watches.map(|watch| match &watch.phase {
            Phase::Snapshot(snapshot) => Revision(snapshot.at.0 + 1),
            Phase::CatchingUp { next, .. } | Phase::Future { next } => *next,
            Phase::Live => Revision(self.head.0 + 1),
        });
        positions.filter(|next| *next >= oldest_kept).min()
    }

    /// Handles the watches whose next events have left history.
    fn resume_or_end_below(
        &mut self,
        oldest_kept: Revision,
        records: &impl Records,
        out: &mut Output,
    ) -> Result<(), StoreError> {
        let below = self.ready.range(..(oldest_kept, WatchId(0)));
        let below: Vec<_> = below.copied().collect();
        for (from, id) in below {
            let group = self.watches.get(id.0).expect("a ready watch exists").group;
            let next = records.next_change(&self.groups.wish(group).span, from, oldest_kept)?;
            if next >= oldest_kept {
                self.move_to(id, next.min(Revision(self.head.0 + 1)));
            } else {
                mark("watch: what it lacks is not kept any more");
                self.end(id, Some(compacted(from, oldest_kept)), out);
            }
        }
        Ok(())
    }

    /// Next page of a snapshot to read; the result is passed to [`Hub::page_read`]. Watches take turns.
    pub fn next_page(&mut self) -> Option<PageParams> {
        let after_last = self.paging.range(WatchId(self.last_paged.0.saturating_add(1))..);
        let id = after_last.copied().next().or(self.paging.first().copied())?;
        self.paging.remove(&id);
        self.last_paged = id;
        let snapshot = self.snapshot_mut(id)?;
        snapshot.is_read = true;
        let after = snapshot.after.clone();
        let group = self.watches.get(id.0)?.group;
        Some(PageParams {
            watch: id,
            span: self.groups.wish(group).span.clone(),
            after,
            bytes: self.part_bytes(),
        })
    }

    /// Delivers a page. After the last one, the watch continues with all changes after the snapshot.
    pub fn page_read(&mut self, now: Time, id: WatchId, page: Page, out: &mut Output) {
        let held_until = now.after(self.settings.held_state_idle);
        let Some(snapshot) = self.snapshot_mut(id) else {
            return;
        };
        snapshot.is_read = false;
        snapshot.held_until = held_until;
        let made = page_part(page, snapshot.at);
        let (kind, at) = (made.part.kind, made.first);
        self.parts_made += 1;
        if !self.charge(now, id, &made) {
            // The connection's queue has filled up meanwhile: the page will be read again.
            mark("watch: page of a snapshot put off");
            self.settle(id);
            return;
        }
        let last = made
            .part
            .events
            .last()
            .map(|event| Bytes::copy_from_slice(event.key()));
        out.push(Effect::Send {
            to: vec![id],
            part: made.part,
            charged: made.size_bytes,
        });
        if kind == PartKind::SnapshotEnd {
            mark("watch: snapshot sent");
            out.push(Effect::Release(id));
            self.move_to(id, Revision(at.0 + 1));
            return;
        }
        if let Some(snapshot) = self.snapshot_mut(id) {
            snapshot.after = last;
        }
        self.end_turn(id);
        self.settle(id);
    }

    /// Progress of a watch's snapshot; `None`: the watch has ended.
    fn snapshot_mut(&mut self, id: WatchId) -> Option<&mut Snapshot> {
        match &mut self.watches.get_mut(id.0)?.phase {
            Phase::Snapshot(snapshot) => Some(snapshot),
            Phase::CatchingUp { .. } | Phase::Future { .. } | Phase::Live => {
                unreachable!("only watches that receive a snapshot read pages")
            }
        }
    }
}

fn page_part(page: Page, at: Revision) -> Made {
    let (kind, through) = match page.is_last {
        true => (PartKind::SnapshotEnd, at),
        false => (PartKind::Snapshot, Revision(0)),
    };
    let put = |kv| WatchEvent::Put { kv, previous: None };
    let part = WatchPart {
        kind,
        through,
        events: page.kvs.into_iter().map(put).collect(),
    };
    let credit_bytes = part.credit_bytes();
    Made {
        first: at,
        credit_bytes,
        size_bytes: credit_bytes + EVENT_OVERHEAD_BYTES * (1 + part.events.len() as u64),
        part,
    }
}

/// Error for a watch whose start is no longer in history.
pub fn compacted(wanted: Revision, oldest_kept: Revision) -> Failure {
    let message = format!(
        "revision {wanted} is no longer available, the oldest one is {oldest_kept}: restart the watch with a \
         snapshot or from that revision"
    );
    Failure::new(ErrorCode::Compacted, message)
}
