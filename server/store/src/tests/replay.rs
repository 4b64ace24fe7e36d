//! Replay of another store, and holds.

use raftkv_protocol::{
    Answer, Command, Condition, ErrorCode, Hold, KeySpan, LeaseId, Replay, ReplayedChange, ReplayedRecord,
    Revision,
};

use super::rig::{Applier, put};

const HOUR_MS: u64 = 3_600_000;

fn replaying() -> Applier {
    let mut applier = Applier::new();
    applier.raise_version();
    step(&mut applier, 0, Replay::Hold(Hold::Replay));
    applier
}

fn step(applier: &mut Applier, log_time_ms: u64, step: Replay<'_>) -> Answer {
    applier
        .apply(log_time_ms, &Command::Replay(step))
        .expect("an answer")
}

/// A put with its revision, creation revision, version and lease; version 0 is a delete.
fn change(key: &str, [revision, created, version, lease]: [u64; 4]) -> ReplayedChange<'_> {
    ReplayedChange {
        key: key.as_bytes(),
        revision: Revision(revision),
        record: (version > 0).then_some(ReplayedRecord {
            value: b"value",
            create_revision: Revision(created),
            version,
            lease: (lease > 0).then_some(LeaseId(lease)),
        }),
    }
}

fn changes<'a>(after: u64, through: u64, changes: &[ReplayedChange<'a>]) -> Replay<'a> {
    Replay::Changes {
        after: Revision(after),
        through: Revision(through),
        changes: changes.to_vec(),
    }
}

fn refusal(applier: &mut Applier, command: &Command<'_>) -> ErrorCode {
    applier.execute(0, command).expect("an answer").unwrap_err().code
}

fn flush_and_restart(applier: &mut Applier) {
    applier.freeze();
    applier.flush_memtable();
    applier.restart();
}

#[test]
fn records_keep_their_numbers_and_history_begins_after_the_last_gap() {
    let mut applier = replaying();
    let old = [change("a", [40, 7, 3, 0]), change("b", [90, 90, 1, 0])];
    step(&mut applier, 0, changes(1, 100, &old));
    flush_and_restart(&mut applier);
    let recent = [
        change("a", [101, 7, 4, 0]),
        change("b", [101, 0, 0, 0]),
        change("c", [102, 102, 1, 0]),
    ];
    step(&mut applier, 0, changes(100, 102, &recent));
    let repeated = step(&mut applier, 0, changes(100, 102, &recent));
    assert_eq!(
        repeated,
        Answer::ConditionFailed {
            current: Some(Revision(102))
        }
    );
    step(&mut applier, 0, Replay::Release(Hold::Replay));
    applier.apply(0, &put(b"a", b"own", Condition::Always, None));
    for _ in 0..2 {
        let a = applier.get(b"a").unwrap();
        assert_eq!([a.create_revision.0, a.mod_revision.0, a.version], [7, 103, 5]);
        assert_eq!(applier.keys(), [b"a", b"c"]);
        assert_eq!(
            [applier.store.oldest_kept(), applier.store.compacted()],
            [Revision(100); 2]
        );
        let view = applier.history().view();
        let events = view.events(Revision(100), Revision(103), KeySpan::all()).unwrap();
        let revisions: Vec<u64> = events.map(|event| event.unwrap().revision.0).collect();
        assert_eq!(revisions, [101, 101, 102, 103]);
        flush_and_restart(&mut applier);
    }
}

#[test]
fn a_revision_without_any_change_is_reached_and_outlasts_a_restart() {
    let mut applier = replaying();
    step(&mut applier, 0, changes(1, 500, &[]));
    flush_and_restart(&mut applier);
    step(&mut applier, 0, Replay::Release(Hold::Replay));
    let answer = applier.apply(0, &put(b"a", b"own", Condition::Always, None));
    assert_eq!(
        answer,
        Some(Answer::Put {
            revision: Revision(501)
        })
    );
}

#[test]
fn no_client_writes_and_no_lease_expires_during_a_hold() {
    let mut applier = replaying();
    let leased = [
        change("ended", [2, 2, 1, 8]),
        change("ended", [3, 0, 0, 0]),
        change("held", [4, 4, 1, 9]),
    ];
    step(&mut applier, 0, changes(1, 4, &leased));
    step(
        &mut applier,
        0,
        Replay::Leases(vec![(LeaseId(9), 1000), (LeaseId(10), 1000)]),
    );
    flush_and_restart(&mut applier);
    assert_eq!(
        applier.store.lease_count(),
        2,
        "the lease of the deleted key has ended"
    );
    let write = put(b"a", b"own", Condition::Always, None);
    assert_eq!(refusal(&mut applier, &write), ErrorCode::NotServing);
    applier.apply(
        0,
        &Command::RenewLeases {
            ids: vec![LeaseId(9)],
        },
    );
    step(&mut applier, HOUR_MS, Replay::Release(Hold::Members));
    assert_eq!(applier.store.hold(), Some(Hold::Replay));

    step(&mut applier, HOUR_MS, Replay::Release(Hold::Replay));
    flush_and_restart(&mut applier);
    applier.apply(HOUR_MS + 999, &Command::Tick);
    assert_eq!(applier.keys(), [b"held"]);
    applier.apply(HOUR_MS + 1000, &Command::Tick);
    assert_eq!((applier.keys().len(), applier.store.lease_count()), (0, 0));
}

