//! History that is given up because a reader has met damage.
//!
//! ```text
//! a reader meets damage     reads through the end of that memtable are refused at once
//! the memtable is flushed   its files are replaced by empty ones, and older files are deleted
//! then                      the values that only this history needed are deleted (`reads/damage.rs`)
//! ```
//! # Invariants
//! - The loss is local. [`HistoryStatistics`](super::HistoryStatistics) omits it, so no leader proposes it to nodes
//!   whose history is intact.
//! - The events of a memtable stay until its ingest: watches need them, and a restart writes them again.

use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::sync::Arc;

use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::{mark, planted};

use super::handle::{History, begin_through};
use super::memtable::MemtableHistory;
use super::names::FileId;
use super::open::open_flushed;
use super::repair::{empty, remove_before};
use super::shared::Kept;
use crate::{MemtableNumber, StoreError, StoreNumber};

/// Number of damaged values that are remembered for readers with older views.
const REMEMBERED_VALUES: usize = 64;

/// Progress of the repair of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryRepair {
    /// The damage, with the name of its file.
    pub cause: String,
    /// The oldest readable revision.
    pub oldest_kept: Revision,
    /// The damaged data is deleted durably. Until then the driver calls [`History::finish_repair`], now and after
    /// each flush.
    pub is_done: bool,
    /// The damaged memtable is not in the LSM store yet.
    pub needs_flush: bool,
    /// The LSM store has a damaged value, so its snapshots are useless until the repair is done.
    pub has_value: bool,
}

/// The damage that waits for [`History::finish_repair`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pending {
    /// The newest damaged memtable; `None`: a trim has dropped it.
    memtable: Option<MemtableNumber>,
    /// The newest change that has replaced a damaged value.
    value: Option<Revision>,
}

/// The history that damage has cost.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// Earlier revisions are unreadable.
    pub(super) floor: Revision,
    is_forbidden: bool,
    pending: Option<Pending>,
    /// The memtable whose new files are being written. A reader can meanwhile find damage in a later one.
    in_repair: Option<MemtableNumber>,
    cause: String,
    has_news: bool,
    /// Files and offsets of damaged values.
    values: Vec<(String, u64)>,
}

impl Losses {
    pub(super) fn before(floor: Revision) -> Losses {
        Losses {
            floor,
            ..Losses::default()
        }
    }

    /// The newest memtable that gets new files.
    fn being_replaced(&self) -> Option<MemtableNumber> {
        self.pending?.memtable
    }

    /// The first memtable that no trim may drop, because it gets new files.
    pub(super) fn needed_from(&self) -> Option<MemtableNumber> {
        planted!("trim_deletes_the_files_of_a_repair" => return self.being_replaced());
        self.in_repair.or(self.being_replaced())
    }

    fn add(&mut self, found: Pending, error: &StoreError) {
        let known = self.pending.unwrap_or_default();
        let pending = Some(Pending {
            memtable: known.memtable.max(found.memtable),
            value: known.value.max(found.value),
        });
        if std::mem::replace(&mut self.pending, pending) != pending {
            self.cause = error.damage();
            self.has_news = true;
        }
    }
}

impl<F: DiskFile> Kept<F> {
    /// Refuses reads through the present end of `memtable`.
    fn refuse_through(&mut self, store: StoreNumber, memtable: &MemtableHistory<F>) {
        let floor = self.losses.floor.max(memtable.span().last);
        planted!("damaged_history_dropped_but_not_refused" => let floor = self.losses.floor);
        self.losses.floor = floor;
        planted!("damaged_history_trims_the_cluster" => self.oldest_kept = self.oldest_readable());
        if Some(memtable.number) <= self.ingested {
            self.readable_from = self.readable_from.max(memtable.number.next());
            begin_through(self, store, memtable.number.next());
        }
    }

    /// The end of the last memtable that was given up as a whole, while its files wait for the repair; else 0.
    pub(super) fn damaged_through(&self) -> Revision {
        planted!("damaged_history_searched_until_its_flush" => return Revision(0));
        let damaged = self.losses.being_replaced();
        let memtables = self.memtables.iter().take_while(|g| Some(g.number) <= damaged);
        let ends = memtables.map(|g| g.span().last);
        ends.filter(|last| *last <= self.losses.floor)
            .max()
            .unwrap_or(Revision(0))
    }

    fn find(&self, number: MemtableNumber) -> Option<Arc<MemtableHistory<F>>> {
        self.memtables.iter().find(|g| g.number == number).cloned()
    }
}

impl<D: Disk> History<D> {
    /// Makes damage an error of its reader, for a node that must not repair itself.
    pub fn forbid_repair(&self) {
        self.shared.change(|kept| kept.losses.is_forbidden = true);
    }

    pub(crate) fn may_repair(&self) -> bool {
        self.shared.read(|kept| !kept.losses.is_forbidden)
    }

