//! Clients that use the etcd API as Kubernetes does: they watch, resume after a failure, compact, and list
//! again if their revision was compacted.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use raftkv_etcd::messages::{
    CompactionRequest, Done, Empty, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use raftkv_etcd::{COMPACTED, Channel, Status};
use tokio::sync::watch as latest;

use super::etcd_cache::Cache;
use super::etcd_interface::{ALL, Port, RANGE, WATCH, ended, revision_in, within};
use crate::harness::{Cluster, Deadline, block_on, wait_for};
use crate::linearizability::History;

/// Silence after which a client gives up its connection.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of new connections and of progress requests.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time in which all clients must reach the last revision.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// Final revision of the store, once it is known. The clients end if the sender is dropped.
type Last = latest::Receiver<Option<i64>>;

/// Running watchers of all keys: one that stays at each node, and one that changes nodes.
#[derive(Debug)]
pub struct EtcdWatchers {
    ports: Vec<Port>,
    last: latest::Sender<Option<i64>>,
    watchers: Vec<JoinHandle<Cache>>,
    compactor: Option<Compactor>,
}

impl EtcdWatchers {
    /// Starts the watchers at the first revision.
    #[must_use]
    pub fn start(cluster: &Cluster) -> EtcdWatchers {
        let ports = Port::all(cluster);
        let last = latest::Sender::new(None);
        let start = |ports: &[Port]| spawn(follow(ports.to_vec(), last.subscribe()));
        let watchers = ports.chunks(1).chain([&ports[..]]).map(start).collect();
        EtcdWatchers {
            ports,
            last,
            watchers,
            compactor: None,
        }
    }

    /// Adds a client that compacts the whole history whenever it has this number of revisions.
    #[must_use]
    pub fn compacting_every(mut self, revisions: i64) -> EtcdWatchers {
        self.compactor = Some(Compactor::at(self.ports.clone(), revisions));
        self
    }

    /// Compares the watchers with the store, with each other, and with the history of all writers. The
    /// writers and the faults must have ended.
    ///
    /// # Panics
    /// Panics if they differ, or if a watcher does not reach the last revision.
    pub fn assert_consistent(self, history: &History) {
        let (stored, caches, compactions) = self.finish();
        let mut events = BTreeMap::new();
        for cache in &caches {
            cache.assert_explained_by(history);
            for revision in &cache.without_previous {
                assert!(
                    compactions.contains(revision),
                    "event {revision} lacks its previous record"
                );
            }
            // A write with an unknown outcome can still take effect after the last listing.
            if cache.revision == stored.revision {
                assert_eq!(cache.records, stored.records);
            }
            for (revision, event) in &cache.events {
                assert_eq!(
                    *events.entry(revision).or_insert(event),
                    event,
                    "two events at one revision"
                );
            }
        }
        let counts: Vec<_> = caches
            .iter()
            .map(|cache| (cache.events.len(), cache.listings))
            .collect();
        println!(
            "{} revisions; events and listings of the etcd watchers: {counts:?}",
            stored.revision
        );
        assert!(!events.is_empty(), "watchers without events test nothing");
        assert_eq!(
            caches.iter().any(|cache| cache.listings > 0),
            !compactions.is_empty(),
            "a watch was compacted"
        );
    }

    /// Returns a last listing, the caches when they have reached its revision, and the compacted revisions.
    fn finish(mut self) -> (Cache, Vec<Cache>, Vec<i64>) {
        let deadline = Deadline::after(END_TIMEOUT);
        let mut stored = Cache::new();
        stored.replace(wait_for("a listing", deadline, || {
            block_on(async { list(&self.ports[0].connect().await?).await })
        }));
        self.last.send_replace(Some(stored.revision));
        let compactions = self.compactor.map(Compactor::finish);
        // A late watcher reads the whole history, or learns that it was compacted.
        self.watchers
            .push(spawn(follow(self.ports, self.last.subscribe())));
        let caches = self.watchers.into_iter().map(|watcher| join(watcher, deadline));
        (stored, caches.collect(), compactions.unwrap_or_default())
    }
}

/// Running client that compacts the whole history.
#[derive(Debug)]
pub struct Compactor {
    is_over: latest::Sender<bool>,
    client: JoinHandle<Vec<i64>>,
}

impl Compactor {
    /// Starts a client that compacts whenever the history has this number of revisions.
    #[must_use]
    pub fn start(cluster: &Cluster, every: i64) -> Compactor {
        Compactor::at(Port::all(cluster), every)
    }

