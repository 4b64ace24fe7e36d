//! Members notice settings that should be equal and are not.

use std::time::Duration;

use raftkv_replica::ReplicaSettings;

use super::steps::{Cluster, WHILE, add, code, joiner, name, three_and};

/// Starts a machine with this value for `history-seconds`.
fn start(cluster: &mut Cluster, machine: usize, value: &str) {
    let settings = ReplicaSettings {
        shared: vec![("history-seconds".to_owned(), value.to_owned())],
        ..cluster.settings(machine).clone()
    };
    cluster.start_with(machine, |start| start.settings = settings);
}

fn warning(cluster: &Cluster, machine: usize) -> Option<String> {
    let differing = cluster.node(machine).differing_settings(cluster.now).pop();
    differing.map(|setting| setting.warning)
}

fn warners(cluster: &Cluster, machines: usize) -> Vec<usize> {
    Vec::from_iter((0..machines).filter(|machine| warning(cluster, *machine).is_some()))
}

#[test]
fn the_nodes_without_the_most_common_value_warn_and_a_silent_one_does_not_count() {
    let mut cluster = three_and(Vec::new(), 1);
    for (machine, value, expected) in [
        (0, "2", &[][..]),
        (1, "60", &[0, 1]),
        (2, "60", &[0]),
        (0, "60", &[]),
        (2, "2", &[2]),
    ] {
        start(&mut cluster, machine, value);
        cluster.run_for(WHILE);
        assert_eq!(warners(&cluster, 3), expected, "{machine} has {value}");
        assert!((0..3).all(|machine| cluster.node(machine).warnings(cluster.now).is_empty()));
    }
    // Both go back to a release that reports nothing.
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE * 2);
    assert_eq!(warners(&cluster, 3), [0; 0]);
}

#[test]
fn a_new_node_warns_as_soon_as_it_has_joined() {
    let mut cluster = three_and(vec![joiner(4, 1)], 2);
    (0..3).for_each(|machine| start(&mut cluster, machine, "86400"));
    start(&mut cluster, 3, "3600");
    cluster.run_for(WHILE);
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    cluster.run_until("it has a log", |cluster| cluster.is_initialized(3));
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(warners(&cluster, 4), [3]);
    let warning = warning(&cluster, 3).unwrap();
    assert!(
        warning
            .contains("history-seconds differs: it is 3600 on this node, but 86400 on node1, node2, node3."),
        "{warning}"
    );
}
