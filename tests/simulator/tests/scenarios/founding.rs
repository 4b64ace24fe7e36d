//! A node founds a cluster only when nobody that it can know of has one (R102).

use std::time::Duration;

use raftkv_replica::{BOOTSTRAP_WAIT, LogEvent, ReplicaSettings, WarningKind};

use super::steps::{
    Cluster, Moves, add, address, code, config, has, is_ready, joiner, name, remove, voters, why_not_ready,
    write,
};

const BACKUP: Option<u64> = Some(7);
const A_WHILE: Duration = Duration::from_secs(10);

/// Starts a machine like a server. `former` are the numbers of the nodes in its former directories.
fn start(cluster: &mut Cluster, machine: usize, former: &[usize]) {
    let (contacts, config) = (
        former.iter().copied().map(address),
        cluster.settings(machine).clone(),
    );
    let settings = ReplicaSettings {
        contacts: contacts.collect(),
        bootstrap_wait: BOOTSTRAP_WAIT,
        ..config
    };
    cluster.start_with(machine, |start| start.settings = settings);
}

/// A cluster that has grown from its founders to `size` voters, with the key `old`.
fn grown(founders: usize, size: usize, seed: u64) -> Cluster {
    let listed: Vec<_> = (1..=founders).collect();
    let flags = |number| match number <= founders {
        true => config(number, &listed),
        false => joiner(number, 1),
    };
    let mut cluster = Cluster::new((1..=size).map(flags).collect(), seed);
    (0..size).for_each(|machine| start(&mut cluster, machine, &[]));
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    for number in founders + 1..=size {
        assert_eq!(code(&cluster.call(0, add(name(number)))), None);
        cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
    }
    write(&mut cluster, 0, "old");
    cluster.run_for(Duration::from_millis(seed % 8 * 300));
    cluster
}

fn foundings(cluster: &Cluster) -> usize {
    let events = cluster.log_events.iter();
    events
        .filter(|(_, event)| matches!(event, LogEvent::Bootstrapped(_)))
        .count()
}

fn warns_of_another_cluster(cluster: &Cluster, machine: usize) -> bool {
    let warnings = cluster.node(machine).warnings(cluster.now);
    warnings
        .iter()
        .any(|warning| warning.kind == WarningKind::OtherCluster)
}

#[test]
fn one_node_founds_a_cluster_within_a_second() {
    let mut cluster = Cluster::new(vec![config(1, &[])], 1);
    start(&mut cluster, 0, &[]);
    assert!(why_not_ready(&cluster, 0).contains("listens for a cluster"));
    cluster.run_for(BOOTSTRAP_WAIT + Duration::from_millis(50));
    assert!(cluster.all_ready());
}

#[test]
fn wiped_founders_hear_their_cluster_and_rejoin_it() {
    for seed in 0..8 {
        let (founders, size) = [(1, 3), (2, 5)][seed as usize % 2];
        let mut cluster = grown(founders, size, seed);
        (0..founders).for_each(|machine| cluster.wipe(machine));
        (0..founders).for_each(|machine| start(&mut cluster, machine, &[]));
        cluster.run_for(A_WHILE * 2);
        assert_eq!(foundings(&cluster), 1);
        assert!((0..founders).all(|machine| has(&mut cluster, machine, "old")));
    }
}

#[test]
fn former_members_of_any_founder_must_answer_that_they_are_empty() {
    for knowing in 0..2 {
        let mut cluster = grown(2, 3, 10);
        cluster.kill(2);
        (0..2).for_each(|machine| cluster.wipe(machine));
        start(&mut cluster, knowing, &[1, 2, 3]);
        start(&mut cluster, 1 - knowing, &[]);
        cluster.run_for(A_WHILE);
        assert!(why_not_ready(&cluster, knowing).contains("before the node at 127.0.0.1:7003 has answered"));
        assert!(why_not_ready(&cluster, 1 - knowing).contains("its status says why"));
        cluster.start(2);
        cluster.run_for(A_WHILE);
        assert_eq!(foundings(&cluster), 1);
        cluster.wipe(2);
        cluster.start(2);
        cluster.run_until("a new cluster", |cluster| is_ready(cluster, 0));
        let differs = |(_, event): &(usize, LogEvent)| matches!(event, LogEvent::PeerListsDiffer { .. });
        assert!(!cluster.log_events.iter().any(differs));
    }
}

#[test]
fn a_second_cluster_of_two_warns_when_it_hears_the_first() {
    let mut cluster = grown(2, 5, 11);
    (0..2).for_each(|machine| cluster.wipe(machine));
    (2..5).for_each(|machine| cluster.isolate(machine));
    (0..2).for_each(|machine| start(&mut cluster, machine, &[]));
    cluster.run_until("a second cluster", |cluster| is_ready(cluster, 0));
    write(&mut cluster, 0, "new");
    (2..5).for_each(|machine| cluster.rejoin(machine));
    cluster.run_for(Duration::from_millis(200));
    for machine in 0..2 {
        assert!(has(&mut cluster, machine, "new") && warns_of_another_cluster(&cluster, machine));
    }
    // The operator keeps the first cluster, and lets one node after the other rejoin it.
    for machine in 0..2 {
        cluster.wipe(machine);
        let mut flags = joiner(machine + 1, 3);
        flags.introduction.identity = cluster.settings(machine).introduction.identity;
        cluster.reconfigure(machine, flags);
        start(&mut cluster, machine, &[]);
        cluster.run_for(A_WHILE);
        assert!(has(&mut cluster, machine, "old"));
    }
}

