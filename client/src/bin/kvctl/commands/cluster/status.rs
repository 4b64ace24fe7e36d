//! `kvctl status`

mod repeating;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use raftkv_cli::StatusDocument;
use raftkv_client::command_line::{endpoint_of, parse_duration};
use raftkv_client::connection::ConnectionError;
use raftkv_client::{
    Client, ClusterId, Error, ErrorCode, Member, NodeInfo, Repair, RepairStep, RoleName, Status as NodeStatus,
};
use raftkv_protocol::{Address, NodeName, Reason, RejectionCode, format_duration};
use serde_json::{Value, json};

use crate::commands::cluster::cluster_version;
use crate::connection::Options;
use crate::connection::each::{ask_each, ask_each_with};
use crate::outcome::{CommandError, Outcome};
use crate::output::limits::InForce;
use crate::output::table::{Table, columns};
use crate::output::{self, Format};

/// Width of lines beyond which the text on a terminal omits the log indexes.
const NARROW_COLUMNS: usize = 80;

/// Print the status of all nodes
///
/// Asks every endpoint, and every member that they report, for its own status. It also shows how far back the history
/// reaches, the lag of each learner, and the preferred leaders. With the token or certificate of an administrator, it adds
/// the rate limits.
#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Wait up to this time until the cluster is ready, such as 30s; else exit with 3. It needs a leader, and all
    /// members ready, without a backlog
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Ask every second and print the status when it has changed, until interrupted
    #[arg(long, conflicts_with = "wait")]
    watch: bool,
}

/// Status of the node at an address, or the reason why there is none.
struct Found {
    address: String,
    /// The member that was expected at the address.
    member: Option<String>,
    outcome: Result<NodeStatus, Error>,
    /// Versions and warnings; `None`: no answer.
    info: Option<NodeInfo>,
}

impl Found {
    fn warnings(&self) -> &[String] {
        self.info.as_ref().map_or(&[], |info| &info.warnings)
    }

    fn repairs(&self) -> &[Repair] {
        self.info.as_ref().map_or(&[], |info| &info.repairs)
    }

    /// Returns whether the node runs, but has a release that this program does not talk to.
    fn is_incompatible(&self) -> bool {
        let rejected = self.outcome.as_ref().err().and_then(rejection);
        rejected == Some(RejectionCode::UnsupportedVersion)
    }

    /// The word in place of the role, for a node without a status.
    fn absence(&self) -> &'static str {
        match self.is_incompatible() {
            true => "incompatible",
            false => "unreachable",
        }
    }
}

impl Status {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        if let Some(limit) = self.wait {
            return repeating::wait(options, limit).await;
        }
        if self.watch {
            return repeating::watch(options).await;
        }
        let survey = Survey::take(options, options.timeout)
            .await?
            .with_limits(options)
            .await?;
        output::write(&survey.formatted(options.output))?;
        survey.print_remarks(options.output);
        let nodes = survey.nodes;
        if options.output != Format::Json && lacks_majority(&nodes) {
            eprintln!(
                "kvctl: no reachable node knows a leader: writes fail, and only stale reads are answered, until a majority of \
                 the members can reach each other. Read the logs of the silent nodes, and start them again. Only \
                 if the majority is lost for ever, run `raftkv recover` on a copy of a surviving data directory"
            );
        }
        match nodes.iter().any(|node| node.outcome.is_ok()) {
            true => Ok(Outcome::Done),
            false => Err(CommandError::NobodyAnswers),
        }
    }
}

/// Answers of all nodes.
struct Survey {
    nodes: Vec<Found>,
    members: BTreeMap<String, Member>,
    cluster: Option<ClusterId>,
    limits: InForce,
}

impl Survey {
    /// Asks the endpoints, and then the other members that they report. `limit` is the time for each answer.
    async fn take(options: &Options, limit: Duration) -> Result<Survey, Error> {
        Survey::take_knowing(options, limit, BTreeMap::new()).await
    }

