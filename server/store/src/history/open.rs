//! Opens history at startup: deletes files that are newer than the LSM store, and checks that the others are
//! complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;
use raftkv_raft::simulation::mark;

use super::damage::Losses;
use super::file::{Sealed, bad_file};
use super::format::{Bad, Span};
use super::handle::{History, begin_after};
use super::images::given_up;
use super::memtable::MemtableHistory;
use super::names::{Content, FileId};
use super::shared::{Kept, Shared};
use super::view::HistoryView;
use crate::error::io_error;
use crate::{Checkpoint, MemtableNumber, StoreError, StoreNumber};

impl<D: Disk> History<D> {
    /// Opens the history of `store`, whose LSM store contains the memtables up to `through` (`None`: none
    /// yet).
    ///
    /// Deletes the files of later memtables durably, because the log is replayed. Reads the footers of the
    /// other files. `oldest_kept` is the oldest readable revision according to the LSM store. A later trim
    /// may have dropped more, and a flush may have dropped before-images; [`History::oldest_kept`] then
    /// returns a higher revision. For a store without flushed memtables, `oldest_kept` is its first revision:
    /// 1 for an empty store, or the revision of the snapshot that it was created from.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] or [`StoreError::NewerFormat`]: the node must not start. Other errors if the
    /// disk fails.
    pub fn open(
        disk: D,
        store: StoreNumber,
        through: Option<MemtableNumber>,
        oldest_kept: Revision,
    ) -> Result<History<D>, StoreError> {
        let (memtables, goes) = read_files(&disk, store, through)?;
        remove_all(&disk, &goes)?;
        Ok(History::of_files(disk, (store, through), memtables, oldest_kept))
    }

    /// The history of a store that is not open. It changes no file.
    pub fn view_unopened(
        disk: &D,
        store: StoreNumber,
        flushed: &Checkpoint,
    ) -> Result<HistoryView<D::File>, StoreError> {
        let through = Some(flushed.memtable);
        let (memtables, _) = read_files(disk, store, through)?;
        Ok(History::of_files(disk.clone(), (store, through), memtables, flushed.oldest_kept).view())
    }

    /// The newest memtable of a store whose flush has reached its ingest, or nearly so.
    pub(crate) fn last_with_images(disk: &D, store: StoreNumber) -> Option<MemtableNumber> {
        let names = disk.list().ok()?;
        let files = names.iter().filter_map(|name| FileId::parse(name));
        let images = files.filter(|id| id.store == store && id.content == Content::Images);
        images.map(|id| id.memtable).max()
    }

    fn of_files(
        disk: D,
        (store, through): (StoreNumber, Option<MemtableNumber>),
        memtables: Flushed<D>,
        oldest_kept: Revision,
    ) -> History<D> {
        let begins = memtables.first().map(|first| first.span().before);
        // Empty files can stand for damaged ones.
        let floor = memtables
            .first()
            .and_then(|first| first.ends_without_events().and(begins));
        let begins = begins.filter(|_| floor.is_none());
        let last_given_up = memtables.iter().rev().find(|g| g.is_given_up());
        let ends = last_given_up.map(|memtable| (memtable.number, memtable.span().last));
        let mut kept = Kept {
            oldest_kept: begins.map_or(oldest_kept, |begins| begins.max(oldest_kept)),
            memtables: Arc::new(memtables),
            readable_from: MemtableNumber(0),
            ingested: through,
            begin: Span {
                before: oldest_kept,
                last: oldest_kept,
                ..Span::default()
            },
            next: through.map_or(MemtableNumber(1), MemtableNumber::next),
            losses: Losses::before(floor.unwrap_or_default()),
        };
        if let Some(ends) = ends {
            begin_after(&mut kept, store, ends);
        }
        History {
            shared: Arc::new(Shared::new(disk, store, kept)),
        }
    }
}

