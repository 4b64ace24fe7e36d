//! Reads an LSM store as a start would, but without the engine's tree, which deletes files when it opens.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use lsm_tree::{Checksum, Table};
use raftkv_log::disk::Operation;

use super::config::{BaseConfig, Caches};
use super::engine::{LsmBase, TABLES};
use super::list::{self, Named};
use super::rereading::repeated;
use super::tables::{self, table_error};
use super::value_files::ValueDirectory;
use super::value_folder::RealFolder;
use super::verifying::verify_at_a_start;
use super::version::Version;
use super::view::{Held, LsmView};
use crate::error::{StoreError, fs_error};

/// Content of the directory of an LSM store.
pub(crate) enum Found<T> {
    Nothing,
    /// Tables or value files, but no file `current`.
    Unlisted,
    /// The result of reading the store.
    Store(T),
}

impl LsmBase {
    /// Checks everything that [`LsmBase::open`] checks, and passes a view to `read`. Changes no file.
    pub(crate) fn read_unopened<T>(
        directory: &Path,
        read: impl FnOnce(&LsmView) -> Result<T, StoreError>,
    ) -> Result<Found<T>, StoreError> {
        let version = list::version_on_disk(directory)?;
        refuse_foreign_entries(directory, version)?;
        let Some(version) = version else {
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

/// Refuses an entry that the opening would delete, and that the engine has not made (R95). The opening deletes all that
/// begins with `v` or `.tmp`, except for directories and the list of `version`. It follows no link.
fn refuse_foreign_entries(directory: &Path, version: Option<u64>) -> Result<(), StoreError> {
    let failed = |error| fs_error(Operation::Inspect, "listing", &directory.display().to_string())(error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let (name, kind) = (entry.file_name(), entry.file_type().map_err(failed)?);
        let name = name.to_string_lossy();
        let may_go = if let Some(number) = name.strip_prefix('v') {
            let number = number.parse::<u64>().ok();
            number.is_some_and(|number| kind.is_file() || Some(number) == version)
        } else if let Some(random) = name.strip_prefix(".tmp") {
            kind.is_file() && random.len() <= 6 && random.bytes().all(|byte| byte.is_ascii_alphanumeric())
        } else {
            continue;
        };
        if !may_go && !kind.is_dir() {
            let path = entry.path().display().to_string();
            let file = match kind.is_symlink() {
                true => format!(
                    "the link {path} (if it leads to files of this node, put these or a bind mount in its place)"
                ),
                false => path,
            };
            return Err(StoreError::UnexpectedFile { file });
        }
    }
    Ok(())
}

fn open_table(directory: &Path, named: &Named, shared: &tables::Shared) -> Result<Table, StoreError> {
    let path = directory.join(TABLES).join(named.number.to_string());
    let opened = repeated(|| {
        Table::recover(
            path.clone(),
            Checksum::from_raw(named.checksum),
            named.sequence_number,
            shared.tree,
            Arc::clone(&shared.caches.blocks),
            Some(Arc::clone(&shared.caches.files)),
            false,
            false,
        )
    });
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
