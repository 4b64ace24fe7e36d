//! Replaces a key of login tokens that backups may have, as soon as the cluster serves.
//!
//! The state machine has no random numbers, so each node that finds such a key proposes a new one. The first counts.

use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{AdminCommand, CheckedCommand, ClusterVersion, Guard, Request};
use raftkv_store::Store;
use tokio::sync::watch;
use tokio::time::timeout;

use super::manage::signing_key;
use super::{NodeAccess, Users};

/// Time after which a node repeats its proposal, and a login goes on without the new key.
const PATIENCE: Duration = Duration::from_secs(2);

/// Tells whether the applied state needs a new key.
#[derive(Debug, Default)]
pub(super) struct KeyRenewal(watch::Sender<bool>);

impl KeyRenewal {
    pub(super) fn publish(&self, store: &Store) {
        let is_due =
            store.auth().has_exposed_key() && store.cluster_version() >= ClusterVersion::LOWEST_SERVING;
        if is_due != *self.0.borrow() {
            self.0.send_replace(is_due);
        }
    }

    /// Waits a short time for a key that is due, so that a new token does not end at once.
    pub(super) async fn settled(&self) {
        if *self.0.borrow() {
            let _ = timeout(PATIENCE, self.0.subscribe().wait_for(|is_due| !is_due)).await;
        }
    }
}

/// Proposes a key whenever one is due.
pub(crate) async fn renew_login_key(users: Arc<Users>, node: impl NodeAccess) {
    let mut due = users.key_renewal.0.subscribe();
    while due.wait_for(|is_due| *is_due).await.is_ok() {
        if let Ok(key) = signing_key() {
            let mut command = CheckedCommand::auth(AdminCommand::RenewKey(key));
            command.set_guard(&Guard::Node);
            // The applied state shows the outcome.
            let _ = node.call(Request::Write(command).into()).await;
        }
        users.key_renewal.settled().await;
    }
}
