//! All changes of a range of keys: the newest revision first, and its keys in ascending order.
//!
//! A page goes backwards through history, one window of revisions after the other. It can find the changes of a window
//! in two ways. A scan of the events is cheap if most of them are in the range. Looking up each key of the range in the
//! index is cheap if the range has few keys. So a page scans until it has wasted as much effort on other keys as the
//! lookups would take, and then uses those. That costs at most about twice as much as the better way.
//!
//! A revision that is too large for a window is read in key order, like a diff.

use std::cmp::Reverse;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Revision};
use raftkv_raft::simulation::{mark, planted};

use super::Gathering;
use super::written_keys::{FirstChange, Lists};
use crate::base::BaseView;
use crate::error::StoreError;
use crate::history::{HistoryError, Window};

/// First key and newest revision of the next page.
type Next = Option<(Bytes, Revision)>;

/// The next page begins with the first key of this revision.
fn beginning_at(revision: Revision) -> Next {
    Some((Bytes::new(), revision))
}

/// The effort of a page so far, in small entries.
#[derive(Default)]
struct Spent {
    all: usize,
    /// The part that scans have spent on keys outside the range.
    wasted: usize,
    /// The last revision before a memtable, and the effort of looking up its keys.
    estimate: Option<(Revision, usize)>,
}

impl<F: DiskFile, V: BaseView> Gathering<'_, F, V> {
    /// Adds the changes of a range. In the newest revision they begin at the key `first`.
    pub(super) fn range_changes(&mut self, range: &KeySpan, first: &Bytes) -> Result<Next, HistoryError> {
        let (oldest, mut to) = self.interval;
        let (mut first, mut spent) = (first.clone(), Spent::default());
        while to > oldest {
            if spent.all >= self.limits.page_effort {
                return Ok(beginning_at(to));
            }
            // One change more than fits shows where the next page begins.
            let mut window = Window::ending_at(to, range, self.max_items - self.items.len() + 1);
            if first.is_empty() {
                self.fill(&mut window, range, &mut spent)?;
            }
            let before = Revision(to.0 - 1);
            planted!("changes_of_a_range_searched_in_a_gap" if window.is_gap(to) => return Ok(beginning_at(before)));
            if window.after == to {
                let rest = KeySpan {
                    from: std::mem::take(&mut first).max(range.from.clone()),
                    to: range.to.clone(),
                };
                if let Some(key) = self.add_revision(&rest, to, &mut spent)? {
                    return Ok(Some((key, to)));
                }
                window.after = before;
            }
            for (Reverse(revision), key) in window.changes {
                if !self.add_change_at(&key, revision, &[])? {
                    let is_begun = self.items.last().map(|last| last.after.mod_revision()) == Some(revision);
                    return Ok(if is_begun {
                        Some((key, revision))
                    } else {
                        beginning_at(revision)
                    });
                }
            }
            to = window.after;
        }
        Ok(None)
    }

    /// Fills an empty window in the cheaper way. It stays empty if its last revision is too large.
    fn fill(&self, window: &mut Window<'_>, range: &KeySpan, spent: &mut Spent) -> Result<(), HistoryError> {
        let (view, to) = (self.past.view(), window.after);
        let after = view.before_memtable_of(to)?.max(self.interval.0);
        match self.few_keys(range, (after, to), spent)? {
            Some(keys) => {
                mark("history: changes of a range found through the index");
                view.look_up_window(window, &keys, (after, self.limits.keys))?;
            }
            None => view.scan_window(window, after, self.limits.keys)?,
        }
        spent.all += window.effort;
        spent.wasted += window.wasted;
        Ok(())
    }

    /// The keys of a range that one memtable has changed, if scans have wasted as much effort as it takes to look them up.
    fn few_keys(
        &self,
        range: &KeySpan,
        interval @ (after, _): (Revision, Revision),
        spent: &mut Spent,
    ) -> Result<Option<Vec<Bytes>>, StoreError> {
        let is_too_costly = |(of, effort)| of == after && effort > spent.wasted;
        if spent.wasted == 0 || spent.estimate.is_some_and(is_too_costly) {
            return Ok(None);
        }
        let lists = Lists::of(self.state, self.past.view(), range, interval)?;
        spent.estimate = Some((after, lists.effort));
        if lists.effort > spent.wasted {
            return Ok(None);
        }
        spent.all += lists.effort;
        let (mut merged, mut keys) = (lists.merged()?, Vec::new());
        while let Some((key, _)) = merged.next()? {
            keys.push(key);
        }
        Ok(Some(keys))
    }

    /// Adds the changes of one revision in key order. Returns the first key of the next page, if they do not all fit.
    fn add_revision(
        &mut self,
        range: &KeySpan,
        revision: Revision,
        spent: &mut Spent,
    ) -> Result<Option<Bytes>, HistoryError> {
        let mut keys = self.written_keys(range, (Revision(revision.0 - 1), revision))?;
        for _ in 0..self.limits.keys {
            let Some((key, firsts)) = keys.next()? else { break };
            spent.all += 1;
            if !self.add_change_at(&key, revision, &firsts)? {
                return Ok(Some(key));
            }
        }
        Ok(keys.next()?.map(|(key, _)| key))
    }

    /// Adds the change of a key at this revision, if there is one. Returns false if it does not fit.
    fn add_change_at(
        &mut self,
        key: &Bytes,
        revision: Revision,
        firsts: &[FirstChange],
    ) -> Result<bool, StoreError> {
        match self.compare(key, (Revision(revision.0 - 1), revision), firsts)? {
            Some((item, author)) => self.add(item, &author),
            None => Ok(true),
        }
    }
}
