//! Joining the queue of a lock or election, waiting in it, and leaving it.
//!
//! A call that ends without the lock deletes its key, as soon as there is a majority. By then the client may have
//! repeated the call at another node, and may hold the lock with the same key. Three rules protect it:
//! - Each call writes the key, and deletes it only if that write is still the last one.
//! - A call returns the lock only if the last write is its own. Otherwise it writes again.
//! - A call that found the key in place deletes it only after it has seen a predecessor.

use bytes::Bytes;
use raftkv_etcd::messages::{
    CampaignRequest, KeyValue, LeaderKey, LeaseGrantRequest, PutRequest, RangeRequest, ResponseHeader,
    SortOrder,
};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{
    self as native, Answer, CheckedCommand, Command, Compare, KeySpan, Keys, Op, Owner, Previous, Relation,
    Request, Revision, Shape, Test, Txn, TxnResult,
};
use tokio::sync::oneshot;

use super::{by_age, if_present, next_change, participants};
use crate::etcd::range::range;
use crate::etcd::session::Session;
use crate::etcd::txn::{execute, put_op};
use crate::etcd::{Result, errors, lease, records};
use crate::rights::Need;
use crate::store::LOCK_KEY_OWNER;

/// Time to live in seconds for a participant without a lease, as in etcd.
const DEFAULT_TTL: i64 = 60;

const EXPIRED: Status = Status::fixed(Code::Unknown, "mutex: session is expired");

type Acquired = (Option<ResponseHeader>, LeaderKey);

/// Joins the queue and waits until all older participants have left.
pub(super) async fn acquire(session: &Session, request: CampaignRequest) -> Result<Acquired> {
    let CampaignRequest {
        name,
        mut lease,
        value,
    } = request;
    session.admit(Request::Range(native::RangeRequest::new(participants(&name))))?;
    if lease == 0 {
        let grant = LeaseGrantRequest {
            ttl: DEFAULT_TTL,
            id: 0,
        };
        lease = lease::grant(session, grant).await?.id;
    }
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| errors::own(Code::Internal, &error.to_string()))?;
    let sign = if lease < 0 { "-" } else { "" };
    let participant = Participant {
        session: session.clone(),
        put: PutRequest {
            key: [&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()]
                .concat()
                .into(),
            value,
            lease,
            ..PutRequest::default()
        },
        name,
        idempotency_key: Owner::of(LOCK_KEY_OWNER).idempotency_key(&random),
    };
    session.depend_on(|| Some(Need::Write(KeySpan::one(&participant.put.key))));
    let (call, outcome) = oneshot::channel();
    session.service.settings.stop.spawn(participant.run(call));
    outcome.await.map_err(|_| errors::STOPPED)?
}

/// The work of one call. It is a task of its own, which outlives the call.
struct Participant {
    session: Session,
    name: Bytes,
    put: PutRequest,
    /// Identifies the write that joins the queue.
    idempotency_key: Vec<u8>,
}

/// A place in the queue.
struct Place {
    own: LeaderKey,
    /// Revision at which this call has joined.
    written: Revision,
    /// An earlier call has created the key, and may have returned the lock.
    may_be_held: bool,
}

/// The surroundings of a place at one revision.
struct Position {
    header: Option<ResponseHeader>,
    own: KeyValue,
    predecessor: Option<KeyValue>,
}

impl Participant {
    async fn run(self, call: oneshot::Sender<Result<Acquired>>) {
        if let Err(status) = self.take_part(call).await {
            tracing::debug!(%status, "the key of an ended call was not deleted; it ends with its lease");
        }
    }

    /// Answers the call, and leaves the queue unless it has received the lock.
    async fn take_part(&self, mut call: oneshot::Sender<Result<Acquired>>) -> Result<()> {
        let service = &self.session.service;
        let place = match self.join().await {
            Ok(mut place) => {
                let outcome = tokio::select! {
                    outcome = self.wait(&mut place) => outcome,
                    () = call.closed() => Err(errors::STOPPED),
                };
                let is_acquired = outcome.is_ok();
                if call.send(outcome).is_ok() && is_acquired {
                    return Ok(());
                }
                place
            }
            Err(status) => {
                let is_unknown = status == errors::TIMED_OUT;
                // The call may have ended already.
                let _ = call.send(Err(status));
                if !is_unknown || service.retry(|| self.prevent_join()).await? {
                    return Ok(());
                }
                service.retry(|| self.join()).await?
            }
        };
        service.retry(|| self.leave(&place)).await
    }