    /// Like [`Survey::take`], but asks the `known` members if no endpoint reports any.
    async fn take_knowing(
        options: &Options,
        limit: Duration,
        known: BTreeMap<String, Member>,
    ) -> Result<Survey, Error> {
        let reported_or = |found: &[Found], known| {
            Some(members(found))
                .filter(|members| !members.is_empty())
                .unwrap_or(known)
        };
        let mut found = ask(options, &options.endpoints(), limit).await?;
        let members = reported_or(&found, known);
        found.extend(ask(options, &unasked(&found, &members, &options.endpoints()), limit).await?);
        let members = reported_or(&found, members);
        if let Some(refusal) = refusal(&found) {
            return Err(refusal);
        }
        for node in &mut found {
            node.member = name_at(&members, &node.address).map(str::to_owned);
        }
        let names = names_by_address(&found);
        let mut nodes = once_per_node(found);
        let cluster = main_cluster(&nodes, &options.endpoints());
        if let Some((status, _)) = most_current(&nodes, cluster) {
            nodes.extend(displaced(&status.members, &names, &options.endpoints()));
        }
        Ok(Survey {
            nodes,
            members,
            cluster,
            limits: InForce::default(),
        })
    }

    /// Adds the rate limits, if a leader has answered.
    async fn with_limits(mut self, options: &Options) -> Result<Survey, Error> {
        let leads =
            |status: &NodeStatus| status.role == RoleName::Leader && !is_of_another(status, self.cluster);
        let leader = self
            .nodes
            .iter()
            .find(|node| node.outcome.as_ref().is_ok_and(leads));
        let address = leader.map(|leader| leader.address.clone());
        let answers = ask_each(options, address, |client| async move {
            Ok(InForce::ask(&client).await)
        });
        if let Some((_, Ok(limits))) = answers.await?.pop() {
            self.limits = limits;
        }
        Ok(self)
    }

    /// Prints warnings, repairs and facts about the cluster to standard error, so that the output has one line per node.
    fn print_remarks(&self, format: Format) {
        if format == Format::Json {
            return;
        }
        let mut infos = BTreeMap::new();
        for node in &self.nodes {
            let Ok(status) = &node.outcome else { continue };
            for warning in node.warnings() {
                eprintln!("warning: {}: {warning}", status.name);
            }
            for repair in node.repairs() {
                eprintln!("repair: {}: {repair}", status.name);
            }
            if !is_of_another(status, self.cluster) {
                infos.entry(status.name.to_string()).or_insert(node.info.as_ref());
            }
        }
        if let Some((status, info)) = most_current(&self.nodes, self.cluster) {
            sites::remarks(&self.nodes, status, &info.sites)
                .iter()
                .for_each(|remark| eprintln!("{remark}"));
        }
        self.limits.remarks().for_each(|remark| eprintln!("{remark}"));
        // An undo can go to any node, so the shortest history counts.
        let ages = infos
            .values()
            .flatten()
            .filter_map(|info| info.details.history_seconds);
        if let Some(age) = ages.min().map(Duration::from_secs) {
            eprintln!("history reaches back {}", format_duration(age));
        }
        let infos: Vec<_> = self.members.keys().map(|name| *infos.get(name)?).collect();
        if let Some(summary) = cluster_version::summary(&infos) {
            eprintln!("{summary}");
        }
    }

    /// The output without the age of the history, which grows even if nothing happens.
    fn without_ages(&self, format: Format) -> Vec<u8> {
        if format != Format::Json {
            return self.formatted(format);
        }
        let mut all = json(&self.nodes, self.cluster);
        for member in all["members"].as_array_mut().into_iter().flatten() {
            member["history_seconds"] = Value::Null;
        }
        output::document(&all)
    }

