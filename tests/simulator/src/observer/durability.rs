//! Checks that a file is on the disk when its node relies on that (I11, I35).
//!
//! A missing sync does harm only if the power fails before the next one, which few runs reach. These checks ask the
//! simulated disk instead, and so find it the first time.

use raftkv_log::disk::SimulatedDisk;
use raftkv_log::is_segment;
use raftkv_store::base::TwinBase;
use raftkv_store::history::store_of;
use raftkv_store::{MemtableNumber, StoreNumber};

use super::Observer;

/// The files that a step relies on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needed {
    /// The log, and the small files without which a start would not accept it.
    Log,
    /// The events of this memtable.
    Events(StoreNumber, MemtableNumber),
    /// The before-images of a store.
    Images(StoreNumber),
    /// The whole history of a store.
    History(StoreNumber),
}

impl Needed {
    fn includes(self, name: &str, first_segment: &str) -> bool {
        match self {
            Needed::Log => {
                is_segment(name) && name >= first_segment || ["identity", "store.current"].contains(&name)
            }
            Needed::Events(store, memtable) => name == format!("{:04}-{:016}.events", store.0, memtable.0),
            Needed::Images(store) => name.ends_with(".images") && store_of(name) == Some(store),
            Needed::History(store) => store_of(name) == Some(store),
        }
    }
}

impl Observer {
    /// Checks the log after a start. Its recovery does not sync the last segment of a killed process, but copies the
    /// batches that it needs into a new one.
    pub(crate) fn opened_directory(&mut self, slot: usize, disk: &SimulatedDisk, has_log: bool) {
        self.first_segments.remove(&slot);
        if has_log && disk.first_unsynced(is_segment).is_some() {
            let newest = disk
                .durable_image()
                .files
                .into_keys()
                .rfind(|name| is_segment(name));
            self.first_segments.extend(newest.map(|name| (slot, name)));
        }
        if has_log {
            self.relies_on(slot, disk, Needed::Log);
        }
    }

    /// Checks that a power failure could not change the files that a node relies on from now on.
    pub(crate) fn relies_on(&mut self, slot: usize, disk: &SimulatedDisk, needed: Needed) {
        let first_segment = self.first_segments.get(&slot).map_or("", String::as_str);
        if let Some(name) = disk.first_unsynced(|name| needed.includes(name, first_segment)) {
            let invariant = if matches!(needed, Needed::Log) {
                "I11"
            } else {
                "I35"
            };
            let what = format!("relies on {name}, whose name or content is not synced");
            self.violate(invariant, Some(slot), what);
        }
    }

    /// Checks the value files of an LSM store after an ingest.
    pub(crate) fn ingested(&mut self, slot: usize, base: &TwinBase) {
        if let Some(name) = base.unsynced_value_file() {
            let what = format!("relies on the value file {name}, whose name or content is not synced");
            self.violate("I35", Some(slot), what);
        }
    }
}
