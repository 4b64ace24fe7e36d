//! The snapshots that a node reads for other nodes and for backups.

use std::collections::BTreeMap;

use raftkv_log::disk::Disk;
use raftkv_replica::{Input, SnapshotNumber, WarningKind};
use raftkv_store::StoreError;
use raftkv_store::base::Base;
use raftkv_store::snapshot::{Position, Source};

use super::{Incident, StoreFiles};
use crate::startup::Directory;

type SourceIn<D> = Source<<<D as Directory>::Base as Base>::View, <<D as Directory>::Disk as Disk>::File>;

/// The open snapshots. One worker runs all their jobs, in order.
pub struct Outgoing<D: Directory> {
    sources: BTreeMap<SnapshotNumber, (SourceIn<D>, StoreFiles<D>)>,
    part_bytes: usize,
}

#[allow(clippy::missing_errors_doc, reason = "each fails if the disk does")]
impl<D: Directory> Outgoing<D> {
    /// No snapshots. Each will have parts of this size.
    #[must_use]
    pub fn new(part_bytes: usize) -> Outgoing<D> {
        let sources = BTreeMap::new();
        Outgoing { sources, part_bytes }
    }

    /// Returns whether no snapshot is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Opens a snapshot of the last flush.
    pub fn open(
        &mut self,
        snapshot: SnapshotNumber,
        files: StoreFiles<D>,
        incidents: &mut Vec<Incident>,
    ) -> Result<Input, StoreError> {
        let source = unless_damaged(Source::open(&files.base, &files.history), &files, incidents)?;
        let source = source.map(|source| source.with_parts_of(self.part_bytes));
        let last = source.as_ref().map(Source::last);
        self.sources
            .extend(source.map(|source| (snapshot, (source, files))));
        Ok(Input::SnapshotOpened { snapshot, last })
    }

    /// Reads the part at an encoded position.
    pub fn read(
        &mut self,
        snapshot: SnapshotNumber,
        position: &[u8],
        incidents: &mut Vec<Incident>,
    ) -> Result<Input, StoreError> {
        let (Some((source, files)), Some(position)) =
            (self.sources.get_mut(&snapshot), Position::decode(position))
        else {
            return Ok(Input::PartRead { snapshot, part: None });
        };
        let part = unless_damaged(source.part_repairing(&position, &files.history), files, incidents)?;
        if let Some(damage) = source.take_damage() {
            tracing::error!(
                "a history file is damaged, so a snapshot or backup omits it and all older history: {damage}"
            );
            let warning = WarningKind::DamagedFile.warning(format!(
                "a history file is damaged, so snapshots and backups of this node omit it and all older history: \
                 {damage}; check the disk, and take backups from another node"
            ));
            let before = source.checkpoint().revision;
            incidents.push(Incident::HistoryGivenUp { before, warning });
        }
        Ok(Input::PartRead { snapshot, part })
    }

    /// Closes a snapshot, and frees its disk space at once instead of with the next flush.
    pub fn close(&mut self, snapshot: SnapshotNumber) -> Result<(), StoreError> {
        let Some((source, files)) = self.sources.remove(&snapshot) else {
            return Ok(());
        };
        drop(source);
        D::release_views(&files.base)
    }
}

fn unless_damaged<T, D: Directory>(
    read: Result<Option<T>, StoreError>,
    files: &StoreFiles<D>,
    incidents: &mut Vec<Incident>,
) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if error.is_damage() => {
            incidents.push(Incident::Damage(files.number, error));
            Ok(None)
        }
        other => other,
    }
}