    fn formatted(&self, format: Format) -> Vec<u8> {
        match format {
            Format::Text => {
                let text = |is_narrow| text(&self.nodes, self.cluster, is_narrow);
                let is_wide = text(false).lines().any(|line| line.len() > NARROW_COLUMNS);
                text(is_wide && io::stdout().is_terminal()).into_bytes()
            }
            Format::Table => table(&self.nodes, self.cluster),
            Format::Json => output::document(&self.limits.added_to(json(&self.nodes, self.cluster))),
        }
    }
}

/// Returns the refusal of this client's credentials or release, if no node has accepted them. Waiting would not help.
fn refusal(found: &[Found]) -> Option<Error> {
    if found.iter().any(|node| node.outcome.is_ok()) {
        return None;
    }
    found.iter().find_map(|node| match &node.outcome {
        Err(Error::Rejected(failure)) if failure.code == ErrorCode::PermissionDenied => {
            Some(Error::Rejected(failure.clone()))
        }
        Err(error) if node.is_incompatible() => Some(error.clone()),
        _ => None,
    })
}

/// Asks the nodes at all of these addresses in parallel.
async fn ask(options: &Options, addresses: &[String], limit: Duration) -> Result<Vec<Found>, Error> {
    let both = |client: Client| async move {
        // The status comes first, because a node that is not ready yet does not know all its warnings.
        let both = async { Ok((client.status().await?, client.node_info().await?)) };
        let answer = tokio::time::timeout(limit, both).await;
        answer.unwrap_or(Err(Error::TimedOut { after: limit }))
    };
    let mut answers = ask_each(options, addresses.iter().cloned(), both).await?;
    // The status needs no login, and tells why a node cannot check one.
    let undecided = answers
        .iter()
        .filter(|(_, answer)| answer.as_ref().is_err_and(is_undecided_login));
    let undecided: Vec<_> = undecided.map(|(address, _)| address.clone()).collect();
    let anonymous = || options.tls.apply_certificates(Client::builder());
    for (address, answer) in ask_each_with(anonymous, options, undecided, both).await? {
        if let Some(first) = answers.iter_mut().find(|first| first.0 == address)
            && answer.is_ok()
        {
            first.1 = answer;
        }
    }
    let found = |(address, answer): (_, Result<(_, NodeInfo), _>)| Found {
        address,
        member: None,
        info: answer.as_ref().ok().map(|(_, info)| info.clone()),
        outcome: answer.map(|(status, _)| status),
    };
    Ok(answers.into_iter().map(found).collect())
}

/// Returns whether a node may have refused a login because it does not know the users.
fn is_undecided_login(error: &Error) -> bool {
    rejection(error) == Some(RejectionCode::ShuttingDown) || matches!(error, Error::NoLeader(_))
}

/// Returns why the handshake with a node has failed, if that is the error.
fn rejection(error: &Error) -> Option<RejectionCode> {
    let Error::Unreachable(cause) = error else {
        return None;
    };
    match &**cause {
        ConnectionError::Rejected { rejection, .. } => Some(rejection.code),
        _ => None,
    }
}

/// Returns all members that the nodes report, by name. If nodes disagree about a member, the report with the
/// highest term counts.
fn members(found: &[Found]) -> BTreeMap<String, Member> {
    let mut statuses: Vec<&NodeStatus> = found
        .iter()
        .filter_map(|found| found.outcome.as_ref().ok())
        .collect();
    statuses.sort_by_key(|status| status.term);
    let named = statuses.iter().flat_map(|status| &status.members);
    named
        .map(|member| (member.name.to_string(), member.clone()))
        .collect()
}

fn is_fenced(status: &NodeStatus) -> bool {
    let reason = status.not_ready_because.as_deref();
    reason.is_some_and(|reason| Reason::Fenced.is_stated_by(reason))
}

/// Returns whether a node is a suspended copy of a member. It has the name and the role of that member, so only its
/// reason tells.
fn is_copy(status: &NodeStatus) -> bool {
    let reason = status.not_ready_because.as_deref().unwrap_or_default();
    !status.ready && Reason::CopiedDirectory.is_stated_by(reason)
}

