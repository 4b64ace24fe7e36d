//! Benchmark of watches: one writer, and many watches over few connections. It measures how fast a change
//! reaches all watches.
//!
//! This module implements the protocol itself, as the loads do: a stream per watch would cost more than
//! handling its events.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use raftkv_client::command_line::{TlsOptions, endpoints, parse_duration, parse_endpoint};
use raftkv_client::connection::Connection;
use raftkv_client::{Client, KeySpan, WatchEvent};
use raftkv_protocol::{
    Address, Answer, PartKind, Request, RequestId, Revision, WatchControl, WatchPart, WatchRequest,
};
use tokio::task::spawn_local;

use crate::cpu::cpu_of;
use crate::error::CommandError;
use crate::load::KEY_PREFIX;
use crate::recorder::{Latencies, latencies, percentile_us, record};

/// Maximum time for connecting, for starting all watches, and for the last events.
const PATIENCE: Duration = Duration::from_secs(60);

/// Credit of each watch: the maximum size of keys and values in flight, in bytes.
const CREDIT_BYTES: u32 = 1 << 20;

/// Maximum number of watches per connection that are requested but not started.
const ASKED_AT_ONCE: u32 = 1000;

/// Folder of the watched keys, below [`KEY_PREFIX`].
const WATCHED: &str = "watched/";

/// Flags of `kvbench watch`.
#[derive(Args, Debug)]
pub(crate) struct WatchArguments {
    /// Server that serves the watches; of several the first one. Default:
    /// $KVCTL_ENDPOINTS, else 127.0.0.1:7001
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_endpoint)]
    endpoints: Vec<String>,
    /// Total number of watches
    #[arg(long, default_value = "10000")]
    watchers: NonZeroU32,
    /// Number of connections that the watches share
    #[arg(long, default_value = "16")]
    connections: NonZeroU32,
    /// Keys that the watches cover
    #[arg(long, value_enum, default_value_t = Spans::Same)]
    spans: Spans,
    /// Number of writes per second
    #[arg(long, default_value = "20")]
    rate: NonZeroU32,
    /// Duration of the writes
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    duration: Duration,
    /// Length of each value, in bytes; at least 8, for the time of the write
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(8..))]
    value_bytes: u64,
    /// Id of the server process, to report its memory per watch and its CPU time per event
    #[arg(long, value_name = "PID")]
    server_pid: Option<u32>,
    #[command(flatten)]
    tls: TlsOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Spans {
    /// All watches cover the same prefix, so each write reaches all of them
    Same,
    /// Each watch covers its own key, so each write reaches one of them
    Distinct,
}

impl Spans {
    fn described(self) -> &'static str {
        match self {
            Spans::Same => "all on the same prefix",
            Spans::Distinct => "each on its own key",
        }
    }
}

/// Counters that all connections share.
#[derive(Debug)]
struct Observed {
    begun: Cell<u64>,
    events: Cell<u64>,
    /// Number of events that were duplicates or out of order.
    wrong: Cell<u64>,
    latencies: RefCell<Latencies>,
    epoch: Instant,
}

/// State of a watch.
#[derive(Clone, Copy, Debug)]
struct Watch {
    last: Revision,
    owed_bytes: u64,
}

