//! Size limits of prefixes (R174).

use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, CheckedCommand, Command, Condition, Keys, LeaseId, Lifetime,
    Limits, MAX_LIMITED_PREFIX_BYTES, MAX_SIZE_LIMITS, Op, Previous, Reason, SizeLimit, Txn,
};

use super::rig::{Applier, delete, put};

const LEASE: LeaseId = LeaseId(7);

/// A store that keeps no flushed record in memory.
fn limited(limits: &[(&'static str, u64)]) -> Applier {
    let mut a = Applier::with_memtables(0);
    a.raise_version();
    for (prefix, max_bytes) in limits {
        set_limit(&mut a, SizeLimit::new(*prefix, *max_bytes));
    }
    a
}

fn set_limit(a: &mut Applier, limit: SizeLimit) -> AuthAnswer {
    match a.apply_checked(0, &CheckedCommand::auth(AdminCommand::SetSizeLimit(limit))) {
        Some(Ok(Answer::Auth(answer))) => *answer,
        other => panic!("{other:?}"),
    }
}

fn flush(a: &mut Applier) {
    a.freeze();
    a.flush_memtable();
}

fn sizes(a: &Applier) -> Vec<u64> {
    a.store
        .prefix_sizes()
        .iter()
        .map(|size| size.bytes.unwrap())
        .collect()
}

/// The message of the refusal, if there is one.
fn refusal(a: &mut Applier, command: &Command<'_>) -> Option<String> {
    let failure = a.execute(0, command).unwrap().err()?;
    assert_eq!(Reason::of(&failure), Some(Reason::SizeLimit));
    Some(failure.message)
}

/// A put that takes `bytes` together with its key.
fn sized(key: &str, bytes: usize) -> Command<'_> {
    put(
        key.as_bytes(),
        &[b'v'; 1000][key.len()..bytes],
        Condition::Always,
        None,
    )
}

fn put_op(key: &str, bytes: usize, lifetime: Lifetime) -> Op<'_> {
    Op::Put {
        key: key.as_bytes(),
        value: &[b'v'; 1000][key.len()..bytes],
        lifetime,
        previous: Previous::Unwanted,
    }
}

fn delete_range<'a>(from: &'a str, to: &'a str) -> Op<'a> {
    Op::Delete {
        keys: Keys::Range {
            from: from.as_bytes(),
            to: Some(to.as_bytes()),
        },
        previous: Previous::Unwanted,
    }
}

fn txn(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Txn(Txn {
        then,
        ..Txn::default()
    })
}

