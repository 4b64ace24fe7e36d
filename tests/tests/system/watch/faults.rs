//! Tests of watches with real processes: while nodes are killed, and with clients that do not read.
//!
//! `KILL_ROUNDS` sets the number of rounds of the first test (default 3).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_client::connection::Connection;
use raftkv_client::{Client, KeySpan, Revision, WatchEvent, WatchItem};
use raftkv_harness::{Cluster, Deadline, Links, wait_for};
use raftkv_protocol::{Address, Request, RequestId, WatchRequest};
use raftkv_tests::linearizability::SharedRecorder;
use raftkv_tests::workload::{EtcdWatchers, Keys, Mix, Plan, Workload, acknowledged_puts, interfaces};
use tokio::sync::watch as latest;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const PROGRESS_SECONDS: u64 = 60;

fn rounds() -> u64 {
    let rounds = std::env::var("KILL_ROUNDS").ok();
    rounds.map_or(3, |rounds| rounds.parse().expect("KILL_ROUNDS is a number"))
}

/// Returns a client that contacts this node first.
fn client_at(cluster: &Cluster, first: usize) -> Client {
    let mut ports = cluster.native_ports();
    let count = ports.len();
    ports.rotate_left(first % count);
    let endpoints = ports.into_iter().map(|port| format!("127.0.0.1:{port}"));
    Client::builder()
        .endpoints(endpoints)
        .build()
        .expect("valid endpoints")
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

/// Watches all keys from the first revision on, until all events up to the last one have arrived.
async fn follow(client: Client, mut last: latest::Receiver<Option<Revision>>) -> Vec<WatchEvent> {
    let watch = client.watch(KeySpan::all()).from_revision(Revision(2));
    let mut watch = watch
        .with_previous()
        .progress(Duration::from_millis(200))
        .stream();
    let mut events = Vec::new();
    loop {
        let reported = watch.position().map(|position| position.revision);
        if last
            .borrow_and_update()
            .is_some_and(|last| reported >= Some(last))
        {
            return events;
        }
        match watch
            .next()
            .await
            .expect("the watch continues")
            .expect("the watch survives failures")
        {
            WatchItem::Change(event) => events.push(event),
            WatchItem::Progress(_) => {}
            other => panic!("unexpected item: {other:?}"),
        }
    }
}

/// Checks that each revision occurs once, in order and without gaps, and that the previous record in each
/// change matches the record before it.
fn check(events: &[WatchEvent], last: Revision) {
    let revisions: Vec<u64> = events.iter().map(|event| event.revision().0).collect();
    assert_eq!(revisions, (2..=last.0).collect::<Vec<_>>());
    let mut state: BTreeMap<Bytes, raftkv_client::Record> = BTreeMap::new();
    for event in events {
        let (previous, now) = match event {
            WatchEvent::Put { kv, previous } => (previous, Some(kv.record.clone())),
            WatchEvent::Delete { previous, .. } => (previous, None),
        };
        assert_eq!(state.get(event.key()), previous.as_ref(), "{event:?}");
        match now {
            Some(record) => drop(state.insert(event.key().clone(), record)),
            None => drop(state.remove(event.key())),
        }
    }
}

#[test]
fn watchers_see_the_history_once_and_in_order_while_nodes_are_killed() {
    // The memory is small, so watchers also read events that were already flushed.
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &["--overlay-mib", "1"]);
    cluster.start_all();
    cluster.wait_until_ready();
    let etcd_watchers = EtcdWatchers::start(&cluster);
    let (tell, reported) = latest::channel(None);
    let clients: Vec<Client> = (0..6).map(|number| client_at(&cluster, number)).collect();
    let watchers = std::thread::spawn(move || {
        runtime().block_on(async {
            let follow = |client| tokio::spawn(follow(client, reported.clone()));
            let watchers: Vec<_> = clients.into_iter().map(follow).collect();
            let mut followed = Vec::new();
            for watcher in watchers {
                followed.push(watcher.await.expect("no panic"));
            }
            followed
        })
    });
    let recorder: Arc<SharedRecorder> = Arc::default();
    let mix = Mix {
        deletes: 1,
        ..Mix::EVERYTHING
    };
    for round in 0..rounds() {
        let plan = Plan {
            clients: 8,
            keys: Keys::Shared(200),
            mix,
            value_bytes: 0,
            seed: round,
        };
        let load = Workload::resume(plan, Arc::clone(&recorder), |client| {
            interfaces(&cluster, client, REQUEST_TIMEOUT)
        });
        load.wait_for_answers(1000, Deadline::seconds(PROGRESS_SECONDS));
        let victim = match round % 2 {
            0 => cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS)),
            _ => (cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS)) + 1) % 3,
        };
        cluster.node_mut(victim).kill9();
        load.wait_for_answers(1000, Deadline::seconds(PROGRESS_SECONDS));
        cluster.node_mut(victim).start();
        cluster.wait_until_ready();
        load.wait_for_answers(300, Deadline::seconds(PROGRESS_SECONDS));
        drop(load.finish());
    }
    cluster.wait_until_caught_up();
    let last = Revision(cluster.node(0).status().revision);
    tell.send(Some(last)).expect("the watchers are running");
    let end = Deadline::seconds(PROGRESS_SECONDS);
    wait_for("all watchers to have everything", end, || {
        watchers
            .is_finished()
            .then_some(())
            .ok_or("some events are missing")
    });
    let followed = watchers.join().expect("no panic");
    check(&followed[0], last);
    for other in &followed[1..] {
        assert_eq!(other, &followed[0], "all watchers see one history");
    }
    etcd_watchers.assert_consistent(&recorder.history());
    let puts = acknowledged_puts(&recorder.history());
    for put in &puts {
        let event = &followed[0][usize::try_from(put.revision.0 - 2).expect("few")];
        let WatchEvent::Put { kv, .. } = event else {
            panic!("{put:?} was reported as {event:?}");
        };
        assert_eq!((&kv.key[..], &kv.record.value), (&put.key[..], &put.value));
    }
    println!(
        "{} revisions, {} acknowledged puts, 6 watchers",
        last.0,
        puts.len()
    );
}

