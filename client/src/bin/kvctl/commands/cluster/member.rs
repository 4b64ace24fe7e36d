//! `kvctl member`

mod set;

use std::time::Duration;

use clap::{Args, Subcommand};
use raftkv_cli::MemberDocument;
use raftkv_client::{Address, Client, Error, Force, Member, MemberCommand, NodeName, Promotion, Reservation};
use serde_json::json;

use self::set::SetMembers;
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::table::{Table, columns};
use crate::output::{self, Format};

/// Maximum number of checks for the new leader, and the pause between them. Together they last longer than a
/// heartbeat takes to reach every member.
const LOOKS: usize = 10;
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// List the members of the cluster, change them, or transfer leadership
///
/// Every change prints the resulting list of members; transfer-leader prints the new leader.
///
/// Example: kvctl member add node4
#[derive(Args, Debug)]
pub(crate) struct MemberArguments {
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// Membership commands.
#[derive(Subcommand, Debug)]
pub(crate) enum Action {
    /// Print the members, and the reservations that were added through the etcd API
    List,
    /// Add a new node that was started with --join; it becomes a voter once it has caught up
    Add {
        /// Name of the node, as given by its --id
        name: String,
        /// Address of the new node, if it was started without --join
        #[arg(long, value_name = "HOST:PORT")]
        address: Option<String>,
        /// Add the node as a learner: it does not vote until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter
    Promote {
        /// Name of the learner
        name: String,
        /// Promote the node even if it has not caught up
        #[arg(long)]
        force: bool,
    },
    /// Remove a member permanently, or a reservation
    Remove {
        /// Name of the member, or id of the reservation
        name: String,
        /// Remove it even if the remaining members have no live majority
        #[arg(long)]
        force: bool,
    },
    /// Replace a member that lost its data with a new node of the same name, started with --join
    Replace {
        /// Name of the member and of the new node
        name: String,
        /// Replace the member even if it is alive
        #[arg(long)]
        force: bool,
    },
    Set(SetMembers),
    /// Name the members that should lead; without names, clear the list
    ///
    /// Leadership moves to one of them whenever it is a healthy voter and has caught up. `kvctl status` shows the list.
    Prefer {
        /// Names of the members
        #[arg(value_name = "NAME", value_parser = set::parse_name)]
        names: Vec<NodeName>,
    },
    /// Make exactly these members the voters, and all others learners, in one change
    ///
    /// New voters must have caught up, and a majority of the listed members must answer. No member is removed.
    Voters {
        /// Names of all voters
        #[arg(value_name = "NAME", required = true, value_parser = set::parse_name)]
        names: Vec<NodeName>,
    },
    /// Transfer leadership to another member
    ///
    /// A transfer to a member that is not preferred suspends the preference for 10 minutes.
    TransferLeader {
        /// Name of the new leader. Default: the member that can take over soonest
        name: Option<String>,
    },
}

impl MemberArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        self.act(options).await.map_err(|error| match error {
            CommandError::Client(Error::OutcomeUnknown { reason }) => CommandError::MembersUnknown(reason),
            other => other,
        })
    }

    async fn act(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let members = match &self.action {
            Action::Set(set) => Some(set.run(&client).await?),
            Action::Prefer { names } => Some(client.prefer_leaders(names.clone()).await?),
            Action::Voters { names } => Some(client.set_voters(names.clone()).await?),
            _ => None,
        };
        if let Some(members) = members {
            output::write_change(&printed(options.output, &members, &[]))?;
            return Ok(Outcome::Done);
        }
        if let Action::Remove { name, .. } = &self.action
            && let Some(reservation) = reservation_named(&client, name).await?
        {
            client.remove_reservation(reservation.id).await?;
            let (members, mut reservations) = (client.members().await?, client.reservations().await?);
            // The node that answers may not have applied the removal yet.
            reservations.retain(|other| other.id != reservation.id);
            output::write_change(&printed(options.output, &members, &reservations))?;
            return Ok(Outcome::Done);
        }
        match self.action.command() {
            None => {
                let (members, reservations) = (client.members().await?, client.reservations().await?);
                output::write(&printed(options.output, &members, &reservations))?;
            }
            Some(command @ MemberCommand::TransferLeader { .. }) => {
                let before = client.checked_status().await?.leader;
                let members = client.change_members(command).await?;
                let leader = leader_after(&client, before).await;
                output::write_change(&handed_over(options.output, leader.as_ref(), &members))?;
            }
            Some(command) => {
                let members = client.change_members(command).await?;
                output::write_change(&printed(options.output, &members, &[]))?;
            }
        }
        Ok(Outcome::Done)
    }
}

