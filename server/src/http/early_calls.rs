//! The calls that a client sends before its handshake of HTTP/2 is answered, as HAProxy does. The node can let that wait for a
//! minute (`gate.rs`), so their deadlines must count from their arrival.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

use super::authority::{FRAME_HEADER_BYTES, HEADERS, PREFACE};
use crate::etcd::Arrival;

/// The times at which such calls have arrived on one connection, in their order.
#[derive(Debug, Default)]
pub(super) struct EarlyCalls {
    /// Size of the frames that were noted.
    noted_bytes: usize,
    arrivals: Mutex<VecDeque<Instant>>,
}

impl EarlyCalls {
    /// Notes the new calls in `received`, which is all that the client has sent.
    pub(super) fn note(&mut self, received: &[u8], now: Instant) {
        let arrivals = self.arrivals.get_mut().unwrap_or_else(PoisonError::into_inner);
        while let Some(&[high, middle, low, kind, ..]) = received.get(PREFACE.len() + self.noted_bytes..) {
            self.noted_bytes += FRAME_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
            arrivals.extend((kind == HEADERS).then_some(now));
        }
    }

    /// The arrival of the next call that the connection begins to serve; `None`: it came after the handshake.
    pub(super) fn next(&self) -> Option<Arrival> {
        let mut arrivals = self.arrivals.lock().unwrap_or_else(PoisonError::into_inner);
        arrivals.pop_front().map(Arrival)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_call_gets_the_time_of_its_own_first_frame() {
        let frame = |kind: u8, length: u8| {
            [
                &[0, 0, length, kind, 0, 0, 0, 0, 1],
                &*vec![HEADERS; length.into()],
            ]
            .concat()
        };
        let sent = [
            PREFACE.to_vec(),
            frame(4, 6),
            frame(HEADERS, 20),
            frame(0, 30),
            frame(HEADERS, 20),
        ]
        .concat();
        let (mut calls, begun) = (EarlyCalls::default(), Instant::now());
        for length in 0..=sent.len() {
            calls.note(&sent[..length], begun + Duration::from_secs(length as u64));
        }
        let seconds = std::iter::from_fn(|| calls.next()).map(|arrival| (arrival.0 - begun).as_secs());
        assert_eq!(Vec::from_iter(seconds), [43, 111]);
    }
}
