//! The connection limit of a port, and the time-outs of idle connections.
//!
//! When the limit is reached, a new connection replaces the one that has been idle longest. So client pools
//! may keep idle connections for long, and new clients are refused only if every connection has a request
//! under way.
//!
//! An HTTP/2 connection is idle while it has no stream. It has no time-out, because gRPC clients keep their
//! connection for ever and do not repeat a write that meets its end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;

use crate::transport::{FileBudget, FilePermit};

/// Time-out of idle connections. It is longer than that of most client pools (60 to 90 s), so that the client
/// closes the connection. Otherwise a request could arrive on a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Time from the first byte of a request to the end of its header; then the connection is closed.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections that have been idle for less are not replaced: their client is probably about to send a
/// request.
const SPARED: Duration = Duration::from_millis(100);

/// The connections of a port.
#[derive(Clone, Debug)]
pub(super) struct ConnectionLimit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    most: usize,
    /// The open files that connections of all ports share.
    files: FileBudget,
    /// Locked when a connection begins or ends, never for a request.
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    taken: BTreeMap<u64, Arc<Activity>>,
    last: u64,
}

/// One of the connections. Dropping it makes room for another.
#[derive(Debug)]
pub(super) struct Slot {
    limit: ConnectionLimit,
    name: u64,
    activity: Arc<Activity>,
    _file: FilePermit,
}

impl ConnectionLimit {
    pub(super) fn new(most: usize, files: FileBudget) -> ConnectionLimit {
        let table = Mutex::default();
        ConnectionLimit(Arc::new(Shared { most, files, table }))
    }

    /// Is the limit reached?
    pub(super) fn are_taken(&self) -> bool {
        self.table().taken.len() >= self.0.most || self.0.files.is_spent()
    }

    /// Admits a new connection, if necessary by closing an idle one. `None`: all have requests under way.
    pub(super) fn take(&self, now: Instant) -> Option<Slot> {
        let mut table = self.table();
        let has_slot = table.taken.len() < self.0.most;
        let file = match has_slot.then(|| self.0.files.take()).flatten() {
            Some(file) => file,
            None => {
                table.give_way(now)?;
                self.0.files.take_over()
            }
        };
        table.last += 1;
        let (name, activity) = (table.last, Arc::new(Activity::new(now)));
        table.taken.insert(name, activity.clone());
        Some(Slot {
            limit: self.clone(),
            name,
            activity,
            _file: file,
        })
    }

    /// Closes the connections whose time-out has passed.
    pub(super) fn end_overdue(&self, now: Instant) {
        let overdue = |_: &u64, activity: &mut Arc<Activity>| activity.is_overdue(now);
        let ended = self.table().taken.extract_if(.., overdue).collect::<Vec<_>>();
        ended.iter().for_each(|(_, activity)| activity.end());
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    /// Closes the connection that has been idle longest. A search costs less than an ordered list, which each
    /// request would have to update.
    fn give_way(&mut self, now: Instant) -> Option<()> {
        let waiting = self.taken.iter().filter_map(|(name, activity)| {
            let waited = activity.waited(now)?;
            (waited >= SPARED).then_some((waited, *name))
        });
        let (_, name) = waiting.max()?;
        self.taken.remove(&name)?.end();
        Some(())
    }
}

impl Slot {
    /// The record of the connection's stage.
    pub(super) fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.table().taken.remove(&self.name);
    }
}

/// The stage of a connection. Atomic numbers, because each request updates them and a lock would cost more.
#[derive(Debug)]
pub(super) struct Activity {
    began: Instant,
    stage: AtomicU8,
    /// The connection uses HTTP/2.
    is_multiplexed: AtomicBool,
    /// Number of HTTP/2 requests under way. They do not change `stage`, because one can end on another thread
    /// while the next one begins.
    streams: AtomicU64,
    /// Start of the stage, in milliseconds after the start of the connection. Not updated while a request is
    /// under way.
    since_ms: AtomicU64,
    task: OnceLock<AbortHandle>,
    /// The signal for the endless answer that is being sent.
    client: Mutex<ClientEnd>,
}

/// The signal to the body of an endless answer that the client has closed the connection, or at least shut
/// down its sending side. The handler adds it to the extensions of the response.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientEnd(Arc<AtomicBool>);

