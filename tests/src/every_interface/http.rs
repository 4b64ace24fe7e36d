//! Interface through the HTTP API v1.

use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use raftkv_protocol::{Condition, ErrorCode, KeySpan, Order, Previous, Revision, Shape};
use serde_json::{Value, json};
use ureq::Agent;
use ureq::http::{HeaderMap, Request};

use super::ask::{Ask, LeaseName, Life, Listing, Transaction, set_as_transaction};
use super::interfaces::{Cursors, Interface, Leases};
use super::json as body;
use super::observed::{Observed, Row};

/// Client of one server's HTTP API.
#[derive(Debug)]
pub struct HttpInterface {
    agent: Agent,
    base: String,
    leases: Leases,
    cursors: Cursors<String>,
}

/// Unparsed answer.
#[derive(Debug)]
struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    fn json(&self) -> Value {
        let text = || String::from_utf8_lossy(&self.body);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", text()))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("text"))
    }

    fn number(&self, name: &str) -> u64 {
        let number = self.header(name).and_then(|text| text.parse().ok());
        number.unwrap_or_else(|| panic!("no numeric header {name} in {:?}", self.headers))
    }

    /// Returns the body, or the code of an error.
    fn good(&self) -> Result<Value, ErrorCode> {
        match self.status {
            200 => Ok(self.json()),
            _ => Err(self.code()),
        }
    }

    fn code(&self) -> ErrorCode {
        let body = self.json();
        let name = body["code"].as_str().expect("an error has a code");
        let code = ErrorCode::ALL.into_iter().find(|code| code.name() == name);
        match code.unwrap_or_else(|| panic!("unknown error code {name}")) {
            code @ (ErrorCode::NoLeader | ErrorCode::Overloaded | ErrorCode::OutcomeUnknown) => {
                panic!("{code}: {body}")
            }
            code => code,
        }
    }
}

