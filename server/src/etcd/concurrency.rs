//! The services `Lock` and `Election`.
//!
//! Each participant has the key `NAME/LEASE`. The oldest key holds the lock or leads, and each other one waits
//! for the end of its predecessor. etcd's client libraries use the same keys, so both kinds of participants
//! exclude each other.

mod queue;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use raftkv_etcd::messages::{
    CampaignRequest, CampaignResponse, DeleteRangeRequest, Done, KeyValue, LeaderKey, LeaderRequest,
    LeaderResponse, LockRequest, LockResponse, ProclaimRequest, PutRequest, RangeRequest, ResignRequest,
    SortOrder, SortTarget, UnlockRequest,
};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{
    CheckedCommand, Command, Compare, KeySpan, Keys, LeaseId, Op, Previous, Relation, Request, Revision,
    Test, Txn, WatchRequest, WatchStart,
};

use super::range::range;
use super::session::Session;
use super::txn::{execute, put_op};
use super::{Result, delete, errors, records};
use crate::metrics::RequestKind;
use queue::acquire;

const NOT_LEADER: Status = Status::fixed(Code::Unknown, "election: not leader");
const NO_LEADER: Status = Status::fixed(Code::Unknown, "election: no leader");
const MISSING_LEADER: Status = Status::fixed(Code::Unknown, "\"leader\" field must be provided");

pub(super) async fn lock(
    session: &Session,
    LockRequest { name, lease }: LockRequest,
) -> Result<LockResponse> {
    let (header, own) = acquire(
        session,
        CampaignRequest {
            name,
            lease,
            value: Bytes::new(),
        },
    )
    .await?;
    Ok(LockResponse { header, key: own.key })
}

pub(super) async fn unlock(session: &Session, UnlockRequest { key }: UnlockRequest) -> Result<Done> {
    if let Some(done) = release(session, &key, Vec::new()).await? {
        return Ok(done);
    }
    let deleted = delete::delete_range(
        session,
        DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        },
    )
    .await?;
    Ok(Done {
        header: deleted.header,
    })
}

pub(super) async fn campaign(session: &Session, request: CampaignRequest) -> Result<CampaignResponse> {
    let (header, own) = acquire(session, request).await?;
    Ok(CampaignResponse {
        header,
        leader: Some(own),
    })
}

pub(super) async fn proclaim(session: &Session, request: ProclaimRequest) -> Result<Done> {
    let own = request.leader.ok_or(MISSING_LEADER)?;
    let put = PutRequest {
        key: own.key.clone(),
        value: request.value,
        lease: own.lease,
        ..PutRequest::default()
    };
    let (header, result) = execute(session, if_present(&own, vec![put_op(&put)])).await?;
    result.succeeded().then_some(Done { header }).ok_or(NOT_LEADER)
}

pub(super) async fn resign(session: &Session, request: ResignRequest) -> Result<Done> {
    let own = request.leader.ok_or(MISSING_LEADER)?;
    let txn = if_present(&own, vec![deletion(&own.key)]);
    if let Some(done) = release(session, &own.key, txn.compare.clone()).await? {
        return Ok(done);
    }
    let (header, _) = execute(session, txn).await?;
    Ok(Done { header })
}

/// Deletes the key of a participant past the rate limits, if the conditions hold. `None`: nothing was deleted, and
/// the call continues as an ordinary write.
async fn release<'a>(
    session: &Session,
    key: &'a [u8],
    mut compare: Vec<Compare<'a>>,
) -> Result<Option<Done>> {
    let Some((id, session)) = lease_in(key).zip(session.unmetered()) else {
        return Ok(None);
    };
    // The limits treat this like the revocation of the lease, which would also delete the key.
    let revoke = CheckedCommand::new(&Command::RevokeLease { id }, session.limits());
    session.count(&Request::Write(revoke.map_err(errors::of_write)?))?;
    compare.push(Compare {
        keys: Keys::One(key),
        test: Test::Lease(Relation::Equal, Some(id)),
    });
    let txn = Txn {
        compare,
        then: vec![deletion(key)],
        otherwise: Vec::new(),
    };
    let (header, result) = execute(&session, txn).await?;
    Ok(result.succeeded().then_some(Done { header }))
}