/// Returns the addresses of members that have neither answered nor been asked.
fn unasked(found: &[Found], members: &BTreeMap<String, Member>, given: &[String]) -> Vec<String> {
    let answered: BTreeSet<String> = found
        .iter()
        .filter_map(|found| found.outcome.as_ref().ok())
        .filter(|status| !is_copy(status))
        .map(|status| status.name.to_string())
        .collect();
    let was_asked = |address: &str| found.iter().any(|found| found.address == address);
    let unanswered = members
        .values()
        .filter(|member| !answered.contains(&*member.name.0));
    unanswered
        .map(|member| endpoint_of(member, given))
        .filter(|address| !was_asked(address))
        .collect()
}

/// Returns the name of the node that has answered at each address.
fn names_by_address(found: &[Found]) -> BTreeMap<String, NodeName> {
    let named = |found: &Found| Some((found.address.clone(), found.outcome.as_ref().ok()?.name.clone()));
    found.iter().filter_map(named).collect()
}

/// Returns an entry for each silent member at whose address another node has answered.
fn displaced(members: &[Member], names: &BTreeMap<String, NodeName>, given: &[String]) -> Vec<Found> {
    let is_silent = |member: &&Member| names.values().all(|name| *name != member.name);
    let entry = |member: &Member| {
        let address = endpoint_of(member, given);
        let cause = ConnectionError::Connect {
            address: Address(address.as_str().into()),
            source: io::Error::other(format!("the node there is {}", names.get(&address)?)),
        };
        Some(Found {
            address,
            member: Some(member.name.to_string()),
            outcome: Err(Error::Unreachable(cause.into())),
            info: None,
        })
    };
    members.iter().filter(is_silent).filter_map(entry).collect()
}

/// Merges several addresses of one node into one entry. Nodes that answered come first, sorted by name, and a copy
/// follows its original.
fn once_per_node(found: Vec<Found>) -> Vec<Found> {
    let (mut answered, mut silent): (Vec<Found>, Vec<Found>) =
        found.into_iter().partition(|found| found.outcome.is_ok());
    let node = |found: &Found| {
        let status = found.outcome.as_ref().ok();
        status.map(|status| {
            (
                status.name.clone(),
                status.cluster,
                is_copy(status),
                is_fenced(status),
            )
        })
    };
    answered.sort_by_key(node);
    answered.dedup_by_key(|found| node(found));
    silent.sort_by(|a, b| a.address.cmp(&b.address));
    silent.dedup_by(|a, b| a.address == b.address);
    answered.append(&mut silent);
    answered
}

/// Returns the cluster to which most of the `given` endpoints belong; on a tie, the one with more answers, and then members.
/// Nodes of another cluster are marked in the output: a member that was started with an empty data directory
/// may have formed its own cluster.
fn main_cluster(nodes: &[Found], given: &[String]) -> Option<ClusterId> {
    let mut clusters: BTreeMap<ClusterId, (usize, usize, usize)> = BTreeMap::new();
    for node in nodes {
        if let Ok(status) = &node.outcome
            && let Some(cluster) = status.cluster
        {
            let (endpoints, nodes, members) = clusters.entry(cluster).or_default();
            *endpoints += usize::from(given.contains(&node.address));
            *nodes += 1;
            *members = status.members.len().max(*members);
        }
    }
    let largest = clusters.into_iter().max_by_key(|(_, size)| *size);
    largest.map(|(cluster, _)| cluster)
}

/// The answers of the leader, or else of the node that has committed the most.
fn most_current(nodes: &[Found], cluster: Option<ClusterId>) -> Option<(&NodeStatus, &NodeInfo)> {
    let answers = nodes
        .iter()
        .filter_map(|node| node.outcome.as_ref().ok().zip(node.info.as_ref()));
    let ours = answers.filter(|(status, _)| status.cluster == cluster);
    ours.max_by_key(|(status, _)| (status.role == RoleName::Leader, status.commit_index))
}