/// Returns the resident memory of a process in bytes.
fn resident_bytes(process: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB"));
    kib.expect("VmRSS in kB").trim().parse::<u64>().expect("a number") * 1024
}

/// Writes `count` values of 4 KiB to 64 keys, and returns the duration.
async fn load(client: &Client, count: u32) -> Duration {
    let begun = Instant::now();
    let value = Bytes::from(vec![b'v'; 4096]);
    let writers = (0..64).map(|writer| {
        let (client, value) = (client.clone(), value.clone());
        tokio::spawn(async move {
            for _ in 0..count / 64 {
                client
                    .set(format!("k{writer}"), value.clone())
                    .await
                    .expect("written");
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("no panic");
    }
    begun.elapsed()
}

#[test]
fn clients_that_read_nothing_neither_grow_the_server_nor_slow_its_writes() {
    const SLOW: u64 = 40;
    let cluster = Cluster::start(1);
    let process = cluster.node(0).process_id().expect("it runs");
    let address = Address::from(format!("127.0.0.1:{}", cluster.native_ports()[0]).as_str());
    runtime().block_on(async {
        let client = client_at(&cluster, 0);
        load(&client, 6_400).await;
        let alone = load(&client, 12_800).await;
        let before = resident_bytes(process);
        let mut slow = Vec::new();
        for _ in 0..SLOW {
            let mut connection = Connection::open(address.clone(), None, REQUEST_TIMEOUT)
                .await
                .expect("connected");
            let request = Request::Watch(WatchRequest {
                credit_bytes: u32::MAX,
                ..WatchRequest::new(KeySpan::all())
            });
            connection
                .enqueue(RequestId(1), REQUEST_TIMEOUT, &request)
                .expect("small");
            connection.send().expect("sent");
            slow.push(connection);
        }
        let mut reading = client.watch(KeySpan::prefix(b"k")).stream();
        let from = client.set("other", "value").await.expect("written");
        let reader = tokio::spawn(async move {
            let mut events = 0;
            while events < 12_800 {
                if let WatchItem::Change(_) = reading.next().await.expect("an item").expect("no error") {
                    events += 1;
                }
            }
            reading.position().expect("the watch has begun")
        });
        // The watch begins with the first poll of the reader.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let beside = load(&client, 12_800).await;
        let position = tokio::time::timeout(Duration::from_secs(60), reader).await;
        let position = position.expect("in time").expect("no panic");
        assert_eq!(position.revision, Revision(from.0 + 12_800));
        // Data in transit is limited to about 2 MiB per watcher, while each has more than 50 MiB of events to
        // receive. Memory used by a flush is released at its end. Memory retained for watchers would keep
        // growing.
        let bound = (3 * SLOW) << 20;
        let until = Instant::now() + Duration::from_secs(30);
        let mut grown = u64::MAX;
        while grown >= bound {
            assert!(Instant::now() < until, "memory grew permanently by {grown} bytes");
            // The allocator returns free memory only while it is in use.
            load(&client, 640).await;
            grown = resident_bytes(process).saturating_sub(before);
        }
        println!(
            "12800 puts of 4 KiB: {alone:?} alone, {beside:?} with {SLOW} watchers that do not read; the server grew by {} MiB",
            grown >> 20
        );
        assert!(
            beside < alone * 4 + Duration::from_secs(5),
            "{alone:?} alone, {beside:?} with watchers"
        );
        drop(slow);
    });
}
