//! `kvctl lease`

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Client, Lease, LeaseId, LeaseState};
use serde_json::{Map, Value, json};

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome, counted};
use crate::output::escape::escaped;
use crate::output::table::Table;
use crate::output::{self, Format, Printed};
use crate::running::signals::Signals;

/// Manage leases: the keys attached to a lease are deleted when it ends
///
/// Example: kvctl lease grant 30s
#[derive(Args, Debug)]
pub(crate) struct LeaseArguments {
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// Lease commands. Ids are hexadecimal.
#[derive(Subcommand, Debug)]
pub(crate) enum Action {
    /// Create a lease and print its id
    Grant {
        /// Time to live of the lease unless it is renewed, such as 30s, or a number of seconds; 36500d at most
        #[arg(value_name = "TTL", value_parser = parse_ttl)]
        ttl: Duration,
    },
    /// Renew a lease: its time to live starts again
    Renew {
        /// Id of the lease
        id: LeaseId,
    },
    /// End a lease and delete the keys attached to it
    Revoke {
        /// Id of the lease
        id: LeaseId,
    },
    /// Print a lease and the keys attached to it
    ///
    /// The first line has the id, the time to live, the remaining time and the number of
    /// keys; then follows a line per key.
    Get {
        /// Id of the lease
        id: LeaseId,
    },
    /// Print all leases, one per line: id, time to live, remaining time and number of keys
    List,
    /// Renew a lease regularly, until kvctl is interrupted or the lease has ended
    KeepAlive {
        /// Id of the lease
        id: LeaseId,
    },
}

impl LeaseArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        match self.action {
            Action::Grant { ttl } => {
                let lease = client.grant_lease(ttl).await?;
                output::write_change(&granted(options.output, lease))?;
                Ok(Outcome::Done)
            }
            Action::Renew { id } => match client.renew_lease(id).await? {
                Some(ttl) => {
                    output::write_change(&renewed(options.output, Lease { id, ttl }))?;
                    Ok(Outcome::Done)
                }
                None => Ok(unknown(id)),
            },
            Action::Revoke { id } => {
                let deleted = client.revoke_lease(id).await?;
                output::write_change(&revoked(options.output, id, deleted))?;
                Ok(Outcome::Done)
            }
            Action::Get { id } => match client.lease(id).await? {
                Some(state) => {
                    output::write(&one(options.output, &state))?;
                    Ok(Outcome::Done)
                }
                None => Ok(unknown(id)),
            },
            Action::List => list(&client, options.output).await,
            Action::KeepAlive { id } => keep_alive(&options.lasting_client()?, id, options.output).await,
        }
    }
}

/// Parses a duration, or whole seconds without a unit, as etcdctl takes them.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        true => parse_duration(&format!("{text}s")),
        false => parse_duration(text),
    }
}

fn unknown(id: LeaseId) -> Outcome {
    eprintln!("kvctl: lease {id} does not exist: it was revoked or has expired");
    Outcome::NotFound
}

async fn list(client: &Client, format: Format) -> Result<Outcome, CommandError> {
    let mut printed = Printed::default();
    let mut table = header();
    let mut documents = Vec::new();
    let mut after = LeaseId(0);
    loop {
        let leases = client.leases(after).await?;
        let Some(last) = leases.last() else { break };
        after = last.id;
        for lease in &leases {
            match format {
                Format::Text => printed.push(&line(lease)),
                Format::Table => table.push(row(lease)),
                Format::Json => documents.push(Value::Object(document(lease))),
            }
        }
        printed.write_full()?;
    }
    match format {
        Format::Text => {}
        Format::Table => printed.push(&table.take()),
        Format::Json => printed.push(&output::document(&json!({ "leases": documents }))),
    }
    printed.write()?;
    Ok(Outcome::Done)
}

async fn keep_alive(client: &Client, id: LeaseId, format: Format) -> Result<Outcome, CommandError> {
    // The handlers are installed before the first line is printed, so a script can
    // interrupt as soon as it sees that line.
    let mut signals = Signals::listen().map_err(CommandError::Runtime)?;
    let begun = Instant::now();
    let Some(ttl) = client.renew_lease(id).await? else {
        return Ok(unknown(id));
    };
    let lease = Lease { id, ttl };
    let kept = client.keep_alive(lease, begun);
    output::write_change(&renewed(format, lease))?;
    tokio::select! {
        _asked = signals.next() => return Ok(Outcome::Done),
        () = kept.lost() => {}
    }
    match client.lease(id).await {
        Ok(None) => Ok(unknown(id)),
        Ok(Some(_)) | Err(_) => Err(CommandError::LeaseLost { lease: id }),
    }
}

fn granted(format: Format, lease: Lease) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => format!("{}\n", lease.id).into_bytes(),
        Format::Json => output::document(&ttl_document(lease)),
    }
}

fn renewed(format: Format, lease: Lease) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => format!("renewed, ttl {:?}\n", lease.ttl).into_bytes(),
        Format::Json => output::document(&ttl_document(lease)),
    }
}

fn revoked(format: Format, id: LeaseId, deleted: u64) -> Vec<u8> {
    match format {
        Format::Text | Format::Table => {
            format!("revoked, {} deleted\n", counted(deleted, "key")).into_bytes()
        }
        Format::Json => output::document(&json!({ "id": id.to_string(), "deleted": deleted })),
    }
}

fn ttl_document(lease: Lease) -> Value {
    json!({ "id": lease.id.to_string(), "ttl_seconds": lease.ttl.as_secs_f64() })
}

fn one(format: Format, lease: &LeaseState) -> Vec<u8> {
    let keys = || {
        let lines = lease.keys.iter().map(|key| format!("{}\n", escaped(key)));
        lines.collect::<String>().into_bytes()
    };
    match format {
        Format::Text => [line(lease), keys()].concat(),
        Format::Table => {
            let mut table = header();
            table.push(row(lease));
            [table.take(), keys()].concat()
        }
        Format::Json => {
            let mut object = document(lease);
            let keys: Vec<Value> = lease.keys.iter().map(|key| key_document(key)).collect();
            object.insert("keys".to_owned(), keys.into());
            output::document(&object.into())
        }
    }
}

fn key_document(key: &[u8]) -> Value {
    let mut object = Map::new();
    output::insert_bytes(&mut object, "key", key);
    object.into()
}

fn header() -> Table {
    Table::new(&["LEASE", "TTL", "REMAINING", "KEYS"])
}

fn row(lease: &LeaseState) -> Vec<String> {
    vec![
        lease.id.to_string(),
        format!("{:?}", Duration::from_millis(lease.ttl_ms)),
        format!("{:?}", Duration::from_millis(lease.remaining_ms)),
        lease.key_count.to_string(),
    ]
}

fn line(lease: &LeaseState) -> Vec<u8> {
    format!("{}\n", row(lease).join("\t")).into_bytes()
}

/// Returns the fields of `GET /v1/leases/{id}`, without the keys.
fn document(lease: &LeaseState) -> Map<String, Value> {
    let seconds = |ms: u64| Duration::from_millis(ms).as_secs_f64();
    let mut object = Map::new();
    object.insert("id".to_owned(), lease.id.to_string().into());
    object.insert("ttl_seconds".to_owned(), seconds(lease.ttl_ms).into());
    object.insert("remaining_seconds".to_owned(), seconds(lease.remaining_ms).into());
    object.insert("key_count".to_owned(), lease.key_count.into());
    object
}
