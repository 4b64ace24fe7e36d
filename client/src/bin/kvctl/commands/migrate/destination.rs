//! Writes of a migration. Each one also writes the checkpoint, and fails if another run has changed that.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_client::{
    Check, Client, Error, ErrorCode, KeySpan, LeaseId, Operation, RangeStream, Relation, Revision,
    Transaction,
};
use raftkv_etcd::messages::KeyValue;
use serde::{Deserialize, Serialize};

use super::MigrationError;
use crate::input::confirm;
use crate::outcome::CommandError;

/// The key of the checkpoint is this, followed by the prefix that is copied.
const CHECKPOINT_PREFIX: &[u8] = b"kvctl-migrate:";

/// Size at which a batch is written.
const BATCH_KEYS: usize = 2000;
const BATCH_BYTES: usize = 1 << 20;

/// Minimum distance between the revisions of etcd and those of the copy. etcd keeps counting after the
/// migration, when leases expire or other prefixes are written, and its clients can learn those revisions.
const REVISION_MARGIN: u64 = 1_000_000_000;

/// Lowest revision for copies from this revision of etcd. It is rounded, because each rise ends the history.
fn floor_for(etcd_revision: i64) -> Revision {
    Revision(etcd_revision.unsigned_abs().next_multiple_of(REVISION_MARGIN) + REVISION_MARGIN)
}

pub(super) fn is_checkpoint(key: &[u8]) -> bool {
    key.starts_with(CHECKPOINT_PREFIX)
}

/// Progress of a migration, stored as JSON.
#[derive(Deserialize, Serialize)]
struct Checkpoint {
    etcd_cluster: u64,
    /// All changes up to this revision are copied; `None`: the next run must compare all keys.
    etcd_revision: Option<i64>,
}

pub(super) struct Destination {
    pub(super) client: Client,
    pub(super) span: KeySpan,
    checkpoint_key: Bytes,
    checkpoint: Checkpoint,
    /// The checkpoint of an earlier run.
    found: Option<Bytes>,
    /// Revision of the stored checkpoint; 0 if there is none.
    stored_at: Revision,
    /// A later run can continue with the changes of etcd, without comparing all keys.
    is_resumable: bool,
    /// Lowest revision of the next write.
    floor: Revision,
    /// The history before this revision may end.
    may_end_before: Revision,
    batch: Vec<Operation>,
    /// The place of each key in `batch`, because a transaction can write a key only once.
    places: BTreeMap<Bytes, usize>,
    batch_bytes: usize,
}

impl Destination {
    pub(super) async fn open(
        client: Client,
        span: KeySpan,
        etcd_cluster: u64,
    ) -> Result<Destination, CommandError> {
        let checkpoint_key = Bytes::from([CHECKPOINT_PREFIX, &span.from].concat());
        let found = client.get(checkpoint_key.clone()).await?;
        Ok(Destination {
            client,
            span,
            checkpoint_key,
            checkpoint: Checkpoint {
                etcd_cluster,
                etcd_revision: None,
            },
            stored_at: found.as_ref().map_or(Revision(0), |record| record.mod_revision),
            found: found.map(|record| record.value),
            is_resumable: true,
            floor: Revision(0),
            may_end_before: Revision(0),
            batch: Vec::new(),
            places: BTreeMap::new(),
            batch_bytes: 0,
        })
    }

    /// Returns the revision that an earlier run has reached. Refuses a range with keys of another origin.
    pub(super) async fn resume(&mut self) -> Result<Option<i64>, CommandError> {
        if let Some(found) = &self.found {
            let found = serde_json::from_slice::<Checkpoint>(found).ok();
            let own = found.filter(|found| found.etcd_cluster == self.checkpoint.etcd_cluster);
            self.checkpoint = own.ok_or(MigrationError::OtherSource)?;
            // Version 0.2 copied keys without raising their revisions.
            self.checkpoint
                .etcd_revision
                .take_if(|revision| self.stored_at < floor_for(*revision));
        } else {
            let mut records = self.records();
            while let Some(kv) = records.next().await.transpose()? {
                if !is_checkpoint(&kv.key) {
                    return Err(MigrationError::NotEmpty(kv.key).into());
                }
            }
        }
        Ok(self
            .checkpoint
            .etcd_revision
            .inspect(|revision| self.stay_above(*revision)))
    }

    /// Keeps the revisions of all further writes above this revision of etcd.
    pub(super) fn stay_above(&mut self, etcd_revision: i64) {
        self.floor = self.floor.max(floor_for(etcd_revision));
    }

