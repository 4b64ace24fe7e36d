//! Creates the leases of etcd in this cluster, and renews them until the migration ends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use raftkv_client::{Client, Error, ErrorCode, LeaseId};
use raftkv_protocol::MAX_TXN_KEYS;
use tokio::task::JoinSet;

use super::MigrationError;
use crate::outcome::Trouble;

/// Number of leases that are read or created at the same time.
pub(super) const CONCURRENT_LEASES: usize = 250;

/// A quarter of the shortest time to live.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Leases {
    client: Client,
    /// The leases created so far, by their id in etcd.
    created: RefCell<BTreeMap<i64, LeaseId>>,
}

impl Leases {
    pub(super) fn new(client: Client) -> Leases {
        Leases {
            client,
            created: RefCell::default(),
        }
    }

    pub(super) async fn grant(&self, ttls: &[(i64, Duration)]) -> Result<(), Error> {
        for ttls in ttls.chunks(CONCURRENT_LEASES) {
            let grants = ttls.iter().map(|&(original, ttl)| {
                let client = self.client.clone();
                async move { (original, grant(&client, original, ttl).await) }
            });
            for (original, id) in JoinSet::from_iter(grants).join_all().await {
                self.created.borrow_mut().insert(original, id?);
            }
        }
        Ok(())
    }

    /// The lease that was created for this lease of etcd.
    pub(super) fn id_of(&self, original: i64) -> LeaseId {
        self.created.borrow()[&original]
    }

    /// Number of leases whose id has changed.
    pub(super) fn renamed(&self) -> usize {
        let created = self.created.borrow();
        created
            .iter()
            .filter(|(original, id)| original.cast_unsigned() != id.0)
            .count()
    }

    /// Renews the leases while `work` runs, and once more at its end.
    pub(super) async fn keep_alive_during<T>(
        &self,
        work: impl Future<Output = Result<T, Trouble>>,
    ) -> Result<T, Trouble> {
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

    async fn renew(&self) -> Result<(), Trouble> {
        let ids = Vec::from_iter(self.created.borrow().values().copied());
        for ids in ids.chunks(MAX_TXN_KEYS) {
            if self.client.renew_leases(ids).await?.contains(&None) {
                return Err(MigrationError::LeaseEnded.into());
            }
        }
        Ok(())
    }
}

/// Creates one lease. If clients cannot choose its id, the cluster chooses an unused one.
async fn grant(client: &Client, original: i64, ttl: Duration) -> Result<LeaseId, Error> {
    let id = LeaseId(original.cast_unsigned());
    if id >= LeaseId::FIRST_OF_SERVER {
        return Ok(client.grant_lease(ttl).await?.id);
    }
    match client.grant_lease_with_id(id, ttl).await {
        // It comes from an interrupted run, or from the migration of another prefix.
        Err(error) if error.code() == Some(ErrorCode::LeaseExists) => {
            client.renew_lease(id).await.map(|_| id)
        }
        granted => granted.map(|_| id),
    }
}
