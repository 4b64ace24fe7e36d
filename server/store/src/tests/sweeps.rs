//! Changes that are applied in steps.

use bytes::Bytes;
use raftkv_protocol::{
    Answer, CheckedCommand, Command, ErrorCode, KeySpan, Keys, LeaseId, Lifetime, Limits, MAX_TXN_KEYS, Op,
    OpResult, Previous, Revision, Txn,
};
use raftkv_raft::EntryKind;

use super::rig::Applier;
use crate::apply::chunked::{CHANGES_PER_STEP, KEYS_PER_STEP};
use crate::base::Base;
use crate::rules::Rules;
use crate::{Applied, BaseRecords, Looked};

const LEASE: LeaseId = LeaseId(7);
const MANY: usize = KEYS_PER_STEP + 1;

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number:06}")).collect()
}

fn put(key: &str, lifetime: Lifetime) -> Op<'_> {
    Op::Put {
        key: key.as_bytes(),
        value: b"value",
        lifetime,
        previous: Previous::Unwanted,
    }
}

fn then(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Txn(Txn {
        then,
        ..Txn::default()
    })
}

fn put_all(a: &mut Applier, keys: &[String], lifetime: Lifetime) {
    for keys in keys.chunks(1000) {
        a.apply(0, &then(keys.iter().map(|key| put(key, lifetime)).collect()));
    }
}

fn grant(a: &mut Applier, id: LeaseId, ttl_ms: u64) {
    a.apply(0, &Command::GrantLease { id: Some(id), ttl_ms });
}

/// A store at the highest version whose flushed records are not in memory, with `MANY` keys on `LEASE`.
fn with_large_lease() -> Applier {
    let mut a = Applier::with_memtables(0);
    a.raise_version();
    grant(&mut a, LEASE, 1000);
    put_all(&mut a, &keys("leased", MANY), Lifetime::Lease(LEASE));
    a.freeze();
    a.flush_memtable();
    a
}

/// Revisions and keys of the events after `revision`.
fn events_after(a: &Applier, revision: Revision) -> Vec<(u64, String)> {
    let view = a.history().view();
    let events = view.events(Revision(revision.0 + 1), Revision(u64::MAX), KeySpan::all());
    let events = events.unwrap().map(Result::unwrap);
    events
        .map(|event| {
            (
                event.revision.0 - revision.0,
                String::from_utf8_lossy(&event.key).into(),
            )
        })
        .collect()
}

fn at(revision: u64, keys: Vec<String>) -> Vec<(u64, String)> {
    keys.into_iter().map(|key| (revision, key)).collect()
}

#[test]
fn r131_a_transaction_with_many_changes_takes_steps_and_stays_one_revision() {
    let mut a = with_large_lease();
    let (new, old) = (
        keys("new", 3 * CHANGES_PER_STEP),
        keys("leased", 2 * CHANGES_PER_STEP),
    );
    let deletes = old.iter().map(|key| Op::Delete {
        keys: Keys::One(key.as_bytes()),
        previous: Previous::Unwanted,
    });
    let puts = new.iter().map(|key| put(key, Lifetime::Lease(LEASE)));
    let command = CheckedCommand::new(&then(puts.chain(deletes).collect()), &Limits::default()).unwrap();
    let (entry, before) = (
        a.entry(EntryKind::Command, 0, command.encoded().clone()),
        a.store.revision(),
    );
    let mut attached = vec![MANY];
    while a.store.apply(&entry) == Applied::Waits {
        attached.push(a.store.tables.leases.key_count(LEASE));
        assert!(a.store.revision() == before && a.store.take_events().is_none());
        let missing = a.store.missing([&entry].into_iter());
        let found = BaseRecords::read(
            &a.base().view().unwrap(),
            &Vec::from_iter(missing.keys),
            missing.ranges,
        );
        a.store.gathered(entry.id.index, found.unwrap());
    }
    attached.push(a.store.tables.leases.key_count(LEASE));
    let largest_step = attached.windows(2).map(|pair| pair[0].abs_diff(pair[1])).max();
    assert_eq!(largest_step, Some(CHANGES_PER_STEP));
    assert_eq!(attached.last(), Some(&(MANY + CHANGES_PER_STEP)));
    let block = a.store.take_events().unwrap();
    assert_eq!(
        block.revisions(),
        (Revision(before.0 + 1), Revision(before.0 + 1))
    );
    assert!(
        block
            .events()
            .iter()
            .map(|event| &event.key[..])
            .eq(new.iter().chain(&old).map(String::as_bytes))
    );
}

