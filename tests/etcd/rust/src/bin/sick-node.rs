//! The column of the crate `etcd-client` in the matrix of `tests/sick-node`, whose README says what it does and prints.
//! The crate repeats no call, and resumes no stream.

use std::env;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_client::{Client, Error};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL_MS: u128 = 500;
const LEASE_SECONDS: i64 = 10;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(3333);

fn report(line: &str) {
    println!("{}", line.replace('\n', " "));
}

/// Returns the answer, if the call has succeeded.
async fn call<T>(label: String, request: impl Future<Output = Result<T, Error>>) -> Option<T> {
    report(&format!("call {label}"));
    let result = match timeout(TIMEOUT, request).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(elapsed) => Err(elapsed.to_string()),
    };
    match &result {
        Ok(_) => report(&format!("ok {label}")),
        Err(message) => report(&format!("failed {label} {message}")),
    }
    result.ok()
}

/// Returns when the watch has begun.
async fn watch(client: &mut Client, key: &str, [name, word]: [&'static str; 2]) -> Result<(), Error> {
    let mut stream = client.watch(key, None).await?;
    stream.message().await?;
    tokio::spawn(async move {
        let end = loop {
            match stream.message().await {
                Ok(Some(response)) if !response.canceled() => {
                    for record in response.events().iter().filter_map(|event| event.kv()) {
                        report(&format!("{word} {}", String::from_utf8_lossy(record.value())));
                    }
                }
                other => break other,
            }
        };
        report(&format!("ended {name} {end:?}"));
    });
    Ok(())
}

/// Returns when the first stream of renewals is open. Like an application, it opens another one after a failure.
async fn hold_lease(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(LEASE_SECONDS, None).await?.id();
    let mut stream = Some(client.lease_keep_alive(lease).await?);
    tokio::spawn(async move {
        for round in 0_u64.. {
            let pause = sleep(RENEWAL_INTERVAL);
            let renewal = call(format!("#renew-{round}"), async {
                let (mut keeper, mut answers) = match stream.take() {
                    Some(open) => open,
                    None => match client.lease_keep_alive(lease).await {
                        Err(Error::LeaseKeepAliveError(_)) => return Ok(0),
                        other => other?,
                    },
                };
                keeper.keep_alive().await?;
                let answer = answers.message().await?;
                let answer =
                    answer.ok_or_else(|| Error::LeaseKeepAliveError("the stream has ended".to_owned()))?;
                stream = Some((keeper, answers));
                Ok(answer.ttl())
            });
            if renewal.await.is_some_and(|ttl| ttl <= 0) {
                return report("lost the lease has expired");
            }
            pause.await;
        }
    });
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (endpoints, key) = (env::var("ENDPOINTS")?, env::var("NAME")? + "/key");
    let endpoints = Vec::from_iter(endpoints.split(','));
    // It gets the other endpoints later, so that the streams begin at the node that falls sick.
    let mut client = Client::connect(&endpoints[..1], None).await?;
    hold_lease(client.clone()).await?;
    watch(&mut client, "tick-quiet", ["quiet", "quiet"]).await?;
    watch(&mut client, "tick", ["busy", "event"]).await?;
    for endpoint in &endpoints[1..] {
        client.add_endpoint(endpoint).await?;
    }
    for round in 0_u64.. {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        sleep(Duration::from_millis(u64::try_from(
            INTERVAL_MS - now % INTERVAL_MS,
        )?))
        .await;
        let (mut writer, written) = (client.kv_client(), key.clone());
        let write = async move { writer.put(written, round.to_string(), None).await };
        tokio::spawn(call(format!("#write-{round}"), write));
        let (mut reader, read) = (client.kv_client(), key.clone());
        tokio::spawn(call(format!("#read-{round}"), async move {
            reader.get(read, None).await
        }));
    }
    Ok(())
}
