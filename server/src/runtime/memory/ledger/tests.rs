use std::time::Duration;

use super::*;

const MIB: u64 = 1 << 20;

fn client(number: u16) -> ClientKey {
    let [high, low] = number.to_be_bytes();
    ClientKey::Address([10, 0, high, low].into())
}

/// Asks for a size like a reservation, which waits in the queue after a refusal.
fn ask(ledger: &mut Ledger, id: u64, bytes: u64) -> bool {
    let is_granted = ledger.resize(id, bytes, Claim::InTurn);
    if !is_granted {
        ledger.enter_queue(id, bytes, Claim::InTurn, &Arc::default());
    }
    is_granted
}

fn begin(ledger: &mut Ledger, number: u16, bytes: u64) -> (u64, bool) {
    let id = ledger.open(client(number));
    (id, ask(ledger, id, bytes))
}

/// Begins messages until one has to wait. Returns the others.
fn flood(ledger: &mut Ledger, number: u16, bytes: u64) -> Vec<u64> {
    let begun = std::iter::repeat_with(|| begin(ledger, number, bytes));
    begun
        .map_while(|(id, is_granted)| is_granted.then_some(id))
        .collect()
}

#[test]
fn growing_messages_of_any_clients_stay_within_the_ceiling_and_all_finish() {
    for (seed, clients) in [(1, 1), (2, 3), (3, 40)] {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut ledger = Ledger::default();
        let mut calls: Vec<_> = (0..200)
            .map(|_| (ledger.open(client(rng.u16(..clients))), 0, 1 << rng.u32(13..28)))
            .collect();
        while !calls.is_empty() {
            let mut has_progress = false;
            rng.shuffle(&mut calls);
            calls.retain_mut(|(id, bytes, size)| {
                if ask(&mut ledger, *id, *bytes + *size / 4) {
                    *bytes += *size / 4;
                    has_progress = true;
                }
                if bytes == size {
                    ledger.close(*id);
                }
                bytes < size
            });
            let sizes = calls.iter().map(|(_, bytes, _)| bytes);
            let held = sizes.clone().sum::<u64>() - sizes.max().unwrap_or(&0);
            assert!(has_progress || ledger.next.is_some(), "seed {seed}");
            assert!(held <= shares::ceiling(SMALL_ROOM + LARGE_ROOM), "seed {seed}");
        }
        assert_eq!(ledger.shares.each_ref().map(Shares::total), [0; 2]);
        assert!(ledger.overdraft.is_none() && ledger.entries.is_empty() && ledger.waiting.is_empty());
    }
}

#[test]
fn small_and_short_messages_pass_the_large_ones_of_their_client() {
    let mut ledger = Ledger::default();
    assert_eq!(flood(&mut ledger, 0, MIB).len(), 48 + 1);
    assert!(begin(&mut ledger, 0, SMALL_BYTES).1);
    assert!(begin(&mut ledger, 0, 200_000).1);
    assert!(!begin(&mut ledger, 0, MIB).1);
}

#[test]
fn a_flood_of_any_size_leaves_room_for_another_client() {
    for bytes in [5000, SMALL_BYTES, SMALL_BYTES + 1, 200_000, 2 * MIB, 100 * MIB] {
        let mut ledger = Ledger::default();
        let held = flood(&mut ledger, 0, bytes).len() as u64 * bytes;
        assert!(held >= ROOM[class(bytes)], "a lone client got {held} bytes");
        assert!(begin(&mut ledger, 1, SMALL_BYTES).1, "{bytes}");
        assert!(begin(&mut ledger, 1, 3 * MIB).1, "{bytes}");
    }
}

#[test]
fn forced_memory_of_one_client_does_not_use_up_the_reserve() {
    let mut ledger = Ledger::default();
    let id = flood(&mut ledger, 0, MIB)[0];
    ledger.resize(id, 100 * MIB, Claim::Forced);
    assert!(begin(&mut ledger, 1, 2 * MIB).1);
    assert!(!begin(&mut ledger, 0, 200_000).1);
}

