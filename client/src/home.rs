//! Keeps a client within one cluster.
//!
//! Suppose that a machine of a test cluster is wiped and added to production, while a client of the test cluster still has its
//! address. When the client fails over to that address, its deletes would reach production. So a new connection is used only
//! if it leads to the client's *home*:
//!
//! - The handshake with an address from the member list names the home, and a node of another cluster refuses it.
//! - A configured endpoint that shows another cluster can change the home, as after a restore. If there are several
//!   endpoints, a survey of them decides.

mod survey;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftkv_protocol::{Address, Answer, ClusterId, ErrorCode, Failure, Request, Status};
use raftkv_tls::ClientTls;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::survey::Clusters;
use self::survey::Finding;
#[cfg(feature = "cli")]
pub use self::survey::{described, is_about_a_stranger};
use crate::connection::{Connection, ConnectionError};
use crate::names;

/// Time that the other endpoints get for their answers, but at most a quarter of the time-out of requests.
const SURVEY_TIME: Duration = Duration::from_millis(1500);

/// The same before a client leaves its cluster, which may only be slow, but at most half of the time-out.
const LEAVING_TIME: Duration = Duration::from_secs(5);

type Answers = BTreeMap<Address, Status>;

/// The cluster of a client, shared by all its connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Home {
    shared: Arc<Shared>,
    is_learnt: bool,
}

#[derive(Debug, Default)]
struct Shared {
    /// The configured endpoints, without repetitions.
    endpoints: Vec<Address>,
    tls: Option<Arc<ClientTls>>,
    /// The time-out of requests.
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    cluster: Option<ClusterId>,
    /// The status of the last node that was refused, while there is no cluster.
    refused: Option<Status>,
}

impl Home {
    pub(crate) fn new(given: &[Address], tls: Option<Arc<ClientTls>>, timeout: Duration) -> Home {
        let mut endpoints = Vec::new();
        for address in given {
            if !endpoints.contains(address) {
                endpoints.push(address.clone());
            }
        }
        let shared = Shared {
            endpoints,
            tls,
            timeout,
            state: Mutex::default(),
        };
        Home {
            shared: Arc::new(shared),
            is_learnt: false,
        }
    }

    /// The same cluster, for the connections to addresses that the user has not named.
    pub(crate) fn of_learnt_addresses(&self) -> Home {
        Home {
            shared: Arc::clone(&self.shared),
            is_learnt: true,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cluster; `None`: the client has not reached one yet.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.state().cluster
    }

    /// The node whose refusal has left the client without a cluster.
    pub(crate) fn refused(&self) -> Option<Status> {
        self.state().refused.clone()
    }

    pub(crate) fn move_to(&self, cluster: ClusterId) {
        *self.state() = State {
            cluster: Some(cluster),
            refused: None,
        };
    }

    /// The cluster that a new connection must reach; `None`: any.
    pub(crate) fn expected(&self) -> Option<ClusterId> {
        self.cluster().filter(|_| self.is_learnt)
    }

    /// Returns whether a new connection needs [`Home::admit`].
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.shared.endpoints.len() > 1 && self.expected().is_none()
    }

    /// Follows a single endpoint to the cluster that a new connection has reached; `None`: its node has none yet.
    pub(crate) fn note(&self, cluster: Option<ClusterId>) {
        if let Some(cluster) = cluster.filter(|_| !self.is_learnt && !self.is_in_doubt()) {
            self.move_to(cluster);
        }
    }

    /// Returns the connection if it may be used. A node without a cluster may, because it refuses calls by itself.
    pub(crate) async fn admit(&self, mut connection: Connection) -> Result<Connection, ConnectionError> {
        if connection
            .cluster()
            .is_none_or(|cluster| Some(cluster) == self.cluster())
        {
            return Ok(connection);
        }
        let address = connection.address().clone();
        // Only an empty or a fenced node has named this address.
        if self.is_learnt {
            let source = std::io::Error::other("none of the endpoints serves a cluster");
            return Err(ConnectionError::Connect { address, source });
        }
        let status = status_of(&mut connection).await?;
        let Some(cluster) = survey::cluster_of(&status) else {
            return Ok(connection);
        };
        let mut answers = Answers::from([(address.clone(), status)]);
        let limit = match self.cluster() {
            None => SURVEY_TIME.min(self.shared.timeout / 4),
            Some(_) => LEAVING_TIME.min(self.shared.timeout / 2),
        };
        self.complete(&mut answers, limit).await;
        let Some(doubt) = survey::doubt(&self.findings(&answers)) else {
            self.move_to(cluster);
            return Ok(connection);
        };
        let mut state = self.state();
        match state.cluster {
            None => state.refused = answers.remove(&address),
            Some(_) => {
                tracing::warn!(endpoint = %address, "an endpoint is not used, because it belongs to another cluster")
            }
        }
        let failure = Failure::new(ErrorCode::BadRequest, doubt.to_string());
        Err(ConnectionError::refused(address, failure))
    }

    /// Returns the clusters that the endpoints name within `limit`.
    pub(crate) async fn clusters(&self, limit: Duration) -> Clusters {
        let mut answers = Answers::new();
        self.complete(&mut answers, limit).await;
        survey::clusters(&self.findings(&answers))
    }

    /// Asks the endpoints that have not answered, for as long as their answers matter. It sends no credentials: the
    /// status needs none, and another cluster must not get them.
    async fn complete(&self, answers: &mut Answers, limit: Duration) {
        let is_complete = |answers: &Answers| survey::is_complete(&self.findings(answers), self.cluster());
        if is_complete(answers) {
            return;
        }
        let (mut asking, deadline) = (JoinSet::new(), Instant::now() + limit);
        for endpoint in &self.shared.endpoints {
            if !answers.contains_key(endpoint) {
                asking.spawn(ask(endpoint.clone(), self.shared.tls.clone(), limit));
            }
        }
        while !is_complete(answers)
            && let Ok(Some(answer)) = timeout_at(deadline, asking.join_next()).await
        {
            answers.extend(answer.ok().flatten());
        }
    }

    fn findings<'a>(&'a self, answers: &'a Answers) -> Vec<Finding<'a>> {
        let finding = |endpoint| Finding {
            endpoint,
            spellings: names::spellings(endpoint),
            status: answers.get(endpoint),
        };
        self.shared.endpoints.iter().map(finding).collect()
    }
}

async fn ask(endpoint: Address, tls: Option<Arc<ClientTls>>, limit: Duration) -> Option<(Address, Status)> {
    let mut connection = Connection::open(endpoint.clone(), tls.as_deref(), limit)
        .await
        .ok()?;
    Some((endpoint, status_of(&mut connection).await.ok()?))
}

async fn status_of(connection: &mut Connection) -> Result<Status, ConnectionError> {
    let cause = match connection
        .exchange(&Request::Status)
        .await?
        .map(|response| response.outcome)
    {
        Ok(Ok(Answer::Status(status))) => return Ok(*status),
        Ok(Ok(_)) => "it has sent no status".to_owned(),
        Ok(Err(failure)) | Err(failure) => failure.message,
    };
    Err(ConnectionError::Connect {
        address: connection.address().clone(),
        source: std::io::Error::other(cause),
    })
}
