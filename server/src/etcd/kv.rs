//! `Put` and `DeleteRange`.

use bytes::Bytes;
use raftkv_etcd::messages::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest};
use raftkv_protocol::{
    self as native, Answer, Command, Compare, Condition, KeySpan, Keys, MAX_TXN_KEYS, Op, OpResult, Relation,
    Revision, Test, Txn,
};
use tokio::time::Instant;

use super::range::{Pages, range};
use super::session::{RETRY_PAUSE, Session};
use super::txn::{check, execute, put_op};
use super::{Result, errors, records};

/// Keys in one portion of a large delete. Other clients may add as many again before it is applied.
const PORTION_KEYS: u32 = MAX_TXN_KEYS as u32 / 2;

/// Repetitions of a failed portion. They outlast an election. After a long outage the rest stays, because clients
/// may have written new keys into the range.
const PORTION_RETRIES: u32 = 3;

pub(super) async fn put(session: &Session, request: PutRequest) -> Result<PutResponse> {
    check::put(&request)?;
    check::size(&request, &session.service.settings.flags)?;
    if request.lease != 0 || request.prev_kv || request.ignore_value || request.ignore_lease {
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

async fn put_with_options(session: &Session, mut request: PutRequest) -> Result<PutResponse> {
    let deadline = Instant::now() + session.service.settings.request_timeout;
    // To keep the value, it is read and written again. This is repeated if the key changes in between.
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

pub(super) async fn delete_range(
    session: &Session,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse> {
    check::key(&request.key)?;
    let mut response = DeleteRangeResponse::default();
    let keys = records::keys(&request.key, &request.range_end);
    match delete(session, keys, &request, &mut response).await {
        Err(status) if errors::is_too_large(&status) && matches!(keys, Keys::Range { .. }) => {
            // A task of its own completes the delete if the call ends.
            let task = session
                .service
                .settings
                .stop
                .spawn(delete_in_portions(session.clone(), request));
            task.await.map_err(|_| errors::TIMED_OUT)?
        }
        outcome => outcome.map(|()| response),
    }
}

/// Deletes a range that exceeds the limits of a transaction, with one revision for each portion.
async fn delete_in_portions(session: Session, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
    let whole = deletion(records::keys(&request.key, &request.range_end), &request);
    let reader = session.preparing(&Command::Txn(whole))?;
    let mut rest = records::span(&request.key, &request.range_end);
    let mut sum = DeleteRangeResponse::default();
    let (mut failures, mut is_sum_known) = (0, true);
    let (mut held, mut counted) = (session.service.settings.memory.response(), 0);
    loop {
        let added = sum.prev_kvs[counted..].iter();
        let bytes: usize = added
            .map(|kv| size_of_val(kv) + kv.key.len() + kv.value.len())
            .sum();
        counted = sum.prev_kvs.len();
        held.resize(held.bytes() + bytes).await;
        match delete_portion((&session, &reader), &rest, &request, &mut sum).await {
            Ok(Some(end)) => (rest.from, failures) = (end, 0),
            Ok(None) if is_sum_known => return Ok(sum),
            Err(status) if errors::is_transient(&status) && failures < PORTION_RETRIES => {
                failures += 1;
                is_sum_known &= status != errors::TIMED_OUT;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(status) if is_sum_known && sum.deleted == 0 => return Err(status),
            // Most other errors would promise that nothing was changed.
            Ok(None) | Err(_) => return Err(errors::TIMED_OUT),
        }
    }
}

/// Deletes the start of `rest`. Returns the start of the next portion, if there is one.
async fn delete_portion(
    (session, reader): (&Session, &Session),
    rest: &KeySpan,
    request: &DeleteRangeRequest,
    sum: &mut DeleteRangeResponse,
) -> Result<Option<Bytes>> {
    // The page contains the values, so that it also limits the size of the portion.
    let portion = native::RangeRequest {
        limit: Some(PORTION_KEYS),
        ..native::RangeRequest::new(rest.clone())
    };
    let (_, page) = Pages::new(reader, portion)?.next(&session.service).await?;
    let end = page
        .cursor
        .and(page.kvs.last())
        .map(|last| records::successor(&last.key));
    let keys = Keys::Range {
        from: &rest.from,
        to: end.as_deref().or(rest.to.as_deref()),
    };
    delete(session, keys, request, sum).await?;
    Ok(end)
}

fn only(op: Op<'_>) -> Txn<'_> {
    Txn {
        then: vec![op],
        ..Txn::default()
    }
}

fn deletion<'a>(keys: Keys<'a>, request: &DeleteRangeRequest) -> Txn<'a> {
    let previous = records::previous(request.prev_kv);
    only(Op::Delete { keys, previous })
}

/// Deletes keys at one revision, and adds the result to `sum`.
async fn delete(
    session: &Session,
    keys: Keys<'_>,
    request: &DeleteRangeRequest,
    sum: &mut DeleteRangeResponse,
) -> Result<()> {
    let (header, mut result) = execute(session, deletion(keys, request)).await?;
    let Some(OpResult::Deleted { count, previous }) = result.results.pop() else {
        return Err(errors::defect());
    };
    sum.header = header;
    sum.deleted += count.cast_signed();
    sum.prev_kvs.extend(previous.into_iter().map(records::key_value));
    Ok(())
}
