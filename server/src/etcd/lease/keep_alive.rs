//! The stream `LeaseKeepAlive`.
//!
//! Requests are answered in turn, and those that have arrived together are renewed together. Some renewals need the disks.
//! If those stall, such renewals wait in a queue, and must not let the other leases of the stream end. Later answers overtake
//! them, and clients tell the answers by their ids.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture, join_all};
use futures_util::stream::{self, Stream, TryStreamExt};
use raftkv_etcd::messages::{Lease, LeaseResponse};
use raftkv_node::rights::Need;
use raftkv_protocol::{Answer, Command, Header, LeaseId};
use tokio::time::{Instant, timeout};

use super::{check_rate_0, granted_seconds, look_up};
use crate::etcd::call::Requests;
use crate::etcd::session::Session;
use crate::etcd::{Result, errors, records};
use crate::runtime::Absence;

/// Maximum number of renewals in one log entry.
const RENEWALS_AT_ONCE: usize = 1000;

/// Number of waiting renewals from which a stream takes no more requests.
const MAX_WAITING: usize = 100_000;

/// Time for which renewals hold up the later ones of their stream.
const PATIENCE: Duration = Duration::from_millis(250);

/// Time within which most renewals are answered. Only the others watch for a change of the leader.
const QUICK: Duration = Duration::from_millis(10);

/// Time within which a node that reaches its leader has read a lease. Reads need no sync.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Time after a renewal within which the next one needs no disk. The leader permits a minute, but a follower's clock can lag.
const RECENT_MS: u64 = 45_000;

type Responses = Vec<Result<LeaseResponse>>;

pub(in crate::etcd) fn keep_alive(
    session: Session,
    requests: Requests<Lease>,
) -> impl Stream<Item = Result<LeaseResponse>> {
    let renewer = Renewer {
        session,
        requests: Some(requests),
        waiting: VecDeque::new(),
        under_way: None,
    };
    let batches = stream::try_unfold(renewer, |mut renewer| async move {
        let responses = renewer.next().await?;
        Result::Ok(responses.map(|responses| (stream::iter(responses), renewer)))
    });
    batches.try_flatten()
}

struct Renewer {
    session: Session,
    /// `None`: the client has sent its last request.
    requests: Option<Requests<Lease>>,
    /// The renewals that wait for the disks, and the batch of them that is being written.
    waiting: VecDeque<Lease>,
    under_way: Option<BoxFuture<'static, Result<Responses>>>,
}

impl Renewer {
    /// The responses of the next batch; `None` at the end.
    async fn next(&mut self) -> Result<Option<Responses>> {
        loop {
            if self.under_way.is_none() && !self.waiting.is_empty() {
                let count = self.waiting.len().min(RENEWALS_AT_ONCE);
                let leases = self.waiting.drain(..count).collect();
                self.under_way = Some(renew_patiently(self.session.clone(), leases).boxed());
            }
            let has_room = self.waiting.len() < MAX_WAITING;
            let requests = self.requests.as_mut().filter(|_| has_room);
            tokio::select! {
                biased;
                Some(responses) = OptionFuture::from(self.under_way.as_mut()) => {
                    self.under_way = None;
                    return responses.map(Some);
                }
                Some(leases) = OptionFuture::from(requests.map(arrived)) => match leases? {
                    Some(leases) => return self.renew_or_queue(leases).await.map(Some),
                    None => self.requests = None,
                },
                else => return Ok(None),
            }
        }
    }