impl Action {
    /// Returns the command to send to the cluster, or `None` if the action is no [`MemberCommand`].
    fn command(&self) -> Option<MemberCommand> {
        let node = |name: &String| NodeName::from(name.as_str());
        Some(match self {
            Action::List | Action::Set(_) | Action::Prefer { .. } | Action::Voters { .. } => return None,
            Action::Add {
                name,
                address,
                learner,
            } => MemberCommand::Add {
                name: node(name),
                address: address.as_deref().map(Address::from),
                promotion: if *learner {
                    Promotion::Asked
                } else {
                    Promotion::CaughtUp
                },
            },
            Action::Promote { name, force } => MemberCommand::Promote {
                name: node(name),
                force: forced(*force),
            },
            Action::Remove { name, force } => MemberCommand::Remove {
                name: node(name),
                force: forced(*force),
            },
            Action::Replace { name, force } => MemberCommand::Replace {
                name: node(name),
                force: forced(*force),
            },
            Action::TransferLeader { name } => MemberCommand::TransferLeader {
                to: name.as_ref().map(node),
            },
        })
    }
}

/// Returns the reservation whose id is `text`.
async fn reservation_named(client: &Client, text: &str) -> Result<Option<Reservation>, CommandError> {
    let Ok(id) = u64::from_str_radix(text, 16) else {
        return Ok(None);
    };
    let reservations = client.reservations().await?;
    Ok(reservations
        .into_iter()
        .find(|reservation| reservation.id.0 == id))
}

/// Returns the new leader, or `None` if the node that is asked still does not know it. It may learn of the
/// change a moment after the old leader has answered.
async fn leader_after(client: &Client, before: Option<NodeName>) -> Option<NodeName> {
    let mut known = None;
    for _ in 0..LOOKS {
        known = client.status().await.ok().and_then(|status| status.leader);
        if known.is_some() && known != before {
            break;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    known
}

fn handed_over(format: Format, leader: Option<&NodeName>, members: &[Member]) -> Vec<u8> {
    match (format, leader) {
        (Format::Text | Format::Table, Some(leader)) => format!("{leader} leads\n").into_bytes(),
        (Format::Text | Format::Table, None) => {
            b"leadership was transferred; run kvctl status to see the new leader\n".to_vec()
        }
        (Format::Json, leader) => {
            let members: Vec<_> = members.iter().map(MemberDocument::new).collect();
            output::document(&json!({ "leader": leader.map(ToString::to_string), "members": members }))
        }
    }
}

fn forced(force: bool) -> Force {
    match force {
        true => Force::Yes,
        false => Force::No,
    }
}

fn printed(format: Format, members: &[Member], reservations: &[Reservation]) -> Vec<u8> {
    let http = |member: &Member| member.http.as_ref().map_or("-".to_owned(), ToString::to_string);
    let row = |member: &Member| {
        vec![
            member.name.to_string(),
            if member.voter { "voter" } else { "learner" }.to_owned(),
            member.address.to_string(),
            http(member),
        ]
    };
    let reserved_row = |reservation: &Reservation| {
        let (id, urls) = (reservation.id.to_string(), reservation.peer_urls.join(","));
        vec![id, "reserved".to_owned(), urls, "-".to_owned()]
    };
    let rows = members
        .iter()
        .map(row)
        .chain(reservations.iter().map(reserved_row));
    match format {
        Format::Text => columns(&rows.collect::<Vec<_>>()).into_bytes(),
        Format::Table => {
            let mut table = Table::new(&["NAME", "ROLE", "ADDRESS", "HTTP"]);
            rows.for_each(|row| table.push(row));
            table.take()
        }
        Format::Json => {
            let members: Vec<_> = members.iter().map(MemberDocument::new).collect();
            let mut document = json!({ "members": members });
            if !reservations.is_empty() {
                document["reservations"] = reservations.iter().map(reservation_json).collect();
            }
            output::document(&document)
        }
    }
}

fn reservation_json(reservation: &Reservation) -> serde_json::Value {
    json!({
        "id": reservation.id.to_string(),
        "peer_urls": reservation.peer_urls,
        "learner": reservation.promotion == Promotion::Asked,
    })
}
