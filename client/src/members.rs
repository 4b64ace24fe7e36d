//! List of the cluster's members, as its leader knows it.
//!
//! Every node answers a status request from its own state. A node that was removed or cut off
//! still reports the members that it knew last, so only the answer of the leader counts here.
//! Other nodes are asked for the leader.

use std::time::Duration;

use raftkv_protocol::{Answer, ErrorCode, Failure, Member, Request, RoleName, Status};
use tokio::time::{Instant, sleep_until};

use crate::backoff::Backoff;
use crate::client::{Asked, Client, RETRY_FIRST, RETRY_LONGEST, unexpected};
use crate::endpoint::Endpoint;
use crate::error::{Applied, Error};
use crate::retry::Kind;

/// Time for which a write that is short of time waits for the status of each further node.
const QUICK_STATUS: Duration = Duration::from_millis(500);

impl Client {
    /// Returns the addresses that this client would try: its endpoints, and those of the members that it has learnt.
    /// Unstable: only for the tests of raftkv.
    #[doc(hidden)]
    #[must_use]
    pub fn known_addresses(&self) -> Vec<String> {
        let known = self.endpoints(|endpoints| endpoints.all());
        known.iter().map(|it| it.address().to_string()).collect()
    }

    /// Returns the members of the cluster, as its leader knows them. A client whose endpoints are all URLs gets
    /// them from any ready node.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no leader is found in time. [`Client::status`] returns
    /// the information of a single node.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let deadline = Instant::now() + self.time_out();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LONGEST);
        let mut reported = None;
        loop {
            let asked = self.execute_at(&Asked::Anyone, Kind::Read, Request::Status, deadline);
            let (answer, endpoint) = match (asked.await, reported) {
                // An earlier answer is more informative than a member that is down when the time ends.
                (Err(Error::Unreachable(_) | Error::TimedOut { .. }), Some(reported)) => {
                    return Err(reported);
                }
                (outcome, _) => outcome?,
            };
            let Answer::Status(status) = answer else {
                return Err(unexpected("a status", &answer, Applied::No));
            };
            // A client with URLs may have no way to the leader. Any ready node answers it, as over HTTP.
            let is_fixed = self.endpoints(|endpoints| endpoints.is_fixed());
            if status.ready && (status.role == RoleName::Leader || is_fixed) {
                return Ok(status.members);
            }
            let next = Instant::now() + backoff.next(fastrand::u32(..));
            if next >= deadline {
                return Err(no_leader(&status));
            }
            reported = Some(no_leader(&status));
            if is_fixed {
                self.endpoints(|endpoints| endpoints.knows_no_leader(endpoint.address(), Instant::now()));
            }
            if !self.learn_leader(&status, endpoint.address()) {
                sleep_until(next).await;
            }
        }
    }

    /// Reports whether another node than `leaderless` is ready, and prepares the next attempt for it. A node without
    /// a leader may only be cut off from the others.
    pub(crate) async fn finds_ready_node(&self, leaderless: &Endpoint, deadline: Instant) -> bool {
        let mut others = self.endpoints(|endpoints| endpoints.all());
        others.retain(|other| other.address() != leaderless.address());
        for other in others {
            let limit = deadline.min(Instant::now() + QUICK_STATUS);
            let answer = other
                .call(Request::Status, limit)
                .await
                .map(|response| response.outcome);
            let now = Instant::now();
            match answer {
                Ok(Ok(Answer::Status(status))) if status.ready => {
                    self.endpoints(|endpoints| endpoints.learn(&status, now));
                    return true;
                }
                _ => self.endpoints(|endpoints| endpoints.knows_no_leader(other.address(), now)),
            }
        }
        false
    }
}

fn no_leader(status: &Status) -> Error {
    let reason = status
        .not_ready_because
        .as_deref()
        .unwrap_or("it knows no leader");
    let message = format!(
        "no leader was found that could list the members; {} reports: {reason}. Run kvctl status for the state of each node",
        status.name
    );
    Error::NoLeader(Failure::new(ErrorCode::NoLeader, message))
}
