//! Service discovery: instances register their addresses, and their callers keep a list of them.

use std::time::Duration;

use raftkv_client::Client;

use crate::Outcome;

pub(crate) async fn register(client: &Client, service: &str, address: &str) -> Outcome {
    let key = format!("service/{service}/{address}");
    // The instance may start before the cluster.
    let _registration = loop {
        match client.register(&key, address.to_owned()).await {
            Ok(registration) => break registration,
            Err(error) => println!("not registered: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    println!("registered {address}");
    std::future::pending().await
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