#[test]
fn no_part_of_a_revocation_is_visible_between_its_steps() {
    let mut a = with_large_lease();
    let [write, revoke] = [
        then(vec![put("other", Lifetime::Unlimited)]),
        Command::RevokeLease { id: LEASE },
    ]
    .map(|command| {
        let command = CheckedCommand::new(&command, &Limits::default()).unwrap();
        a.entry(EntryKind::Command, 0, command.encoded().clone())
    });
    assert_ne!(a.store.apply(&write), Applied::Waits);
    let before = a.store.revision();
    let (mut steps, mut blocks) = (0, Vec::new());
    let outcome = loop {
        if let Applied::Done(outcome) = a.store.apply(&revoke) {
            break outcome;
        }
        steps += 1;
        blocks.extend(a.store.take_events());
        assert_eq!(a.store.revision(), before);
        assert_eq!(a.store.applied(), Some(write.id.index));
        assert_eq!(a.store.look(b"leased000000"), Looked::Unknown);
        let view = a.base().view().unwrap();
        let of_reader = BaseRecords::read(&view, &[Bytes::from("leased000000")], None).unwrap();
        assert_eq!(a.store.looked_up(of_reader), None);
        let missing = a.store.missing([&revoke].into_iter());
        let found = BaseRecords::read(&view, &[], missing.ranges).unwrap();
        a.store.gathered(revoke.id.index, found);
    };
    assert!(steps > 1, "{steps} steps");
    let (deleted, revision) = (MANY as u64, Revision(before.0 + 1));
    assert_eq!(outcome, Some(Ok(Answer::LeaseRevoked { deleted, revision })));
    blocks.extend(a.store.take_events());
    let blocks = blocks
        .iter()
        .map(|block| (block.revisions(), block.events().len()));
    assert_eq!(
        blocks.collect::<Vec<_>>(),
        [((before, before), 1), ((revision, revision), MANY)],
        "the earlier write does not wait for the revocation"
    );
    assert_eq!(a.keys(), [b"other"]);
}

#[test]
fn a_large_lease_expires_at_one_revision_before_the_command_also_after_a_restart() {
    let mut a = with_large_lease();
    a.put(0, "due", Some(10));
    let before = a.store.revision();
    a.put(1000, "leased000001", None);
    let expected = [
        at(1, vec!["due".into()]),
        at(2, keys("leased", MANY)),
        at(3, vec!["leased000001".into()]),
    ];
    let hash = a.store.state_hash();
    for _ in 0..2 {
        assert_eq!(events_after(&a, before), expected.concat());
        assert_eq!(a.keys(), [b"leased000001"]);
        assert_eq!(a.get(b"leased000001").map(|record| record.version), Some(1));
        assert_eq!(a.store.state_hash(), hash);
        a.restart();
    }
}

#[test]
fn a_full_lease_takes_updates_of_its_keys_and_names_the_limit_for_others() {
    const SMALL: Rules = Rules {
        max_keys_per_lease: 3,
        max_deleted_bytes: 20,
        ..Rules::V2
    };
    let mut a = Applier::new();
    a.store.rules = &SMALL;
    grant(&mut a, LEASE, 1000);
    let mut attach = |key: &str, lifetime| {
        let outcome = a.execute(0, &then(vec![put(key, lifetime)])).unwrap();
        outcome.err().map(|failure| {
            assert_eq!(failure.code, ErrorCode::TooLarge);
            failure.message
        })
    };
    let leased = Lifetime::Lease(LEASE);
    for key in ["a", "b", "c", "a"] {
        assert_eq!(attach(key, leased), None);
    }
    assert!(attach("d", leased).unwrap().contains("limit of 3 keys"));
    assert_eq!(attach("c", Lifetime::Unlimited), None);
    assert!(
        attach(&"e".repeat(19), leased)
            .unwrap()
            .contains("limit of 20 bytes")
    );
    for _ in 0..2 {
        assert_eq!(attach(&"e".repeat(18), leased), None);
    }
}

