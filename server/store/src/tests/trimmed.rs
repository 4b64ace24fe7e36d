//! Watches from trimmed revisions, and compactions of clients.

use raftkv_protocol::{Command, Condition, ErrorCode, KeySpan, Lifetime, Op, Previous, Revision, Txn};

use super::rig::{Applier, delete};
use crate::base::{Base, BaseView};
use crate::records::rows;
use crate::{TrimmedChanges, checkpoint_in, rewrite_checkpoint};

fn raised() -> Applier {
    let mut a = Applier::new();
    a.raise_version();
    a
}

fn flush(a: &mut Applier) {
    a.freeze();
    a.flush_memtable();
}

fn puts(keys: &[String]) -> Txn<'_> {
    let then = keys.iter().map(|key| Op::Put {
        key: key.as_bytes(),
        value: b"",
        lifetime: Lifetime::Unlimited,
        previous: Previous::Unwanted,
    });
    Txn {
        then: then.collect(),
        ..Txn::default()
    }
}

/// Trims all history before a new change of another key.
fn trim(a: &mut Applier) {
    a.put(0, "~", None);
    let oldest = a.store.revision();
    a.apply(0, &Command::KeepHistoryFrom { oldest });
    a.history().trim(oldest).unwrap();
}

/// The revision at which a watch resumes.
fn resumed(a: &Applier, span: &KeySpan, from: u64) -> Option<u64> {
    let (files, oldest_kept) = (
        (&a.base().view().unwrap(), &a.history().view()),
        a.store.oldest_kept(),
    );
    let next = TrimmedChanges::default().next_change(files, span, (Revision(from), oldest_kept));
    Some(next.unwrap().0).filter(|next| *next >= oldest_kept.0)
}

#[test]
fn exactly_the_watches_that_missed_a_change_are_refused() {
    let (mut a, mut rng) = (raised(), fastrand::Rng::with_seed(1));
    let keys = ["a/1", "a/2", "b/1", "b/2", "c"];
    let mut changes = Vec::new();
    for _ in 0..150 {
        let (key, before) = (keys[rng.usize(..keys.len())], a.store.revision());
        match rng.u8(..8) {
            0 => flush(&mut a),
            1 => a.restart(),
            2..5 => drop(a.apply(0, &delete(key.as_bytes(), Condition::Always))),
            _ => drop(a.put(0, key, None)),
        }
        if a.store.revision() > before {
            changes.push((key, a.store.revision().0));
        }
        trim(&mut a);
        let spans = [
            KeySpan::one(key.as_bytes()),
            KeySpan::prefix(&key.as_bytes()[..1]),
            KeySpan::prefix(b"d"),
        ];
        for span in spans {
            let last = changes.iter().rfind(|(key, _)| span.contains(key.as_bytes()));
            assert!(
                last.is_none_or(|(_, last)| resumed(&a, &span, *last).is_none()),
                "{span:?} {last:?}"
            );
            let from = last.map_or(1, |(_, last)| last + 1);
            assert!(resumed(&a, &span, from).is_some(), "{span:?} {last:?}");
        }
    }
}

#[test]
fn a_watch_resumes_before_a_change_that_history_still_has() {
    let mut a = raised();
    a.put(0, "k", None);
    a.put(0, "other", None);
    flush(&mut a);
    trim(&mut a);
    a.put(0, "other", None);
    a.apply(0, &delete(b"k", Condition::Always));
    flush(&mut a);
    assert_eq!(resumed(&a, &KeySpan::one(b"k"), 3), Some(6));
}

