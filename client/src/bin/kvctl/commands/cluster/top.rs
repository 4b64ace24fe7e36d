//! `kvctl top`

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, ValueEnum};
use raftkv_client::{Client, Consumer, Error, ErrorCode, Grouping, Load, Top};
use raftkv_protocol::{MAX_TOP_DEPTH, MAX_TOP_ROWS};
use serde_json::{Map, Value, json};

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::limits::InForce;
use crate::output::table::Table;
use crate::output::{self, CLEAR_SCREEN, Format};
use crate::running::signals;

/// Minimum time-out. A node waits 3 s for a member that hangs, and an attempt gets only a part of the time.
const MIN_TIMEOUT: Duration = Duration::from_secs(8);

/// Pause after a sample that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Show who loads the cluster, the heaviest first
///
/// All nodes count the calls of their clients for one second. On a terminal the table refreshes until Ctrl-C; elsewhere,
/// and as JSON, one sample is printed. It needs an administrator, but no leader. With a leader it also names the rate limits.
///
/// CALLS, FAILED, KEYS, IN and OUT are amounts per second. TIME is the sum of the times of all calls in one second: 3.00
/// means that three were in progress on average. COSTLY is the part of it in calls on ranges and in failed logins.
/// HELD is the memory of messages in transit.
///
/// Example: kvctl top --by prefix --depth 3
#[derive(Args, Debug)]
pub(crate) struct TopArguments {
    /// Property by which calls are summed up
    #[arg(long, value_enum, default_value_t = By::User)]
    by: By,
    /// With --by prefix: number of folders in a prefix, up to 8. Default: 2
    #[arg(long, value_name = "FOLDERS", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_TOP_DEPTH)))]
    depth: Option<u8>,
    /// Maximum number of rows, up to 200
    #[arg(short = 'n', long, value_name = "ROWS", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=MAX_TOP_ROWS as i64))]
    limit: u16,
    /// Print one sample, also on a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    /// The user, or the address of an anonymous client
    User,
    /// The address of the client
    Address,
    /// The first folders of the key
    Prefix,
}

impl TopArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        if self.depth.is_some() && self.by != By::Prefix {
            return Err(CommandError::Usage("--depth needs --by prefix"));
        }
        let client = options.client_with_time(MIN_TIMEOUT)?;
        let top = self.sample(&client).await?;
        let limits = limits_beside(&top, &client).await;
        if options.output == Format::Json {
            output::write(&output::document(&limits.added_to(document(&top))))?;
        } else if self.once || !io::stdout().is_terminal() {
            output::write(&table(&top, self.by))?;
            remarks(&top).for_each(|remark| eprintln!("kvctl: {remark}"));
            limits.remarks().for_each(|remark| eprintln!("{remark}"));
        } else {
            tokio::select! {
                biased;
                heard = signals::interrupt() => heard.map_err(CommandError::Runtime)?,
                ended = self.refresh(top, limits, &client) => ended?,
            }
        }
        Ok(Outcome::Done)
    }

    async fn refresh(&self, mut top: Top, mut limits: InForce, client: &Client) -> Result<(), CommandError> {
        loop {
            let remarks: String = remarks(&top)
                .chain(limits.remarks())
                .map(|remark| format!("{remark}\n"))
                .collect();
            output::write(&[CLEAR_SCREEN, remarks.as_bytes(), &table(&top, self.by)].concat())?;
            top = loop {
                let error = match self.sample(client).await {
                    Ok(top) => break top,
                    Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                        return Err(error.into());
                    }
                    Err(error) => error.to_string(),
                };
                let line = format!("no sample, trying again: {}\n", escaped(error.as_bytes()));
                output::write(&[CLEAR_SCREEN, line.as_bytes()].concat())?;
                tokio::time::sleep(RETRY_PAUSE).await;
            };
            // Between two samples, these calls are not part of them.
            limits = limits_beside(&top, client).await;
        }
    }

    async fn sample(&self, client: &Client) -> Result<Top, Error> {
        let grouping = match self.by {
            By::User => Grouping::User,
            By::Address => Grouping::Address,
            By::Prefix => Grouping::Prefix {
                depth: self.depth.unwrap_or(2),
            },
        };
        let mut top = client.top(grouping).await?;
        top.rows.truncate(self.limit.into());
        Ok(top)
    }
}

