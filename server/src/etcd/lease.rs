//! The service `Lease`. etcd counts in seconds, the store in milliseconds.

use std::future::{Ready, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, join_all};
use futures_util::stream::{self, Stream, StreamExt};
use raftkv_etcd::messages::{
    Done, Empty, Lease, LeaseGrantRequest, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use raftkv_protocol::internal::{Holdings, HoldingsQuestion};
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, CheckedCommand, Command, Consistency, Header, LeaseId, LeaseQuery,
    LeaseState, MAX_PAGE_LEASES, MAX_TTL_MS, Owner, Request, key_after,
};
use tokio::time::Instant;

use super::call::Requests;
use super::session::Session;
use super::{Result, errors, records};
use crate::rights::Need;
use crate::runtime::Absence;

/// etcd's bounds of a time to live, in seconds. A shorter one is raised, a longer one refused.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;

/// Maximum number of renewals in one log entry.
const RENEWALS_AT_ONCE: usize = 1000;

/// Time for which a renewal holds up the later ones of its stream. Then each lease of its batch is renewed on its own.
const PATIENCE: Duration = Duration::from_millis(250);

/// Number of keys of a lease that are read at once. The node thread copies them.
const KEYS_PER_PAGE: u32 = 10_000;

/// Converts a granted time. It is rounded up, because 0 means that the lease has ended.
fn granted_seconds(ttl_ms: u64) -> i64 {
    ttl_ms.div_ceil(1000).cast_signed()
}

