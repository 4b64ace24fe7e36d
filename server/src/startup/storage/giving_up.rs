//! A start that finds damage in files which the state does not need: history, and log up to the last flush.

use raftkv_protocol::{NodeId, Revision};

use super::{Storage, has_base, open_base, place};
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::log::{Log, LogDamage, LogError};
use crate::startup::StorageSettings;
use crate::store::history::{History, store_of};
use crate::store::{FlushMetadata, StoreError, StoreNumber, current_store};

/// The losses of a start.
#[derive(Debug, Default)]
pub(crate) struct GivenUp {
    pub(crate) log: Option<LogDamage>,
    /// The damage, and the oldest revision that remains.
    pub(crate) history: Option<(String, Revision)>,
}

/// Like [`super::open_on`], but gives up such files if that is necessary and allowed.
pub(super) fn open_on(
    config: &StorageSettings,
    disk: &RealDisk,
    identity: NodeId,
) -> Result<Storage, ServerError> {
    let mut given_up = GivenUp::default();
    loop {
        match super::open_on(config, disk.clone(), identity) {
            Err(error) if config.may_repair && given_up.cure(config, (disk, identity), &error)? => {}
            opened => return Ok(Storage { given_up, ..opened? }),
        }
    }
}

impl GivenUp {
    /// Returns whether the cause of `error` was removed. Each kind is cured only once.
    fn cure(
        &mut self,
        config: &StorageSettings,
        (disk, identity): (&RealDisk, NodeId),
        error: &ServerError,
    ) -> Result<bool, ServerError> {
        match error {
            ServerError::Log(LogError::Damaged { .. }) if self.log.is_none() => {
                if let Some((_, flushed)) = flushed(config, disk) {
                    self.log = Log::cut_damaged(disk, identity, flushed.applied.index)?;
                }
                Ok(self.log.is_some())
            }
            ServerError::Store(error @ StoreError::Damaged { file, .. })
                if self.history.is_none() && store_of(file).is_some() =>
            {
                if let Some((store, flushed)) = flushed(config, disk) {
                    let oldest_kept = History::give_up_damaged(disk, store, &flushed)?;
                    self.history = oldest_kept.map(|oldest_kept| (error.damage(), oldest_kept));
                }
                Ok(self.history.is_some())
            }
            _ => Ok(false),
        }
    }
}

/// The current store with its flush metadata; `None`: it is empty, or cannot be opened.
fn flushed(config: &StorageSettings, disk: &RealDisk) -> Option<(StoreNumber, FlushMetadata)> {
    let (number, place) = (current_store(disk).ok()?, place(config, disk));
    let (_, state) = has_base(&place, number)
        .ok()?
        .then(|| open_base(&place, number))?
        .ok()?;
    Some((number, state?.flush_metadata))
}
