//! The running samples, for all threads. Without one, a call only reads a flag.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use raftkv_protocol::{Answer, ErrorCode, Failure, Grouping, Load, TOP_SAMPLE, Top};
use raftkv_raft::Time;
use raftkv_store::client::{Client, ClientKey};

use super::sample::{MAX_PREFIX_BYTES, Sample, Source};
use super::{Traced, answer_load};

/// Maximum number of samples at the same time. Each one adds to the cost of every call.
const MAX_SAMPLES: usize = 16;

/// Counts the calls of this node's clients while a sample runs.
#[derive(Debug, Default)]
pub(crate) struct LoadMeter {
    /// True while there are samples. It only saves taking the lock.
    is_on: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    samples: BTreeMap<u64, Sample>,
    last_id: u64,
    watches: Vec<Weak<Watched>>,
}

/// A watch. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Watched {
    client: Client,
    key: Box<[u8]>,
    /// Bytes that were sent since the last start or end of a sample.
    sent: AtomicU64,
}

impl Watched {
    pub(crate) fn note_sent(&self, bytes: u64) {
        self.sent.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl State {
    fn add(&mut self, source: Source<'_>, load: &Load) {
        self.samples
            .values_mut()
            .for_each(|sample| sample.add(source, load));
    }

    /// Passes the bytes of the watches to all samples, and their number to the one that ends.
    fn count_watches(&mut self, mut ending: Option<&mut Sample>) {
        for watch in self.watches.iter().filter_map(Weak::upgrade) {
            let (source, mut load) = ((&watch.client, Some(&*watch.key)), Load::default());
            load.bytes_out = watch.sent.swap(0, Ordering::Relaxed);
            if load.bytes_out > 0 {
                self.samples
                    .values_mut()
                    .for_each(|sample| sample.add(source, &load));
            }
            load.watches = 1;
            ending.iter_mut().for_each(|sample| sample.add(source, &load));
        }
    }
}

fn one_call(is_failed: bool, bytes_in: u64) -> Load {
    let mut load = Load::default();
    (load.calls, load.failed, load.bytes_in) = (1, is_failed.into(), bytes_in);
    load
}

impl LoadMeter {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Begins a sample.
    ///
    /// # Errors
    /// `overloaded` if too many are running.
    pub(crate) fn begin(&self, grouping: Grouping, now: Time) -> Result<Sampling<'_>, Failure> {
        let mut state = self.state();
        if state.samples.len() >= MAX_SAMPLES {
            let message = format!("{MAX_SAMPLES} clients are already asking for the load; try again later");
            return Err(Failure::new(ErrorCode::Overloaded, message));
        }
        state.count_watches(None);
        state.last_id += 1;
        let id = state.last_id;
        state.samples.insert(id, Sample::new(grouping, now));
        self.is_on.store(true, Ordering::Relaxed);
        Ok(Sampling { meter: self, id })
    }

    /// Counts a call that was refused before it reached the node.
    pub(crate) fn refused(&self, client: &Client) {
        if self.is_on() {
            self.state().add((client, None), &one_call(true, 0));
        }
    }

    /// Counts a call as refused, unless the result is accepted.
    pub(crate) fn arriving(&self, call: Traced) -> Arriving<'_> {
        Arriving { meter: self, call }
    }

    /// Counts the check of a password as a failed call, unless the result is told otherwise.
    pub(crate) fn logging_in(&self, address: Option<IpAddr>) -> LoggingIn<'_> {
        LoggingIn {
            meter: self,
            address,
            since: Instant::now(),
            is_right: false,
        }
    }

    /// Counts a call that was in progress between these times.
    pub(crate) fn answered(&self, call: &Traced, times: (Time, Time), outcome: &Result<Answer, Failure>) {
        if self.is_on() && !call.is_forwarded() {
            let (described, mut load) = (call.describe(), answer_load(outcome));
            load.bytes_in = call.request_bytes();
            for sample in self.state().samples.values_mut() {
                sample.add_call(&described, times, load);
            }
        }
    }
}

/// See [`LoadMeter::arriving`].
pub(crate) struct Arriving<'a> {
    meter: &'a LoadMeter,
    call: Traced,
}

impl Arriving<'_> {
    /// Returns the call, which counts when it is answered.
    pub(crate) fn accept(mut self) -> Traced {
        std::mem::take(&mut self.call)
    }

    /// Counts the call as the beginning of a watch.
    pub(crate) fn accept_watch(self) -> Arc<Watched> {
        let (mut state, call) = (self.meter.state(), self.accept());
        let key = call.describe().key.unwrap_or_default();
        state.add((&call.client, Some(key)), &one_call(false, call.request_bytes()));
        let watched = Arc::new(Watched {
            key: key[..key.len().min(MAX_PREFIX_BYTES)].into(),
            client: call.client,
            sent: AtomicU64::new(0),
        });
        let watches = &mut state.watches;
        if watches.len() == watches.capacity() {
            watches.retain(|watch| watch.strong_count() > 0);
            // Otherwise a nearly full list would be searched for each new watch.
            watches.reserve(watches.len());
        }
        watches.push(Arc::downgrade(&watched));
        watched
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        let call = &self.call;
        if !call.is_forwarded() && self.meter.is_on() {
            let source = call.describe().source();
            self.meter
                .state()
                .add(source, &one_call(true, call.request_bytes()));
        }
    }
}

/// See [`LoadMeter::logging_in`]. A client that leaves during the check counts too.
pub(crate) struct LoggingIn<'a> {
    meter: &'a LoadMeter,
    address: Option<IpAddr>,
    since: Instant,
    is_right: bool,
}

