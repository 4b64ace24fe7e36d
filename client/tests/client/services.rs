//! The library in a program that runs for long, against a real node: many waiting tasks, ended mirrors and logs.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raftkv_client::{Client, Error};
use tokio::task::JoinSet;

include!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/documented/example.rs"
));

const TTL: Duration = Duration::from_secs(600);

async fn until_queued(client: &Client, count: u64) {
    while client.prefix("q/").count().await.unwrap() != count {
        tokio::task::yield_now().await;
    }
}

#[test]
fn a_mirror_whose_runtime_has_ended_is_an_error() {
    let example = Example::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.unwrap();
    let mirror = runtime.block_on(example.client().mirror("a/")).unwrap();
    assert!(mirror.current().is_ok());
    drop(runtime);
    assert!(matches!(mirror.current(), Err(Error::Closed)));
}

#[tokio::test]
async fn tasks_of_two_clients_use_all_permits_and_no_more() {
    const PERMITS: usize = 3;
    let example = Example::start();
    let clients = [example.client(), example.client()];
    let holders = Arc::new(AtomicUsize::new(0));
    // A holder leaves only together with two others, so an unused permit stops the test.
    let all_hold = Arc::new(tokio::sync::Barrier::new(PERMITS));
    let mut tasks = JoinSet::new();
    for client in clients.iter().cycle().take(20 * PERMITS) {
        let semaphore = client.semaphore("q", NonZeroUsize::new(PERMITS).unwrap());
        let (holders, all_hold) = (Arc::clone(&holders), Arc::clone(&all_hold));
        tasks.spawn(async move {
            let permit = semaphore.ttl(TTL).acquire().await.unwrap();
            assert!(holders.fetch_add(1, Ordering::SeqCst) < PERMITS);
            all_hold.wait().await;
            holders.fetch_sub(1, Ordering::SeqCst);
            permit.release().await.unwrap();
        });
    }
    tokio::time::timeout(TTL / 5, tasks.join_all()).await.unwrap();
}

#[tokio::test]
async fn a_task_that_no_longer_runs_blocks_no_other_once_its_key_is_gone() {
    let example = Example::start();
    let client = example.client();
    let lock = client.lock("q").ttl(TTL);
    let _holder = lock.acquire().await.unwrap();
    let mut stuck = Box::pin(lock.acquire());
    let joined = async {
        until_queued(&client, 2).await;
        // The answer to the join precedes this one, so the task has begun to wait.
        client.set("later", "").await.unwrap();
    };
    tokio::select! {
        biased;
        _ = &mut stuck => panic!("the lock has two holders"),
        () = joined => {}
    }
    client.delete_prefix("q/").await.unwrap();
    drop(lock.acquire_within(TTL / 5).await.unwrap());
}

#[tokio::test]
async fn a_lost_lease_is_logged() {
    let example = Example::start();
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
    let _subscription = tracing::subscriber::set_default(subscriber.finish());
    let client = example.client();
    let mut lease = client.grant_lease(TTL).await.unwrap();
    client.revoke_lease(lease.id).await.unwrap();
    // The first renewal comes after a third of this time.
    lease.ttl = Duration::from_millis(600);
    let _handle = client.keep_alive(lease, std::time::Instant::now());
    let is_logged = || {
        let text = std::fs::read_to_string(log.path()).unwrap();
        text.contains("the lease is lost") && text.contains(&lease.id.to_string())
    };
    let logged = async {
        while !is_logged() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TTL / 10, logged).await.unwrap();
}
