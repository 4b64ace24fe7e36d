//! Memory limits must cover everything that a memtable holds until its flush, not only its records.

use raftkv_protocol::{Answer, CheckedCommand, Command, LeaseId, Lifetime, Limits, Once, Op, Previous, Txn};

use super::rig::Applier;

const MEMTABLES_BYTES: u64 = 256 << 10;
/// Upper bound of the memory that one entry of these tests adds: the row of a session with all its stored
/// results.
const ONE_ENTRY_BYTES: u64 = 72 << 10;

/// Freezes and flushes a memtable that has reached its size, as a replica does after each entry.
fn keep_to_the_bound(a: &mut Applier) -> bool {
    let limit = a.store.config().freeze_bytes();
    let is_due = a.store.memtables_bytes().1 >= limit;
    if is_due {
        a.freeze();
        a.flush_memtable();
    }
    let (held, _) = a.store.memtables_bytes();
    assert!(
        held <= MEMTABLES_BYTES + ONE_ENTRY_BYTES,
        "{held} bytes, the limit is {MEMTABLES_BYTES}"
    );
    is_due
}

/// A load without record writes. If it did not count towards the limit, its changes would stay in memory
/// forever.
#[test]
fn renewals_alone_fill_memtables_and_those_are_let_go() {
    let mut a = Applier::with_memtables(MEMTABLES_BYTES);
    for id in 1..=2_000 {
        let grant = Command::GrantLease {
            id: Some(LeaseId(id)),
            ttl_ms: 60_000,
        };
        a.apply(0, &grant);
        keep_to_the_bound(&mut a);
    }
    let mut immutable = 0;
    for round in 0..20 {
        for first in (1..2_000).step_by(20) {
            let ids = (first..first + 20).map(LeaseId).collect();
            a.apply(round, &Command::RenewLeases { ids });
            immutable += u64::from(keep_to_the_bound(&mut a));
        }
    }
    assert!(immutable > 20, "{immutable} memtables");
    // All renewals are in the LSM store, including the last one.
    a.freeze();
    a.flush_memtable();
    a.restart();
    let leases = a.store.leases_after(LeaseId(0), 0);
    assert!(leases.iter().all(|lease| lease.remaining_ms >= 60_000 + 18));
}

/// The row of a session contains all unacknowledged results, and each memtable with a write of the session
/// has a copy.
#[test]
fn answers_that_sessions_keep_count_in_every_memtable_that_holds_them() {
    let mut a = Applier::with_memtables(MEMTABLES_BYTES);
    let opened = a.apply(0, &Command::OpenSession { ttl_ms: 60_000 });
    let Some(Answer::SessionOpened { session, .. }) = opened else {
        panic!("{opened:?}");
    };
    let value = [b'v'; 1_000];
    let put = Op::Put {
        key: b"key",
        value: &value,
        lifetime: Lifetime::Unlimited,
        previous: Previous::Wanted,
    };
    let put = Command::Txn(Txn {
        then: vec![put],
        ..Txn::default()
    });
    let put = CheckedCommand::new(&put, &Limits::default()).unwrap();
    for sequence in 1..=60 {
        let once = Once {
            session,
            sequence,
            first_unacknowledged: 1,
        };
        a.apply_checked(0, &put.clone().within(once));
        a.freeze();
        a.flush_memtable();
        keep_to_the_bound(&mut a);
    }
    let (held, _) = a.store.memtables_bytes();
    assert!(a.store.table_bytes() > held / 2, "the answers are most of it");
}

#[test]
fn only_four_flushed_memtables_stay_however_small_they_are() {
    let mut a = Applier::with_memtables(MEMTABLES_BYTES);
    for flush in 1..=20 {
        a.put(0, &format!("key{flush}"), None);
        a.freeze();
        a.flush_memtable();
        assert_eq!(a.store.memtables.layers().len(), 1 + flush.min(4));
    }
    assert_eq!(a.keys().len(), 20);
}
