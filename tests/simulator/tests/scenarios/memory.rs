//! Memory of a node with the default budgets: less for large values, and almost none while it is idle.

use std::time::Duration;

use raftkv_protocol::Consistency;
use raftkv_replica::{MemoryDefaults, ReplicaSettings};
use raftkv_store::StoreConfig;

use super::steps::{Cluster, config, found, get, put};

const BUDGET_BYTES: u64 = 1 << 20;
/// Two periods, after which a node knows that it is idle.
const IDLE: Duration = Duration::from_secs(121);

/// Says which of the two budgets are defaults.
fn defaults(memtables: bool, cache: bool) -> MemoryDefaults {
    let mut defaults = MemoryDefaults::default();
    (defaults.memtables, defaults.cache) = (memtables, cache);
    defaults
}

fn node(defaults: MemoryDefaults) -> Cluster {
    let config = ReplicaSettings {
        store: StoreConfig {
            memtables_bytes: BUDGET_BYTES,
            cache_bytes: BUDGET_BYTES,
        },
        ..config(1, &[1])
    };
    let mut cluster = Cluster::new(vec![config], 7);
    cluster.start_with(0, |start| start.settings.memory_defaults = defaults);
    cluster.run_until("the node is ready", Cluster::all_ready);
    cluster
}

fn memtables_bytes(cluster: &Cluster) -> u64 {
    let statistics = cluster.node(0).statistics(cluster.now);
    statistics.running.unwrap().memtables.bytes
}

fn flushes(cluster: &Cluster) -> usize {
    let memtables = cluster.kept(0).1.memtables;
    memtables.iter().filter(|memtable| memtable.is_flushed).count()
}

/// Writes new keys, and returns the peak size of the memtables.
fn write(cluster: &mut Cluster, keys: usize, value_bytes: usize) -> u64 {
    let value = "v".repeat(value_bytes);
    let sizes = (0..keys).map(|key| {
        assert!(cluster.call(0, put(&key.to_string(), &value)).outcome.is_ok());
        memtables_bytes(cluster)
    });
    sizes.max().unwrap()
}

/// Reads the first keys, and returns the number of lookups on disk.
fn read(cluster: &mut Cluster, keys: usize) -> usize {
    let before = cluster.lookups;
    for key in 0..keys {
        let answer = cluster.call(0, get(&key.to_string(), Consistency::Linearizable));
        assert!(found(&answer).is_some());
    }
    cluster.lookups - before
}

#[test]
fn large_values_lower_only_the_default_budget() {
    let peak = |defaults| write(&mut node(defaults), 150, 10_000);
    assert!(peak(defaults(true, true)) < BUDGET_BYTES * 36 / 100);
    assert!(peak(MemoryDefaults::default()) > BUDGET_BYTES * 9 / 10);
}

#[test]
fn small_values_keep_the_whole_budget() {
    let mut cluster = node(defaults(true, true));
    assert!(write(&mut cluster, 1700, 30) > BUDGET_BYTES / 3);
    assert_eq!(flushes(&cluster), 0);
}

#[test]
fn an_idle_node_frees_memtables_and_cache_with_one_flush() {
    let mut cluster = node(defaults(true, true));
    write(&mut cluster, 30, 10_000);
    let before = flushes(&cluster);
    cluster.run_for(IDLE);
    assert_eq!((memtables_bytes(&cluster), flushes(&cluster)), (0, before + 1));
    let syncs = cluster.syncs.clone();
    for _ in 0..3 {
        assert_eq!([read(&mut cluster, 30), read(&mut cluster, 30)], [30, 0]);
        cluster.run_for(IDLE);
    }
    assert_eq!((flushes(&cluster), &cluster.syncs), (before + 1, &syncs));
}

#[test]
fn a_few_small_writes_cause_no_idle_flush() {
    let mut cluster = node(defaults(true, true));
    write(&mut cluster, 30, 100);
    cluster.run_for(IDLE);
    assert_eq!(flushes(&cluster), 0);
}

#[test]
fn a_node_that_only_serves_reads_is_not_idle() {
    let mut cluster = node(defaults(true, true));
    write(&mut cluster, 10, 10_000);
    for _ in 0..70 {
        assert_eq!(read(&mut cluster, 10), 0);
        cluster.run_for(Duration::from_secs(1));
    }
}

#[test]
fn budgets_of_the_operator_stay_in_use_in_an_idle_node() {
    let mut cluster = node(defaults(false, true));
    let bytes = write(&mut cluster, 30, 10_000);
    cluster.run_for(IDLE);
    assert_eq!((memtables_bytes(&cluster), flushes(&cluster)), (bytes, 0));

    let mut cluster = node(defaults(true, false));
    write(&mut cluster, 30, 10_000);
    for lookups in [30, 0] {
        cluster.run_for(IDLE);
        assert_eq!(read(&mut cluster, 30), lookups);
    }
}