#[test]
fn a_store_that_was_written_replays_nothing() {
    let mut applier = Applier::new();
    applier.raise_version();
    applier.apply(0, &put(b"a", b"own", Condition::Always, None));
    for step in [
        Replay::Hold(Hold::Replay),
        changes(2, 3, &[]),
        Replay::Leases(Vec::new()),
    ] {
        assert_eq!(
            refusal(&mut applier, &Command::Replay(step)),
            ErrorCode::BadRequest
        );
    }
}

/// The revision, key and kind of all events after revision 1.
fn events(applier: &mut Applier) -> Vec<(u64, Vec<u8>, bool)> {
    let last = applier.store.revision();
    let view = applier.history().view();
    let events = view.events(Revision(1), last, KeySpan::all()).unwrap();
    let events = events.map(|event| event.unwrap());
    Vec::from_iter(events.map(|event| (event.revision.0, event.key.to_vec(), event.slot.live().is_some())))
}

#[test]
fn steps_of_any_size_apply_the_same_history_also_across_restarts() {
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut all, mut lineages) = (Vec::new(), [None; 7]);
        for revision in 2..12 {
            let first = random.usize(..keys.len());
            for place in (first..=random.usize(first..keys.len())).rev() {
                lineages[place] = match lineages[place] {
                    None => Some((revision, 1)),
                    Some((created, version)) => random.bool().then_some((created, version + 1)),
                };
                let (created, version) = lineages[place].unwrap_or_default();
                all.push(change(keys[place], [revision, created, version, random.u64(..3)]));
            }
        }
        let (mut applier, step_bytes) = (replaying(), random.usize(1..400));
        for next in Replay::steps((Revision(1), Revision(11)), &all, step_bytes) {
            if let Replay::Changes { changes, .. } | Replay::Part { changes, .. } = &next {
                assert!(changes.len() <= (step_bytes / 64).max(1), "seed {seed}: {next:?}");
            }
            let (is_part, before) = (matches!(next, Replay::Part { .. }), events(&mut applier));
            assert!(
                matches!(step(&mut applier, 0, next), Answer::Txn(_)),
                "seed {seed}"
            );
            assert_eq!(events(&mut applier) == before, is_part, "seed {seed}");
            if random.u8(..4) == 0 {
                flush_and_restart(&mut applier);
            }
        }
        let expected = all
            .iter()
            .map(|change| (change.revision.0, change.key.to_vec(), change.record.is_some()));
        assert_eq!(events(&mut applier), Vec::from_iter(expected), "seed {seed}");
        for (key, lineage) in keys.iter().zip(lineages) {
            let record = applier.get(key.as_bytes());
            assert_eq!(
                record.map(|record| (record.create_revision.0, record.version)),
                lineage
            );
        }
    }
}

#[test]
fn parts_need_their_revision_and_their_predecessors_and_can_be_repeated() {
    let part = |number, key, revision| Replay::Part {
        revision: Revision(revision),
        number,
        changes: vec![change(key, [revision, revision, 1, 0])],
    };
    let parts = |revision, count| Replay::Parts {
        revision: Revision(revision),
        count,
    };
    let mut applier = replaying();
    let current = Some(Revision(1));
    assert_eq!(
        step(&mut applier, 0, part(0, "a", 3)),
        Answer::ConditionFailed { current }
    );
    assert_eq!(
        refusal(&mut applier, &Command::Replay(part(1, "a", 2))),
        ErrorCode::BadRequest
    );
    for (number, key) in [(0, "replaced"), (1, "b"), (2, "unused"), (0, "a")] {
        step(&mut applier, 0, part(number, key, 2));
    }
    flush_and_restart(&mut applier);
    assert_eq!(
        refusal(&mut applier, &Command::Replay(parts(2, 4))),
        ErrorCode::BadRequest
    );
    step(&mut applier, 0, parts(2, 2));
    step(&mut applier, 0, part(0, "outdated", 3));
    step(&mut applier, 0, changes(2, 3, &[change("c", [3, 3, 1, 0])]));
    flush_and_restart(&mut applier);
    assert_eq!(
        refusal(&mut applier, &Command::Replay(parts(4, 1))),
        ErrorCode::BadRequest
    );
    assert_eq!(applier.keys(), [b"a", b"b", b"c"]);
}

#[test]
fn a_note_lasts_as_long_as_its_hold() {
    let read = |applier: &mut Applier| {
        flush_and_restart(applier);
        let Answer::Txn(result) = step(applier, 0, Replay::ReadNote) else {
            panic!("the answer is that of a transaction");
        };
        result.read(0).first().map(|kv| kv.record.value.to_vec())
    };
    let mut applier = replaying();
    step(&mut applier, 0, Replay::Note(b"so far"));
    assert_eq!(read(&mut applier), Some(b"so far".to_vec()));
    step(&mut applier, 0, Replay::Release(Hold::Replay));
    assert_eq!(read(&mut applier), None);
    step(&mut applier, 0, Replay::Hold(Hold::Replay));
    assert_eq!(read(&mut applier), Some(Vec::new()));
}