fn is_of_another(status: &NodeStatus, cluster: Option<ClusterId>) -> bool {
    status.cluster.is_some() && status.cluster != cluster
}

/// Returns the reason why a node does not answer, without the client's remark about other endpoints: here
/// each node is asked separately.
fn why(error: &Error) -> String {
    match error {
        Error::Unreachable(connection) => connection.to_string(),
        other => other.to_string(),
    }
}

/// Reports whether no node knows a leader, and a voter answers that misses a majority. Nodes that answer name their own
/// trouble, such as a full disk, and the line of a new, restored, suspended, fenced or incompatible node has better advice
/// than a recovery.
fn lacks_majority(nodes: &[Found]) -> bool {
    let answered = || nodes.iter().filter_map(|node| node.outcome.as_ref().ok());
    let misses_majority = |status: &NodeStatus| {
        let voters = || status.members.iter().filter(|member| member.voter);
        let running = voters().filter(|voter| answered().any(|other| other.name == voter.name));
        running.count() <= voters().count() / 2
    };
    answered().any(|status| status.role != RoleName::Learner && !is_fenced(status) && misses_majority(status))
        && answered().all(|status| status.leader.is_none())
        && !nodes.iter().any(Found::is_incompatible)
}

fn name_at<'a>(members: &'a BTreeMap<String, Member>, address: &str) -> Option<&'a str> {
    members
        .values()
        .find(|member| endpoint_of(member, &[address.to_owned()]) == address)
        .map(|member| &*member.name.0)
}

fn text(nodes: &[Found], cluster: Option<ClusterId>, is_narrow: bool) -> String {
    let rows: Vec<Vec<String>> = nodes
        .iter()
        .map(|node| match &node.outcome {
            Ok(status) => vec![
                status.name.to_string(),
                shown_role(status).to_owned(),
                node.address.clone(),
                format!("term {}", status.term),
                format!("revision {}", status.revision),
                match status.commit_index.saturating_sub(status.applied_index) {
                    0 if is_narrow => String::new(),
                    behind if is_narrow => format!("{behind} to apply"),
                    _ => format!("applied {} of {}", status.applied_index, status.commit_index),
                },
                readiness(node, status, cluster),
            ],
            Err(error) => {
                let name = node.member.as_deref().unwrap_or("-").to_owned();
                vec![name, node.absence().to_owned(), node.address.clone(), why(error)]
            }
        })
        .collect();
    // The last cell of a row may be long, so it must not widen a column of the other rows.
    let (cells, ends): (Vec<_>, Vec<_>) = rows
        .into_iter()
        .map(|mut row| {
            let end = row.pop().unwrap_or_default();
            (row, end)
        })
        .unzip();
    let lines = columns(&cells);
    lines
        .lines()
        .zip(ends)
        .map(|(line, end)| format!("{line}  {end}\n"))
        .collect()
}

fn table(nodes: &[Found], cluster: Option<ClusterId>) -> Vec<u8> {
    let header = [
        "NAME",
        "ROLE",
        "ADDRESS",
        "TERM",
        "REVISION",
        "APPLIED",
        "COMMITTED",
        "STATE",
    ];
    let mut table = Table::new(&header);
    for node in nodes {
        table.push(match &node.outcome {
            Ok(status) => vec![
                status.name.to_string(),
                shown_role(status).to_owned(),
                node.address.clone(),
                status.term.to_string(),
                status.revision.to_string(),
                status.applied_index.to_string(),
                status.commit_index.to_string(),
                readiness(node, status, cluster),
            ],
            Err(error) => {
                let name = node.member.as_deref().unwrap_or("-");
                let mut row = vec![name, node.absence(), &node.address, "-", "-", "-", "-"];
                let error = why(error);
                row.push(&error);
                row.into_iter().map(str::to_owned).collect()
            }
        });
    }
    table.take()
}

