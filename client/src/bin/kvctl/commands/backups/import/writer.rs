//! Writes imported records in transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{Branch, Check, Client, Error, OpResult, Operation, Transaction};

use super::Import;
use super::preview::{Preview, compare};
use super::record::Record;
use crate::connection::lease_times::LeaseTimes;
use crate::outcome::Trouble;
use crate::output::{Format, Reader};

/// Limits of one transaction, in keys and bytes: large enough that the fixed cost of
/// a transaction does not matter.
pub(super) const BATCH_KEYS: usize = 500;
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// Numbers of records, by their result.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) imported: u64,
    /// Keys that existed, with `--if-absent`.
    pub(super) skipped: u64,
    pub(super) expired: u64,
    pub(super) without_lease: u64,
}

/// Writer of one import.
pub(super) struct Writer<'a> {
    flags: &'a Import,
    client: Client,
    leases: LeaseTimes,
    batch: Batch,
    pub(super) counts: Counts,
    /// Present in a dry run.
    pub(super) preview: Option<Preview>,
}

impl Writer<'_> {
    pub(super) fn new(flags: &Import, client: Client, format: Format) -> Writer<'_> {
        Writer {
            flags,
            leases: LeaseTimes::new(&client),
            client,
            batch: Batch::default(),
            counts: Counts::default(),
            preview: flags.dry_run.then(|| Preview::new(format)),
        }
    }

    /// Adds a record to the batch, after sending a batch that is full.
    pub(super) async fn push(&mut self, line: u64, record: Record) -> Result<(), Trouble> {
        if !self.batch.takes(&record.key) {
            self.send().await?;
        }
        if self.batch.records.is_empty() {
            self.batch.line = line;
        }
        let kept = self.with_lifetime(record).await;
        if let Some(record) = kept.map_err(|source| self.stopped(self.batch.line, source))? {
            self.batch.bytes += record.key.len() + record.value.len();
            self.batch.keys.insert(record.key.clone());
            self.batch.records.push(record);
        }
        Ok(())
    }

    /// Returns the record with the lease or the time to live that it gets, or `None` if it is left out.
    async fn with_lifetime(&mut self, record: Record) -> Result<Option<Record>, Error> {
        let lease = record.lease.filter(|_| !self.flags.ignore_leases);
        match (lease, record.ttl) {
            (Some(lease), _) if self.leases.remaining(lease).await?.is_some() => {
                return Ok(Some(Record { ttl: None, ..record }));
            }
            (_, Some(Duration::ZERO)) => self.counts.expired += 1,
            (Some(_), None) => self.counts.without_lease += 1,
            (_, Some(_)) | (None, None) => {
                return Ok(Some(Record {
                    lease: None,
                    ..record
                }));
            }
        }
        Ok(None)
    }

    fn put(&self, record: Record) -> Operation {
        let put = Operation::put(record.key.clone(), record.value);
        let put = match (record.lease, record.ttl) {
            (Some(lease), _) => put.lease(lease),
            (None, Some(ttl)) => put.ttl(ttl),
            (None, None) => put,
        };
        match self.flags.if_absent {
            true => Operation::nested(&Transaction::new().when([Check::absent(record.key)]).then([put])),
            false => put,
        }
    }

    /// Number of records that were sent.
    pub(super) fn progress(&self) -> u64 {
        self.counts.imported + self.counts.skipped + self.preview.as_ref().map_or(0, Preview::records)
    }

    /// Sends the batch. A dry run only compares it.
    pub(super) async fn send(&mut self) -> Result<(), Trouble> {
        let batch = std::mem::take(&mut self.batch);
        let is_unread = self
            .preview
            .as_ref()
            .is_some_and(|preview| preview.reader == Reader::Gone);
        if batch.records.is_empty() || is_unread {
            return Ok(());
        }
        if let Some(preview) = &mut self.preview {
            let changes = compare(&self.client, &batch.records, self.flags.if_absent).await?;
            return preview.print(&batch.records, changes);
        }
        let puts = batch.records.into_iter().map(|record| self.put(record));
        let done = self.client.transact(Transaction::new().then(puts)).await;
        for result in done.map_err(|source| self.stopped(batch.line, source))?.results {
            match result {
                OpResult::Txn {
                    branch: Branch::Otherwise,
                    ..
                } => self.counts.skipped += 1,
                _ => self.counts.imported += 1,
            }
        }
        Ok(())
    }

    fn stopped(&self, line: u64, source: Error) -> Trouble {
        Trouble::Import {
            line,
            imported: self.counts.imported,
            source,
        }
    }
}

/// Records that are sent together in one transaction.
#[derive(Default)]
struct Batch {
    /// Number of the first line of the batch.
    line: u64,
    keys: BTreeSet<Bytes>,
    records: Vec<Record>,
    bytes: usize,
}

impl Batch {
    /// Reports whether the batch has room for this key. A transaction can put each key only once.
    fn takes(&self, key: &Bytes) -> bool {
        self.records.len() < BATCH_KEYS && self.bytes < BATCH_BYTES && !self.keys.contains(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_holds_a_key_once() {
        let mut batch = Batch::default();
        batch.keys.insert("k".into());
        assert!(!batch.takes(&"k".into()) && batch.takes(&"l".into()));
        batch.bytes = BATCH_BYTES;
        assert!(!batch.takes(&"l".into()));
    }
}
