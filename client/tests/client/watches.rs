//! Watches and their connections.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use crate::fake_server::{Act, FakeServer, PATIENCE, builder, change, client_of, progress, put_at};
use raftkv_client::{KeySpan, Watch, WatchItem};
use raftkv_protocol::{Request, WatchControl};
use tokio::time::timeout;

/// Returns the revision of the next change.
async fn next_change(watch: &mut Watch) -> u64 {
    loop {
        match timeout(PATIENCE, watch.next()).await.unwrap().unwrap().unwrap() {
            WatchItem::Change(event) => return event.revision().0,
            WatchItem::Progress(_) => {}
            other => panic!("expected a change, got {other:?}"),
        }
    }
}

/// Requests of a watch that a server received, each with the number of its connection.
type Received = Arc<Mutex<Vec<(usize, Request)>>>;

async fn until_cancelled(received: &Received) {
    let is_cancel = |(_, request): &(usize, Request)| *request == Request::WatchControl(WatchControl::Cancel);
    let cancelled = async {
        while !received.lock().unwrap().iter().any(is_cancel) {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, cancelled).await.unwrap();
}

#[tokio::test]
async fn credit_and_cancellation_use_the_connection_of_their_watch() {
    let received = Received::default();
    let server = FakeServer::start_with("127.0.0.1:0", {
        let (received, mut revision) = (Arc::clone(&received), 0);
        move |connection, request| {
            let asked = request.request.clone().unwrap();
            received.lock().unwrap().push((connection, asked.clone()));
            if asked == Request::WatchControl(WatchControl::Cancel) {
                return Vec::new();
            }
            // The server sends one change at first, and another one for each credit.
            revision += 1;
            vec![Act::Answer(request.id, change("key", revision))]
        }
    })
    .await;
    let client = builder()
        .endpoints([server.address().to_string()])
        .connections(NonZeroUsize::new(3).unwrap())
        .build()
        .unwrap();
    let mut watch = client.watch(KeySpan::prefix(b"")).buffer_bytes(1).stream();
    for revision in 1..=10 {
        assert_eq!(next_change(&mut watch).await, revision);
    }
    drop(watch);
    until_cancelled(&received).await;
    let received = received.lock().unwrap();
    let connection = received[0].0;
    assert!(received.iter().all(|(by, _)| *by == connection), "{received:?}");
}

#[tokio::test]
async fn a_cancelled_watch_is_forgotten() {
    let received = Received::default();
    let server = FakeServer::start_with("127.0.0.1:0", {
        let received = Arc::clone(&received);
        move |connection, request| {
            let asked = request.request.clone().unwrap();
            received.lock().unwrap().push((connection, asked.clone()));
            let answer = match asked {
                // A second event was in flight when the cancellation arrived.
                Request::Watch(_) | Request::WatchControl(_) => progress(1),
                _ => put_at(2),
            };
            vec![Act::Answer(request.id, answer)]
        }
    })
    .await;
    let client = client_of(&[&server]);
    let mut watch = client.watch(KeySpan::prefix(b"")).progress(PATIENCE).stream();
    watch.next().await.unwrap().unwrap();
    drop(watch);
    until_cancelled(&received).await;
    // The connection answers an event of a watch without a reader with a cancellation.
    for _ in 0..2 {
        client.set("key", "value").await.unwrap();
    }
    let received = received.lock().unwrap();
    let is_control = |(_, request): &&(usize, Request)| matches!(request, Request::WatchControl(_));
    assert_eq!(received.iter().filter(is_control).count(), 1, "{received:?}");
}