pub(super) async fn grant(session: &Session, request: LeaseGrantRequest) -> Result<LeaseResponse> {
    session.check_named()?;
    if request.ttl > MAX_TTL {
        return Err(errors::TTL_TOO_LARGE);
    }
    let ttl_ms = (request.ttl.max(MIN_TTL).cast_unsigned() * 1000).min(MAX_TTL_MS);
    match session
        .write(&Command::GrantLease {
            id: records::lease(request.id),
            ttl_ms,
        })
        .await?
    {
        (header, Answer::LeaseGranted { id, ttl_ms }) => Ok(LeaseResponse {
            header: records::header(&header),
            id: id.0.cast_signed(),
            ttl: granted_seconds(ttl_ms),
        }),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// Refuses the leases of others to a client with the rate 0. Renewals and revocations have no meter that would.
fn check_rate_0(session: &Session, command: &Command<'_>) -> Result<()> {
    let command = CheckedCommand::new(command, session.limits()).map_err(errors::of_write)?;
    session.count(&Request::Write(command))
}

pub(super) async fn revoke(session: &Session, lease: Lease) -> Result<Done> {
    let id = LeaseId(lease.id.cast_unsigned());
    let revocation = Command::RevokeLease { id };
    check_rate_0(session, &revocation)?;
    match session.write(&revocation).await? {
        (header, Answer::LeaseRevoked { revision, .. }) => Ok(Done {
            header: records::header_at(&header, revision),
        }),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// Answers the requests in turn. Those that have arrived together are renewed together.
///
/// A renewal that waits for a stalled disk must not let the other leases of its stream end. Later answers overtake it, and
/// clients tell them by their ids.
pub(super) fn keep_alive(
    session: Session,
    requests: Requests<Lease>,
) -> impl Stream<Item = Result<LeaseResponse>> {
    let batches = stream::unfold(Some((session, requests)), |open| async move {
        let (session, mut requests) = open?;
        match renew_next(&session, &mut requests).await.transpose()? {
            Ok(renewals) => Some((renewals, Some((session, requests)))),
            Err(status) => Some((vec![finished(Err(status))], None)),
        }
    });
    batches.flat_map(stream::iter).buffer_unordered(RENEWALS_AT_ONCE)
}

/// A renewal that has its response, or is still under way.
type Renewal = Either<Ready<Result<LeaseResponse>>, BoxFuture<'static, Result<LeaseResponse>>>;

fn finished(response: Result<LeaseResponse>) -> Renewal {
    Either::Left(ready(response))
}

/// Takes the requests that have arrived, and waits for their renewal up to [`PATIENCE`]. Returns `None` at the end.
async fn renew_next(session: &Session, requests: &mut Requests<Lease>) -> Result<Option<Vec<Renewal>>> {
    let Some(first) = requests.next().await? else {
        return Ok(None);
    };
    let mut leases = vec![first];
    while leases.len() < RENEWALS_AT_ONCE
        && let Some(Some(lease)) = requests.next().now_or_never().transpose()?
    {
        leases.push(lease);
    }
    session.use_token()?;
    session.depend_on(|| Some(Need::Listed));
    let each = || leases.iter().map(|lease| renew_alone(session.clone(), lease.id));
    let renewals = match tokio::time::timeout(PATIENCE, renew(session, &leases)).await {
        Err(_) => each().map(|late| Either::Right(late.boxed())).collect(),
        // The client may not write all keys of some lease, or has the rate 0 and it is not its own. Such a lease ends the
        // stream as in etcd, after the others were renewed.
        Ok(Err(status))
            if status == errors::PERMISSION_DENIED || errors::rate_limit_in(&status).is_some() =>
        {
            let mut responses = join_all(each()).await;
            responses.sort_by_key(Result::is_err);
            responses.into_iter().map(finished).collect()
        }
        Ok(responses) => responses?.into_iter().map(Ok).map(finished).collect(),
    };
    Ok(Some(renewals))
}

/// Renews one lease. Under the access file a denied one is reported as ended.
async fn renew_alone(session: Session, id: i64) -> Result<LeaseResponse> {
    match renew(&session, &[Lease { id }]).await {
        Ok(mut responses) => Ok(responses.swap_remove(0)),
        Err(status) if status == errors::PERMISSION_DENIED && !session.has_users() => {
            let header = records::header(&session.service.status().await?.0);
            Ok(LeaseResponse { header, id, ttl: 0 })
        }
        Err(status) => Err(status),
    }
}

/// Renews the leases that the client may use. The others are reported as ended, because an error would end the stream for
/// all of them.
async fn renew(session: &Session, leases: &[Lease]) -> Result<Vec<LeaseResponse>> {
    let ids = leases.iter().map(|lease| LeaseId(lease.id.cast_unsigned()));
    let own: Vec<LeaseId> = ids.clone().filter(|id| !session.is_foreign(*id)).collect();
    let (header, times) = match own.is_empty() {
        true => (session.service.status().await?.0, Vec::new()),
        false => match write_renewal(session, &Command::RenewLeases { ids: own }).await? {
            (header, Answer::LeasesRenewed(times)) => (header, times),
            (_, other) => return Err(errors::unexpected(&other)),
        },
    };
    let mut times = times.into_iter();
    let response = |id: LeaseId| LeaseResponse {
        header: records::header(&header),
        id: id.0.cast_signed(),
        ttl: match session.is_foreign(id) {
            true => 0,
            false => times.next().flatten().map_or(0, granted_seconds),
        },
    };
    Ok(ids.map(response).collect())
}

/// Writes a renewal. A short lease cannot wait for the timeout of a leader that is cut off, so the renewal is
/// repeated at each new leader. Without one it fails early, and the client continues at another node.
async fn write_renewal(session: &Session, renewal: &Command<'_>) -> Result<(Header, Answer)> {
    check_rate_0(session, renewal)?;
    let service = &session.service;
    let state = service.node.state();
    let deadline = Instant::now() + service.settings.request_timeout;
    loop {
        tokio::select! {
            biased;
            () = state.leader_absent(Absence::Short) => return Err(errors::TIMED_OUT),
            outcome = service.retry(|| session.write(renewal)) => return outcome,
            () = state.leader_after(state.leader_term()) => {}
            () = tokio::time::sleep_until(deadline) => return Err(errors::TIMED_OUT),
        }
    }
}

/// Fails if a refused command uses a lease that does not exist. Such an id belongs to nobody, and clients
/// replace their lease only after this error.
pub(super) async fn check_existence(session: &Session, command: &Command<'_>) -> Result<()> {
    if let Some(id) = command
        .used_leases()
        .into_iter()
        .find(|id| session.is_foreign(*id))
    {
        look_up(session, id).await?.1.ok_or(errors::LEASE_NOT_FOUND)?;
    }
    Ok(())
}

/// Reads a lease without its keys, and without a check of permissions.
async fn look_up(session: &Session, id: LeaseId) -> Result<(Header, Option<LeaseState>)> {
    read_page(session, id, Bytes::new(), 0).await
}

async fn read_page(
    session: &Session,
    id: LeaseId,
    from: Bytes,
    limit: u32,
) -> Result<(Header, Option<LeaseState>)> {
    match session
        .service
        .ask(Request::LeaseKeys { id, from, limit })
        .await?
    {
        (header, Answer::Lease(state)) => Ok((header, state)),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// Reads a lease with all its keys, and passes each key to `check`. A key that is attached or detached between two
/// pages may be listed or not.
async fn look_up_with_keys(
    session: &Session,
    id: LeaseId,
    check: impl Fn(&Bytes) -> Result<()>,
) -> Result<(Header, Option<LeaseState>)> {
    let mut held = session.service.memory.response();
    let size = |(_, page): &(Header, Option<LeaseState>)| {
        let keys = page.iter().flat_map(|state| &state.keys);
        keys.map(|key| size_of_val(key) + key.len()).sum()
    };
    let mut keys: Vec<Bytes> = Vec::new();
    loop {
        let from = keys.last().map(|last| key_after(last)).unwrap_or_default();
        let read = || read_page(session, id, from.clone(), KEYS_PER_PAGE);
        let (header, page) = held.add(read, size).await?;
        let Some(mut state) = page else {
            return Ok((header, None));
        };
        state.keys.iter().try_for_each(&check)?;
        let is_last = state.keys.is_empty() || state.keys.len() as u64 == state.key_count;
        keys.append(&mut state.keys);
        if is_last {
            state.keys = keys;
            return Ok((header, Some(state)));
        }
    }
}

fn check_read(session: &Session, key: &Bytes) -> Result<()> {
    let (key, consistency) = (key.clone(), Consistency::Linearizable);
    session.admit(Request::Get { key, consistency }).map(drop)
}

pub(super) async fn time_to_live(
    session: &Session,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse> {
    let id = LeaseId(request.id.cast_unsigned());
    let admitted = match session.admit(Request::Lease(LeaseQuery::One(id))) {
        Err(status) if status != errors::PERMISSION_DENIED => return Err(status),
        admitted => admitted,
    };
    let (header, state) = match request.keys && admitted.is_ok() {
        true => look_up_with_keys(session, id, |key| check_read(session, key)).await?,
        false => look_up(session, id).await?,
    };
    if state.is_some() {
        admitted?;
    }
    Ok(LeaseTimeToLiveResponse {
        header: records::header(&header),
        id: request.id,
        ttl: state
            .as_ref()
            .map_or(-1, |state| (state.remaining_ms / 1000).cast_signed()),
        granted_ttl: state.as_ref().map_or(0, |state| granted_seconds(state.ttl_ms)),
        keys: state.map(|state| state.keys).unwrap_or_default(),
    })
}

pub(super) async fn list(session: &Session, _: Empty) -> Result<LeaseLeasesResponse> {
    // A user may list the leases also with less than all keys, if that includes the keys of the leases.
    let reads_all = session
        .login
        .permits(&crate::rights::Need::Read(raftkv_protocol::KeySpan::all()));
    let is_partial = !reads_all && session.has_users() && session.login.name().is_some();
    if !is_partial {
        session.admit(Request::Lease(LeaseQuery::After(LeaseId(0))))?;
    }
    let (mut leases, mut after) = (Vec::new(), LeaseId(0));
    loop {
        let (header, mut page) = match session
            .service
            .ask(Request::Lease(LeaseQuery::After(after)))
            .await?
        {
            (header, Answer::Leases(page)) => (header, page),
            (_, other) => return Err(errors::unexpected(&other)),
        };
        for listed in page.iter().filter(|listed| is_partial && listed.key_count > 0) {
            look_up_with_keys(session, listed.id, |key| check_read(session, key)).await?;
        }
        let last = page
            .last()
            .filter(|_| page.len() == MAX_PAGE_LEASES)
            .map(|last| last.id);
        if is_partial {
            hide_foreign(session, &mut page).await?;
        }
        leases.extend(page.iter().map(|state| Lease {
            id: state.id.0.cast_signed(),
        }));
        let Some(last) = last else {
            return Ok(LeaseLeasesResponse {
                header: records::header(&header),
                leases,
            });
        };
        after = last;
    }
}

/// Removes the leases of other users that have no keys. Only their ids protect them.
async fn hide_foreign(session: &Session, page: &mut Vec<LeaseState>) -> Result<()> {
    let question = HoldingsQuestion::HoldersOf(page.iter().map(|lease| lease.id).collect());
    let request = Request::Auth(Box::new(AuthRequest::Holdings(question)));
    let (_, answer) = session.service.ask(request).await?;
    let Answer::Auth(auth) = &answer else {
        return Err(errors::unexpected(&answer));
    };
    let AuthAnswer::Holdings(Holdings::Holders(holders)) = &**auth else {
        return Err(errors::unexpected(&answer));
    };
    let mut holders = holders.iter();
    let own = session.login.name().map(Owner::of);
    page.retain(|lease| {
        holders
            .next()
            .is_some_and(|holder| lease.key_count > 0 || holder.is_none() || *holder == own)
    });
    Ok(())
}
