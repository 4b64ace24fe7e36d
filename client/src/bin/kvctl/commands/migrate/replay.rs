//! A migration that keeps revisions: a snapshot of etcd, then the events of a watch of all keys.
//!
//! All keys are compared once, after the snapshot. From then on only those that have changed are compared, so the
//! duration of the switch does not depend on the size of the store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join};
use raftkv_client::{Client, Error, ErrorCode, Failure, KeySpan, Revision};
use raftkv_etcd::messages::{Event, EventType, KeyValue};
use raftkv_etcd_data::replayed;
use tokio::time::{Instant, sleep_until};

use super::comparison::{Comparison, Pair};
use super::held::{Held, Progress};
use super::login::Login;
use super::sizes::Sizes;
use super::snapshot::Snapshot;
use super::source::Source;
use super::users;
use super::{MigrationError, REPORT_INTERVAL};
use crate::outcome::{CommandError, counted};
use crate::output::progress;

/// Silence of etcd after which the changed keys are compared.
const IDLE: Duration = Duration::from_secs(1);

/// Number of single keys that are read at the same time.
const CONCURRENT_KEYS: usize = 100;

/// A read of a single key costs about as much as this number of keys in a page.
const SINGLE_READ_COST: u64 = 20;

pub(super) struct Replayer<'a> {
    source: &'a mut Source,
    sizes: &'a Sizes,
    held: Held,
    /// The snapshot of a new migration, until it is loaded.
    snapshot: Option<Snapshot>,
    /// Revision of the last event that was read. It is below that of the cluster while a run reads again the
    /// changes that the run before has not verified.
    position: i64,
    /// The keys of the events since the last comparison.
    changed: BTreeSet<Bytes>,
}

impl<'a> Replayer<'a> {
    /// Checks the data of etcd, and only then puts the empty cluster on hold.
    pub(super) async fn begin(
        (source, etcd_cluster): (&'a mut Source, u64),
        client: Client,
        sizes: &'a Sizes,
    ) -> Result<Replayer<'a>, CommandError> {
        let snapshot = Snapshot::take(source, sizes, 1).await?;
        let progress = Progress {
            etcd_cluster,
            copies_users: users::can_be_copied(&client).await?,
            ..Progress::default()
        };
        if !progress.enables(snapshot.users) {
            users::require_protection(source, &client, &KeySpan::all()).await?;
        }
        if snapshot.users.are_enabled && !progress.copies_users {
            eprintln!(
                "kvctl: this cluster has users or rules of its own, so the users of etcd are not copied"
            );
        }
        let held = Held::begin(client, progress).await?;
        eprintln!(
            "kvctl: the revisions of etcd are kept; this cluster refuses other writes until --finish or --abandon"
        );
        Ok(Replayer {
            snapshot: Some(snapshot),
            ..Replayer::resume(source, held, sizes)
        })
    }