    fn at(ports: Vec<Port>, every: i64) -> Compactor {
        let is_over = latest::Sender::new(false);
        let client = spawn(compact(ports, every, is_over.subscribe()));
        Compactor { is_over, client }
    }

    /// Stops the client after at least one compaction. Returns the revisions of all attempts.
    ///
    /// # Panics
    /// Panics if the client got an invalid answer, or if no compaction succeeds.
    #[must_use]
    pub fn finish(self) -> Vec<i64> {
        self.is_over.send_replace(true);
        join(self.client, Deadline::after(END_TIMEOUT))
    }
}

pub(super) fn spawn<T: Send + 'static>(client: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    thread::spawn(|| runtime.expect("a runtime for a client").block_on(client))
}

fn join<T>(client: JoinHandle<T>, deadline: Deadline) -> T {
    wait_for("the end of an etcd client", deadline, || {
        client
            .is_finished()
            .then_some(())
            .ok_or("it has not reached the last revision")
    });
    client.join().expect("valid answers to the etcd client")
}

/// Waits before the next attempt. Panics for an error that no fault explains.
async fn pause_after(attempt: Result<(), Status>) {
    if let Err(status) = attempt {
        ended(&status);
    }
    tokio::time::sleep(INTERVAL).await;
}

async fn list(channel: &Channel) -> Result<RangeResponse, Status> {
    let request = RangeRequest {
        key: ALL,
        range_end: ALL,
        ..Default::default()
    };
    within(TIMEOUT, channel.call(RANGE, &request)).await
}

fn is_complete(cache: &Cache, last: &Last) -> bool {
    last.has_changed().is_err() || last.borrow().is_some_and(|last| cache.revision >= last)
}

async fn follow(ports: Vec<Port>, last: Last) -> Cache {
    let mut cache = Cache::new();
    // A watcher with a choice of nodes also leaves healthy ones, so that it arrives at nodes that lag.
    let responses = if ports.len() > 1 { 20 } else { usize::MAX };
    for port in ports.iter().cycle() {
        let attempt = watch(port, responses, &mut cache, &last).await;
        if is_complete(&cache, &last) {
            break;
        }
        if attempt.is_err() {
            pause_after(attempt).await;
        }
    }
    cache
}

/// Updates the cache with up to this number of responses of one node.
async fn watch(port: &Port, responses: usize, cache: &mut Cache, last: &Last) -> Result<(), Status> {
    let create = WatchRequest {
        create_request: Some(WatchCreateRequest {
            key: ALL,
            range_end: ALL,
            start_revision: cache.revision + 1,
            prev_kv: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    let progress = WatchRequest {
        progress_request: Some(Empty {}),
        ..Default::default()
    };
    let channel = within(TIMEOUT, port.connect()).await?;
    let mut stream = within(TIMEOUT, channel.stream(WATCH, &create)).await?;
    let mut ticks = tokio::time::interval(INTERVAL);
    for _ in 0..responses {
        let next = async {
            loop {
                tokio::select! {
                    response = stream.next::<WatchResponse>() => return response,
                    _ = ticks.tick() => stream.send(&progress)?,
                }
            }
        };
        let response = within(TIMEOUT, next)
            .await?
            .expect("a watch ends only with an error");
        cache.receive(&response);
        if response.canceled {
            cache.replace(list(&channel).await?);
        }
        if response.canceled || is_complete(cache, last) {
            break;
        }
    }
    Ok(())
}

/// Compacts through the nodes in turn, and at least once. Returns the revisions of all attempts.
async fn compact(ports: Vec<Port>, every: i64, end: latest::Receiver<bool>) -> Vec<i64> {
    let mut attempts = Vec::new();
    let mut compacted = 0;
    for port in ports.iter().cycle() {
        let is_over = *end.borrow();
        if end.has_changed().is_err() || (is_over && compacted > 0) {
            break;
        }
        let attempt = async {
            let channel = port.connect().await?;
            let request = RangeRequest {
                key: ALL,
                ..Default::default()
            };
            let revision = revision_in(
                channel
                    .call::<RangeResponse>(RANGE, &request)
                    .await?
                    .header
                    .as_ref(),
            );
            if is_over || revision >= compacted + every {
                attempts.push(revision);
                match channel
                    .call::<Done>("/etcdserverpb.KV/Compact", &CompactionRequest { revision })
                    .await
                {
                    Err(status) if status != COMPACTED => return Err(status),
                    // An earlier attempt can have succeeded without an answer.
                    Ok(_) | Err(_) => compacted = revision,
                }
            }
            Ok(())
        };
        pause_after(within(TIMEOUT, attempt).await).await;
    }
    attempts
}