    /// Returns whether an earlier run has begun this migration.
    pub(super) fn was_begun(&self) -> bool {
        self.found.is_some()
    }

    /// Lets the writes end the history of the cluster without a question.
    pub(super) fn allow_end_of_history(&mut self) {
        self.may_end_before = Revision(u64::MAX);
    }

    /// Guards the history before the floor, which the next write ends for all keys.
    async fn confirm_floor(&mut self) -> Result<(), CommandError> {
        if self.floor <= self.may_end_before {
            return Ok(());
        }
        let mut listing = self.client.range(KeySpan::one(&self.checkpoint_key)).stream();
        listing.next().await.transpose()?;
        let last_lost = Revision(
            listing
                .at()
                .unwrap_or(self.floor)
                .min(self.floor)
                .0
                .saturating_sub(1),
        );
        if last_lost > Revision(0) {
            match self
                .client
                .get(self.checkpoint_key.clone())
                .at_revision(last_lost)
                .await
            {
                Err(error) if error.code() == Some(ErrorCode::Compacted) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => confirm::doubtful_change(
                    "the copied keys get revisions above those of etcd, which ends the history of all keys in this \
                     cluster: their earlier changes can no longer be read, watched or undone",
                )?,
            }
        }
        self.may_end_before = self.floor;
        Ok(())
    }

    fn records(&self) -> RangeStream {
        self.client.range(self.span.clone()).stream()
    }

    pub(super) fn takes(&self, key: &[u8]) -> bool {
        self.span.contains(key) && !is_checkpoint(key)
    }

    /// Queues a put, or without a value a delete.
    pub(super) async fn add(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), CommandError> {
        match value {
            Some(value) => {
                self.queue(key.clone(), value.len(), Operation::put(key, value))
                    .await
            }
            None => self.queue(key.clone(), 0, Operation::delete(key)).await,
        }
    }

    /// Writes the queued changes, which complete a revision of etcd.
    pub(super) async fn commit(&mut self, revision: i64) -> Result<(), CommandError> {
        self.checkpoint.etcd_revision = self.is_resumable.then_some(revision);
        self.flush().await
    }

    /// Queues a put with a lease.
    pub(super) async fn add_leased(&mut self, kv: &KeyValue, lease: LeaseId) -> Result<(), CommandError> {
        let put = Operation::put(kv.key.clone(), kv.value.clone()).lease(lease);
        self.queue(kv.key.clone(), kv.value.len(), put).await
    }

    /// Makes a later run compare all keys.
    pub(super) async fn require_new_copy(&mut self) -> Result<(), CommandError> {
        (self.is_resumable, self.checkpoint.etcd_revision) = (false, None);
        self.flush().await
    }

    /// Removes the checkpoint. Returns the revision of the cluster.
    pub(super) async fn close(&mut self) -> Result<Revision, CommandError> {
        self.write(Operation::delete(self.checkpoint_key.clone())).await?;
        Ok(self.stored_at)
    }

    async fn queue(
        &mut self,
        key: Bytes,
        value_bytes: usize,
        operation: Operation,
    ) -> Result<(), CommandError> {
        self.batch_bytes += key.len() + value_bytes;
        let place = *self.places.entry(key).or_insert(self.batch.len());
        match self.batch.get_mut(place) {
            Some(earlier) => *earlier = operation,
            None => self.batch.push(operation),
        }
        if self.batch.len() >= BATCH_KEYS || self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the queued changes. Their revisions follow the order of the queue.
    pub(super) async fn flush(&mut self) -> Result<(), CommandError> {
        let checkpoint = serde_json::to_vec(&self.checkpoint).expect("plain data always encodes");
        self.write(Operation::put(self.checkpoint_key.clone(), checkpoint))
            .await
    }

    async fn write(&mut self, checkpoint: Operation) -> Result<(), CommandError> {
        self.confirm_floor().await?;
        self.batch_bytes = 0;
        self.places.clear();
        let transaction = Transaction::new()
            .when([Check::mod_revision(
                self.checkpoint_key.clone(),
                Relation::Equal,
                self.stored_at,
            )])
            .then(self.batch.drain(..).chain([checkpoint]));
        let result = self
            .client
            .import(self.floor, transaction)
            .await
            .map_err(explained)?;
        if !result.succeeded() {
            return Err(MigrationError::OtherRun.into());
        }
        self.stored_at = result.revision;
        Ok(())
    }
}

/// Adds the remedy to the refusal of a write.
fn explained(error: Error) -> CommandError {
    match error.code() {
        Some(ErrorCode::LeaseNotFound) => MigrationError::LeaseEnded.into(),
        _ => error.into(),
    }
}
