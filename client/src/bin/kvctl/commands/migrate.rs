//! `kvctl migrate`: copy, follow, verify. A run can end at any moment, and the next one continues.
//!
//! A whole store is replayed under its own revisions (`replay.rs`) while the cluster is on hold (`held.rs`).
//!
//! A prefix, or a store that cannot be replayed, is copied with new revisions (`destination.rs`, `finish.rs`).
//! They continue far above those of etcd, which count as compacted. The revision of etcd that was reached is stored
//! with each batch of keys. Keys get their leases only at the end. Until then etcd decides when they expire.

mod comparison;
mod destination;
mod finish;
mod held;
mod leases;
mod login;
mod replay;
mod sizes;
mod snapshot;
mod source;
mod users;

use std::ffi::OsString;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftkv_client::command_line::parse_duration;
use raftkv_client::{KeySpan, LeaseId};
use raftkv_etcd::messages::{EventType, KeyValue};
use raftkv_etcd::{COMPACTED, Status};
use thiserror::Error;

use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Exit, Outcome, counted};
use crate::output::escape::escaped;
use crate::output::{self, progress};
use comparison::Comparison;
use destination::Destination;
use held::{Found, Held};
use login::Login;
use replay::Replayer;
use sizes::Sizes;
use source::{Source, SourceFlags};

/// Minimum interval between reports while changes are followed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Copy the keys of a running etcd, and follow its changes
///
/// The command runs until it is interrupted, and the next run continues from there. To switch, stop the
/// clients of etcd, interrupt the command, and run it with --finish. Then give the clients the new address. The
/// command needs an administrator.
///
/// A cluster that was never written takes all keys with their revisions, history and users, and refuses other
/// writes until --finish or --abandon. Otherwise, and for a prefix, the keys get new revisions above those of
/// etcd, and the earlier history of this cluster ends for all keys. Do not write to the copied keys then.
///
/// Keys that etcd protects stay protected. Copied users are enabled before the first key arrives, and the command
/// logs in with --etcd-user unless it has another login. If no users are copied, this cluster needs its own.
///
/// Example: kvctl migrate --from-etcd etcd1:2379,etcd2:2379
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    #[command(flatten)]
    source: SourceFlags,
    /// Copy only keys with this prefix. Default: all keys
    #[arg(short, long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Copy the last changes, verify the keys, create the leases, and end
    #[arg(long)]
    finish: bool,
    /// Minimum time for which --finish checks that etcd is not written. Later writes are not noticed
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "3s", requires = "finish")]
    quiet_for: Duration,
    /// Begin with a new copy that replaces differing keys, and DELETES keys of the prefix that etcd does not have
    #[arg(long)]
    overwrite: bool,
    /// Confirm --overwrite for an empty --prefix, which covers all keys
    #[arg(long)]
    all: bool,
    /// Confirm that a copy with new revisions ends the history of the other keys of this cluster
    #[arg(long)]
    force: bool,
    /// Fail if the revisions of etcd cannot be kept. Default: warn, and give the keys new ones
    #[arg(long, conflicts_with_all = ["prefix", "new_revisions"])]
    keep_revisions: bool,
    /// Give the keys new revisions in any case, so that this cluster accepts other writes in the meantime
    #[arg(long)]
    new_revisions: bool,
    /// End an unfinished migration that keeps revisions, and accept writes again. The copied keys stay
    #[arg(long, conflicts_with_all = ["prefix", "finish", "overwrite", "keep_revisions", "new_revisions"])]
    abandon: bool,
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
        escaped(.0)
    )]
    NotEmpty(Bytes),
    #[error("the unfinished migration came from another etcd cluster: check --from-etcd, or use --overwrite")]
    OtherSource,
    #[error("another run of this migration has continued or finished it")]
    OtherRun,
    #[error("etcd has compacted changes that were not copied yet: run again with --overwrite")]
    Compacted,
    #[error(
        "this cluster differs from etcd in {}, the first is \"{}\": another program has written here; --overwrite \
         restores the state of etcd",
        counted(*count, "key"),
        escaped(first)
    )]
    Differs { count: u64, first: Bytes },
    #[error("\"{}\" was written in etcd during --finish: stop its clients and run again", escaped(.0))]
    StillWritten(Bytes),
    #[error("a lease has ended here before the migration was complete: run again")]
    LeaseEnded,
    #[error("this cluster has another lease with the id {0}: revoke it here or in etcd, and run again")]
    OtherLease(LeaseId),
    #[error("the revisions of etcd cannot be kept: {0}")]
    NewRevisions(String),
    #[error(
        "this cluster follows all keys of etcd with their revisions: continue without --prefix and \
         --new-revisions, or end that with --abandon"
    )]
    Held,
    #[error("this cluster is not on hold for a migration, so there is nothing to abandon")]
    NotHeld,
    #[error(
        "this cluster differs from revision {revision} of etcd in {}, the first is \"{}\": compare the members of etcd \
         with `etcdctl endpoint hashkv`; then begin again with a new cluster, or with --abandon and --overwrite",
        counted(*count, "key"),
        escaped(first)
    )]
    NotIdentical {
        count: usize,
        first: Bytes,
        revision: i64,
    },
    #[error(
        "etcd protects its keys, but this cluster has no users or access file in effect, and would serve them to any \
         client that can connect: run `kvctl auth setup` first, or add --allow-public"
    )]
    Open,
    #[error(
        "etcd protects its keys, but this cluster has public keys in the copied range: withdraw them with `kvctl auth \
         public`, or add --allow-public"
    )]
    Public,
    #[error("the users or roles of etcd were changed during --finish: run again")]
    UsersChanged,
    #[error("the watch of etcd has skipped or repeated changes after revision {0}: run again")]
    Gap(i64),
}

