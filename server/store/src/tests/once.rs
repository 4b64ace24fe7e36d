//! Idempotency keys: their cached responses in the LSM store, their limits, and the raise from cluster version 3.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, CheckedCommand, ClusterVersion, Command, Condition, ErrorCode,
    Forgetting, Holdings, KeyTerms, Keys, Limits, Once, Op, Owner, Previous, SessionId, Shape, Txn,
};
use raftkv_raft::{Entry, EntryKind};

use super::rig::{Applier, delete, put};
use crate::base::{Base, BaseConfig, BaseView, CompactionStep, LsmBase};
use crate::records::rows;
use crate::rules::Rules;
use crate::tables::once::LOCK_KEY_OWNER;
use crate::{IdempotencyKeys, Outcome, StoreConfig, remembered_in};

const HOUR_MS: u64 = 3600 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;

const SMALL: Rules = Rules {
    max_cached_responses: 20,
    max_cached_response_bytes: 2000,
    cached_responses_per_batch: 4,
    ..Rules::V4
};

fn once(idempotency_key: &[u8], command: &Command<'_>) -> CheckedCommand {
    let checked = |command: &Command<'_>| CheckedCommand::new(command, &Limits::default()).unwrap();
    checked(&Command::Once {
        idempotency_key,
        command: checked(command).encoded(),
    })
}

/// Sends a put under an idempotency key. Each execution has another revision, and so another result.
fn write<B: Base>(a: &mut Applier<B>, log_time_ms: u64, key: &[u8]) -> Outcome {
    let command = once(key, &put(b"k", b"v", Condition::Always, None));
    a.apply_checked(log_time_ms, &command)
        .expect("a put has a result")
}

/// Executes commands under the idempotency keys with these numbers. They leave no record and no history.
fn write_many<B: Base>(a: &mut Applier<B>, log_time_ms: u64, numbers: std::ops::Range<u64>) {
    let mut entry = |number: u64| {
        let key = format!("{:036x}", u128::from(number).wrapping_mul(u128::MAX / 0xfff1));
        let command = once(key.as_bytes(), &delete(b"absent", Condition::Always));
        a.entry(EntryKind::Command, log_time_ms, command.encoded().clone())
    };
    let waiting: Vec<Entry> = numbers.map(&mut entry).collect();
    for at in 0..waiting.len() {
        a.apply_first(&waiting[at..]);
    }
}

fn key_of(user: &str, number: u64) -> Vec<u8> {
    Owner::of(user).idempotency_key(&number.to_be_bytes())
}

/// A store with these rules that drops each memtable after its flush.
fn applier(rules: &'static Rules) -> Applier {
    let mut a = Applier::with_memtables(0);
    a.raise_to(rules.version);
    a.store.rules = rules;
    a
}

fn flush<B: Base>(a: &mut Applier<B>) {
    a.freeze();
    while a.store.pending_flushes() > 0 {
        a.flush_memtable();
    }
}

/// Restarts after a flush, so that no entry is repeated by other rules.
fn restart<B: Base>(a: &mut Applier<B>) {
    let rules = a.store.rules;
    flush(a);
    a.restart();
    a.store.rules = rules;
}

fn keys<B: Base>(a: &Applier<B>) -> IdempotencyKeys {
    a.store.idempotency_keys(0)
}

/// Numbers of the rows of batches with their head, of the order, and of cached responses.
fn stored_rows<B: Base>(a: &Applier<B>) -> [usize; 3] {
    let view = a.base().view().unwrap();
    let count = |space: u8| view.range(&[space], Some(&[space + 1])).count();
    [rows::BATCHES, rows::CACHED_RESPONSE_ORDER, rows::CACHED_RESPONSES].map(count)
}

