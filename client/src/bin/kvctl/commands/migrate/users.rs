//! Users and roles during a replay. Only a snapshot has the hashes of the passwords.

use raftkv_client::{AuthImport, Client, RuleSource};
use serde::{Deserialize, Serialize};

use super::held::Progress;
use crate::outcome::{Trouble, counted};

/// The state of authentication in a snapshot.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct EtcdUsers {
    pub(super) are_enabled: bool,
    /// The answer to `AuthStatus` before the snapshot. It differs after each change of users or roles.
    pub(super) status: Option<(bool, u64)>,
}

/// Returns whether the cluster has neither users, roles nor an access file, which those of etcd would displace.
pub(super) async fn can_be_copied(client: &Client) -> Result<bool, Trouble> {
    let auth = client.auth();
    Ok(auth.status().await?.rules == RuleSource::None
        && auth.users().await?.is_empty()
        && auth.roles().await?.is_empty())
}

/// Makes the users and roles of the cluster equal to those of etcd.
pub(super) async fn copy(client: &Client, wanted: AuthImport) -> Result<(), Trouble> {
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

/// The way in which etcd checks its clients.
#[derive(Clone, Copy)]
pub(super) enum Protection {
    /// By users, which are enabled here at the end.
    CopiedUsers,
    /// By users, which are not copied.
    OtherUsers,
    Certificates,
}

/// Warns if the keys can have less protection than in etcd.
pub(super) async fn warn(client: &Client, protection: Protection) -> Result<(), Trouble> {
    let is_open = client.auth().status().await?.rules == RuleSource::None;
    let warning = match (protection, is_open) {
        (Protection::CopiedUsers, true) => {
            "this cluster serves the keys WITHOUT authentication until --finish; to protect them earlier, run \
             `kvctl auth enable`, and continue as a user with the role root"
        }
        (Protection::OtherUsers, true) => {
            "this cluster has users or roles of its own, so those of etcd are not copied, and it serves the keys \
             WITHOUT authentication; run `kvctl auth enable`"
        }
        (Protection::OtherUsers, false) => {
            "this cluster has rules of its own, so the users and roles of etcd are not copied: check that each \
             client can log in here"
        }
        (Protection::Certificates, true) => {
            "this cluster serves the keys WITHOUT authentication, unless it requires client certificates"
        }
        _ => return Ok(()),
    };
    eprintln!("kvctl: warning: {warning}");
    Ok(())
}

/// Enables authentication if etcd has it. `kvctl` may have no rights afterwards.
pub(super) async fn enable(client: &Client, progress: &Progress) -> Result<(), Trouble> {
    if progress.copies_users && progress.users.is_some_and(|users| users.are_enabled) {
        client.auth().enable().await.inspect_err(|_| {
            eprintln!(
                "kvctl: the keys are migrated, but authentication is NOT enabled: run `kvctl auth enable`"
            );
        })?;
        eprintln!("kvctl: authentication is enabled, with the users of etcd");
    }
    Ok(())
}
