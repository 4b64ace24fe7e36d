//! Joining the queue of a lock or election, waiting in it, and leaving it.
//!
//! A call that ends without the lock deletes its key, as soon as there is a majority. By then the client may have
//! repeated the call at another node, and may hold the lock with the same key. Three rules protect it:
//! - A call returns the lock only if the last write of the key is its own. Otherwise it writes again.
//! - A call deletes the key only if the last write is its own, and no call can have returned the lock before that write. That is so
//!   if it has created the key, or has taken it over behind a predecessor.
//! - The first write of a call leaves an existing key alone. So it disturbs no later call, however late it comes.

use bytes::Bytes;
use raftkv_etcd::messages::{
    CampaignRequest, KeyValue, LeaderKey, LeaseGrantRequest, PutRequest, RangeRequest, ResponseHeader,
    SortOrder,
};
use raftkv_etcd::{Code, Status};
use raftkv_node::rights::Need;
use raftkv_protocol::{
    self as native, Answer, CheckedCommand, Command, Compare, KeySpan, Keys, Op, Owner, Relation, Request,
    Revision, Shape, Test, Txn, TxnResult,
};
use raftkv_store::LOCK_KEY_OWNER;
use tokio::sync::oneshot;

use super::{by_age, created_at, deletion, next_change, participants};
use crate::etcd::range::range;
use crate::etcd::session::Session;
use crate::etcd::txn::{execute, put_op};
use crate::etcd::{Result, errors, lease, records};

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
        written: None,
        unconfirmed: None,
    };
    session.depend_on(|| Some(Need::Write(KeySpan::one(&participant.put.key))));
    let (call, outcome) = oneshot::channel();
    session.service.settings.stop.spawn(participant.run(call));
    outcome.await.map_err(|_| errors::STOPPED)?
}

/// The work of one call. It is a task of its own, which outlives the call only to take back what that has written.
struct Participant {
    session: Session,
    name: Bytes,
    put: PutRequest,
    /// The revision of the write that this call has to take back if it fails.
    written: Option<Revision>,
    /// Such a write whose outcome is not known yet.
    unconfirmed: Option<Claim>,
}

/// A write that makes a call responsible for the key.
#[derive(Clone)]
struct Claim {
    idempotency_key: Vec<u8>,
    /// The key in place, and the one before it in the queue; `None`: the write creates the key.
    takes_over: Option<[KeyValue; 2]>,
}

/// The surroundings of a key at one revision.
struct Position {
    header: Option<ResponseHeader>,
    own: KeyValue,
    predecessor: Option<KeyValue>,
}

impl Participant {
    /// Answers the call, and leaves the queue unless it has received the lock.
    async fn run(mut self, mut call: oneshot::Sender<Result<Acquired>>) {
        let outcome = tokio::select! {
            biased;
            () = call.closed() => Err(errors::STOPPED),
            outcome = self.acquire() => outcome,
        };
        let is_acquired = outcome.is_ok();
        if call.send(outcome).is_ok() && is_acquired {
            return;
        }
        if let Err(status) = self.leave().await {
            tracing::debug!(%status, "the key of an ended call was not deleted; it ends with its lease");
        }
    }

    async fn acquire(&mut self) -> Result<Acquired> {
        loop {
            let own = self.join().await?;
            match self.wait(&own).await? {
                Some(acquired) => return Ok(acquired),
                None if self.written.is_some() => return Err(EXPIRED),
                // The earlier call that had created the key has taken it back.
                None => {}
            }
        }
    }

    /// Creates the key, unless it exists.
    async fn join(&mut self) -> Result<LeaderKey> {
        let claim = Claim::new(None)?;
        self.unconfirmed = Some(claim.clone());
        let outcome = self.send(&claim).await;
        if outcome.as_ref().is_err_and(|status| *status != errors::TIMED_OUT) {
            self.unconfirmed = None;
        }
        let result = outcome?;
        self.confirmed(&result);
        let created = match result.succeeded() {
            true => result.revision,
            false => {
                result
                    .read(0)
                    .first()
                    .ok_or_else(errors::defect)?
                    .record
                    .create_revision
            }
        };
        Ok(LeaderKey {
            name: self.name.clone(),
            key: self.put.key.clone(),
            rev: created.0.cast_signed(),
            lease: self.put.lease,
        })
    }

