//! `kvctl limit`

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};
use raftkv_client::{
    Auth, AuthError, AuthFailure, KeySpan, LimitScope, Network, PrefixSize, RateLimit, RuleSource, SizeLimit,
};
use raftkv_protocol::parse_duration;
use serde_json::json;

use super::auth::{listing, mistyped, name};
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, limits};

/// List, set or remove rate limits and size limits
///
/// A rate limit applies to a user, an address or a prefix. Each node counts the calls of its own clients, in all protocols,
/// and refuses those above the limit as overloaded. Renewals of leases, probes and the management of users, members and
/// limits are never limited.
///
/// A size limit applies to a prefix, and is independent of its rate limit. A write that would make the prefix larger than
/// the limit is refused. The size is that of `kvctl du`.
///
/// Example: kvctl limit set --for-user batch --rate 100 --bytes 10MiB --for 1h
///
/// Example: kvctl limit set --prefix shop/ --size 100MiB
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
    Remove(Remove),
}

#[derive(Args, Debug)]
struct Remove {
    #[command(flatten)]
    scope: Scope,
    /// Remove the size limit of the prefix, instead of its rate limit
    #[arg(long, conflicts_with_all = ["user", "address"])]
    size: bool,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("amounts").required(true).multiple(true))]
struct Set {
    #[command(flatten)]
    scope: Scope,
    /// Calls per second at each node; 0 refuses all, and ends open watches
    #[arg(long, value_name = "N", group = "amounts")]
    rate: Option<u64>,
    /// Bytes of requests and answers per second at each node, such as 500000, 64KiB or 10MB
    #[arg(long, value_name = "SIZE", group = "amounts", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Maximum size of the keys and values with the prefix, such as 100MiB
    #[arg(long, value_name = "SIZE", group = "amounts", value_parser = parse_size)]
    #[arg(conflicts_with_all = ["user", "address", "rate", "bytes", "duration"])]
    size: Option<u64>,
    /// Remove the rate limit after this time, such as 30s or 1h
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
    /// The keys with this prefix, and the calls that can read or write them
    #[arg(short, long, value_name = "PREFIX", group = "scope")]
    prefix: Option<OsString>,
}

impl Scope {
    fn prefix(&self) -> Bytes {
        Bytes::copy_from_slice(self.prefix.as_deref().unwrap_or_default().as_encoded_bytes())
    }

    fn parsed(&self) -> LimitScope {
        match (&self.user, self.address) {
            (Some(user), _) => LimitScope::User(user.clone()),
            (None, Some(network)) => LimitScope::Address(network),
            (None, None) => LimitScope::Prefix(self.prefix()),
        }
    }
}

impl LimitArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let auth = options.client()?.auth();
        let (text, revision) = match &self.action {
            Action::List => return print(options.output, &auth.limits().await?, &auth.size_limits().await?),
            Action::Set(set) => set.run(&auth).await?,
            Action::Remove(remove) => remove.run(&auth).await?,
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
        let scope = self.scope.parsed();
        self.confirm(auth, &scope).await?;
        let subject = limits::subject(&scope);
        if let Some(max_bytes) = self.size {
            let limit = SizeLimit::new(self.scope.prefix(), max_bytes);
            let revision = auth.set_size_limit(limit.clone()).await?;
            // The limit is set, so a failure to read the size must not fail the command.
            let mut sizes = auth.size_limits().await.unwrap_or_default().into_iter();
            let size = sizes
                .find(|size| size.limit == limit)
                .unwrap_or(PrefixSize::new(limit, None));
            return Ok((format!("{subject}: {}", limits::size(&size)), revision));
        }
        let mut limit = RateLimit::new(scope);
        (limit.calls_per_second, limit.bytes_per_second) = (self.rate, self.bytes);
        limit.duration_ms = self
            .duration
            .map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
        let text = format!("{subject}: {} at each node", limit.rates());
        Ok((text, auth.set_limit(limit).await?))
    }

    /// Asks about a scope that is probably a mistake.
    async fn confirm(&self, auth: &Auth, scope: &LimitScope) -> Result<(), CommandError> {
        if !self.all && *scope == LimitScope::Prefix(Bytes::new()) {
            confirm::wide_write(match self.size {
                Some(_) => "this limits the size of all keys",
                None => "this limits the calls for all keys",
            })?;
        }
        match scope {
            _ if self.force => {}
            LimitScope::Prefix(prefix) => mistyped::check_effect("limits", &KeySpan::prefix(prefix))?,
            LimitScope::User(user) if is_unknown(auth, user).await => confirm::doubtful_change(&format!(
                "no user is named {}, so this limits only certificates with that name",
                name(user)
            ))?,
            _ => {}
        }
        Ok(())
    }
}

impl Remove {
    async fn run(&self, auth: &Auth) -> Result<(String, u64), CommandError> {
        let (scope, prefix) = (self.scope.parsed(), self.scope.prefix());
        let subject = limits::subject(&scope);
        if self.size {
            let revision = auth.remove_size_limit(prefix).await?;
            return Ok((format!("removed the size limit of {subject}"), revision));
        }
        let removed = auth.remove_limit(scope).await;
        if self.scope.prefix.is_some() {
            let sizes = auth.size_limits().await.unwrap_or_default();
            if sizes.iter().any(|size| size.limit.prefix == prefix) {
                eprintln!("kvctl: the size limit of {subject} stays; add --size to remove it");
            }
        }
        Ok((format!("removed the limit of {subject}"), removed?))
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

fn print(format: Format, limits: &[RateLimit], sizes: &[PrefixSize]) -> Result<Outcome, CommandError> {
    let row = |limit: &RateLimit| {
        let (kind, value) = limits::scope(limit);
        vec![
            kind.to_owned(),
            escaped(&value).to_string(),
            limit.rates(),
            limits::end(limit),
        ]
    };
    let row_of_size = |size: &PrefixSize| {
        let prefix = escaped(&size.limit.prefix).to_string();
        vec![
            "prefix".to_owned(),
            prefix,
            limits::size(size),
            "no end".to_owned(),
        ]
    };
    let rows = limits
        .iter()
        .map(row)
        .chain(sizes.iter().map(row_of_size))
        .collect();
    let sizes: Vec<_> = sizes.iter().map(limits::object_of_size).collect();
    let objects: Vec<_> = limits.iter().map(limits::object).collect();
    listing(
        format,
        &["SCOPE", "NAME", "LIMIT", "END"],
        rows,
        &json!({ "limits": objects, "size_limits": sizes }),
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
