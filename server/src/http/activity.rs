//! The activity of a connection, and the time-outs of idle ones.
//!
//! At the connection limit, idle connections give way to new ones. So client pools may keep them for long.
//!
//! An HTTP/2 connection is idle while it has no stream. It has no time-out, because gRPC clients keep their
//! connection for ever and do not repeat a write that meets its end.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::breaking::Breaking;
use crate::sync::{AtomicU64, Mutex, MutexGuard};
use crate::transport::Usage;

/// Time-out of idle connections. It is longer than that of most client pools (60 to 90 s), so that the client
/// closes the connection. Otherwise a request could arrive on a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Time from the first byte of a request to the end of its header; then the connection is closed.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections that have been idle for less are not replaced: their client is probably about to send a
/// request.
const SPARED: Duration = Duration::from_millis(100);

/// The activity of a connection.
#[derive(Debug)]
pub(super) struct Activity {
    began: Instant,
    /// A packed [`State`]. Each request updates it, and a lock would cost more.
    state: AtomicU64,
    /// The signal for the endless answer that is being sent.
    client: Mutex<ClientEnd>,
    /// Set at the end of the client's input, to the time since its last byte.
    pub(super) silence_before_end: OnceLock<Duration>,
    pub(super) breaking: Breaking,
    /// Signals that an HTTP/2 connection has lost its slot.
    pub(super) displaced: Notify,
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
/// The request can change something, has no answer yet, and the client has sent nothing more.
const WRITING: u8 = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    stage: u8,
    /// The connection uses HTTP/2.
    is_multiplexed: bool,
    /// Number of HTTP/2 requests under way. They do not change `stage`, because one can end on another thread
    /// while the next one begins.
    streams: u64,
    /// Start of the stage, in milliseconds after the start of the connection. Not updated while a request is
    /// under way.
    since_ms: u64,
}

impl State {
    /// The fields have 3, 1, 20 and 40 bits: enough for a million streams, and for 34 years.
    fn pack(self) -> u64 {
        u64::from(self.stage) | u64::from(self.is_multiplexed) << 3 | self.streams << 4 | self.since_ms << 24
    }

    fn unpack(bits: u64) -> State {
        State {
            stage: (bits & 0b111) as u8,
            is_multiplexed: bits & 0b1000 != 0,
            streams: bits >> 4 & 0xf_ffff,
            since_ms: bits >> 24,
        }
    }

    /// Idle time of a connection of this age. `None`: a request is under way.
    fn waited(self, age: Duration) -> Option<Duration> {
        let waits = self.stage < ASKED && self.streams == 0;
        waits.then(|| age.saturating_sub(Duration::from_millis(self.since_ms)))
    }
}

impl Activity {
    pub(super) fn new(began: Instant) -> Activity {
        Activity {
            began,
            state: AtomicU64::new(State::default().pack()),
            client: Mutex::default(),
            silence_before_end: OnceLock::new(),
            breaking: Breaking::default(),
            displaced: Notify::new(),
        }
    }

    fn state(&self) -> State {
        State::unpack(self.state.load(Ordering::Relaxed))
    }

