//! Service discovery: instances register under a lease, and their callers keep a list of them.

use std::time::Duration;

use raftkv_client::{Client, Error, EventFilter, KeySpan, Revision};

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
    loop {
        let revision = client.set(&key, address.to_owned()).lease(lease.id()).await?;
        println!("registered {address}");
        let own = client.watch(KeySpan::one(key.as_bytes()));
        let deletes = own.filter(EventFilter::Deletes);
        let mut deletes = deletes.from_revision(Revision(revision.0 + 1)).stream();
        deletes.next().await.transpose()?;
    }
}

pub(crate) async fn follow(client: &Client, service: &str) -> Outcome {
    let mut instances = client.mirror(format!("service/{service}/")).await?;
    let mut view = instances.current()?;
    loop {
        let values = view.records().values().map(|record| &record.value);
        let addresses: Vec<_> = values.map(|value| String::from_utf8_lossy(value)).collect();
        println!("instances: [{}]", addresses.join(", "));
        view = instances.changed().await?;
    }
}
