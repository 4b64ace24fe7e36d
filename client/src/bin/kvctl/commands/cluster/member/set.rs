//! `kvctl member set`, which changes one member at a time until the voters are those of a list.

use std::time::Duration;

use clap::Args;
use raftkv_client::command_line::{is_about_a_stranger, parse_duration};
use raftkv_client::{Client, Error, ErrorCode, Force, Member, MemberCommand, NodeName, Promotion};
use raftkv_protocol::Placement;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use crate::outcome::{CommandError, Exit};

/// Pause after a round that has changed nothing.
const PAUSE: Duration = Duration::from_millis(200);

/// Default time after which the command gives up.
const WAIT: Duration = Duration::from_secs(300);

/// Default time after which it gives up if a listed node cannot be added. Its name is probably mistyped.
const WAIT_FOR_NEW_NODE: Duration = Duration::from_secs(15);

/// Add, promote and remove members until exactly these nodes are the voters
///
/// New nodes must run with --join or --peers. No member is removed before all listed nodes vote. The command can be
/// repeated, and waits for a cluster that is still starting.
///
/// Example: kvctl member set node1 node2 node3
#[derive(Args, Debug)]
pub(crate) struct SetMembers {
    /// Names of all voters
    #[arg(value_name = "NAME", required = true, value_parser = parse_name)]
    names: Vec<NodeName>,
    /// Add and promote no node, and end as soon as no unlisted member is left
    #[arg(long)]
    remove_only: bool,
    /// Time after which the command gives up, with exit code 5. Default: 5m, or 15s if a listed node cannot be added
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

#[derive(Debug, Error)]
#[error("the members differ from the list after {after:?}: {obstacle}; run the command again to continue")]
struct Incomplete {
    after: Duration,
    obstacle: String,
}

/// The next step towards the listed voters.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Done,
    /// The first of these changes that the cluster accepts. A dead member may have to leave before a live one can.
    OneOf(Vec<MemberCommand>),
    /// This node must vote before a member is removed, and may not be added or promoted.
    Lacks(NodeName),
}

/// Result of one round.
enum Round {
    Done(Vec<Member>),
    Changed,
    Blocked(String),
    /// The cluster has refused all changes, among them the admission of a listed node.
    NotAdded(String),
}

impl SetMembers {
    /// Returns the resulting members. Each new obstacle is printed to standard error.
    pub(super) async fn run(&self, client: &Client) -> Result<Vec<Member>, CommandError> {
        Placement::check_names(&self.names).map_err(CommandError::Usage)?;
        let (start, mut reported) = (Instant::now(), String::new());
        let mut not_added_since = None;
        loop {
            let round = self.round(client).await;
            not_added_since =
                matches!(round, Ok(Round::NotAdded(_))).then(|| not_added_since.unwrap_or_else(Instant::now));
            let obstacle = match round {
                Ok(Round::Done(members)) => return Ok(members),
                Ok(Round::Changed) => continue,
                Ok(Round::Blocked(obstacle) | Round::NotAdded(obstacle)) => obstacle,
                Err(error) if is_permanent(&error) => return Err(error.into()),
                Err(error) => error.to_string(),
            };
            let (since, after) = match (self.wait, not_added_since) {
                (None, Some(since)) => (since, WAIT_FOR_NEW_NODE),
                (wait, _) => (start, wait.unwrap_or(WAIT)),
            };
            if since.elapsed() >= after {
                return Err(CommandError::Specific {
                    error: Box::new(Incomplete { after, obstacle }),
                    exit: Exit::OutcomeUnknown,
                });
            }
            if obstacle != reported {
                eprintln!("kvctl: waiting: {obstacle}");
                reported = obstacle;
            }
            sleep(PAUSE).await;
        }
    }

    async fn round(&self, client: &Client) -> Result<Round, Error> {
        let members = client.members().await?;
        let changes = match plan(&members, &self.names, self.remove_only) {
            Plan::Done => return Ok(Round::Done(members)),
            Plan::OneOf(changes) => changes,
            Plan::Lacks(name) => {
                let obstacle = format!("{name} is not a voter, so no member is removed");
                return Ok(Round::Blocked(obstacle));
            }
        };
        let adds = changes
            .iter()
            .any(|change| matches!(change, MemberCommand::Add { .. }));
        let mut refusals = Vec::new();
        for change in changes {
            match client.change_members(change).await {
                Ok(_) => return Ok(Round::Changed),
                Err(Error::Rejected(failure)) if failure.code == ErrorCode::MembershipRefused => {
                    refusals.push(failure.message);
                }
                Err(error) => return Err(error),
            }
        }
        refusals.dedup();
        let obstacle = refusals.join("; ");
        Ok(if adds {
            Round::NotAdded(obstacle)
        } else {
            Round::Blocked(obstacle)
        })
    }
}

