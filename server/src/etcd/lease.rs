//! The service `Lease`. etcd counts in seconds, the store in milliseconds.

mod keep_alive;

use bytes::Bytes;
use raftkv_etcd::messages::{
    Done, Empty, Lease, LeaseGrantRequest, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, CheckedCommand, Command, Consistency, Header, Holdings,
    HoldingsQuestion, LeaseId, LeaseQuery, LeaseState, MAX_PAGE_LEASES, MAX_TTL_MS, Owner, Request,
    key_after,
};

pub(super) use self::keep_alive::keep_alive;
use super::session::Session;
use super::{Result, errors, records};

/// etcd's bounds of a time to live, in seconds. A shorter one is raised, a longer one refused.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;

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
    if !session.is_metered()? {
        return Ok(());
    }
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
        .permits(&raftkv_node::rights::Need::Read(raftkv_protocol::KeySpan::all()));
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

/// Removes the leases without keys that are not those of the user. Only their ids protect them.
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
            .is_some_and(|holder| lease.key_count > 0 || *holder == own)
    });
    Ok(())
}
