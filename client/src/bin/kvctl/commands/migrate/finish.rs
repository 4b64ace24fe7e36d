//! The end of a migration: verifies the copy, creates the leases, and checks that etcd is no longer written.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{KeySpan, LeaseId};
use raftkv_etcd::messages::KeyValue;
use tokio::time::{Instant, sleep_until};

use super::comparison::Comparison;
use super::leases::Leases;
use super::{Migration, MigrationError};
use crate::outcome::{CommandError, counted};
use crate::output::progress;

/// The records of etcd that have a lease, by key.
type Leased = BTreeMap<Bytes, KeyValue>;

impl Migration {
    pub(super) async fn finish(&mut self, copied: i64, quiet_for: Duration) -> Result<(), CommandError> {
        let latest = self.source.header().await?.revision;
        let verified = self.follow(copied, latest, |_, _| {}).await?;
        let quiet_until = Instant::now() + quiet_for;
        let (keys, mut leased) = self.verify(verified).await?;
        let ids = self.lease_ids(&leased).await?;
        let mut ttls = self.source.granted_ttls(&ids).await?;
        sleep_until(quiet_until).await;
        let revision = self.check_quiet(verified, &mut leased).await?;
        // The client of an expired lease must not be able to renew it here.
        let ids = self.lease_ids(&leased).await?;
        ttls.retain(|(id, _)| ids.binary_search(id).is_ok());

        let leases = Leases::new(self.destination.client.clone());
        let work = async {
            let shown = progress::activity("creating leases");
            leases.grant(&ttls).await?;
            self.attach(&leased).await?;
            drop(shown);
            self.check_quiet(revision, &mut leased).await
        };
        let revision = leases.keep_alive_during(work).await?;
        let own = self.destination.close().await?;

        eprintln!(
            "kvctl: verified {} as of revision {verified} of etcd, and created {}",
            counted(keys, "key"),
            counted(ttls.len(), "lease")
        );
        eprintln!("kvctl: this cluster is at revision {own}, and the revisions of etcd count as compacted");
        eprintln!(
            "kvctl: writes to etcd after its revision {revision} are not copied: keep its clients away from it"
        );
        Ok(())
    }

    /// Compares all keys. Returns their number, and the records with a lease.
    async fn verify(&mut self, revision: i64) -> Result<(u64, Leased), CommandError> {
        let copies = (&self.destination.client, &self.destination.span);
        let mut comparison = Comparison::begin(&mut self.source, copies, revision).await?;
        let (mut leased, mut count, mut first) = (Leased::new(), 0, None);
        while let Some(pair) = comparison.next().await? {
            if !pair.is_equal() {
                count += 1;
                first.get_or_insert(pair.key);
            } else if let Some(kv) = pair.original.filter(|kv| kv.lease != 0) {
                // A slice would keep its whole page in memory.
                let (key, value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
                leased.insert(key.clone(), KeyValue { key, value, ..kv });
            }
        }
        match first {
            Some(first) => Err(MigrationError::Differs { count, first }.into()),
            None => Ok((comparison.keys, leased)),
        }
    }

    /// Returns the ids of the leases to create, ascending.
    async fn lease_ids(&mut self, leased: &Leased) -> Result<Vec<i64>, CommandError> {
        let mut ids = Vec::from_iter(leased.values().map(|kv| kv.lease));
        if self.destination.span == KeySpan::all() {
            ids.extend(self.source.leases().await?.iter().map(|lease| lease.id));
        }
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }

    /// Copies the changes after `revision`, and fails if there are any. Only deletes of leased keys are
    /// expected, because the leases of the stopped clients expire. Returns the revision that was reached.
    async fn check_quiet(&mut self, revision: i64, leased: &mut Leased) -> Result<i64, CommandError> {
        let latest = self.source.header().await?.revision;
        let mut written = None;
        let note = |key: &Bytes, is_put| {
            if is_put || leased.remove(key).is_none() {
                written = Some(key.clone());
            }
        };
        let reached = self.follow(revision, latest, note).await?;
        written.map_or(Ok(reached), |key| Err(MigrationError::StillWritten(key).into()))
    }

    /// Creates the leased keys again, in the order in which etcd has created them. That order decides who
    /// holds a lock or leads an election.
    async fn attach(&mut self, leased: &Leased) -> Result<(), CommandError> {
        // From now on keys can vanish here without a change in etcd.
        self.destination.require_new_copy().await?;
        for key in leased.keys() {
            self.destination.add(key.clone(), None).await?;
        }
        self.destination.flush().await?;
        let mut records = Vec::from_iter(leased.values());
        records.sort_by_key(|kv| kv.create_revision);
        for kv in records {
            self.destination
                .add_leased(kv, LeaseId(kv.lease.cast_unsigned()))
                .await?;
        }
        self.destination.flush().await
    }
}