/// The lease that the key `NAME/LEASE` names.
fn lease_in(key: &[u8]) -> Option<LeaseId> {
    let start = key.iter().rposition(|byte| *byte == b'/')? + 1;
    let id = i128::from_str_radix(str::from_utf8(&key[start..]).ok()?, 16).ok()?;
    records::lease(id as i64)
}

fn deletion(key: &[u8]) -> Op<'_> {
    Op::Delete {
        keys: Keys::One(key),
        previous: Previous::Unwanted,
    }
}

pub(super) async fn leader(session: &Session, request: LeaderRequest) -> Result<LeaderResponse> {
    let response = leader_at(session, &request.name, 0).await?;
    response.kv.is_some().then_some(response).ok_or(NO_LEADER)
}

/// Sends the record of the leader, and each later one.
pub(super) fn observe(
    session: Session,
    LeaderRequest { name }: LeaderRequest,
) -> impl Stream<Item = Result<LeaderResponse>> {
    stream::try_unfold(
        (session, name, 0, None::<KeyValue>),
        |(session, name, mut seen, sent)| async move {
            loop {
                let changed = match seen {
                    0 => 0,
                    _ => next_change(&session, participants(&name), seen).await?,
                };
                let response = leader_at(&session, &name, changed).await?;
                seen = if changed == 0 {
                    records::revision_of(response.header.as_ref())
                } else {
                    changed
                };
                if response.kv.is_some() && response.kv != sent {
                    let sent = response.kv.clone();
                    return Ok(Some((response, (session, name, seen, sent))));
                }
            }
        },
    )
}

fn participants(name: &[u8]) -> KeySpan {
    KeySpan::prefix(&[name, b"/"].concat())
}

/// A request for the participants, ordered by age.
fn by_age(name: &[u8], order: SortOrder) -> RangeRequest {
    let KeySpan { from, to } = participants(name);
    RangeRequest {
        key: from,
        range_end: to.unwrap_or_default(),
        sort_order: order as i32,
        sort_target: SortTarget::Create as i32,
        ..RangeRequest::default()
    }
}

async fn leader_at(session: &Session, name: &[u8], revision: i64) -> Result<LeaderResponse> {
    let mut oldest = range(
        session,
        RangeRequest {
            limit: 1,
            revision,
            ..by_age(name, SortOrder::Ascend)
        },
    )
    .await?;
    Ok(LeaderResponse {
        header: oldest.header,
        kv: oldest.kvs.pop(),
    })
}

/// A transaction that runs `then` if the participant's key still exists.
fn if_present<'a>(own: &'a LeaderKey, then: Vec<Op<'a>>) -> Txn<'a> {
    Txn {
        compare: vec![created_at(&own.key, own.rev)],
        then,
        otherwise: Vec::new(),
    }
}

/// The condition that a key was created at this revision; with 0, that it does not exist.
fn created_at(key: &[u8], revision: i64) -> Compare<'_> {
    Compare {
        keys: Keys::One(key),
        test: Test::CreateRevision(Relation::Equal, Revision(revision.cast_unsigned())),
    }
}

/// Waits for the first change of `span` after a revision. Returns its revision, or 0 if history has a gap.
async fn next_change(session: &Session, span: KeySpan, after: i64) -> Result<i64> {
    let request = WatchRequest {
        start: WatchStart::Revision(Revision(after.cast_unsigned() + 1)),
        ..WatchRequest::new(span)
    };
    session.admit(Request::Watch(request.clone()))?;
    let service = &session.service;
    let mut watch = service
        .node
        .watch(request, service.settings.request_timeout)
        .map_err(|failure| service.refusal(RequestKind::Watch, failure))?;
    loop {
        match watch
            .next_part()
            .await
            .ok_or(errors::STOPPED)?
            .outcome
            .map_err(|failure| errors::of_read(*failure))
        {
            Ok(shared) => {
                if let Some(event) = shared.part.events.first() {
                    return Ok(event.revision().0.cast_signed());
                }
            }
            Err(status) if status == errors::COMPACTED => return Ok(0),
            Err(status) => return Err(status),
        }
    }
}
