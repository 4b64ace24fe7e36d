//! Programs written from the documentation of the first release (commit 57e2480). They must compile and work
//! unchanged: a change that requires editing them breaks the programs of users.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_client::connection::ConnectionError;
use raftkv_client::{
    Applied, At, Backup, Check, Client, ClientBuilder, Consistency, Deleted, DeletedRange, Election, Error,
    ErrorCode, EventFilter, FencingToken, KeepAlive, KeySpan, KeyValue, Lease, LeaseId, LockGuard,
    MAX_TXN_KEYS, Member, OpResult, Operation, Order, Permit, RangeStream, ReadBasis, Record, Relation,
    Revision, Shape, Status, Target, TlsFiles, Transaction, TxnResult, UnknownReason, Watch, WatchEvent,
    WatchItem, WatchPosition, WhenSlow, Writes,
};

include!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/documented/example.rs"
));

const TTL: Duration = Duration::from_secs(60);

/// Generic function over requests, as in a user's own layer on top of a client.
async fn replace<K: Into<Bytes>, V: Into<Bytes>>(client: &Client, key: K, value: V) -> Option<Record> {
    let key: Bytes = key.into();
    let before = client.get(key.clone()).await.unwrap();
    client.set(key, value).await.unwrap();
    before
}

/// Passes generic keys on unchanged, and names the type of a request.
fn read(client: &Client, key: impl Into<Bytes>) -> raftkv_client::Get<'_> {
    client.get(key)
}

fn on_target(target: impl Into<Target>) -> Check {
    Check::exists(target)
}

/// Matches every variant by name, without a wildcard.
fn class_of(error: &Error) -> &'static str {
    match error {
        Error::NoEndpoints | Error::InvalidEndpoint { endpoint: _ } | Error::Tls(_) => "configuration",
        Error::Rejected(failure) if failure.code == ErrorCode::LeaseNotFound => "lease",
        Error::Rejected(_) => "request",
        Error::ConditionFailed { current: _ } => "condition",
        Error::NotHeld { token: _ } | Error::NotAcquired { after: _ } => "lock",
        Error::NoLeader(_) | Error::Overloaded(_) => "cluster",
        Error::Unreachable(reason) | Error::Unanswered(reason) => connection_class_of(reason),
        Error::TimedOut { after: _ } => "time-out",
        Error::OutcomeUnknown { reason } => match reason {
            UnknownReason::TimedOut { after: _ }
            | UnknownReason::ConnectionLost(_)
            | UnknownReason::Closed
            | UnknownReason::Server(_) => "unknown",
        },
        Error::UnexpectedAnswer {
            expected: _,
            got: _,
            applied: _,
        } => "version",
        Error::Closed => "runtime",
    }
}

fn connection_class_of(error: &ConnectionError) -> &'static str {
    match error {
        ConnectionError::Connect { address: _, source } => match source.kind() {
            std::io::ErrorKind::ConnectionRefused => "refused",
            _ => "network",
        },
        ConnectionError::Tls { .. } | ConnectionError::Rejected { .. } => "not wanted",
        ConnectionError::ConnectTimedOut { .. }
        | ConnectionError::Lost { .. }
        | ConnectionError::Closed { .. }
        | ConnectionError::Silent { .. } => "network",
        ConnectionError::Frame { .. } | ConnectionError::Protocol { .. } => "version",
    }
}

#[tokio::test]
async fn keys_are_written_and_read() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    assert_eq!(replace(&client, "colour", "blue").await, None);
    let record = replace(&client, String::from("colour"), vec![b'x'])
        .await
        .unwrap();
    assert_eq!(
        (record.value, record.version, record.lease),
        ("blue".into(), 1, None)
    );

    assert!(read(&client, "colour").await?.is_some());
    let revision: Revision = client.set("colour", "green").await?;
    let refused = client.set("colour", "red").if_absent().await.unwrap_err();
    assert_eq!(
        (refused.applied(), class_of(&refused)),
        (Applied::No, "condition")
    );
    let revision = client.set("colour", "red").if_revision(revision).ttl(TTL).await?;
    let (record, basis): (Option<Record>, Option<ReadBasis>) = client
        .get("colour")
        .consistency(Consistency::Stale)
        .with_basis()
        .await?;
    assert_eq!(record.unwrap().mod_revision, revision);
    assert!(basis.is_some());
    let before = client.get("colour").at_revision(Revision(revision.0 - 1)).await?;
    assert_eq!(before.unwrap().value, "green");
    client.get("colour").ago(Duration::from_millis(1)).await?;
    let deleted: Deleted = client.delete("colour").if_revision(revision).await?;
    assert!(deleted.existed && deleted.revision > revision);
    assert_eq!(client.increment("visits", 2).await?, 2);
    Ok(())
}

