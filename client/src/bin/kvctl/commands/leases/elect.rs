//! `kvctl elect`

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Election, Leader};
use serde_json::{Map, Value, json};

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format};
use crate::running::signals::Signals;

/// Take part in an election, or print its leaders
///
/// With a value, kvctl becomes a candidate: it prints a line when it is elected, and leads until it is
/// interrupted. Without a value it prints the current leader and every later one.
///
/// Text output has one line per leader: the word leader, the fencing token and the value, separated by tabs;
/// or none while there is no leader. With --output json each line is a document.
///
/// Example: kvctl elect scheduler 10.0.0.7:9000
#[derive(Args, Debug)]
pub(crate) struct Elect {
    /// Name of the election. Its keys are NAME/ followed by the id of a lease
    pub(crate) name: OsString,
    /// Value that the leader publishes, such as its address. Without it kvctl only observes the election
    pub(crate) value: Option<OsString>,
    /// Time until a leader that crashed or can not reach the cluster is replaced
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    pub(crate) ttl: Duration,
}

impl Elect {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let signals = Signals::listen().map_err(CommandError::Runtime)?;
        let client = options.lasting_client()?;
        let election = client.election(output::argument_bytes(&self.name)).ttl(self.ttl);
        match &self.value {
            Some(value) => lead(&election, value, options.output, signals).await,
            None => observe(&election, options.output, signals).await,
        }
    }
}

async fn lead(
    election: &Election,
    value: &OsString,
    format: Format,
    mut signals: Signals,
) -> Result<Outcome, CommandError> {
    let value = output::argument_bytes(value);
    let asked = async {
        signals.next().await;
    };
    let Some(leadership) = election.campaign_unless(value.clone(), asked).await? else {
        return Ok(Outcome::Done);
    };
    let leader = Leader {
        token: leadership.token().clone(),
        value,
    };
    if let Err(error) = output::write_change(&printed(format, Some(&leader))) {
        // The first error is the one to report.
        let _ = leadership.resign().await;
        return Err(error);
    }
    tokio::select! {
        _asked = signals.next() => {}
        () = leadership.lost() => return Err(CommandError::LeadershipLost),
    }
    leadership.resign().await?;
    Ok(Outcome::Done)
}

async fn observe(election: &Election, format: Format, mut signals: Signals) -> Result<Outcome, CommandError> {
    let mut leaders = election.observe();
    loop {
        let leader = tokio::select! {
            _asked = signals.next() => return Ok(Outcome::Done),
            leader = leaders.next() => leader,
        };
        let Some(leader) = leader else {
            return Ok(Outcome::Done);
        };
        output::write(&printed(format, leader?.as_ref()))?;
    }
}

fn printed(format: Format, leader: Option<&Leader>) -> Vec<u8> {
    match (format, leader) {
        (Format::Json, leader) => output::document(&json!({ "leader": leader.map(document) })),
        (Format::Text | Format::Table, None) => b"none\n".to_vec(),
        (Format::Text | Format::Table, Some(leader)) => {
            let (token, value) = (leader.token.revision(), escaped(&leader.value));
            format!("leader\t{token}\t{value}\n").into_bytes()
        }
    }
}

fn document(leader: &Leader) -> Value {
    let mut object = Map::new();
    output::insert_bytes(&mut object, "key", leader.token.key());
    object.insert("token".to_owned(), leader.token.revision().0.into());
    output::insert_bytes(&mut object, "value", &leader.value);
    object.into()
}
