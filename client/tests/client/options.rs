//! Options of writes and leases, with a real server of one node.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

use std::time::Duration;

use crate::fake_server::runtime::RuntimeThread;
use crate::fake_server::{Act, FakeServer, client_of};
use raftkv_client::{Client, Error, ErrorCode, LeaseId, Revision};
use raftkv_protocol::Answer;

include!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/documented/example.rs"
));

async fn lease_of(client: &Client, key: &'static str) -> Option<LeaseId> {
    client.get(key).await.unwrap().unwrap().lease
}

#[tokio::test]
async fn revision_0_stands_for_a_key_that_does_not_exist() {
    let example = Example::start();
    let client = example.client();
    // Read and conditional write, also for the first write of the key.
    let mut last = Revision(0);
    for value in ["one", "two"] {
        let record = client.get("key").await.unwrap();
        let read = record.map_or(Revision(0), |record| record.mod_revision);
        assert_eq!(read, last);
        last = client.set("key", value).if_revision(read).await.unwrap();
    }
    for refused in [
        client
            .set("key", "three")
            .if_revision(Revision(0))
            .await
            .map(drop),
        client.delete("key").if_revision(Revision(0)).await.map(drop),
    ] {
        assert!(
            matches!(refused, Err(Error::ConditionFailed { current }) if current == Some(last)),
            "{refused:?}"
        );
    }
    let deleted = client.delete("absent").if_revision(Revision(0)).await.unwrap();
    assert!(!deleted.existed);
}

#[tokio::test]
async fn a_set_chooses_how_long_its_key_lives() {
    let example = Example::start();
    let client = example.client();
    let lease = client.hold_lease(Duration::from_secs(60)).await.unwrap();
    client.set("key", "1").lease(lease.id()).await.unwrap();
    assert_eq!(lease_of(&client, "key").await, Some(lease.id()));
    client.set("key", "2").keep_lifetime().await.unwrap();
    assert_eq!(lease_of(&client, "key").await, Some(lease.id()));
    client.set("other", "1").lease(lease.id()).await.unwrap();
    client.set("other", "2").await.unwrap();
    assert_eq!(lease_of(&client, "other").await, None);

    let id = lease.id();
    assert_eq!(lease.revoke().await.unwrap(), 1);
    assert_eq!(client.get("key").await.unwrap(), None);
    assert_eq!(client.get("other").await.unwrap().unwrap().value, "2");
    let refused = client.set("key", "3").lease(id).await.unwrap_err();
    assert!(
        matches!(&refused, Error::Rejected(failure) if failure.code == ErrorCode::LeaseNotFound),
        "{refused}"
    );
}

#[tokio::test]
async fn a_set_with_a_lease_keeps_its_conditions() {
    let example = Example::start();
    let client = example.client();
    let first = client.set("key", "1").if_absent().keep_lifetime().await.unwrap();
    let second = client
        .set("key", "2")
        .if_revision(first)
        .keep_lifetime()
        .await
        .unwrap();
    for refused in [
        client.set("key", "3").if_absent().keep_lifetime().await,
        client.set("key", "3").if_revision(first).keep_lifetime().await,
    ] {
        assert!(
            matches!(refused, Err(Error::ConditionFailed { current }) if current == Some(second)),
            "{refused:?}"
        );
    }
    let refused = client.set("absent", "1").if_revision(first).keep_lifetime().await;
    assert!(
        matches!(refused, Err(Error::ConditionFailed { current: None })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_guarded_set_is_refused_once_the_lock_is_released() {
    let example = Example::start();
    let client = example.client();
    let guard = client.lock("lock").acquire().await.unwrap();
    let token = guard.token().clone();
    let revision = client.set("key", "1").guarded_by(&token).await.unwrap();
    let record = client.get("key").await.unwrap().unwrap();
    assert_eq!(record.mod_revision, revision);
    guard.release().await.unwrap();
    let refused = client.set("key", "2").guarded_by(&token).await;
    assert!(matches!(refused, Err(Error::NotHeld { .. })), "{refused:?}");
    assert_eq!(client.get("key").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn values_and_errors_need_no_taking_apart() {
    let example = Example::start();
    let client = example.client();
    let revision = client.set("key", "wert").await.unwrap();
    let record = client.get("key").await.unwrap().unwrap();
    assert_eq!(record.text(), Ok("wert"));
    assert_eq!(revision.to_string().parse(), Ok(revision));
    assert_eq!(Revision::from(u64::from(revision)), revision);
    let refused = client.set("key", "").if_absent().await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::RevisionMismatch));
    let refused = client.increment("key", 1).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::NotANumber));
}

#[tokio::test]
async fn the_time_of_a_held_lease_runs_from_before_its_grant() {
    const TTL: Duration = Duration::from_millis(50);
    let thread = RuntimeThread::start();
    let server = thread.handle.spawn(FakeServer::start(|request| {
        // The grant is applied long before its answer arrives.
        std::thread::sleep(2 * TTL);
        let answer = Answer::LeaseGranted {
            id: LeaseId(1),
            ttl_ms: 50,
        };
        vec![Act::Answer(request.id, Ok(answer))]
    }));
    let server = server.await.unwrap();
    let lease = client_of(&[&server]).hold_lease(TTL).await.unwrap();
    assert!(!lease.is_held());
}
