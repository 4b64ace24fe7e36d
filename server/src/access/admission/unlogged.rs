//! Transactions of clients without a login. They add no entry to the log, or a stranger could fill the disks.
//!
//! A first read finds the present revision, and ordinary listings at that revision serve the conditions and operations.
//! [`Reader`] is written as a future, so that it can follow the nesting of the transaction. No runtime polls it:
//! [`UnloggedTxn::next`] does, once for each answer of the node.

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Branch, CheckedCommand, Command, Compare, ErrorCode, Failure, KeySpan, Keys,
    MAX_TXN_ANSWER_BYTES, MAX_VALUE_BYTES, Op, OpResult, Part, RangePage, RangeRequest, Request, Response,
    Revision, Shape, Test, Txn, TxnResult,
};

use super::super::users::barrier;
use super::{bad_request, decoded};

/// Maximum size of the keys and values in an answer, as for a transaction in the log.
const MAX_ANSWER_BYTES: usize = MAX_TXN_ANSWER_BYTES + MAX_VALUE_BYTES;

/// Maximum number of records in an answer, likewise.
const MAX_ANSWER_RECORDS: usize = 100_000;

/// A transaction that only reads, between two of its requests to the node.
pub(super) struct UnloggedTxn {
    exchange: Exchange,
    result: Pin<Box<dyn Future<Output = Result<TxnResult, Failure>> + Send + Sync>>,
}

impl std::fmt::Debug for UnloggedTxn {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("UnloggedTxn")
    }
}

impl UnloggedTxn {
    /// Returns the transaction and its first request; `None`: the command is no transaction that reads a key and
    /// writes none.
    pub(super) fn begin(command: &CheckedCommand) -> Option<(UnloggedTxn, Request)> {
        let plain @ Command::Txn(_) = decoded(command.encoded()).ok()? else {
            return None;
        };
        let mut names_keys = false;
        plain.walk(|part| names_keys |= matches!(part, Part::Compare(_) | Part::Op(Op::Get { .. })));
        (names_keys && command.only_reads()).then(|| {
            let exchange = Exchange::default();
            let result = Box::pin(run(command.encoded().clone(), exchange.clone()));
            (UnloggedTxn { exchange, result }, barrier())
        })
    }

    /// Takes the answer to the last request. Returns the next request, or the response for the client.
    pub(super) fn next(&mut self, response: Response) -> ControlFlow<Response, Request> {
        let header = response.header;
        self.exchange.lock().response = Some(response);
        match self.result.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => ControlFlow::Break(Response {
                header,
                outcome: result.map(Answer::Txn),
            }),
            Poll::Pending => {
                let request = self.exchange.lock().request.take();
                ControlFlow::Continue(request.expect("the reader waits only for the node"))
            }
        }
    }
}

/// The place at which the future leaves a request, and finds its response.
#[derive(Clone, Default)]
struct Exchange(Arc<Mutex<Slots>>);

#[derive(Default)]
struct Slots {
    request: Option<Request>,
    response: Option<Response>,
}

impl Exchange {
    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn response(&self) -> Response {
        poll_fn(|_| self.lock().response.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    async fn ask(&self, request: Request) -> Response {
        self.lock().request = Some(request);
        self.response().await
    }
}

/// Runs an encoded transaction. The first response is that to a [`barrier`].
async fn run(command: Bytes, exchange: Exchange) -> Result<TxnResult, Failure> {
    let Command::Txn(txn) = decoded(&command)? else {
        unreachable!("it was checked at the beginning")
    };
    let mut present = exchange.response().await;
    loop {
        present.outcome?;
        let revision = present.header.revision;
        let mut reader = Reader {
            exchange: &exchange,
            revision,
            answer_bytes: 0,
            answer_records: 0,
        };
        match reader.txn(&txn).await {
            // A trim of the history has overtaken the attempt. The time-out of the request ends the attempts.
            Err(failure) if failure.code == ErrorCode::Compacted => present = exchange.ask(barrier()).await,
            outcome => {
                return outcome.map(|(branch, results)| TxnResult {
                    revision,
                    branch,
                    results,
                });
            }
        }
    }
}

/// One attempt to read everything at one revision.
struct Reader<'e> {
    exchange: &'e Exchange,
    revision: Revision,
    answer_bytes: usize,
    answer_records: usize,
}

impl Reader<'_> {
    async fn txn(&mut self, txn: &Txn<'_>) -> Result<(Branch, Vec<OpResult>), Failure> {
        let (mut branch, mut ops) = (Branch::Then, &txn.then);
        for compare in &txn.compare {
            if !self.holds(compare).await? {
                (branch, ops) = (Branch::Otherwise, &txn.otherwise);
                break;
            }
        }
        let mut results = Vec::with_capacity(ops.len());
        for op in ops {
            results.push(match *op {
                Op::Get { keys, shape, limit } => self.get(keys, shape, limit).await?,
                Op::Txn(nested) => {
                    let nested = Txn::decode(nested).map_err(bad_request)?;
                    let (branch, results) = Box::pin(self.txn(&nested)).await?;
                    OpResult::Txn { branch, results }
                }
                Op::Put { .. }
                | Op::Update { .. }
                | Op::Increment { .. }
                | Op::Delete { .. }
                | Op::Select { .. } => {
                    unreachable!("a checked native transaction that only reads has no other operation")
                }
            });
        }
        Ok((branch, results))
    }

