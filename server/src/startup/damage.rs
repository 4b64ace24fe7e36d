//! Errors that come from damaged or missing files: which data do they affect, and what is the cure?

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use raftkv_log::LogError;
use raftkv_log::disk::{OTHER_LIMITS, SmallFileError, is_full};
use raftkv_node::data_directory::identity::IdentityError;
use raftkv_node::startup::store_of_base;
use raftkv_store::base::damaged_table;
use raftkv_store::history::store_of;
use raftkv_store::{StoreError, StoreNumber, is_failed_read};

use crate::error::ServerError;

const LOG: &str = "Current data is affected only if the entries there were not flushed yet";
const STATE: &str = "Current data can be affected";
const NO_DATA: &str = "This file holds no keys";

impl ServerError {
    /// Says which data is affected, and how a single node is cured, or what can cause a lack of space; `None`: the cause is
    /// neither a damaged file nor a lack of space.
    #[must_use]
    pub(crate) fn advice(&self) -> Option<String> {
        if self.lacks_space() {
            return Some(format!(
                "The volume may lack something other than free space. {OTHER_LIMITS}"
            ));
        }
        self.affected().map(|affected| {
            format!(
                "{affected}. If no other node has the data, do not replace this one, but run `raftkv recover --data-dir \
                 DIR --new-cluster --salvage`: it saves the readable keys, lists the lost ones, and gives up the history"
            )
        })
    }

    fn lacks_space(&self) -> bool {
        let mut causes = std::iter::successors(Some(self as &dyn Error), |error| (*error).source());
        causes.any(|cause| cause.downcast_ref().is_some_and(is_full))
    }

    pub(crate) fn is_damage(&self) -> bool {
        self.affected().is_some()
    }

    fn affected(&self) -> Option<&'static str> {
        Some(match self {
            ServerError::Store(StoreError::Damaged { file, .. }) => affected_in(file),
            ServerError::Store(StoreError::Io { file, source, .. }) if is_failed_read(source) => {
                affected_in(file)
            }
            ServerError::Log(LogError::Io { source, .. }) if is_failed_read(source) => LOG,
            ServerError::Log(
                LogError::Damaged { .. } | LogError::Lost { .. } | LogError::NewestLost { .. },
            )
            | ServerError::StateWithoutLog => LOG,
            ServerError::TablesWithoutList { .. } | ServerError::StateBeforeLog { .. } => STATE,
            ServerError::SmallFile(SmallFileError::Damaged { file: "origin", .. })
            | ServerError::Identity {
                source:
                    IdentityError::File(SmallFileError::Damaged { .. }) | IdentityError::LogWithoutIdentity,
                ..
            } => NO_DATA,
            _ => return None,
        })
    }
}

fn affected_in(file: &str) -> &'static str {
    match Path::new(file).parent().and_then(Path::file_name) {
        Some(folder) if folder == "values" => "This file holds current and replaced values",
        _ if store_of(file).is_some() => "This file holds only history, and no current data",
        _ if file == "store.current" => NO_DATA,
        _ => STATE,
    }
}

/// Names the damaged table behind an error of the engine, which does not know its file. It reads all tables.
pub(crate) fn with_file(directory: &Path, error: ServerError) -> ServerError {
    let action = match &error {
        ServerError::Store(StoreError::Engine { action, .. }) => action,
        ServerError::Store(of_store @ StoreError::Io { action, .. }) if of_store.is_damage_in_engine() => {
            action
        }
        _ => return error,
    };
    let stores = stores_in(directory).into_iter();
    let mut damaged = stores.filter_map(|(_, base)| damaged_table(&base).ok().flatten());
    match damaged.next() {
        Some((file, offset)) => ServerError::Store(StoreError::Damaged {
            file,
            offset,
            what: format!("a block could not be read while {action}"),
        }),
        None => error,
    }
}

/// The LSM stores in a directory.
pub(crate) fn stores_in(directory: &Path) -> Vec<(StoreNumber, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let stores =
        entries.filter_map(|entry| Some((store_of_base(entry.file_name().to_str()?)?, entry.path())));
    stores.collect()
}
