//! Writes imported records in transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{Branch, Check, Client, Error, OpResult, Operation, Revisions, Transaction};
use raftkv_protocol::written_revision;

use super::Import;
use super::error::refused;
use super::preview::{Preview, compare};
use super::record::Record;
use super::survey::Survey;
use crate::connection::lease_times::LeaseTimes;
use crate::outcome::CommandError;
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
    pub(super) counts: Counts,
    pub(super) written: Revisions,
    /// Present in a dry run.
    pub(super) preview: Option<Preview>,
}

impl Writer<'_> {
    pub(super) fn new(flags: &Import, client: Client, format: Format) -> Writer<'_> {
        Writer {
            flags,
            leases: LeaseTimes::new(&client),
            client,
            counts: Counts::default(),
            written: Revisions::default(),
            preview: flags.dry_run.then(|| Preview::new(format)),
        }
    }

    /// Fails if the cluster would refuse a record for its size, or lacks a lease.
    pub(super) async fn check(&mut self, survey: &Survey) -> Result<(), CommandError> {
        if let Some(sizes) = self.client.node_info().await?.sizes {
            for (name, longest, limit) in [
                ("key", survey.key, sizes.key_bytes),
                ("value", survey.value, sizes.value_bytes),
            ] {
                if longest.bytes > limit {
                    return Err(refused(format!(
                        "the {name} at line {} has {} bytes, but this cluster accepts only {limit}",
                        longest.line, longest.bytes
                    )));
                }
            }
        }
        if self.flags.ignore_leases || self.flags.skip_missing_leases {
            return Ok(());
        }
        for (&lease, line) in &survey.leases {
            if self.leases.remaining(lease).await?.is_none() {
                return Err(refused(format!(
                    "the key at line {line} needs the lease {lease}, which this cluster does not have, or you may not \
                     use; --skip-missing-leases leaves out such keys, and --ignore-leases makes the keys of all leases \
                     permanent"
                )));
            }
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

    /// Sends a batch. A dry run only compares it.
    pub(super) async fn send(&mut self, batch: Batch) -> Result<(), CommandError> {
        let mut records = Vec::new();
        for record in batch.records {
            let kept = self.with_lifetime(record).await;
            records.extend(kept.map_err(|source| self.stopped(batch.line, source))?);
        }
        let is_unread = self
            .preview
            .as_ref()
            .is_some_and(|preview| preview.reader == Reader::Gone);
        if records.is_empty() || is_unread {
            return Ok(());
        }
        if let Some(preview) = &mut self.preview {
            let changes = compare(&self.client, &records, self.flags.if_absent).await?;
            return preview.print(&records, changes);
        }
        let puts = records.into_iter().map(|record| self.put(record));
        let done = self.client.transact(Transaction::new().then(puts)).await;
        let done = done.map_err(|source| self.stopped(batch.line, source))?;
        self.written.extend(written_revision(&done));
        for result in done.results {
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

    fn stopped(&self, line: u64, source: Error) -> CommandError {
        CommandError::Import {
            line,
            imported: self.counts.imported,
            source,
        }
    }
}

/// Records that are sent together in one transaction.
#[derive(Default)]
pub(super) struct Batch {
    /// Number of the first line of the batch.
    line: u64,
    keys: BTreeSet<Bytes>,
    records: Vec<Record>,
    bytes: usize,
}

impl Batch {
    /// Adds a record. If the batch has no room for it, the batch begins anew, and its records are returned.
    pub(super) fn push(&mut self, line: u64, record: Record) -> Option<Batch> {
        let full = (!self.takes(&record.key)).then(|| std::mem::take(self));
        if self.records.is_empty() {
            self.line = line;
        }
        self.bytes += record.key.len() + record.value.len();
        self.keys.insert(record.key.clone());
        self.records.push(record);
        full
    }

    pub(super) fn records(&self) -> u64 {
        self.records.len() as u64
    }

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
