//! `kvctl whoami`

use clap::Args;
use raftkv_client::{Identity, KeySpan, LoginMethod};
use serde_json::json;

use super::format;
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};

/// Print the name under which the cluster sees this client, and its permissions
///
/// Example: kvctl whoami --user alice
#[derive(Args, Debug)]
pub(crate) struct WhoAmI {}

impl WhoAmI {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let identity = options.client()?.auth().whoami().await?;
        output::write(&match options.output {
            Format::Text | Format::Table => text(&identity),
            Format::Json => document(&identity),
        })?;
        Ok(Outcome::Done)
    }
}

fn method(identity: &Identity) -> &'static str {
    match identity.method {
        LoginMethod::Certificate => "certificate",
        LoginMethod::Token => "token",
        LoginMethod::Password => "password",
        _ => "none",
    }
}

fn text(identity: &Identity) -> Vec<u8> {
    let mut facts = vec![
        (
            "name",
            identity.name.as_deref().map_or("-".to_owned(), format::name),
        ),
        ("login", method(identity).to_owned()),
        ("rules", format::rules(identity.rules).to_owned()),
        ("roles", format::names(&identity.roles)),
    ];
    facts.extend(identity.expires.map(|time| ("expires", format::time(time))));
    if identity.is_administrator {
        facts.push(("admin", "everything".to_owned()));
    } else {
        facts.extend(identity.reads.iter().map(|span| ("read", format::keys(span))));
        facts.extend(identity.writes.iter().map(|span| ("write", format::keys(span))));
    }
    format::facts(facts)
}

fn document(identity: &Identity) -> Vec<u8> {
    let keys = |spans: &[KeySpan]| spans.iter().map(format::keys_json).collect::<Vec<_>>();
    output::document(&json!({
        "name": identity.name,
        "method": method(identity),
        "rules": format::rules_name(identity.rules),
        "roles": identity.roles,
        "admin": identity.is_administrator,
        "read": keys(&identity.reads),
        "write": keys(&identity.writes),
        "expires": identity.expires.map(format::time),
    }))
}