/// During a replacement, a voter and a learner have the same name. Such a name does not count as a voter yet.
fn plan(members: &[Member], names: &[NodeName], remove_only: bool) -> Plan {
    let force = Force::No;
    let unlisted = members.iter().filter(|member| !names.contains(&member.name));
    let removals: Vec<_> = unlisted
        .map(|member| member.name.clone())
        .map(|name| MemberCommand::Remove { name, force })
        .collect();
    let named =
        |name: &NodeName| -> Vec<_> { members.iter().filter(|member| member.name == *name).collect() };
    let lacking: Vec<_> = names
        .iter()
        .filter(|name| !matches!(named(name)[..], [member] if member.voter))
        .collect();
    let step = |name: &NodeName| match named(name).is_empty() {
        true => MemberCommand::Add {
            name: name.clone(),
            address: None,
            promotion: Promotion::CaughtUp,
        },
        false => MemberCommand::Promote {
            name: name.clone(),
            force,
        },
    };
    match lacking.first() {
        Some(_) if !remove_only => Plan::OneOf(lacking.into_iter().map(step).collect()),
        _ if removals.is_empty() => Plan::Done,
        Some(name) => Plan::Lacks((*name).clone()),
        None => Plan::OneOf(removals),
    }
}

/// Returns whether the error is one of the command line or of the client's rights.
fn is_permanent(error: &Error) -> bool {
    match error {
        // A single node that is about to grow is refused until a new node has started.
        Error::Rejected(failure) if is_about_a_stranger(failure) => false,
        Error::Rejected(failure) => {
            matches!(failure.code, ErrorCode::PermissionDenied | ErrorCode::BadRequest)
        }
        other => matches!(other, Error::InvalidEndpoint { .. } | Error::Tls(_)),
    }
}

pub(super) fn parse_name(text: &str) -> Result<NodeName, &'static str> {
    match text.is_empty() || text.contains([',', ' ']) {
        true => Err("give each name as an argument of its own"),
        false => Ok(NodeName::from(text)),
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::NodeId;

    use super::*;

    /// Plans for members such as `a b?`, where `?` marks a learner.
    fn planned(members: &str, names: &str, remove_only: bool) -> String {
        let member = |word: &str| Member {
            name: word.trim_end_matches('?').into(),
            identity: NodeId(1),
            address: "host:1".into(),
            http: None,
            voter: !word.ends_with('?'),
        };
        let members: Vec<_> = members.split(' ').map(member).collect();
        let names: Vec<_> = names.split(' ').map(NodeName::from).collect();
        let word = |change: &MemberCommand| match change {
            MemberCommand::Add { name, .. } => format!("add {name}"),
            MemberCommand::Promote { name, .. } => format!("promote {name}"),
            MemberCommand::Remove { name, .. } => format!("remove {name}"),
            other => format!("{other:?}"),
        };
        match plan(&members, &names, remove_only) {
            Plan::Done => "done".to_owned(),
            Plan::Lacks(name) => format!("lacks {name}"),
            Plan::OneOf(changes) => changes.iter().map(word).collect::<Vec<_>>().join(", "),
        }
    }

    #[test]
    fn no_member_is_removed_before_all_listed_nodes_vote() {
        for (members, names, usual, remove_only) in [
            ("a b c", "c a b", "done", "done"),
            ("a b?", "a b c", "promote b, add c", "done"),
            ("a b c?", "a", "remove b, remove c", "remove b, remove c"),
            ("a b c", "a b d", "add d", "lacks d"),
            ("a b c d?", "a b d", "promote d", "lacks d"),
            ("a b b? c", "a b", "promote b", "lacks b"),
        ] {
            assert_eq!(planned(members, names, false), usual, "{members} to {names}");
            assert_eq!(planned(members, names, true), remove_only, "{members} to {names}");
        }
    }
}
