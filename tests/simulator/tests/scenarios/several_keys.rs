//! Gets that read several keys at one revision.

use std::time::Duration;

use raftkv_protocol::{Answer, RangePage};
use raftkv_replica::Token;

use super::steps::{Cluster, Moves, config, put, tiny};

fn keys(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("key{number}")).collect()
}

fn write(cluster: &mut Cluster, keys: &[String], value: &str) {
    for key in keys {
        cluster.call(0, put(key, value)).outcome.unwrap();
    }
}

fn page(cluster: &mut Cluster, token: Token) -> RangePage {
    let response = cluster.wait(token);
    let Ok(Answer::Range(page)) = response.outcome else {
        panic!("expected a page, got {response:?}");
    };
    assert_eq!(page.at, response.header.revision);
    page
}

/// A cluster whose memory has none of the first 200 keys, and caches this much.
fn flushed(cache_bytes: u64) -> Cluster {
    let configs = (1..=3).map(tiny).map(|mut config| {
        config.store.cache_bytes = cache_bytes;
        config
    });
    let mut cluster = Cluster::new(configs.collect(), 1);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write(&mut cluster, &keys(0..230), "old");
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(1);
    cluster.start(1);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster.run_for(Duration::from_secs(1));
    cluster
}

#[test]
fn one_lookup_serves_present_absent_and_repeated_keys_in_order() {
    let mut cluster = flushed(1000);
    let wanted = keys([7, 999, 7].into_iter().chain((0..50).rev()));
    let lookups = cluster.lookups;
    let token = cluster.ask_keys(1, &wanted);
    let page = page(&mut cluster, token);
    assert_eq!((page.count, cluster.lookups - lookups), (53, 1));
    let present = wanted.iter().filter(|key| *key != "key999");
    assert!(page.kvs.iter().map(|kv| &kv.key).eq(present));
}

#[test]
fn writes_during_the_lookup_are_seen_in_all_keys() {
    let mut cluster = flushed(1 << 20);
    let wanted = keys([300, 1, 301, 2]);
    write(&mut cluster, &wanted[..1], "old");
    cluster.run_for(Duration::from_millis(100));
    cluster.silence_base(1);
    let token = cluster.ask_keys(1, &wanted);
    cluster.run_for(Duration::from_millis(10));
    write(&mut cluster, &wanted[..3], "new");
    cluster.run_for(Duration::from_millis(100));
    assert!(cluster.answer(token).is_none());
    let revision = cluster.node(1).store().unwrap().revision();
    assert_eq!(revision, cluster.node(0).store().unwrap().revision());
    cluster.end_silence_of_base();
    let page = page(&mut cluster, token);
    let values = Vec::from_iter(page.kvs.iter().map(|kv| &kv.record.value));
    assert_eq!((page.at, page.count), (revision, 4));
    assert_eq!(values, ["new", "new", "new", "old"]);
}

#[test]
fn reads_share_a_limit_of_keys_in_lookups_and_each_gets_its_first_key() {
    let mut cluster = flushed(1000);
    cluster.silence_base(1);
    let tokens = [0..100, 100..150, 150..200].map(|numbers| cluster.ask_keys(1, &keys(numbers)));
    cluster.run_for(Duration::from_millis(10));
    cluster.end_silence_of_base();
    assert_eq!(tokens.map(|token| page(&mut cluster, token).count), [100, 30, 1]);
    let token = cluster.ask_keys(1, &keys(151..200));
    assert_eq!(page(&mut cluster, token).count, 49);
}

#[test]
fn an_answer_ends_at_the_size_of_a_page() {
    let mut cluster = Cluster::new(vec![config(1, &[1])], 1);
    cluster.start(0);
    cluster.run_until("the node is ready", Cluster::all_ready);
    write(&mut cluster, &keys(0..1), &"v".repeat(400_000));
    let token = cluster.ask_keys(0, &keys([0; 10]));
    assert_eq!(page(&mut cluster, token).count, 3);
}
