//! What nodes report and what they have done.

use std::time::Duration;

use raftkv_protocol::Reason;
use raftkv_raft::Transition;
use raftkv_replica::{Input, LogEvent, Output, WarningKind};

use super::Cluster;

/// Whether the node is up and ready.
pub(crate) fn is_ready(cluster: &Cluster, machine: usize) -> bool {
    cluster.is_up(machine) && cluster.node(machine).status(cluster.now).ready
}

/// The reason that the node gives for not being ready, or an empty text.
pub(crate) fn why_not_ready(cluster: &Cluster, machine: usize) -> String {
    let status = cluster.node(machine).status(cluster.now);
    status.not_ready_because.unwrap_or_default()
}

/// Whether the node, which must be up, is ready.
pub(crate) fn reports_ready(cluster: &Cluster, machine: usize) -> bool {
    cluster.node(machine).status(cluster.now).ready
}

/// Runs until these machines are ready.
pub(crate) fn wait_for(cluster: &mut Cluster, machines: impl IntoIterator<Item = usize>) {
    let machines = Vec::from_iter(machines);
    cluster.run_until("they are ready", |cluster| {
        machines.iter().all(|machine| reports_ready(cluster, *machine))
    });
}

/// Whether the node is up and says that it is fenced.
pub(crate) fn is_fenced(cluster: &Cluster, machine: usize) -> bool {
    cluster.is_up(machine) && Reason::Fenced.is_stated_by(&why_not_ready(cluster, machine))
}

/// The leader of a cluster, and its followers.
pub(crate) fn roles(cluster: &Cluster) -> (usize, [usize; 2]) {
    let leader = cluster.leader().unwrap();
    (leader, [(leader + 1) % 3, (leader + 2) % 3])
}

/// The machines that give a warning of this kind after this many seconds.
pub(crate) fn warning_after(cluster: &mut Cluster, seconds: u64, kind: WarningKind) -> Vec<usize> {
    cluster.run_for(Duration::from_secs(seconds));
    let warnings = |machine: &usize| cluster.node(*machine).warnings(cluster.now);
    (0..3)
        .filter(|machine| warnings(machine).iter().any(|warning| warning.kind == kind))
        .collect()
}

/// The machine of each quarantine so far.
pub(crate) fn quarantined(cluster: &Cluster) -> Vec<usize> {
    let is_it = |(_, log_event): &&(usize, LogEvent)| matches!(log_event, LogEvent::Quarantined { .. });
    cluster
        .log_events
        .iter()
        .filter(is_it)
        .map(|(machine, _)| *machine)
        .collect()
}

/// How many elections have been won so far.
pub(crate) fn elections(cluster: &Cluster) -> usize {
    let is_election = |(_, log_event): &&(usize, LogEvent)| {
        matches!(log_event, LogEvent::Transition(Transition::Elected { .. }))
    };
    cluster.log_events.iter().filter(is_election).count()
}

/// A delay that outlasts every scenario.
pub(crate) const FOR_GOOD: Duration = Duration::from_secs(1_000_000);

/// Whether the input reports a finished flush.
pub(crate) fn is_flush(event: &Input) -> bool {
    matches!(event, Input::MemtableFlushed { .. })
}

/// How many snapshots the machine has installed.
pub(crate) fn installs(cluster: &Cluster, machine: usize) -> usize {
    let is_install = |(at, log_event): &&(usize, LogEvent)| {
        *at == machine && matches!(log_event, LogEvent::SnapshotInstalled { .. })
    };
    cluster.log_events.iter().filter(is_install).count()
}

/// Whether the first three nodes have applied the same entries and have the same state.
pub(crate) fn hashes_agree(cluster: &Cluster) -> bool {
    let of = |machine: usize| {
        let store = cluster.node(machine).store().expect("formed");
        (store.applied(), store.state_hash())
    };
    (1..3).all(|machine| of(machine) == of(0))
}

/// Takes the outputs that the world has not carried out, and counts those that end watches.
pub(crate) fn ends_of_watches(cluster: &mut Cluster, machine: usize) -> usize {
    let outputs = cluster.take_unanswered(machine).into_iter();
    outputs
        .filter(|output| matches!(output, Output::EndWatches(_)))
        .count()
}