fn escaped(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

fn of_key(key: &[u8]) -> String {
    format!("/v1/kv/{}", escaped(key))
}

/// Returns the parameters for a range.
fn of_span(span: &KeySpan) -> Vec<String> {
    let to = span.to.as_ref().map(|to| format!("to={}", escaped(to)));
    let from = format!("from={}", escaped(&span.from));
    [Some(from), to].into_iter().flatten().collect()
}

fn with_query(path: &str, parameters: &[String]) -> String {
    match parameters {
        [] => path.to_owned(),
        _ => format!("{path}?{}", parameters.join("&")),
    }
}

impl HttpInterface {
    /// Returns a client of the server at this HTTP port of 127.0.0.1.
    #[must_use]
    pub fn new(http_port: u16, timeout: Duration) -> HttpInterface {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .timeout_global(Some(timeout))
            .build();
        HttpInterface {
            agent: config.new_agent(),
            base: format!("http://127.0.0.1:{http_port}"),
            leases: Leases::default(),
            cursors: Cursors::default(),
        }
    }

    fn send(&self, method: &str, path: &str, fields: &[(&str, String)], body: Option<&[u8]>) -> Answer {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base));
        let request = fields
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, value));
        let response = match body {
            Some(body) => self.agent.run(request.body(body).expect("a request")),
            None => self.agent.run(request.body(()).expect("a request")),
        };
        let mut response = response.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
        Answer {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            body: response
                .body_mut()
                .with_config()
                .limit(64 << 20)
                .read_to_vec()
                .expect("a body"),
        }
    }

    fn post(&self, path: &str, body: &Value) -> Answer {
        let json = [("content-type", "application/json".to_owned())];
        self.send("POST", path, &json, Some(body.to_string().as_bytes()))
    }

    fn transact(&self, transaction: &Transaction) -> Result<Observed, ErrorCode> {
        let answer = self.post("/v1/txn", &body::transaction(transaction, &self.leases));
        let observed = answer.good()?;
        let branch = body::branch(&observed, &self.leases);
        Ok(Observed::Transacted(
            body::revision(&observed, "revision"),
            branch,
        ))
    }

    fn set(
        &self,
        (key, value): (&Bytes, &Bytes),
        condition: Condition,
        life: Life,
    ) -> Result<Observed, ErrorCode> {
        let parameter = match life {
            Life::Unlimited => None,
            Life::Ttl(ttl_ms) => Some(format!("ttl={ttl_ms}ms")),
            Life::Lease(name) => Some(format!("lease={}", self.leases.id(name))),
            Life::Kept => {
                return Ok(self
                    .transact(&set_as_transaction(key, value, condition, life))?
                    .into_set());
            }
        };
        let parameters: Vec<String> = parameter.into_iter().collect();
        let path = with_query(&of_key(key), &parameters);
        let answer = self.send("PUT", &path, &condition_field(condition), Some(value));
        match changed(&answer)? {
            Ok(observed) => Ok(Observed::Set(body::revision(&observed, "revision"))),
            Err(current) => Ok(Observed::ConditionFailed(current)),
        }
    }

    fn get(&self, key: &Bytes, at: Option<Revision>) -> Result<Observed, ErrorCode> {
        let parameters: Vec<String> = at.iter().map(|at| format!("revision={at}")).collect();
        let answer = self.send("GET", &with_query(&of_key(key), &parameters), &[], None);
        if answer.status != 200 {
            return match answer.code() {
                ErrorCode::KeyNotFound => Ok(Observed::Found(None)),
                code => Err(code),
            };
        }
        let lease = answer.header("raftkv-lease");
        let row = Row {
            key: key.clone(),
            value: answer.body.clone().into(),
            created: Revision(answer.number("raftkv-create-revision")),
            changed: Revision(answer.number("raftkv-mod-revision")),
            version: answer.number("raftkv-version"),
            lease: lease.map(|id| self.leases.name(id.parse().expect("the id of a lease"))),
        };
        // The revision follows the epoch of the history.
        let tag = answer.header("etag").unwrap_or_default();
        assert!(tag.ends_with(&format!(".{}\"", row.changed)), "{tag}");
        Ok(Observed::Found(Some(row)))
    }

    fn page(
        &mut self,
        place: usize,
        listing: &Listing,
        cursor: Option<String>,
    ) -> Result<Observed, ErrorCode> {
        let mut parameters = of_span(&listing.span);
        parameters.extend(listing.at.map(|at| format!("revision={at}")));
        parameters.extend(listing.limit.map(|limit| format!("limit={limit}")));
        parameters.extend(cursor.map(|cursor| format!("cursor={cursor}")));
        if listing.order == Order::Descending {
            parameters.push("reverse".into());
        }
        match listing.shape {
            Shape::Records => {}
            Shape::KeysOnly => parameters.push("keys_only".into()),
            Shape::CountOnly => parameters.push("count_only".into()),
        }
        let answer = self.send("GET", &with_query("/v1/kv", &parameters), &[], None);
        let observed = answer.good()?;
        let cursor = observed["cursor"].as_str().map(str::to_owned);
        self.cursors.note(place, cursor.clone());
        Ok(Observed::Page {
            at: body::revision(&observed, "revision"),
            rows: body::rows(&observed["kvs"], &self.leases),
            count: body::number(&observed, "count"),
            goes_on: cursor.is_some(),
        })
    }

    fn lease_path(&self, name: LeaseName) -> String {
        format!("/v1/leases/{}", self.leases.id(name))
    }

    fn all_leases(&self) -> Result<Observed, ErrorCode> {
        let (mut observed, mut path) = (Vec::new(), "/v1/leases".to_owned());
        loop {
            let page = self.send("GET", &path, &[], None).good()?;
            let leases = page["leases"].as_array().expect("a list");
            observed.extend(leases.iter().map(|object| body::lease(object, &self.leases)));
            match page["cursor"].as_str() {
                Some(cursor) => path = format!("/v1/leases?cursor={cursor}"),
                None => return Ok(Observed::listed(observed, &self.leases)),
            }
        }
    }

    fn tell(&mut self, ask: &Ask) -> Result<Observed, ErrorCode> {
        Ok(match ask {
            Ask::Set {
                key,
                value,
                condition,
                life,
            } => self.set((key, value), *condition, *life)?,
            Ask::Get { key, at } => self.get(key, *at)?,
            Ask::Delete { key, condition } => {
                let answer = self.send("DELETE", &of_key(key), &condition_field(*condition), None);
                match changed(&answer)? {
                    Ok(observed) => {
                        let existed = observed["deleted"].as_bool().expect("true or false");
                        Observed::Deleted(existed, body::revision(&observed, "revision"))
                    }
                    Err(current) => Observed::ConditionFailed(current),
                }
            }
            Ask::DeleteRange { span, previous } => {
                let mut parameters = of_span(span);
                parameters.push("all".into());
                if *previous == Previous::Wanted {
                    parameters.push("previous".into());
                }
                let observed = self
                    .send("DELETE", &with_query("/v1/kv", &parameters), &[], None)
                    .good()?;
                let previous = body::rows(&observed["previous"], &self.leases);
                Observed::DeletedRange(
                    body::number(&observed, "deleted"),
                    body::revision(&observed, "revision"),
                    previous,
                )
            }
            Ask::Increment { key, by } => {
                let asked = body::with_bytes("key", key, json!({"by": by}));
                let observed = self.post("/v1/increment", &asked).good()?;
                Observed::Sum(observed["value"].as_i64().expect("a number"))
            }
            Ask::Transact(transaction) => self.transact(transaction)?,
            Ask::List(listing) => {
                let place = self.cursors.begin(listing);
                self.page(place, listing, None)?
            }
            Ask::GoOn(place) => match self.cursors.at(*place) {
                Some((listing, cursor)) => self.page(*place, &listing, Some(cursor))?,
                None => Observed::NoPage,
            },
            Ask::Grant(ttl_ms) => {
                let asked = json!({"ttl_seconds": *ttl_ms as f64 / 1000.0});
                let observed = self.post("/v1/leases", &asked).good()?;
                let id = observed["id"].as_str().expect("an id").parse();
                self.leases.note(id.expect("the id of a lease"));
                Observed::Granted(body::seconds_ms(&observed, "ttl_seconds"))
            }
            Ask::Renew(name) => {
                let answer = self.send(
                    "POST",
                    &format!("{}/renew", self.lease_path(*name)),
                    &[],
                    Some(b""),
                );
                let observed = found(answer.good())?;
                Observed::Renewed(observed.map(|observed| body::seconds_ms(&observed, "ttl_seconds")))
            }
            Ask::Revoke(name) => {
                let observed = self.send("DELETE", &self.lease_path(*name), &[], None).good()?;
                Observed::Revoked(body::number(&observed, "deleted"))
            }
            Ask::Lease(name) => {
                let observed = found(self.send("GET", &self.lease_path(*name), &[], None).good())?;
                Observed::Lease(observed.map(|observed| body::lease(&observed, &self.leases)))
            }
            Ask::Leases => self.all_leases()?,
        })
    }
}

