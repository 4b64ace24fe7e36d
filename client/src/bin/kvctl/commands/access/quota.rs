//! `kvctl quota`

use clap::{Args, Subcommand};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use raftkv_client::{Client, LeaseId};
use raftkv_protocol::internal::Holding;
use raftkv_protocol::{Command, Owner};
use serde_json::json;

use super::auth::{listing, name};
use crate::connection::Options;
use crate::outcome::{Outcome, Trouble, counted};
use crate::output::{self, Format};

/// Stands before the hash of a client whose name the cluster no longer has.
const HASH: &str = "hash:";

/// Number of leases or sessions that are ended at once.
const IN_FLIGHT: usize = 256;

/// Show or free the leases and sessions that each user holds
///
/// Example: kvctl quota release guest
#[derive(Args, Debug)]
pub(crate) struct QuotaArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print the numbers of leases, sessions and idempotency keys of each user
    ///
    /// The user with the most comes first. The row - has the rest, such as those of anonymous clients.
    List,
    /// Revoke all leases of a user, which deletes their keys, and close its sessions
    ///
    /// The user can get new ones, unless it has the rate 0 or is deleted. The command can be repeated.
    Release {
        /// Name of the user, which may be deleted, or its hash from kvctl quota list
        name: String,
    },
}

impl QuotaArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let client = options.client()?;
        match &self.action {
            Action::List => print(options.output, &client.holdings().await?),
            Action::Release { name } => release(&client, owner_of(name), options.output).await,
        }
    }
}

fn label(holding: &Holding) -> Option<String> {
    let hash = |owner: Owner| format!("{HASH}{:08x}", owner.id(0) >> 32);
    holding.name.clone().or_else(|| holding.owner.map(hash))
}

fn owner_of(label: &str) -> Owner {
    let hash = label
        .strip_prefix(HASH)
        .and_then(|hash| u32::from_str_radix(hash, 16).ok());
    let owner = hash.and_then(|hash| Owner::of_lease(LeaseId(u64::from(hash) << 32)));
    owner.unwrap_or_else(|| Owner::of(label))
}

fn print(format: Format, holdings: &[Holding]) -> Result<Outcome, Trouble> {
    let row = |one: &Holding| {
        let numbers = [one.leases, one.sessions, one.idempotency_keys].map(|number| number.to_string());
        [&[name(label(one).as_deref().unwrap_or("-"))], &numbers[..]].concat()
    };
    let object = |one: &Holding| {
        json!({
            "name": label(one),
            "leases": one.leases,
            "sessions": one.sessions,
            "idempotency_keys": one.idempotency_keys,
        })
    };
    listing(
        format,
        &["NAME", "LEASES", "SESSIONS", "IDEMPOTENCY KEYS"],
        holdings.iter().map(row).collect(),
        &json!({ "users": holdings.iter().map(object).collect::<Vec<_>>() }),
    )
}

async fn release(client: &Client, owner: Owner, format: Format) -> Result<Outcome, Trouble> {
    let (mut leases, mut deleted, mut after) = (0, 0, LeaseId(0));
    loop {
        let ids = Vec::from_iter(client.leases(after).await?.iter().map(|lease| lease.id));
        let Some(last) = ids.last() else { break };
        after = *last;
        let holders = client.holders_of(ids.clone()).await?;
        let own = ids
            .into_iter()
            .zip(holders)
            .filter(|(_, holder)| *holder == Some(owner));
        let revocations = Vec::from_iter(own.map(|(id, _)| Command::RevokeLease { id }));
        leases += revocations.len();
        deleted += execute(client, revocations).await?;
    }
    let own = client.sessions_of(owner).await?;
    let sessions = own.len();
    execute(
        client,
        own.into_iter()
            .map(|session| Command::CloseSession { session })
            .collect(),
    )
    .await?;
    if leases + sessions == 0 {
        eprintln!(
            "kvctl: nothing is charged to this name; `kvctl quota list` shows the names that hold something"
        );
    }
    output::write_change(&match format {
        Format::Text | Format::Table => {
            let (leases, keys, sessions) = (
                counted(leases, "lease"),
                counted(deleted, "key"),
                counted(sessions, "session"),
            );
            format!("{leases} revoked, {keys} deleted, {sessions} closed\n").into_bytes()
        }
        Format::Json => {
            output::document(&json!({ "leases": leases, "deleted": deleted, "sessions": sessions }))
        }
    })?;
    Ok(Outcome::Done)
}

/// Returns the number of deleted keys.
async fn execute(client: &Client, commands: Vec<Command<'static>>) -> Result<u64, Trouble> {
    let calls = stream::iter(commands).map(|command| client.release(command));
    let deleted: Vec<u64> = calls.buffer_unordered(IN_FLIGHT).try_collect().await?;
    Ok(deleted.iter().sum())
}
