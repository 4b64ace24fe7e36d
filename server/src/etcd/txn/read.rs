//! A transaction that cannot write. It needs no log entry: all its conditions and operations read one revision.

use raftkv_etcd::messages::{self as etcd, RangeRequest, RangeResponse, ResponseOp, TxnRequest, TxnResponse};
use raftkv_protocol::{
    self as native, At, Command, Consistency, Dialect, Keys, Record, Revision, Shape, Test, Txn,
};
use tokio::time::Instant;

use super::encode::{Encoder, compare};
use super::{Operation, op_header, reads_of};
use crate::etcd::range::{Pages, range_within, read_record};
use crate::etcd::session::Session;
use crate::etcd::{Result, errors, records};
use crate::runtime::Reservation;

pub(super) async fn read(session: &Session, request: &TxnRequest) -> Result<TxnResponse> {
    // Limits and permissions are those of a write: both branches count, whichever will run.
    let encoded = Encoder::new(Dialect::Etcd).txn(request)?;
    let txn = Txn::decode(&encoded).expect("it was just encoded");
    let judge = session.preparing(&Command::EtcdTxn(txn))?;
    let reads = reads_of(request);
    let is_serializable = !reads.is_empty() && reads.iter().all(|read| read.serializable);
    // Clients never repeat a transaction.
    let deadline = Instant::now() + session.service.settings.request_timeout;
    while Instant::now() < deadline {
        let header = match is_serializable {
            true => session.service.status().await?.0,
            false => session.service.catch_up().await?,
        };
        let mut attempt = Attempt {
            session,
            judge: &judge,
            now: header.revision,
            held: session.service.memory.response(),
            is_past_read: false,
        };
        match attempt.txn(request).await {
            // A compaction has overtaken the attempt.
            Err(status) if status == errors::COMPACTED && !attempt.is_past_read => {}
            outcome => {
                return Ok(TxnResponse {
                    header: records::header(&header),
                    ..outcome?
                });
            }
        }
    }
    Err(errors::TIMED_OUT)
}

/// Reads of one revision, which the node has applied.
struct Attempt<'s> {
    session: &'s Session,
    /// Reads the records for conditions, which do not reach the client.
    judge: &'s Session,
    now: Revision,
    /// Memory of the response.
    held: Reservation,
    /// The client has chosen the revision of the running read.
    is_past_read: bool,
}

impl Attempt<'_> {
    async fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let succeeded = self.all_hold(&txn.compare).await?;
        let mut responses = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            let mut response = ResponseOp::default();
            match Operation::of(op)? {
                Operation::Range(read) => {
                    response.response_range = Some(RangeResponse {
                        header: op_header(self.now),
                        ..self.range(read).await?
                    });
                }
                Operation::Txn(nested) => response.response_txn = Some(Box::pin(self.txn(nested)).await?),
                Operation::Put(_) | Operation::Delete(_) => return Err(errors::defect()),
            }
            responses.push(response);
        }
        Ok(TxnResponse {
            header: op_header(self.now),
            succeeded,
            responses,
        })
    }

    async fn range(&mut self, read: &RangeRequest) -> Result<RangeResponse> {
        let now = self.now.0.cast_signed();
        if read.revision > now {
            return Err(errors::FUTURE_REVISION);
        }
        let at = |revision| RangeRequest {
            revision,
            serializable: true,
            ..read.clone()
        };
        if read.revision <= 0 && read.range_end.is_empty() {
            // The latest record is much cheaper to read, and has rarely changed since.
            let before = self.held.bytes();
            let latest = range_within(self.session, &at(0), &mut self.held).await?;
            let changed = latest.kvs.first().map(|kv| kv.mod_revision);
            if changed.unwrap_or(records::revision_of(latest.header.as_ref())) <= now {
                return Ok(latest);
            }
            self.held.set(before);
        }
        self.is_past_read = read.revision > 0;
        let revision = if self.is_past_read { read.revision } else { now };
        let response = range_within(self.session, &at(revision), &mut self.held).await?;
        self.is_past_read = false;
        Ok(response)
    }

    async fn all_hold(&mut self, conditions: &[etcd::Compare]) -> Result<bool> {
        for condition in conditions {
            let Some(native::Compare { keys, test }) = compare(condition, Dialect::Etcd)? else {
                continue;
            };
            if let Keys::One(_) = keys
                && let Some(record) = self.unchanged(condition).await?
            {
                if !test.holds(record.as_ref()) {
                    return Ok(false);
                }
            } else if !self.holds_for_each(condition, &test).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the latest state of the key of a condition; `None`: it may have changed since the revision.
    async fn unchanged(&mut self, condition: &etcd::Compare) -> Result<Option<Option<Record>>> {
        let before = self.held.bytes();
        let (header, record) =
            read_record(self.judge, &condition.key, Consistency::Stale, &mut self.held).await?;
        self.held.set(before);
        let changed = record.as_ref().map(|record| record.mod_revision);
        Ok((changed.unwrap_or(header.revision) <= self.now).then_some(record))
    }

    /// Tests the keys of a condition page by page, up to the first one that fails.
    async fn holds_for_each(&mut self, condition: &etcd::Compare, test: &Test<'_>) -> Result<bool> {
        let request = native::RangeRequest {
            shape: match test {
                Test::Value(..) => Shape::Records,
                _ => Shape::KeysOnly,
            },
            at: At::Revision(self.now),
            ..native::RangeRequest::new(records::span(&condition.key, &condition.range_end))
        };
        let mut pages = Pages::new(self.judge, request)?;
        let (before, mut is_empty) = (self.held.bytes(), true);
        while !pages.is_done() {
            let (_, page) = pages.next_within(&self.judge.service, &mut self.held).await?;
            self.held.set(before);
            is_empty &= page.kvs.is_empty();
            if !page.kvs.iter().all(|kv| test.holds(Some(&kv.record))) {
                return Ok(false);
            }
        }
        Ok(!is_empty || test.holds(None))
    }
}