impl LoggingIn<'_> {
    pub(crate) fn end(mut self, is_right: bool) {
        self.is_right = is_right;
    }
}

impl Drop for LoggingIn<'_> {
    fn drop(&mut self) {
        if !self.is_right && self.meter.is_on() {
            let (client, mut load) = (Client::new(None, self.address), one_call(true, 0));
            load.time_us = self.since.elapsed().min(TOP_SAMPLE).as_micros() as u64;
            load.costly_us = load.time_us;
            self.meter.state().add((&client, None), &load);
        }
    }
}

/// A running sample. Dropping it gives it up.
pub(crate) struct Sampling<'a> {
    meter: &'a LoadMeter,
    id: u64,
}

impl Sampling<'_> {
    /// Counts an entry that takes the whole time of the sample.
    pub(crate) fn add_running_entry(&self, client: &Client) {
        let mut load = one_call(false, 0);
        load.time_us = TOP_SAMPLE.as_micros() as u64;
        load.costly_us = load.time_us;
        if let Some(sample) = self.meter.state().samples.get_mut(&self.id) {
            sample.add((client, None), &load);
        }
    }

    /// Ends the sample. It includes the unanswered calls, each with its start, and the memory that clients hold.
    pub(crate) fn end<'a>(
        self,
        now: Time,
        pending: impl Iterator<Item = (&'a Traced, Time)>,
        held: impl IntoIterator<Item = (ClientKey, u64)>,
    ) -> Top {
        let mut state = self.meter.state();
        let mut sample = state
            .samples
            .remove(&self.id)
            .expect("only its owner ends a sample");
        state.count_watches(Some(&mut sample));
        drop(state);
        for (call, since) in pending.filter(|(call, _)| !call.is_forwarded()) {
            let load = one_call(false, call.request_bytes());
            sample.add_call(&call.describe(), (since, now), load);
        }
        for (owner, bytes) in held {
            let client = match owner {
                ClientKey::User(user) => Client::new(Some(user), None),
                ClientKey::Address(address) => Client::new(None, Some(address)),
                _ => Client::default(),
            };
            let mut load = Load::default();
            load.held_bytes = bytes;
            sample.add((&client, None), &load);
        }
        sample.finish(now)
    }
}

impl Drop for Sampling<'_> {
    fn drop(&mut self) {
        let mut state = self.meter.state();
        state.samples.remove(&self.id);
        self.meter
            .is_on
            .store(!state.samples.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{KeySpan, Request, WatchRequest};

    use super::*;
    use raftkv_replica::Hop;

    const SECOND: Time = Time(1_000_000);

    fn watch(hop: Hop) -> Traced {
        let request = Request::Watch(WatchRequest::new(KeySpan::prefix(b"a/")));
        Traced::new(&Client::default(), hop, &request)
    }

    fn begin(meter: &LoadMeter) -> Sampling<'_> {
        meter.begin(Grouping::User, Time(0)).unwrap()
    }

    fn total(sampling: Sampling<'_>) -> Load {
        sampling.end(SECOND, std::iter::empty(), []).total
    }

    #[test]
    fn a_call_counts_once_and_only_at_the_node_of_its_client() {
        let meter = LoadMeter::default();
        drop(meter.arriving(watch(Hop::First)));
        let sampling = begin(&meter);
        let mut pending = Vec::new();
        for hop in [Hop::First, Hop::Last] {
            drop(meter.arriving(watch(hop)));
            let answered = meter.arriving(watch(hop)).accept();
            meter.answered(&answered, (Time(0), Time(7)), &Ok(Answer::NotFound));
            pending.push(meter.arriving(watch(hop)).accept());
        }
        let pending = pending.iter().map(|call| (call, Time(SECOND.0 - 20)));
        let load = sampling.end(SECOND, pending, []).total;
        assert_eq!(
            (load.calls, load.failed, load.time_us, load.bytes_in),
            (3, 1, 27, 6)
        );
    }

    #[test]
    fn a_call_from_before_the_sample_counts_only_with_its_time() {
        let (meter, call) = (LoadMeter::default(), watch(Hop::First));
        let sampling = meter.begin(Grouping::User, SECOND).unwrap();
        let load = sampling
            .end(Time(2 * SECOND.0), [(&call, Time(0))].into_iter(), [])
            .total;
        assert_eq!((load.calls, load.bytes_in, load.time_us), (0, 0, SECOND.0));
    }

    #[test]
    fn overlapping_samples_have_the_open_watches_and_the_bytes_of_their_own_time() {
        let meter = LoadMeter::default();
        let watched = meter.arriving(watch(Hop::First)).accept_watch();
        (0..1000).for_each(|_| drop(meter.arriving(watch(Hop::First)).accept_watch()));
        assert!(meter.state().watches.len() < 10);
        watched.note_sent(1);
        let first = begin(&meter);
        watched.note_sent(10);
        let second = begin(&meter);
        watched.note_sent(100);
        let first = total(first);
        watched.note_sent(1000);
        let loads = [first, total(second)].map(|load| (load.watches, load.bytes_out));
        assert_eq!(loads, [(1, 110), (1, 1100)]);
    }

    #[test]
    fn the_number_of_samples_is_bounded_and_counting_ends_with_the_last() {
        let meter = LoadMeter::default();
        let mut running = Vec::from_iter((0..MAX_SAMPLES).map(|_| begin(&meter)));
        let refusal = meter.begin(Grouping::User, Time(0)).err();
        assert_eq!(refusal.map(|failure| failure.code), Some(ErrorCode::Overloaded));
        running.truncate(1);
        assert!(meter.is_on());
        running.clear();
        assert!(!meter.is_on());
    }
}
