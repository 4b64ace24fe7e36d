//! A transaction that cannot write. It needs no log entry: all its conditions and operations read one revision.

use raftkv_etcd::messages::{self as etcd, RangeRequest, RangeResponse, ResponseOp, TxnRequest, TxnResponse};
use raftkv_protocol::{self as native, At, Command, Consistency, Header, Keys, Revision, Shape, Test, Txn};
use tokio::time::Instant;

use super::encode::{Encoder, compare};
use super::latest::{Latest, Version};
use super::{Operation, op_header, reads_of};
use crate::etcd::range::{Pages, range_within};
use crate::etcd::select::Selection;
use crate::etcd::session::Session;
use crate::etcd::{Result, errors, records};
use crate::runtime::Reservation;

pub(super) async fn read(session: &Session, request: &TxnRequest) -> Result<TxnResponse> {
    // Limits and permissions are those of a write: both branches count, whichever will run.
    let encoded = Encoder::default().txn(request)?;
    let txn = Txn::decode(&encoded).expect("it was just encoded");
    let judge = session.preparing(&Command::EtcdTxn(txn))?;
    let reads = reads_of(request);
    let is_serializable = !reads.is_empty() && reads.iter().all(|read| read.serializable);
    // Clients never repeat a transaction.
    let deadline = Instant::now() + session.service.settings.request_timeout;
    while Instant::now() < deadline {
        let mut attempt = Attempt {
            session,
            judge: &judge,
            is_serializable,
            header: None,
            held: session.service.memory.response(),
            is_past_read: false,
        };
        match attempt.txn(request).await {
            // A compaction has overtaken the attempt.
            Err(status) if status == errors::COMPACTED && !attempt.is_past_read => {}
            outcome => {
                return Ok(TxnResponse {
                    header: attempt.header.as_ref().and_then(records::header),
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
    is_serializable: bool,
    /// The first answer of the node, which determines the revision.
    header: Option<Header>,
    /// Memory of the response.
    held: Reservation,
    /// The client has chosen the revision of the running read.
    is_past_read: bool,
}

impl Attempt<'_> {
    /// The revision of the attempt.
    async fn now(&mut self) -> Result<Revision> {
        let header = match self.header {
            Some(header) => header,
            None if self.is_serializable => self.session.service.status().await?.0,
            None => self.session.service.catch_up().await?,
        };
        Ok(self.header.insert(header).revision)
    }

    /// Reads the next key, at the revision of the attempt or a later one. The latest record is much cheaper to read
    /// than an earlier one, and has rarely changed since.
    async fn next_of(&mut self, latest: &mut Latest<'_>) -> Result<Version> {
        let consistency = match self.is_serializable || self.header.is_some() {
            true => Consistency::Stale,
            false => Consistency::Linearizable,
        };
        let version = latest.next(consistency, &mut self.held).await?;
        self.header.get_or_insert(version.header);
        Ok(version)
    }

    async fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let before = self.held.bytes();
        let succeeded = self.all_hold(&txn.compare).await?;
        self.held.set(before);
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let reads = ops.iter().filter_map(|op| op.request_range.as_ref());
        let keys = Vec::from_iter(
            reads
                .filter(|read| read.range_end.is_empty())
                .map(|read| &read.key),
        );
        let (mut latest, mut responses) = (Latest::new(self.session, &keys), Vec::with_capacity(ops.len()));
        for op in ops {
            let mut response = ResponseOp::default();
            match Operation::of(op)? {
                Operation::Range(read) => {
                    response.response_range = Some(self.range(read, &mut latest).await?)
                }
                Operation::Txn(nested) => response.response_txn = Some(Box::pin(self.txn(nested)).await?),
                Operation::Put(_) | Operation::Delete(_) => return Err(errors::defect()),
            }
            responses.push(response);
        }
        Ok(TxnResponse {
            header: op_header(self.now().await?),
            succeeded,
            responses,
        })
    }

    async fn range(&mut self, read: &RangeRequest, latest: &mut Latest<'_>) -> Result<RangeResponse> {
        let version = match read.range_end.is_empty() {
            true => Some(self.next_of(latest).await?),
            false => None,
        };
        let (now, past) = (self.now().await?, records::past(read.revision));
        if past > Some(now) {
            return Err(errors::FUTURE_REVISION);
        }
        let (header, at) = (op_header(now), past.unwrap_or(now));
        if let Some(version) = version {
            if version.existed_at(at) && past.is_none_or(|past| self.is_kept(past, &version.header)) {
                let response = Selection::new(read)?.finish_with(version.record);
                return Ok(RangeResponse { header, ..response });
            }
            self.held.set(self.held.bytes() - version.bytes());
        }
        let read = RangeRequest {
            revision: at.0.cast_signed(),
            serializable: true,
            ..read.clone()
        };
        self.is_past_read = past.is_some();
        let response = range_within(self.session, &read, &mut self.held).await?;
        self.is_past_read = false;
        Ok(RangeResponse { header, ..response })
    }

    /// Returns whether clients can still read a revision.
    fn is_kept(&self, revision: Revision, header: &Header) -> bool {
        self.session.service.compacted_at() <= Some(revision) && !records::precedes_restore(revision, header)
    }

    /// Tests the conditions up to the first one that fails. The records of later ones stay in `held`.
    async fn all_hold(&mut self, conditions: &[etcd::Compare]) -> Result<bool> {
        let is_of_key = |condition: &&etcd::Compare| condition.range_end.is_empty();
        let keys = Vec::from_iter(
            conditions
                .iter()
                .filter(is_of_key)
                .map(|condition| &condition.key),
        );
        let mut latest = Latest::new(self.judge, &keys);
        for condition in conditions {
            let version = match is_of_key(&condition) {
                true => Some(self.next_of(&mut latest).await?),
                false => None,
            };
            let (now, bytes) = (self.now().await?, version.as_ref().map_or(0, Version::bytes));
            let holds = match (compare(condition)?, version) {
                (None, _) => true,
                (
                    Some(native::Compare {
                        keys: Keys::One(_),
                        test,
                    }),
                    Some(version),
                ) if version.existed_at(now) => test.holds(version.record.as_ref()),
                (Some(native::Compare { test, .. }), _) => self.holds_for_each(condition, &test, now).await?,
            };
            if !holds {
                return Ok(false);
            }
            self.held.set(self.held.bytes() - bytes);
        }
        Ok(true)
    }

    /// Tests the keys of a condition page by page, up to the first one that fails.
    async fn holds_for_each(
        &mut self,
        condition: &etcd::Compare,
        test: &Test<'_>,
        at: Revision,
    ) -> Result<bool> {
        let request = native::RangeRequest {
            shape: match test {
                Test::Value(..) => Shape::Records,
                _ => Shape::KeysOnly,
            },
            at: At::Revision(at),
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
