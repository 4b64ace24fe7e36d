//! A program written from the documentation of 0.6 (commit 9ef964f). It must compile and work unchanged.
#![allow(deprecated, reason = "a program for 0.6 may get warnings, but no errors")]

use std::time::{Duration, Instant};

use raftkv_client::{Client, Error, MirrorView, Operation, Transaction, TypedValue, ValueError};

include!(concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/documented/example.rs"
));

const TTL: Duration = Duration::from_secs(60);

fn pool_size(view: &MirrorView) -> Result<(u32, u32), ValueError> {
    let setting = |key, default| view.get(key).map_or(Ok(default), TypedValue::parse);
    Ok((setting("config/min", 1)?, setting("config/max", 4)?))
}

async fn resize(client: Client) -> Result<(), Error> {
    let guard = client.lock("resize").ttl(TTL).acquire().await?;
    let change = [
        Operation::put("config/min", "8"),
        Operation::put("config/max", "16"),
    ];
    let write = Transaction::new().guarded_by(guard.token()).then(change);
    client.transact(write).await?;
    guard.release().await
}

#[tokio::test]
async fn a_service_with_a_mirror_a_lease_and_a_lock() -> Result<(), Box<dyn std::error::Error>> {
    let example = Example::start();
    let client = example.client();
    let begun = Instant::now();
    let lease = client.keep_alive(client.grant_lease(TTL).await?, begun);
    client.set("service/a", "here").lease(lease.id()).await?;

    let mut config = client.mirror("config/").await?;
    assert_eq!(pool_size(&config.view())?, (1, 4));
    tokio::spawn(resize(client.clone())).await??;
    assert_eq!(pool_size(&config.changed().await?)?, (8, 16));
    assert!(config.last_contact() > begun && lease.is_held());
    assert_eq!(lease.revoke().await?, 1);
    Ok(())
}