fn readiness(node: &Found, status: &NodeStatus, cluster: Option<ClusterId>) -> String {
    let ready = match (&status.not_ready_because, status.ready) {
        (None, true) => "ready".to_owned(),
        (Some(hindrance), true) => format!("ready, but {hindrance}"),
        (Some(reason), false) => format!("not ready: {reason}"),
        (None, false) => "not ready".to_owned(),
    };
    let ready = match node.warnings().len() {
        0 => ready,
        1 => format!("{ready}, 1 warning"),
        count => format!("{ready}, {count} warnings"),
    };
    let has = |step| node.repairs().iter().any(|repair| repair.step == step);
    let ready = match node
        .repairs()
        .iter()
        .all(|repair| repair.step == RepairStep::Done)
    {
        true if has(RepairStep::Done) => format!("{ready}, repaired"),
        true => ready,
        false if has(RepairStep::Stopped) => format!("{ready}, repair stopped"),
        false => format!("{ready}, repairing"),
    };
    match status.cluster.filter(|_| is_of_another(status, cluster)) {
        Some(other) => format!("belongs to another cluster ({other}), {ready}"),
        None => ready,
    }
}

fn json(nodes: &[Found], cluster: Option<ClusterId>) -> Value {
    let current = most_current(nodes, cluster);
    let document = |node: &Found| {
        let mut document = match &node.outcome {
            Ok(status) => status_json(node, status, cluster),
            Err(error) => json!({
                "id": node.member,
                "endpoint": node.address,
                "reachable": false,
                "error": why(error),
            }),
        };
        let cluster_of = node.outcome.as_ref().ok().or(current.map(|(status, _)| status));
        let lag = cluster_of
            .zip(document["id"].as_str())
            .and_then(|(status, name)| sites::lag(nodes, status, name));
        if let Some(seconds) = lag {
            document["lag_seconds"] = json!(seconds);
        }
        document
    };
    let mut all = json!({ "members": Vec::from_iter(nodes.iter().map(document)) });
    if let Some((_, info)) = current.filter(|(_, info)| !info.sites.preferred.is_empty()) {
        all["preferred_leaders"] = json!(info.sites.preferred);
    }
    all
}

/// Returns the fields of `GET /status`, with the endpoint that answered.
fn status_json(node: &Found, status: &NodeStatus, cluster: Option<ClusterId>) -> Value {
    let mut document = json!(StatusDocument::new(status, node.info.as_ref()));
    // Scripts rely on these fields, which `GET /status` omits when they are empty.
    add_missing(
        &mut document,
        &[
            "not_ready_because",
            "hindrance",
            "cluster_version",
            "highest_cluster_version",
        ],
        &Value::Null,
    );
    add_missing(&mut document, &["warnings", "repairs"], &json!([]));
    for repair in document["repairs"].as_array_mut().into_iter().flatten() {
        add_missing(repair, &["obstacle"], &Value::Null);
    }
    document["endpoint"] = json!(node.address);
    document["reachable"] = json!(true);
    document["in_another_cluster"] = json!(is_of_another(status, cluster));
    document
}

fn add_missing(object: &mut Value, fields: &[&str], empty: &Value) {
    for field in fields {
        if object.get(field).is_none() {
            object[field] = empty.clone();
        }
    }
}

/// The role for people. JSON has only the released names, in which a fenced voter is a follower.
fn shown_role(status: &NodeStatus) -> &'static str {
    match (is_fenced(status), status.role) {
        (true, RoleName::Learner) => "fenced learner",
        (true, _) => "fenced voter",
        (false, other) => role(other),
    }
}

fn role(role: RoleName) -> &'static str {
    match role {
        RoleName::Leader => "leader",
        RoleName::Follower => "follower",
        RoleName::Candidate => "candidate",
        RoleName::Learner => "learner",
    }
}

#[cfg(test)]
mod tests {
    use raftkv_client::Revision;

    use super::*;

