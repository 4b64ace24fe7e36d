//! The stores of a simulated data directory.

use raftkv_log::disk::SimulatedDisk;

use super::{Stores, remove_history_of};
use crate::base::{Base, BaseView, Row, TwinBase};
use crate::{StoreError, StoreNumber};

/// Stores whose trees are in memory.
#[derive(Debug)]
pub struct TwinStores {
    /// LSM store of the current store.
    pub current: TwinBase,
    /// Disk with the history of all stores.
    pub disk: SimulatedDisk,
}

impl Stores for TwinStores {
    type Base = TwinBase;

    fn create(&self, _: StoreNumber) -> Result<TwinBase, StoreError> {
        Ok(TwinBase::new())
    }

    fn fork(&self, _: StoreNumber) -> Result<TwinBase, StoreError> {
        let fork = TwinBase::new();
        let rows = self.current.view()?.range(&[], None);
        fork.ingest(&mut rows.map(|row| {
            row.map(|(key, value)| Row {
                key,
                value: Some(value),
            })
        }))?;
        Ok(fork)
    }

    fn remove(&self, store: StoreNumber) {
        // As in the server, the next start removes the files that a failure leaves.
        let _ = remove_history_of(&self.disk, |other| other == store);
    }
}
