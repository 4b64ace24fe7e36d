//! `kvctl scrub`

use clap::{Args, Subcommand};
use raftkv_client::{CheckedFiles, Error, ScrubPass, ScrubState};
use serde_json::{Value, json};

use crate::connection::Options;
use crate::connection::each::{MemberAnswer, ask_members};
use crate::outcome::{CommandError, Outcome};
use crate::output::table::{Table, columns};
use crate::output::{self, Format};

/// Compare all stored data between the members, and print the results
///
/// Example: kvctl scrub status
#[derive(Args, Debug)]
pub(crate) struct ScrubArguments {
    #[command(subcommand)]
    pub(crate) action: Action,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Action {
    /// Start a comparison of all keys now; one that is running continues
    Start,
    /// Print the latest result of every member
    Status,
}

/// Answer of a member.
type Found = MemberAnswer<ScrubState>;

impl ScrubArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        match self.action {
            Action::Start => start(options).await,
            Action::Status => status(options).await,
        }
    }
}

async fn start(options: &Options) -> Result<Outcome, CommandError> {
    let state = options.client()?.start_scrub().await?;
    output::write_change(&match options.output {
        Format::Text | Format::Table => b"a comparison of all keys is running\n".to_vec(),
        Format::Json => output::document(&state_json(&state)),
    })?;
    Ok(Outcome::Done)
}

async fn status(options: &Options) -> Result<Outcome, CommandError> {
    let members = options.client()?.checked_status().await?.members;
    let nodes = ask_members(
        options,
        &members,
        |client| async move { client.scrub_state().await },
    )
    .await?;
    let rows = nodes.iter().map(row);
    output::write(&match options.output {
        Format::Text => columns(&rows.map(labelled).collect::<Vec<_>>()).into_bytes(),
        Format::Table => {
            let mut table = Table::new(&["NAME", "PASS", "KEYS", "BYTES", "PIECES", "LEFT OUT", "RESULT"]);
            rows.for_each(|row| table.push(row));
            table.take()
        }
        Format::Json => {
            let nodes: Vec<Value> = nodes.iter().map(found_json).collect();
            output::document(&json!({ "members": nodes }))
        }
    })?;
    if nodes.iter().any(|node| node.outcome.is_ok()) {
        return Ok(Outcome::Done);
    }
    let refusal = nodes
        .into_iter()
        .find_map(|node| node.outcome.err().filter(is_refusal));
    Err(refusal.map_or(CommandError::NobodyAnswers, CommandError::from))
}

/// Returns whether the member was reached.
fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Rejected(_))
}

fn row(node: &Found) -> Vec<String> {
    let state = match &node.outcome {
        Ok(state) => state,
        Err(error) => {
            let state = if is_refusal(error) {
                "refused"
            } else {
                "unreachable"
            };
            return cells(&node.name, [state, "-", "-", "-", "-"], error.to_string());
        }
    };
    let result = result(state);
    let Some(pass) = &state.pass else {
        return cells(&node.name, ["none seen", "-", "-", "-", "-"], result);
    };
    let [keys, bytes, pieces, left_out] =
        [pass.keys, pass.bytes, pass.pieces, pass.left_out].map(|number| number.to_string());
    cells(
        &node.name,
        [&when(pass), &keys, &bytes, &pieces, &left_out],
        result,
    )
}

/// Adds labels to the numbers of a row, for output without a header.
fn labelled(mut row: Vec<String>) -> Vec<String> {
    let numbers = row.iter_mut().skip(2);
    for (cell, label) in numbers.zip(["keys", "bytes", "pieces", "left out"]) {
        if cell != "-" {
            *cell = format!("{label} {cell}");
        }
    }
    row
}

fn cells(name: &str, middle: [&str; 5], result: String) -> Vec<String> {
    let mut row = vec![name.to_owned()];
    row.extend(middle.map(str::to_owned));
    row.push(result);
    row
}

fn when(pass: &ScrubPass) -> String {
    match pass.ended_ms_ago {
        None => format!("under way for {} s", pass.began_ms_ago / 1000),
        Some(ms_ago) => format!("ended {} s ago", ms_ago / 1000),
    }
}

/// Summarises the result in a sentence.
fn result(state: &ScrubState) -> String {
    let compared = compared(state);
    match state.files.as_ref().filter(|files| !files.damage.is_empty()) {
        Some(files) => format!("{compared}; damaged files: {}", files.damage.join("; ")),
        None => compared,
    }
}

