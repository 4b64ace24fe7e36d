//! `kvctl role`

use std::ffi::OsString;

use clap::{ArgGroup, Args, Subcommand};
use raftkv_client::{AuthError, AuthFailure, KeySpan, Permission, PermissionKind, Role};
use serde_json::json;

use super::format::{self, changed, listing, permission_json};
use super::mistyped;
use crate::connection::Options;
use crate::input::confirm;
use crate::input::span::{SpanArguments, keys_up_to};
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};

/// List, add or change roles, which are named sets of permissions
///
/// Example: kvctl role add app && kvctl role grant app read,write --prefix app/
#[derive(Args, Debug)]
pub(crate) struct RoleArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print all roles, with one line for each permission
    List,
    /// Print one role
    Get {
        /// Name of the role
        name: String,
    },
    /// Add a role without permissions
    Add {
        /// Name of the role
        name: String,
        /// Succeed without a change if the role exists
        #[arg(long)]
        if_absent: bool,
    },
    /// Delete a role, and take it from all users
    Delete {
        /// Name of the role
        name: String,
    },
    /// Permit a key or a range. This replaces the role's permission for the same keys
    #[command(
        alias = "grant-permission",
        override_usage = "kvctl role grant <NAME> <ACCESS> <KEY|--prefix <PREFIX>|--from <KEY>|--to <KEY>|--all>"
    )]
    Grant {
        /// Name of the role
        name: String,
        /// read, write or read,write
        #[arg(value_parser = parse_kind)]
        access: PermissionKind,
        #[command(flatten)]
        keys: Keys,
        /// Confirm a probable typing error: a prefix that ends in a letter or digit, a key that ends in /, or either with *
        /// or a comma
        #[arg(long)]
        force: bool,
    },
    /// Remove the permission for exactly these keys
    #[command(
        alias = "revoke-permission",
        override_usage = "kvctl role revoke <NAME> <KEY|--prefix <PREFIX>|--from <KEY>|--to <KEY>|--all>"
    )]
    Revoke {
        /// Name of the role
        name: String,
        #[command(flatten)]
        keys: Keys,
    },
}

/// The keys of a permission.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("selection").args(["key", "prefix", "from", "to", "all"]).required(true).multiple(true))]
struct Keys {
    /// A single key
    #[arg(conflicts_with_all = ["prefix", "from", "to", "all"])]
    key: Option<OsString>,
    #[command(flatten)]
    range: SpanArguments,
    /// All keys. Also confirms a range that begins at the first key
    #[arg(long)]
    all: bool,
}

impl Keys {
    fn span(&self) -> Result<KeySpan, CommandError> {
        match &self.key {
            Some(key) if key.is_empty() => Err(CommandError::EmptyKey),
            Some(key) => Ok(KeySpan::one(key.as_encoded_bytes())),
            None => self.range.span(),
        }
    }
}

impl RoleArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = options.client()?.auth();
        let revision = match &self.action {
            Action::List => return print(options.output, &auth.roles().await?),
            Action::Get { name } => return print(options.output, &[auth.role(name).await?]),
            Action::Add { name, if_absent } => match auth.add_role(name).await {
                Err(AuthFailure::Refused(AuthError::RoleExists)) if *if_absent => {
                    auth.status().await?.revision
                }
                added => added?,
            },
            Action::Delete { name } => auth.delete_role(name).await?,
            Action::Grant {
                name,
                access,
                keys,
                force,
            } => {
                let span = keys.span()?;
                if span.from.is_empty() && !keys.all {
                    confirm::wide_write(&format!("this permits {}", keys_up_to(&span)))?;
                }
                match &keys.range.prefix {
                    _ if *force => {}
                    Some(_) => mistyped::check_prefix(&span.from)?,
                    None => mistyped::check(&span)?,
                }
                let revision = auth.grant_permission(name, *access, &span).await?;
                return print_granted(options.output, revision, name, &Permission::new(*access, &span));
            }
            Action::Revoke { name, keys } => auth.revoke_permission(name, &keys.span()?).await?,
        };
        changed(options.output, revision)
    }
}

fn print_granted(
    format: Format,
    revision: u64,
    role: &str,
    granted: &Permission,
) -> Result<Outcome, CommandError> {
    output::write_change(&match format {
        Format::Text | Format::Table => {
            let (access, keys) = (format::kind(granted.kind), format::keys(&granted.span()));
            let role = format::name(role);
            format!("auth revision {revision}\nrole {role} may {access} {keys}\n").into_bytes()
        }
        Format::Json => output::document(
            &json!({"auth_revision": revision, "role": role, "permission": permission_json(granted)}),
        ),
    })?;
    Ok(Outcome::Done)
}

/// Accepts the spellings of the access file and of etcdctl.
fn parse_kind(text: &str) -> Result<PermissionKind, &'static str> {
    match text {
        "read" => Ok(PermissionKind::Read),
        "write" => Ok(PermissionKind::Write),
        "read,write" | "write,read" | "readwrite" => Ok(PermissionKind::ReadWrite),
        _ => Err("expected read, write or read,write; administrators get the role root"),
    }
}

/// Returns a row for each permission, or one row if the role has none.
pub(super) fn rows(role: &Role) -> Vec<Vec<String>> {
    let row = |access: &str, keys| vec![format::name(&role.name), access.to_owned(), keys];
    let permitted =
        |permission: &Permission| row(format::kind(permission.kind), format::keys(&permission.span()));
    match role.permissions.is_empty() {
        true => vec![row("-", "-".to_owned())],
        false => role.permissions.iter().map(permitted).collect(),
    }
}

pub(super) fn role_json(role: &Role) -> serde_json::Value {
    json!({"name": role.name, "permissions": role.permissions.iter().map(permission_json).collect::<Vec<_>>()})
}

fn print(format: Format, roles: &[Role]) -> Result<Outcome, CommandError> {
    let document = json!({ "roles": roles.iter().map(role_json).collect::<Vec<_>>() });
    listing(
        format,
        &["ROLE", "ACCESS", "KEYS"],
        roles.iter().flat_map(rows).collect(),
        &document,
    )
}
