//! Decides when a client gives up a connection whose node refuses its calls.
//!
//! One address can stand for several nodes, as a load balancer or a name with several records does. Only a new connection
//! can then reach a healthy node.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Response};
use tokio::time::Instant;

use crate::backoff::Backoff;

/// Shortest and longest pause before the next connection.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);

/// Shortest and longest stay at a node without a leader, after the client has left one. All nodes may lack a leader, and
/// a storm of new connections would hinder their election.
const STAY_FIRST: Duration = Duration::from_secs(2);
const STAY_LONGEST: Duration = Duration::from_secs(30);

/// Time without a refusal after which both begin with the shortest again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The refusals that the connections to one address have got.
#[derive(Debug)]
pub(crate) struct Departures {
    pauses: Backoff,
    stays: Backoff,
    stay_until: Option<Instant>,
    last_refusal: Option<Instant>,
}

impl Departures {
    pub(crate) fn new() -> Departures {
        Departures {
            pauses: Backoff::new(PAUSE_FIRST, PAUSE_LONGEST),
            stays: Backoff::new(STAY_FIRST, STAY_LONGEST),
            stay_until: None,
            last_refusal: None,
        }
    }

    /// Notes a failure. Returns the time for a new connection if the present one should be given up.
    pub(crate) fn after(&mut self, response: &Response, now: Instant) -> Option<Instant> {
        let failure = response.outcome.as_ref().err()?;
        if !matches!(failure.code, ErrorCode::NoLeader | ErrorCode::NotServing) {
            return None;
        }
        if self.last_refusal.is_some_and(|at| now - at >= FORGOTTEN_AFTER) {
            *self = Departures::new();
        }
        self.last_refusal = Some(now);
        // Any other node that refuses is about to close the connection itself.
        let only_lacks_leader = failure.code == ErrorCode::NoLeader
            && failure.leader.is_none()
            && response.header.cluster.is_some();
        if only_lacks_leader {
            if self.stay_until.is_some_and(|until| now < until) {
                return None;
            }
            self.stay_until = Some(now + self.stays.next(fastrand::u32(..)));
        }
        Some(now + self.pauses.next(fastrand::u32(..)))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{ClusterId, Failure, Header, HistoryEpoch, NodeId, Revision};

    use super::*;

    /// Returns how often a client leaves if it gets ten such failures a second, for five minutes.
    fn departures(code: ErrorCode) -> usize {
        let header = Header {
            cluster: Some(ClusterId(1)),
            node: NodeId(1),
            term: 1,
            revision: Revision(1),
            epoch: HistoryEpoch(1),
        };
        let outcome = Err(Failure::new(code, "because"));
        let (response, start) = (Response { header, outcome }, Instant::now());
        let mut departures = Departures::new();
        let times = (0..3000).map(|tenth| start + Duration::from_millis(100) * tenth);
        times.filter_map(|now| departures.after(&response, now)).count()
    }

    #[test]
    fn a_client_always_leaves_a_sick_node_and_rarely_one_without_a_leader() {
        assert_eq!(departures(ErrorCode::NotServing), 3000);
        assert!((10..=25).contains(&departures(ErrorCode::NoLeader)));
        assert_eq!(departures(ErrorCode::Overloaded), 0);
    }
}
