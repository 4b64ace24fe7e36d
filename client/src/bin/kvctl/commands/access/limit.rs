//! `kvctl limit`

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};
use raftkv_client::{Auth, AuthError, AuthFailure, KeySpan, LimitScope, Network, RateLimit, RuleSource};
use raftkv_protocol::parse_duration;
use serde_json::json;

use super::auth::{listing, mistyped, name};
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, limits};

/// List, set or remove rate limits for a user, an address or a prefix
///
/// Each node counts the calls of its own clients, in all protocols, and refuses those above a limit as overloaded.
/// Renewals of leases, probes and the management of users, members and limits are never limited.
///
/// Example: kvctl limit set --for-user batch --rate 100 --bytes 10MiB --for 1h
#[derive(Args, Debug)]
pub(crate) struct LimitArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print all limits
    List,
    /// Add a limit, or replace that of the same user, address or prefix
    Set(Set),
    /// Remove a limit
    #[command(alias = "delete")]
    Remove(Scope),
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("rates").required(true).multiple(true))]
struct Set {
    #[command(flatten)]
    scope: Scope,
    /// Calls per second at each node; 0 refuses all, and ends open watches
    #[arg(long, value_name = "N", group = "rates")]
    rate: Option<u64>,
    /// Bytes of requests and answers per second at each node, such as 500000, 64KiB or 10MB
    #[arg(long, value_name = "SIZE", group = "rates", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Remove the limit after this time, such as 30s or 1h
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Confirm an empty prefix
    #[arg(long)]
    all: bool,
    /// Confirm a prefix that looks like a pattern or a list, or a name that no user has
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("scope").required(true))]
struct Scope {
    /// The calls of this user, or of the certificates and tokens with this name
    #[arg(long = "for-user", value_name = "NAME", group = "scope")]
    user: Option<String>,
    /// The calls from this IP address, or from a network such as 10.1.0.0/16
    #[arg(long, value_name = "ADDRESS", group = "scope")]
    address: Option<Network>,
    /// The calls that can read or write keys with this prefix
    #[arg(long, value_name = "PREFIX", group = "scope")]
    prefix: Option<OsString>,
}

impl Scope {
    fn parsed(&self) -> LimitScope {
        let prefix = self.prefix.as_deref().unwrap_or_default().as_encoded_bytes();
        match (&self.user, self.address) {
            (Some(user), _) => LimitScope::User(user.clone()),
            (None, Some(network)) => LimitScope::Address(network),
            (None, None) => LimitScope::Prefix(Bytes::copy_from_slice(prefix)),
        }
    }
}

impl LimitArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = options.client()?.auth();
        let (text, revision) = match &self.action {
            Action::List => return print(options.output, &auth.limits().await?),
            Action::Set(set) => set.run(&auth).await?,
            Action::Remove(scope) => {
                let scope = scope.parsed();
                (
                    format!("removed the limit of {}", limits::subject(&scope)),
                    auth.remove_limit(scope).await?,
                )
            }
        };
        output::write_change(&match options.output {
            Format::Text | Format::Table => (text + "\n").into_bytes(),
            Format::Json => output::document(&json!({ "auth_revision": revision })),
        })?;
        Ok(Outcome::Done)
    }
}

impl Set {
    async fn run(&self, auth: &Auth) -> Result<(String, u64), CommandError> {
        let mut limit = RateLimit::new(self.scope.parsed());
        (limit.calls_per_second, limit.bytes_per_second) = (self.rate, self.bytes);
        limit.duration_ms = self
            .duration
            .map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
        if !self.all && limit.scope == LimitScope::Prefix(Bytes::new()) {
            confirm::wide_write("this limits the calls for all keys")?;
        }
        if let LimitScope::Prefix(prefix) = &limit.scope
            && !self.force
        {
            mistyped::check_effect("limits", &KeySpan::prefix(prefix))?;
        }
        if let Some(user) = &self.scope.user
            && !self.force
            && is_unknown(auth, user).await
        {
            confirm::doubtful_change(&format!(
                "no user is named {}, so this limits only certificates with that name",
                name(user)
            ))?;
        }
        let text = format!(
            "{}: {} at each node",
            limits::subject(&limit.scope),
            limit.rates()
        );
        Ok((text, auth.set_limit(limit).await?))
    }
}

/// Returns whether a name is probably mistyped. Only the nodes know the names in an access file.
async fn is_unknown(auth: &Auth, user: &str) -> bool {
    matches!(
        auth.user(user).await,
        Err(AuthFailure::Refused(AuthError::UserNotFound))
    ) && auth
        .status()
        .await
        .is_ok_and(|status| status.rules != RuleSource::File)
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "kb" => Some(1_000),
        "mb" => Some(1_000_000),
        "gb" => Some(1_000_000_000),
        "kib" => Some(1 << 10),
        "mib" => Some(1 << 20),
        "gib" => Some(1 << 30),
        _ => None,
    };
    let size = factor.and_then(|factor| number.parse::<u64>().ok()?.checked_mul(factor));
    size.ok_or("give a whole number of bytes, optionally with kB, MB, GB, KiB, MiB or GiB")
}

fn print(format: Format, limits: &[RateLimit]) -> Result<Outcome, CommandError> {
    let row = |limit: &RateLimit| {
        let (kind, value) = limits::scope(limit);
        vec![
            kind.to_owned(),
            escaped(&value).to_string(),
            limit.rates(),
            limits::end(limit),
        ]
    };
    let rows = limits.iter().map(row).collect();
    let objects: Vec<_> = limits.iter().map(limits::object).collect();
    listing(
        format,
        &["SCOPE", "NAME", "LIMIT", "END"],
        rows,
        &json!({ "limits": objects }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_decimal_or_binary_unit() {
        for (text, size) in [
            ("0", 0),
            ("12B", 12),
            ("2kB", 2000),
            ("64KiB", 65_536),
            ("3gib", 3 << 30),
        ] {
            assert_eq!(parse_size(text), Ok(size));
        }
        for text in ["", "MB", "1.5MB", "-1", "5M", "99999999999GiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
