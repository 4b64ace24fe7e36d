//! The code of rust.md, and a use of each name in the text of that page and of rust-services.md.

use std::time::Duration;

use raftkv_client::testing::Node;
use raftkv_client::{
    Applied, Client, Error, ErrorCode, KeySpan, Operation, Revision, TlsFiles, Transaction, WatchItem,
};

use super::Outcome;

async fn keys() -> Outcome {
    let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    let revision = client.set("colour", "blue").await?;
    client.set("colour", "green").if_revision(revision).await?;

    let _value = client.get("colour").await?.map(|record| record.value);
    client
        .transact(Transaction::new().then([Operation::put("a", "b")]))
        .await?;
    let mut users = client.prefix("user/").stream();
    let _key = users.next().await.transpose()?.map(|user| user.key);
    Ok(())
}

fn connecting(files: TlsFiles) -> Result<Client, Error> {
    let builder = Client::builder().endpoints(["https://127.0.0.1:8080"]).tls(files);
    let builder = builder
        .token_file("token")
        .token("secret")
        .token_from_environment();
    let client = builder
        .password("alice", "secret")
        .timeout(Duration::from_secs(5))
        .build()?;
    Ok(Client::clone(&client))
}

async fn watches_and_mirrors(client: Client) -> Outcome {
    let mut watch = client.watch_prefix("app/").stream();
    let _change: Option<WatchItem> = watch.next().await.transpose()?;
    let mut mirror = client.mirror("app/").await?;
    let _record = mirror.current()?.get("app/key")?;
    mirror.changed().await?;
    mirror.reached(Revision(1)).await?;
    let _age: Duration = mirror.age();
    Ok(())
}

async fn leases(client: Client) -> Outcome {
    let lease = client.hold_lease(Duration::from_secs(10)).await?;
    client.set("service/a", "10.0.0.1:80").lease(lease.id()).await?;

    client.set("service/a", "10.0.0.2:80").keep_lifetime().await?;
    lease.revoke().await?;
    Ok(())
}

async fn locks(client: Client) -> Outcome {
    let guard = client.lock("lock/report").acquire().await?;
    client.set("report", "done").guarded_by(guard.token()).await?;
    guard.release().await?;

    let permit = client.semaphore("permits", 2.try_into()?).acquire().await?;
    client.set("report", "done").guarded_by(permit.token()).await?;
    permit.release().await?;
    let leadership = client.election("leader").campaign("one").await?;
    client
        .set("report", "done")
        .guarded_by(leadership.token())
        .await?;
    leadership.resign().await?;
    Ok(())
}

async fn history(client: Client) -> Outcome {
    let span = || KeySpan::prefix(b"app/");
    while client.history("app/key").next_page().await?.is_some() {}
    while client.changes(span()).next_page().await?.is_some() {}
    while client
        .diff_ago(span(), Duration::from_secs(60))
        .next_page()
        .await?
        .is_some()
    {}
    let mut undo = client
        .diff(span(), Revision(1))
        .undo()
        .plan_file(std::fs::File::create("plan")?);
    while undo.next_page().await?.is_some() {}
    Ok(())
}

fn errors(error: &Error) -> bool {
    let _code: Option<ErrorCode> = error.code();
    match error.applied() {
        Applied::No => matches!(error, Error::ConditionFailed { .. } | Error::NotHeld { .. }),
        Applied::Unknown => false,
    }
}

fn tests() -> Outcome {
    Node::start()?.client().build()?;
    Node::start_program("target/release/server")?;
    Ok(())
}
