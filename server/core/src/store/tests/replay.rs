//! Replay of another store, and holds.

use raftkv_protocol::{
    Answer, Command, Condition, ErrorCode, Hold, LeaseId, Replay, ReplayedChange, ReplayedRecord, Revision,
};

use super::rig::{Applier, put};
use crate::store::history::KeyRange;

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
        let events = view
            .events(Revision(100), Revision(103), KeyRange::all())
            .unwrap();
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