    pub(super) fn resume(source: &'a mut Source, held: Held, sizes: &'a Sizes) -> Replayer<'a> {
        Replayer {
            source,
            sizes,
            position: held.revision,
            held,
            snapshot: None,
            changed: BTreeSet::new(),
        }
    }

    /// Follows etcd until an error. With `quiet_for`, finishes the migration instead.
    pub(super) async fn run(
        mut self,
        login: &Login,
        quiet_for: Option<Duration>,
    ) -> Result<(), CommandError> {
        loop {
            let attempt = async {
                self.prepare(login, quiet_for.is_some()).await?;
                match quiet_for {
                    Some(quiet_for) => self.finish(quiet_for).await,
                    None => self.follow().await,
                }
            };
            match attempt.await {
                Err(error) if matches!(error.specific(), Some(MigrationError::Compacted)) => {}
                outcome => return outcome,
            }
        }
    }

    /// Reaches a verified revision from which etcd has all changes.
    async fn prepare(&mut self, login: &Login, is_finishing: bool) -> Result<(), CommandError> {
        if self.snapshot.is_none()
            && let Some(reason) = self.need_for_snapshot().await?
        {
            eprintln!("kvctl: {reason}: taking a new snapshot");
            self.snapshot = Some(Snapshot::take(self.source, self.sizes, self.held.revision).await?);
        }
        self.protect(login).await?;
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.load(&mut self.held).await?;
        }
        self.held.compact().await?;
        self.source.rewind(is_finishing);
        self.changed.clear();
        match self.held.progress.verified {
            Some(verified) if self.source.has_history_from(verified).await? => {
                self.position = verified;
                while self.position < self.held.revision {
                    self.advance(None).await?;
                }
                Ok(())
            }
            _ => {
                self.position = self.held.revision;
                self.verify_all().await
            }
        }
    }

    /// Copies the users of a new snapshot, and makes sure that the keys are as protected as in etcd.
    async fn protect(&mut self, login: &Login) -> Result<(), CommandError> {
        let mut users = self.held.progress.users;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.copy_users(&self.held).await?;
            users = Some(snapshot.users);
        }
        if users.is_some_and(|users| self.held.progress.enables(users)) {
            users::enable(&self.held.client).await?;
            self.held.client = login.patient_client().await?;
        }
        users::require_protection(self.source, &self.held.client, &KeySpan::all()).await
    }

    async fn need_for_snapshot(&mut self) -> Result<Option<&'static str>, CommandError> {
        Ok(if self.held.progress.users.is_none() {
            Some("the last run has ended before its copy")
        } else if !self.source.has_history_from(self.held.revision).await? {
            Some("etcd has compacted changes that were not copied yet")
        } else if self.have_users_changed().await? {
            Some("the users or roles of etcd have changed")
        } else {
            None
        })
    }

    async fn have_users_changed(&mut self) -> Result<bool, CommandError> {
        Ok(
            match self
                .held
                .progress
                .users
                .filter(|_| self.held.progress.copies_users)
            {
                Some(users) => users.status != self.source.auth_status().await?,
                None => false,
            },
        )
    }

    async fn follow(&mut self) -> Result<(), CommandError> {
        eprintln!(
            "kvctl: following etcd from revision {}; to switch, interrupt and run with --finish",
            self.position
        );
        let shown = progress::keys(None);
        let (mut verified, mut reported) = (Instant::now(), Instant::now());
        loop {
            let events = self.advance((!self.changed.is_empty()).then_some(IDLE)).await?;
            shown.inc(events.len() as u64);
            if events.is_empty() || verified.elapsed() >= REPORT_INTERVAL {
                self.verify_changes().await?;
                verified = Instant::now();
                if reported.elapsed() >= REPORT_INTERVAL {
                    reported = verified;
                    let (own, latest) = (self.position, self.source.header().await?.revision);
                    shown.suspend(|| {
                        eprintln!("kvctl: copied and verified up to revision {own}; etcd is at {latest}")
                    });
                }
            }
        }
    }

    /// Applies and returns the next events. Returns none after the silence `wait`.
    async fn advance(&mut self, wait: Option<Duration>) -> Result<Vec<Event>, CommandError> {
        let events = self.source.changes_within(self.position, wait).await?;
        let records = Vec::from_iter(events.iter().map(record_of));
        let mut through = self.position;
        for kv in &records {
            // Each revision has an event, and a watch delivers whole revisions.
            if !(through.max(self.position + 1)..=through + 1).contains(&kv.mod_revision) {
                return Err(MigrationError::Gap(through).into());
            }
            through = kv.mod_revision;
            if through > self.held.revision && !self.sizes.fits(&kv.key, &kv.value) {
                let advice =
                    "raise the limit, or delete or shorten the key in etcd and compact etcd; then run again";
                return Err(Error::Rejected(Failure::new(ErrorCode::TooLarge, advice)).into());
            }
            // A slice would keep its whole message in memory.
            self.changed.insert(Bytes::copy_from_slice(&kv.key));
        }
        let changes = Vec::from_iter(records.iter().map(replayed));
        self.held
            .apply(&changes, Revision(through.cast_unsigned()))
            .await?;
        self.position = through;
        Ok(events)
    }

    async fn verify_all(&mut self) -> Result<(), CommandError> {
        let copies = (&self.held.client, &KeySpan::all());
        let mut comparison = Comparison::begin(self.source, copies, self.held.revision).await?;
        let mut differing = Differing::default();
        while let Some(pair) = comparison.next().await? {
            differing.note(pair);
        }
        let keys = comparison.keys;
        drop(comparison);
        let is_first = self.held.progress.verified.is_none();
        self.held.progress.keys = keys;
        self.conclude(differing).await?;
        if is_first {
            eprintln!(
                "kvctl: verified {} with their revisions, as of revision {}",
                counted(keys, "key"),
                self.held.revision
            );
        }
        Ok(())
    }

    async fn verify_changes(&mut self) -> Result<(), CommandError> {
        let changed = Vec::from_iter(std::mem::take(&mut self.changed));
        if changed.is_empty() {
            return Ok(());
        }
        if changed.len() > CONCURRENT_KEYS
            && changed.len() as u64 * SINGLE_READ_COST > self.held.progress.keys
        {
            return self.verify_all().await;
        }
        let mut differing = Differing::default();
        for keys in changed.chunks(CONCURRENT_KEYS) {
            let reads = keys
                .iter()
                .map(|key| self.held.client.get(key.clone()).into_future());
            let originals = self.source.records(keys, self.held.revision);
            let (originals, copies) = try_join(originals, join_all(reads).map(Ok)).await?;
            for ((key, copy), original) in keys.iter().cloned().zip(copies).zip(originals) {
                differing.note(Pair {
                    key,
                    original,
                    copy: copy?,
                });
            }
        }
        self.conclude(differing).await
    }

    /// Stores or reports the result of a comparison.
    async fn conclude(&mut self, Differing { count, first }: Differing) -> Result<(), CommandError> {
        let revision = self.held.revision;
        if let Some(first) = first {
            self.held.check_unchanged().await?;
            return Err(MigrationError::NotIdentical {
                count,
                first,
                revision,
            }
            .into());
        }
        self.held.progress.verified = Some(revision);
        self.held.save().await
    }

    async fn finish(&mut self, quiet_for: Duration) -> Result<(), CommandError> {
        let quiet_from = self.source.header().await?.revision;
        let quiet_until = Instant::now() + quiet_for;
        self.catch_up(quiet_from).await?;
        let ids = Vec::from_iter(self.source.leases().await?.iter().map(|lease| lease.id));
        let ttls = BTreeMap::from_iter(self.source.granted_ttls(&ids).await?);
        self.verify_changes().await?;

        sleep_until(quiet_until).await;
        self.catch_up(quiet_from).await?;
        self.verify_changes().await?;
        if self.have_users_changed().await? {
            return Err(MigrationError::UsersChanged.into());
        }
        let granted = self.copy_leases(&ttls).await?;
        self.held.check_unchanged().await?;
        self.held.release().await?;
        let revision = self.held.revision;
        eprintln!(
            "kvctl: verified all keys as of revision {revision} of etcd, and created {}",
            counted(granted, "lease")
        );
        eprintln!("kvctl: this cluster accepts writes, and continues after revision {revision}");
        eprintln!("kvctl: later revisions of etcd are not copied: keep all its clients away from it");
        Ok(())
    }

    /// Gives the cluster the leases of its revision, and returns their number. `known` has times to live.
    ///
    /// A lease whose keys have expired must not exist, or its client would renew it and believe that it has them.
    async fn copy_leases(&mut self, known: &BTreeMap<i64, Duration>) -> Result<usize, CommandError> {
        let mut ids = BTreeSet::from_iter(self.source.leases().await?.iter().map(|lease| lease.id));
        let mut ttls = Vec::new();
        for lease in self.held.leases().await? {
            let id = lease.id.0.cast_signed();
            if lease.key_count > 0 {
                ids.insert(id);
            } else if !ids.contains(&id) {
                // An interrupted run has created it.
                ttls.push((id, Duration::from_millis(1)));
            }
        }
        let unknown = Vec::from_iter(ids.iter().copied().filter(|id| !known.contains_key(id)));
        ttls.extend(self.source.granted_ttls(&unknown).await?);
        ttls.extend(ids.iter().filter_map(|id| Some((*id, *known.get(id)?))));
        self.held.set_leases(&ttls).await?;
        Ok(ids.len())
    }

    /// Applies all changes of etcd, and fails if a client has made one after `quiet_from`. Deletes of leased keys are
    /// expected, because the leases of the stopped clients expire.
    async fn catch_up(&mut self, quiet_from: i64) -> Result<(), CommandError> {
        let latest = self.source.header().await?.revision;
        let is_expiry = |event: &&Event| {
            event.kind == EventType::Delete as i32 && event.prev_kv.as_ref().is_some_and(|kv| kv.lease != 0)
        };
        while self.position < latest {
            let events = self.advance(None).await?;
            let mut writes = events.iter().filter(|event| !is_expiry(event)).map(record_of);
            if let Some(written) = writes.find(|kv| kv.mod_revision > quiet_from) {
                return Err(MigrationError::StillWritten(written.key).into());
            }
        }
        Ok(())
    }
}

/// The record after an event; that of a delete has version 0.
fn record_of(event: &Event) -> KeyValue {
    let kv = event.kv.clone().unwrap_or_default();
    match event.kind == EventType::Delete as i32 {
        true => KeyValue { version: 0, ..kv },
        false => kv,
    }
}

/// The keys whose records are not identical in both stores.
#[derive(Default)]
struct Differing {
    count: usize,
    first: Option<Bytes>,
}

impl Differing {
    fn note(&mut self, pair: Pair) {
        if !pair.is_identical() {
            self.count += 1;
            self.first.get_or_insert(pair.key);
        }
    }
}
