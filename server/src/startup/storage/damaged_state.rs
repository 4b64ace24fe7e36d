//! Opens a data directory whose state is damaged, so that the node can vote and fetch the state again.

use raftkv_protocol::NodeId;

use super::{Storage, open_base, place, with_history};
use crate::data_directory::{damage_record, origin, quarantine};
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::log::Log;
use crate::replica::{DamageRecord, Restored, RestoredLog};
use crate::startup::StorageSettings;
use crate::store::current_store;
use crate::store::snapshot::{copy_metadata, metadata_copies};

/// Opens the content of a locked disk for a server. With `may_repair`, an empty store takes the place of a damaged one.
pub(super) fn open(
    config: &StorageSettings,
    disk: RealDisk,
    identity: NodeId,
) -> Result<Storage, ServerError> {
    let record = damage_record::load(&disk, identity)?;
    match super::giving_up::open_on(config, &disk, identity) {
        Ok(storage) => {
            if config.may_repair {
                renew_copy(&storage);
            }
            Ok(Storage {
                damage_record: record,
                ..storage
            })
        }
        Err(error) if config.may_repair && error.state_damage().is_some() => {
            without_state(config, disk, identity, (record, error))
        }
        Err(error) => Err(error),
    }
}

/// Copies the flush metadata, which an earlier release or a crash has left uncopied.
fn renew_copy(storage: &Storage) {
    let Some(state) = storage
        .restored
        .as_ref()
        .and_then(|restored| restored.state.as_ref())
    else {
        return;
    };
    let metadata = &state.flush_metadata;
    let is_copied = metadata_copies(&storage.disk).is_ok_and(|copies| copies.contains(metadata));
    // A full disk must not prevent the start, because the node frees space.
    if !is_copied && let Err(error) = copy_metadata(&storage.disk, storage.store.number, metadata) {
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        tracing::warn!(
            cause,
            "failed to copy the member list; the next flush repeats that"
        );
    }
}

/// Returns `error` and changes nothing if the log and the copied metadata do not allow a repair.
fn without_state(
    config: &StorageSettings,
    disk: RealDisk,
    identity: NodeId,
    (mut record, error): (DamageRecord, ServerError),
) -> Result<Storage, ServerError> {
    let place = place(config, &disk);
    let Some(recovered) = Log::open(disk.clone(), config.log, identity)? else {
        return Err(error);
    };
    let number = record.stand_in(current_store(&disk).ok(), place.stores().into_iter().max());
    let owner = (recovered.owner.cluster, identity);
    let (restored_log, log) = RestoredLog::of(recovered);
    let Some(mut restored) = Restored::without_state(restored_log, owner, number, metadata_copies(&disk)?)
    else {
        return Err(error);
    };
    restored.quarantine = quarantine::load(&disk)?;
    place.remove(|store| store >= number);
    let (store, _) = with_history(&place, number, open_base(&place, number)?.0, None)?;
    Ok(Storage {
        membership: super::membership(&restored.log.configurations, restored.state.as_ref())?,
        origin: origin::load(&disk)?,
        disk,
        identity,
        log: Some(log),
        store,
        place,
        restored: Some(restored),
        history_lost: None,
        given_up: super::GivenUp::default(),
        damage_record: record,
        damage: Some(error),
    })
}