    /// Writes the key; a repetition returns the first result. An existing key keeps its place, because a put does
    /// not change the revision that created it.
    async fn join(&self) -> Result<Place> {
        let get = Op::Get {
            keys: Keys::One(&self.put.key),
            shape: Shape::KeysOnly,
            limit: None,
        };
        let result = self.write_once(vec![get, put_op(&self.put)]).await?;
        let existing = result.read(0).first().map(|kv| kv.record.create_revision);
        Ok(Place {
            own: LeaderKey {
                name: self.name.clone(),
                key: self.put.key.clone(),
                rev: existing.unwrap_or(result.revision).0.cast_signed(),
                lease: self.put.lease,
            },
            written: result.revision,
            may_be_held: existing.is_some(),
        })
    }

    /// Uses up the idempotency key of a join whose outcome is unknown. Returns false if the join came first.
    async fn prevent_join(&self) -> Result<bool> {
        match self.write_once(Vec::new()).await {
            Err(status) if status.code == Code::FailedPrecondition => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }

    async fn write_once(&self, then: Vec<Op<'_>>) -> Result<TxnResult> {
        let txn = Command::Txn(Txn {
            then,
            ..Txn::default()
        });
        let txn = CheckedCommand::new(&txn, self.session.limits()).map_err(errors::of_write)?;
        let once = Command::Once {
            idempotency_key: &self.idempotency_key,
            command: txn.encoded(),
        };
        match self.session.write(&once).await? {
            (_, Answer::Txn(result)) => Ok(result),
            (_, other) => Err(errors::unexpected(&other)),
        }
    }

    /// Waits until the place is the first one, also through times without a leader.
    async fn wait(&self, place: &mut Place) -> Result<Acquired> {
        let (session, service) = (&self.session, &self.session.service);
        loop {
            let position = service.retry(|| position(session, &place.own)).await?;
            let Some(predecessor) = position.predecessor else {
                let header = match position.own.mod_revision.cast_unsigned() == place.written.0 {
                    true => position.header,
                    false => service.retry(|| self.write_again(&place.own)).await?,
                };
                return Ok((header, place.own.clone()));
            };
            place.may_be_held = false;
            let seen = records::revision_of(position.header.as_ref());
            tokio::select! {
                changed = service.retry(|| next_change(session, KeySpan::one(&predecessor.key), seen)) => changed?,
                changed = service.retry(|| next_change(session, KeySpan::one(&self.put.key), seen)) => changed?,
            };
        }
    }

    async fn write_again(&self, own: &LeaderKey) -> Result<Option<ResponseHeader>> {
        let (header, result) = execute(&self.session, if_present(own, vec![put_op(&self.put)])).await?;
        result.succeeded().then_some(header).ok_or(EXPIRED)
    }

    async fn leave(&self, place: &Place) -> Result<()> {
        let session = self.session.for_cleanup();
        if place.may_be_held && position(&session, &place.own).await?.predecessor.is_none() {
            return Ok(());
        }
        let keys = Keys::One(&self.put.key);
        let (test, previous) = (
            Test::ModRevision(Relation::Equal, place.written),
            Previous::Unwanted,
        );
        let txn = Txn {
            compare: vec![Compare { keys, test }],
            then: vec![Op::Delete { keys, previous }],
            otherwise: Vec::new(),
        };
        execute(&session, txn).await.map(drop)
    }
}

async fn position(session: &Session, own: &LeaderKey) -> Result<Position> {
    let youngest = RangeRequest {
        limit: 2,
        keys_only: true,
        max_create_revision: own.rev,
        ..by_age(&own.name, SortOrder::Descend)
    };
    let found = range(session, youngest).await?;
    let mut kvs = found.kvs.into_iter();
    Ok(Position {
        header: found.header,
        own: kvs.next().filter(|kv| kv.key == own.key).ok_or(EXPIRED)?,
        predecessor: kvs.next(),
    })
}
