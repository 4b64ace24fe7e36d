//! Jobs on the Raft log, besides its appends and cuts.

use raftkv_log::disk::Disk;
use raftkv_log::{Log, LogError, LogReader};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{Fetch, Install};
use raftkv_replica::Input;
use raftkv_store::{StoreNumber, make_current};

/// A failed read of the log.
#[derive(Debug)]
pub struct FetchFailure {
    /// The error with which the process stops, unless the replica accepts the damage.
    pub error: LogError,
    /// The input for damage that a cut might remove.
    pub damage: Option<Input>,
}

/// Reads entries back from the log.
///
/// # Errors
/// If the log is damaged, or the disk fails.
pub fn fetch<D: Disk>(reader: &LogReader<D>, fetch: Fetch) -> Result<Input, Box<FetchFailure>> {
    let from = fetch.from;
    planted!("fetch_begins_one_entry_late" => let from = fetch.to.min(from.next()));
    match reader.read(from, fetch.to, fetch.max_bytes) {
        Ok(entries) => Ok(Input::Fetched { fetch, entries }),
        // A cut has overtaken the read.
        Err(LogError::NotInLog { .. }) => Ok(Input::FetchGone(fetch)),
        Err(error) => {
            let damage = reader
                .damage(&error)
                .map(|damage| Input::FetchDamaged { fetch, damage });
            Err(Box::new(FetchFailure { error, damage }))
        }
    }
}

/// Replaces state and log by the received `store`, as [`LogThread::install`](raftkv_log::LogThread::install) does.
///
/// # Errors
/// If the disk fails.
pub fn install<D: Disk>(
    log: &mut Log<D>,
    disk: &D,
    install: &Install,
    store: StoreNumber,
) -> Result<Input, LogError> {
    log.install(install, || {
        make_current(disk, store).map_err(|error| error.to_string())?;
        mark("a snapshot is the current state, and the log is still the old one");
        Ok(())
    })?;
    Ok(Input::Persisted(install.number))
}
