//! Keeps a client within the cluster of its configured endpoints.
//!
//! A client also uses the addresses that it learns from the member list, and such an address can belong to another cluster
//! by now. Suppose a machine of a test cluster is wiped and added to production, while the test cluster still lists it. When
//! the test cluster loses its leader, its clients try that address, and their deletes would reach production. So the
//! handshake with a learnt address names the expected cluster, and a node of another one refuses it.

use std::sync::{Arc, Mutex, PoisonError};

use raftkv_protocol::ClusterId;

/// The cluster that a configured endpoint has shown last. It changes after a recovery or a restore.
#[derive(Clone, Debug, Default)]
pub(crate) struct Home {
    cluster: Arc<Mutex<Option<ClusterId>>>,
    is_learnt: bool,
}

impl Home {
    /// The same cluster, for the connections to addresses that the user has not named.
    pub(crate) fn of_learnt_addresses(&self) -> Home {
        Home {
            cluster: Arc::clone(&self.cluster),
            is_learnt: true,
        }
    }

    /// The cluster that a new connection must reach; `None`: any.
    pub(crate) fn expected(&self) -> Option<ClusterId> {
        let cluster = *self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
        cluster.filter(|_| self.is_learnt)
    }

    /// Notes the cluster that a new connection has reached; `None`: its node has none yet.
    pub(crate) fn note(&self, cluster: Option<ClusterId>) {
        if !self.is_learnt && cluster.is_some() {
            *self.cluster.lock().unwrap_or_else(PoisonError::into_inner) = cluster;
        }
    }
}