/// Runs the benchmark and returns its result as text.
pub(crate) async fn run(arguments: &WatchArguments) -> Result<String, CommandError> {
    let observed = Rc::new(Observed {
        begun: Cell::new(0),
        events: Cell::new(0),
        wrong: Cell::new(0),
        latencies: RefCell::new(latencies()),
        epoch: Instant::now(),
    });
    let builder = Client::builder().endpoints(endpoints(&arguments.endpoints));
    let client = arguments
        .tls
        .apply(builder)
        .build()
        .map_err(|error| CommandError::Usage(error.to_string()))?;
    let memory_before = memory(arguments)?;
    let begun = Instant::now();
    let watchers = u64::from(arguments.watchers.get());
    begin_all(arguments, &observed).await?;
    wait_until("not all watches started", || observed.begun.get() >= watchers).await?;
    let took = begun.elapsed();
    let memory_after = memory(arguments)?;
    let cpu_before = cpu(arguments)?;
    let writing = Instant::now();
    let writes = write(arguments, &client, &observed).await?;
    let wanted = match arguments.spans {
        Spans::Same => writes * watchers,
        Spans::Distinct => writes,
    };
    wait_until("not all events arrived at the watches", || {
        observed.events.get() >= wanted
    })
    .await?;
    let seconds = writing.elapsed().as_secs_f64();
    let cpu_after = cpu(arguments)?;
    let events = observed.events.get();
    let latencies = observed.latencies.borrow();
    let mut text = format!(
        "{watchers} watches ({}) on {} connections, started in {:.2} s\n\
         {writes} writes of {} bytes, {events} events received ({:.0} per second), {} duplicate or out of order\n\
         latency from write to watch: p50 {:.2} ms, p99 {:.2} ms, max {:.2} ms\n",
        arguments.spans.described(),
        arguments.connections,
        took.as_secs_f64(),
        arguments.value_bytes,
        events as f64 / seconds,
        observed.wrong.get(),
        percentile_us(&latencies, 50.0) / 1000.0,
        percentile_us(&latencies, 99.0) / 1000.0,
        percentile_us(&latencies, 100.0) / 1000.0,
    );
    if let (Some(before), Some(after), Some(cpu_before), Some(cpu_after)) =
        (memory_before, memory_after, cpu_before, cpu_after)
    {
        let each = after.saturating_sub(before) as f64 / watchers as f64;
        let cpu = cpu_after.saturating_sub(cpu_before).as_secs_f64() * 1e6 / events.max(1) as f64;
        text += &format!("server: {each:.0} bytes of memory per watch, {cpu:.2} us of CPU per event\n");
    }
    Ok(text)
}