fn compared(state: &ScrubState) -> String {
    if let Some(quarantine) = &state.quarantine {
        return format!("in quarantine: {quarantine}");
    }
    if !state.differing.is_empty() {
        let differing: Vec<String> = state
            .differing
            .iter()
            .map(|member| {
                let keys = member
                    .keys
                    .as_ref()
                    .map_or(String::new(), |keys| format!(", keys {keys}"));
                format!("{} differs since entry {}{keys}", member.name, member.since_index)
            })
            .collect();
        return differing.join("; ");
    }
    let Some(pass) = &state.pass else {
        return "-".to_owned();
    };
    let agreed: Vec<String> = pass
        .agreed
        .iter()
        .map(|(name, pieces)| format!("{name} ({pieces} of {})", pass.pieces))
        .collect();
    match agreed.is_empty() {
        true => "not compared yet".to_owned(),
        false => format!("the same as {}", agreed.join(", ")),
    }
}

fn found_json(node: &Found) -> Value {
    match &node.outcome {
        Ok(state) => {
            let mut output = state_json(state);
            output["id"] = json!(node.name);
            output["endpoint"] = json!(node.address);
            output["reachable"] = json!(true);
            output
        }
        Err(error) => json!({
            "id": node.name,
            "endpoint": node.address,
            "reachable": is_refusal(error),
            "error": error.to_string(),
        }),
    }
}

/// Returns the fields of `GET /v1/scrub`.
fn state_json(state: &ScrubState) -> Value {
    let differing = state.differing.iter().map(|member| {
        json!({
            "id": &*member.name.0,
            "since_index": member.since_index,
            "keys": member.keys,
        })
    });
    json!({
        "pass": state.pass.as_ref().map(pass_json),
        "differing": differing.collect::<Vec<_>>(),
        "quarantine": state.quarantine,
        "files": state.files.as_ref().map(files_json),
    })
}

fn files_json(files: &CheckedFiles) -> Value {
    json!({
        "checked_ms_ago": files.ms_ago,
        "bytes": files.bytes,
        "damage": files.damage,
    })
}

fn pass_json(pass: &ScrubPass) -> Value {
    let agreed = pass.agreed.iter();
    let agreed = agreed.map(|(name, pieces)| json!({ "id": &*name.0, "pieces": pieces }));
    let mut output = json!({
        "first_index": pass.first_index,
        "last_index": pass.last_index,
        "began_ms_ago": pass.began_ms_ago,
        "pieces": pass.pieces,
        "left_out": pass.left_out,
        "keys": pass.keys,
        "bytes": pass.bytes,
        "agreed": agreed.collect::<Vec<_>>(),
    });
    if let Some(ms_ago) = pass.ended_ms_ago {
        output["ended_ms_ago"] = json!(ms_ago);
    }
    output
}

#[cfg(test)]
mod tests {
    use raftkv_client::DifferingMember;

    use super::*;

    fn pass() -> ScrubPass {
        ScrubPass {
            first_index: 5,
            last_index: 7,
            began_ms_ago: 20_000,
            ended_ms_ago: Some(3_000),
            pieces: 2,
            left_out: 0,
            keys: 10,
            bytes: 99,
            agreed: vec![("n2".into(), 2)],
        }
    }

    #[test]
    fn a_row_reports_what_came_of_it() {
        let found = |state| Found {
            name: "n1".to_owned(),
            address: "h:1".to_owned(),
            outcome: Ok(state),
        };
        let agreed = ScrubState {
            pass: Some(pass()),
            ..ScrubState::default()
        };
        let expected = [
            "n1",
            "ended 3 s ago",
            "10",
            "99",
            "2",
            "0",
            "the same as n2 (2 of 2)",
        ];
        assert_eq!(row(&found(agreed.clone())), expected);
        assert_eq!(
            labelled(row(&found(agreed.clone())))[2..6],
            ["keys 10", "bytes 99", "pieces 2", "left out 0"]
        );
        let differing = DifferingMember {
            name: "n3".into(),
            since_index: 6,
            keys: Some("all".to_owned()),
        };
        let odd = ScrubState {
            differing: vec![differing],
            ..agreed
        };
        assert_eq!(result(&odd), "n3 differs since entry 6, keys all");
        let quarantined = ScrubState {
            quarantine: Some("why".to_owned()),
            ..odd
        };
        assert_eq!(result(&quarantined), "in quarantine: why");
        let rotten = ScrubState {
            files: Some(CheckedFiles {
                ms_ago: 1,
                bytes: 2,
                damage: vec!["rot".to_owned()],
            }),
            ..ScrubState::default()
        };
        assert_eq!(result(&rotten), "-; damaged files: rot");
        assert_eq!(row(&found(ScrubState::default()))[1], "none seen");
    }
}
