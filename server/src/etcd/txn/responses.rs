//! Translation of the store's results into the responses of a transaction.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_etcd::messages::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeRequest, RangeResponse, ResponseOp, TxnRequest,
    TxnResponse,
};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{self as native, Branch, OpResult, Revision, TxnResult, unwrap_omitted};

use super::omitted::Seen;
use super::{Operation, op_header, reads_of};
use crate::etcd::range::range_within;
use crate::etcd::select::Selection;
use crate::etcd::session::Session;
use crate::etcd::{Result, errors, records};
use crate::runtime::Reservation;

/// Builds the responses of the operations, in order.
pub(super) struct Responses<'r> {
    session: &'r Session,
    /// Revisions before and after the transaction.
    before: Revision,
    after: Revision,
    /// Revision that the next operation sees. It becomes `after` with the first change.
    revision: Revision,
    /// The writes that have run so far.
    writes: Vec<Operation<'r>>,
    /// Results of reads of past revisions, by the address of their requests.
    past: BTreeMap<usize, RangeResponse>,
    /// Memory of the records that were read from history.
    held: Reservation,
    /// The node has applied the transaction.
    is_caught_up: bool,
}

impl<'r> Responses<'r> {
    pub(super) fn new(session: &'r Session) -> Responses<'r> {
        Responses {
            session,
            before: Revision(0),
            after: Revision(0),
            revision: Revision(0),
            writes: Vec::new(),
            past: BTreeMap::new(),
            held: session.service.memory.response(),
            is_caught_up: false,
        }
    }

    /// Runs the reads of past revisions before the transaction, because a failed call must not have written
    /// anything. Returns the highest of their revisions that is compacted, or 0.
    pub(super) async fn read_past(&mut self, txn: &TxnRequest) -> Result<i64> {
        let (mut reads, mut compacted) = (reads_of(txn), 0);
        reads.retain(|read| read.revision > 0);
        if !reads.is_empty() {
            Box::pin(self.session.service.catch_up()).await?;
        }
        for read in reads {
            match Box::pin(self.read_locally(read)).await {
                Ok(response) => drop(self.past.insert(address(read), response)),
                // The store rejects the transaction if the branch of the read runs.
                Err(status) if status == errors::FUTURE_REVISION => {}
                Err(status) if status == errors::COMPACTED => {
                    compacted = compacted.max(read.revision);
                }
                Err(status) => return Err(status),
            }
        }
        Ok(compacted)
    }

    async fn read_locally(&mut self, read: &RangeRequest) -> Result<RangeResponse> {
        let read = RangeRequest {
            serializable: true,
            ..read.clone()
        };
        range_within(self.session, &read, &mut self.held).await
    }

    /// Translates the result of the whole transaction.
    pub(super) async fn of(mut self, txn: &'r TxnRequest, result: TxnResult) -> Result<TxnResponse> {
        self.after = result.revision;
        self.before = Revision(result.revision.0 - u64::from(changes(&result.results)));
        self.revision = self.before;
        let response = self.of_txn(txn, result.branch, result.results).await;
        // A repetition under a key gets the same result. So it is safe, but helps only if this node was the problem.
        let has_key = self.session.key.is_some();
        response.map_err(|status| match has_key || self.before < self.after {
            true if has_key && status.code == Code::Unavailable => errors::TIMED_OUT,
            true => self.lost(txn, result.branch, &status),
            false if status == errors::COMPACTED => errors::TIMED_OUT,
            false => status,
        })
    }

    /// Reports a failure after the transaction has run. Most other codes would promise that it has not.
    fn lost(&self, txn: &TxnRequest, branch: Branch, status: &Status) -> Status {
        let revision = self.after;
        let effect = match (self.session.key.is_some(), self.before < revision) {
            (false, _) => format!("the write was applied at revision {revision}"),
            (true, true) => format!("the request has run once and changed keys at revision {revision}"),
            (true, false) => "the request has run once and changed nothing".to_owned(),
        };
        let branch = match (txn.compare.is_empty(), branch == Branch::Then) {
            (true, _) => "",
            (false, true) => "; the success branch ran",
            (false, false) => "; the failure branch ran",
        };
        let message = format!("{effect}, but its response is lost: {status}{branch}");
        errors::own(Code::Unknown, &message)
    }

    async fn of_txn(
        &mut self,
        txn: &'r TxnRequest,
        branch: Branch,
        results: Vec<OpResult>,
    ) -> Result<TxnResponse> {
        let succeeded = branch == Branch::Then;
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let (mut results, mut responses) = (results.into_iter(), Vec::with_capacity(ops.len()));
        for op in ops {
            let mut response = ResponseOp::default();
            match Operation::of(op)? {
                Operation::Range(read) if read.revision > 0 => {
                    results.next();
                    response.response_range = Some(Box::pin(self.of_past_read(read)).await?);
                }
                Operation::Txn(nested) => {
                    let Some(OpResult::Txn { branch, results }) = results.next() else {
                        return Err(errors::defect());
                    };
                    response.response_txn = Some(Box::pin(self.of_txn(nested, branch, results)).await?);
                }
                op => {
                    let result = results.next().ok_or_else(errors::defect)?;
                    self.of_op(op, result, &mut response).await?;
                }
            }
            responses.push(response);
        }
        Ok(TxnResponse {
            header: op_header(self.revision),
            succeeded,
            responses,
        })
    }

    async fn of_past_read(&mut self, read: &RangeRequest) -> Result<RangeResponse> {
        let response = match self.past.remove(&address(read)) {
            Some(response) => response,
            // The revision came into being just before the transaction.
            None => {
                self.catch_up().await?;
                self.read_locally(read).await?
            }
        };
        Ok(RangeResponse {
            header: op_header(self.revision),
            ..response
        })
    }

    async fn of_op(&mut self, op: Operation<'r>, result: OpResult, response: &mut ResponseOp) -> Result<()> {
        let (result, is_omitted) = unwrap_omitted(result);
        match (op, result) {
            (Operation::Range(read), OpResult::Got { kvs, count }) => {
                let found = if is_omitted {
                    Box::pin(self.omitted(read, count)).await?
                } else {
                    let mut selection = Selection::new(read)?;
                    selection.add(kvs);
                    selection.finish(count)
                };
                let header = op_header(self.revision);
                response.response_range = Some(RangeResponse { header, ..found });
            }
            (Operation::Put(put), OpResult::Put { previous }) => {
                let previous = (!is_omitted).then(|| Vec::from_iter(previous));
                let prev_kv = self.previous(&put.key, &Bytes::new(), previous).await?.pop();
                self.wrote(op);
                let header = op_header(self.revision);
                response.response_put = Some(PutResponse { header, prev_kv });
            }
            (Operation::Delete(delete), OpResult::Deleted { count, previous }) => {
                let previous = (!is_omitted).then_some(previous);
                let prev_kvs = self.previous(&delete.key, &delete.range_end, previous).await?;
                if count > 0 {
                    self.wrote(op);
                }
                response.response_delete_range = Some(DeleteRangeResponse {
                    header: op_header(self.revision),
                    deleted: count.cast_signed(),
                    prev_kvs,
                });
            }
            _ => return Err(errors::defect()),
        }
        Ok(())
    }

    fn wrote(&mut self, op: Operation<'r>) {
        self.revision = self.after;
        self.writes.push(op);
    }

    /// The records from before a write; `returned` is `None` if the store has omitted them.
    async fn previous(
        &mut self,
        key: &Bytes,
        range_end: &Bytes,
        returned: Option<Vec<native::KeyValue>>,
    ) -> Result<Vec<KeyValue>> {
        if let Some(kvs) = returned {
            return Ok(kvs.into_iter().map(records::key_value).collect());
        }
        let read = RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            ..RangeRequest::default()
        };
        Ok(Box::pin(self.omitted(&read, 0)).await?.kvs)
    }

    async fn omitted(&mut self, read: &RangeRequest, count: u64) -> Result<RangeResponse> {
        self.catch_up().await?;
        let seen = Seen {
            before: self.before,
            after: self.after,
            writes: &self.writes,
        };
        seen.read(self.session, (read, count), &mut self.held).await
    }

    /// Waits until this node has applied the transaction. A follower can answer a write earlier.
    async fn catch_up(&mut self) -> Result<()> {
        let service = &self.session.service;
        if !self.is_caught_up && service.status().await?.0.revision < self.after {
            service.catch_up().await?;
        }
        self.is_caught_up = true;
        Ok(())
    }
}

fn address(read: &RangeRequest) -> usize {
    std::ptr::from_ref(read).addr()
}

fn changes(results: &[OpResult]) -> bool {
    results.iter().any(|result| match result {
        OpResult::Put { .. } | OpResult::Incremented { .. } => true,
        OpResult::Deleted { count, .. } => *count > 0,
        OpResult::Got { .. } => false,
        OpResult::Txn { results, .. } => changes(results),
    })
}