#[test]
fn records_clear_a_quiet_key_or_range_within_a_busy_prefix() {
    let mut a = raised();
    let keys = Vec::from_iter((0..10_000).map(|number| format!("k{number:04}")));
    a.apply(0, &Command::Txn(puts(&keys)));
    let busy = Vec::from_iter(
        keys.into_iter()
            .filter(|key| !key.starts_with("k123") && !key.starts_with("k777")),
    );
    a.apply(0, &Command::Txn(puts(&busy)));
    a.put(0, "k1239", None);
    a.apply(0, &delete(b"k7777", Condition::Always));
    trim(&mut a);
    flush(&mut a);
    let resumes = |span| resumed(&a, &span, 3).is_some();
    assert!(resumes(KeySpan::one(b"k1230")) && resumes(KeySpan::one(b"k7770")));
    assert!(resumes(KeySpan {
        from: "k1230".into(),
        to: Some("k1239".into())
    }));
    assert!(!resumes(KeySpan::prefix(b"k123")) && !resumes(KeySpan::one(b"k1239")));
    assert!(!resumes(KeySpan::prefix(b"k777")) && !resumes(KeySpan::one(b"k7777")));
}

#[test]
fn version_1_stores_no_summary_and_its_changes_stay_unknown() {
    let mut a = Applier::new();
    a.put(0, "k", None);
    trim(&mut a);
    flush(&mut a);
    assert_eq!(a.base().view().unwrap().range(&[rows::TRIMMED], None).count(), 0);
    assert_eq!(
        (a.store.compacted(), a.store.trimmed_before()),
        (Revision(3), None)
    );
    a.raise_version();
    a.put(0, "other", None);
    trim(&mut a);
    flush(&mut a);
    assert_eq!(
        [3, 4].map(|from| resumed(&a, &KeySpan::one(b"k"), from)),
        [None, Some(6)]
    );
}

#[test]
fn no_watch_resumes_from_before_an_import() {
    let mut a = raised();
    let keys = ["k".to_owned()];
    a.apply(
        0,
        &Command::Import {
            floor: Revision(100),
            txn: puts(&keys),
        },
    );
    trim(&mut a);
    flush(&mut a);
    a.restart();
    assert_eq!(a.store.compacted(), Revision(100));
    assert_eq!(
        [99, 100].map(|from| resumed(&a, &KeySpan::one(b"q"), from)),
        [None, Some(102)]
    );
}

#[test]
fn no_watch_resumes_from_before_a_restore() {
    let mut a = raised();
    a.put(0, "k", None);
    flush(&mut a);
    let mut metadata = checkpoint_in(&a.base().view().unwrap()).unwrap().unwrap();
    (metadata.memtable, metadata.revision) = (metadata.memtable.next(), Revision(100));
    a.history().leap(metadata.memtable, metadata.revision).unwrap();
    rewrite_checkpoint(a.base(), &metadata).unwrap();
    a.restart();
    a.put(0, "other", None);
    trim(&mut a);
    for _ in 0..2 {
        let resumes = |from| resumed(&a, &KeySpan::one(b"k"), from).is_some();
        assert_eq!([3, 100, 101].map(resumes), [false, false, true]);
        flush(&mut a);
    }
}

#[test]
fn a_compaction_fails_only_for_the_future_and_for_what_a_client_has_compacted() {
    const HOUR_MS: u64 = 3_600_000;
    let mut a = raised();
    (0..4).for_each(|_| trim(&mut a));
    assert_eq!(a.store.compaction_expected_until_us(), 0);
    for (hour, oldest, refusal, expected_until) in [
        (1, 0, None, 26),
        (2, 0, Some(ErrorCode::Compacted), 26),
        (3, 3, None, 28),
        (4, 2, Some(ErrorCode::Compacted), 28),
        (5, 6, Some(ErrorCode::FutureRevision), 28),
        (103, 5, None, 303),
    ] {
        let outcome = a.execute(
            hour * HOUR_MS,
            &Command::Compact {
                oldest: Revision(oldest),
            },
        );
        assert_eq!(outcome.unwrap().err().map(|failure| failure.code), refusal);
        flush(&mut a);
        a.restart();
        assert_eq!(
            a.store.compaction_expected_until_us(),
            expected_until * HOUR_MS * 1000
        );
    }
}
