//! Historical reads in the data directory of a stopped node.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use raftkv_log::disk::{RealDisk, RealFile};
use raftkv_protocol::{KeySpan, Order, Record, Revision};
use raftkv_store::base::{Base, BaseConfig, LsmBase, LsmView};
use raftkv_store::history::{History, HistoryError, Past};
use raftkv_store::{State, Store, StoreConfig, StoreError, checkpoint_in, current_store, tables_in};

use super::Ledger;

/// State and history of a node as of its last flush.
pub struct StoppedNode {
    past: Past<RealFile, State<LsmView>>,
    revision: Revision,
}

impl StoppedNode {
    /// Opens a data directory that no process uses.
    ///
    /// # Errors
    /// Returns an error if the directory is damaged or in use.
    ///
    /// # Panics
    /// Panics if the node never flushed.
    pub fn open(directory: &Path) -> Result<StoppedNode, StoreError> {
        let disk = RealDisk::open(directory).expect("an unused data directory");
        let number = current_store(&disk)?;
        let base = LsmBase::open(
            &directory.join(format!("base-{:04}", number.0)),
            &BaseConfig::default(),
        )?;
        let view = base.view()?;
        let checkpoint = checkpoint_in(&view)?.expect("a node that has flushed");
        let history = History::open(disk, number, Some(checkpoint.memtable), checkpoint.oldest_kept)?;
        let tables = tables_in(&view)?;
        let store = Store::over_base(&checkpoint, tables, StoreConfig::default());
        let state = store.pin().over(view)?.expect("no flush is running");
        Ok(StoppedNode {
            past: Past::new(&history, state, checkpoint.revision),
            revision: checkpoint.revision,
        })
    }

    /// Returns the first and the last readable revision. The first one is that of the files: a trim after the
    /// last flush is known only from the log.
    #[must_use]
    pub fn kept(&self) -> (Revision, Revision) {
        (self.past.view().oldest_kept(), self.revision)
    }

    /// Returns all records at a revision, read in one direction or the other.
    ///
    /// # Errors
    /// Returns an error if the revision is no longer kept or a file is damaged.
    pub fn records_at(
        &self,
        at: Revision,
        direction: Order,
    ) -> Result<BTreeMap<Bytes, Record>, HistoryError> {
        let records = self.past.range_at(&KeySpan::all(), at, direction)?;
        Ok(records.collect::<Result<_, _>>()?)
    }

    /// Compares every key with the ledger at about `revisions` of the kept revisions, including the first and
    /// the last.
    ///
    /// # Panics
    /// Panics at the first difference, and if a read fails.
    #[track_caller]
    pub fn assert_past(&self, ledger: &Ledger, revisions: u64) {
        let (first, last) = self.kept();
        let steps = revisions.max(2) - 1;
        for step in 0..=steps {
            let at = Revision(first.0 + (last.0 - first.0) * step / steps);
            let direction = match step % 2 {
                0 => Order::Ascending,
                _ => Order::Descending,
            };
            let found = self
                .records_at(at, direction)
                .unwrap_or_else(|error| panic!("historical read at {at}: {error}"));
            if let Err(what) = ledger.check(&found, at) {
                panic!("history differs from the acknowledged writes: {what}");
            }
            for key in ledger.keys().step_by(97) {
                let one = self.past.record_at(key, at);
                let one = one.unwrap_or_else(|error| panic!("{key:?} at {at}: {error}"));
                assert_eq!(
                    one.as_ref(),
                    found.get(key),
                    "{key:?} at {at}, alone and in a range"
                );
            }
            println!(
                "at revision {at} of {first} to {last}: {} keys, all correct",
                found.len()
            );
        }
        let before = Revision(first.0 - 1);
        assert!(
            self.records_at(before, Order::Ascending).is_err(),
            "{before} is not kept"
        );
    }
}
