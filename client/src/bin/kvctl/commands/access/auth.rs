//! `kvctl auth`, and the other commands about the cluster's users.

mod format;
mod import;
mod lockout;
pub(super) mod mistyped;
mod passwd;
mod role;
mod setup;
mod user;
mod whoami;

use std::ffi::OsString;

use clap::{Args, Subcommand};
use raftkv_client::{AuthStatus, KeySpan, Permission, RuleSource};
use serde_json::json;

pub(crate) use self::format::{changed, listing, name, time};
use self::import::ImportAccess;
pub(crate) use self::lockout::{Change, Lockout};
pub(crate) use self::role::RoleArguments;
use self::setup::Setup;
pub(crate) use self::user::UserArguments;
pub(crate) use self::whoami::WhoAmI;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};

/// Turn authentication on or off, and set the keys that all clients may read
///
/// Example: kvctl auth setup
#[derive(Args, Debug)]
pub(crate) struct AuthArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print whether authentication is enabled, and the keys that all clients may read
    Status,
    /// Make the users decide about all requests. Needs the user root with the role root
    Enable(Lockout),
    Setup(Setup),
    /// Stop checking the users and their permissions. Users, roles and tokens stay stored
    Disable,
    /// Set the keys that all clients may read, also anonymous ones. The list replaces the previous one
    Public {
        /// Prefixes of the keys
        #[arg(value_name = "PREFIX", required_unless_present_any = ["none", "all"])]
        prefixes: Vec<OsString>,
        /// No keys
        #[arg(long, conflicts_with_all = ["prefixes", "all"])]
        none: bool,
        /// All keys, if no prefix is given. Also confirms an empty prefix
        #[arg(long)]
        all: bool,
        /// Confirm a prefix that ends in a letter or digit, or has * or a comma
        #[arg(long)]
        force: bool,
    },
    Import(ImportAccess),
}

impl AuthArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = options.client()?.auth();
        let revision = match &self.action {
            Action::Status => {
                output::write(&status(options.output, &auth.status().await?))?;
                return Ok(Outcome::Done);
            }
            Action::Import(import) => return import.run(&auth, options.output).await,
            Action::Enable(lockout) => {
                lockout.check(&auth, Change::Enable).await?;
                auth.enable().await?
            }
            Action::Setup(setup) => setup.run(options).await?,
            Action::Disable => auth.disable().await?,
            Action::Public {
                prefixes, all: true, ..
            } if prefixes.is_empty() => auth.set_public(&[KeySpan::all()]).await?,
            Action::Public {
                prefixes, all, force, ..
            } => {
                let prefixes = prefixes.iter().map(|prefix| prefix.as_encoded_bytes());
                if !all && prefixes.clone().any(<[u8]>::is_empty) {
                    confirm::wide_write("this lets every client read all keys")?;
                }
                if !force {
                    prefixes.clone().try_for_each(mistyped::check_prefix)?;
                }
                auth.set_public(&Vec::from_iter(prefixes.map(KeySpan::prefix)))
                    .await?
            }
        };
        changed(options.output, revision)
    }
}

fn status(format: Format, status: &AuthStatus) -> Vec<u8> {
    let is_enabled = status.rules == RuleSource::Users;
    let public = status.public.iter().map(Permission::span);
    if format == Format::Json {
        return output::document(&json!({
            "enabled": is_enabled,
            "rules": format::rules_name(status.rules),
            "auth_revision": status.revision,
            "public": public.map(|span| format::keys_json(&span)).collect::<Vec<_>>(),
        }));
    }
    let mut facts = vec![
        (
            "authentication",
            if is_enabled { "enabled" } else { "disabled" }.to_owned(),
        ),
        ("rules", format::rules(status.rules).to_owned()),
        ("auth revision", status.revision.to_string()),
    ];
    facts.extend(public.map(|span| ("public", format::keys(&span))));
    format::facts(facts)
}
