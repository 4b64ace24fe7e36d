//! Transactions over ranges: their limits, and the state that they read.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, CheckedCommand, Command, Compare, Condition, ErrorCode, Keys, LeaseId, Lifetime, Limits,
    MAX_TXN_KEYS, MAX_TXN_KEYS_PASSED, MAX_TXN_RANGE_BYTES, Op, OpResult, Previous, Relation, Revision,
    Shape, Test, Txn,
};
use raftkv_raft::{Entry, EntryKind};

use super::rig::{Applier, delete, put};
use crate::base::Base;
use crate::rules::Rules;
use crate::{Applied, BaseRecords, Slot};

const ALL: Keys<'_> = Keys::Range { from: b"", to: None };

fn prefix<'a>(from: &'a [u8], to: &'a [u8]) -> Keys<'a> {
    Keys::Range { from, to: Some(to) }
}

fn count(keys: Keys<'_>) -> Op<'_> {
    Op::Get {
        keys,
        shape: Shape::CountOnly,
        limit: None,
    }
}

fn delete_all(keys: Keys<'_>) -> Op<'_> {
    Op::Delete {
        keys,
        previous: Previous::Unwanted,
    }
}

fn put_op(key: &[u8]) -> Op<'_> {
    Op::Put {
        key,
        value: b"new",
        lifetime: Lifetime::Unlimited,
        previous: Previous::Unwanted,
    }
}

fn then(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Txn(Txn {
        then,
        ..Txn::default()
    })
}

fn results(a: &mut Applier, command: &Command<'_>) -> Vec<OpResult> {
    match a.apply(0, command) {
        Some(Answer::Txn(result)) => result.results,
        other => panic!("{other:?}"),
    }
}

fn refusal(a: &mut Applier, command: &Command<'_>) -> (ErrorCode, String) {
    let before = (a.store.revision(), a.keys());
    let refused = a.execute(0, command).expect("an outcome").expect_err("refused");
    assert_eq!(
        (a.store.revision(), a.keys()),
        before,
        "what is refused changes nothing"
    );
    (refused.code, refused.message)
}

/// Two replicas with the same keys: one has all of them in memory; the other has half of them in the LSM
/// store, and tombstones in memory for other keys there.
fn replicas(keys: usize, value: &[u8]) -> [Applier; 2] {
    let (mut in_memory, mut layered) = (Applier::new(), Applier::with_memtables(0));
    for a in [&mut in_memory, &mut layered] {
        for number in 0..keys / 2 {
            a.apply(
                0,
                &put(format!("old{number:06}").as_bytes(), b"", Condition::Always, None),
            );
        }
    }
    layered.freeze();
    layered.flush_memtable();
    for a in [&mut in_memory, &mut layered] {
        for number in 0..keys {
            if number < keys / 2 {
                a.apply(
                    0,
                    &delete(format!("old{number:06}").as_bytes(), Condition::Always),
                );
            }
            a.apply(
                0,
                &put(format!("{number:06}").as_bytes(), value, Condition::Always, None),
            );
        }
    }
    [in_memory, layered]
}

fn together(mut replicas: [Applier; 2], mut reported: impl FnMut(&mut Applier)) {
    for a in &mut replicas {
        reported(a);
    }
    let [one, other] = replicas;
    assert_eq!(one.store.state_hash(), other.store.state_hash());
    assert_eq!(one.keys(), other.keys());
}

#[test]
fn ranges_hold_as_many_keys_as_the_limit_and_no_more_wherever_they_are() {
    together(replicas(MAX_TXN_KEYS + 1, b""), |a| {
        for op in [count(ALL), delete_all(ALL)] {
            let (code, message) = refusal(a, &then(vec![put_op(b"x"), op]));
            assert_eq!(code, ErrorCode::TooLarge);
            assert!(message.contains("narrower ranges"), "{message}");
        }
        // The limits apply to both branches and to nested transactions.
        let nested = Txn {
            otherwise: vec![count(prefix(b"0", b"1"))],
            ..Txn::default()
        };
        let nested = nested.encode();
        assert_eq!(refusal(a, &then(vec![Op::Txn(&nested)])).0, ErrorCode::TooLarge);
        let compared = Command::Txn(Txn {
            compare: vec![Compare {
                keys: ALL,
                test: Test::Absent,
            }],
            ..Txn::default()
        });
        assert_eq!(refusal(a, &compared).0, ErrorCode::TooLarge);
        a.apply(0, &delete(b"000000", Condition::Always));
        let deleted = OpResult::Deleted {
            count: MAX_TXN_KEYS as u64,
            previous: Vec::new(),
        };
        assert_eq!(results(a, &then(vec![delete_all(ALL)])), [deleted]);
        assert!(a.keys().is_empty());
    });
}

#[test]
fn ranges_hold_as_many_bytes_as_the_limit_and_no_more_wherever_they_are() {
    let value = vec![b'v'; MAX_TXN_RANGE_BYTES / 16 - b"000000".len()];
    together(replicas(16, &value), |a| {
        assert_eq!(results(a, &then(vec![count(ALL)])).len(), 1);
        a.apply(0, &put(b"1", b"", Condition::Always, None));
        assert_eq!(refusal(a, &then(vec![delete_all(ALL)])).0, ErrorCode::TooLarge);
    });
}

#[test]
fn keys_are_passed_as_often_as_the_limit_and_no_more() {
    let keys = MAX_TXN_KEYS / 4;
    let max = MAX_TXN_KEYS_PASSED / (keys + 1);
    together(replicas(keys, b""), |a| {
        assert_eq!(results(a, &then(vec![count(ALL); max])).len(), max);
        let (code, message) = refusal(a, &then(vec![count(ALL); max + 1]));
        assert_eq!(code, ErrorCode::TooLarge);
        assert!(message.contains("fewer or narrower"), "{message}");
    });
}

#[test]
fn keys_that_are_due_are_gone_before_the_ranges_are_looked_at() {
    let mut a = Applier::new();
    a.put(0, "a", Some(10));
    a.put(0, "b", None);
    let counted = OpResult::Got {
        kvs: Vec::new(),
        count: 1,
    };
    match a.apply(10, &then(vec![count(ALL)])) {
        Some(Answer::Txn(result)) => assert_eq!(result.results, [counted]),
        other => panic!("{other:?}"),
    }
    assert_eq!(a.store.revision(), Revision(4), "the key that was due took one");
}

#[test]
fn a_range_is_deleted_at_one_revision_with_an_event_for_each_key_in_order() {
    let mut a = Applier::with_memtables(0);
    a.apply(
        0,
        &Command::GrantLease {
            id: Some(LeaseId(1)),
            ttl_ms: 1000,
        },
    );
    for key in ["p/c", "p/a", "q"] {
        a.put(0, key, None);
    }
    a.freeze();
    a.flush_memtable();
    let on_lease = Op::Put {
        key: b"p/b",
        value: b"",
        lifetime: Lifetime::Lease(LeaseId(1)),
        previous: Previous::Unwanted,
    };
    a.apply(0, &then(vec![on_lease]));
    let deleted = results(
        &mut a,
        &then(vec![put_op(b"z"), delete_all(prefix(b"p/", b"p0")), put_op(b"a")]),
    );
    assert!(matches!(deleted[1], OpResult::Deleted { count: 3, .. }));
    let lease = a.store.lease(LeaseId(1), 0).expect("it is there");
    assert_eq!(lease.key_count, 0, "no key is attached any more");

    let at = a.store.revision();
    let history = a.history().view();
    let events = history.events(at, at, raftkv_protocol::KeySpan::all());
    let reported: Vec<_> = events
        .expect("it is kept")
        .map(|event| event.expect("it is read"))
        .map(|event| (event.key, matches!(event.slot, Slot::Deleted(_))))
        .collect();
    let expected = [
        ("z", false),
        ("p/a", true),
        ("p/b", true),
        ("p/c", true),
        ("a", false),
    ];
    let expected = expected.map(|(key, is_deleted)| (Bytes::from_static(key.as_bytes()), is_deleted));
    assert_eq!(reported, expected);
}

#[test]
fn what_a_range_does_not_hold_is_known_to_be_absent() {
    // On an LSM store that could contain any key. The key itself was not looked up, only a range with it.
    let mut a = Applier::with_memtables(0);
    a.put(0, "other", None);
    a.freeze();
    a.flush_memtable();
    let get = Op::Get {
        keys: prefix(b"k", b"l"),
        shape: Shape::Records,
        limit: None,
    };
    match &results(&mut a, &then(vec![put_op(b"k1"), get]))[1] {
        OpResult::Got { kvs, count: 1 } => assert_eq!(kvs[0].record.version, 1),
        other => panic!("{other:?}"),
    }
}

/// Creates the next entries, one for each command.
fn entries(a: &mut Applier, commands: &[Command<'_>]) -> Vec<Entry> {
    let entry = |command| {
        let checked = CheckedCommand::new(command, &Limits::default()).expect("valid");
        a.entry(EntryKind::Command, 0, checked.encoded().clone())
    };
    commands.iter().map(entry).collect()
}

#[test]
fn an_entry_sees_what_those_in_front_of_it_in_its_batch_did() {
    let mut a = Applier::with_memtables(0);
    a.put(0, "a", None);
    a.put(0, "b", None);
    a.freeze();
    a.flush_memtable();
    // The first entry waits for a key. It changes the content of the second entry's range.
    let [put_c, delete_b] = [
        put(b"c", b"", Condition::Absent, None),
        delete(b"b", Condition::Always),
    ];
    let waiting = entries(
        &mut a,
        &[put_c, then(vec![count(ALL)]), delete_b, then(vec![count(ALL)])],
    );
    assert_eq!(a.store.apply(&waiting[0]), Applied::Waits);
    let missing = a.store.missing(waiting.iter());
    assert!(missing.ranges.is_none(), "ranges are read for the first alone");
    let counts: Vec<_> = (0..waiting.len())
        .filter_map(|at| match a.apply_first(&waiting[at..]) {
            Some(Ok(Answer::Txn(result))) => Some(result.results),
            _ => None,
        })
        .collect();
    let count = |count| {
        vec![OpResult::Got {
            kvs: Vec::new(),
            count,
        }]
    };
    assert_eq!(counts, [count(3), count(2)]);
}

#[test]
fn a_flush_between_question_and_answer_changes_nothing() {
    let mut a = Applier::with_memtables(0);
    a.put(0, "a", None);
    let waiting = entries(&mut a, &[then(vec![delete_all(ALL)])]);
    let asked = |a: &Applier| a.store.missing(waiting.iter()).ranges;
    let read = |a: &Applier, ranges| BaseRecords::read(&a.base().view().unwrap(), &[], ranges).unwrap();

    // The memtables of the snapshot view are flushed and dropped before the lookup, so the LSM store is newer
    // than the view.
    let ranges = asked(&a);
    a.freeze();
    a.flush_memtable();
    let found = read(&a, ranges);
    a.store.gathered(waiting[0].id.index, found);
    assert_eq!(
        a.store.apply(&waiting[0]),
        Applied::Waits,
        "the LSM store is newer than the snapshot view"
    );

    // A memtable is dropped after the lookup has completed.
    a.freeze();
    let ranges = asked(&a);
    let found = read(&a, ranges);
    a.store.gathered(waiting[0].id.index, found);
    a.flush_memtable();
    match a.apply_first(&waiting) {
        Some(Ok(Answer::Txn(result))) => {
            assert!(matches!(result.results[0], OpResult::Deleted { count: 1, .. }))
        }
        other => panic!("{other:?}"),
    }
    assert!(a.keys().is_empty());
}

#[test]
fn a_compare_of_an_empty_range_is_judged_as_of_a_key_that_is_not_there() {
    let mut a = Applier::new();
    a.put(0, "k", None);
    let mut holds = |keys, test| {
        let txn = Txn {
            compare: vec![Compare { keys, test }],
            ..Txn::default()
        };
        match a.apply(0, &Command::Txn(txn)) {
            Some(Answer::Txn(result)) => result.succeeded(),
            other => panic!("{other:?}"),
        }
    };
    for keys in [prefix(b"x", b"y"), prefix(b"z", b"a")] {
        assert!(holds(keys, Test::Absent) && !holds(keys, Test::Exists));
        assert!(holds(keys, Test::Version(Relation::Equal, 0)));
        assert!(holds(keys, Test::ModRevision(Relation::Less, Revision(1))));
        assert!(holds(keys, Test::Lease(Relation::Equal, None)));
        for relation in [
            Relation::Equal,
            Relation::NotEqual,
            Relation::Less,
            Relation::Greater,
        ] {
            assert!(
                !holds(keys, Test::Value(relation, b"")),
                "no value is equal to another"
            );
        }
    }
    assert!(holds(prefix(b"k", b"l"), Test::Exists));
}

fn first(keys: Keys<'_>, limit: u32) -> Op<'_> {
    Op::Get {
        keys,
        shape: Shape::Records,
        limit: Some(limit),
    }
}

/// The count and the keys of a read.
fn got(result: &OpResult) -> (u64, Vec<&[u8]>) {
    match result {
        OpResult::Got { kvs, count } => (*count, kvs.iter().map(|kv| &kv.key[..]).collect()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn version_2_compares_counts_and_reads_ranges_of_any_size() {
    let keys = MAX_TXN_KEYS as u64 + 1;
    together(replicas(keys as usize, b"v"), |a| {
        a.raise_version();
        let guarded = Command::Txn(Txn {
            compare: vec![Compare {
                keys: ALL,
                test: Test::Value(Relation::Equal, b"v"),
            }],
            then: vec![
                count(ALL),
                delete_all(prefix(b"", b"000002")),
                put_op(b"000002x"),
                put_op(b"000003"),
                first(ALL, 3),
            ],
            otherwise: vec![count(ALL)],
        });
        let found = results(a, &guarded);
        assert_eq!(got(&found[0]), (keys, vec![]));
        assert_eq!(
            got(&found[4]),
            (keys - 1, vec![&b"000002"[..], b"000002x", b"000003"])
        );
        let [otherwise] = &results(a, &guarded)[..] else {
            panic!("two values have changed")
        };
        assert_eq!(got(otherwise), (keys - 1, vec![]));
    });
}

#[test]
fn a_plan_of_the_lookup_thread_sees_neither_keys_nor_leases_that_expire_with_its_entry() {
    together(replicas(2, b""), |a| {
        a.raise_version();
        let (id, ttl_ms) = (LeaseId(7), 10);
        a.apply(0, &Command::GrantLease { id: Some(id), ttl_ms });
        let living = |key, lifetime| Op::Put {
            key,
            value: b"",
            lifetime,
            previous: Previous::Unwanted,
        };
        let leased = living(b"leased", Lifetime::Lease(id));
        a.apply(
            0,
            &then(vec![
                leased.clone(),
                living(b"timed", Lifetime::Ttl { ttl_ms: 20 }),
            ]),
        );
        let refused = a
            .execute(10, &then(vec![count(ALL), leased]))
            .unwrap()
            .unwrap_err();
        assert_eq!(refused.code, ErrorCode::LeaseNotFound);
        let txn = then(vec![living(b"later", Lifetime::Ttl { ttl_ms }), first(ALL, 9)]);
        let Some(Answer::Txn(result)) = a.apply(20, &txn) else {
            panic!("a transaction")
        };
        assert_eq!(
            got(&result.results[1]),
            (3, vec![&b"000000"[..], b"000001", b"later"])
        );
        assert_eq!(result.read(1)[2].record.mod_revision, a.store.revision());
        assert_eq!(a.store.next_deadline_us(), Some(30_000));
    });
}

#[test]
fn version_2_limits_repeated_visits_returned_records_and_kept_values() {
    const SMALL: Rules = Rules {
        max_repeated_visits: 100,
        max_answer_records: 30,
        max_range_bytes: 5,
        ..Rules::V2
    };
    together(replicas(100, b"four"), |a| {
        a.raise_version();
        a.store.rules = &SMALL;
        let assert_refused = |a: &mut Applier, command: &Command<'_>, text: &str| {
            let (code, message) = refusal(a, command);
            assert!(code == ErrorCode::TooLarge && message.contains(text), "{message}");
        };
        results(a, &then(vec![count(ALL); 10]));
        assert_refused(a, &then(vec![count(ALL); 11]), "overlap too much");
        results(a, &then(vec![first(ALL, 20), first(ALL, 10)]));
        assert_refused(
            a,
            &then(vec![first(ALL, 20), first(ALL, 11)]),
            "more than 30 records",
        );
        let touch = |keys: &[&'static [u8]]| {
            let update = |key: &&'static [u8]| Op::Update {
                key,
                value: None,
                lifetime: Lifetime::Kept,
                previous: Previous::Unwanted,
            };
            Command::EtcdTxn(Txn {
                then: keys.iter().map(update).collect(),
                ..Txn::default()
            })
        };
        results(a, &touch(&[b"000000"]));
        assert_refused(a, &touch(&[b"000000", b"000001"]), "kept values");
    });
}

#[test]
fn a_plan_is_dropped_if_readers_have_let_its_transaction_run_in_memory() {
    let mut a = Applier::with_memtables(1 << 20);
    a.raise_version();
    a.freeze();
    a.flush_memtable();
    let keys = Vec::from_iter((0..40_u8).map(|number| [number]));
    let increments = |count: usize| {
        let then = keys[..count]
            .iter()
            .map(|key| Op::Increment { key, by: 1 })
            .collect();
        Command::Txn(Txn {
            then,
            ..Txn::default()
        })
    };
    let wide = CheckedCommand::new(&increments(40), &Limits::default()).unwrap();
    let entry = a.entry(EntryKind::Command, 0, wide.encoded().clone());
    assert_eq!(a.store.apply(&entry), Applied::Waits);
    let missing = a.store.missing([&entry].into_iter());
    assert!(missing.keys.is_empty(), "no value is preloaded");
    let found = BaseRecords::read(&a.base().view().unwrap(), &[], missing.ranges).unwrap();
    keys.iter().for_each(|key| a.look_up(key));
    assert!(matches!(a.store.apply(&entry), Applied::Done(Some(Ok(_)))));
    a.store.gathered(entry.id.index, found);
    a.apply(0, &increments(1));
    assert_eq!([0, 1].map(|key| a.get(&[key]).unwrap().value), ["2", "1"]);
}

#[test]
fn values_can_be_compared_twice_and_up_to_a_limit_wherever_they_are_stored() {
    static SMALL: Rules = Rules {
        max_examined_bytes: 1000,
        ..Rules::V8
    };
    for is_flushed in [false, true] {
        let mut a = Applier::with_memtables(0);
        a.raise_version();
        a.store.rules = &SMALL;
        a.apply(0, &put(b"k", &[1; 1000], Condition::Always, None));
        if is_flushed {
            a.freeze();
            a.flush_memtable();
        }
        let mut refusal = |test: Test<'_>, count| {
            let txn = Txn {
                compare: vec![Compare { keys: ALL, test }; count],
                ..Txn::default()
            };
            let outcome = a.execute(0, &Command::Txn(txn)).unwrap();
            outcome.err().map(|failure| failure.code)
        };
        assert_eq!(refusal(Test::Value(Relation::Greater, b""), 3), None);
        assert_eq!(
            refusal(Test::Value(Relation::Greater, b""), 4),
            Some(ErrorCode::TooLarge)
        );
        assert_eq!(refusal(Test::Value(Relation::NotEqual, b""), 100), None);
        assert_eq!(refusal(Test::Exists, 100), None);
    }
}
