//! `kvctl migrate`: copy, follow, verify.
//!
//! The revision of etcd that was reached is stored with each batch of keys, so a run can end at any moment.
//! Keys get their leases only at the end. Until then etcd decides when they expire.

mod comparison;
mod destination;
mod source;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftkv_client::KeySpan;
use raftkv_etcd::messages::{EventType, KeyValue};
use raftkv_etcd::{COMPACTED, Status};
use thiserror::Error;

use crate::arguments::Options;
use crate::outcome::{Outcome, Trouble};
use crate::{output, progress};
use comparison::Comparison;
use destination::Destination;
use source::{Source, SourceFlags};

/// Minimum interval between reports while changes are followed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Copy the keys of a running etcd, and follow its changes
///
/// The command runs until it is interrupted, and the next run continues from there. To switch, stop the
/// programs that write to etcd, interrupt the command, and run it with --finish. Until then, do not write to
/// the copied keys here. Revisions are not copied, so restart the programs with the new address.
///
/// Example: kvctl migrate --from-etcd etcd1:2379,etcd2:2379
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    #[command(flatten)]
    source: SourceFlags,
    /// Copy only keys with this prefix. Default: all keys
    #[arg(
        short,
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    prefix: OsString,
    /// Copy the last changes, compare all keys, create the leases, and end
    #[arg(long)]
    finish: bool,
    /// Begin with a new copy that replaces differing keys, and DELETES keys of the prefix that etcd does not have
    #[arg(long)]
    overwrite: bool,
}

/// Reason why a migration stops. It can be run again.
#[derive(Debug, Error)]
pub(crate) enum MigrationError {
    #[error("cannot read from etcd: {0}")]
    Source(Status),
    #[error("{0}")]
    Flags(String),
    #[error(
        "this cluster already has keys in the range, such as \"{}\": choose another --prefix, or replace and \
         delete them with --overwrite",
        .0.escape_ascii()
    )]
    NotEmpty(Bytes),
    #[error("the unfinished migration came from another etcd cluster: check --from-etcd, or use --overwrite")]
    OtherSource,
    #[error("another run of this migration has continued or finished it")]
    OtherRun,
    #[error("etcd has compacted changes that were not copied yet: run again with --overwrite")]
    Compacted,
    #[error(
        "{count} keys differ from etcd, the first is \"{}\": another program has written them here; --overwrite \
         restores the state of etcd",
        first.escape_ascii()
    )]
    Differs { count: u64, first: Bytes },
    #[error("\"{}\" was written in etcd during the verification: stop its clients and run again", .0.escape_ascii())]
    StillWritten(Bytes),
}

impl From<Status> for Trouble {
    fn from(status: Status) -> Trouble {
        Trouble::Migration(if status == COMPACTED {
            MigrationError::Compacted
        } else {
            MigrationError::Source(status)
        })
    }
}

impl Migrate {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let span = KeySpan::prefix(&output::argument_bytes(&self.prefix));
        let mut source = Source::connect(&self.source).await?;
        let cluster = source.header().await?.cluster_id;
        let mut destination = Destination::open(options.client()?, span, cluster).await?;
        let copied = if self.overwrite {
            None
        } else {
            destination.resume().await?
        };
        let mut migration = Migration { source, destination };
        let revision = match copied {
            Some(revision) => revision,
            None => migration.copy().await?,
        };
        if self.finish {
            migration.finish(revision).await?;
        } else {
            eprintln!(
                "kvctl: following etcd from revision {revision}; to switch, interrupt and run with --finish"
            );
            migration.follow(revision, i64::MAX).await?;
        }
        Ok(Outcome::Done)
    }
}

struct Migration {
    source: Source,
    destination: Destination,
}