async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), CommandError> {
    let until = Instant::now() + PATIENCE;
    while !holds() {
        if Instant::now() >= until {
            return Err(CommandError::Unavailable(format!("{what} within {PATIENCE:?}")));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

fn key(number: u64) -> String {
    format!("{KEY_PREFIX}{WATCHED}{number:08}")
}

/// Opens the connections and distributes the watches over them.
async fn begin_all(arguments: &WatchArguments, observed: &Rc<Observed>) -> Result<(), CommandError> {
    let address = Address::from(endpoints(&arguments.endpoints)[0].as_str());
    let dialler = arguments.tls.dialler();
    let dialler = dialler.map_err(|error| CommandError::Usage(error.to_string()))?;
    let (watchers, connections) = (arguments.watchers.get(), arguments.connections.get());
    for connection in 0..connections {
        let numbers: Vec<u32> = (connection..watchers).step_by(connections as usize).collect();
        let opened = dialler.open(address.clone(), None, PATIENCE).await;
        let opened = opened.map_err(|error| CommandError::Unavailable(error.to_string()))?;
        let spans = arguments.spans;
        let observed = observed.clone();
        spawn_local(async move {
            if let Err(error) = follow(opened, &numbers, spans, &observed).await {
                eprintln!("kvbench: a connection was lost: {error}");
            }
        });
    }
    Ok(())
}

async fn follow(
    mut connection: Connection,
    numbers: &[u32],
    spans: Spans,
    observed: &Observed,
) -> Result<(), Box<dyn std::error::Error>> {
    let watch = Watch {
        last: Revision(0),
        owed_bytes: 0,
    };
    let mut watches = vec![watch; numbers.len()];
    let (mut asked, mut begun) = (0, 0);
    loop {
        while asked < numbers.len() && asked - begun < ASKED_AT_ONCE as usize {
            let span = match spans {
                Spans::Same => KeySpan::prefix(format!("{KEY_PREFIX}{WATCHED}").as_bytes()),
                Spans::Distinct => KeySpan::one(key(numbers[asked].into()).as_bytes()),
            };
            let request = Request::Watch(WatchRequest {
                credit_bytes: CREDIT_BYTES,
                ..WatchRequest::new(span)
            });
            connection.enqueue(RequestId(asked as u64), PATIENCE, &request)?;
            asked += 1;
        }
        connection.send()?;
        connection.drive().await?;
        let now = observed.epoch.elapsed();
        while let Some((id, response)) = connection.next_response()? {
            let Answer::Watch(part) = response.outcome? else {
                return Err("received an unexpected answer to a watch request".into());
            };
            let watch = &mut watches[usize::try_from(id.0)?];
            if part.kind == PartKind::Progress {
                begun += 1;
                observed.begun.set(observed.begun.get() + 1);
            }
            if take(watch, &part, now, observed) {
                let bytes = u32::try_from(std::mem::take(&mut watch.owed_bytes))?;
                let credit = Request::WatchControl(WatchControl::Credit { bytes });
                connection.enqueue(id, PATIENCE, &credit)?;
            }
        }
    }
}

/// Counts the events of a part. Reports whether the watch needs more credit.
fn take(watch: &mut Watch, part: &WatchPart, now: Duration, observed: &Observed) -> bool {
    for event in &part.events {
        observed.events.set(observed.events.get() + 1);
        if event.revision() <= watch.last {
            observed.wrong.set(observed.wrong.get() + 1);
        }
        watch.last = event.revision();
        if let WatchEvent::Put { kv, .. } = event
            && let Some(written) = kv.record.value.first_chunk::<8>()
        {
            let written = Duration::from_nanos(u64::from_le_bytes(*written));
            record(&mut observed.latencies.borrow_mut(), now.saturating_sub(written));
        }
    }
    watch.owed_bytes += part.credit_bytes();
    watch.owed_bytes * 2 >= u64::from(CREDIT_BYTES)
}

/// Writes at a fixed rate without waiting for earlier answers, and returns the number of acknowledged writes.
async fn write(
    arguments: &WatchArguments,
    client: &Client,
    observed: &Rc<Observed>,
) -> Result<u64, CommandError> {
    let pause = Duration::from_secs(1) / arguments.rate.get();
    let end = Instant::now() + arguments.duration;
    let mut due = tokio::time::Instant::now();
    let mut writes = Vec::new();
    let value_bytes = usize::try_from(arguments.value_bytes).unwrap_or(usize::MAX);
    for number in 0_u64.. {
        if Instant::now() >= end {
            break;
        }
        tokio::time::sleep_until(due).await;
        due += pause;
        let nanos = u64::try_from(observed.epoch.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut value = nanos.to_le_bytes().to_vec();
        value.resize(value_bytes, b'.');
        let (client, key) = (client.clone(), key(number % u64::from(arguments.watchers.get())));
        writes.push(spawn_local(async move { client.set(key, value).await }));
    }
    let count = writes.len() as u64;
    for write in writes {
        let written = write
            .await
            .map_err(|error| CommandError::Unavailable(error.to_string()))?;
        written.map_err(|error| CommandError::Unavailable(error.to_string()))?;
    }
    Ok(count)
}

fn cpu(arguments: &WatchArguments) -> Result<Option<Duration>, CommandError> {
    let read = |pid| cpu_of(pid).map_err(|source| CommandError::Cpu { pid, source });
    arguments.server_pid.map(read).transpose()
}

/// Returns the resident memory of the server, in bytes.
fn memory(arguments: &WatchArguments) -> Result<Option<u64>, CommandError> {
    let Some(pid) = arguments.server_pid else {
        return Ok(None);
    };
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
    let status = status.map_err(|source| CommandError::Cpu { pid, source })?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    Ok(kib.map(|kib| kib * 1024))
}
