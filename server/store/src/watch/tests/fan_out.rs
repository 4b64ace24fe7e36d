//! Work and memory of many watches.

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Revision, WatchRequest};

use super::world::{World, request};
use crate::client::ClientKey;
use crate::watch::{ConnectionId, HubSettings, Start, WatchId};

const EVENTS: u64 = 40;

/// A queue holds about eight events.
fn world() -> World {
    let mut world = World::new(HubSettings {
        part_bytes: 2000,
        max_queued_bytes: 8000,
        max_held_bytes: 50_000,
        small_queue_bytes: 1000,
        ..HubSettings::default()
    });
    (world.shares, world.max) = (true, 8);
    world
}

fn begin(world: &mut World, connection: u64, span: KeySpan) -> WatchId {
    let request = WatchRequest {
        credit_bytes: u32::MAX,
        ..request(span)
    };
    world.begin(connection, request, Start::From(Revision(world.history.head + 1)))
}

/// A range that contains the key `k`, and differs from that of other numbers.
fn own_span(number: u64) -> KeySpan {
    KeySpan {
        from: Bytes::new(),
        to: Some(format!("l{number}").into()),
    }
}

fn write(world: &mut World) {
    world.set("k", &"v".repeat(800));
}

/// Sends all events to the watches of one connection. Returns the number of parts, and how often a watch was ready
/// for a window.
fn on_one_connection(watches: u64, span: fn(u64) -> KeySpan) -> (u64, u64) {
    let mut world = world();
    for number in 0..watches {
        begin(&mut world, 1, span(number));
    }
    (0..EVENTS).for_each(|_| write(&mut world));
    let mut visits = 0;
    loop {
        world.window = world.hub.next_window();
        if world.window.is_some() {
            visits += world.hub.ready.len() as u64;
            world.read();
        } else if world.queued[&ConnectionId(1)] > 0 {
            world.write_out(ConnectionId(1));
        } else {
            break;
        }
    }
    assert!(world.clients.values().all(|client| client.events == EVENTS));
    (world.hub.parts_made, visits)
}

#[test]
fn equal_watches_of_a_connection_receive_each_part_together() {
    for watches in [10, 300] {
        let (parts, visits) = on_one_connection(watches, |_| KeySpan::prefix(b"k"));
        assert!(parts <= EVENTS, "{parts} parts for {watches} watches");
        assert!(visits <= 10 * watches, "{visits} visits of {watches} watches");
    }
}

#[test]
fn work_for_different_watches_of_a_connection_grows_linearly() {
    for watches in [10, 300] {
        let (parts, visits) = on_one_connection(watches, own_span);
        assert!(parts <= EVENTS * watches, "{parts} parts for {watches} watches");
        assert!(visits <= 15 * watches, "{visits} visits of {watches} watches");
    }
}

#[test]
fn the_watches_of_a_slow_connection_take_turns() {
    let mut world = world();
    let ids: Vec<_> = (0..10)
        .map(|number| begin(&mut world, 1, own_span(number)))
        .collect();
    // New events arrive faster than any single watch could receive them.
    for _ in 0..60 {
        (0..10).for_each(|_| write(&mut world));
        world.write_out(ConnectionId(1));
        world.read_all();
    }
    let events: Vec<_> = ids.iter().map(|id| world.clients[id].events).collect();
    assert!(events.iter().all(|events| *events >= 30), "{events:?}");
}

#[test]
fn stalled_connections_share_a_budget_and_stop_no_other() {
    let mut world = world();
    for number in 0..100 {
        begin(&mut world, number, own_span(number));
    }
    let reading = begin(&mut world, 100, KeySpan::all());
    for _ in 0..EVENTS {
        write(&mut world);
        world.write_out(ConnectionId(100));
        world.read_all();
    }
    assert_eq!(world.clients[&reading].events, EVENTS);
    // Without the budget, each would hold nine events.
    let held: u64 = world.queued.values().sum();
    assert!(held <= 50_000 + 100 * 2000, "{held} bytes");
    for _ in 0..EVENTS {
        (0..100).for_each(|number| world.write_out(ConnectionId(number)));
        world.read_all();
    }
    assert!(world.clients.values().all(|client| client.events == EVENTS));
}

#[test]
fn a_client_keeps_its_large_queue_while_another_one_has_used_up_the_budget() {
    let mut world = world();
    for number in 0..30 {
        begin(&mut world, number, own_span(number));
    }
    (0..EVENTS).for_each(|_| write(&mut world));
    let held: u64 = world.queued.values().sum();
    assert!(held >= 50_000, "{held} bytes");
    let [same, other] = [30, 31].map(|number| begin(&mut world, number, own_span(number)));
    world.hub.set_client(other, &ClientKey::User("other".into()));
    (0..5).for_each(|_| write(&mut world));
    assert_eq!([same, other].map(|id| world.clients[&id].events), [2, 5]);
}

#[test]
fn any_number_of_stalled_clients_borrows_only_the_reserve() {
    let mut world = world();
    for number in 0..100 {
        let id = begin(&mut world, number, own_span(number));
        world
            .hub
            .set_client(id, &ClientKey::User(format!("{number}").into()));
    }
    (0..EVENTS).for_each(|_| write(&mut world));
    let held: u64 = world.queued.values().sum();
    assert!(held <= 100 * 2000 + 50_000 / 4, "{held} bytes");
}

/// Changes so many keys in one revision that its part exceeds a queue.
fn write_much(world: &mut World) {
    let change = |number| (format!("k{number}").into(), Some(vec![b'v'; 800].into()));
    world.apply(&[(0..20).map(change).collect()]);
}

#[test]
fn r133_a_large_revision_reaches_distinct_watches_in_turns_within_a_budget() {
    for shares in [true, false] {
        let mut world = world();
        (world.shares, world.hub.settings.max_matches) = (shares, 30);
        for number in 0..40 {
            begin(&mut world, number, own_span(number));
        }
        write_much(&mut world);
        for _ in 0..20 {
            world.read_all();
            let held: u64 = world.queued.values().sum();
            assert!(held <= 50_000, "{held} bytes");
            (0..40).for_each(|number| world.write_out(ConnectionId(number)));
        }
        assert!(world.clients.values().all(|client| client.events == 20));
        assert!(world.hub.parts_made <= 80, "{} parts", world.hub.parts_made);
    }
}

#[test]
fn r133_equal_watches_share_a_large_part_and_a_stalled_client_leaves_room_for_another() {
    let mut world = world();
    world.hub.settings.max_held_bytes = 72_000;
    for number in 0..10 {
        begin(&mut world, number, own_span(number));
    }
    let others = Vec::from_iter((10..50).map(|number| begin(&mut world, number, KeySpan::all())));
    for id in &others {
        world.hub.set_client(*id, &ClientKey::User("other".into()));
    }
    write_much(&mut world);
    world.read_all();
    assert!(others.iter().all(|id| world.clients[id].events == 20));
    // Three parts of the stalled client fit into the budget.
    let served = world.clients.values().filter(|client| client.events > 0);
    assert_eq!(served.count(), others.len() + 3);
}

#[test]
fn r133_each_client_gets_one_large_part_up_to_a_limit_although_others_do_not_read() {
    let mut world = world();
    world.hub.settings.max_held_bytes = 20_000;
    for number in 0..40 {
        let id = begin(&mut world, number, own_span(number));
        world
            .hub
            .set_client(id, &ClientKey::User(format!("user {}", number / 2).into()));
    }
    write_much(&mut world);
    world.read_all();
    let served = world.clients.values().filter(|client| client.events > 0).count();
    assert_eq!(served, 5);
}