/// The history of flushed memtables, ascending.
type Flushed<D> = Vec<Arc<MemtableHistory<<D as Disk>::File>>>;

/// Checks and opens the files up to `through`, and lists the other ones. Changes nothing.
pub(super) fn read_files<D: Disk>(
    disk: &D,
    store: StoreNumber,
    through: Option<MemtableNumber>,
) -> Result<(Flushed<D>, Vec<FileId>), StoreError> {
    let names = disk
        .list()
        .map_err(io_error("listing", "the directory of history"))?;
    let files: BTreeSet<FileId> = names
        .iter()
        .filter_map(|name| FileId::parse(name))
        .filter(|id| id.store == store)
        .collect();
    let numbers = complete_memtables(&files, store, through)?;
    let goes = files.into_iter().filter(|id| !numbers.contains(&id.memtable));
    let open = |number: &MemtableNumber| open_flushed(disk, store, *number).map(Arc::new);
    let memtables = numbers.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    check_spans(&memtables)?;
    Ok((memtables, goes.collect()))
}

/// The memtables up to `through` that have both files. A trim deletes events first, so before-images alone are the rest of an
/// interrupted one, and events alone are damage. [`check_spans`] finds out whether a memtable with events is missing.
fn complete_memtables(
    files: &BTreeSet<FileId>,
    store: StoreNumber,
    through: Option<MemtableNumber>,
) -> Result<BTreeSet<MemtableNumber>, StoreError> {
    let has_events = |id: &&FileId| id.content == Content::Events && Some(id.memtable) <= through;
    let numbers = files.iter().filter(has_events).map(|id| id.memtable);
    let numbers: BTreeSet<_> = numbers.chain(through).collect();
    for &memtable in numbers.iter().rev() {
        for content in [Content::Events, Content::Images] {
            let id = FileId {
                store,
                memtable,
                content,
            };
            if !files.contains(&id) {
                return Err(missing(id));
            }
        }
    }
    Ok(numbers)
}

fn missing(id: FileId) -> StoreError {
    bad_file(id, 0, Bad::Damaged("the file is missing"))
}

pub(super) fn open_flushed<D: Disk>(
    disk: &D,
    store: StoreNumber,
    memtable: MemtableNumber,
) -> Result<MemtableHistory<D::File>, StoreError> {
    let open = |content| {
        let id = FileId {
            store,
            memtable,
            content,
        };
        Sealed::open(disk, id)
    };
    let (events, images) = (open(Content::Events)?, open(Content::Images)?);
    let spans = [events.footer.span, given_up(events.footer.span)];
    if !spans.contains(&images.footer.span) {
        let bad = Bad::Damaged("its revisions differ from those of the events");
        return Err(bad_file(images.blocks.id, images.footer.tail_start(), bad));
    }
    Ok(MemtableHistory::flushed(events, images))
}

fn check_spans<F: raftkv_log::disk::DiskFile>(
    memtables: &[Arc<MemtableHistory<F>>],
) -> Result<(), StoreError> {
    for pair in memtables.windows(2) {
        if pair[1].span().before != pair[0].span().last {
            let id = pair[1].file_id(Content::Events);
            if pair[0].number.next() < id.memtable {
                let memtable = MemtableNumber(id.memtable.0 - 1);
                return Err(missing(FileId { memtable, ..id }));
            }
            let bad = Bad::Damaged("its revisions do not follow those of the previous memtable");
            return Err(bad_file(id, 0, bad));
        }
    }
    Ok(())
}

fn remove_all<D: Disk>(disk: &D, goes: &[FileId]) -> Result<(), StoreError> {
    for id in goes {
        let name = id.name();
        disk.remove(&name).map_err(io_error("removing", &name))?;
        mark("history: unfinished file removed");
    }
    if goes.is_empty() {
        return Ok(());
    }
    disk.sync_directory()
        .map_err(io_error("syncing", "the directory of history"))
}