#[test]
fn a_write_may_reach_each_limit_and_exceed_none() {
    let mut a = limited(&[("a/", 100), ("a/b/", 30)]);
    assert_eq!(refusal(&mut a, &sized("a/b/1", 30)), None);
    let inner = refusal(&mut a, &sized("a/b/1", 31)).unwrap();
    assert!(
        inner.contains(r#""a/b/" is 30 bytes, and this write does not fit,"#),
        "{inner}"
    );
    flush(&mut a);
    assert!(
        refusal(&mut a, &sized("a/1", 71))
            .unwrap()
            .contains(r#""a/" is 100 bytes"#)
    );
    assert_eq!(refusal(&mut a, &sized("a/1", 70)), None);
    assert_eq!(
        refusal(&mut a, &sized("a/b/1", 30)),
        None,
        "an overwrite does not grow"
    );
    assert_eq!(refusal(&mut a, &sized("b", 1000)), None);
    assert_eq!(sizes(&a), [100, 30]);
}

#[test]
fn a_prefix_above_its_limit_can_only_shrink() {
    let mut a = limited(&[]);
    a.apply(0, &sized("a/1", 900));
    flush(&mut a);
    a.apply(0, &sized("a/2", 100));
    set_limit(&mut a, SizeLimit::new("a/", 10));
    assert_eq!(sizes(&a), [1000]);
    assert!(refusal(&mut a, &sized("a/1", 901)).is_some());
    assert_eq!(refusal(&mut a, &sized("a/1", 800)), None);
    a.apply_checked(
        0,
        &CheckedCommand::auth(AdminCommand::RemoveSizeLimit("a/".into())),
    );
    assert_eq!(refusal(&mut a, &sized("a/1", 950)), None);
    set_limit(&mut a, SizeLimit::new("a/", 10));
    assert_eq!(sizes(&a), [1050]);
}

#[test]
fn a_transaction_counts_and_is_refused_as_a_whole() {
    let mut a = limited(&[("a/", 100)]);
    a.apply(0, &sized("a/old/1", 100));
    flush(&mut a);
    let replace = |bytes| {
        let [outside, new] =
            [("b", 10), ("a/new", bytes)].map(|(key, bytes)| put_op(key, bytes, Lifetime::Unlimited));
        txn(vec![outside, new, delete_range("a/old/", "a/old0")])
    };
    assert!(refusal(&mut a, &replace(101)).is_some());
    assert_eq!(a.keys(), [b"a/old/1"]);
    assert_eq!(refusal(&mut a, &replace(100)), None);
    assert_eq!((a.keys().len(), sizes(&a)), (2, vec![100]));
}

#[test]
fn every_way_of_deleting_frees_its_bytes() {
    let grant = Command::GrantLease {
        id: Some(LEASE),
        ttl_ms: 2000,
    };
    let many: Vec<String> = (0..40).map(|number| format!("a/many/{number}")).collect();
    for is_flushed in [false, true] {
        let mut a = limited(&[("a/", 10_000)]);
        a.apply(0, &grant);
        let mut puts = vec![
            put_op("a/plain", 10, Lifetime::Unlimited),
            put_op("a/range", 20, Lifetime::Unlimited),
            put_op("a/ttl", 40, Lifetime::Ttl { ttl_ms: 1000 }),
        ];
        puts.extend(many.iter().map(|key| put_op(key, 100, Lifetime::Lease(LEASE))));
        a.apply(0, &txn(puts));
        if is_flushed {
            flush(&mut a);
        }
        for (time_ms, command, left) in [
            (0, delete(b"a/plain", Condition::Always), 4060),
            (0, txn(vec![delete_range("a/r", "a/s")]), 4040),
            (1000, Command::Tick, 4000),
            (2000, Command::Tick, 0),
        ] {
            a.apply(time_ms, &command);
            assert_eq!(sizes(&a), [left], "{command:?}");
        }
    }
}

#[test]
fn a_restart_counts_again() {
    let mut a = limited(&[("a/", 100)]);
    a.apply(0, &sized("a/1", 60));
    flush(&mut a);
    a.apply(0, &sized("a/2", 40));
    assert!(refusal(&mut a, &sized("a/3", 4)).is_some());
    let hash = a.store.state_hash();
    a.restart();
    assert_eq!((sizes(&a), a.store.state_hash()), (vec![100], hash));
}

#[test]
fn a_retry_gets_its_answer_and_a_refusal_is_not_stored() {
    let mut a = limited(&[("a/", 100)]);
    let once = |a: &mut Applier, name: &str, command: &Command<'_>| {
        let command = CheckedCommand::new(command, &Limits::default()).unwrap();
        let (idempotency_key, command) = (name.as_bytes(), &command.encoded()[..]);
        a.execute(
            0,
            &Command::Once {
                idempotency_key,
                command,
            },
        )
        .unwrap()
    };
    let first = once(&mut a, "first", &sized("a/1", 100));
    a.apply(0, &delete(b"a/1", Condition::Always));
    a.apply(0, &sized("a/2", 100));
    assert!(first.is_ok() && once(&mut a, "first", &sized("a/1", 100)) == first);
    assert!(once(&mut a, "second", &sized("a/3", 10)).is_err());
    a.apply(0, &delete(b"a/2", Condition::Always));
    assert!(once(&mut a, "second", &sized("a/3", 10)).is_ok());
}

#[test]
fn the_limits_have_limits() {
    let mut a = limited(&[]);
    let mut is_refused = |prefix: String| {
        let answer = set_limit(&mut a, SizeLimit::new(prefix, 1));
        matches!(answer, AuthAnswer::Refused(AuthError::Invalid(_)))
    };
    assert!(is_refused("p".repeat(MAX_LIMITED_PREFIX_BYTES + 1)));
    assert!(!is_refused("p".repeat(MAX_LIMITED_PREFIX_BYTES)));
    assert!((1..MAX_SIZE_LIMITS).all(|number| !is_refused(number.to_string())));
    assert!(is_refused("another".to_owned()) && !is_refused("1".to_owned()));
}
