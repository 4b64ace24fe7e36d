//! `Put`.

use raftkv_etcd::messages::{PutRequest, PutResponse, RequestOp};
use raftkv_protocol::{Answer, Command, Condition, OpResult, Txn};

use super::session::Session;
use super::txn::{check, execute, put_op, write_one};
use super::{Result, errors, records};

pub(super) async fn put(session: &Session, request: PutRequest) -> Result<PutResponse> {
    check::put(&request)?;
    check::size(&request, &session.service.settings.flags)?;
    if request.ignore_value || request.ignore_lease {
        return Box::pin(update(session, request)).await;
    }
    if request.lease != 0 || request.prev_kv {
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

async fn put_with_options(session: &Session, request: PutRequest) -> Result<PutResponse> {
    let txn = Txn {
        then: vec![put_op(&request)],
        ..Txn::default()
    };
    let (header, mut result) = execute(session, txn).await?;
    let Some(OpResult::Put { previous }) = result.results.pop() else {
        return Err(errors::defect());
    };
    let prev_kv = previous.map(records::key_value);
    Ok(PutResponse { header, prev_kv })
}
