//! The members warn for as long as a node is fenced with writes that they lack.

use raftkv_replica::WarningKind;

use super::steps::{
    Cluster, WHILE, add, config, is_fenced, joiner, name, start_each, voters, wait_for, write,
};

#[test]
fn r109_the_warning_outlasts_a_restart_of_the_fenced_copy() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1), joiner(3, 1)], 1);
    cluster.has_wall_clocks = true;
    start_each(&mut cluster, 0..3);
    wait_for(&mut cluster, [0]);
    let older = cluster.files(0);
    for number in 2..=3 {
        cluster.call(0, add(name(number))).outcome.unwrap();
        cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
    }
    cluster.run_for(WHILE);
    // Neither the directory nor the settings of the copy name the other members.
    cluster.put_files(0, older);
    cluster.isolate(0);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "only here");
    cluster.rejoin(0);
    cluster.run_until("the copy is fenced", |cluster| is_fenced(cluster, 0));

    cluster.start(0);
    cluster.run_for(WHILE);
    for member in 1..3 {
        let warnings = cluster.node(member).warnings(cluster.now);
        assert!(
            warnings.iter().any(|one| one.kind == WarningKind::LostWrites),
            "{warnings:?}"
        );
    }
}
