//! Keys with a time to live, of which memory holds only the first deadlines.

use std::collections::BTreeMap;

use raftkv_protocol::{Command, Condition};

use super::rig::{Applier, delete, put};

#[test]
fn keys_expire_on_time_and_in_order_wherever_their_deadlines_are() {
    for seed in 0..6 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // The first replica never flushes.
        let mut replicas = [(); 3].map(|()| Applier::with_memtables(0));
        replicas.iter_mut().for_each(Applier::raise_version);
        let (mut deadlines, mut now_ms) = (BTreeMap::new(), 0);
        for step in 0..1500 {
            now_ms += if step % 500 == 499 { 700 } else { rng.u64(..2) };
            let (key, ttl_ms, is_put) = (format!("k{}", rng.u32(..900)), rng.u64(1..1500), rng.u8(..10) > 0);
            deadlines.retain(|other, deadline_ms| *deadline_ms > now_ms && *other != key);
            if is_put {
                deadlines.insert(key.clone(), now_ms + ttl_ms);
            }
            for (number, a) in replicas.iter_mut().enumerate() {
                match is_put {
                    true => a.put(now_ms, &key, Some(ttl_ms)),
                    false => a.apply(now_ms, &delete(key.as_bytes(), Condition::Always)),
                };
                match rng.u8(..200) {
                    _ if number == 0 => {}
                    0..4 => a.freeze(),
                    4..8 => a.flush_memtable(),
                    8 => a.restart(),
                    _ => {}
                }
            }
            let hashes = replicas.each_ref().map(|a| a.store.state_hash());
            assert_eq!(hashes, [hashes[0]; 3], "seed {seed}, step {step}");
            if step % 100 == 99 {
                let expected = Vec::from_iter(deadlines.keys().map(|key| key.as_bytes().to_vec()));
                assert_eq!(replicas[1].keys(), expected, "seed {seed}, step {step}");
            }
        }
        for a in &mut replicas {
            a.apply(now_ms + 1500, &Command::Tick);
            assert!(a.keys().is_empty() && !a.store.has_deadlines());
        }
    }
}

#[test]
fn memory_holds_a_bounded_number_of_deadlines_also_after_a_restart() {
    let mut a = Applier::with_memtables(0);
    for number in 0..2000 {
        a.put(0, &format!("k{number}"), Some(5000 - number));
    }
    a.freeze();
    a.flush_memtable();
    for _ in 0..2 {
        assert_eq!(
            (a.store.tables.deadlines().count(), a.store.next_deadline_us()),
            (29, Some(3_001_000))
        );
        a.restart();
    }
    a.apply(3500, &Command::Tick);
    assert_eq!(a.keys().len(), 1500);
    assert!(
        a.store.tables.deadlines().count() < 240,
        "one lookup brings no more"
    );
}

#[test]
fn keys_expire_without_their_values_in_memory() {
    let (mut a, value) = (Applier::with_memtables(0), vec![7; 100_000]);
    a.raise_version();
    for key in 0..25 {
        a.apply(0, &put(&[key], &value, Condition::Always, Some(10)));
    }
    a.freeze();
    a.flush_memtable();
    let counted = allocation_counter::measure(|| drop(a.apply(10, &Command::Tick)));
    assert!(a.keys().is_empty());
    assert!(counted.bytes_total < value.len() as u64, "{counted:?}");
}

#[test]
fn the_lookup_for_a_backlog_passes_each_deadline_once() {
    let mut a = Applier::with_memtables(0);
    a.raise_version();
    for key in 0..25 {
        a.put(0, &format!("k{key}"), Some(10));
    }
    a.freeze();
    a.flush_memtable();
    let tick = raftkv_protocol::CheckedCommand::tick().encoded().clone();
    let backlog =
        Vec::from_iter((0..1000).map(|_| a.entry(raftkv_raft::EntryKind::Command, 10, tick.clone())));
    // Each pass copies the keys that are missing.
    let copies =
        |entries| allocation_counter::measure(|| drop(a.store.missing(backlog.iter().take(entries))));
    assert!(copies(1).count_total >= 25);
    assert_eq!(copies(1000).count_total, copies(1).count_total);
}
