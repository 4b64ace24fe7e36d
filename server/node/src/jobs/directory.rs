//! Jobs on the data directory as a whole.

use raftkv_log::disk::Folders;
use raftkv_raft::Index;
use raftkv_replica::Input;
use raftkv_store::history::History;
use raftkv_store::snapshot::store_of_file;
use raftkv_store::{StoreError, StoreNumber, current_store_again};

use crate::startup::{Directory, release_aside, store_of_base};

/// Removes the files of stores that nothing uses. A failure costs only their space, until the next start.
///
/// It does not sync the directory, because a start removes whatever returns after a power failure. A sync that failed here would have
/// to stop the node (R37), since it may have covered new files of the log.
pub fn remove_stores<D: Directory>(directory: &D, is_given_up: impl Fn(StoreNumber) -> bool) {
    let store = |name: &str| store_of_file(name).or_else(|| store_of_base(name));
    let names = directory.entries().unwrap_or_default();
    for name in names.iter().filter(|name| store(name).is_some_and(&is_given_up)) {
        if let Err(error) = directory.remove_entry(name) {
            tracing::warn!(%error, name, "failed to remove an old state from the data directory");
        }
    }
}

/// Removes the folders `damaged.N`, oldest first, until this much space is free. After a failure the replica asks again.
pub fn release_former_files(disk: &impl Folders, wanted_bytes: u64) {
    while disk.free_bytes().is_ok_and(|free| free < wanted_bytes) {
        match release_aside(disk) {
            Ok(Some(name)) => {
                tracing::warn!("the disk is nearly full, so the former files in {name} were removed")
            }
            Ok(None) => return,
            Err(error) => {
                return tracing::warn!(%error, "failed to remove former files from the nearly full disk");
            }
        }
    }
}

/// Verifies the current store after a failure that can pass (R100). It opens all files anew, so it sees those that an
/// operator has put back. It only reads.
pub fn recheck<D: Directory>(directory: D) -> Input {
    let result = last_entry_of_intact_state(directory);
    if result.is_ok() {
        tracing::warn!("the files of the state pass their checks now");
    }
    Input::Rechecked(result)
}

fn last_entry_of_intact_state<D: Directory>(directory: D) -> Result<Option<Index>, String> {
    let described = |error: StoreError| error.damage();
    let store = current_store_again(directory.disk()).map_err(described)?;
    let flushed = directory
        .survey_base(store)
        .map_err(|fault| fault.store_damage())?;
    match History::survey(directory.disk(), store, flushed.as_ref()) {
        // The start gives up damaged history.
        Ok(()) | Err(StoreError::Damaged { .. }) => {}
        Err(error) => return Err(error.damage()),
    }
    directory.verify_base(store).map_err(described)?;
    Ok(flushed.map(|flushed| flushed.applied.index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::startup::{RealDirectory, SimulatedDirectory, base_directory};
    use raftkv_log::disk::{Disk, RealDisk, SimulatedDisk};
    use raftkv_store::base::BaseConfig;

    #[test]
    fn a_removal_makes_no_sync_whose_failure_would_go_unnoticed() {
        let disk = SimulatedDisk::new(0);
        disk.create("0001-0000000000000001.events").unwrap();
        disk.fail_sync_after(0);
        remove_stores(&SimulatedDirectory::new(disk.clone()), |_| true);
        assert_eq!((disk.list().unwrap(), disk.failures()), (vec![], vec![]));
    }

    #[test]
    fn only_the_folders_of_the_given_stores_are_removed() {
        let place = tempfile::tempdir().unwrap();
        for number in [1, 2, 3, 12] {
            let base = place.path().join(base_directory(StoreNumber(number)));
            std::fs::create_dir_all(base.join("tables")).unwrap();
        }
        std::fs::create_dir(place.path().join("base-of-something-else")).unwrap();
        let directory = RealDirectory {
            disk: RealDisk::open(place.path()).unwrap(),
            base: BaseConfig::default(),
        };
        remove_stores(&directory, |store| store != StoreNumber(2));
        let mut left = directory.entries().unwrap();
        left.retain(|name| name.starts_with("base-"));
        left.sort();
        assert_eq!(left, ["base-0002", "base-of-something-else"]);
    }
}
