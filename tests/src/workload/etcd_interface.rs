//! Interface through the etcd API.

use std::time::Duration;

use bytes::Bytes;
use raftkv_etcd::messages::{
    Compare, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use raftkv_etcd::{Channel, Code, Status};
use raftkv_protocol::{Condition, Revision};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use super::interface::{Ended, Interface};
use crate::harness::{Cluster, Node};
use crate::linearizability::{Action, Outcome};

/// As both key and range end, it selects all keys.
pub(super) const ALL: Bytes = Bytes::from_static(b"\0");
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// The etcd API of one node, over gRPC and without retries.
#[derive(Debug)]
pub struct EtcdInterface {
    port: Port,
    timeout: Duration,
    channel: Option<Channel>,
    runtime: Runtime,
    /// Every second call takes the form of a transaction, for which the server has separate code.
    uses_txn: bool,
}

impl EtcdInterface {
    /// Returns a client of this port. It connects when necessary.
    pub(super) fn new(port: Port, timeout: Duration) -> EtcdInterface {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        EtcdInterface {
            port,
            timeout,
            channel: None,
            runtime: runtime.expect("a runtime for a client"),
            uses_txn: false,
        }
    }
}

impl Interface for EtcdInterface {
    fn execute(&mut self, key: &Bytes, action: &Action) -> Ended {
        self.uses_txn = !self.uses_txn;
        let reconnect = || {
            self.runtime
                .block_on(within(self.timeout, self.port.connect()))
                .ok()
        };
        let Some(channel) = self.channel.take().or_else(reconnect) else {
            return Ended::Failed;
        };
        let call = ask(&channel, key, action, self.uses_txn);
        match self.runtime.block_on(within(self.timeout, call)) {
            Ok(outcome) => {
                self.channel = Some(channel);
                Ended::Answered(outcome)
            }
            Err(status) => ended(&status),
        }
    }
}

/// HTTP port of 127.0.0.1, and the token for its calls.
#[derive(Clone, Debug)]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) token: Option<String>,
}

impl Port {
    /// Returns the ports of all nodes.
    pub(crate) fn all(cluster: &Cluster) -> Vec<Port> {
        let of = |node: &Node| Port {
            number: node.http_port(),
            token: cluster.token().map(str::to_owned),
        };
        cluster.nodes().iter().map(of).collect()
    }

    pub(crate) async fn connect(&self) -> Result<Channel, Status> {
        let unavailable = |error: std::io::Error| Status::new(Code::Unavailable, error.to_string());
        let stream = TcpStream::connect(("127.0.0.1", self.number))
            .await
            .map_err(unavailable)?;
        stream.set_nodelay(true).map_err(unavailable)?;
        let mut channel = Channel::new(stream, format!("http://127.0.0.1:{}", self.number)).await?;
        if let Some(token) = &self.token {
            channel
                .metadata
                .insert("token", token.parse().expect("a token is text"));
        }
        Ok(channel)
    }
}

pub(crate) async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = Status::fixed(Code::DeadlineExceeded, "no answer in time");
    tokio::time::timeout(timeout, call).await.unwrap_or(Err(late))
}

/// Converts the error of a valid call.
///
/// # Panics
/// Panics if no fault of a node or of the network explains the error.
pub(super) fn ended(status: &Status) -> Ended {
    match (status.code, &*status.message) {
        (Code::Unavailable, "etcdserver: no leader")
        | (Code::ResourceExhausted, "etcdserver: too many requests") => Ended::Failed,
        (Code::Unavailable | Code::DeadlineExceeded, _) => Ended::Unknown,
        _ => panic!("a valid call was answered {status:?}"),
    }
}

pub(crate) fn revision_in(header: Option<&ResponseHeader>) -> i64 {
    header.expect("a response has a header").revision
}

fn revision(number: i64) -> Revision {
    Revision(number.try_into().expect("a revision is not negative"))
}

async fn ask(channel: &Channel, key: &Bytes, action: &Action, uses_txn: bool) -> Result<Outcome, Status> {
    let request = operation(key, action);
    let condition = match action {
        Action::Get => None,
        Action::Put { condition, .. } | Action::Delete { condition } => compare(key, condition),
    };
    if !uses_txn && condition.is_none() {
        return Ok(
            match (
                request.request_range,
                request.request_put,
                request.request_delete_range,
            ) {
                (Some(request), ..) => of_range(channel.call(RANGE, &request).await?),
                (_, Some(request), _) => of_put(channel.call(PUT, &request).await?),
                (.., request) => of_delete(
                    channel
                        .call(DELETE_RANGE, &request.expect("one field is set"))
                        .await?,
                ),
            },
        );
    }
    let txn = TxnRequest {
        failure: condition.iter().map(|_| operation(key, &Action::Get)).collect(),
        compare: condition.into_iter().collect(),
        success: vec![request],
    };
    Ok(of_txn(channel.call(TXN, &txn).await?))
}

fn operation(key: &Bytes, action: &Action) -> RequestOp {
    let mut operation = RequestOp::default();
    let key = key.clone();
    match action.clone() {
        Action::Get => {
            operation.request_range = Some(RangeRequest {
                key,
                ..Default::default()
            })
        }
        Action::Put { value, .. } => {
            operation.request_put = Some(PutRequest {
                key,
                value,
                ..Default::default()
            })
        }
        Action::Delete { .. } => {
            operation.request_delete_range = Some(DeleteRangeRequest {
                key,
                ..Default::default()
            })
        }
    }
    operation
}

fn compare(key: &Bytes, condition: &Condition) -> Option<Compare> {
    let (target, mod_revision) = match condition {
        Condition::Always => return None,
        Condition::Absent => (CompareTarget::Create, 0),
        Condition::ModRevision(revision) => (CompareTarget::Mod, revision.0.cast_signed()),
    };
    Some(Compare {
        target: target as i32,
        key: key.clone(),
        mod_revision,
        ..Default::default()
    })
}

fn of_range(mut response: RangeResponse) -> Outcome {
    let Some(kv) = response.kvs.pop() else {
        return Outcome::NotFound;
    };
    assert!(
        kv.mod_revision <= revision_in(response.header.as_ref()),
        "{kv:?} is newer than {response:?}"
    );
    Outcome::Found {
        value: kv.value,
        mod_revision: revision(kv.mod_revision),
    }
}

fn of_put(PutResponse { header, .. }: PutResponse) -> Outcome {
    Outcome::Put {
        revision: revision(revision_in(header.as_ref())),
    }
}

fn of_delete(DeleteRangeResponse { header, deleted, .. }: DeleteRangeResponse) -> Outcome {
    Outcome::Deleted {
        existed: deleted > 0,
        revision: revision(revision_in(header.as_ref())),
    }
}

fn of_txn(mut response: TxnResponse) -> Outcome {
    let result = response.responses.pop().expect("the result of the operation");
    match (
        result.response_range,
        result.response_put,
        result.response_delete_range,
    ) {
        (Some(range), None, None) if !response.succeeded => Outcome::ConditionFailed {
            current: range.kvs.first().map(|kv| revision(kv.mod_revision)),
        },
        (Some(range), None, None) => of_range(range),
        (None, Some(put), None) if response.succeeded => of_put(put),
        (None, None, Some(delete)) if response.succeeded => of_delete(delete),
        other => panic!("{response:?} has the result {other:?}"),
    }
}
