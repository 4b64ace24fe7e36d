//! The users of a migration, and the protection of its keys. Only a snapshot has the hashes of the passwords.
//!
//! No key that etcd protects arrives in an open cluster. If etcd's users are copied, they are enabled before the first
//! key, and the migration continues as one of them. Otherwise the cluster needs rules of its own.

use raftkv_client::{AuthImport, Client, KeySpan, RuleSource};
use serde::{Deserialize, Serialize};

use super::MigrationError;
use super::source::Source;
use crate::outcome::{CommandError, counted};

/// The state of authentication in a snapshot.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct EtcdUsers {
    pub(super) are_enabled: bool,
    /// The answer to `AuthStatus` before the snapshot. It differs after each change of users or roles.
    pub(super) status: Option<(bool, u64)>,
}

/// Returns whether the cluster has neither users, roles nor an access file, which those of etcd would displace.
pub(super) async fn can_be_copied(client: &Client) -> Result<bool, CommandError> {
    let auth = client.auth();
    Ok(auth.status().await?.rules == RuleSource::None
        && auth.users().await?.is_empty()
        && auth.roles().await?.is_empty())
}

/// Makes the users and roles of the cluster equal to those of etcd.
pub(super) async fn copy(client: &Client, wanted: AuthImport) -> Result<(), CommandError> {
    let auth = client.auth();
    for user in auth.users().await? {
        let Some(kept) = wanted.users.iter().find(|kept| kept.name == user.name) else {
            auth.delete_user(&user.name).await?;
            continue;
        };
        for role in user.roles.iter().filter(|role| !kept.roles.contains(role)) {
            auth.revoke_role(&user.name, role).await?;
        }
    }
    for role in auth.roles().await? {
        if wanted.roles.iter().all(|kept| kept.name != role.name) {
            auth.delete_role(&role.name).await?;
        }
    }
    let (users, roles) = (wanted.users.len(), wanted.roles.len());
    if users + roles > 0 {
        auth.import(wanted).await?;
        eprintln!(
            "kvctl: copied {} and {}",
            counted(users, "user"),
            counted(roles, "role")
        );
    }
    Ok(())
}

/// Enables the copied users, unless an earlier run has done so.
pub(super) async fn enable(client: &Client) -> Result<(), CommandError> {
    if client.auth().status().await?.rules != RuleSource::Users {
        client.auth().enable().await?;
        eprintln!("kvctl: authentication is enabled, with the users of etcd");
    }
    Ok(())
}

/// Refuses a cluster that would serve protected keys of this range to any client.
pub(super) async fn require_protection(
    source: &Source,
    client: &Client,
    span: &KeySpan,
) -> Result<(), CommandError> {
    if !source.needs_protection() {
        return Ok(());
    }
    let status = client.auth().status().await?;
    let overlaps = |public: KeySpan| public.contains(&span.from) || span.contains(&public.from);
    match status.rules {
        RuleSource::None => Err(MigrationError::Open.into()),
        RuleSource::Users if status.public.iter().any(|public| overlaps(public.span())) => {
            Err(MigrationError::Public.into())
        }
        _ => Ok(()),
    }
}
