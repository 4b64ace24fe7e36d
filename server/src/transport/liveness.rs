//! Tells a client that is gone from one that only reads slowly.
//!
//! TCP keepalive checks idle connections only. `TCP_USER_TIMEOUT` checks the others, but also ends a connection whose
//! client is alive and keeps its window closed. So a connection with undelivered data asks the kernel whether the
//! client's machine still acknowledges anything.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::system::Delivery;

/// Interval of the checks while data is undelivered.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Time without an acknowledgement after which a client counts as gone. An idle one sends one every 30 s.
const SILENCE_MS: u32 = 60_000;

/// Time after which the acknowledgement of a retransmission is overdue.
const ROUND_TRIP_MS: u32 = 1000;

/// Unanswered probes of a closed window after which a client counts as gone. They are up to two minutes apart.
const PROBES: u8 = 3;

impl Delivery {
    /// Silence alone proves nothing, because the kernel probes a closed window ever more rarely.
    fn is_client_gone(self) -> bool {
        // The kernel measures both times in ticks, so equal ones can differ a little.
        let latest_answered_ms = self.since_acknowledged_ms.saturating_sub(ROUND_TRIP_MS);
        let is_data_unanswered = (ROUND_TRIP_MS..latest_answered_ms).contains(&self.since_sent_ms);
        self.since_acknowledged_ms >= SILENCE_MS && (is_data_unanswered || self.unanswered_probes >= PROBES)
    }
}

/// Checks a connection once. Returns whether it has undelivered data, so that it needs another check.
///
/// # Errors
/// If the machine of the client is gone.
pub(crate) fn check(stream: &TcpStream) -> io::Result<bool> {
    checked(stream).map(|delivery| delivery.is_pending)
}

/// Waits until the machine of the client is gone. No client is gone within a minute of its last acknowledgement, so a
/// sound connection is checked only that often.
pub(crate) async fn client_gone(stream: &TcpStream) -> io::Error {
    let mut silent_ms = 0;
    loop {
        let left = Duration::from_millis(SILENCE_MS.saturating_sub(silent_ms).into());
        tokio::time::sleep(if left.is_zero() { CHECK_INTERVAL } else { left }).await;
        match checked(stream) {
            Ok(delivery) => silent_ms = delivery.since_acknowledged_ms,
            Err(error) => return error,
        }
    }
}

fn checked(stream: &TcpStream) -> io::Result<Delivery> {
    // Without an answer of the kernel, its own time-outs remain.
    let delivery = Delivery::of(stream).unwrap_or_default();
    if delivery.is_pending && delivery.is_client_gone() {
        let message = "the machine of the client acknowledges nothing";
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    }
    Ok(delivery)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_leaves_packets_unanswered_for_a_minute_is_gone() {
        for (since_acknowledged_ms, since_sent_ms, unanswered_probes, is_gone, case) in [
            (61_000, 9000, 0, true, "retransmissions without an answer"),
            (59_000, 9000, 0, false, "a shorter outage"),
            (110_000, 600_000, 0, false, "a closed window, between two probes"),
            (
                240_000,
                600_000,
                2,
                false,
                "one probe is lost, and the next is on its way",
            ),
            (360_000, 600_000, 3, true, "probes without an answer"),
            (
                100_004,
                100_000,
                0,
                false,
                "a full client has answered the last retransmission",
            ),
            (100_000, 20, 0, false, "the answer to the next one is on its way"),
        ] {
            let delivery = Delivery {
                is_pending: true,
                since_acknowledged_ms,
                since_sent_ms,
                unanswered_probes,
            };
            assert_eq!(delivery.is_client_gone(), is_gone, "{case}");
        }
    }

    #[tokio::test]
    async fn the_kernel_reports_data_that_the_client_has_no_room_for() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        assert!(!Delivery::of(&stream).unwrap().is_pending);
        stream.writable().await.unwrap();
        while stream.try_write(&[0; 8192]).is_ok() {}
        let delivery = Delivery::of(&stream).unwrap();
        assert!(delivery.is_pending && !delivery.is_client_gone(), "{delivery:?}");
    }
}
