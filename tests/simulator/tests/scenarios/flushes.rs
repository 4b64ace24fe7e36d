//! Flushes in a running cluster: content of LSM store, log and history, and answers to writers.

use std::time::Duration;

use raftkv_protocol::{
    Answer, Command, Condition, Consistency, ErrorCode, Keys, Op, RepairStep, Revision, Shape, Txn,
};
use raftkv_replica::{ReplicaSettings, RetentionConfig};

use super::steps::{
    Cluster, Moves, code, config, delete, found, get, hashes_agree, put, put_if, put_with_ttl, tiny,
    write_many, write_request,
};

fn ready() -> Cluster {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster
}

fn value(cluster: &mut Cluster, key: &str) -> (String, u64) {
    let answer = cluster.call(0, get(key, Consistency::Linearizable));
    let record = found(&answer).expect("the key exists");
    (
        String::from_utf8_lossy(&record.value).into_owned(),
        record.version,
    )
}

/// Each write takes a block of the log files, however small it is.
#[test]
fn many_small_writes_end_a_memtable() {
    let configs = (1..=3).map(|number| ReplicaSettings {
        retention: RetentionConfig {
            freeze_log_writes: 30,
            ..RetentionConfig::default()
        },
        ..config(number, &[1, 2, 3])
    });
    let mut cluster = Cluster::new(configs.collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    let flushed = |cluster: &Cluster| {
        let (_, history) = cluster.kept(0);
        history.memtables.iter().filter(|g| g.is_flushed).count()
    };
    write_many(&mut cluster, &[0], 5);
    assert_eq!(flushed(&cluster), 0);
    write_many(&mut cluster, &[0], 40);
    cluster.run_for(Duration::from_secs(1));
    assert!(flushed(&cluster) >= 1);
}

#[test]
fn r48_a_damaged_segment_is_cut_after_its_flush() {
    let mut cluster = Cluster::ready(7);
    write_many(&mut cluster, &[0], 100);
    let damage = cluster.damage_first_segment(0);
    let through = damage.through;
    cluster.damage_log(0, damage);
    assert!(
        cluster.cuts_asked.get(&0) <= Some(&through),
        "the entries exist only in the log"
    );
    cluster.run_until("the log is cut", |cluster| {
        cluster.node(0).repairs()[0].step == RepairStep::Done
    });
    assert_eq!(cluster.kept(0).0.index, through);
    cluster.kill(0);
    cluster.start(0);
    assert_eq!(value(&mut cluster, "key0"), ("value90".to_owned(), 10));
}

#[test]
fn r48_the_commit_index_is_stored_for_the_cut_of_a_damaged_segment() {
    let mut cluster = Cluster::ready(7);
    write_many(&mut cluster, &[0], 100);
    // This entry changes nothing, so a restart does not need its commit index.
    cluster.call(0, put_if("key0", "no", Condition::Absent));
    cluster.run_for(Duration::from_millis(500));
    let through = cluster.node(0).raft().unwrap().commit();
    assert!(cluster.stored_commit(0).unwrap() < through);
    let mut damage = cluster.damage_first_segment(0);
    damage.through = through;
    cluster.damage_log(0, damage);
    cluster.run_for(Duration::from_millis(1500));
    assert_eq!(cluster.stored_commit(0), Some(through));
}

#[test]
fn flushed_records_are_read_back_and_the_log_is_cut_after_them() {
    let mut cluster = ready();
    write_many(&mut cluster, &[0, 1, 2], 100);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(value(&mut cluster, "key3"), ("value93".to_owned(), 10));
    assert!(cluster.lookups > 0, "some record was asked of the base");
    for machine in 0..3 {
        let (base, history) = cluster.kept(machine);
        assert!(
            base.index.get() > 50,
            "the log of machine {machine} begins after {base}"
        );
        assert!(history.events <= 60, "history keeps what it must: {history:?}");
        assert!(history.oldest_kept > Revision(1));
    }
    let hashes: Vec<_> = (0..3)
        .map(|machine| cluster.node(machine).store().unwrap().state_hash())
        .collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
}

#[test]
fn a_restart_goes_on_from_the_base_and_the_rest_of_the_log() {
    let mut cluster = ready();
    write_many(&mut cluster, &[0, 1, 2], 60);
    assert!(
        cluster
            .call(1, put_with_ttl("short", "x", Some(60_000)))
            .outcome
            .is_ok()
    );
    cluster.run_for(Duration::from_secs(1));
    let before = cluster.node(0).store().unwrap().state_hash();
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    let store = cluster.node(0).store().unwrap();
    assert!(store.has_deadlines(), "deadlines come back from the base");
    assert_ne!(store.state_hash(), before, "the new leader's no-op is an effect");
    assert_eq!(value(&mut cluster, "key9"), ("value59".to_owned(), 6));
    write_many(&mut cluster, &[0, 1, 2], 30);
    assert_eq!(value(&mut cluster, "key9"), ("value29".to_owned(), 9));
}

#[test]
fn a_quiet_cluster_stays_quiet_though_history_can_not_be_as_small_as_it_should() {
    let quick = |number| {
        let mut config = tiny(number);
        config.retention.freeze_age = Duration::from_millis(5);
        config.retention.history.max_bytes = 1;
        config
    };
    let mut cluster = Cluster::new((1..=3).map(quick).collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write_many(&mut cluster, &[0, 1, 2], 20);
    cluster.run_for(Duration::from_secs(1));
    let applied = cluster.node(0).store().unwrap().applied();
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.node(0).store().unwrap().applied(), applied);
}

#[test]
fn entries_that_depend_on_flushed_records_wait_for_them() {
    let mut cluster = ready();
    let Ok(Answer::Put { revision }) = cluster.call(0, put("guarded", "1")).outcome else {
        panic!("a put answers with its revision");
    };
    write_many(&mut cluster, &[0, 1, 2], 40);
    cluster.run_for(Duration::from_secs(1));
    let refused = cluster.call(1, put_if("guarded", "no", Condition::Absent));
    assert_eq!(
        refused.outcome,
        Ok(Answer::ConditionFailed {
            current: Some(revision)
        })
    );
    let taken = cluster.call(2, put_if("guarded", "2", Condition::ModRevision(revision)));
    assert!(matches!(taken.outcome, Ok(Answer::Put { .. })), "{taken:?}");
    write_many(&mut cluster, &[0, 1, 2], 40);
    cluster.run_for(Duration::from_secs(1));
    let Ok(Answer::Deleted { existed, .. }) = cluster.call(0, delete("guarded")).outcome else {
        panic!("a delete answers whether there was something");
    };
    assert!(existed);
    let Ok(Answer::Deleted { existed, .. }) = cluster.call(0, delete("guarded")).outcome else {
        panic!("a delete answers whether there was something");
    };
    assert!(!existed);
}

#[test]
fn a_nearly_full_disk_refuses_puts_and_takes_deletes_until_there_is_room_again() {
    let mut cluster = ready();
    write_many(&mut cluster, &[0, 1, 2], 10);
    (0..3).for_each(|machine| cluster.measure(machine, 999));
    let refused = cluster.call(0, put("more", "x"));
    assert_eq!(code(&refused), Some(ErrorCode::NoSpace));
    assert_eq!(value(&mut cluster, "key1"), ("value1".to_owned(), 1));
    assert!(cluster.call(1, delete("key1")).outcome.is_ok());
    cluster.run_for(Duration::from_secs(1));
    let keep_from = cluster.cuts_asked[&0];
    let applied = cluster.node(0).store().unwrap().applied().unwrap();
    assert!(
        keep_from >= applied,
        "the log is given up at once: {keep_from}, applied {applied}"
    );
    (0..3).for_each(|machine| cluster.measure(machine, 1250));
    // The reports of the followers reach the leader.
    cluster.run_for(Duration::from_millis(100));
    cluster.call(0, put("more", "x")).outcome.unwrap();
}

/// Ten flushed records of 30,000 bytes; the disk reserve is 400,000 bytes.
fn with_large_records() -> Cluster {
    let roomy = |number| {
        let mut config = tiny(number);
        config.retention.history.max_events = 1 << 30;
        config.retention.reserve_bytes = 400_000;
        config
    };
    let mut cluster = Cluster::new((1..=3).map(roomy).collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    for number in 0..10 {
        let answer = cluster.call(0, put(&format!("key{number}"), &"x".repeat(30_000)));
        assert!(answer.outcome.is_ok(), "{answer:?}");
    }
    cluster.run_for(Duration::from_secs(2));
    cluster
}

/// Deletes all ten records without waiting in between.
fn delete_at_once(cluster: &mut Cluster) {
    let deletes: Vec<_> = (0..10)
        .map(|number| cluster.ask(0, delete(&format!("key{number}"))))
        .collect();
    for token in deletes {
        let answer = cluster.wait(token);
        assert!(answer.outcome.is_ok(), "{answer:?}");
    }
}

/// Size of the largest before-images of one memtable on this machine, among the kept ones.
fn largest_images(cluster: &Cluster, machine: usize) -> u64 {
    let (_, history) = cluster.kept(machine);
    let images = history.memtables.iter().map(|memtable| memtable.image_bytes);
    images.max().unwrap_or(0)
}

#[test]
fn deletes_on_a_nearly_full_disk_leave_hardly_a_before_image() {
    let mut cluster = with_large_records();
    (0..3).for_each(|machine| cluster.measure(machine, 399_999));
    delete_at_once(&mut cluster);
    for _ in 0..10 {
        cluster.run_for(Duration::from_millis(200));
        for machine in 0..3 {
            let images = largest_images(&cluster, machine);
            assert!(
                images < 50_000,
                "{images} bytes of before-images on machine {machine}"
            );
        }
    }
    let store = cluster.node(0).store().unwrap();
    assert_eq!(store.oldest_kept(), store.revision());
}

#[test]
fn one_memtable_takes_less_away_the_less_room_there_is() {
    // With plenty of space a quarter of the reserve, which is four records; with hardly more than the
    // reserve, one record.
    for (free_bytes, expected) in [(1 << 40, 120_000..150_000), (400_001, 30_000..50_000)] {
        let mut cluster = with_large_records();
        (0..3).for_each(|machine| cluster.measure(machine, free_bytes));
        delete_at_once(&mut cluster);
        cluster.run_for(Duration::from_secs(2));
        for machine in 0..3 {
            let images = largest_images(&cluster, machine);
            assert!(
                expected.contains(&images),
                "{images} bytes of before-images on machine {machine}, {free_bytes} are free"
            );
        }
    }
}

#[test]
fn a_disk_that_is_full_of_history_alone_is_not_full_for_ever() {
    let lasting = |number| {
        let mut config = tiny(number);
        config.retention.history.max_bytes = 1 << 30;
        config.retention.history.max_events = 1 << 30;
        config
    };
    let mut cluster = Cluster::new((1..=3).map(lasting).collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write_many(&mut cluster, &[0, 1, 2], 60);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.node(0).store().unwrap().oldest_kept(), Revision(1));
    // No further writes: puts are refused.
    for _ in 0..20 {
        (0..3).for_each(|machine| cluster.measure(machine, 999));
        cluster.run_for(Duration::from_millis(100));
    }
    for machine in 0..3 {
        let store = cluster.node(machine).store().unwrap();
        assert!(
            store.oldest_kept() > Revision(40),
            "{} of {}",
            store.oldest_kept(),
            store.revision()
        );
    }
    let applied = cluster.node(0).store().unwrap().applied();
    (0..3).for_each(|machine| cluster.measure(machine, 999));
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(
        cluster.node(0).store().unwrap().applied(),
        applied,
        "there is nothing more to give up"
    );
}

#[test]
fn a_follower_reads_nothing_from_disk_for_a_transaction_that_only_reads() {
    let mut cluster = ready();
    write_many(&mut cluster, &[0], 40);
    cluster.run_for(Duration::from_secs(1));
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.silence_base(follower);
    let get = Op::Get {
        keys: Keys::Range {
            from: b"key",
            to: None,
        },
        shape: Shape::Records,
        limit: None,
    };
    let txn = Txn {
        then: vec![get],
        ..Txn::default()
    };
    let answer = cluster.call(leader, write_request(&Command::Txn(txn))).outcome;
    assert!(
        matches!(&answer, Ok(Answer::Txn(result)) if result.results.len() == 1),
        "{answer:?}"
    );
    cluster.run_until("equal states", hashes_agree);
}

/// Restarts a single node `runs` times, and lets each process `work`. Returns the most entries that its log had at a start.
fn longest_log(retention: RetentionConfig, runs: usize, work: impl Fn(&mut Cluster)) -> u64 {
    let node = ReplicaSettings {
        retention: RetentionConfig {
            log_tail_entries: 999,
            ..retention
        },
        ..config(1, &[1])
    };
    let mut cluster = Cluster::ready_with(vec![node], 7);
    let run = |_| {
        work(&mut cluster);
        cluster.kill(0);
        cluster.start(0);
        cluster.run_until("the node is ready", Cluster::all_ready);
        let raft = cluster.node(0).raft().unwrap();
        raft.last().index.distance_from(raft.base().index)
    };
    (0..runs).map(run).max().unwrap()
}

/// Each process writes ten small entries, which is far less than a tail, and flushes them.
#[test]
fn r140_a_node_that_restarts_often_cuts_its_log() {
    let retention = RetentionConfig {
        freeze_age: Duration::from_secs(1),
        log_tail_bytes: 40 * 4096,
        ..RetentionConfig::default()
    };
    let entries = longest_log(retention, 20, |cluster| {
        (0..10).for_each(|_| assert!(cluster.call(0, put("key", "value")).outcome.is_ok()));
        cluster.run_for(Duration::from_secs(2));
    });
    // An entry takes one block or two, and the tail stays for lagging followers.
    assert!((20..=45).contains(&entries), "{entries} entries");
}

/// Each process adds a file with the entry of its election, and ends before its memtable is old enough for a flush.
#[test]
fn r140_a_node_whose_runs_are_too_short_for_a_flush_cuts_its_log() {
    let entries = longest_log(RetentionConfig::default(), 300, |cluster| {
        cluster.run_for(Duration::from_secs(1))
    });
    assert!(entries <= 140, "{entries} entries");
}
