//! Machines that are moved, damaged, lost and recovered.

use std::time::Duration;

use raftkv_replica::{DamagedFiles, DataLoss, RemainingFiles, ReplicaSettings};

use super::{Cluster, address, config, kill_each, name, start_each, wait_for};

/// A time that is long enough for several elections.
pub(crate) const WHILE: Duration = Duration::from_secs(12);

/// A ready cluster of `size` members, and `spares` machines that are off.
pub(crate) fn site_with(size: usize, spares: usize, seed: u64, has_wall_clocks: bool) -> Cluster {
    let listed: Vec<usize> = (1..=size).collect();
    let mut cluster = Cluster::new(
        (1..=size + spares)
            .map(|number| config(number, &listed))
            .collect(),
        seed,
    );
    cluster.has_wall_clocks = has_wall_clocks;
    (0..size).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 0..size);
    cluster
}

/// Gives a machine other peers; it keeps its name and its identity.
pub(crate) fn list(cluster: &mut Cluster, machine: usize, listed: &[usize]) {
    let mut flags: ReplicaSettings = cluster.settings(machine).clone();
    flags.introduction.peers = config(1, listed).introduction.peers;
    cluster.reconfigure(machine, flags);
}

/// Copies the stopped node3 to the fourth machine, and runs until these members have stored its address.
pub(crate) fn move_node3(cluster: &mut Cluster, members: &[usize]) {
    cluster.kill(2);
    cluster.copy_directory(2, 3);
    list(cluster, 3, &[]);
    cluster.start(3);
    let has_it = |cluster: &Cluster, machine: &usize| {
        cluster.remains(*machine).membership.members[2].address == address(4)
    };
    cluster.run_until("the move is stored", |cluster| {
        members.iter().all(|machine| has_it(cluster, machine))
    });
    cluster.run_for(Duration::from_secs(2));
}

/// Starts a machine that waits beside its files.
pub(crate) fn damage(cluster: &mut Cluster, machine: usize) {
    wait_beside(cluster, machine, cluster.remains(machine));
}

/// Wipes a machine and starts it as one that has found these damaged files in place.
pub(crate) fn wait_beside(cluster: &mut Cluster, machine: usize, remains: RemainingFiles) {
    let others = remains
        .membership
        .members
        .iter()
        .map(|member| member.address.clone());
    let mut loss = DataLoss::new(
        "a bit",
        DamagedFiles::InPlace,
        others.filter(|at| *at != address(machine + 1)).collect(),
    );
    loss.remains = Some(remains);
    cluster.wipe(machine);
    cluster.start_with(machine, |start| start.found.loss = Some(loss));
}

/// Like [`site_with`], with wall clocks.
pub(crate) fn site(size: usize, spares: usize, seed: u64) -> Cluster {
    site_with(size, spares, seed, true)
}

/// Gives a machine `--join` instead of `--peers`.
pub(crate) fn join_through(cluster: &mut Cluster, machine: usize, other: usize) {
    list(cluster, machine, &[]);
    let mut flags = cluster.settings(machine).clone();
    flags.join = vec![address(other + 1)];
    cluster.reconfigure(machine, flags);
}

/// Makes these machines node1 to node3 of one list of peers.
pub(crate) fn give_names(cluster: &mut Cluster, machines: [usize; 3]) {
    let places = [0, 1, 2].map(|place| (name(place + 1), address(machines[place] + 1)));
    for (machine, (own, _)) in machines.into_iter().zip(&places) {
        let mut flags = cluster.settings(machine).clone();
        (flags.introduction.name, flags.introduction.peers) = (own.clone(), places.to_vec());
        flags.join.clear();
        cluster.reconfigure(machine, flags);
    }
}

/// Loses all of three nodes, and recovers the first alone.
pub(crate) fn recovered(seed: u64, listed: &[usize]) -> Cluster {
    let mut cluster = site(3, 0, seed);
    kill_each(&mut cluster, 0..3);
    cluster.recover(0);
    for listed in [&[], listed] {
        list(&mut cluster, 0, listed);
        cluster.start(0);
        wait_for(&mut cluster, [0]);
    }
    cluster
}

/// Loses all of three nodes, and recovers the first with new members on the fourth and the fifth machine.
pub(crate) fn recovered_with_new_members(seed: u64) -> Cluster {
    let mut cluster = site(3, 2, seed);
    kill_each(&mut cluster, 0..3);
    give_names(&mut cluster, [0, 3, 4]);
    cluster.recover(0);
    start_each(&mut cluster, [0, 3, 4]);
    wait_for(&mut cluster, [0, 3, 4]);
    cluster.run_for(WHILE);
    cluster
}