    /// Changes the state in one step. `change` can run several times.
    fn update(&self, change: impl Fn(&mut State)) {
        let changed = |bits| {
            let mut state = State::unpack(bits);
            change(&mut state);
            Some(state.pack()).filter(|new| *new != bits)
        };
        // An error means that nothing has changed.
        let _ = self
            .state
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, changed);
    }

    /// The client has chosen HTTP/2.
    pub(super) fn multiplex(&self) {
        self.update(|state| state.is_multiplexed = true);
    }

    pub(super) fn is_multiplexed(&self) -> bool {
        self.state().is_multiplexed
    }

    /// Bytes have arrived.
    pub(super) fn received(&self) {
        self.pass(WAITING, HEADER);
    }

    /// The header of a request is complete.
    pub(super) fn asked(&self) {
        self.update(|state| match state.is_multiplexed {
            true => state.streams += 1,
            false => state.stage = ASKED,
        });
    }

    /// The answer is endless, or can take for ever: `client` is set when the client sends nothing more.
    pub(super) fn begin_endless_answer(&self, client: ClientEnd) {
        // HTTP/2 reports the end of a client without help.
        if self.is_multiplexed() {
            return;
        }
        *self.client() = client;
        self.update(|state| state.stage = ENDLESS);
    }

    /// The request of HTTP/1 can change something, so it matters whether its client leaves.
    pub(super) fn begin_write(&self) {
        self.update(|state| state.stage = WRITING);
    }

    /// The head of the answer to such a request is ready.
    pub(super) fn end_write(&self) {
        self.update(|state| state.stage = ASKED);
    }

    pub(super) fn is_endless(&self) -> bool {
        self.state().stage == ENDLESS
    }

    /// Is it necessary to check whether the client still sends?
    pub(super) fn awaits_end(&self) -> bool {
        matches!(self.state().stage, ENDLESS | WRITING)
    }

    /// The client has shut down its sending side.
    pub(super) fn client_ended(&self) {
        self.client().0.store(true, Ordering::Relaxed);
        self.update(|state| state.stage = ASKED);
    }

    fn client(&self) -> MutexGuard<'_, ClientEnd> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The end of the answer was passed to hyper.
    pub(super) fn answered(&self) {
        self.update(|state| match state.streams {
            _ if !state.is_multiplexed => state.stage = ANSWERED,
            0 | 1 => (state.streams, state.since_ms) = (0, self.age_ms()),
            _ => state.streams -= 1,
        });
    }

    /// Everything that was passed to hyper is sent.
    pub(super) fn sent(&self) {
        self.pass(ANSWERED, WAITING);
    }

    fn pass(&self, from: u8, to: u8) {
        self.update(|state| {
            if state.stage == from {
                (state.stage, state.since_ms) = (to, self.age_ms());
            }
        });
    }

    fn age_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Idle time of the connection. `None`: a request is under way.
    fn waited(&self, now: Instant) -> Option<Duration> {
        self.state().waited(now.saturating_duration_since(self.began))
    }
}

impl Usage for Activity {
    fn idle_time(&self, now: Instant) -> Option<Duration> {
        self.waited(now).filter(|waited| *waited >= SPARED)
    }

    fn returns_at_once(&self) -> bool {
        self.is_multiplexed()
    }

    fn ask_to_leave(&self) -> bool {
        self.displaced.notify_one();
        self.is_multiplexed()
    }

    fn is_overdue(&self, now: Instant) -> bool {
        let state = self.state();
        let timeout = if state.stage == HEADER {
            HEADER_TIMEOUT
        } else {
            IDLE_TIMEOUT
        };
        let waited = state.waited(now.saturating_duration_since(self.began));
        !state.is_multiplexed && waited.is_some_and(|waited| waited >= timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_connection_that_is_new_or_served_is_not_idle() {
        let now = Instant::now();
        let activity = Activity::new(now);
        assert_eq!(activity.idle_time(now), None);
        assert_eq!(activity.idle_time(now + SECOND), Some(SECOND));
        activity.asked();
        assert_eq!(activity.idle_time(now + 60 * SECOND), None);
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

    #[test]
    fn the_fields_of_a_state_do_not_overlap() {
        let idle = State::default();
        for state in [
            State {
                stage: ENDLESS,
                ..idle
            },
            State {
                is_multiplexed: true,
                ..idle
            },
            State {
                streams: (1 << 20) - 1,
                ..idle
            },
            State {
                since_ms: (1 << 40) - 1,
                ..idle
            },
        ] {
            assert_eq!(State::unpack(state.pack()), state);
        }
    }

    #[test]
    fn in_any_order_the_end_of_a_long_request_is_no_idle_time() {
        for streams in [0, 2] {
            crate::sync::check(move || {
                let now = Instant::now();
                let activity = Arc::new(Activity::new(now - 2 * IDLE_TIMEOUT));
                if streams > 0 {
                    activity.multiplex();
                }
                let request = |_| {
                    let activity = activity.clone();
                    activity.asked();
                    move || {
                        activity.answered();
                        activity.sent();
                    }
                };
                let requests: Vec<_> = (0..streams.max(1)).map(request).collect();
                let requests: Vec<_> = requests.into_iter().map(shuttle::thread::spawn).collect();
                assert!(!activity.is_overdue(now) && activity.idle_time(now).is_none());
                requests
                    .into_iter()
                    .for_each(|request| request.join().expect("no panic"));
                assert!(activity.waited(now).is_some());
            });
        }
    }
}
