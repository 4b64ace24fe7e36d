//! Writes of a migration. Each one also writes the checkpoint, and fails if another run has changed that.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{
    Check, Client, ErrorCode, KeySpan, LeaseId, Operation, RangeStream, Relation, Revision, Transaction,
};
use raftkv_etcd::messages::KeyValue;
use serde::{Deserialize, Serialize};

use super::MigrationError;
use crate::outcome::Trouble;

/// The key of the checkpoint is this, followed by the prefix that is copied.
const CHECKPOINT_PREFIX: &[u8] = b"kvctl-migrate:";

/// Size at which a batch is written.
const BATCH_KEYS: usize = 2000;
const BATCH_BYTES: usize = 1 << 20;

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
    client: Client,
    pub(super) span: KeySpan,
    checkpoint_key: Bytes,
    checkpoint: Checkpoint,
    /// The checkpoint of an earlier run.
    found: Option<Bytes>,
    /// Revision of the stored checkpoint; 0 if there is none.
    stored_at: Revision,
    /// The last operation for each key, because a transaction can write a key only once.
    batch: BTreeMap<Bytes, Operation>,
    batch_bytes: usize,
}

impl Destination {
    pub(super) async fn open(
        client: Client,
        span: KeySpan,
        etcd_cluster: u64,
    ) -> Result<Destination, Trouble> {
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
            batch: BTreeMap::new(),
            batch_bytes: 0,
        })
    }

    /// Returns the revision that an earlier run has reached. Refuses a range with keys of another origin.
    pub(super) async fn resume(&mut self) -> Result<Option<i64>, Trouble> {
        if let Some(found) = &self.found {
            let found = serde_json::from_slice::<Checkpoint>(found).ok();
            let own = found.filter(|found| found.etcd_cluster == self.checkpoint.etcd_cluster);
            self.checkpoint = own.ok_or(MigrationError::OtherSource)?;
        } else if let Some(kv) = self.records().next().await {
            return Err(MigrationError::NotEmpty(kv?.key).into());
        }
        Ok(self.checkpoint.etcd_revision)
    }

    pub(super) fn records(&self) -> RangeStream {
        self.client.range(self.span.clone()).stream()
    }

    pub(super) fn takes(&self, key: &[u8]) -> bool {
        self.span.contains(key) && !is_checkpoint(key)
    }

    /// Queues a put, or without a value a delete.
    pub(super) async fn add(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Trouble> {
        match value {
            Some(value) => {
                self.queue(key.clone(), value.len(), Operation::put(key, value))
                    .await
            }
            None => self.queue(key.clone(), 0, Operation::delete(key)).await,
        }
    }

    /// Writes the queued changes, which complete a revision of etcd.
    pub(super) async fn commit(&mut self, revision: i64) -> Result<(), Trouble> {
        self.checkpoint.etcd_revision = Some(revision);
        self.flush().await
    }

    /// Creates a lease of etcd and attaches its keys. The id loses its two highest bits, which are reserved.
    pub(super) async fn attach(
        &mut self,
        id: i64,
        ttl: Duration,
        kvs: Vec<KeyValue>,
    ) -> Result<LeaseId, Trouble> {
        let id = LeaseId((id.cast_unsigned() % LeaseId::FIRST_OF_SERVER.0).max(1));
        match self.client.grant_lease_with_id(id, ttl).await {
            // It comes from an interrupted run, or from the migration of another prefix.
            Err(error) if error.code() == Some(ErrorCode::LeaseExists) => {
                _ = self.client.renew_lease(id).await?
            }
            granted => _ = granted?,
        }
        // From now on keys can expire here without a change in etcd.
        self.checkpoint.etcd_revision = None;
        for KeyValue { key, value, .. } in kvs {
            let bytes = value.len();
            let put = Transaction::new()
                .when([Check::exists(key.clone())])
                .then([Operation::put(key.clone(), value).lease(id)]);
            self.queue(key, bytes, Operation::nested(&put)).await?;
        }
        self.flush().await?;
        Ok(id)
    }

    /// Removes the checkpoint.
    pub(super) async fn close(&mut self) -> Result<(), Trouble> {
        self.write(Operation::delete(self.checkpoint_key.clone())).await
    }

    async fn queue(&mut self, key: Bytes, value_bytes: usize, operation: Operation) -> Result<(), Trouble> {
        self.batch_bytes += key.len() + value_bytes;
        self.batch.insert(key, operation);
        if self.batch.len() >= BATCH_KEYS || self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Trouble> {
        let checkpoint = serde_json::to_vec(&self.checkpoint).expect("plain data always encodes");
        self.write(Operation::put(self.checkpoint_key.clone(), checkpoint))
            .await
    }

    async fn write(&mut self, checkpoint: Operation) -> Result<(), Trouble> {
        self.batch_bytes = 0;
        let transaction = Transaction::new()
            .when([Check::mod_revision(
                self.checkpoint_key.clone(),
                Relation::Equal,
                self.stored_at,
            )])
            .then(std::mem::take(&mut self.batch).into_values().chain([checkpoint]));
        let result = self.client.transact(transaction).await?;
        if !result.succeeded() {
            return Err(MigrationError::OtherRun.into());
        }
        self.stored_at = result.revision;
        Ok(())
    }
}
