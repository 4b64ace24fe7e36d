//! A member that the others cannot reach.

use std::time::Duration;

use raftkv_replica::{Input, Output};

use super::steps::{Cluster, Moves, why_not_ready};

/// Runs for this number of seconds, in which the probes of `machine` are answered or not. Returns the number of its
/// probes, and its lines for the log.
fn probe_for(
    cluster: &mut Cluster,
    machine: usize,
    seconds: u32,
    are_answered: bool,
) -> (usize, Vec<String>) {
    let (mut count, mut lines) = (0, Vec::new());
    for _ in 0..seconds * 10 {
        cluster.run_for(Duration::from_millis(100));
        let now = cluster.now;
        for output in cluster.take_unanswered(machine) {
            match output {
                Output::Probe { member, .. } => {
                    count += 1;
                    if are_answered {
                        cluster
                            .node_mut(machine)
                            .handle(now, Input::ProbeAnswered(member));
                    }
                }
                Output::LogWarning(line) => lines.push(line),
                _ => {}
            }
        }
    }
    (count, lines)
}

#[test]
fn members_that_are_heard_are_not_probed() {
    let mut cluster = Cluster::ready(1);
    for machine in 0..3 {
        assert_eq!(probe_for(&mut cluster, machine, 10, true), (0, Vec::new()));
    }
}

#[test]
fn only_members_that_run_and_stay_silent_prove_a_closed_port() {
    let mut cluster = Cluster::ready(2);
    let closed = cluster.follower();
    let own = &cluster.settings(closed).introduction.address;
    let explanation = format!("cannot reach this node at {own}");
    let is_explained = |cluster: &Cluster| why_not_ready(cluster, closed).contains(&explanation);
    cluster.isolate(closed);
    probe_for(&mut cluster, closed, 20, false);
    assert!(!is_explained(&cluster), "the others may be down");
    probe_for(&mut cluster, closed, 3, true);
    assert!(!is_explained(&cluster), "they may have just started");

    let (_, lines) = probe_for(&mut cluster, closed, 20, true);
    assert!(is_explained(&cluster) && why_not_ready(&cluster, closed).starts_with("no leader is known"));
    assert_eq!(lines.len(), 2, "one line for each member: {lines:?}");
    probe_for(&mut cluster, closed, 5, false);
    assert!(!is_explained(&cluster), "they have stopped");

    probe_for(&mut cluster, closed, 7, true);
    assert!(is_explained(&cluster));
    cluster.rejoin(closed);
    cluster.run_for(Duration::from_millis(2100));
    assert_eq!(why_not_ready(&cluster, closed), "");
}