#[tokio::test]
async fn ranges_are_read_and_deleted() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    for number in 0..5 {
        client.set(format!("user/{number}"), "x").await?;
    }
    let mut users: RangeStream = client.prefix("user/").order(Order::Descending).limit(3).stream();
    let mut keys = Vec::new();
    while let Some(user) = users.next().await {
        let KeyValue { key, record } = user?;
        assert!(Some(record.mod_revision) <= users.at());
        keys.push(key);
    }
    assert_eq!(keys, ["user/4", "user/3", "user/2"]);

    let span = KeySpan {
        from: "user/".into(),
        to: Some("user/3".into()),
    };
    let page = client
        .range(span.clone())
        .shape(Shape::KeysOnly)
        .page_bytes(1)
        .page()
        .await?;
    let next = client
        .range(span.clone())
        .cursor(page.cursor.unwrap())
        .page()
        .await?;
    assert_eq!((next.at, next.kvs.len()), (page.at, 2));
    assert_eq!(client.range(span.clone()).at(At::Latest).count().await?, 3);
    let all: Vec<KeyValue> = client
        .range(span.clone())
        .at_revision(page.at)
        .collect_all(10)
        .await?;
    assert_eq!(all.len(), 3);
    let deleted: DeletedRange = client.delete_range(span).with_previous().await?;
    assert_eq!((deleted.count, deleted.previous.len()), (3, 3));
    assert_eq!(client.delete_prefix("user/").await?.count, 2);
    Ok(())
}

#[tokio::test]
async fn transactions_compare_and_act() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    let claim = Transaction::new()
        .when([Check::absent("seat"), Check::version("seat", Relation::Equal, 0)])
        .then([
            Operation::put("seat", "alice").ttl(TTL),
            Operation::increment("sold", 1),
        ])
        .otherwise([Operation::get("seat").shape(Shape::Records).limit(1)]);
    let done: TxnResult = client.transact(claim.clone()).await?;
    assert!(done.succeeded());
    assert!(matches!(
        done.results[..],
        [OpResult::Put { .. }, OpResult::Incremented { value: 1 }]
    ));
    let done = client.transact(claim).await?;
    assert_eq!(done.read(0)[0].record.value, "alice");
    assert!(done.results.len() <= MAX_TXN_KEYS);

    let inner = Transaction::new()
        .when([on_target(Target::prefix("seat"))])
        .then([Operation::delete("seat").with_previous()]);
    let outer = Transaction::new()
        .when([
            Check::value("seat", Relation::Equal, "alice"),
            Check::lease(String::from("seat"), Relation::Equal, None),
            Check::create_revision(Bytes::from_static(b"seat"), Relation::Greater, Revision(0)),
            Check::mod_revision(
                KeySpan::one(b"seat"),
                Relation::Less,
                Revision(done.revision.0 + 1),
            ),
        ])
        .then([
            Operation::nested(&inner),
            Operation::put("next", "bob").keep_lifetime(),
        ]);
    assert!(client.transact(outer).await?.succeeded());
    Ok(())
}

#[tokio::test]
async fn leases_and_locks_are_held_and_given_back() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    let begun = Instant::now();
    let lease: Lease = client.grant_lease(TTL).await?;
    let kept: KeepAlive = client.keep_alive(lease, begun);
    assert!(kept.is_held());
    let here = Operation::put("service/a", "10.0.0.1:80").lease(lease.id);
    client.transact(Transaction::new().then([here])).await?;
    assert_eq!(client.renew_lease(lease.id).await?, Some(lease.ttl));
    assert_eq!(client.lease(lease.id).await?.unwrap().id, lease.id);
    assert_eq!(client.leases(LeaseId(0)).await?.len(), 1);
    assert_eq!(client.revoke_lease(lease.id).await?, 1);
    assert_eq!(
        class_of(&client.revoke_lease(lease.id).await.unwrap_err()),
        "lease"
    );

    let lock = client.lock("lock/report").ttl(TTL).owner("me");
    let guard: LockGuard = lock.acquire().await?;
    assert!(guard.is_held() && lock.try_acquire().await?.is_none());
    let late = lock.acquire_within(Duration::from_millis(1)).await.unwrap_err();
    assert_eq!(class_of(&late), "lock");
    let (token, owner): (FencingToken, Bytes) = lock.holder().await?.unwrap();
    assert_eq!((&token, &owner[..]), (guard.token(), &b"me"[..]));
    let write = Transaction::new()
        .guarded_by(&token)
        .then([Operation::put("report", "done")]);
    client.transact(write.clone()).await?;
    guard.release().await?;
    match client.transact(write).await {
        Err(Error::NotHeld { token: named }) => assert_eq!(named, token),
        other => panic!("the lock was released: {other:?}"),
    }

    let permit: Permit = client.semaphore("permits", NonZeroUsize::MIN).acquire().await?;
    permit.release().await?;
    let election: Election = client.election("leader");
    let leadership = election.campaign("one").await?;
    leadership.proclaim("two").await?;
    assert_eq!(election.leader().await?.unwrap().value, "two");
    leadership.resign().await?;
    Ok(())
}

