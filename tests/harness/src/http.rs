//! Client of a node's HTTP API.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use ureq::http::header::AUTHORIZATION;
use ureq::http::{HeaderMap, HeaderValue, Request, Response};
use ureq::middleware::MiddlewareNext;
use ureq::{Agent, SendBody};

use super::LONG_PATIENCE;

/// Timeout for the status of a node. A node that exceeds it counts as silent, because a paused node never
/// answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limits of a request.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// For each step up to the header of the answer.
    step: Duration,
    /// For the whole body of the answer. It includes the time in which a test holds a stream without reading it.
    body: Duration,
}

/// Limits that only end a test that hangs.
const PATIENT: Timeouts = Timeouts {
    step: Duration::from_secs(60),
    body: LONG_PATIENCE,
};

/// Answer with any status.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// Body; `Null` if it is not JSON.
    pub body: Value,
    /// Header fields.
    pub headers: HeaderMap,
}

impl Reply {
    /// Returns the `code` of an error.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.body["code"].as_str()
    }

    /// Returns the identity of the node, from the header fields.
    #[must_use]
    pub fn node_identity(&self) -> Option<u64> {
        u64::from_str_radix(self.headers.get("raftkv-node-id")?.to_str().ok()?, 16).ok()
    }

    /// Returns the revision in the body.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.body["revision"].as_u64()
    }
}

/// Answer to `GET /status`, as far as tests use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Name of the node.
    pub id: String,
    /// Role: `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// Name of the leader, if known.
    pub leader: Option<String>,
    /// Current term.
    pub term: u64,
    /// Commit index.
    pub commit_index: u64,
    /// Applied index.
    pub applied_index: u64,
    /// Revision of the store.
    pub revision: u64,
    /// Id of the cluster, once the node belongs to one.
    pub cluster_id: Option<String>,
}

/// Returns an HTTP client that treats every status as an answer.
#[must_use]
pub fn agent() -> Agent {
    agent_with(PATIENT, None)
}

fn agent_with(timeouts: Timeouts, token: Option<&str>) -> Agent {
    let mut config = Agent::config_builder().http_status_as_error(false).proxy(None);
    if let Some(token) = token {
        let field = HeaderValue::try_from(format!("Bearer {token}")).expect("a token is text");
        config = config.middleware(
            move |mut request: Request<SendBody<'_>>, next: MiddlewareNext<'_>| {
                request.headers_mut().insert(AUTHORIZATION, field.clone());
                next.handle(request)
            },
        );
    }
    // With a limit for the whole call, ureq starts a thread for each request, to resolve its address.
    let limit = Some(timeouts.step);
    let config = config
        .timeout_connect(limit)
        .timeout_send_request(limit)
        .timeout_send_body(limit);
    config
        .timeout_recv_response(limit)
        .timeout_recv_body(Some(timeouts.body))
        .build()
        .into()
}

/// Sends a `GET`.
///
/// # Panics
/// Panics if no answer arrives.
#[must_use]
pub fn get(url: &str) -> Reply {
    agent().get(url).call().and_then(read).expect("an answer")
}

/// Sends a `POST`.
///
/// # Panics
/// Panics if no answer arrives.
pub fn post(url: &str, body: &str) -> Reply {
    agent().post(url).send(body).and_then(read).expect("an answer")
}

/// Sends a `DELETE`.
///
/// # Panics
/// Panics if no answer arrives.
pub fn delete(url: &str) -> Reply {
    agent().delete(url).call().and_then(read).expect("an answer")
}

/// Returns the value of a series in the text of `/metrics`. `series` is a name with all its labels.
#[must_use]
pub fn metric(metrics: &str, series: &str) -> Option<f64> {
    let mut lines = metrics.lines();
    lines.find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Client of one node. Clones share connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    agent: Agent,
    base: String,
}

