//! `kvctl quota`

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use raftkv_client::{Client, LeaseId};
use raftkv_protocol::{Command, Holding, Occupied, Owner};
use serde_json::json;

use super::auth::{listing, name};
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::{self, Format};

/// Stands before the hash of a client whose name the cluster no longer has.
const HASH: &str = "hash:";

/// The name of the row with all that is charged to nobody.
const NOBODY: &str = "-";

/// Number of leases or sessions that are ended at once.
const IN_FLIGHT: usize = 256;

/// Show or free the leases, sessions and stored answers that each user holds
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
    /// A terminal gets the table. The table and JSON also have the disk space of its answers that are stored for retries, and the memory of the
    /// keys of its leases. The user with the most comes first. The row - has the rest, such as those of anonymous clients.
    List,
    /// Revoke all leases of a user, which deletes their keys, close its sessions, and drop its idempotency keys
    ///
    /// A retry of one of its earlier writes is then applied again. The user can get new ones, unless it has the rate 0
    /// or is deleted. The command can be repeated.
    Release {
        /// Name of the user, which may be deleted, or its hash from kvctl quota list. With -,
        /// only the idempotency keys of anonymous clients are dropped
        name: String,
    },
}

impl QuotaArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        match &self.action {
            Action::List => print(options.output, &client.holdings().await?),
            Action::Release { name } => {
                release(&client, (name != NOBODY).then(|| owner_of(name)), options.output).await
            }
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

fn print(format: Format, holdings: &[(Holding, Occupied)]) -> Result<Outcome, CommandError> {
    let format = match format {
        // Three bare numbers tell a person nothing.
        Format::Text if io::stdout().is_terminal() => Format::Table,
        _ => format,
    };
    let row = |(one, space): &(Holding, Occupied)| {
        let mut row = vec![name(label(one).as_deref().unwrap_or(NOBODY))];
        row.extend([one.leases, one.sessions, one.idempotency_keys].map(|number| number.to_string()));
        // Scripts read the lines of the text format, so those keep their fields.
        if format == Format::Table {
            row.extend([space.answer_bytes, space.leased_bytes].map(output::size));
        }
        row
    };
    let object = |(one, space): &(Holding, Occupied)| {
        json!({
            "name": label(one),
            "leases": one.leases,
            "sessions": one.sessions,
            "idempotency_keys": one.idempotency_keys,
            "answer_bytes": space.answer_bytes,
            "leased_key_bytes": space.leased_bytes,
        })
    };
    listing(
        format,
        &[
            "NAME",
            "LEASES",
            "SESSIONS",
            "IDEMPOTENCY KEYS",
            "ANSWERS",
            "LEASED KEYS",
        ],
        holdings.iter().map(row).collect(),
        &json!({ "users": holdings.iter().map(object).collect::<Vec<_>>() }),
    )
}

async fn release(client: &Client, owner: Option<Owner>, format: Format) -> Result<Outcome, CommandError> {
    let (leases, deleted, sessions) = match owner {
        Some(owner) => end_leases_and_sessions(client, owner).await?,
        None => (0, 0, 0),
    };
    let keys = client.forget_keys_of(owner).await?;
    if leases + sessions == 0 && keys == 0 {
        eprintln!(
            "kvctl: nothing is charged to this name; `kvctl quota list` shows the names that hold something"
        );
    }
    output::write_change(&match format {
        Format::Text | Format::Table => {
            let dropped = match keys {
                0 => String::new(),
                _ => format!(", {} dropped", counted(keys, "idempotency key")),
            };
            let (leases, keys, sessions) = (
                counted(leases, "lease"),
                counted(deleted, "key"),
                counted(sessions, "session"),
            );
            format!("{leases} revoked, {keys} deleted, {sessions} closed{dropped}\n").into_bytes()
        }
        Format::Json => output::document(
            &json!({ "leases": leases, "deleted": deleted, "sessions": sessions, "idempotency_keys": keys }),
        ),
    })?;
    Ok(Outcome::Done)
}

/// Returns the numbers of the leases, of their keys, and of the sessions.
async fn end_leases_and_sessions(client: &Client, owner: Owner) -> Result<(usize, u64, usize), CommandError> {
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
    Ok((leases, deleted, sessions))
}

/// Returns the number of deleted keys.
async fn execute(client: &Client, commands: Vec<Command<'static>>) -> Result<u64, CommandError> {
    let calls = stream::iter(commands).map(|command| client.release(command));
    let deleted: Vec<u64> = calls.buffer_unordered(IN_FLIGHT).try_collect().await?;
    Ok(deleted.iter().sum())
}