impl ClientEnd {
    pub(super) fn has_come(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Idle: nothing of the next request has arrived.
const WAITING: u8 = 0;
/// The header of a request is arriving.
const HEADER: u8 = 1;
/// The request is being processed.
const ASKED: u8 = 2;
/// The end of its answer is being sent.
const ANSWERED: u8 = 3;
/// An endless answer is being sent, and the client has sent nothing more.
const ENDLESS: u8 = 4;

impl Activity {
    fn new(began: Instant) -> Activity {
        Activity {
            began,
            stage: AtomicU8::new(WAITING),
            is_multiplexed: AtomicBool::new(false),
            streams: AtomicU64::new(0),
            since_ms: AtomicU64::new(0),
            task: OnceLock::new(),
            client: Mutex::default(),
        }
    }

    /// Sets the task that serves the connection; aborting it closes the connection.
    pub(super) fn served_by(&self, task: AbortHandle) {
        // Set once.
        let _ = self.task.set(task);
    }

    /// The client has chosen HTTP/2.
    pub(super) fn multiplex(&self) {
        self.is_multiplexed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_multiplexed(&self) -> bool {
        self.is_multiplexed.load(Ordering::Relaxed)
    }

    /// Bytes have arrived.
    pub(super) fn received(&self) {
        self.pass(WAITING, HEADER);
    }

    /// The header of a request is complete.
    pub(super) fn asked(&self) {
        if self.is_multiplexed() {
            self.streams.fetch_add(1, Ordering::Relaxed);
        } else {
            self.stage.store(ASKED, Ordering::Relaxed);
        }
    }

    /// The answer is endless, or can take for ever: `client` is set when the client sends nothing more.
    pub(super) fn begin_endless_answer(&self, client: ClientEnd) {
        // HTTP/2 reports the end of a client without help.
        if self.is_multiplexed() {
            return;
        }
        *self.client() = client;
        self.stage.store(ENDLESS, Ordering::Relaxed);
    }

    /// Is it necessary to check whether the client still sends?
    pub(super) fn is_endless(&self) -> bool {
        self.stage.load(Ordering::Relaxed) == ENDLESS
    }

    /// The client has shut down its sending side.
    pub(super) fn client_ended(&self) {
        self.client().0.store(true, Ordering::Relaxed);
        self.stage.store(ASKED, Ordering::Relaxed);
    }

    fn client(&self) -> MutexGuard<'_, ClientEnd> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end of the answer was passed to hyper.
    pub(super) fn answered(&self) {
        if !self.is_multiplexed() {
            self.stage.store(ANSWERED, Ordering::Relaxed);
        } else if self.streams.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.note_time();
        }
    }

    /// Everything that was passed to hyper is sent.
    pub(super) fn sent(&self) {
        self.pass(ANSWERED, WAITING);
    }

    fn pass(&self, from: u8, to: u8) {
        if self.stage.load(Ordering::Relaxed) == from {
            self.note_time();
            self.stage.store(to, Ordering::Relaxed);
        }
    }

    fn note_time(&self) {
        let since_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.since_ms.store(since_ms, Ordering::Relaxed);
    }

    /// Idle time of the connection. `None`: a request is under way.
    fn waited(&self, now: Instant) -> Option<Duration> {
        let since = self.began + Duration::from_millis(self.since_ms.load(Ordering::Relaxed));
        let waits = self.stage.load(Ordering::Relaxed) < ASKED && self.streams.load(Ordering::Relaxed) == 0;
        waits.then(|| now.saturating_duration_since(since))
    }

    fn is_overdue(&self, now: Instant) -> bool {
        let is_begun = self.stage.load(Ordering::Relaxed) == HEADER;
        let timeout = if is_begun { HEADER_TIMEOUT } else { IDLE_TIMEOUT };
        !self.is_multiplexed() && self.waited(now).is_some_and(|waited| waited >= timeout)
    }

    fn end(&self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn who_has_waited_longest_gives_way_and_who_is_served_never() {
        let now = Instant::now();
        let limit = ConnectionLimit::new(2, FileBudget::new(9));
        let served = limit.take(now).expect("a place");
        served.activity().asked();
        let waits = limit.take(now + SECOND).expect("a place");
        assert!(limit.take(now + SECOND).is_none(), "it has just come");
        let next = limit.take(now + 2 * SECOND).expect("the place of who waits");
        drop(waits);
        next.activity().asked();
        assert!(limit.take(now + 60 * SECOND).is_none(), "both are served");
        drop(served);
        assert!(limit.take(now + 60 * SECOND).is_some());
    }

    #[test]
    fn an_http2_connection_is_idle_after_its_last_stream_and_has_no_time_out() {
        let now = Instant::now();
        let (activity, later) = (Activity::new(now), now + 1000 * SECOND);
        activity.multiplex();
        activity.asked();
        activity.asked();
        activity.answered();
        activity.sent();
        assert_eq!(activity.waited(later), None);
        activity.answered();
        activity.received();
        assert!(activity.waited(later).is_some() && !activity.is_overdue(later));
    }

    #[test]
    fn the_next_request_may_take_long_to_begin_but_not_to_arrive() {
        let now = Instant::now();
        let activity = Activity::new(now);
        assert!(!activity.is_overdue(now + 119 * SECOND));
        assert!(activity.is_overdue(now + 120 * SECOND));
        activity.received();
        assert!(!activity.is_overdue(now + 9 * SECOND));
        assert!(activity.is_overdue(now + 11 * SECOND));
        activity.asked();
        activity.received();
        assert!(
            !activity.is_overdue(now + 1000 * SECOND),
            "its request is under way"
        );
        activity.sent();
        assert_eq!(
            activity.waited(now + SECOND),
            None,
            "a part of the answer was sent"
        );
        activity.answered();
        assert_eq!(activity.waited(now + SECOND), None, "the end of it was not");
        activity.sent();
        assert!(!activity.is_overdue(now + 119 * SECOND));
        assert!(activity.is_overdue(now + 121 * SECOND));
    }
}