    /// The progress of the latest repair, if it has changed since the last call.
    #[must_use]
    pub fn take_repair(&self) -> Option<HistoryRepair> {
        if !self.shared.read(|kept| kept.losses.has_news) {
            return None;
        }
        self.shared.change(|kept| {
            kept.losses.has_news = false;
            Some(HistoryRepair {
                cause: kept.losses.cause.clone(),
                oldest_kept: kept.oldest_readable(),
                is_done: kept.losses.pending.is_none(),
                needs_flush: kept.losses.being_replaced() > kept.ingested,
                has_value: kept.losses.pending.is_some_and(|pending| pending.value.is_some()),
            })
        })
    }

    /// Gives up the history through the file of `error`. Returns false if the error is no damage of this history.
    pub(crate) fn give_up_file(&self, error: &StoreError) -> bool {
        let file = match error {
            StoreError::Damaged { file, .. } => file,
            StoreError::Io { file, source, .. } if source.kind() == ErrorKind::UnexpectedEof => file,
            _ => return false,
        };
        let Some(id) = FileId::parse(file).filter(|id| id.store == self.shared.store) else {
            return false;
        };
        let memtable = self.shared.read(|kept| kept.find(id.memtable));
        // The reader's view can be older than a trim or a repair.
        if let Some(memtable) = memtable.filter(|memtable| !is_empty_and_intact(memtable)) {
            mark("history: damaged file given up");
            self.lose(Some(&memtable), None, error);
        }
        true
    }

    /// Returns whether the value at this place was given up before.
    pub(crate) fn has_given_up_value(&self, place: &(String, u64)) -> bool {
        self.shared.read(|kept| kept.losses.values.contains(place))
    }

    /// Gives up the history through the change at `revision`, which has replaced the damaged value at `place`.
    pub(crate) fn give_up_value(&self, revision: Revision, place: (String, u64), error: &StoreError) {
        let memtables = self.shared.read(|kept| kept.memtables.clone());
        let has_it =
            |g: &&Arc<MemtableHistory<D::File>>| g.span().before < revision && revision <= g.span().last;
        self.lose(memtables.iter().find(has_it), Some(revision), error);
        self.shared.change(|kept| {
            kept.losses.values.insert(0, place);
            kept.losses.values.truncate(REMEMBERED_VALUES);
        });
    }

    fn lose(
        &self,
        damaged: Option<&Arc<MemtableHistory<D::File>>>,
        value: Option<Revision>,
        error: &StoreError,
    ) {
        self.shared.change(|kept| {
            if let Some(damaged) = damaged {
                kept.refuse_through(self.shared.store, damaged);
            }
            let memtable = damaged.map(|damaged| damaged.number);
            kept.losses.add(Pending { memtable, value }, error);
        });
    }

    /// Durably deletes the history that was given up, unless it waits for a flush. Returns the damage, and the last
    /// change whose replaced values no reader needs, also after a restart.
    pub(crate) fn delete_given_up(&self) -> Result<Option<(Pending, Revision)>, StoreError> {
        self.shared.check_running()?;
        let (disk, store) = (&self.shared.disk, self.shared.store);
        let taken = self.shared.change(|kept| {
            let pending = kept
                .losses
                .pending
                .filter(|pending| pending.memtable <= kept.ingested)?;
            let damaged = pending.memtable.and_then(|number| kept.find(number));
            if let Some(damaged) = &damaged {
                kept.losses.in_repair = Some(damaged.number);
                kept.refuse_through(store, damaged);
                Arc::make_mut(&mut kept.memtables).retain(|g| g.number >= damaged.number);
            }
            Some((pending, damaged, kept.memtables.first()?.number))
        });
        let Some((pending, damaged, first)) = taken else {
            return Ok(None);
        };
        // This includes the files that a trim is deleting.
        self.shared.stop_on_error(remove_before(disk, store, first))?;
        let Some(damaged) = damaged else {
            return Ok(Some((pending, pending.value.unwrap_or_default())));
        };
        let span = damaged.span();
        planted!("damaged_history_given_up_only_in_memory" => return Ok(Some((pending, span.last))));
        let replace = || {
            empty(disk, (store, first), span.last, span.last_log_time_us)?;
            open_flushed(disk, store, first)
        };
        // The new files can be damaged too. Only a disk that damages them twice stops the node.
        let emptied = match replace() {
            Err(StoreError::Damaged { .. }) => replace(),
            emptied => emptied,
        };
        let emptied = Arc::new(self.shared.stop_on_error(emptied)?);
        self.shared
            .change(|kept| Arc::make_mut(&mut kept.memtables)[0] = emptied);
        Ok(Some((pending, span.last)))
    }

    /// Ends the repair, unless readers have met further damage.
    pub(crate) fn note_repaired(&self, repaired: Pending) {
        self.shared.change(|kept| {
            kept.losses.in_repair = None;
            let done = kept.losses.pending.take_if(|pending| *pending == repaired);
            kept.losses.has_news |= done.is_some();
        });
    }
}

fn is_empty_and_intact<F: DiskFile>(memtable: &MemtableHistory<F>) -> bool {
    let mut files = [memtable.sealed(), memtable.images().cloned()].into_iter();
    memtable.events() == 0
        && files.all(|file| file.is_some_and(|file| file.verify(&mut |_| ControlFlow::Continue(())).is_ok()))
}
