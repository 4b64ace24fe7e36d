//! `kvctl migrate`: copy, follow, verify.
//!
//! The revision of etcd that was reached is stored with each batch of keys, so a run can end at any moment.
//! Keys get their leases only at the end. Until then etcd decides when they expire.
//! Revisions are not copied. They continue far above those of etcd, which count as compacted.

mod comparison;
mod destination;
mod finish;
mod leases;
mod sizes;
mod source;

use std::ffi::OsString;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftkv_client::command_line::parse_duration;
use raftkv_client::{KeySpan, LeaseId};
use raftkv_etcd::messages::{EventType, KeyValue};
use raftkv_etcd::{COMPACTED, Status};
use thiserror::Error;

use raftkv_client::RuleSource;

use crate::arguments::Options;
use crate::outcome::{Outcome, Trouble};
use crate::{output, progress};
use comparison::Comparison;
use destination::Destination;
use sizes::Sizes;
use source::{Source, SourceFlags};

/// Minimum interval between reports while changes are followed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Copy the keys of a running etcd, and follow its changes
///
/// The command runs until it is interrupted, and the next run continues from there. To switch, stop the
/// programs that write to etcd, interrupt the command, and run it with --finish. Until then, do not write to
/// the copied keys here. Then give the programs the new address.
///
/// The revision of this cluster rises above that of etcd, and its earlier history ends, for all keys. This
/// needs an administrator and cluster version 2.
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
    /// Minimum time for which --finish checks that etcd is not written. Later writes are not noticed
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "3s", requires = "finish")]
    quiet_for: Duration,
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
    #[error("\"{}\" was written in etcd during --finish: stop its clients and run again", .0.escape_ascii())]
    StillWritten(Bytes),
    #[error("a lease has ended here before the migration was complete: run again")]
    LeaseEnded,
    #[error("this cluster has another lease with the id {0}: revoke it here or in etcd, and run again")]
    OtherLease(LeaseId),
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
        let mut destination = Destination::open(options.lasting_client()?, span, cluster).await?;
        let copied = if self.overwrite {
            None
        } else {
            destination.resume().await?
        };
        let mut migration = Migration {
            source,
            destination,
            sizes: Sizes::of_cluster(options).await?,
        };
        let revision = match copied {
            Some(revision) => revision,
            None => migration.copy().await?,
        };
        self.warn_about_permissions(options).await?;
        if self.finish {
            migration.finish(revision, self.quiet_for).await?;
        } else {
            eprintln!(
                "kvctl: following etcd from revision {revision}; to switch, interrupt and run with --finish"
            );
            migration.follow(revision, i64::MAX, |_, _| {}).await?;
        }
        Ok(Outcome::Done)
    }

    /// Warns if etcd has checked its clients.
    async fn warn_about_permissions(&self, options: &Options) -> Result<(), Trouble> {
        if !self.source.has_credentials() {
            return Ok(());
        }
        let identity = options.client()?.auth().whoami().await;
        let advice = match identity.map(|identity| identity.rules) {
            Ok(RuleSource::None) => {
                "this cluster serves the keys WITHOUT authentication; add its users with `kvctl user` and \
                 `kvctl role`, or with etcdctl, and run `kvctl auth enable`"
            }
            Ok(RuleSource::Users) => "check that `kvctl user list` shows each client",
            _ => {
                "check that each client is a user of this cluster, or is in the file of --access on all nodes"
            }
        };
        eprintln!("kvctl: warning: the users and roles of etcd are not copied: {advice}");
        Ok(())
    }
}

struct Migration {
    source: Source,
    destination: Destination,
    sizes: Sizes,
}

impl Migration {
    /// Writes the keys that differ from the latest state of etcd. Returns the revision of that state.
    async fn copy(&mut self) -> Result<i64, Trouble> {
        let revision = self.source.header().await?.revision;
        self.sizes
            .check_all(&mut self.source, &self.destination.span, revision)
            .await?;
        self.destination.stay_above(revision);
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

    /// Applies the changes after `revision`, at least up to `until`. Returns the revision that was reached.
    /// `note` receives the key of each change, and whether it is a put.
    async fn follow(
        &mut self,
        mut revision: i64,
        until: i64,
        mut note: impl FnMut(&Bytes, bool),
    ) -> Result<i64, Trouble> {
        let shown = progress::keys(None);
        let mut reported = Instant::now();
        while revision < until {
            for event in self.source.changes_after(revision).await? {
                let KeyValue {
                    key,
                    value,
                    mod_revision,
                    ..
                } = event.kv.unwrap_or_default();
                revision = mod_revision;
                self.destination.stay_above(revision);
                if self.destination.takes(&key) {
                    let is_put = event.kind == EventType::Put as i32;
                    if let Err(trouble) = self.sizes.check(&key, &value) {
                        // The next run must not meet this change again.
                        self.destination.require_new_copy().await?;
                        return Err(trouble);
                    }
                    note(&key, is_put);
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
        Ok(revision)
    }
}