#[test]
fn freed_room_goes_to_the_smallest_share() {
    let mut ledger = Ledger::default();
    let held = flood(&mut ledger, 0, 16 * MIB);
    let (later, is_granted) = begin(&mut ledger, 1, 16 * MIB);
    assert!(!is_granted);
    ledger.close(held[0]);
    assert_eq!(ledger.next.as_ref().map(|next| next.id), Some(later));
    let complete = ledger.open(client(0));
    assert!(!ledger.resize(complete, 16 * MIB, Claim::First));
    assert!(ask(&mut ledger, later, 16 * MIB));
}

#[test]
fn a_message_that_does_not_take_its_turn_loses_it() {
    let (mut ledger, start) = (Ledger::default(), Instant::now());
    let held = flood(&mut ledger, 0, 16 * MIB);
    let (second, _) = begin(&mut ledger, 0, 16 * MIB);
    ledger.close(held[0]);
    for check in 0..2 {
        assert!(!ask(&mut ledger, second, 16 * MIB));
        ledger.slow_clients(start + CHECK_INTERVAL * check);
    }
    assert!(ask(&mut ledger, second, 16 * MIB));
}

#[test]
fn shorter_messages_of_other_clients_do_not_starve_a_huge_one() {
    let mut ledger = Ledger::default();
    let (mut overdrawn, _) = begin(&mut ledger, 0, 60 * MIB);
    let (huge, _) = begin(&mut ledger, 1, 100 * MIB);
    for number in 2..4 {
        let (shorter, _) = begin(&mut ledger, number, 60 * MIB);
        ledger.close(overdrawn);
        if ask(&mut ledger, huge, 100 * MIB) {
            return;
        }
        assert!(ask(&mut ledger, shorter, 60 * MIB));
        overdrawn = shorter;
    }
    panic!("the huge message still waits");
}

/// Time after which the connection of an entry is closed, if it transfers these bytes for each check.
fn time_to_close(ledger: &mut Ledger, id: u64, per_check: usize) -> Option<Duration> {
    let (connection, start) = (Transfer::default(), Instant::now());
    ledger.depend_on(id, Some(&connection));
    (0..1000).map(|check| CHECK_INTERVAL * check).find(|time| {
        connection.add(per_check);
        !ledger.slow_clients(start + *time).is_empty()
    })
}

#[test]
fn a_client_is_slow_after_3_seconds_without_progress_or_30_for_one_message() {
    for (bytes, per_check, seconds) in [
        (MIB, 0, Some(3)),
        (MIB, 60_000, Some(3)),
        (MIB, 80_000, Some(30)),
        (SMALL_BYTES, 0, None),
    ] {
        let mut ledger = Ledger::default();
        flood(&mut ledger, 0, MIB);
        let id = match bytes {
            MIB => 1,
            _ => begin(&mut ledger, 0, bytes).0,
        };
        let found = time_to_close(&mut ledger, id, per_check);
        assert_eq!(found, seconds.map(Duration::from_secs));
    }
}

#[test]
fn a_reader_is_served_within_a_second_however_many_clients_stall() {
    for (per_check, millis) in [(0, 600), (60_000, 3000)] {
        let mut ledger = Ledger::default();
        let stalled: Vec<_> = (1..300).map(|number| begin(&mut ledger, number, MIB).0).collect();
        let (reader, is_granted) = begin(&mut ledger, 0, 200_000);
        assert!(!is_granted);
        let found = time_to_close(&mut ledger, stalled[0], per_check);
        assert_eq!(found, Some(Duration::from_millis(millis)));
        ledger.close(stalled[0]);
        assert!(ask(&mut ledger, reader, 200_000));
    }
}

#[test]
fn messages_beyond_the_ceiling_cost_their_client_its_oldest_connections() {
    let mut ledger = Ledger::default();
    let mut force = |number| {
        let (id, transfer) = (ledger.open(client(number)), Transfer::default());
        assert!(ledger.resize(id, 16 * MIB, Claim::Forced));
        ledger.depend_on(id, Some(&transfer));
        transfer
    };
    let _other = force(1);
    // With that of the other client, these are three too many.
    let answers = Vec::from_iter((0..14).map(|_| force(0)));
    let oldest = Vec::from_iter(answers[..3].iter().map(|transfer| Arc::as_ptr(&transfer.0)));
    let closed = ledger.slow_clients(Instant::now());
    assert_eq!(
        Vec::from_iter(closed.iter().map(|transfer| Arc::as_ptr(&transfer.0))),
        oldest
    );
}
