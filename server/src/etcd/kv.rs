//! `Put`.

use raftkv_etcd::messages::{PutRequest, PutResponse, RangeRequest, RequestOp};
use raftkv_protocol::{
    Answer, ClusterVersion, Command, Compare, Condition, Keys, Op, OpResult, Relation, Revision, Test, Txn,
};
use tokio::time::Instant;

use super::range::range;
use super::session::Session;
use super::txn::{check, execute, put_op, write_one};
use super::{Result, errors, records};

pub(super) async fn put(session: &Session, request: PutRequest) -> Result<PutResponse> {
    check::put(&request)?;
    check::size(&request, &session.service.settings.flags)?;
    let keeps = request.ignore_value || request.ignore_lease;
    if keeps && session.service.node.state().cluster_version() >= ClusterVersion::V2 {
        return Box::pin(update(session, request)).await;
    }
    if request.lease != 0 || request.prev_kv || keeps {
        return Box::pin(put_with_options(session, request)).await;
    }
    let put = Command::Put {
        key: &request.key,
        value: &request.value,
        condition: Condition::Always,
        ttl_ms: None,
    };
    match session.write(&put).await? {
        (header, Answer::Put { revision }) => Ok(PutResponse {
            header: records::header_at(&header, revision),
            prev_kv: None,
        }),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

async fn update(session: &Session, request: PutRequest) -> Result<PutResponse> {
    let op = RequestOp {
        request_put: Some(request),
        ..RequestOp::default()
    };
    let (header, response) = write_one(session, op).await?;
    let response = response.response_put.ok_or_else(errors::defect)?;
    Ok(PutResponse { header, ..response })
}

async fn put_with_options(session: &Session, mut request: PutRequest) -> Result<PutResponse> {
    let deadline = Instant::now() + session.service.settings.request_timeout;
    // Cluster version 1 keeps a value by reading and writing it, again if the key changes in between.
    while Instant::now() < deadline {
        let mut test = request.ignore_lease.then_some(Test::Exists);
        if request.ignore_value {
            let read = RangeRequest {
                key: request.key.clone(),
                ..RangeRequest::default()
            };
            let reader = session.preparing(&Command::Txn(only(put_op(&request))))?;
            let current = range(&reader, read)
                .await?
                .kvs
                .pop()
                .ok_or(errors::KEY_NOT_FOUND)?;
            request.value = current.value;
            test = Some(Test::ModRevision(
                Relation::Equal,
                Revision(current.mod_revision.cast_unsigned()),
            ));
        }
        let txn = Txn {
            compare: Vec::from_iter(test.map(|test| Compare {
                keys: Keys::One(&request.key),
                test,
            })),
            then: vec![put_op(&request)],
            otherwise: Vec::new(),
        };
        let (header, mut result) = execute(session, txn).await?;
        if let Some(OpResult::Put { previous }) = result.results.pop() {
            return Ok(PutResponse {
                header,
                prev_kv: previous.map(records::key_value),
            });
        }
        if !request.ignore_value {
            return Err(errors::KEY_NOT_FOUND);
        }
    }
    Err(errors::TIMED_OUT)
}

fn only(op: Op<'_>) -> Txn<'_> {
    Txn {
        then: vec![op],
        ..Txn::default()
    }
}
