//! `Txn`: [`check`] validates it, [`mod@encode`] translates it, and this file runs it and translates the results.

pub(super) mod check;
mod duplicates;
mod encode;

use std::collections::BTreeSet;

use raftkv_etcd::messages::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use raftkv_protocol::{Answer, Branch, Command, OpResult, Txn, TxnResult};
use tokio::time::Instant;

use super::range::range_within;
use super::select::Selection;
use super::session::Session;
use super::{Result, errors, records};
pub(super) use encode::put_op;

/// The content of a [`RequestOp`].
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
    if request.compare.is_empty() && request.success.iter().all(|op| op.request_range.is_some()) {
        return Box::pin(read_together(session, request.success)).await;
    }
    let version = session.service.node.state().cluster_version();
    let encoded = encode::encode(&request, &mut BTreeSet::new(), version)?;
    let txn = Txn::decode(&encoded).expect("it was just encoded");
    // The past does not change, so it is read beside the transaction. It is read first, because a failed call
    // must not have written anything.
    let (mut past, mut held) = (Vec::new(), session.service.settings.memory.response());
    for read in past_reads(&request) {
        match Box::pin(range_within(session, read.clone(), &mut held)).await {
            Err(status) if !txn.only_reads() => return Err(status),
            outcome => past.push((read, outcome)),
        }
    }
    let (header, result) = execute(session, txn).await?;
    let after = result.revision.0.cast_signed();
    let mut responses = Responses {
        revision: after - i64::from(changes(&result.results)),
        after,
        past,
    };
    Ok(TxnResponse {
        header,
        ..responses.of_txn(&request, result.branch, result.results)?
    })
}

/// Runs a transaction of the store.
pub(super) async fn execute(session: &Session, txn: Txn<'_>) -> Result<(Option<ResponseHeader>, TxnResult)> {
    match session.write(&Command::Txn(txn)).await? {
        (header, Answer::Txn(result)) => Ok((records::header_at(&header, result.revision), result)),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// Reads ranges at one revision, without a log entry and without the limits of a transaction.
async fn read_together(session: &Session, ops: Vec<RequestOp>) -> Result<TxnResponse> {
    let reads: Vec<RangeRequest> = ops.into_iter().filter_map(|op| op.request_range).collect();
    // Clients never repeat a transaction.
    let deadline = Instant::now() + session.service.settings.request_timeout;
    while Instant::now() < deadline {
        if let Some(response) = read_latest(session, &reads).await? {
            return Ok(response);
        }
    }
    Err(errors::TIMED_OUT)
}

/// One attempt of [`read_together`]; `None`: a compaction has overtaken it.
async fn read_latest(session: &Session, reads: &[RangeRequest]) -> Result<Option<TxnResponse>> {
    let header = match !reads.is_empty() && reads.iter().all(|read| read.serializable) {
        true => session.service.status().await?.0,
        false => session.service.catch_up().await?,
    };
    let now = header.revision.0.cast_signed();
    let (mut responses, mut held) = (Vec::new(), session.service.settings.memory.response());
    for read in reads {
        let is_latest = read.revision <= 0;
        let revision = if is_latest { now } else { read.revision };
        // The node has already caught up.
        let read = RangeRequest {
            revision,
            serializable: true,
            ..read.clone()
        };
        let response = match range_within(session, read, &mut held).await {
            Err(status) if is_latest && status == errors::COMPACTED => return Ok(None),
            outcome => outcome?,
        };
        responses.push(ResponseOp {
            response_range: Some(RangeResponse {
                header: op_header(now),
                ..response
            }),
            ..ResponseOp::default()
        });
    }
    Ok(Some(TxnResponse {
        header: records::header(&header),
        succeeded: true,
        responses,
    }))
}

fn past_reads(txn: &TxnRequest) -> Vec<&RangeRequest> {
    let reads = |op| match Operation::of(op) {
        Ok(Operation::Range(range)) if range.revision > 0 => vec![range],
        Ok(Operation::Txn(nested)) => past_reads(nested),
        _ => Vec::new(),
    };
    txn.success.iter().chain(&txn.failure).flat_map(reads).collect()
}

fn changes(results: &[OpResult]) -> bool {
    results.iter().any(|result| match result {
        OpResult::Put { .. } | OpResult::Incremented { .. } => true,
        OpResult::Deleted { count, .. } => *count > 0,
        OpResult::Got { .. } => false,
        OpResult::Txn { results, .. } => changes(results),
    })
}

fn op_header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

/// Translates the results of the operations, in order.
struct Responses<'r> {
    /// Revision that the next operation sees. It becomes `after` with the first change.
    revision: i64,
    after: i64,
    past: Vec<(&'r RangeRequest, Result<RangeResponse>)>,
}

impl Responses<'_> {
    fn of_txn(&mut self, txn: &TxnRequest, branch: Branch, results: Vec<OpResult>) -> Result<TxnResponse> {
        let succeeded = branch == Branch::Then;
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let mut results = results.into_iter();
        let responses = ops
            .iter()
            .map(|op| self.of_op(op, &mut results))
            .collect::<Result<_>>()?;
        Ok(TxnResponse {
            header: op_header(self.revision),
            succeeded,
            responses,
        })
    }

    fn of_op(&mut self, op: &RequestOp, results: &mut impl Iterator<Item = OpResult>) -> Result<ResponseOp> {
        let mut response = ResponseOp::default();
        if let Some(at) = self
            .past
            .iter()
            .position(|(read, _)| Some(*read) == op.request_range.as_ref())
        {
            response.response_range = Some(RangeResponse {
                header: op_header(self.revision),
                ..self.past.swap_remove(at).1?
            });
            return Ok(response);
        }
        match (Operation::of(op)?, results.next()) {
            (Operation::Range(range), Some(OpResult::Got { kvs, count })) => {
                let mut selection = Selection::new(range)?;
                selection.add(kvs);
                response.response_range = Some(RangeResponse {
                    header: op_header(self.revision),
                    ..selection.finish(count)
                });
            }
            (Operation::Put(_), Some(OpResult::Put { previous })) => {
                self.revision = self.after;
                response.response_put = Some(PutResponse {
                    header: op_header(self.revision),
                    prev_kv: previous.map(records::key_value),
                });
            }
            (Operation::Delete(_), Some(OpResult::Deleted { count, previous })) => {
                if count > 0 {
                    self.revision = self.after;
                }
                response.response_delete_range = Some(DeleteRangeResponse {
                    header: op_header(self.revision),
                    deleted: count.cast_signed(),
                    prev_kvs: previous.into_iter().map(records::key_value).collect(),
                });
            }
            (Operation::Txn(nested), Some(OpResult::Txn { branch, results })) => {
                response.response_txn = Some(self.of_txn(nested, branch, results)?);
            }
            _ => return Err(errors::defect()),
        }
        Ok(response)
    }
}
