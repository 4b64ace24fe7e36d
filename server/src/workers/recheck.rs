//! The thread that verifies a state which has failed (R100). It opens all files anew, so it sees those that an
//! operator has put back. It only reads, and nobody waits for its end.

use raftkv_raft::Index;

use super::snapshot_workers::Place;
use crate::internal::Surveyed;
use crate::life::base_directory;
use crate::queues::{EventQueue, LoopEvent};
use crate::store::base::LsmBase;
use crate::store::history::History;
use crate::store::{StoreError, current_store};

/// Starts the thread, which answers with [`LoopEvent::Rechecked`].
pub(super) fn start(place: Place, event_queue: &EventQueue) {
    let results = event_queue.clone();
    let run = move || {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| recheck(place)));
        let result = result.unwrap_or_else(|_| Err("their check has ended unexpectedly".to_owned()));
        if result.is_ok() {
            tracing::warn!("the files of the state pass their checks now");
        }
        results.send(LoopEvent::Rechecked(result));
    };
    if let Err(error) = std::thread::Builder::new().name("recheck".into()).spawn(run) {
        event_queue.send(LoopEvent::Rechecked(Err(format!(
            "their check cannot start: {error}"
        ))));
    }
}

/// Returns the last entry of an intact state, or the damage.
fn recheck(place: Place) -> Result<Option<Index>, String> {
    let described = |error: StoreError| error.damage();
    let store = current_store(&place.disk).map_err(described)?;
    let directory = place.directory.join(base_directory(store));
    let flushed = match LsmBase::survey(&directory).map_err(described)? {
        Surveyed::NoStore | Surveyed::Empty => None,
        Surveyed::TablesWithoutList => return Err(format!("{}/current is missing", directory.display())),
        Surveyed::Flushed { flush_metadata, .. } => Some(flush_metadata),
    };
    match History::survey(&place.disk, store, flushed.as_deref()) {
        // The start gives up damaged history.
        Ok(()) | Err(StoreError::Damaged { .. }) => {}
        Err(error) => return Err(error.damage()),
    }
    // The rest can take minutes, in which the lock of the directory must not keep the node from a new start.
    drop(place);
    LsmBase::verify(&directory).map_err(described)?;
    Ok(flushed.map(|flushed| flushed.applied.index))
}
