//! Service discovery: instances register under a lease, and their callers keep a list of them.

use std::time::Duration;

use raftkv_client::{Client, Error, TypedValue};

use crate::Outcome;

pub(crate) async fn register(client: &Client, service: &str, address: &str) -> Outcome {
    loop {
        if let Err(error) = stay_registered(client, service, address).await {
            println!("not registered: {error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn stay_registered(client: &Client, service: &str, address: &str) -> Result<(), Error> {
    let key = format!("service/{service}/{address}");
    let lease = client.hold_lease(Duration::from_secs(10)).await?;
    client.set(key, address.to_owned()).lease(lease.id()).await?;
    println!("registered {address}");
    lease.lost().await;
    Ok(())
}

pub(crate) async fn follow(client: &Client, service: &str) -> Outcome {
    let mut instances = client.mirror(format!("service/{service}/")).await?;
    let mut view = instances.view();
    loop {
        let addresses = view.records().values().map(TypedValue::parse);
        let addresses = addresses.collect::<Result<Vec<String>, _>>()?;
        println!("instances: [{}]", addresses.join(", "));
        view = instances.changed().await?;
    }
}
