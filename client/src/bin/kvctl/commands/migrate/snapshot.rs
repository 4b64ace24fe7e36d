//! A snapshot of etcd: the start of a replay, and its way past changes that etcd has compacted.

use std::collections::HashSet;
use std::fs::File;
use std::io;

use bytes::Bytes;
use raftkv_client::{KeySpan, Revision, Shape};
use raftkv_etcd_data::Database;
use raftkv_protocol::ReplayedChange;

use super::MigrationError;
use super::held::Held;
use super::sizes::Sizes;
use super::source::Source;
use super::users::{self, EtcdUsers};
use crate::outcome::CommandError;
use crate::output::escape::escaped;
use crate::output::progress;

/// A snapshot whose changes the destination accepts.
pub(super) struct Snapshot {
    database: Database<File>,
    pub(super) users: EtcdUsers,
    changes: u64,
}

fn unreadable(error: impl std::fmt::Display) -> MigrationError {
    MigrationError::NewRevisions(format!("the snapshot of etcd cannot be used: {error}"))
}

impl Snapshot {
    /// Downloads a snapshot, and checks the sizes of its changes after the revision `after`.
    pub(super) async fn take(
        source: &mut Source,
        sizes: &Sizes,
        after: i64,
    ) -> Result<Snapshot, CommandError> {
        let status = source.auth_status().await?;
        let file = source.snapshot().await?;
        let shown = progress::activity("checking the snapshot");
        let mut database = Database::open(file).map_err(unreadable)?;
        let are_enabled = database.enabled_auth().map_err(unreadable)?.is_some();
        let (mut changes, mut are_usual, mut oversized) = (0, true, None);
        each_change(&mut database, |change| {
            let value = change.record.map_or(&[][..], |record| record.value);
            changes += 1;
            if change.revision.0.cast_signed() > after && !sizes.is_usual(change.key, value) {
                are_usual = false;
                if !sizes.admits(change.key, value) {
                    oversized = Some((Bytes::copy_from_slice(change.key), change.revision));
                }
            }
        })
        .map_err(unreadable)?;
        drop(shown);
        if !are_usual {
            let latest = source.header().await?.revision;
            sizes.check_all(source, &KeySpan::all(), latest).await?;
        }
        if let Some((key, revision)) = oversized {
            let reason = format!(
                "\"{}\" at revision {revision} in the history of etcd is too large for this cluster; compact etcd at \
                 a later revision",
                escaped(&key[..key.len().min(100)])
            );
            return Err(MigrationError::NewRevisions(reason).into());
        }
        let users = EtcdUsers { are_enabled, status };
        Ok(Snapshot {
            database,
            users,
            changes,
        })
    }

    /// Copies the users, unless the cluster has its own.
    pub(super) async fn copy_users(&mut self, held: &Held) -> Result<(), CommandError> {
        if held.progress.copies_users {
            users::copy(&held.client, self.database.users().map_err(unreadable)?).await?;
        }
        Ok(())
    }

    /// Copies the changes that the cluster lacks. The users must have been copied.
    pub(super) async fn load(mut self, held: &mut Held) -> Result<(), CommandError> {
        held.progress.users = Some(self.users);
        held.progress.compacted = self.database.compacted().map_err(unreadable)?;
        if held.revision < held.progress.compacted.0.cast_signed() {
            // The copy is incomplete until it has reached the compaction.
            held.progress.verified = None;
        }
        held.save().await?;

        let next = Revision(held.revision.cast_unsigned() + 1);
        let mut vanished = self.vanished_keys(held).await?;
        let shown = progress::keys(Some(self.changes));
        let mut batches = self.database.changes().map_err(unreadable)?;
        while let Some(batch) = batches.next_batch().map_err(unreadable)? {
            shown.inc(batch.changes().count() as u64);
            if batch.through() < next {
                continue;
            }
            // The revisions of these deletes are unknown, but they are compacted.
            let vanished = std::mem::take(&mut vanished);
            let deletes = vanished.iter().map(|key| ReplayedChange {
                key,
                revision: next,
                record: None,
            });
            let changes =
                Vec::from_iter(deletes.chain(batch.changes().filter(|change| change.revision >= next)));
            held.apply(&changes, batch.through()).await?;
        }
        drop(shown);
        eprintln!(
            "kvctl: copied a snapshot of etcd, up to revision {}",
            held.revision
        );
        Ok(())
    }

    /// The keys of the cluster that etcd has deleted in revisions that it has compacted since.
    async fn vanished_keys(&mut self, held: &Held) -> Result<Vec<Bytes>, CommandError> {
        let compacted = held.progress.compacted;
        if held.revision == 1 || held.revision >= compacted.0.cast_signed() {
            return Ok(Vec::new());
        }
        let mut known = HashSet::<Box<[u8]>>::new();
        each_change(&mut self.database, |change| {
            known.extend((change.revision <= compacted).then(|| change.key.into()));
        })
        .map_err(unreadable)?;
        let mut vanished = Vec::new();
        let mut records = held.client.range(KeySpan::all()).shape(Shape::KeysOnly).stream();
        while let Some(kv) = records.next().await.transpose()? {
            // A slice would keep its whole page in memory.
            vanished.extend((!known.contains(&kv.key[..])).then(|| Bytes::copy_from_slice(&kv.key)));
        }
        Ok(vanished)
    }
}

fn each_change(database: &mut Database<File>, mut visit: impl FnMut(ReplayedChange<'_>)) -> io::Result<()> {
    let mut batches = database.changes()?;
    while let Some(batch) = batches.next_batch()? {
        batch.changes().for_each(&mut visit);
    }
    Ok(())
}
