//! The column of the Rust library. `tests/sick-node/README.md` says what it does and prints.

use std::env;
use std::error::Error;
use std::time::Duration;

use raftkv_client::{Client, KeySpan, Watch, WatchEvent, WatchItem};

const TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_TTL: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) fn run() -> Result<(), Box<dyn Error>> {
    let (endpoints, name) = (env::var("NATIVE_ENDPOINTS")?, env::var("NAME")?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let client = Client::builder()
            .endpoints(endpoints.split(','))
            .timeout(TIMEOUT)
            .build()?;
        let lock = client
            .lock(format!("{name}/lock"))
            .ttl(LOCK_TTL)
            .acquire()
            .await?;
        tokio::spawn(async move {
            lock.lost().await;
            println!("lost the lease was not renewed in time");
        });
        tokio::spawn(report_events(client.watch(KeySpan::one(b"tick")).stream()));
        for round in 0_u64.. {
            if let Err(error) = write_and_read(&client, &format!("{name}/key"), &round.to_string()).await {
                println!("failed {error}");
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    })
}

async fn report_events(mut watch: Watch) {
    while let Some(item) = watch.next().await {
        match item {
            Ok(WatchItem::Change(WatchEvent::Put { kv, .. })) => {
                println!("event {}", String::from_utf8_lossy(&kv.record.value));
            }
            other => eprintln!("the watch has returned {other:?}"),
        }
    }
}

async fn write_and_read(client: &Client, key: &str, value: &str) -> Result<(), Box<dyn Error>> {
    println!("call");
    client.set(key.to_owned(), value.to_owned()).await?;
    println!("ok\ncall");
    let read = client.get(key.to_owned()).await?.map(|record| record.value);
    if read.as_deref() != Some(value.as_bytes()) {
        return Err(format!("wrote {value}, and read {read:?}").into());
    }
    println!("ok");
    Ok(())
}
