//! etcd over its v3 gRPC API.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use raftkv_client::Revision;
use raftkv_etcd::messages::{
    Compare, CompareTarget, Empty, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, StatusResponse, TxnRequest, TxnResponse,
};
use raftkv_etcd::{Channel, Code, Message, Status};

use super::socket::connect;
use super::{Answered, Asked, Found, Session, Swapped, Target};
use crate::settings::{ReadConsistency, Route};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

const NO_LEADER: Status = Status::fixed(
    Code::Unavailable,
    "none of the endpoints is the leader: give all endpoints of the cluster, or wait for an election",
);

/// Cluster with its client addresses.
pub(crate) struct Etcd {
    endpoints: Vec<String>,
    next: Cell<usize>,
    route: Route,
    consistency: ReadConsistency,
}

impl Etcd {
    pub(crate) fn new(endpoints: &[String], route: Route, consistency: ReadConsistency) -> Etcd {
        Etcd {
            endpoints: endpoints.to_vec(),
            next: Cell::new(0),
            route,
            consistency,
        }
    }

    /// Returns the endpoint of the leader. A node knows the leader's id but not its address, so each endpoint
    /// is asked whether it is the leader.
    async fn leader(&self) -> Result<&str, Status> {
        let mut last = NO_LEADER;
        for endpoint in &self.endpoints {
            match status(endpoint).await {
                Ok(status) if leads(&status) => return Ok(endpoint),
                Ok(_) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn address(&self) -> Result<&str, Status> {
        match self.route {
            Route::Leader => self.leader().await,
            Route::Endpoints => {
                let turn = self.next.replace(self.next.get() + 1) % self.endpoints.len();
                Ok(&self.endpoints[turn])
            }
        }
    }
}

async fn status(endpoint: &str) -> Result<StatusResponse, Status> {
    channel(endpoint).await?.call(STATUS, &Empty {}).await
}

async fn channel(address: &str) -> Result<Channel, Status> {
    let unavailable = |error| Status::new(Code::Unavailable, format!("{address}: {error}"));
    let stream = connect(address).await.map_err(unavailable)?;
    Channel::new(stream, format!("http://{address}")).await
}

/// Reports whether the node that answered is the leader.
fn leads(status: &StatusResponse) -> bool {
    status
        .header
        .as_ref()
        .is_some_and(|header| header.member_id == status.leader)
}

impl Target for Etcd {
    type Session = EtcdSession;

    async fn version(&self) -> Result<String, Status> {
        let mut last = NO_LEADER;
        for endpoint in &self.endpoints {
            match status(endpoint).await {
                Ok(status) => return Ok(status.version),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn connect(&self) -> Result<EtcdSession, Status> {
        Ok(EtcdSession {
            channel: Rc::new(channel(self.address().await?).await?),
            consistency: self.consistency,
            calls: FuturesUnordered::new(),
            answers: VecDeque::new(),
        })
    }
}

/// HTTP/2 connection with one stream per request.
pub(crate) struct EtcdSession {
    channel: Rc<Channel>,
    consistency: ReadConsistency,
    calls: FuturesUnordered<Pin<Box<dyn Future<Output = Ended>>>>,
    answers: VecDeque<Ended>,
}

type Ended = Result<(usize, Answered), Status>;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Read,
    Write,
}

impl EtcdSession {
    /// Queues a call. `answered` interprets its response.
    fn begin<R: Message>(
        &mut self,
        slot: usize,
        path: &'static str,
        request: impl Message,
        answered: fn(R) -> Answered,
    ) {
        let channel = Rc::clone(&self.channel);
        let kind = if path == RANGE { Kind::Read } else { Kind::Write };
        self.calls.push(Box::pin(async move {
            match channel.call(path, &request).await {
                Ok(response) => Ok((slot, answered(response))),
                Err(status) if channel.is_open().await => Ok((slot, refused(kind, status.code))),
                Err(status) => Err(status),
            }
        }));
    }
}

impl Session for EtcdSession {
    type Error = Status;

    fn enqueue(&mut self, slot: usize, _: Duration, asked: Asked<'_>) -> Result<(), &'static str> {
        match asked {
            Asked::Get { key } => self.begin(slot, RANGE, range(key, self.consistency), found),
            Asked::Scan { .. } => return Err("scans_not_supported"),
            Asked::Put { key, value } => {
                self.begin(slot, PUT, put(key, value), |put: PutResponse| written(put.header))
            }
            Asked::Swap(write) => self.begin(slot, TXN, swap(&[write]), swapped),
            Asked::SwapBoth(writes) => self.begin(slot, TXN, swap(&writes), swapped),
            Asked::Grant { .. } | Asked::Attach { .. } | Asked::Revoke { .. } => {
                return Err("leases_not_supported");
            }
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), Status> {
        // A request is sent when its call is first polled, in `drive`.
        Ok(())
    }

    async fn drive(&mut self) -> Result<(), Status> {
        match self.calls.next().await {
            Some(ended) => self.answers.push_back(ended),
            None => std::future::pending().await,
        }
        while let Some(Some(ended)) = self.calls.next().now_or_never() {
            self.answers.push_back(ended);
        }
        Ok(())
    }

    fn next_answer(&mut self) -> Result<Option<(usize, Answered)>, Status> {
        self.answers.pop_front().transpose()
    }
}

fn range(key: &[u8], consistency: ReadConsistency) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(key),
        serializable: match consistency {
            ReadConsistency::Linearizable => false,
            ReadConsistency::Stale => true,
        },
        ..RangeRequest::default()
    }
}

fn put(key: &[u8], value: &[u8]) -> PutRequest {
    PutRequest {
        key: Bytes::copy_from_slice(key),
        value: Bytes::copy_from_slice(value),
        ..PutRequest::default()
    }
}

/// Returns a transaction that writes if the revisions of all keys are unchanged. A key
/// that did not exist has revision 0.
fn swap(writes: &[Swapped<'_>]) -> TxnRequest {
    let compare = |write: &Swapped<'_>| Compare {
        target: CompareTarget::Mod as i32,
        key: Bytes::copy_from_slice(write.key),
        mod_revision: write.revision().0.cast_signed(),
        ..Compare::default()
    };
    let operation = |write: &Swapped<'_>| RequestOp {
        request_put: Some(put(write.key, write.value)),
        ..RequestOp::default()
    };
    TxnRequest {
        compare: writes.iter().map(compare).collect(),
        success: writes.iter().map(operation).collect(),
        failure: Vec::new(),
    }
}

fn found(response: RangeResponse) -> Answered {
    Answered::Read(response.kvs.into_iter().next().map(|kv| Found {
        value: kv.value,
        revision: Some(Revision(kv.mod_revision.cast_unsigned())),
    }))
}

fn written(header: Option<ResponseHeader>) -> Answered {
    Answered::Written(header.map(|header| Revision(header.revision.cast_unsigned())))
}

fn swapped(response: TxnResponse) -> Answered {
    match response.succeeded {
        true => written(response.header),
        false => Answered::Conflict,
    }
}

/// Classifies a gRPC error. Reads change nothing, and neither do requests that are
/// rejected as invalid or too large.
fn refused(kind: Kind, code: Code) -> Answered {
    let name = match code {
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::ResourceExhausted => "resource_exhausted",
        Code::Unavailable => "unavailable",
        _ => "other_grpc_status",
    };
    match (kind, code) {
        (Kind::Read, _) | (_, Code::InvalidArgument | Code::ResourceExhausted) => Answered::Refused(name),
        _ => Answered::Unknown(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_never_began_is_a_refused_write() {
        assert_eq!(
            refused(Kind::Read, Code::Unavailable),
            Answered::Refused("unavailable")
        );
        assert_eq!(
            refused(Kind::Write, Code::Unavailable),
            Answered::Unknown("unavailable")
        );
        assert_eq!(
            refused(Kind::Write, Code::ResourceExhausted),
            Answered::Refused("resource_exhausted")
        );
    }
}