    async fn holds(&self, Compare { keys, test }: &Compare<'_>) -> Result<bool, Failure> {
        let shape = match test {
            Test::Value(..) => Shape::Records,
            _ => Shape::KeysOnly,
        };
        let (mut listing, mut is_empty) = (self.listing(*keys, shape), true);
        while let Some(page) = self.next_page(&mut listing).await? {
            is_empty &= page.kvs.is_empty();
            if !page.kvs.iter().all(|kv| test.holds(Some(&kv.record))) {
                return Ok(false);
            }
        }
        Ok(!is_empty || test.holds(None))
    }

    async fn get(&mut self, keys: Keys<'_>, shape: Shape, limit: Option<u32>) -> Result<OpResult, Failure> {
        let (mut listing, mut kvs) = (self.listing(keys, shape), Vec::new());
        while let Some(request) = &mut listing {
            // The answer has far fewer than 2^32 records.
            request.limit = limit.map(|limit| limit - kvs.len() as u32);
            if shape == Shape::CountOnly || request.limit == Some(0) {
                let count = self.count(keys).await?;
                return Ok(OpResult::Got { kvs, count });
            }
            if let Some(page) = self.next_page(&mut listing).await? {
                self.add_to_answer(&page)?;
                kvs.extend(page.kvs);
            }
        }
        let count = kvs.len() as u64;
        Ok(OpResult::Got { kvs, count })
    }

    async fn count(&self, keys: Keys<'_>) -> Result<u64, Failure> {
        let (mut listing, mut count) = (self.listing(keys, Shape::CountOnly), 0);
        while let Some(page) = self.next_page(&mut listing).await? {
            count += page.count;
        }
        Ok(count)
    }

    fn add_to_answer(&mut self, page: &RangePage) -> Result<(), Failure> {
        let sizes = page.kvs.iter().map(|kv| kv.key.len() + kv.record.value.len());
        self.answer_bytes += sizes.sum::<usize>();
        self.answer_records += page.kvs.len();
        if self.answer_bytes > MAX_ANSWER_BYTES || self.answer_records > MAX_ANSWER_RECORDS {
            let message = format!(
                "the transaction would return more than {MAX_ANSWER_BYTES} bytes of keys and values, or more than \
                 {MAX_ANSWER_RECORDS} records; read fewer keys at a time"
            );
            return Err(Failure::new(ErrorCode::TooLarge, message));
        }
        Ok(())
    }

    /// The request for the first page; `None`: the range is empty.
    fn listing(&self, keys: Keys<'_>, shape: Shape) -> Option<RangeRequest> {
        let span = match keys {
            Keys::One(key) => KeySpan::one(key),
            Keys::Range { from, to } => KeySpan {
                from: Bytes::copy_from_slice(from),
                to: to.map(Bytes::copy_from_slice),
            },
        };
        (!span.is_empty()).then(|| RangeRequest {
            shape,
            at: At::Revision(self.revision),
            ..RangeRequest::new(span)
        })
    }

    /// Reads a page, and leaves the request for the next one in `listing`.
    async fn next_page(&self, listing: &mut Option<RangeRequest>) -> Result<Option<RangePage>, Failure> {
        let Some(request) = listing.take() else {
            return Ok(None);
        };
        let response = self.exchange.ask(Request::Range(request.clone())).await;
        let Answer::Range(page) = response.outcome? else {
            unreachable!("a listing is answered with a page")
        };
        *listing = page.cursor.clone().map(|cursor| RangeRequest {
            cursor: Some(cursor),
            ..request
        });
        Ok(Some(page))
    }
}
