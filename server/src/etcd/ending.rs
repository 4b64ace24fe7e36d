//! Reasons to end a call before its handler does: its deadline, lost permissions, a lost leader, a closed gate,
//! and the stop of the node.

use std::sync::Once;
use std::time::Duration;

use axum::http::Request;
use raftkv_etcd::{Code, Status};
use tokio::time::Instant;

use super::errors::{self, DEADLINE_EXCEEDED};
use super::reply::Encoding;
use super::session::Session;

/// The end of a call whose client has lost its login, or a right that the call needs.
pub(super) const RIGHTS_CHANGED: Status = Status::fixed(
    Code::Unavailable,
    "raftkv: the permissions of this client have changed",
);

/// Time that a stream of watches stays open for their last progress, when the node sends it away (R163).
const LAST_PROGRESS: Duration = Duration::from_millis(100);

/// Returns whether a path belongs to a call of the gateway that waits for other clients.
pub(crate) fn is_waiting_call(path: &str) -> bool {
    path.starts_with("/v3") && (path.ends_with("/lock/lock") || path.ends_with("/election/campaign"))
}

/// The time at which a call has arrived, if it has waited since. It is an extension of the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival(pub(crate) Instant);

/// The reasons that apply to one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    deadline: Option<Instant>,
    /// The call can wait for ever, so a stop does not wait for it.
    pub(super) is_endless: bool,
    is_watch: bool,
    /// The call is a gRPC stream of renewals.
    pub(super) is_renewing: bool,
    encoding: Encoding,
}

impl Ending {
    pub(super) fn new<B>(encoding: Encoding, method: &str, request: &Request<B>) -> Ending {
        let is_endless = match method {
            "Lock" | "Campaign" | "Observe" | "Watch" => true,
            "LeaseKeepAlive" => encoding == Encoding::Grpc,
            _ => false,
        };
        let timeout = request.headers().get("grpc-timeout").and_then(|text| {
            let timeout = timeout(text.as_bytes());
            if timeout.is_none() {
                warn_of_invalid_timeout();
            }
            timeout
        });
        // etcd's gateway reads zero as no time-out. In gRPC it is a deadline that has just passed.
        let timeout = timeout.filter(|timeout| encoding == Encoding::Grpc || !timeout.is_zero());
        let arrival = || {
            request
                .extensions()
                .get()
                .map_or_else(Instant::now, |Arrival(at)| *at)
        };
        Ending {
            deadline: timeout.and_then(|timeout| arrival().checked_add(timeout)),
            is_endless,
            is_watch: method == "Watch",
            is_renewing: is_endless && method == "LeaseKeepAlive",
            encoding,
        }
    }

    /// The deadline for the call's requests to the node. A call that waits for a lock has to clean up after its own.
    pub(super) fn deadline_of_requests(&self) -> Option<Instant> {
        self.deadline.filter(|_| !self.is_endless)
    }

    pub(super) fn has_deadline_passed(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Names the client's deadline if that is why a request has timed out.
    pub(super) fn explain(&self, status: Status) -> Status {
        match self.has_deadline_passed() && errors::is_transient(&status) {
            true => DEADLINE_EXCEEDED,
            false => status,
        }
    }

    /// Returns whether a call with one response has to watch for [`Ending::reached`]. A short call over gRPC needs no
    /// timer, because its client cancels it, and the node knows its deadline.
    pub(super) fn is_possible(&self) -> bool {
        self.is_endless || (self.deadline.is_some() && self.encoding == Encoding::Json)
    }

    /// Waits for a reason to end the call.
    pub(super) async fn reached(self, session: Session) -> Status {
        let mut stop = session.service.settings.stop.guard();
        let deadline = tokio::time::sleep_until(self.deadline.unwrap_or_else(Instant::now));
        let leader_lost = session.leader_lost();
        // Without a leader, a call that waits for a lock keeps its place, as in etcd.
        let gate = &session.service.node.state().gate;
        let closed = gate.until(|gate| !gate.admits_clients());
        let sent_away = async {
            let status = tokio::select! {
                biased;
                () = stop.begun() => errors::STOPPED,
                () = closed => errors::STOPPED,
                status = leader_lost => status,
            };
            if self.is_watch {
                tokio::time::sleep(LAST_PROGRESS).await;
            }
            status
        };
        // A task that has used up its budget would skip the checks, and still send data.
        tokio::task::unconstrained(async {
            tokio::select! {
                biased;
                // A short write must get its answer, whatever happens to its login.
                status = session.rights_ended(), if session.needs.is_some() => status,
                status = sent_away, if self.is_endless => status,
                () = deadline, if self.deadline.is_some() => DEADLINE_EXCEEDED,
            }
        })
        .await
    }
}

/// An invalid field is no reason for a refusal.
fn warn_of_invalid_timeout() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            "an invalid Grpc-Timeout is ignored; send digits and one of the units H, M, S, m, u, n"
        );
    });
}

fn timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    let count: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    Some(
        match unit {
            b'H' => Duration::from_secs(count.saturating_mul(3600)),
            b'M' => Duration::from_secs(count.saturating_mul(60)),
            b'S' => Duration::from_secs(count),
            b'm' => Duration::from_millis(count),
            b'u' => Duration::from_micros(count),
            b'n' => Duration::from_nanos(count),
            _ => return None,
        }
        .min(Duration::from_secs(u32::MAX.into())),
    )
}