#[test]
fn a_retry_after_100_000_other_keys_is_applied_once_from_version_4_on() {
    for (version, is_kept) in [(ClusterVersion::V3, false), (ClusterVersion::V4, true)] {
        let mut a = Applier::with_memtables(0);
        a.raise_to(version);
        let first = write(&mut a, 0, b"order-17");
        for part in 0..10 {
            write_many(&mut a, 28_000, part * 10_000..(part + 1) * 10_000);
            flush(&mut a);
        }
        // At version 3, the window is the age of the oldest remaining key.
        let window = Duration::from_millis(if is_kept { DAY_MS } else { 2_000 });
        let before = a.store.idempotency_keys(30_000_000);
        assert_eq!((before.window, before.is_shortened), (window, !is_kept));
        assert_eq!(before.is_shortened_by_old_limits, !is_kept);
        a.restart();
        assert_eq!(a.store.idempotency_keys(30_000_000), before);
        assert_eq!(write(&mut a, 28_000, b"order-17") == first, is_kept, "{version}");
    }
}

#[test]
fn a_key_answers_for_exactly_one_day_and_then_frees_its_rows() {
    let mut a = applier(&Rules::V4);
    let first = write(&mut a, 5, b"key");
    write(&mut a, 9, b"later").unwrap();
    restart(&mut a);
    assert_eq!(stored_rows(&a), [2, 2, 2]);
    let other = a.apply_checked(10, &once(b"key", &delete(b"k", Condition::Always)));
    assert_eq!(other.unwrap().unwrap_err().code, ErrorCode::IdempotencyConflict);
    assert_eq!(write(&mut a, DAY_MS + 4, b"key"), first);
    let second = write(&mut a, DAY_MS + 5, b"key");
    assert_ne!(second, first);
    flush(&mut a);
    // The end of the first batch leaves the second cached response of its key.
    a.apply(DAY_MS + 9, &Command::Tick);
    restart(&mut a);
    assert_eq!(stored_rows(&a), [2, 1, 1]);
    assert_eq!(write(&mut a, 2 * DAY_MS + 4, b"key"), second);
    a.apply(2 * DAY_MS + 5, &Command::Tick);
    flush(&mut a);
    assert_eq!((stored_rows(&a), keys(&a).count), ([1, 0, 0], 0));
    assert!(!keys(&a).is_shortened);
}

#[test]
fn one_lookup_serves_the_receipt_and_the_ranges_of_a_transaction() {
    let mut a = applier(&Rules::V4);
    let op = Op::Delete {
        keys: Keys::Range { from: b"a", to: None },
        previous: Previous::Unwanted,
    };
    let txn = Txn {
        then: vec![op],
        ..Txn::default()
    };
    let command = once(b"clear", &Command::Txn(txn));
    let results = [(); 2].map(|()| {
        a.put(0, "k", None);
        flush(&mut a);
        a.apply_checked(0, &command)
    });
    assert!(matches!(results[0], Some(Ok(Answer::Txn(_)))));
    assert_eq!(results[0], results[1]);
    assert_eq!(a.keys(), [b"k"]);
}

#[test]
fn keys_from_before_the_raise_answer_until_they_expire() {
    let mut a = Applier::with_memtables(0);
    a.raise_to(ClusterVersion::V3);
    let old = write(&mut a, 0, b"old");
    flush(&mut a);
    assert_eq!(
        stored_rows(&a),
        [0; 3],
        "a build without version 4 opens the store"
    );
    a.raise_version();
    let new = write(&mut a, HOUR_MS, b"new");
    restart(&mut a);
    assert_eq!(keys(&a).count, 2);
    assert_eq!(write(&mut a, DAY_MS - 1, b"old"), old);
    let again = write(&mut a, DAY_MS, b"old");
    assert_ne!(again, old);
    restart(&mut a);
    assert_eq!(write(&mut a, DAY_MS, b"old"), again);
    assert_eq!(write(&mut a, DAY_MS, b"new"), new);
}

#[test]
fn beyond_the_limit_the_largest_owner_loses_its_oldest_keys_and_the_window_shows_it() {
    let mut a = applier(&SMALL);
    let of_bob = write(&mut a, 0, &key_of("bob", 0));
    let mut of_alice = Vec::new();
    for second in 0..30 {
        of_alice.push(write(&mut a, second * 1000, &key_of("alice", second)));
        assert_eq!(keys(&a).is_shortened, second >= 19, "{second}");
    }
    assert!(of_alice.iter().all(Result::is_ok), "no write is refused");
    restart(&mut a);
    // Three batches are displaced, the last one up to second 11.
    assert_eq!((keys(&a).count, keys(&a).window), (19, Duration::from_secs(18)));
    assert_eq!(stored_rows(&a), [7, 19, 19]);
    assert_eq!(write(&mut a, 29_000, &key_of("bob", 0)), of_bob);
    assert_eq!(write(&mut a, 29_000, &key_of("alice", 12)), of_alice[12]);
    assert_ne!(write(&mut a, 29_000, &key_of("alice", 11)), of_alice[11]);
    let is_shortened = |at_ms: u64| a.store.idempotency_keys(at_ms * 1000).is_shortened;
    assert!(is_shortened(DAY_MS + 10_999) && !is_shortened(DAY_MS + 11_000));
}

