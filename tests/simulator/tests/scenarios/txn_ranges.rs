//! Transactions over ranges have the same result on every node, whatever it has flushed and however it got
//! its state.

use std::time::Duration;

use raftkv_protocol::{
    Answer, Command, Compare, ErrorCode, Keys, Lifetime, Op, OpResult, Previous, Relation, Request, Shape,
    Test, Txn,
};
use raftkv_replica::Input;

use super::steps::{
    Cluster, Moves, code, config, hashes_agree, installs, put, put_with_ttl, tiny, with_lease, write_many,
    write_request,
};

const KEYS: Keys<'_> = Keys::Range {
    from: b"key",
    to: Some(b"kez"),
};

/// Deletes all keys if they have the same version, else those of a part, and counts the remaining ones.
fn delete_some(version: u64) -> Request {
    let delete = |keys| Op::Delete {
        keys,
        previous: Previous::Wanted,
    };
    let count = Op::Get {
        keys: KEYS,
        shape: Shape::CountOnly,
        limit: None,
    };
    let part = Keys::Range {
        from: b"key3",
        to: Some(b"key6"),
    };
    write_request(&Command::Txn(Txn {
        compare: vec![Compare {
            keys: KEYS,
            test: Test::Version(Relation::Equal, version),
        }],
        then: vec![delete(KEYS), count.clone()],
        otherwise: vec![delete(part), count],
    }))
}

/// A cluster in which one node keeps everything in memory, and the others as little as possible.
fn ready(seed: u64) -> Cluster {
    let configs = vec![tiny(1), config(2, &[1, 2, 3]), tiny(3)];
    let mut cluster = Cluster::new(configs, seed);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster
}

/// Sends puts and transactions in one batch. Some follow each other in the log without waiting for an answer.
fn ask_many(cluster: &mut Cluster, machine: usize, rounds: usize) {
    let mut tokens = Vec::new();
    for round in 0..rounds {
        for number in 0..10 {
            tokens.push(cluster.ask(machine, put(&format!("key{number}"), &format!("value{round}"))));
        }
        tokens.push(cluster.ask(machine, delete_some(1 + round as u64 % 3)));
    }
    for token in tokens {
        let answer = cluster.wait(token).outcome.expect("it is applied");
        if let Answer::Txn(result) = answer {
            let [
                OpResult::Deleted { count, previous },
                OpResult::Got { count: left, .. },
            ] = &result.results[..]
            else {
                panic!("{result:?}");
            };
            assert_eq!(*count, previous.len() as u64);
            assert_eq!(count + left, 10, "the batch was applied in order");
        }
    }
}

#[test]
fn every_node_does_the_same_whatever_it_has_flushed() {
    for seed in 0..4 {
        let mut cluster = ready(60 + seed);
        for machine in 0..3 {
            ask_many(&mut cluster, machine, 4);
            cluster.run_for(Duration::from_millis(300));
        }
        cluster.run_until("all nodes have the same state", hashes_agree);
        // The log is applied again, over another LSM store than before.
        for machine in 0..3 {
            cluster.kill(machine);
            cluster.start(machine);
            cluster.run_until("all nodes are ready", Cluster::all_ready);
            ask_many(&mut cluster, machine, 1);
        }
        cluster.run_until("all nodes have the same state", hashes_agree);
    }
}

/// As when millions of deleted keys lie in the range.
#[test]
fn a_range_that_takes_long_to_read_delays_no_other_write() {
    let mut cluster = Cluster::ready(80);
    let leader = cluster.leader().expect("a leader");
    cluster.tell(leader, Input::Tombstones { rows: 1 << 20 });
    cluster.silence_base(leader);
    let deletion = cluster.ask(leader, delete_some(1));
    assert!(cluster.call(leader, put("other", "v")).outcome.is_ok());
    assert_eq!(cluster.answer(deletion), None);
    cluster.end_silence_of_base();
    assert!(cluster.wait(deletion).outcome.is_ok());
}

#[test]
fn a_write_whose_scan_hangs_times_out_and_its_leader_still_gives_way() {
    let mut cluster = Cluster::ready(81);
    let leader = cluster.leader().expect("a leader");
    cluster.tell(leader, Input::Tombstones { rows: 1 << 20 });
    cluster.silence_base(leader);
    let deletion = cluster.ask_within(leader, delete_some(1), Duration::from_millis(500));
    cluster.run_for(Duration::from_millis(510));
    assert_eq!(
        cluster.answer(deletion).map(code),
        Some(Some(ErrorCode::Overloaded))
    );
    cluster.run_until("another node leads", |cluster| {
        cluster.leader().is_some_and(|other| other != leader)
    });
}

#[test]
fn a_node_that_got_a_snapshot_does_the_same_as_the_others() {
    let mut cluster = ready(70);
    let leader = cluster.leader().expect("a leader");
    let lagging = (0..3).find(|machine| *machine != leader && *machine != 1);
    let lagging = lagging.expect("another one that flushes");
    let others = [(lagging + 1) % 3, (lagging + 2) % 3];
    cluster.kill(lagging);
    for machine in others {
        ask_many(&mut cluster, machine, 6);
    }
    write_many(&mut cluster, &others, 100);
    cluster.run_for(Duration::from_secs(1));
    cluster.start(lagging);
    ask_many(&mut cluster, others[0], 3);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    ask_many(&mut cluster, lagging, 3);
    assert!(installs(&cluster, lagging) > 0, "it lagged too far for the log");
    cluster.run_until("all nodes have the same state", hashes_agree);
}

/// A time to live that ends before the leader writes its next tick, so that the next write carries the expiry.
const SHORT_TTL_MS: u64 = 5;

/// Puts a key if a range is empty. The range ends where it begins.
fn put_behind_an_empty_range(lifetime: Lifetime) -> Request {
    let (from, to) = (b"key", Some(&b"key"[..]));
    write_request(&Command::Txn(Txn {
        compare: vec![Compare {
            keys: Keys::Range { from, to },
            test: Test::Absent,
        }],
        then: vec![Op::Put {
            key: b"new",
            value: b"v",
            lifetime,
            previous: Previous::Unwanted,
        }],
        otherwise: Vec::new(),
    }))
}

#[test]
fn a_transaction_with_an_empty_range_follows_the_expiry_of_a_key() {
    let mut cluster = Cluster::ready(90);
    let leader = cluster.leader().expect("a leader");
    let first = cluster.call(leader, put_with_ttl("brief", "v", Some(SHORT_TTL_MS)));
    cluster.run_for(Duration::from_millis(2 * SHORT_TTL_MS));
    let second = cluster.call(leader, put_behind_an_empty_range(Lifetime::Unlimited));
    assert_eq!(code(&second), None);
    assert_eq!(second.header.revision.0, first.header.revision.0 + 2);
    cluster.run_until("all nodes have the same state", hashes_agree);
}

#[test]
fn a_transaction_with_an_empty_range_puts_no_key_on_an_expired_lease() {
    let (mut cluster, leader, id) = with_lease(91, SHORT_TTL_MS);
    cluster.run_for(Duration::from_millis(2 * SHORT_TTL_MS));
    let answer = cluster.call(leader, put_behind_an_empty_range(Lifetime::Lease(id)));
    assert_eq!(code(&answer), Some(ErrorCode::LeaseNotFound));
}