impl Migration {
    /// Writes the keys that differ from the latest state of etcd. Returns the revision of that state.
    async fn copy(&mut self) -> Result<i64, Trouble> {
        let revision = self.source.header().await?.revision;
        let mut comparison = Comparison::begin(&mut self.source, &self.destination, revision).await?;
        let (keys, mut written) = (comparison.keys, 0_u64);
        while let Some(pair) = comparison.next().await? {
            if !pair.is_equal {
                written += 1;
                self.destination
                    .add(pair.key, pair.original.map(|kv| kv.value))
                    .await?;
            }
        }
        drop(comparison);
        self.destination.commit(revision).await?;
        eprintln!("kvctl: copied {keys} keys as of revision {revision} of etcd, with {written} writes");
        Ok(revision)
    }

    /// Applies the changes after `revision`, at least up to `until`. Returns the revision that was reached,
    /// and the last key that was set.
    async fn follow(&mut self, mut revision: i64, until: i64) -> Result<(i64, Option<Bytes>), Trouble> {
        let shown = progress::keys(None);
        let (mut reported, mut last_put) = (Instant::now(), None);
        while revision < until {
            for event in self.source.changes_after(revision).await? {
                let KeyValue {
                    key,
                    value,
                    mod_revision,
                    ..
                } = event.kv.unwrap_or_default();
                revision = mod_revision;
                if self.destination.takes(&key) {
                    let is_put = event.kind == EventType::Put as i32;
                    last_put = is_put.then(|| key.clone()).or(last_put);
                    self.destination.add(key, is_put.then_some(value)).await?;
                    shown.inc(1);
                }
            }
            self.destination.commit(revision).await?;
            if reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                let latest = self.source.header().await?.revision;
                shown.suspend(|| eprintln!("kvctl: copied up to revision {revision}; etcd is at {latest}"));
            }
        }
        Ok((revision, last_put))
    }

    async fn catch_up(&mut self, revision: i64) -> Result<(i64, Option<Bytes>), Trouble> {
        let latest = self.source.header().await?.revision;
        self.follow(revision, latest).await
    }

    async fn finish(&mut self, revision: i64) -> Result<(), Trouble> {
        let (revision, _) = self.catch_up(revision).await?;
        let (keys, mut leases) = self.verify(revision).await?;
        // Deletes are expected, because the leases of the stopped clients expire.
        if let (_, Some(key)) = self.catch_up(revision).await? {
            return Err(MigrationError::StillWritten(key).into());
        }
        if self.destination.span == KeySpan::all() {
            for lease in self.source.leases().await? {
                leases.entry(lease.id).or_default();
            }
        }
        let (count, mut renamed) = (leases.len(), 0);
        let shown = progress::activity("creating leases");
        for (id, kvs) in leases {
            let ttl = self.source.granted_ttl(id).await?;
            renamed += u64::from(self.destination.attach(id, ttl, kvs).await?.0 != id.cast_unsigned());
        }
        self.destination.close().await?;
        drop(shown);
        eprintln!(
            "kvctl: verified {keys} keys as of revision {revision} of etcd, and created {count} leases"
        );
        if renamed > 0 {
            eprintln!("kvctl: {renamed} leases have a new id, so their clients cannot renew them");
        }
        Ok(())
    }

    /// Compares all keys. Returns their number, and the records of each lease.
    async fn verify(&mut self, revision: i64) -> Result<(u64, BTreeMap<i64, Vec<KeyValue>>), Trouble> {
        let mut comparison = Comparison::begin(&mut self.source, &self.destination, revision).await?;
        let (mut leases, mut count, mut first) = (BTreeMap::<i64, Vec<KeyValue>>::new(), 0, None);
        while let Some(pair) = comparison.next().await? {
            if !pair.is_equal {
                count += 1;
                first.get_or_insert(pair.key);
            } else if let Some(kv) = pair.original.filter(|kv| kv.lease != 0) {
                // A slice would keep its whole page in memory.
                let (key, value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
                leases
                    .entry(kv.lease)
                    .or_default()
                    .push(KeyValue { key, value, ..kv });
            }
        }
        match first {
            Some(first) => Err(MigrationError::Differs { count, first }.into()),
            None => Ok((comparison.keys, leases)),
        }
    }
}
