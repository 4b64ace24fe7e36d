//! The other client of each run. It writes the watched keys, and compacts.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use raftkv_harness::{Deadline, HttpClient, wait_for};
use serde_json::{Value, json};

use super::put_request;

/// Interval between two writes of the busy key.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// Number of ticks between two compactions.
const TICKS_PER_COMPACTION: usize = 20;

#[derive(Debug)]
pub(super) struct Writer {
    port: u16,
    node: HttpClient,
    ticks: Mutex<Vec<Instant>>,
    /// The revision of the latest compaction; 0: none yet.
    compacted: AtomicU64,
}

impl Writer {
    pub(super) fn new(port: u16) -> Writer {
        Writer {
            port,
            node: HttpClient::new(port, Duration::from_secs(1)),
            ticks: Mutex::default(),
            compacted: AtomicU64::new(0),
        }
    }

    /// The times at which the values 1, 2, 3 and so on of the busy key were acknowledged.
    pub(super) fn ticks(&self) -> Vec<Instant> {
        self.ticks.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn run(&self, is_over: &AtomicBool) {
        let mut tick = 1;
        while !is_over.load(Ordering::Relaxed) {
            if self
                .post("/v3/kv/put", &put_request("tick", &tick.to_string()))
                .is_some()
            {
                self.ticks
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(Instant::now());
                if tick % TICKS_PER_COMPACTION == 0 && self.compacted.load(Ordering::Relaxed) > 0 {
                    let revision = self.compacted.fetch_add(1, Ordering::Relaxed) + 1;
                    // It can fail during the fault, and the next one makes up for that.
                    self.post("/v3/kv/compaction", &json!({"revision": revision}));
                }
                tick += 1;
            }
            thread::sleep(TICK_INTERVAL);
        }
    }

    /// Compacts up to the present, and so beyond the start of each watch. Later compactions advance by only one revision. So
    /// they never overtake a watch of the busy key, which would be a race, but the quiet watch cannot resume where it began.
    pub(super) fn begin_to_compact(&self) {
        let written = self.insist("/v3/kv/put", &put_request("compacted", ""));
        let revision = written["header"]["revision"]
            .as_str()
            .and_then(|text| text.parse().ok());
        let revision = revision.expect("a put has a revision");
        self.insist("/v3/kv/compaction", &json!({"revision": revision}));
        self.compacted.store(revision, Ordering::Relaxed);
    }

    /// Tries to write the quiet key. That fails if the whole store is down, as etcd is after an alarm.
    pub(super) fn write_quiet_key(&self) {
        (0..3).find_map(|_| self.post("/v3/kv/put", &put_request("tick-quiet", "1")));
    }

    fn insist(&self, path: &str, body: &Value) -> Value {
        let node = HttpClient::new(self.port, raftkv_harness::PATIENCE);
        wait_for(path, Deadline::seconds(60), || {
            match node.post(path, body.to_string().as_bytes()) {
                Ok(reply) if reply.status == 200 => Ok(reply.body),
                other => Err(format!("{other:?}")),
            }
        })
    }

    fn post(&self, path: &str, body: &Value) -> Option<Value> {
        let reply = self.node.post(path, body.to_string().as_bytes()).ok()?;
        (reply.status == 200).then_some(reply.body)
    }
}