#[test]
fn large_results_displace_only_the_keys_of_their_owner() {
    let mut a = applier(&SMALL);
    a.apply(0, &put(b"large", &[7; 300], Condition::Always, None));
    let of_bob: Vec<Outcome> = (0..10).map(|at| write(&mut a, 0, &key_of("bob", at))).collect();
    let read = Command::Txn(Txn {
        then: vec![Op::Put {
            key: b"large",
            value: &[7; 300],
            lifetime: raftkv_protocol::Lifetime::Kept,
            previous: Previous::Wanted,
        }],
        ..Txn::default()
    });
    for at in 0..6 {
        a.apply_checked(0, &once(&key_of("alice", at), &read))
            .unwrap()
            .unwrap();
    }
    assert_eq!((keys(&a).count, keys(&a).is_shortened), (12, true));
    assert_eq!(write(&mut a, 0, &key_of("bob", 0)), of_bob[0]);
}

#[test]
fn displaced_keys_of_locks_do_not_shorten_the_window() {
    let mut a = applier(&SMALL);
    for at in 0..30 {
        write(&mut a, 0, &key_of(LOCK_KEY_OWNER, at)).unwrap();
    }
    assert_eq!((keys(&a).count, keys(&a).is_shortened), (18, false));
}

#[test]
fn replicas_agree_whenever_they_flush_and_no_retry_within_the_window_is_applied() {
    let (mut kept, mut lost) = (0, 0);
    for seed in 0..40 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // The first replica keeps everything in memory.
        let mut replicas = [applier(&SMALL), applier(&SMALL), applier(&SMALL)];
        let (mut now_ms, mut executed) = (0, BTreeMap::new());
        let longest_pause_ms = [1000, HOUR_MS, 5 * HOUR_MS][seed as usize % 3];
        for _ in 0..200 {
            now_ms += rng.u64(..longest_pause_ms);
            let key = key_of(["alice", "alice", "bob"][rng.usize(..3)], rng.u64(..20));
            let window = replicas[0].store.idempotency_keys(now_ms * 1000).window;
            let results = replicas
                .each_mut()
                .map(|a| (write(a, now_ms, &key), a.store.state_hash()));
            assert!(results.iter().all(|result| *result == results[0]), "seed {seed}");
            let [(result, _), ..] = results;
            match executed.get(&key) {
                Some((at_ms, first)) if *first == result => {
                    assert!(now_ms - at_ms < DAY_MS, "seed {seed}");
                    kept += 1;
                }
                earlier => {
                    let age = earlier.map(|(at_ms, _)| Duration::from_millis(now_ms - at_ms));
                    assert!(age.is_none_or(|age| age >= window), "seed {seed}");
                    lost += usize::from(age.is_some());
                    executed.insert(key, (now_ms, result));
                }
            }
            for a in &mut replicas[1..] {
                match rng.u8(..20) {
                    0..3 => a.freeze(),
                    3..6 => a.flush_memtable(),
                    6 => restart(a),
                    _ => {}
                }
            }
        }
        replicas.iter_mut().for_each(flush);
        let stored = replicas
            .each_ref()
            .map(|a| remembered_in(&a.base().view().unwrap()).unwrap());
        assert!(stored.iter().all(|one| *one == stored[0]), "seed {seed}");
        for a in &mut replicas {
            a.apply(now_ms + DAY_MS, &Command::Tick);
            flush(a);
            assert_eq!(stored_rows(a), [1, 0, 0], "seed {seed}");
        }
    }
    assert!(kept > 1000 && lost > 1000, "{kept} and {lost}");
}

