//! `DeleteRange`: one transaction. At cluster version 1, a range beyond its limits is deleted in portions.

use bytes::Bytes;
use raftkv_etcd::messages::{DeleteRangeRequest, DeleteRangeResponse, RequestOp};
use raftkv_protocol::{
    self as native, ClusterVersion, Command, KeySpan, Keys, MAX_TXN_KEYS, Op, OpResult, Txn, key_after,
};

use super::range::Pages;
use super::session::{RETRY_PAUSE, Session};
use super::txn::{check, execute, write_one};
use super::{Result, errors, records};

/// Keys in one portion of a large delete. Other clients may add as many again before it is applied.
const PORTION_KEYS: u32 = MAX_TXN_KEYS as u32 / 2;

/// Repetitions of a failed portion. They outlast an election. After a long outage the rest stays, because clients
/// may have written new keys into the range.
const PORTION_RETRIES: u32 = 3;

pub(super) async fn delete_range(
    session: &Session,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse> {
    check::key(&request.key)?;
    if session.service.node.state().cluster_version() == ClusterVersion::V1 {
        return Box::pin(delete_at_version_1(session, request)).await;
    }
    let op = RequestOp {
        request_delete_range: Some(request),
        ..RequestOp::default()
    };
    let (header, response) = write_one(session, op).await?;
    let deleted = response.response_delete_range.ok_or_else(errors::defect)?;
    Ok(DeleteRangeResponse { header, ..deleted })
}

async fn delete_at_version_1(session: &Session, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
    let mut response = DeleteRangeResponse::default();
    let keys = records::keys(&request.key, &request.range_end);
    match delete(session, keys, &request, &mut response).await {
        Err(status) if errors::is_too_large(&status) && matches!(keys, Keys::Range { .. }) => {
            delete_in_portions(session, request).await
        }
        outcome => outcome.map(|()| response),
    }
}

/// Deletes a range that exceeds the limits of a transaction, with one revision for each portion.
async fn delete_in_portions(session: &Session, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
    let whole = deletion(records::keys(&request.key, &request.range_end), &request);
    let reader = session.preparing(&Command::Txn(whole))?;
    let mut rest = records::span(&request.key, &request.range_end);
    let mut sum = DeleteRangeResponse::default();
    let (mut failures, mut is_sum_known) = (0, true);
    let (mut held, mut counted) = (session.service.memory.response(), 0);
    loop {
        let added = sum.prev_kvs[counted..].iter();
        let bytes: usize = added
            .map(|kv| size_of_val(kv) + kv.key.len() + kv.value.len())
            .sum();
        counted = sum.prev_kvs.len();
        held.resize(held.bytes() + bytes).await;
        match delete_portion((session, &reader), &rest, &request, &mut sum).await {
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
    let end = page.cursor.and(page.kvs.last()).map(|last| key_after(&last.key));
    let keys = Keys::Range {
        from: &rest.from,
        to: end.as_deref().or(rest.to.as_deref()),
    };
    delete(session, keys, request, sum).await?;
    Ok(end)
}

fn deletion<'a>(keys: Keys<'a>, request: &DeleteRangeRequest) -> Txn<'a> {
    let previous = records::previous(request.prev_kv);
    Txn {
        then: vec![Op::Delete { keys, previous }],
        ..Txn::default()
    }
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