impl Interface for HttpInterface {
    fn name(&self) -> &'static str {
        "HTTP"
    }

    fn ask(&mut self, ask: &Ask) -> Observed {
        self.tell(ask).unwrap_or_else(Observed::Refused)
    }
}

fn condition_field(condition: Condition) -> Vec<(&'static str, String)> {
    match condition {
        Condition::Always => Vec::new(),
        Condition::Absent => vec![("if-none-match", "*".to_owned())],
        Condition::ModRevision(revision) => vec![("if-match", format!("\"{revision}\""))],
    }
}

/// Returns the result of a conditional write. The inner error is the revision of the key if the condition
/// failed.
fn changed(answer: &Answer) -> Result<Result<Value, Option<Revision>>, ErrorCode> {
    match answer.good() {
        Ok(observed) => Ok(Ok(observed)),
        Err(ErrorCode::RevisionMismatch) => {
            let current = body::revision(&answer.json(), "revision");
            Ok(Err((current.0 != 0).then_some(current)))
        }
        Err(code) => Err(code),
    }
}

/// Converts a missing lease to `None`: it is an error in this API, but an answer in the other interfaces.
fn found(observed: Result<Value, ErrorCode>) -> Result<Option<Value>, ErrorCode> {
    match observed {
        Ok(observed) => Ok(Some(observed)),
        Err(ErrorCode::LeaseNotFound) => Ok(None),
        Err(code) => Err(code),
    }
}