fn write_on(
    a: &mut Applier,
    log_time_ms: u64,
    key: &[u8],
    (seconds, owner): (Option<u32>, Option<&str>),
) -> Outcome {
    let (mut command, owner) = (
        once(key, &put(b"k", b"v", Condition::Always, None)),
        owner.map(Owner::of),
    );
    command.set_key_terms(KeyTerms { seconds, owner });
    a.apply_checked(log_time_ms, &command).unwrap()
}

/// Returns the number of the dropped keys, and whether more remain.
fn forget(a: &mut Applier, forgetting: Forgetting) -> (u64, bool) {
    let answer = a.apply_checked(0, &CheckedCommand::auth(AdminCommand::Forget(forgetting)));
    match answer.unwrap().unwrap() {
        Answer::Auth(answer) => match *answer {
            AuthAnswer::Holdings(Holdings::Forgotten { keys, has_more }) => (keys, has_more),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn read_of(key: &[u8]) -> Op<'_> {
    let (keys, shape, limit) = (Keys::One(key), Shape::Records, None);
    Op::Get { keys, shape, limit }
}

fn txn(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Txn(Txn {
        then,
        ..Txn::default()
    })
}

#[test]
fn a_key_with_a_short_time_frees_its_rows_before_older_keys() {
    let mut a = applier(&Rules::V5);
    let daily = write(&mut a, 0, b"daily");
    let first = write_on(&mut a, 5, b"short", (Some(100), None));
    restart(&mut a);
    assert_eq!(write(&mut a, 100_004, b"short"), first);
    let second = write_on(&mut a, 100_005, b"short", (Some(1000), None));
    assert_ne!(second, first);
    // The first queue keeps its cached responses for 128 s. Its end leaves the second cached response of the key.
    a.apply(128_005, &Command::Tick);
    restart(&mut a);
    assert_eq!((stored_rows(&a), keys(&a).count), ([3, 2, 2], 2));
    assert_eq!(write(&mut a, 1_100_004, b"short"), second);
    a.apply(1_124_005, &Command::Tick);
    flush(&mut a);
    assert_eq!((stored_rows(&a), keys(&a).is_shortened), ([2, 1, 1], false));
    assert_eq!(write(&mut a, DAY_MS - 1, b"daily"), daily);
}

#[test]
fn a_key_of_an_administrator_is_its_own_and_answers_across_the_raise() {
    let mut a = Applier::with_memtables(0);
    a.raise_to(ClusterVersion::V4);
    let before = write(&mut a, 0, b"before");
    a.raise_version();
    restart(&mut a);
    assert_eq!(write_on(&mut a, 0, b"before", (None, Some("ann"))), before);
    let of_ann = write_on(&mut a, 0, b"nightly", (None, Some("ann")));
    assert_ne!(write_on(&mut a, 0, b"nightly", (None, Some("bob"))), of_ann);
    restart(&mut a);
    let without_the_role = Owner::of("ann").idempotency_key(b"nightly");
    assert_eq!(write(&mut a, 0, &without_the_role), of_ann);
}

#[test]
fn from_version_5_on_neither_a_read_nor_a_temporary_refusal_is_stored() {
    static FULL: [Rules; 2] = [
        Rules {
            max_leases: 0,
            ..Rules::V4
        },
        Rules {
            max_leases: 0,
            ..Rules::V5
        },
    ];
    for (rules, counts) in [(&FULL[0], [1, 2, 3]), (&FULL[1], [0, 0, 1])] {
        let mut a = applier(rules);
        let commands = [
            txn(vec![read_of(b"k")]),
            Command::GrantLease { id: None, ttl_ms: 9 },
            txn(Vec::new()),
        ];
        let stored = [0, 1, 2].map(|at| {
            a.apply_checked(0, &once(&[at as u8], &commands[at]));
            keys(&a).count
        });
        assert_eq!(stored, counts);
    }
}

#[test]
fn keys_are_dropped_in_bounded_steps_for_one_owner_or_for_space() {
    let mut a = applier(&Rules::V5);
    let of_bob = write(&mut a, 0, &key_of("bob", 0));
    for at in 0..1500 {
        write(&mut a, 0, &key_of("alice", at)).unwrap();
        write_on(&mut a, 0, &key_of("carol", at), (Some(1 << (6 + at % 3)), None)).unwrap();
    }
    flush(&mut a);
    let alice = Forgetting::KeysOf(Some(Owner::of("alice")));
    assert_eq!(
        [(); 3].map(|()| forget(&mut a, alice)),
        [(1000, true), (500, false), (0, false)]
    );
    assert!(!keys(&a).is_shortened, "an administrator has asked for it");
    assert_eq!(
        [(); 2].map(|()| forget(&mut a, Forgetting::Beyond(200))),
        [(1000, true), (500, false)]
    );
    restart(&mut a);
    assert_eq!((stored_rows(&a), keys(&a).is_shortened), ([2, 1, 1], true));
    assert_eq!(write(&mut a, 0, &key_of("bob", 0)), of_bob);
}

#[test]
fn a_session_that_has_lost_its_results_for_space_still_applies_each_write_once() {
    let mut a = applier(&Rules::V5);
    let session = SessionId(1 << 61);
    a.apply(0, &Command::OpenSessionAs { session, ttl_ms: 9 });
    a.apply(0, &put(b"large", &[7; 3000], Condition::Always, None));
    let command = txn(vec![read_of(b"large"), Op::Increment { key: b"n", by: 1 }]);
    let command = CheckedCommand::new(&command, &Limits::default())
        .unwrap()
        .within(Once {
            session,
            sequence: 1,
            first_unacknowledged: 1,
        });
    let first = a.apply_checked(0, &command);
    flush(&mut a);
    forget(&mut a, Forgetting::Beyond(4000));
    assert_eq!(a.apply_checked(0, &command), first);
    a.put(0, "later", None);
    forget(&mut a, Forgetting::Beyond(2000));
    restart(&mut a);
    let retried = a.apply_checked(0, &command).unwrap().unwrap_err();
    assert!(
        retried
            .message
            .contains("has run once, with the store at revision 3"),
        "{retried}"
    );
    assert_eq!(
        (a.store.answer_bytes(), &a.get(b"n").unwrap().value[..]),
        ([0, 0], &b"1"[..])
    );
}

/// Prints the memory of this process, and the size of the LSM store.
fn report(what: &str, began: Instant, a: &Applier<LsmBase>) {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let memory = status
        .lines()
        .filter(|line| line.starts_with("VmHWM") || line.starts_with("VmRSS"));
    let memory: Vec<&str> = memory.flat_map(str::split_whitespace).collect();
    let (count, disk_mib) = (keys(a).count, a.base().size_bytes() >> 20);
    let seconds = began.elapsed().as_secs_f64();
    println!(
        "{what}: {seconds:.2} s, {count} keys, {disk_mib} MiB on disk, {}",
        memory.join(" ")
    );
}

/// With `IDEMPOTENCY_KEYS=10000000` and `--nocapture`, this measures memory and disk at the limit.
#[test]
fn the_real_store_keeps_many_keys_and_frees_them() {
    let count = std::env::var("IDEMPOTENCY_KEYS").map_or(5000, |count| count.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(&directory.path().join("base"), &BaseConfig::default()).unwrap();
    let config = StoreConfig::default();
    let mut a = Applier::over(base.clone(), config.memtables_bytes);
    let maintain = |a: &mut Applier<LsmBase>| {
        if a.store.memtables_bytes().1 >= config.freeze_bytes() {
            flush(a);
            while base.compact_step().unwrap() == CompactionStep::Done {}
        }
    };
    a.raise_version();
    let (began, first) = (Instant::now(), write(&mut a, 0, b"order-17"));
    for from in (1..count).step_by(1000) {
        write_many(&mut a, from / 1000, from..count.min(from + 1000));
        maintain(&mut a);
        if from % 1_000_000 == 999_001 {
            report("written", began, &a);
        }
    }
    flush(&mut a);
    let began = Instant::now();
    a.restart();
    assert_eq!(write(&mut a, DAY_MS - 1, b"order-17"), first);
    report("restarted", began, &a);
    while keys(&a).count > 0 {
        a.apply(2 * DAY_MS, &Command::Tick);
        maintain(&mut a);
    }
    flush(&mut a);
    base.compact_all().unwrap();
    report("expired", began, &a);
    assert_eq!(stored_rows(&a), [1, 0, 0]);
}