#[test]
fn a_removed_node_that_still_runs_stops_no_new_cluster() {
    let mut cluster = grown(1, 2, 12);
    assert_eq!(code(&cluster.call(0, remove(name(2)))), None);
    cluster.run_until("it knows", |cluster| cluster.node(1).is_removed());
    cluster.wipe(0);
    start(&mut cluster, 0, &[]);
    cluster.run_for(A_WHILE);
    assert!(!has(&mut cluster, 0, "old"));
}

#[test]
fn a_restored_node_without_peers_serves_beside_the_cluster_that_lists_it() {
    let mut cluster = grown(1, 3, 13);
    cluster.restore(0, BACKUP);
    start(&mut cluster, 0, &[]);
    cluster.run_for(A_WHILE);
    assert!(has(&mut cluster, 0, "backup") && has(&mut cluster, 1, "old"));
    assert!((0..3).all(|machine| warns_of_another_cluster(&cluster, machine)));
}

/// The flags of a restored node with `--initial-cluster-state existing`.
fn existing(number: usize, listed: &[usize]) -> ReplicaSettings {
    let others = listed.iter().filter(|other| **other != number);
    ReplicaSettings {
        join: others.map(|other| address(*other)).collect(),
        ..config(number, listed)
    }
}

#[test]
fn restored_nodes_form_one_cluster_with_any_flags_and_in_any_order() {
    let all = [1, 2, 3];
    let only_joins = |number| ReplicaSettings {
        join: existing(number, &all).join,
        ..config(number, &[])
    };
    let sites = [
        [config(1, &[]), joiner(2, 1), joiner(3, 1)],
        // The flags of kubeadm, whose first node need not have the first name.
        [config(1, &[1]), existing(2, &[1, 2]), existing(3, &all)],
        [existing(1, &all), existing(2, &[2, 3]), config(3, &[3])],
        all.map(|number| existing(number, &all)),
        [config(1, &all), config(2, &all), only_joins(3)],
        [only_joins(1), only_joins(2), config(3, &all)],
        all.map(only_joins),
    ];
    for seed in 0..84 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut cluster = Cluster::new(sites[seed as usize % 7].to_vec(), seed);
        // Only `server etcd` has former directories, and it always has a list.
        let former = if (1..4).contains(&(seed % 7)) && rng.bool() {
            &all[..]
        } else {
            &[]
        };
        let mut order = [0, 1, 2];
        rng.shuffle(&mut order);
        for machine in order {
            cluster.restore(machine, BACKUP);
            start(&mut cluster, machine, former);
            cluster.run_for(Duration::from_millis(rng.u64(..1500)));
        }
        for _ in 0..100 {
            cluster.run_for(Duration::from_millis(100));
            for machine in 0..3 {
                if cluster.is_superseded(machine) {
                    cluster.wipe(machine);
                    start(&mut cluster, machine, former);
                }
            }
            let ready = (0..3).filter(|machine| is_ready(&cluster, *machine));
            let ids: Vec<_> = ready
                .map(|machine| cluster.node(machine).status(cluster.now).cluster)
                .collect();
            assert!(ids.iter().all(|id| *id == ids[0]), "seed {seed}");
        }
        let reasons = [0, 1, 2].map(|machine| why_not_ready(&cluster, machine));
        assert_eq!(voters(&cluster).len(), 3, "seed {seed}: {reasons:?}");
        assert!((0..3).all(|machine| has(&mut cluster, machine, "backup")));
    }
}

#[test]
fn an_empty_node_founds_no_cluster_beside_a_restored_one_that_lists_it() {
    let mut cluster = Cluster::new(vec![config(1, &[1]), existing(2, &[1, 2])], 14);
    cluster.restore(1, BACKUP);
    start(&mut cluster, 1, &[]);
    start(&mut cluster, 0, &[]);
    cluster.run_for(A_WHILE);
    assert!(why_not_ready(&cluster, 0).contains("member add node1"));
    assert_eq!(code(&cluster.call(1, add(name(1)))), None);
    cluster.run_until("both are ready", Cluster::all_ready);
    assert!(has(&mut cluster, 0, "backup"));
}

#[test]
fn a_member_without_peers_in_its_flags_warns_of_none() {
    let mut cluster = Cluster::ready(15);
    cluster.kill(0);
    // A server adds itself to the list.
    cluster.reconfigure(0, config(1, &[1]));
    cluster.start(0);
    let is_warning = |(_, event): &(usize, LogEvent)| matches!(event, LogEvent::FlagsIgnored { .. });
    assert!(!cluster.log_events.iter().any(is_warning));
}
