//! Leases: the keys attached to a lease exist as long as it is renewed.

use std::time::Duration;

use raftkv_protocol::{Answer, Command, ErrorCode, LeaseId, LeaseQuery, LeaseState, Request};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::moment::Moment;
use crate::request::write;

/// Number of renewals per time to live: two of them can fail before the lease is lost.
const RENEWALS_PER_TTL: u32 = 3;

/// Pause after a failed renewal; shorter for leases with a very short time to live.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Granted lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Id of the lease, to attach keys to it with [`crate::Operation::lease`].
    pub id: LeaseId,
    /// Time to live without renewal.
    pub ttl: Duration,
}

impl Client {
    /// Grants a lease with this time to live, measured in milliseconds of the cluster's log time.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the time to live is zero.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        self.grant(None, ttl).await
    }

    /// Grants a lease with a chosen id, such as that of a lease in another store.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the lease exists (`lease_exists`), or the client may not choose this id.
    pub async fn grant_lease_with_id(&self, id: LeaseId, ttl: Duration) -> Result<Lease, Error> {
        self.grant(Some(id), ttl).await
    }

    async fn grant(&self, id: Option<LeaseId>, ttl: Duration) -> Result<Lease, Error> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        match write(self, &Command::GrantLease { id, ttl_ms }).await? {
            Answer::LeaseGranted { id, ttl_ms } => Ok(Lease {
                id,
                ttl: Duration::from_millis(ttl_ms),
            }),
            other => Err(unexpected("a lease", &other, Applied::Unknown)),
        }
    }

    /// Renews a lease: its time to live starts again. Returns the time to live, or `None`
    /// if the lease no longer exists.
    ///
    /// # Errors
    /// The same as any read. The lease may be renewed in spite of an error.
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<Option<Duration>, Error> {
        Ok(self.renew_leases(&[lease]).await?.pop().flatten())
    }

    /// Renews up to 10,000 leases with one write. Returns the result of [`Client::renew_lease`] for each.
    ///
    /// # Errors
    /// The same as any read. The lease may be renewed in spite of an error.
    pub async fn renew_leases(&self, leases: &[LeaseId]) -> Result<Vec<Option<Duration>>, Error> {
        // A renewal can be repeated like a read. In a session it would have to wait for the disks.
        match self
            .execute_read(&Command::RenewLeases { ids: leases.to_vec() })
            .await?
        {
            Answer::LeasesRenewed(renewed) => Ok(renewed
                .into_iter()
                .map(|ttl_ms| ttl_ms.map(Duration::from_millis))
                .collect()),
            other => Err(unexpected("a renewed lease", &other, Applied::Unknown)),
        }
    }

    /// Revokes a lease, deletes the keys attached to it, and returns their number.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the lease does not exist.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<u64, Error> {
        match write(self, &Command::RevokeLease { id: lease }).await? {
            Answer::LeaseRevoked { deleted, .. } => Ok(deleted),
            other => Err(unexpected("a revoked lease", &other, Applied::Unknown)),
        }
    }

    /// Returns a lease with its remaining time and the keys attached to it, or `None` if it does not exist.
    ///
    /// # Errors
    /// The same as any read.
    pub async fn lease(&self, lease: LeaseId) -> Result<Option<LeaseState>, Error> {
        match self.execute(Request::Lease(LeaseQuery::One(lease))).await? {
            Answer::Lease(state) => Ok(state),
            other => Err(unexpected("a lease", &other, Applied::No)),
        }
    }

    /// Returns the leases whose ids are greater than `after`, in order, as many as fit into one answer. An
    /// empty result means that there are no more.
    ///
    /// # Errors
    /// The same as any read.
    pub async fn leases(&self, after: LeaseId) -> Result<Vec<LeaseState>, Error> {
        match self.execute(Request::Lease(LeaseQuery::After(after))).await? {
            Answer::Leases(leases) => Ok(leases),
            other => Err(unexpected("leases", &other, Applied::No)),
        }
    }

    /// Grants a lease with the time to live `ttl`, and renews it until the returned handle is dropped.
    ///
    /// ```
    /// use std::time::Duration;
    /// use raftkv_client::Client;
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    /// # let client = example.client();
    /// let lease = client.hold_lease(Duration::from_secs(10)).await?;
    /// client.set("service/a", "10.0.0.1:80").lease(lease.id()).await?;
    ///
    /// // The key exists as long as this program renews the lease. If it can not, `lost` returns in time.
    /// tokio::select! {
    ///     () = lease.lost() => println!("the key may be gone"),
    ///     () = std::future::ready(()) => println!("the work is done"),
    /// }
    /// lease.revoke().await?;
    /// assert_eq!(client.get("service/a").await?, None);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Rejected`] if the time to live is zero. No error leaves the outcome unknown: a lease whose id
    /// was lost has no keys, and expires.
    pub async fn hold_lease(&self, ttl: Duration) -> Result<KeepAlive, Error> {
        let give_up_at = Instant::now() + self.time_out();
        loop {
            let begun = Moment::now();
            match self.grant_lease(ttl).await {
                Ok(lease) => return Ok(self.keep_alive_since(lease, begun)),
                Err(error) if error.applied() == Applied::Unknown && Instant::now() < give_up_at => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(Error::OutcomeUnknown { .. }) => {
                    return Err(Error::TimedOut {
                        after: self.time_out(),
                    });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Renews a lease from [`Client::grant_lease`] until the returned handle is dropped.
    /// [`Client::hold_lease`] does both.
    ///
    /// `begun` is a time *before* the lease was granted or last renewed: its time to live runs
    /// from then on, and granting it may take seconds. With a later time,
    /// [`KeepAlive::is_held`] would stay true for too long.
    pub fn keep_alive(&self, lease: Lease, begun: std::time::Instant) -> KeepAlive {
        self.keep_alive_since(lease, Moment::at(begun))
    }

    fn keep_alive_since(&self, lease: Lease, since: Moment) -> KeepAlive {
        let (sender, state) = watch::channel(Held::For {
            ttl: lease.ttl,
            since,
        });
        let task = tokio::spawn(renew(self.clone(), lease, sender));
        KeepAlive {
            client: self.clone(),
            lease,
            state,
            task,
        }
    }
}

/// State of a lease, as far as the client knows.
#[derive(Clone, Copy, Debug)]
enum Held {
    /// The lease exists for at least its time to live since this moment.
    For { ttl: Duration, since: Moment },
    /// The lease no longer exists.
    Ended,
}

impl Held {
    fn is_certain(self) -> bool {
        matches!(self, Held::For { ttl, since } if since.age() < ttl)
    }
}

/// Handle that keeps a lease alive; see [`Client::hold_lease`]. Dropping it stops the renewals
/// but does not revoke the lease.
///
/// The renewals are a task of the runtime in which the handle was created, and pause
/// while that runtime does not run.
#[derive(Debug)]
pub struct KeepAlive {
    client: Client,
    lease: Lease,
    state: watch::Receiver<Held>,
    task: JoinHandle<()>,
}

impl KeepAlive {
    /// Returns the id of the lease, for [`crate::Set::lease`] and [`crate::Operation::lease`].
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.lease.id
    }

    pub(crate) fn lease(&self) -> Lease {
        self.lease
    }

    /// Revokes the lease, deletes the keys attached to it, and returns their number, or 0
    /// if the lease had already ended.
    ///
    /// # Errors
    /// The same as any write. The lease is no longer renewed, so it expires in any case.
    pub async fn revoke(self) -> Result<u64, Error> {
        self.task.abort();
        match self.client.revoke_lease(self.lease.id).await {
            Err(Error::Rejected(failure)) if failure.code == ErrorCode::LeaseNotFound => Ok(0),
            outcome => outcome,
        }
    }

    /// Reports whether the lease is known to exist at this moment. Its time is measured by this
    /// machine's clock, from the time at which the last renewal was requested. The result is therefore
    /// false before the lease expires in the cluster, unless this clock runs slower than the cluster's
    /// by more than the round-trip time. The time during which the machine was suspended counts too.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.state.borrow().is_certain()
    }

    /// Waits until the lease is no longer known to exist, because it has ended
    /// or could not be renewed in time.
    pub async fn lost(&self) {
        self.ending_within(Duration::ZERO).await;
    }

    /// Waits until the lease may end within `margin`, because it has ended or could not be renewed for a
    /// while. This leaves time to stop the work that the lease protects. With a margin above two thirds of
    /// the time to live, this happens in normal operation.
    pub async fn ending_within(&self, margin: Duration) {
        let mut state = self.state.clone();
        loop {
            let held = *state.borrow_and_update();
            let Held::For { ttl, since } = held else { return };
            let age = ttl.saturating_sub(margin);
            tokio::select! {
                // A renewal that arrives at the same moment counts.
                biased;
                changed = state.changed() => {
                    if changed.is_err() {
                        since.reach(age).await;
                        return;
                    }
                }
                () = since.reach(age) => return,
            }
        }
    }

    /// Waits until the lease is known to have ended. Unlike [`KeepAlive::lost`], it keeps waiting while the
    /// cluster can not be reached: a client that only waits in a queue protects nothing yet, so it has no
    /// reason to give up.
    pub(crate) async fn ended(&self) {
        let mut state = self.state.clone();
        let is_known = state.wait_for(|held| matches!(held, Held::Ended)).await.is_ok();
        if !is_known {
            // The lease is no longer renewed, so its end can not be known.
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn renew(client: Client, lease: Lease, state: watch::Sender<Held>) {
    let pause = lease.ttl / RENEWALS_PER_TTL;
    // The first attempt of a renewal gets three fifths of this time, so a silent node is avoided after one
    // pause. A renewal that is cancelled from outside would not count as a failure of its node.
    let client = client.with_timeout(client.time_out().min(pause * 5 / 3));
    let (mut since, mut wait) = (Moment::now(), pause);
    let mut is_overdue = false;
    loop {
        since.reach(wait).await;
        let asked = Moment::now();
        (since, wait) = match client.renew_lease(lease.id).await {
            Ok(Some(ttl)) => {
                state.send_replace(Held::For { ttl, since: asked });
                is_overdue = false;
                (asked, pause)
            }
            Ok(None) => {
                state.send_replace(Held::Ended);
                tracing::warn!(lease = %lease.id, "the lease is lost: it has expired or was revoked");
                return;
            }
            // The renewal may have been applied or not. It is repeated while there is time; after that the
            // holder knows that the lease may be lost.
            Err(error) => {
                if !is_overdue && !state.borrow().is_certain() {
                    is_overdue = true;
                    tracing::warn!(lease = %lease.id, %error, "the lease may be lost: no renewal has succeeded in time");
                }
                (Moment::now(), RETRY_PAUSE.min(pause))
            }
        };
    }
}