    /// The answer of one of three voters, which knows no leader.
    fn without_leader(name: &str) -> Found {
        let voter = |name: &str| Member {
            name: name.into(),
            identity: raftkv_protocol::NodeId(1),
            address: name.into(),
            http: None,
            voter: true,
        };
        let status = NodeStatus {
            name: name.into(),
            role: RoleName::Follower,
            leader: None,
            term: 1,
            commit_index: 1,
            applied_index: 1,
            revision: Revision(1),
            cluster: Some(ClusterId(1)),
            version: String::new(),
            ready: false,
            not_ready_because: None,
            members: ["a", "b", "c"].map(voter).into(),
        };
        Found {
            address: name.to_owned(),
            member: None,
            outcome: Ok(status),
            info: None,
        }
    }

    #[test]
    fn a_recovery_is_advised_only_if_a_majority_is_silent() {
        let nodes = ["a", "b", "c"].map(without_leader);
        assert_eq!(
            [1, 2, 3].map(|answers| lacks_majority(&nodes[..answers])),
            [true, false, false]
        );
    }

    #[test]
    fn a_node_of_an_old_release_is_named_and_is_no_reason_for_a_recovery() {
        let rejection = raftkv_protocol::Rejection {
            code: RejectionCode::UnsupportedVersion,
            message: "upgrade it".to_owned(),
        };
        let address = Address::from("b");
        let old = Found {
            outcome: Err(Error::Unreachable(
                ConnectionError::Rejected { address, rejection }.into(),
            )),
            ..without_leader("b")
        };
        let nodes = [without_leader("a"), old];
        assert!(!lacks_majority(&nodes));
        assert!(text(&nodes, None, true).contains("incompatible"));
        assert!(refusal(&nodes).is_none());
        assert!(refusal(&nodes[1..]).is_some_and(|error| error.to_string().contains("upgrade it")));
    }

    #[test]
    fn a_history_that_only_gets_older_is_no_change_to_watch() {
        let survey = |history_seconds| {
            let mut info = NodeInfo::new(None, raftkv_protocol::ClusterVersion::V1);
            info.details.history_seconds = Some(history_seconds);
            let info = Some(info);
            Survey {
                nodes: vec![Found {
                    info,
                    ..without_leader("a")
                }],
                members: BTreeMap::new(),
                cluster: None,
                limits: InForce::default(),
            }
        };
        let (earlier, later) = (survey(1), survey(2));
        assert_ne!(earlier.formatted(Format::Json), later.formatted(Format::Json));
        assert_eq!(
            earlier.without_ages(Format::Json),
            later.without_ages(Format::Json)
        );
    }

    #[test]
    fn a_member_and_its_successor_have_one_lag() {
        let mut node = without_leader("a");
        let mut info = NodeInfo::new(None, raftkv_protocol::ClusterVersion::V1);
        info.sites.lags_ms = vec![("c".into(), Some(500))];
        node.info = Some(info.clone());
        let mut status = node.outcome.clone().expect("an answer");
        status.members.push(status.members[2].clone());
        assert_eq!(
            sites::remarks(&[node], &status, &info.sites),
            ["lag of learners: c 0.5 s"]
        );
    }

    #[test]
    fn the_narrow_text_of_a_busy_cluster_fits_a_terminal() {
        let status = NodeStatus {
            name: "node1".into(),
            role: RoleName::Follower,
            leader: None,
            term: 120,
            commit_index: 1_234_567_890,
            applied_index: 1_234_567_890,
            revision: Revision(1_000_234_567_890),
            cluster: None,
            version: String::new(),
            ready: true,
            not_ready_because: None,
            members: Vec::new(),
        };
        let node = Found {
            address: "192.168.100.101:7001".to_owned(),
            member: None,
            outcome: Ok(status),
            info: None,
        };
        let line = text(&[node], None, true);
        assert_eq!(
            line,
            "node1  follower  192.168.100.101:7001  term 120  revision 1000234567890  ready\n"
        );
        assert!(line.len() <= NARROW_COLUMNS);
    }
}
