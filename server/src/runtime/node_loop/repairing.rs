//! The loop's part in the repair of a damaged state (`replica/repair/state.rs`).

use std::thread::JoinHandle;

use raftkv_node::jobs::ReceivedStore;
use raftkv_replica::{Handled, Input};
use raftkv_store::{StoreError, StoreNumber};

use super::NodeLoop;
use crate::error::ServerError;
use crate::workers::StoreWorkers;

impl NodeLoop {
    /// Handles the failure of a job on `store`. Damage starts a repair; all else stops the node.
    pub(super) fn store_failed(
        &mut self,
        store: Option<StoreNumber>,
        error: StoreError,
    ) -> Result<(), ServerError> {
        match store {
            Some(store) if error.is_damage() && Some(store) != self.node.store_number() => Ok(()),
            Some(_) => self.repair_or_fail(error.into()),
            None => Err(error.into()),
        }
    }

    /// Starts a repair, or returns `error` if it is no damage or the node cannot repair itself.
    pub(crate) fn repair_or_fail(&mut self, error: ServerError) -> Result<(), ServerError> {
        let is_new = !self.node.is_state_damaged();
        let Some(cause) = error.state_damage() else {
            return Err(error);
        };
        let input = match &error {
            ServerError::Store(error) if error.is_read_error() => {
                Input::StateUnreadable { cause: cause.clone() }
            }
            _ => Input::StateDamaged { cause: cause.clone() },
        };
        if self.handle(input) == Handled::Unrepairable {
            return Err(error);
        }
        if is_new {
            tracing::error!("the state is damaged, so this node stops serving, and keeps voting: {cause}");
            if matches!(&error, ServerError::Store(error) if error.is_damage_in_engine()) {
                self.snapshots.locate_damage();
            }
        }
        Ok(())
    }

    /// Continues with the fetched store, which has become the current one.
    pub(super) fn switched(&mut self, store: StoreNumber) -> Result<(), ServerError> {
        let former = self.use_received(store)?;
        self.snapshots.cleaner(store, former)();
        self.handle(Input::StoreSwitched);
        Ok(())
    }

    /// Replaces the threads of the store by those of a received one. Returns the former threads.
    pub(super) fn use_received(&mut self, store: StoreNumber) -> Result<Vec<JoinHandle<()>>, ServerError> {
        self.end_received_parts();
        let received = self.snapshots.take_received(store);
        let ReceivedStore { files, revision, .. } = received.ok_or(ServerError::SnapshotLost)?;
        let former = self.store.retire();
        // Messages of the previous threads refer to a store that no longer exists.
        self.watches.replaced(files.clone(), revision);
        self.store = StoreWorkers::start(files, self.store.current.clone(), &self.event_queue)?;
        self.follow_history();
        Ok(former)
    }
}