impl From<MigrationError> for CommandError {
    fn from(error: MigrationError) -> CommandError {
        let exit = match error {
            MigrationError::Flags(_) | MigrationError::Open | MigrationError::Public => Exit::Usage,
            MigrationError::Source(_) => Exit::Unavailable,
            _ => Exit::ConditionFailed,
        };
        let error = Box::new(error);
        CommandError::Specific { error, exit }
    }
}

impl From<Status> for CommandError {
    fn from(status: Status) -> CommandError {
        CommandError::from(if status == COMPACTED {
            MigrationError::Compacted
        } else {
            MigrationError::Source(status)
        })
    }
}

impl Migrate {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        if self.overwrite && !self.all && self.prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) {
            confirm::wide_write(
                "the prefix is empty, so --overwrite deletes all keys that etcd does not have",
            )?;
        }
        let login = Login::choose(options, &self.source).await?;
        if self.abandon {
            let Found::Held(held) = Held::find(&login).await? else {
                return Err(MigrationError::NotHeld.into());
            };
            return held.abandon().await.map(|()| Outcome::Done);
        }
        let mut source = Source::connect(&self.source, options.tls.trust()).await?;
        let cluster = source.header().await?.cluster_id;
        let sizes = Sizes::of_cluster(options).await?;
        match self.replayer(&login, (&mut source, cluster), &sizes).await? {
            Some(replayer) => {
                replayer
                    .run(&login, self.finish.then_some(self.quiet_for))
                    .await?
            }
            None => {
                self.copy_with_new_revisions(&login, (source, cluster), sizes)
                    .await?
            }
        }
        Ok(Outcome::Done)
    }

    fn span(&self) -> KeySpan {
        KeySpan::prefix(&output::argument_bytes(
            self.prefix.as_deref().unwrap_or_default(),
        ))
    }

    /// Begins or continues a migration that keeps revisions. `None`: the keys get new ones.
    async fn replayer<'a>(
        &self,
        login: &Login,
        (source, cluster): (&'a mut Source, u64),
        sizes: &'a Sizes,
    ) -> Result<Option<Replayer<'a>>, CommandError> {
        let is_wanted = self.span() == KeySpan::all() && !self.new_revisions;
        let reason = match Held::find(login).await? {
            Found::Held(_) if !is_wanted => return Err(MigrationError::Held.into()),
            _ if !is_wanted => return Ok(None),
            Found::Held(held) if held.progress.etcd_cluster == cluster => {
                return Ok(Some(Replayer::resume(source, held, sizes)));
            }
            Found::Held(held) if self.overwrite && !self.keep_revisions => {
                held.abandon().await?;
                "this cluster has followed another etcd".to_owned()
            }
            Found::Held(_) => return Err(MigrationError::OtherSource.into()),
            Found::Unfit(reason) => reason,
            Found::Empty(client) => match Replayer::begin((source, cluster), client, sizes).await {
                Ok(replayer) => return Ok(Some(replayer)),
                Err(error) => match error.specific() {
                    Some(MigrationError::NewRevisions(reason)) => reason.clone(),
                    _ => return Err(error),
                },
            },
        };
        let error = MigrationError::NewRevisions(reason);
        if self.keep_revisions {
            return Err(error.into());
        }
        eprintln!("kvctl: warning: {error}");
        eprintln!("kvctl: warning: the keys get new revisions, so watching clients must list them again");
        Ok(None)
    }

    async fn copy_with_new_revisions(
        &self,
        login: &Login,
        (source, cluster): (Source, u64),
        sizes: Sizes,
    ) -> Result<(), CommandError> {
        let client = login.client().await?;
        users::require_protection(&source, &client, &self.span()).await?;
        let mut destination = Destination::open(client, self.span(), cluster).await?;
        let owns_all_keys = destination.span == KeySpan::all() && (self.overwrite || destination.was_begun());
        if self.force || owns_all_keys {
            destination.allow_end_of_history();
        }
        let copied = if self.overwrite {
            None
        } else {
            destination.resume().await?
        };
        let mut migration = Migration {
            source,
            destination,
            sizes,
        };
        let revision = match copied {
            Some(revision) => revision,
            None => migration.copy().await?,
        };
        if self.finish {
            migration.finish(revision, self.quiet_for).await?;
        } else {
            eprintln!(
                "kvctl: following etcd from revision {revision}; to switch, interrupt and run with --finish"
            );
            migration.follow(revision, i64::MAX, |_, _| {}).await?;
        }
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
    async fn copy(&mut self) -> Result<i64, CommandError> {
        let revision = self.source.header().await?.revision;
        self.sizes
            .check_all(&mut self.source, &self.destination.span, revision)
            .await?;
        self.destination.stay_above(revision);
        let copies = (&self.destination.client, &self.destination.span);
        let mut comparison = Comparison::begin(&mut self.source, copies, revision).await?;
        let (keys, mut written) = (comparison.keys, 0_u64);
        while let Some(pair) = comparison.next().await? {
            if !pair.is_equal() {
                written += 1;
                self.destination
                    .add(pair.key, pair.original.map(|kv| kv.value))
                    .await?;
            }
        }
        drop(comparison);
        self.destination.commit(revision).await?;
        let (keys, written) = (counted(keys, "key"), counted(written, "write"));
        eprintln!("kvctl: copied {keys} as of revision {revision} of etcd, with {written}");
        Ok(revision)
    }

    /// Applies the changes after `revision`, at least up to `until`. Returns the revision that was reached.
    /// `note` receives the key of each change, and whether it is a put.
    async fn follow(
        &mut self,
        mut revision: i64,
        until: i64,
        mut note: impl FnMut(&Bytes, bool),
    ) -> Result<i64, CommandError> {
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
                    if let Err(error) = self.sizes.check(&key, &value) {
                        // The next run must not meet this change again.
                        self.destination.require_new_copy().await?;
                        return Err(error);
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
