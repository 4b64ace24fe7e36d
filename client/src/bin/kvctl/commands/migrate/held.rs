//! The destination of a replay. While it is on hold, its revision is that of etcd up to which it has all changes.

use std::time::Duration;

use raftkv_client::{Client, Error, ErrorCode, LeaseId, LeaseState, Revision, TxnResult};
use raftkv_protocol::{Hold, MAX_TTL_MS, Replay, ReplayedChange};
use serde::{Deserialize, Serialize};

use super::MigrationError;
use super::login::Login;
use super::users::EtcdUsers;
use crate::outcome::{CommandError, counted};

/// Size of the changes in one command. The cluster applies them without a pause.
const STEP_BYTES: usize = 1 << 20;

/// Number of leases in one command.
const LEASES_AT_ONCE: usize = 10_000;

/// Time to live of a lease whose own one was not copied yet.
const ABANDONED_TTL: Duration = Duration::from_secs(60);

/// The state that a later run needs. The cluster stores it with the hold, as JSON.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Progress {
    pub(super) etcd_cluster: u64,
    /// True if the users and roles of this cluster are those of etcd.
    pub(super) copies_users: bool,
    /// The users in the last snapshot; `None`: none was read yet.
    pub(super) users: Option<EtcdUsers>,
    /// The last compaction in that snapshot.
    pub(super) compacted: Revision,
    /// The last revision at which both stores were found identical.
    pub(super) verified: Option<i64>,
    /// Number of keys at the last comparison of all keys.
    pub(super) keys: u64,
}

impl Progress {
    /// Returns whether the users of a snapshot decide about the clients of this cluster.
    pub(super) fn enables(&self, users: EtcdUsers) -> bool {
        self.copies_users && users.are_enabled
    }
}

/// State of a cluster before a run.
pub(super) enum Found {
    Held(Held),
    /// It was never written, or an earlier run has ended before its first step.
    Empty(Client),
    /// It cannot replay, for this reason.
    Unfit(String),
}

pub(super) struct Held {
    pub(super) client: Client,
    pub(super) revision: i64,
    pub(super) progress: Progress,
}

impl Held {
    pub(super) async fn find(login: &Login) -> Result<Found, CommandError> {
        let client = login.patient_client().await?;
        let state = match client.replay(Replay::ReadNote).await {
            Ok(state) => state,
            Err(Error::Rejected(failure)) => return Ok(Found::Unfit(failure.message)),
            Err(error) => return Err(error.into()),
        };
        if let Some(note) = state.read(0).first() {
            // Without a valid note, the source is no cluster of etcd.
            let progress: Progress = serde_json::from_slice(&note.record.value).unwrap_or_default();
            if progress.etcd_cluster != 0 || state.revision > Revision(1) {
                let revision = state.revision.0.cast_signed();
                return Ok(Found::Held(Held {
                    client,
                    revision,
                    progress,
                }));
            }
        }
        Ok(
            match state.revision == Revision(1) && client.leases(LeaseId(0)).await?.is_empty() {
                true => Found::Empty(client),
                false => {
                    Found::Unfit("only a cluster without keys, leases and history can take them".to_owned())
                }
            },
        )
    }

    /// Puts an empty cluster on hold.
    pub(super) async fn begin(client: Client, progress: Progress) -> Result<Held, CommandError> {
        let revision = match client.replay(Replay::Hold(Hold::Replay)).await {
            Ok(TxnResult { revision, .. }) => revision.0.cast_signed(),
            Err(Error::Rejected(failure)) => return Err(MigrationError::NewRevisions(failure.message).into()),
            Err(error) => return Err(error.into()),
        };
        if revision > 1 {
            return Err(MigrationError::OtherRun.into());
        }
        let held = Held {
            client,
            revision,
            progress,
        };
        held.save().await?;
        Ok(held)
    }

    async fn step(&self, step: Replay<'_>) -> Result<TxnResult, CommandError> {
        match self.client.replay(step).await {
            Err(Error::ConditionFailed { .. }) => Err(MigrationError::OtherRun.into()),
            Err(error) if error.code() == Some(ErrorCode::BadRequest) => {
                self.check_unchanged().await?;
                Err(error.into())
            }
            outcome => Ok(outcome?),
        }
    }

    /// Fails if another run has continued or ended the replay.
    pub(super) async fn check_unchanged(&self) -> Result<(), CommandError> {
        let state = self.client.replay(Replay::ReadNote).await?;
        match state.revision.0.cast_signed() == self.revision && !state.read(0).is_empty() {
            true => Ok(()),
            false => Err(MigrationError::OtherRun.into()),
        }
    }

    pub(super) async fn save(&self) -> Result<(), CommandError> {
        let note = serde_json::to_vec(&self.progress).expect("plain data always encodes");
        self.step(Replay::Note(&note)).await.map(drop)
    }

    /// Applies whole revisions up to `through`, except those that the cluster has.
    pub(super) async fn apply(
        &mut self,
        changes: &[ReplayedChange<'_>],
        through: Revision,
    ) -> Result<(), CommandError> {
        let after = Revision(self.revision.cast_unsigned());
        let changes = &changes[changes.partition_point(|change| change.revision <= after)..];
        for step in Replay::steps((after, through), changes, STEP_BYTES) {
            self.revision = self.step(step).await?.revision.0.cast_signed();
        }
        Ok(())
    }

    /// Discards the history that the last snapshot had only in part.
    pub(super) async fn compact(&self) -> Result<(), CommandError> {
        if self.progress.compacted == Revision(0) {
            return Ok(());
        }
        match self.client.replay_compaction(self.progress.compacted).await {
            Err(error) if error.code() != Some(ErrorCode::Compacted) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// All leases, including those that only a change has named.
    pub(super) async fn leases(&self) -> Result<Vec<LeaseState>, CommandError> {
        let mut leases: Vec<LeaseState> = Vec::new();
        loop {
            let page = self
                .client
                .leases(leases.last().map_or(LeaseId(0), |last| last.id))
                .await?;
            if page.is_empty() {
                return Ok(leases);
            }
            leases.extend(page);
        }
    }

    pub(super) async fn set_leases(&self, ttls: &[(i64, Duration)]) -> Result<(), CommandError> {
        let lease = |(id, ttl): &(i64, Duration)| (LeaseId(id.cast_unsigned()), ttl.as_millis() as u64);
        for ttls in ttls.chunks(LEASES_AT_ONCE) {
            self.step(Replay::Leases(ttls.iter().map(lease).collect()))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn release(&self) -> Result<(), CommandError> {
        self.step(Replay::Release(Hold::Replay)).await.map(drop)
    }

    /// Ends the hold without etcd.
    pub(super) async fn abandon(self) -> Result<(), CommandError> {
        let leases = self.leases().await?;
        let unknown = leases.iter().filter(|lease| lease.ttl_ms == MAX_TTL_MS);
        let ttls = Vec::from_iter(unknown.map(|lease| (lease.id.0.cast_signed(), ABANDONED_TTL)));
        self.set_leases(&ttls).await?;
        self.release().await?;
        eprintln!(
            "kvctl: this cluster accepts writes again, after revision {} of etcd; {} got a time to live of {ABANDONED_TTL:?}",
            self.revision,
            counted(ttls.len(), "lease")
        );
        if self.progress.verified.is_none() {
            eprintln!("kvctl: warning: the copy was not verified, and can lack keys");
        }
        Ok(())
    }
}
