//! Reads an LSM store as a start would, but without the engine's tree, which deletes files when it opens.

use std::path::Path;
use std::sync::Arc;

use lsm_tree::{Checksum, Table};

use super::config::{BaseConfig, Caches};
use super::engine::{LsmBase, TABLES};
use super::list::{self, Named};
use super::tables::{self, table_error};
use super::value_files::ValueDirectory;
use super::value_folder::RealFolder;
use super::verifying::verify_at_a_start;
use super::version::Version;
use super::view::{Held, LsmView};
use crate::store::error::StoreError;

/// Content of the directory of an LSM store.
pub(in crate::store) enum Found<T> {
    Nothing,
    /// Tables or value files, but no file `current`.
    Unlisted,
    /// The result of reading the store.
    Store(T),
}

impl LsmBase {
    /// Checks everything that [`LsmBase::open`] checks, and passes a view to `read`. Changes no file.
    pub(in crate::store) fn read_unopened<T>(
        directory: &Path,
        read: impl FnOnce(&LsmView) -> Result<T, StoreError>,
    ) -> Result<Found<T>, StoreError> {
        let Some(version) = list::version_on_disk(directory)? else {
            if list::has_data(directory)? {
                return Ok(Found::Unlisted);
            }
            return list::check_files(directory).map(|_| Found::Nothing);
        };
        list::check_files(directory)?;
        verify_at_a_start(directory)?;
        let config = BaseConfig::default();
        let shared = Arc::new(tables::Shared {
            tree: 0,
            caches: Caches::new(&config),
            index_bytes: config.index_bytes,
        });
        let open = |named: &Named| open_table(directory, named, &shared);
        let run = |run: &Vec<Named>| run.iter().map(open).collect::<Result<Vec<_>, _>>();
        let levels = list::levels_of(directory, version)?;
        let levels = levels.iter().map(|runs| runs.iter().map(run).collect());
        let levels: Vec<Vec<Vec<Table>>> = levels.collect::<Result<_, _>>()?;
        let folder = RealFolder {
            parent: directory.to_owned(),
            tree: shared.tree,
            descriptors: Arc::clone(&shared.caches.files),
        };
        let values = Arc::new(ValueDirectory::open(folder, 0)?);
        let held = Held::of_levels(version, &levels, &shared, &values, None)?;
        held.check_value_files_briefly()?;
        read(&LsmView::new(Arc::new(held))).map(Found::Store)
    }
}

fn open_table(directory: &Path, named: &Named, shared: &tables::Shared) -> Result<Table, StoreError> {
    let path = directory.join(TABLES).join(named.number.to_string());
    let opened = Table::recover(
        path.clone(),
        Checksum::from_raw(named.checksum),
        named.sequence_number,
        shared.tree,
        Arc::clone(&shared.caches.blocks),
        Some(Arc::clone(&shared.caches.files)),
        false,
        false,
    );
    let table = opened.map_err(|error| table_error(&path, error))?;
    if table.id() != named.number {
        return Err(StoreError::Damaged {
            file: path.display().to_string(),
            offset: 0,
            what: format!("it has the content of table {}", table.id()),
        });
    }
    Ok(table)
}
