//! Tests of the crate `etcd-client` against the cluster that `rust.sh` starts.

use etcd_client::{
    Client, Compare, CompareOp, Error, EventType, GetOptions, LockOptions, ProclaimOptions, PutOptions,
    ResignOptions, Txn, TxnOp, WatchOptions,
};

async fn keys(client: &mut Client) -> Result<(), Error> {
    let create = Txn::new()
        .when([Compare::version("k/a", CompareOp::Equal, 0)])
        .and_then([TxnOp::put("k/a", "1", None), TxnOp::put("k/b", "2", None)]);
    assert!(client.txn(create.clone()).await?.succeeded());
    assert!(!client.txn(create).await?.succeeded());
    let page = client
        .get("k/", Some(GetOptions::new().with_prefix().with_limit(1)))
        .await?;
    assert_eq!(
        (page.kvs()[0].value_str()?, page.count(), page.more()),
        ("1", 2, true)
    );
    assert_eq!(client.delete("k/a", None).await?.deleted(), 1);
    Ok(())
}

async fn lease_and_watch(client: &mut Client) -> Result<(), Error> {
    let mut watch = client
        .watch("leased", Some(WatchOptions::new().with_prev_key()))
        .await?;
    assert!(watch.message().await?.expect("an open watch").created());
    let lease = client.lease_grant(60, None).await?.id();
    client
        .put("leased", "1", Some(PutOptions::new().with_lease(lease)))
        .await?;
    let put = watch.message().await?.expect("an open watch");
    assert_eq!(put.events()[0].kv().expect("a key").lease(), lease);

    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    assert_eq!(renewals.message().await?.expect("a renewal").ttl(), 60);
    client.lease_revoke(lease).await?;
    let deleted = watch.message().await?.expect("an open watch");
    assert_eq!(deleted.events()[0].event_type(), EventType::Delete);
    Ok(())
}

async fn lock(client: &mut Client) -> Result<(), Error> {
    async fn append(mut client: Client) -> Result<(), Error> {
        let lease = client.lease_grant(60, None).await?.id();
        let lock = client
            .lock("lock", Some(LockOptions::new().with_lease(lease)))
            .await?;
        let before = client.get("guarded", None).await?;
        client
            .put("guarded", [before.kvs()[0].value(), b"x"].concat(), None)
            .await?;
        client.unlock(lock.key()).await.map(drop)
    }
    client.put("guarded", "", None).await?;
    tokio::try_join!(
        append(client.clone()),
        append(client.clone()),
        append(client.clone())
    )?;
    assert_eq!(client.get("guarded", None).await?.kvs()[0].value(), b"xxx");
    Ok(())
}

async fn election(client: &mut Client) -> Result<(), Error> {
    let lease = client.lease_grant(60, None).await?.id();
    let leader = client
        .campaign("office", "first", lease)
        .await?
        .take_leader()
        .expect("a leader");
    let mut observer = client.observe("office").await?;
    let observed = observer.message().await?.expect("an open stream");
    assert_eq!(observed.kv().expect("a leader").value(), b"first");
    client
        .proclaim("second", Some(ProclaimOptions::new().with_leader(leader.clone())))
        .await?;
    let observed = observer.message().await?.expect("an open stream");
    assert_eq!(observed.kv().expect("a leader").value(), b"second");
    client
        .resign(Some(ResignOptions::new().with_leader(leader)))
        .await?;
    let error = client.leader("office").await.expect_err("no leader");
    assert!(error.to_string().contains("election: no leader"), "{error}");
    Ok(())
}

async fn members(client: &mut Client) -> Result<(), Error> {
    let leader = client.status().await?.leader();
    let list = client.member_list().await?;
    assert_eq!(list.members().len(), 3);
    assert!(list.members().iter().any(|member| member.id() == leader));
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let endpoints = std::env::args().nth(1).expect("endpoints as the argument");
    let endpoints: Vec<&str> = endpoints.split(',').collect();
    let client = &mut Client::connect(endpoints, None).await.expect("a connection");
    let report = |name: &str, result: Result<(), Error>| {
        result.expect(name);
        println!("ok      {name}");
    };
    report("keys", keys(client).await);
    report("lease and watch", lease_and_watch(client).await);
    report("members", members(client).await);
    report("lock", lock(client).await);
    report("election", election(client).await);
}
