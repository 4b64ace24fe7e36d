//! Repeats one call on a running server, one after another, so that `instructions.sh` can count what the server does for it.

use std::error::Error;
use std::time::{Duration, Instant};

use raftkv_client::Client;
use raftkv_etcd::Channel;
use raftkv_etcd::messages::{Done, Lease, LeaseResponse, PutRequest, RangeRequest, RangeResponse};
use raftkv_protocol::LeaseId;
use tokio::net::TcpStream;

const USAGE: &str = "usage: instructions native|http|etcd put|get|renewal COUNT NATIVE_ADDRESS HTTP_ADDRESS";

const KEY: &str = "key";
const VALUE: [u8; 256] = [b'v'; 256];

/// Number and interval of the bursts of renewals.
const BURSTS: u32 = 50;
const BURST_INTERVAL: Duration = Duration::from_millis(40);

type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [protocol, call, count, native, http] = &arguments[..] else {
        return Err(USAGE.into());
    };
    let (client, count) = (Client::builder().endpoints([native]).build()?, count.parse()?);
    client.set(KEY, VALUE.to_vec()).await?;
    let lease = client.grant_lease(Duration::from_secs(600)).await?.id;
    match protocol.as_str() {
        "native" => call_natively(&client, call, count, lease).await,
        "http" => call_http(http, call, count, lease),
        "etcd" => call_etcd(http, call, count, lease).await,
        _ => Err(USAGE.into()),
    }
}

/// Yields an item whenever a call is due.
///
/// The renewals of 20 ms share a log entry, so a slower machine would write more entries for them. Hence they are spread over
/// [`BURSTS`], each with one further call. Any two runs then have the same entries, which cancel in their difference.
fn turns(call: &str, count: u32) -> impl Iterator<Item = u32> {
    let bursts = if call == "renewal" { BURSTS } else { 0 };
    let (calls, mut due) = (count + bursts, Instant::now());
    (0..calls).inspect(move |turn| {
        let begins_burst = turn * bursts % calls < bursts;
        if begins_burst {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            due = Instant::now() + BURST_INTERVAL;
        }
    })
}

async fn call_natively(client: &Client, call: &str, count: u32, lease: LeaseId) -> Outcome {
    for _ in turns(call, count) {
        match call {
            "put" => drop(client.set(KEY, VALUE.to_vec()).await?),
            "get" => drop(client.get(KEY).await?.ok_or("the key is lost")?),
            "renewal" => drop(client.renew_lease(lease).await?.ok_or("the lease has ended")?),
            _ => return Err(USAGE.into()),
        }
    }
    Ok(())
}

fn call_http(address: &str, call: &str, count: u32, lease: LeaseId) -> Outcome {
    let agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
    let (key, renewal) = (
        format!("http://{address}/v1/kv/{KEY}"),
        format!("http://{address}/v1/leases/{lease}/renew"),
    );
    for _ in turns(call, count) {
        let mut response = match call {
            "put" => agent.put(&key).send(&VALUE)?,
            "get" => agent.get(&key).call()?,
            "renewal" => agent.post(&renewal).send_empty()?,
            _ => return Err(USAGE.into()),
        };
        response.body_mut().read_to_vec()?;
    }
    Ok(())
}

async fn call_etcd(address: &str, call: &str, count: u32, lease: LeaseId) -> Outcome {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    let channel = Channel::new(tcp, format!("http://{address}")).await?;
    let (mut put, mut get) = (PutRequest::default(), RangeRequest::default());
    (put.key, put.value, get.key) = (KEY.into(), VALUE.to_vec().into(), KEY.into());
    let renewal = Lease {
        id: lease.0.cast_signed(),
    };
    let mut renewals = channel
        .stream("/etcdserverpb.Lease/LeaseKeepAlive", &renewal)
        .await?;
    renewals.next::<LeaseResponse>().await?;
    for _ in turns(call, count) {
        match call {
            "put" => _ = channel.call::<Done>("/etcdserverpb.KV/Put", &put).await?,
            "get" => drop(
                channel
                    .call::<RangeResponse>("/etcdserverpb.KV/Range", &get)
                    .await?,
            ),
            "renewal" => {
                renewals.send(&renewal)?;
                renewals
                    .next::<LeaseResponse>()
                    .await?
                    .ok_or("the stream has ended")?;
            }
            _ => return Err(USAGE.into()),
        }
    }
    Ok(())
}
