//! Fail-over time: how long writes fail after the leader was killed.

use std::time::{Duration, Instant};

use raftkv_client::command_line::TlsOptions;
use raftkv_client::{Client, Error, Writes};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::store::Running;
use crate::error::CommandError;
use crate::settings::{ReadConsistency, Route, WriteOnce};
use crate::target::Native;

/// Interval between attempts to write, and so the resolution of the result.
const ATTEMPT_EVERY: Duration = Duration::from_millis(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const GIVE_UP: Duration = Duration::from_secs(30);

/// Pause after a killed node has restarted, in which it catches up.
const REST: Duration = Duration::from_secs(1);

/// Measures the time without writes in each trial.
pub(super) async fn gaps(running: &mut Running, trials: u32) -> Result<Vec<Duration>, CommandError> {
    let mut gaps = Vec::new();
    for _ in 0..trials {
        gaps.push(gap(running).await?);
        running.wait_until_ready().await?;
        sleep(REST).await;
    }
    Ok(gaps)
}

/// Kills the leader, measures the time until another node acknowledges a write, and restarts the killed node.
async fn gap(running: &mut Running) -> Result<Duration, CommandError> {
    let unavailable = |error: &dyn std::error::Error| CommandError::Unavailable(error.to_string());
    let endpoints = running.endpoints();
    let native = Native::new(
        &endpoints,
        Route::Leader,
        ReadConsistency::Linearizable,
        WriteOnce::AtMostOnce,
        &TlsOptions::default(),
    );
    let native = native.map_err(|error| unavailable(&error))?;
    let leader = native
        .leader()
        .await
        .map_err(|error| unavailable(&error))?
        .to_string();
    let survivors = endpoints.into_iter().filter(|address| *address != leader);
    let clients = survivors.map(client).collect::<Result<Vec<_>, _>>();
    let clients = clients.map_err(|error| unavailable(&error))?;
    for client in &clients {
        // The first write opens the connection, so that connecting is not part of the measured time.
        write(client.clone()).await.map_err(|error| unavailable(&error))?;
    }
    let node = running.node_at(&leader);
    let node =
        node.ok_or_else(|| CommandError::Unavailable(format!("the leader {leader} is not a known node")))?;
    let begin = Instant::now();
    node.kill();
    let gap = first_write(&clients, begin).await?;
    node.restart()?;
    Ok(gap)
}

fn client(address: String) -> Result<Client, Error> {
    let once = std::num::NonZeroUsize::MIN;
    Client::builder()
        .writes(Writes::AtMostOnce)
        .endpoints([address])
        .attempts(once)
        .timeout(ATTEMPT_TIMEOUT)
        .build()
}

async fn write(client: Client) -> Result<(), Error> {
    client.set("fail-over", "written").await.map(drop)
}

/// Writes at every interval through the next surviving node, without waiting for earlier
/// attempts: one of them may hang.
async fn first_write(clients: &[Client], begin: Instant) -> Result<Duration, CommandError> {
    let mut ticks = interval(ATTEMPT_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut attempts = JoinSet::new();
    let mut turn = clients.iter().cycle();
    loop {
        tokio::select! {
            Some(Ok(Ok(()))) = attempts.join_next() => return Ok(begin.elapsed()),
            _ = ticks.tick() => {
                if let Some(client) = turn.next() {
                    attempts.spawn_local(write(client.clone()));
                }
            }
        }
        if begin.elapsed() > GIVE_UP {
            return Err(CommandError::NoFailOver { after: GIVE_UP });
        }
    }
}