    /// Renews the leases that need no stalled disk, and queues the others.
    async fn renew_or_queue(&mut self, leases: Vec<Lease>) -> Result<Responses> {
        let session = &self.session;
        session.use_token()?;
        session.depend_on(|| Some(Need::Listed));
        if self.under_way.is_none()
            && let Ok(responses) = timeout(PATIENCE, renew_all(session, &leases)).await
        {
            return responses;
        }
        let are_recent = join_all(leases.iter().map(|lease| is_recent(session, lease.id))).await;
        let mut recent = Vec::new();
        for (lease, is_recent) in leases.into_iter().zip(are_recent) {
            match is_recent {
                Some(true) => recent.push(lease),
                _ => self.waiting.push_back(lease),
            }
        }
        if recent.is_empty() {
            return Ok(Vec::new());
        }
        let responses = timeout(PATIENCE, renew_all(session, &recent)).await;
        responses.unwrap_or_else(|_| {
            self.waiting.extend(recent);
            Ok(Vec::new())
        })
    }
}

/// Waits for a request, and takes all that have arrived. Returns `None` at the end.
async fn arrived(requests: &mut Requests<Lease>) -> Result<Option<Vec<Lease>>> {
    let Some(first) = requests.next().await? else {
        return Ok(None);
    };
    let mut leases = vec![first];
    while leases.len() < RENEWALS_AT_ONCE
        && let Some(Some(lease)) = requests.next().now_or_never().transpose()?
    {
        leases.push(lease);
    }
    Ok(Some(leases))
}

/// Returns whether a lease exists and was renewed recently; `None`: the read has failed.
async fn is_recent(session: &Session, id: i64) -> Option<bool> {
    let read = timeout(READ_TIMEOUT, look_up(session, LeaseId(id.cast_unsigned())));
    let (_, lease) = read.await.ok()?.ok()?;
    Some(lease.is_some_and(|lease| lease.ttl_ms.saturating_sub(lease.remaining_ms) < RECENT_MS))
}

/// Repeats renewals that time out, as long as reads succeed. Another node could not serve the client better then.
async fn renew_patiently(session: Session, leases: Vec<Lease>) -> Result<Responses> {
    loop {
        match renew_all(&session, &leases).await {
            Err(status)
                if status == errors::TIMED_OUT && is_recent(&session, leases[0].id).await.is_some() => {}
            responses => return responses,
        }
    }
}

/// Renews a batch. The client may not write all keys of some lease, or has the rate 0 and it is not its own. Such a lease ends
/// the stream as in etcd, after the others were renewed.
async fn renew_all(session: &Session, leases: &[Lease]) -> Result<Responses> {
    match renew(session, leases).await {
        Err(status) if status == errors::PERMISSION_DENIED || errors::rate_limit_in(&status).is_some() => {
            let mut responses = join_all(leases.iter().map(|lease| renew_alone(session, lease.id))).await;
            responses.sort_by_key(Result::is_err);
            Ok(responses)
        }
        responses => Ok(responses?.into_iter().map(Ok).collect()),
    }
}

/// Renews one lease. Under the access file a denied one is reported as ended.
async fn renew_alone(session: &Session, id: i64) -> Result<LeaseResponse> {
    match renew(session, &[Lease { id }]).await {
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
/// repeated at each new leader. Without one, a client that has sent `hasleader` gets an early failure, and continues
/// at another node.
async fn write_renewal(session: &Session, renewal: &Command<'_>) -> Result<(Header, Answer)> {
    check_rate_0(session, renewal)?;
    let service = &session.service;
    let state = service.node.state();
    let deadline = Instant::now() + service.timeout();
    let is_absent =
        || state.leader_term().is_none() && state.leader_absent(Absence::Short).now_or_never().is_some();
    loop {
        if session.requires_leader && is_absent() {
            return Err(errors::TIMED_OUT);
        }
        let (term, mut outcome) = (
            state.leader_term(),
            pin!(service.retry(|| session.write(renewal))),
        );
        if let Ok(outcome) = timeout(QUICK, &mut outcome).await {
            return outcome;
        }
        tokio::select! {
            biased;
            () = state.leader_absent(Absence::Short), if session.requires_leader => return Err(errors::TIMED_OUT),
            outcome = outcome => return outcome,
            () = state.leader_after(term) => {}
            () = tokio::time::sleep_until(deadline) => return Err(errors::TIMED_OUT),
        }
    }
}