    /// Waits until the key is the first one, also through times without a leader. `None`: the key is gone.
    async fn wait(&mut self, own: &LeaderKey) -> Result<Option<Acquired>> {
        let session = &self.session.clone();
        let service = &session.service;
        loop {
            let Some(position) = service.retry(|| position(session, own)).await? else {
                return Ok(None);
            };
            match position.predecessor {
                None if self.written == Some(Revision(position.own.mod_revision.cast_unsigned())) => {
                    return Ok(Some((position.header, own.clone())));
                }
                None => {
                    let (header, result) = service.retry(|| self.write_again(&position.own)).await?;
                    if result.succeeded() {
                        return Ok(Some((header, own.clone())));
                    }
                }
                Some(predecessor) if self.written.is_none() => {
                    let claim = Claim::new(Some([position.own, predecessor]))?;
                    self.unconfirmed = Some(claim.clone());
                    let result = service.retry(|| self.send(&claim)).await?;
                    self.confirmed(&result);
                }
                Some(predecessor) => {
                    let seen = records::revision_of(position.header.as_ref());
                    let changed = |key| service.retry(move || next_change(session, KeySpan::one(key), seen));
                    tokio::select! {
                        changed = changed(&predecessor.key) => changed?,
                        changed = changed(&own.key) => changed?,
                    };
                }
            }
        }
    }

    fn confirmed(&mut self, result: &TxnResult) {
        self.unconfirmed = None;
        self.written = result.succeeded().then_some(result.revision);
    }

    /// Sends a claim; a repetition returns the first result. A key in place keeps its place, because a put does not change the
    /// revision that created it.
    async fn send(&self, claim: &Claim) -> Result<TxnResult> {
        let compare = match &claim.takes_over {
            None => vec![created_at(&self.put.key, 0)],
            Some(kvs) => Vec::from_iter(kvs.iter().map(|kv| created_at(&kv.key, kv.create_revision))),
        };
        let get = Op::Get {
            keys: Keys::One(&self.put.key),
            shape: Shape::KeysOnly,
            limit: None,
        };
        let txn = Txn {
            compare,
            then: vec![put_op(&self.put)],
            otherwise: vec![get],
        };
        self.write_once(claim, txn).await
    }

    /// Uses up the idempotency key of a claim whose outcome is unknown. Returns false if the claim came first.
    async fn prevent(&self, claim: &Claim) -> Result<bool> {
        match self.write_once(claim, Txn::default()).await {
            Err(status) if status.code == Code::FailedPrecondition => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }

    async fn write_once(&self, claim: &Claim, txn: Txn<'_>) -> Result<TxnResult> {
        let txn = CheckedCommand::new(&Command::Txn(txn), self.session.limits()).map_err(errors::of_write)?;
        let once = Command::Once {
            idempotency_key: &claim.idempotency_key,
            command: txn.encoded(),
        };
        match self.session.write(&once).await? {
            (_, Answer::Txn(result)) => Ok(result),
            (_, other) => Err(errors::unexpected(&other)),
        }
    }

    /// Keeps other calls from deleting the key. If one of them has written it after this call did, its value is the newer one.
    async fn write_again(&self, own: &KeyValue) -> Result<(Option<ResponseHeader>, TxnResult)> {
        let put = PutRequest {
            value: self.written.map_or(&self.put.value, |_| &own.value).clone(),
            ..self.put.clone()
        };
        let txn = if_unchanged(&own.key, Revision(own.mod_revision.cast_unsigned()), put_op(&put));
        execute(&self.session, txn).await
    }

    async fn leave(&mut self) -> Result<()> {
        let service = self.session.service.clone();
        if let Some(claim) = self.unconfirmed.take()
            && !service.retry(|| self.prevent(&claim)).await?
        {
            let result = service.retry(|| self.send(&claim)).await?;
            self.confirmed(&result);
        }
        let Some(written) = self.written else {
            return Ok(());
        };
        let delete = || if_unchanged(&self.put.key, written, deletion(&self.put.key));
        let session = self.session.for_cleanup();
        service.retry(|| execute(&session, delete())).await.map(drop)
    }
}

impl Claim {
    fn new(takes_over: Option<[KeyValue; 2]>) -> Result<Claim> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| errors::own(Code::Internal, &error.to_string()))?;
        Ok(Claim {
            idempotency_key: Owner::of(LOCK_KEY_OWNER).idempotency_key(&random),
            takes_over,
        })
    }
}

/// A transaction that runs an operation if the last write of a key has this revision.
fn if_unchanged<'a>(key: &'a [u8], written: Revision, op: Op<'a>) -> Txn<'a> {
    Txn {
        compare: vec![Compare {
            keys: Keys::One(key),
            test: Test::ModRevision(Relation::Equal, written),
        }],
        then: vec![op],
        otherwise: Vec::new(),
    }
}

/// `None`: the key is gone.
async fn position(session: &Session, own: &LeaderKey) -> Result<Option<Position>> {
    let youngest = RangeRequest {
        limit: 2,
        max_create_revision: own.rev,
        ..by_age(&own.name, SortOrder::Descend)
    };
    let found = range(session, youngest).await?;
    let mut kvs = found.kvs.into_iter();
    Ok(kvs.next().filter(|kv| kv.key == own.key).map(|own| Position {
        header: found.header,
        own,
        predecessor: kvs.next(),
    }))
}
