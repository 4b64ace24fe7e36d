//! `kvctl cluster-version`

use clap::{Args, Subcommand};
use raftkv_client::{ClusterVersion, Error, NodeInfo};
use serde_json::{Value, json};

use crate::connection::Options;
use crate::connection::each::{MemberAnswer, ask_members};
use crate::outcome::{CommandError, Outcome};
use crate::output::table::{Table, columns};
use crate::output::{self, Format};

/// Print the cluster version, or raise it after an upgrade
///
/// The cluster version selects the commands and formats that the members use. An upgraded cluster keeps its
/// version, and can go back to the old build, until it is raised.
///
/// Example: kvctl cluster-version raise
#[derive(Args, Debug)]
pub(crate) struct ClusterVersionArguments {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Raise the version; all members must run the new build, and none can go back afterwards
    Raise,
}

impl ClusterVersionArguments {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        match self.action {
            None => show(options).await,
            Some(Action::Raise) => raise(options).await,
        }
    }
}

async fn raise(options: &Options) -> Result<Outcome, CommandError> {
    let version = options.client()?.raise_cluster_version().await?;
    output::write_change(&match options.output {
        Format::Text | Format::Table => format!("cluster version {version}\n").into_bytes(),
        Format::Json => output::document(&json!({ "cluster_version": version })),
    })?;
    if version < ClusterVersion::HIGHEST {
        warn_of_older_builds(options, version).await;
    }
    Ok(Outcome::Done)
}

async fn builds(options: &Options) -> Result<Vec<MemberAnswer<NodeInfo>>, Error> {
    let members = options.client()?.checked_status().await?.members;
    ask_members(
        options,
        &members,
        |client| async move { client.node_info().await },
    )
    .await
}

/// An older leader reports success at its own highest version, also beside upgraded members.
async fn warn_of_older_builds(options: &Options, version: ClusterVersion) {
    let nodes = builds(options).await.unwrap_or_default();
    let highest = |node: &MemberAnswer<NodeInfo>| Some(node.outcome.as_ref().ok()?.highest_cluster_version);
    let Some(newest) = nodes
        .iter()
        .filter_map(highest)
        .max()
        .filter(|newest| *newest > version)
    else {
        return;
    };
    let older = nodes.iter().filter(|node| highest(node) < Some(newest));
    let older = Vec::from_iter(older.map(|node| &*node.name)).join(", ");
    eprintln!(
        "warning: the cluster is not at version {newest}: upgrade or start {older}, and raise it again"
    );
}

async fn show(options: &Options) -> Result<Outcome, CommandError> {
    let nodes = builds(options).await?;
    let infos: Vec<_> = nodes.iter().map(|node| node.outcome.as_ref().ok()).collect();
    let version = infos
        .iter()
        .flatten()
        .filter_map(|info| info.cluster_version)
        .max();
    let version = version.ok_or(CommandError::NobodyAnswers)?;
    let highest = |label: &str, outcome: &Result<NodeInfo, Error>| match outcome {
        Ok(info) => format!("{label}{}", info.highest_cluster_version),
        Err(error) => format!("unreachable: {error}"),
    };
    output::write(&match options.output {
        Format::Text => {
            let rows: Vec<_> = nodes
                .iter()
                .map(|node| vec![node.name.clone(), highest("can apply up to ", &node.outcome)])
                .collect();
            format!("{}\n{}", summary(&infos).unwrap_or_default(), columns(&rows)).into_bytes()
        }
        Format::Table => {
            let mut table = Table::new(&["NAME", "CLUSTER VERSION", "HIGHEST"]);
            for node in &nodes {
                table.push(vec![
                    node.name.clone(),
                    version.to_string(),
                    highest("", &node.outcome),
                ]);
            }
            table.take()
        }
        Format::Json => {
            let members: Vec<Value> = nodes
                .iter()
                .map(|node| match &node.outcome {
                    Ok(info) => {
                        json!({ "id": node.name, "highest_cluster_version": info.highest_cluster_version })
                    }
                    Err(error) => json!({ "id": node.name, "error": error.to_string() }),
                })
                .collect();
            output::document(&json!({ "cluster_version": version, "members": members }))
        }
    })?;
    Ok(Outcome::Done)
}

/// Describes the version in one line, from the answers of all members (`None`: no answer).
pub(crate) fn summary(infos: &[Option<&NodeInfo>]) -> Option<String> {
    let version = infos
        .iter()
        .flatten()
        .filter_map(|info| info.cluster_version)
        .max()?;
    let builds = || {
        infos
            .iter()
            .map(|info| info.map(|info| info.highest_cluster_version))
    };
    let highest = builds().max()??;
    let advice = match builds().all(|build| build == Some(highest)) {
        _ if version >= highest => "",
        true => "; to raise it, run: kvctl cluster-version raise",
        false => "; a raise needs all members running and upgraded",
    };
    Some(format!("cluster version {version} of {highest}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_advises_a_raise_only_when_all_members_can_follow() {
        let [old, upgraded, raised] = [(1, 1), (1, 2), (2, 2)]
            .map(|(version, highest)| NodeInfo::new(Some(ClusterVersion(version)), ClusterVersion(highest)));
        let beside = |other| summary(&[Some(&upgraded), other]).unwrap();
        assert_eq!(beside(Some(&raised)), "cluster version 2 of 2");
        assert!(beside(Some(&upgraded)).ends_with("kvctl cluster-version raise"));
        for other in [Some(&old), None] {
            assert!(beside(other).starts_with("cluster version 1 of 2; a raise needs"));
        }
        assert_eq!(summary(&[None]), None);
    }
}