/// Without a majority the question would only delay the output, and appear as a failed call in the next sample.
async fn limits_beside(top: &Top, client: &Client) -> InForce {
    match top.nodes as usize > top.missing.len() {
        true => InForce::ask(client).await,
        false => InForce::default(),
    }
}

fn remarks(top: &Top) -> impl Iterator<Item = String> {
    top.missing.iter().map(|(name, reason)| {
        let remark = format!("the clients of {name} are missing: {reason}");
        escaped(remark.as_bytes()).to_string()
    })
}

fn table(top: &Top, by: By) -> Vec<u8> {
    let (heading, unknown) = match by {
        By::User => ("USER", "(anonymous)"),
        By::Address => ("ADDRESS", "(no address)"),
        By::Prefix => ("PREFIX", "(no key)"),
    };
    // The name comes last, so that a long one does not move the numbers.
    let mut table = Table::new(&[
        "CALLS", "FAILED", "KEYS", "IN", "OUT", "TIME", "COSTLY", "WATCHES", "HELD", heading,
    ]);
    let rows = top.rows.iter().map(|(consumer, load)| {
        let name = match consumer {
            Consumer::User(name) => escaped(name.as_bytes()).to_string(),
            Consumer::Address(address) if by == By::User => format!("(anonymous) {address}"),
            Consumer::Address(address) => address.to_string(),
            Consumer::Prefix(prefix) if prefix.is_empty() => "(no folder)".to_owned(),
            Consumer::Prefix(prefix) => escaped(prefix).to_string(),
            _ => unknown.to_owned(),
        };
        (name, load)
    });
    for (name, load) in rows.chain([("(total)".to_owned(), &top.total)]) {
        table.push(vec![
            load.calls.to_string(),
            load.failed.to_string(),
            load.keys.to_string(),
            output::size(load.bytes_in),
            output::size(load.bytes_out),
            format!("{:.2}", load.time_us as f64 / 1e6),
            format!("{:.2}", load.costly_us as f64 / 1e6),
            load.watches.to_string(),
            output::size(load.held_bytes),
            name,
        ]);
    }
    table.take()
}

/// Returns the fields of `GET /v1/top`.
fn document(top: &Top) -> Value {
    let row = |(consumer, load): &(Consumer, Load)| {
        let mut object = Map::new();
        match consumer {
            Consumer::User(name) => output::insert_bytes(&mut object, "user", name.as_bytes()),
            Consumer::Address(address) => drop(object.insert("address".to_owned(), json!(address))),
            Consumer::Prefix(prefix) => output::insert_bytes(&mut object, "prefix", prefix),
            _ => {}
        }
        object.insert("load".to_owned(), json!(load));
        Value::Object(object)
    };
    let missing = top
        .missing
        .iter()
        .map(|(id, error)| json!({"id": id, "error": error}));
    json!({
        "rows": Vec::from_iter(top.rows.iter().map(row)),
        "total": top.total,
        "nodes": top.nodes,
        "missing": Vec::from_iter(missing),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_clients_stay_text() {
        let mut load = Load::default();
        (load.calls, load.bytes_in, load.time_us) = (7, 2048, 1_500_000);
        let user = Consumer::User("a\n\x1b[2J".into());
        let top = Top::of_node(
            [(user, load), (Consumer::Prefix(b"\xff/"[..].into()), load)],
            load,
        );
        assert_eq!(
            String::from_utf8(table(&top, By::User)).unwrap(),
            "CALLS  FAILED  KEYS  IN       OUT  TIME  COSTLY  WATCHES  HELD  USER\n\
             7      0       0     2.0 KiB  0 B  1.50  0.00    0        0 B   a\\n\\x1b[2J\n\
             7      0       0     2.0 KiB  0 B  1.50  0.00    0        0 B   \\xff/\n\
             7      0       0     2.0 KiB  0 B  1.50  0.00    0        0 B   (total)\n"
        );
        assert_eq!(document(&top)["rows"][1]["prefix_base64"], "/y8=");
    }
}