fn delete<'a>(from: &'a str, to: &'a str) -> Op<'a> {
    Op::Delete {
        keys: Keys::Range {
            from: from.as_bytes(),
            to: Some(to.as_bytes()),
        },
        previous: Previous::Unwanted,
    }
}

/// The numbers of keys that the operations of a transaction have deleted.
fn deleted_counts(answer: Option<Answer>) -> Vec<u64> {
    let Some(Answer::Txn(result)) = answer else {
        panic!("{answer:?}");
    };
    let counts = result.results.iter().filter_map(|result| match result {
        OpResult::Deleted { count, .. } => Some(*count),
        _ => None,
    });
    counts.collect()
}

#[test]
fn large_ranges_are_deleted_in_the_order_of_the_operations_wherever_their_keys_are() {
    let (large, small) = (keys("large", MAX_TXN_KEYS + 2), keys("small", 3));
    let hashes = [0, 1 << 30].map(|memtables_bytes| {
        let mut a = Applier::with_memtables(memtables_bytes);
        a.raise_version();
        grant(&mut a, LEASE, 1000);
        put_all(&mut a, &large[..6000], Lifetime::Ttl { ttl_ms: 1000 });
        a.freeze();
        a.flush_memtable();
        put_all(&mut a, &large[6000..], Lifetime::Lease(LEASE));
        put_all(&mut a, &small, Lifetime::Unlimited);
        a.put(0, "large_due", Some(10));
        let before = a.store.revision();
        let ops = vec![
            put("first", Lifetime::Unlimited),
            delete(&large[7], &large[8]),
            delete("large", "m"),
            put("middle", Lifetime::Unlimited),
            delete("small", "t"),
            delete("large", "m"),
        ];
        let counts = deleted_counts(a.apply(10, &then(ops)));
        assert_eq!(counts, [1, large.len() as u64 - 1, 3, 0]);
        let first = ["first".into(), large[7].clone()];
        let changed = [&first, &large[..7], &large[8..], &["middle".into()], &small].concat();
        let expected = [at(1, vec!["large_due".into()]), at(2, changed)];
        assert!(events_after(&a, before) == expected.concat());
        assert_eq!(a.keys(), [&b"first"[..], b"middle"]);
        assert_eq!(a.store.lease(LEASE, 0).map(|lease| lease.key_count), Some(0));
        assert!(a.store.tables.deadlines.is_empty());
        a.store.state_hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn a_delete_beyond_a_limit_names_it_and_changes_nothing() {
    const SMALL: Rules = Rules {
        max_deleted_keys: 3,
        max_deleted_bytes: 20,
        ..Rules::V2
    };
    let mut a = Applier::new();
    a.store.rules = &SMALL;
    let keys = ["a", "b", "c", "d", &"e".repeat(20)].map(String::from);
    put_all(&mut a, &keys, Lifetime::Unlimited);
    for (ops, limit) in [
        (vec![delete("a", "c"), delete("c", "e")], "at most 3 keys"),
        (vec![delete("d", "f")], "at most 20 bytes"),
    ] {
        let refusal = a.execute(0, &then(ops)).unwrap().unwrap_err();
        assert!(refusal.message.contains(limit), "{refusal:?}");
        assert_eq!(a.keys().len(), 5);
    }
    assert_eq!(deleted_counts(a.apply(0, &then(vec![delete("a", "d")]))), [3]);
    assert_eq!(deleted_counts(a.apply(0, &then(vec![delete("e", "f")]))), [1]);
}