#[tokio::test]
async fn watches_tell_a_state_and_its_changes() -> Result<(), Error> {
    let example = Example::start();
    let client = example.client();
    client.set("service/a", "1").await?;
    let mut watch: Watch = client
        .watch(KeySpan::prefix(b"service/"))
        .from_snapshot()
        .with_previous()
        .filter(EventFilter::All)
        .when_slow(WhenSlow::EveryEvent)
        .buffer_bytes(1 << 16)
        .stream();
    let mut received = Vec::new();
    while let Some(item) = watch.next().await {
        match item? {
            WatchItem::SnapshotBegin => received.push("begin".to_owned()),
            WatchItem::Current(kv) => received.push(format!("{:?}", kv.record.value)),
            WatchItem::SnapshotEnd(_) => {
                client.set("service/b", "2").await?;
            }
            WatchItem::Change(WatchEvent::Put { kv, previous: _ }) => {
                received.push(format!("{:?}", kv.key));
                client.delete("service/b").await?;
            }
            WatchItem::Change(event @ WatchEvent::Delete { .. }) => {
                assert_eq!(event.key(), "service/b");
                break;
            }
            WatchItem::Gap | WatchItem::Progress(_) => unreachable!("not asked for"),
        }
    }
    assert_eq!(received, ["begin", "b\"1\"", "b\"service/b\""]);
    let position: WatchPosition = watch.position().unwrap();
    let mut rest = client
        .watch(KeySpan::prefix(b"service/"))
        .from_position(position)
        .progress(Duration::from_millis(50))
        .stream();
    assert!(matches!(rest.next().await, Some(Ok(WatchItem::Progress(_)))));
    Ok(())
}

#[tokio::test]
async fn clients_are_built_and_ask_about_the_cluster() -> Result<(), Error> {
    let builder: ClientBuilder = Client::builder();
    let refused = builder.endpoints(["127.0.0.1:0"]).build().unwrap_err();
    assert_eq!(class_of(&refused), "configuration");
    let files = TlsFiles {
        certificate: None,
        key: None,
        authorities: Some("absent".into()),
        revoked: None,
    };
    let refused = Client::builder().endpoints(["a:1"]).tls(files).build();
    assert!(matches!(refused, Err(Error::Tls(_))));
    // The port is bound, but nothing listens on it.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = Client::builder()
        .endpoints([closed.local_addr().unwrap().to_string()])
        .timeout(Duration::from_millis(200))
        .connections(NonZeroUsize::MIN)
        .attempts(NonZeroUsize::MIN)
        .writes(Writes::AtMostOnce)
        .build()?;
    assert_eq!(class_of(&client.set("a", "b").await.unwrap_err()), "refused");

    let example = Example::start();
    let client = Arc::new(example.client());
    client.set("key", "value").await?;
    let status: Status = client.status().await?;
    let members: Vec<Member> = client.members().await?;
    assert_eq!((members.len(), &members[0].name), (1, &status.name));
    assert!(client.scrub_state().await.is_ok());
    let mut backup: Backup = client.backup().await?;
    assert!(backup.next().await?.is_some());
    Ok(())
}

#[test]
fn a_page_can_be_built_from_its_fields() {
    fn is_last(
        raftkv_client::RangePage {
            at: _,
            kvs: _,
            count: _,
            cursor,
            basis: _,
        }: &raftkv_client::RangePage,
    ) -> bool {
        cursor.is_none()
    }
    assert!(is_last(&raftkv_client::RangePage {
        at: Revision(1),
        kvs: Vec::new(),
        count: 0,
        cursor: None,
        basis: None
    }));
}
