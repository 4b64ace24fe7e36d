//! `Txn`: [`check`] validates it. One that cannot write is served by [`mod@read`]. Any other is translated by
//! [`encode`], runs in the store, and gets its [`responses`].

pub(super) mod check;
mod duplicates;
mod encode;
mod latest;
mod omitted;
mod read;
mod responses;

use bytes::Bytes;
use raftkv_etcd::messages::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use raftkv_protocol::{Answer, Command, Request, Revision, Txn, TxnResult};

use super::session::Session;
use super::{Result, errors, records};
use encode::Encoder;
pub(super) use encode::put_op;
use responses::Responses;

/// The content of a [`RequestOp`].
#[derive(Clone, Copy)]
enum Operation<'r> {
    Range(&'r RangeRequest),
    Put(&'r PutRequest),
    Delete(&'r DeleteRangeRequest),
    Txn(&'r TxnRequest),
}

impl Operation<'_> {
    fn of(op: &RequestOp) -> Result<Operation<'_>> {
        (op.request_range.as_ref().map(Operation::Range))
            .or(op.request_put.as_ref().map(Operation::Put))
            .or(op.request_delete_range.as_ref().map(Operation::Delete))
            .or(op.request_txn.as_ref().map(Operation::Txn))
            .ok_or(errors::KEY_NOT_FOUND)
    }
}

pub(super) async fn txn(session: &Session, request: TxnRequest) -> Result<TxnResponse> {
    check::txn(&request, &session.service.settings.flags)?;
    if session.has_users() {
        check_reads(session, &request)?;
    }
    let response = match can_write(&request) {
        true => write(session, &request).await?,
        false => {
            let response = Box::pin(read::read(session, &request)).await?;
            // The read may have waited for a change of rights. After this error the call is admitted anew.
            if session.login.is_outdated() {
                return Err(errors::STOPPED);
            }
            response
        }
    };
    let ranges = response.responses.iter().filter(|op| op.response_range.is_some());
    session
        .service
        .calls
        .read_in_txn(request.compare.len() + ranges.count());
    Ok(response)
}

/// Checks that a user may read all keys of the conditions and ranges. The native rule is weaker: it lets the
/// writer of a key see everything but the value.
fn check_reads(session: &Session, txn: &TxnRequest) -> Result<()> {
    let check = |key: &[u8], range_end: &[u8]| {
        let range = raftkv_protocol::RangeRequest::new(records::span(key, range_end));
        session.admit(Request::Range(range)).map(drop)
    };
    for compare in &txn.compare {
        check(&compare.key, &compare.range_end)?;
    }
    operations(txn).try_for_each(|op| match op {
        Operation::Range(read) => check(&read.key, &read.range_end),
        Operation::Txn(nested) => check_reads(session, nested),
        Operation::Put(_) | Operation::Delete(_) => Ok(()),
    })
}

/// Runs a checked put or delete as a transaction. Returns the header of the call, and the response.
pub(super) async fn write_one(
    session: &Session,
    op: RequestOp,
) -> Result<(Option<ResponseHeader>, ResponseOp)> {
    let request = TxnRequest {
        success: vec![op],
        ..TxnRequest::default()
    };
    let mut response = write(session, &request).await?;
    let only = response.responses.pop().ok_or_else(errors::defect)?;
    Ok((response.header, only))
}

async fn write(session: &Session, request: &TxnRequest) -> Result<TxnResponse> {
    let mut responses = Responses::new(session);
    let compacted = responses.read_past(request).await?;
    // A repetition after a compaction must be the same command, so under a key only the store judges the reads.
    let compacted = if session.key.is_some() { 0 } else { compacted };
    let encoder = Encoder::compacted_up_to(compacted);
    let parts = encoder.parts(request)?;
    let txn = encoder.translate(request, &parts)?;
    let (header, result) = run(session, &Command::EtcdTxn(txn)).await?;
    Ok(TxnResponse {
        header,
        ..responses.of(request, result).await?
    })
}

/// Translates a write that etcd has checked into the transaction of a `Command::EtcdTxn`.
pub(crate) fn encode_write(op: RequestOp) -> Option<Bytes> {
    let request = TxnRequest {
        success: vec![op],
        ..TxnRequest::default()
    };
    Encoder::default().txn(&request).ok()
}

/// Runs a native transaction.
pub(super) async fn execute(session: &Session, txn: Txn<'_>) -> Result<(Option<ResponseHeader>, TxnResult)> {
    run(session, &Command::Txn(txn)).await
}

async fn run(session: &Session, command: &Command<'_>) -> Result<(Option<ResponseHeader>, TxnResult)> {
    match session.write(command).await? {
        (header, Answer::Txn(result)) => Ok((records::header_at(&header, result.revision), result)),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// The operations of both branches of a checked transaction.
fn operations(txn: &TxnRequest) -> impl Iterator<Item = Operation<'_>> {
    txn.success.iter().chain(&txn.failure).flat_map(Operation::of)
}

fn can_write(txn: &TxnRequest) -> bool {
    operations(txn).any(|op| match op {
        Operation::Range(_) => false,
        Operation::Put(_) | Operation::Delete(_) => true,
        Operation::Txn(nested) => can_write(nested),
    })
}

/// The reads of all branches, including nested ones.
fn reads_of(txn: &TxnRequest) -> Vec<&RangeRequest> {
    let mut reads = Vec::new();
    for op in operations(txn) {
        match op {
            Operation::Range(read) => reads.push(read),
            Operation::Txn(nested) => reads.extend(reads_of(nested)),
            Operation::Put(_) | Operation::Delete(_) => {}
        }
    }
    reads
}

fn op_header(revision: Revision) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision: revision.0.cast_signed(),
        ..ResponseHeader::default()
    })
}
