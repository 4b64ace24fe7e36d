//! Creates the leases of etcd in this cluster, and renews them until the migration ends.

use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use raftkv_client::{Client, ErrorCode, LeaseId};
use raftkv_protocol::MAX_TXN_KEYS;

use super::MigrationError;
use crate::outcome::CommandError;

/// Number of leases that are read or created at the same time.
pub(super) const CONCURRENT_LEASES: usize = 250;

/// A quarter of the shortest time to live.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Leases {
    client: Client,
    /// The leases created so far.
    created: RefCell<Vec<LeaseId>>,
}

impl Leases {
    pub(super) fn new(client: Client) -> Leases {
        Leases {
            client,
            created: RefCell::default(),
        }
    }

    pub(super) async fn grant(&self, ttls: &[(i64, Duration)]) -> Result<(), CommandError> {
        for ttls in ttls.chunks(CONCURRENT_LEASES) {
            let grants = ttls
                .iter()
                .map(|&(id, ttl)| grant(self.client.clone(), LeaseId(id.cast_unsigned()), ttl));
            for id in join_all(grants).await {
                self.created.borrow_mut().push(id?);
            }
        }
        Ok(())
    }

    /// Renews the leases while `work` runs, and once more at its end.
    pub(super) async fn keep_alive_during<T>(
        &self,
        work: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        let mut work = pin!(work);
        loop {
            let renewal = async {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                self.renew().await
            };
            tokio::select! {
                renewed = renewal => renewed?,
                done = &mut work => {
                    let done = done?;
                    return self.renew().await.map(|()| done);
                }
            }
        }
    }

    async fn renew(&self) -> Result<(), CommandError> {
        let ids = self.created.borrow().clone();
        for ids in ids.chunks(MAX_TXN_KEYS) {
            if self.client.renew_leases(ids).await?.contains(&None) {
                return Err(MigrationError::LeaseEnded.into());
            }
        }
        Ok(())
    }
}

/// Creates one lease. It can exist already, after an interrupted run or the migration of another prefix.
async fn grant(client: Client, id: LeaseId, ttl: Duration) -> Result<LeaseId, CommandError> {
    match client.grant_lease_with_id(id, ttl).await {
        Ok(_) => Ok(id),
        Err(error) if error.code() == Some(ErrorCode::LeaseExists) => match client.renew_lease(id).await? {
            Some(found) if found == ttl => Ok(id),
            Some(_) => Err(MigrationError::OtherLease(id).into()),
            None => Err(MigrationError::LeaseEnded.into()),
        },
        Err(error) => Err(error.into()),
    }
}