impl HttpClient {
    /// Returns a client of `127.0.0.1:port` that waits at most `timeout` for each answer.
    #[must_use]
    pub fn new(port: u16, timeout: Duration) -> HttpClient {
        HttpClient::with_token(port, timeout, None)
    }

    /// Like [`HttpClient::new`], with a token for all requests.
    #[must_use]
    pub fn with_token(port: u16, timeout: Duration, token: Option<&str>) -> HttpClient {
        let (step, body) = (timeout, timeout);
        HttpClient::with_timeouts(port, Timeouts { step, body }, token)
    }

    /// Returns a client that waits as long as [`agent`] does.
    pub(crate) fn patient(port: u16, token: Option<&str>) -> HttpClient {
        HttpClient::with_timeouts(port, PATIENT, token)
    }

    fn with_timeouts(port: u16, timeouts: Timeouts, token: Option<&str>) -> HttpClient {
        HttpClient {
            agent: agent_with(timeouts, token),
            base: format!("http://127.0.0.1:{port}"),
        }
    }

    /// Sends `GET /get`.
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Reply, ureq::Error> {
        read(self.agent.get(self.url("/get", key.as_ref())).call()?)
    }

    /// Sends `POST /set` with a text value.
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn set(&self, key: &str, value: &str) -> Result<Reply, ureq::Error> {
        self.post("/set", json!({"key": key, "value": value}).to_string().as_bytes())
    }

    /// Sends `POST /set` on the condition that the key was last changed by `revision` (0: that it does not
    /// exist).
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn set_if(&self, key: &str, value: &str, revision: u64) -> Result<Reply, ureq::Error> {
        let body = json!({"key": key, "value": value, "if_revision": revision});
        self.post("/set", body.to_string().as_bytes())
    }

    /// Sends `DELETE /delete`.
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Reply, ureq::Error> {
        read(self.agent.delete(self.url("/delete", key.as_ref())).call()?)
    }

    /// Sends a `POST` of any bytes, declared as JSON.
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn post(&self, path: &str, body: &[u8]) -> Result<Reply, ureq::Error> {
        let request = self
            .agent
            .post(format!("{}{path}", self.base))
            .content_type("application/json");
        read(request.send(body)?)
    }

    /// Sends a `GET` of any path and query, without further encoding.
    ///
    /// # Errors
    /// Returns an error if no answer arrived.
    pub fn get_path(&self, path_and_query: &str) -> Result<Reply, ureq::Error> {
        read(self.agent.get(format!("{}{path_and_query}", self.base)).call()?)
    }

    /// Sends `GET /status`.
    ///
    /// # Errors
    /// Returns a description if the node did not report its status.
    pub fn status(&self) -> Result<Status, String> {
        let request = self.agent.get(format!("{}/status", self.base));
        let request = request.config().timeout_global(Some(STATUS_TIMEOUT)).build();
        let reply = request.call().and_then(read).map_err(|error| error.to_string())?;
        let text = |field: &str| reply.body[field].as_str().map(str::to_owned);
        let number = |field: &str| reply.body[field].as_u64();
        let status = || {
            Some(Status {
                id: text("id")?,
                role: text("role")?,
                leader: text("leader"),
                term: number("term")?,
                commit_index: number("commit_index")?,
                applied_index: number("applied_index")?,
                revision: number("revision")?,
                cluster_id: text("cluster_id"),
            })
        };
        status().ok_or_else(|| format!("/status answered {} {}", reply.status, reply.body))
    }

    fn url(&self, path: &str, key: &[u8]) -> String {
        format!(
            "{}{path}?key={}",
            self.base,
            percent_encode(key, NON_ALPHANUMERIC)
        )
    }
}

fn read(mut response: Response<ureq::Body>) -> Result<Reply, ureq::Error> {
    let text = response.body_mut().read_to_string()?;
    Ok(Reply {
        status: response.status().as_u16(),
        body: serde_json::from_str(&text).unwrap_or(Value::Null),
        headers: response.headers().clone(),
    })
}
