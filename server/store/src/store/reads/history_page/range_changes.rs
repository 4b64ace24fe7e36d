//! All changes of a range of keys: the newest revision first, and its keys in ascending order.
//!
//! Events can only be read forwards, so a page reads a window of revisions that ends at its newest one. A
//! revision that is too large for a window is read in key order, like a diff.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_raft::simulation::{buggify, planted};

use super::{Gathering, most_compared, written_keys};
use crate::disk::DiskFile;
use crate::store::base::BaseView;
use crate::store::history::{HistoryError, KeyRange};
use crate::store::reads::state::State;
use crate::store::records::reading::owned;

/// Length of the first window that a page tries, in revisions. Shorter in tests, which have few events.
const WINDOW_REVISIONS: u64 = if cfg!(test) { 5 } else { 4096 };

/// Maximum number of windows that a page tries, each shorter than the one before.
const WINDOW_ATTEMPTS: usize = 4;

/// Maximum number of events in a window, also of other keys.
const WINDOW_EVENTS: usize = if cfg!(test) { 3 } else { 1 << 14 };

/// Maximum size of these events, in bytes.
const WINDOW_BYTES: usize = 4 << 20;

/// Revisions and keys of changes, in the order of a page.
type Written = BTreeSet<(Reverse<Revision>, Bytes)>;

/// First key and newest revision of the next page.
type Next = Option<(Bytes, Revision)>;

impl<F: DiskFile, V: BaseView> Gathering<'_, F, V> {
    /// Adds the changes of a range. In the newest revision they begin at the key `first`.
    pub(super) fn range_changes(
        &mut self,
        state: &State<V>,
        range: &KeyRange,
        first: &Bytes,
    ) -> Result<Next, HistoryError> {
        // The gap of a restore or recovery has too many revisions to pass them window by window.
        let (oldest, to) = self.interval;
        let to = self.past.view().before_gap(to).max(oldest);
        planted!("changes_of_a_range_searched_in_a_gap" => let to = self.interval.1);
        self.interval.1 = to;
        let rest = |after: Revision| (after > oldest).then(|| (Bytes::new(), after));
        if to == oldest {
            return Ok(None);
        }
        let mut length = match first.is_empty() {
            true => WINDOW_REVISIONS.min(to.0 - oldest.0),
            false => 0,
        };
        for _ in 0..WINDOW_ATTEMPTS {
            if length == 0 {
                break;
            }
            let after = Revision(to.0 - length);
            let written = match self.window(range, after)? {
                Ok(written) => written,
                Err(full_at) => {
                    // The next window assumes a similar density, and leaves out the revision that filled this one.
                    let fitting = full_at.0 - after.0 - 1;
                    length = (fitting * 3 / 4).max(length.div_ceil(16)).min(to.0 - full_at.0);
                    continue;
                }
            };
            for (Reverse(revision), key) in written {
                if !self.add_change_at(&key, revision)? {
                    return Ok(Some((key, revision)));
                }
            }
            return Ok(rest(after));
        }
        let range = KeyRange {
            from: first.max(&range.from).clone(),
            to: range.to.clone(),
        };
        let (past, before) = (self.past, Revision(to.0 - 1));
        let mut keys = written_keys(state, past.view(), &range, (before, to))?;
        for _ in 0..most_compared() {
            let Some(key) = keys.next()? else { break };
            if !self.add_change_at(&key, to)? {
                return Ok(Some((key, to)));
            }
        }
        Ok(keys.next()?.map(|key| (key, to)).or_else(|| rest(before)))
    }

    /// The changes of a range after a revision. The inner error is the revision at which the window is full.
    fn window(&self, range: &KeyRange, after: Revision) -> Result<Result<Written, Revision>, HistoryError> {
        let view = self.past.view();
        let events = view.events(Revision(after.0 + 1), self.interval.1, KeyRange::all())?;
        let (mut written, mut bytes) = (Written::new(), 0);
        for (count, event) in (1..).zip(events) {
            let event = event?;
            bytes += event.key.len() + event.slot.encoded_len();
            if count > WINDOW_EVENTS || bytes > WINDOW_BYTES || buggify("window of changes is full") {
                return Ok(Err(event.revision));
            }
            if range.contains(&event.key) {
                written.insert((Reverse(event.revision), Bytes::copy_from_slice(&event.key)));
            }
        }
        Ok(Ok(written))
    }

    /// Adds the change of a key at this revision, if there is one. Returns false if it does not fit.
    fn add_change_at(&mut self, key: &Bytes, revision: Revision) -> Result<bool, HistoryError> {
        let change = self.last_change(key, revision)?;
        let Some(change) = change.filter(|change| change.mod_revision() == revision) else {
            return Ok(true);
        };
        let before = self.past.stored_at(key, Revision(revision.0 - 1))?;
        Ok(self.add(key, before.as_ref().map(owned), change))
    }
}
