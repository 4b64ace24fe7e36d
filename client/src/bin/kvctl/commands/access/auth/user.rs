//! `kvctl user`

use clap::{Args, Subcommand};
use raftkv_client::{Auth, AuthError, AuthFailure, UserInfo};
use raftkv_protocol::{BACKUP_ROLE, ROOT};
use serde_json::json;

use super::format::{changed, listing, name, names};
use super::passwd::Passwd;
use super::{Change, Lockout};
use crate::connection::Options;
use crate::connection::password::NewPassword;
use crate::outcome::{CommandError, Outcome};
use crate::output::Format;

/// List, add or change the users of the cluster
///
/// Users have the permissions of their roles, once `kvctl auth enable` has run.
///
/// Example: kvctl user add alice --role app
#[derive(Args, Debug)]
pub(crate) struct UserArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print all users with their roles
    List,
    /// Print one user
    Get {
        /// Name of the user
        name: String,
    },
    /// Add a user
    Add {
        /// Name of the user; also the common name of the user's certificates
        name: String,
        /// Role to grant; can be repeated. The role root permits everything, and raftkv:backup only backups
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Succeed without a change if the user exists. The user keeps the password and the roles
        #[arg(long)]
        if_absent: bool,
        #[command(flatten)]
        password: NewPassword,
    },
    Passwd(Passwd),
    /// Delete a user and the user's tokens
    Delete {
        /// Name of the user
        name: String,
        #[command(flatten)]
        lockout: Lockout,
    },
    /// Give a role to a user
    #[command(alias = "grant-role")]
    Grant {
        /// Name of the user
        name: String,
        /// Name of the role. The role root permits everything, and raftkv:backup only backups
        role: String,
    },
    /// Take a role from a user
    #[command(alias = "revoke-role")]
    Revoke {
        /// Name of the user
        name: String,
        /// Name of the role
        role: String,
        #[command(flatten)]
        lockout: Lockout,
    },
}

impl UserArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = options.client()?.auth();
        let revision = match &self.action {
            Action::List => return print(options.output, &auth.users().await?),
            Action::Get { name } => return print(options.output, &[auth.user(name).await?]),
            Action::Add {
                name,
                roles,
                if_absent: true,
                password,
            } => add_if_absent(&auth, name, roles, password).await?,
            Action::Add {
                name,
                roles,
                if_absent: false,
                password,
            } => add(&auth, name, roles, password).await?,
            Action::Passwd(passwd) => passwd.run(options, &auth).await?,
            Action::Delete { name, lockout } => {
                lockout.check(&auth, Change::Dismiss(name)).await?;
                auth.delete_user(name).await?
            }
            Action::Grant { name, role } => grant(&auth, name, role).await?,
            Action::Revoke { name, role, lockout } => {
                if role == ROOT {
                    lockout.check(&auth, Change::Dismiss(name)).await?;
                }
                auth.revoke_role(name, role).await?
            }
        };
        changed(options.output, revision)
    }
}

async fn add(auth: &Auth, name: &str, roles: &[String], password: &NewPassword) -> Result<u64, CommandError> {
    if name.contains(':') {
        return Err(CommandError::Usage(
            "the name of a user must not contain ':'; the password comes from the terminal or standard input",
        ));
    }
    let password = password.read(name)?;
    // A mistyped role must not leave a user behind.
    for role in roles.iter().filter(|role| *role != ROOT && *role != BACKUP_ROLE) {
        auth.role(role).await?;
    }
    let mut revision = auth.add_user(name, password.as_deref()).await?;
    for role in roles {
        revision = grant(auth, name, role)
            .await
            .map_err(CommandError::UserWithoutRoles)?;
    }
    Ok(revision)
}

/// Looks for the user first, so that nobody is asked for a password that would be discarded.
async fn add_if_absent(
    auth: &Auth,
    name: &str,
    roles: &[String],
    password: &NewPassword,
) -> Result<u64, CommandError> {
    match auth.user(name).await {
        Err(AuthFailure::Refused(AuthError::UserNotFound)) => match add(auth, name, roles, password).await {
            Err(CommandError::Auth(AuthFailure::Refused(AuthError::UserExists))) => {}
            added => return added,
        },
        found => drop(found?),
    }
    Ok(auth.status().await?.revision)
}

/// Gives a role to a user. The role for backups is created at its first use.
pub(super) async fn grant(auth: &Auth, name: &str, role: &str) -> Result<u64, AuthFailure> {
    if role == BACKUP_ROLE {
        match auth.add_role(role).await {
            Ok(_) | Err(AuthFailure::Refused(AuthError::RoleExists)) => {}
            Err(failure) => return Err(failure),
        }
    }
    auth.grant_role(name, role).await
}

fn print(format: Format, users: &[UserInfo]) -> Result<Outcome, CommandError> {
    let row = |user: &UserInfo| {
        let login = if user.has_password {
            "password"
        } else {
            "no password"
        };
        vec![name(&user.name), names(&user.roles), login.to_owned()]
    };
    let object =
        |user: &UserInfo| json!({"name": user.name, "roles": user.roles, "has_password": user.has_password});
    let document = json!({ "users": users.iter().map(object).collect::<Vec<_>>() });
    listing(
        format,
        &["NAME", "ROLES", "LOGIN"],
        users.iter().map(row).collect(),
        &document,
    )
}
