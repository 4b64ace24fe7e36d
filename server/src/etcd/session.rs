//! The context of a call: its client, and access to the node.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use raftkv_etcd::Code;
use raftkv_node::rights::{Need, Needs};
use raftkv_protocol::{
    Answer, AuthAnswer, AuthRequest, CheckedCommand, Command, Consistency, ErrorCode, Failure, Header,
    KeySpan, LeaseId, Limits, NodeId, Reason, Request, RequestId, Revision, RuleSource, Status,
};
use raftkv_replica::{Gate, Patience};
use raftkv_store::client::ClientKey;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::ending::RIGHTS_CHANGED;
use super::idempotency::IdempotencyKey;
use super::key_counts::KeyCounts;
use super::{Result, errors, lease};
use crate::access::{Admitted, Login, Meter, audit};
use crate::config::LimitFlags;
use crate::metrics::{CallCounts, Refusals, RequestKind, Statistics};
use crate::permits::Permits;
use crate::runtime::{Absence, MemoryBudget, NodeHandle, Scratch, Stop};

/// Pages that are read at the same time: half of the node's limit. Further ones wait, where the node would
/// refuse them.
const CONCURRENT_PAGES: usize = 32;

/// The most of these pages that only count keys, so that a short listing does not wait for the steps of counts.
const CONCURRENT_COUNTS: usize = CONCURRENT_PAGES / 2;

/// Sorted or filtered responses to `RangeStream` that are sent at the same time.
const CONCURRENT_LARGE_RANGES: usize = 4;

/// Snapshots that are prepared or sent at the same time. Each has a copy of all records on disk.
const CONCURRENT_SNAPSHOTS: usize = 2;

/// Pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Time-out of a patient call of the gateway at a node that is starting. A starting etcd lets such calls wait, and gRPC calls
/// wait in their handshake (R162).
const WAIT_FOR_START: Duration = Duration::from_secs(60);

/// Limits and properties of the port.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) limits: Limits,
    pub(crate) flags: LimitFlags,
    pub(crate) request_timeout: Duration,
    pub(crate) body_timeout: Duration,
    pub(crate) has_tls: bool,
    pub(crate) has_gateway: bool,
    /// Permits for streams of the gateway, each of which occupies a connection.
    pub(crate) endless_answers: Permits,
    /// The step of the stop in which the node still serves.
    pub(crate) stop: Stop,
    pub(crate) memory: MemoryBudget,
    pub(crate) refusals: Refusals,
    pub(crate) scratch: Scratch,
}

/// The node as one client uses it, and the state that all calls share.
#[derive(Debug)]
pub(crate) struct Service {
    pub(super) node: NodeHandle,
    pub(super) memory: MemoryBudget,
    /// The client's deadline for a short call. The node proposes nothing for it afterwards (R161).
    deadline: Option<Instant>,
    shared: Arc<Shared>,
}

impl std::ops::Deref for Service {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// The state that all calls share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) settings: Settings,
    pub(super) pages: Permits,
    pub(super) counts: Permits,
    pub(super) large_ranges: Permits,
    pub(super) beginning_watches: Permits,
    pub(super) snapshots: Arc<Semaphore>,
    pub(super) key_counts: KeyCounts,
    pub(super) calls: CallCounts,
}

impl Service {
    pub(crate) fn new(node: NodeHandle, settings: Settings, calls: CallCounts) -> Service {
        let memory = settings.memory.clone();
        let shared = Arc::new(Shared {
            settings,
            pages: Permits::new(CONCURRENT_PAGES),
            counts: Permits::new(CONCURRENT_COUNTS),
            large_ranges: Permits::new(CONCURRENT_LARGE_RANGES),
            beginning_watches: super::watch::beginning::permits(),
            snapshots: Semaphore::new(CONCURRENT_SNAPSHOTS).into(),
            key_counts: KeyCounts::default(),
            calls,
        });
        Service {
            node,
            memory,
            deadline: None,
            shared,
        }
    }

    /// The service for one call of this client.
    pub(super) fn for_client(
        &self,
        (login, meter): (&Login, Option<Arc<Meter>>),
        patience: Patience,
        deadline: Option<Instant>,
    ) -> Arc<Service> {
        let (node, shared) = (
            self.node
                .for_client(login.client())
                .metered(meter)
                .with_patience(patience),
            self.shared.clone(),
        );
        let memory = self.memory.for_client(node.client().share());
        Arc::new(Service {
            node,
            memory,
            deadline,
            shared,
        })
    }

    /// The same service, except that its requests wait only for an ordinary election.
    pub(super) fn impatient(&self) -> Service {
        Service {
            node: self.node.clone().with_patience(Patience::Election),
            memory: self.memory.clone(),
            deadline: self.deadline,
            shared: self.shared.clone(),
        }
    }

    /// Returns whether the call waits for a leader until its time-out. It does not at a node that has other troubles.
    pub(super) fn is_patient(&self) -> bool {
        self.node.patience() == Patience::Deadline && self.node.state().gate.get().admits_clients()
    }

    /// Time limit for the next request of the call.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout_after(Duration::ZERO)
    }

    /// Time limit for a read of keys. Without a leader, etcd tries reads in rounds of one time-out, and a new read joins the
    /// next round. Clients repeat a read that times out, so an earlier failure would cause more retries than with etcd.
    pub(super) fn read_timeout(&self) -> Duration {
        let round = self.settings.request_timeout;
        let missing = self
            .node
            .state()
            .leader_missing_since()
            .filter(|_| self.is_patient());
        let passed = missing.and_then(|since| since.elapsed().as_nanos().checked_rem(round.as_nanos()));
        self.timeout_after(passed.map_or(Duration::ZERO, |passed| {
            round - Duration::from_nanos(u64::try_from(passed).unwrap_or(0))
        }))
    }

    fn timeout_after(&self, delay: Duration) -> Duration {
        let left = self
            .deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let mut limit = self.settings.request_timeout.saturating_add(delay);
        if self.node.state().gate.is_starting() && self.is_patient() {
            limit = limit.max(WAIT_FOR_START);
        }
        left.unwrap_or(Duration::MAX).min(limit)
    }

    /// The owner of the shares that calls take.
    pub(super) fn owner(&self) -> ClientKey {
        self.node.client().share()
    }

    /// Sends a request at once, without a check of permissions.
    pub(super) fn ask(&self, request: impl Into<Admitted>) -> impl Future<Output = Result<(Header, Answer)>> {
        let request = request.into();
        let kind = RequestKind::of(request.last_request());
        let timeout = match request.last_request() {
            Request::Get { .. } => self.read_timeout(),
            _ => self.timeout(),
        };
        self.node.call(request, timeout).map(move |response| {
            let translate = |failure| self.status_of(kind, failure);
            let response = response.inspect_err(|failure| self.note_refused(kind, failure.code));
            let response = response.map_err(translate)?;
            Ok((self.public(response.header), response.outcome.map_err(translate)?))
        })
    }

    /// Translates the failure of a request.
    fn status_of(&self, kind: RequestKind, failure: Failure) -> raftkv_etcd::Status {
        let is_write = matches!(kind, RequestKind::Write);
        match failure.code {
            // In etcd, only a call with `hasleader` learns why it has failed.
            ErrorCode::NoLeader | ErrorCode::NotLeader if self.is_patient() => match is_write {
                true => errors::DEADLINE_EXCEEDED,
                false => errors::TIMED_OUT,
            },
            // The node serves, so the cluster holds its writes, as during an import.
            ErrorCode::NotServing
                if is_write
                    && Reason::of(&failure).is_none()
                    && self.node.state().gate.get() == Gate::Open =>
            {
                errors::own(Code::Unavailable, &failure.message)
            }
            _ if is_write => errors::of_write(failure),
            _ => errors::of_read(failure),
        }
    }

    /// Counts a call that does not reach the node.
    pub(super) fn note_refused(&self, kind: RequestKind, code: ErrorCode) {
        self.node.state().users.load.refused(self.node.client());
        self.settings.refusals.count(kind, code);
    }

    /// Counts and translates the refusal of a request that does not reach the node.
    pub(super) fn refusal(&self, kind: RequestKind, failure: Failure) -> raftkv_etcd::Status {
        self.note_refused(kind, failure.code);
        errors::of_read(failure)
    }

    /// Replaces the node's identity in a header by its public id.
    fn public(&self, header: Header) -> Header {
        let node = self
            .node
            .state()
            .member_id()
            .map_or(header.node, |id| NodeId(id.0));
        Header { node, ..header }
    }

    /// Waits until the node has applied all acknowledged writes.
    pub(super) async fn catch_up(&self) -> Result<Header> {
        let read = Request::Get {
            key: Bytes::from_static(b"\0"),
            consistency: Consistency::Linearizable,
        };
        Ok(self.ask(read).await?.0)
    }

    /// See [`Users::catch_up`](crate::access::Users::catch_up).
    pub(super) async fn catch_up_with_users(&self) -> Result<()> {
        let node = self.node.with_timeout(self.timeout());
        self.node
            .state()
            .users
            .catch_up(&node)
            .await
            .map_err(errors::of_read)
    }

    pub(super) async fn status(&self) -> Result<(Header, Box<Status>)> {
        match self.ask(Request::Status).await? {
            (header, Answer::Status(status)) => Ok((header, status)),
            (_, other) => Err(errors::unexpected(&other)),
        }
    }

    /// Like [`Service::status`], also during the replay of the log.
    pub(super) async fn probe(&self) -> Result<Box<Status>> {
        let outcome = self.node.probe().await.and_then(|response| response.outcome);
        match outcome.map_err(errors::of_read)? {
            Answer::Status(status) => Ok(status),
            other => Err(errors::unexpected(&other)),
        }
    }

    pub(super) async fn statistics(&self) -> Result<Box<Statistics>> {
        self.node
            .statistics(self.settings.request_timeout)
            .await
            .map_err(errors::of_read)
    }

    /// The oldest readable revision; `None`: history is complete.
    pub(super) fn compacted_at(&self) -> Option<Revision> {
        Some(self.node.state().oldest_revision()).filter(|oldest| *oldest > Revision(1))
    }

    /// Repeats an idempotent step after transient errors, whenever there is a leader. The caller limits the time.
    pub(super) async fn retry<T, F: Future<Output = Result<T>>>(
        &self,
        mut step: impl FnMut() -> F,
    ) -> Result<T> {
        loop {
            match step().await {
                Err(status) if errors::is_transient(&status) => {}
                outcome => return outcome,
            }
            self.pause_until_led().await;
        }
    }

    /// Pauses after a failed request, until there is a leader.
    pub(super) async fn pause_until_led(&self) {
        tokio::time::sleep(RETRY_PAUSE).await;
        self.node.state().leader_after(None).await;
    }
}

/// The rights on which a stream or a waiting call depends.
#[derive(Debug, Default)]
pub(super) struct CallNeeds {
    /// The call ends with any of these.
    all: Needs,
    /// A stream of watches ends with the last of these.
    of_watches: BTreeMap<RequestId, Need>,
}

/// The client of one call.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) service: Arc<Service>,
    /// The client at the start of the call.
    pub(super) login: Login,
    /// The rights on which a stream or a waiting call depends. Such a call follows the changes of the rules.
    pub(super) needs: Option<Arc<Mutex<CallNeeds>>>,
    /// The client has sent `hasleader`: it wants an error from a node without a leader.
    pub(super) requires_leader: bool,
    /// The client's name for the one write of this call.
    pub(super) key: Option<Arc<IdempotencyKey>>,
}

impl Session {
    pub(super) fn limits(&self) -> &Limits {
        &self.service.settings.limits
    }

    /// The client under the rules that decide about its next request.
    fn present(&self) -> Result<Cow<'_, Login>> {
        match self.needs {
            Some(_) => self.login.present().map_err(|_| RIGHTS_CHANGED),
            None => Ok(Cow::Borrowed(&self.login)),
        }
    }

    fn locked_needs(&self) -> Option<MutexGuard<'_, CallNeeds>> {
        let needs = self.needs.as_ref()?;
        Some(needs.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Makes a stream or a waiting call end with this right. It is noted before the check of the right, so either
    /// that check or [`Session::rights_ended`] sees each change of the rules.
    pub(super) fn depend_on(&self, need: impl FnOnce() -> Option<Need>) {
        if let Some(mut needs) = self.locked_needs()
            && let Some(need) = need()
        {
            needs.all.add(need);
        }
    }

    /// The rights that the watches of this stream need.
    pub(super) fn needs_of_watches<T>(&self, with: impl FnOnce(&mut BTreeMap<RequestId, Need>) -> T) -> T {
        with(&mut self.locked_needs().expect("a stream has needs").of_watches)
    }

    /// Waits until the login ends, or a right on which the call depends, or until the call gets the rate 0.
    pub(super) async fn rights_ended(&self) -> raftkv_etcd::Status {
        let mut stop = None;
        let goes_on = |login: Login| {
            self.locked_needs().is_none_or(|needs| {
                stop = login.check_stops(&needs.all).err();
                let watches = &needs.of_watches;
                stop.is_none()
                    && login.meets(&needs.all)
                    && (watches.is_empty() || watches.values().any(|need| login.continues(need)))
            })
        };
        self.login.clone().lasts_while(goes_on).await;
        stop.map_or(RIGHTS_CHANGED, errors::of_read)
    }

    /// Checks that no limit with the rate 0 covers a need.
    pub(super) fn check_stops(&self, kind: RequestKind, need: Need) -> Result<()> {
        let checked = self.present()?.check_stops(&need.into());
        checked.map_err(|failure| self.service.refusal(kind, failure))
    }

    /// The session for requests that the rate limits do not count; `None`: there are no limits.
    pub(super) fn unmetered(&self) -> Option<Session> {
        self.login.meter().map(|_| Session {
            service: self.service.for_client(
                (&self.login, None),
                self.service.node.patience(),
                self.service.deadline,
            ),
            ..self.clone()
        })
    }

    /// The session in which the node takes back a write of this call.
    pub(super) fn for_cleanup(&self) -> Session {
        Session {
            login: self.login.for_cleanup(),
            needs: None,
            ..self.clone()
        }
    }

    /// Checks the token again for a further request of a stream.
    pub(super) fn use_token(&self) -> Result<()> {
        self.login.use_token().map_err(|_| errors::INVALID_TOKEN)
    }

    /// Checks the permissions of the client. A stream depends on them from now on.
    pub(super) fn admit(&self, request: Request) -> Result<Request> {
        self.depend_on(|| Need::of(&request));
        let request = self.check(request)?;
        // The meter of a stream has the limits of its start.
        if let Some(need) = self.needs.as_ref().and_then(|_| Need::of(&request)) {
            self.check_stops(RequestKind::of(&request), need)?;
        }
        Ok(request)
    }

    /// Checks the permissions of the client.
    pub(super) fn check(&self, request: Request) -> Result<Request> {
        let kind = RequestKind::of(&request);
        self.present()?
            .admit(request, self.limits())
            .map_err(|failure| self.refusal(kind, failure))
    }

    /// Returns whether the cluster has rate limits.
    pub(super) fn is_metered(&self) -> Result<bool> {
        Ok(self.present()?.meter().is_some())
    }

    /// Counts a request of a stream as a call of its own.
    pub(super) fn count(&self, request: &Request) -> Result<()> {
        match self.present()?.meter() {
            Some(meter) => meter
                .count(request)
                .map(drop)
                .map_err(|failure| self.service.refusal(RequestKind::of(request), failure)),
            None => Ok(()),
        }
    }

    fn refusal(&self, kind: RequestKind, failure: Failure) -> raftkv_etcd::Status {
        audit::note_denial(self.service.node.client(), &failure);
        self.translated(kind, failure)
    }

    fn translated(&self, kind: RequestKind, failure: Failure) -> raftkv_etcd::Status {
        match failure.code {
            ErrorCode::PermissionDenied => self.denial(kind),
            _ => errors::of_read(failure),
        }
    }

    /// The error for a missing permission. The one for anonymous clients makes them log in.
    fn denial(&self, kind: RequestKind) -> raftkv_etcd::Status {
        self.service.note_refused(kind, ErrorCode::PermissionDenied);
        match self.login.name() {
            Some(_) => errors::PERMISSION_DENIED,
            None => errors::USER_EMPTY,
        }
    }

    pub(super) fn check_administrator(&self) -> Result<()> {
        match self.login.grants() {
            Some(grants) if !grants.is_administrator() => {
                audit::denied_call(
                    self.service.node.client(),
                    "the call is reserved for administrators",
                );
                Err(self.denial(RequestKind::Unread))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether the users of the cluster decide about the client, so that all of etcd's rules hold.
    pub(super) fn has_users(&self) -> bool {
        self.present()
            .is_ok_and(|login| login.rules() == RuleSource::Users)
    }

    /// Checks a call that etcd reserves for administrators, and the access file does not.
    pub(super) fn check_root(&self) -> Result<()> {
        match self.has_users() {
            true => self.check_administrator(),
            false => Ok(()),
        }
    }

    /// Checks a call that etcd refuses to anonymous clients, and the access file does not.
    pub(super) fn check_named(&self) -> Result<()> {
        match self.has_users() && self.login.name().is_none() {
            true => {
                audit::denied_call(self.service.node.client(), "the call needs a login");
                Err(self.denial(RequestKind::Unread))
            }
            false => Ok(()),
        }
    }

    /// Serves a request about users.
    pub(super) async fn manage(&self, request: AuthRequest) -> Result<(Header, AuthAnswer)> {
        let node = self.service.node.with_timeout(self.service.timeout());
        let served = self.login.manage(&node, request).await;
        let served = served.map(|(header, answer)| (self.service.public(header), answer));
        served.map_err(|failure| match failure.code {
            ErrorCode::Overloaded => errors::TOO_MANY_REQUESTS,
            ErrorCode::NoLeader => self.service.status_of(RequestKind::Status, failure),
            _ => self.translated(RequestKind::Status, failure),
        })
    }

    /// Returns the client under the present users, if they have changed its rights; `None`: they have not.
    pub(super) async fn renewed(&self) -> Option<Result<Session>> {
        self.service.catch_up_with_users().await.ok()?;
        self.login.is_outdated().then(|| match self.login.renewed() {
            Ok(login) => Ok(Session {
                login,
                ..self.clone()
            }),
            Err(_) => Err(errors::INVALID_TOKEN),
        })
    }

    /// Returns whether the client has a name, and the lease does not belong to it.
    pub(super) fn is_foreign(&self, lease: LeaseId) -> bool {
        self.present().is_ok_and(|login| {
            login.name().is_some() && login.grants().is_some_and(|grants| !grants.may_use_lease(lease))
        })
    }

    /// Checks that the client may run `command`. Returns a session without restrictions for the reads that
    /// prepare it, whose results must not reach the client.
    pub(super) fn preparing(&self, command: &Command<'_>) -> Result<Session> {
        // Without the idempotency key, which a client that may only read cannot store.
        let command = CheckedCommand::new(command, self.limits()).map_err(errors::of_write)?;
        self.admit(Request::Write(command))?;
        let login = self.login.unrestricted();
        Ok(Session {
            login,
            ..self.clone()
        })
    }

    fn request(&self, command: &Command<'_>) -> Result<Request> {
        let command = CheckedCommand::new(command, self.limits()).map_err(errors::of_write)?;
        Ok(Request::Write(match &self.key {
            Some(key) => key.wrap(&command, self.limits()).map_err(errors::of_write)?,
            // Locks and elections make keys of their own.
            None => command.with_key_of_node(),
        }))
    }

    /// Sends a request at once, if the client is permitted to.
    pub(super) fn ask(&self, request: Request) -> impl Future<Output = Result<(Header, Answer)>> {
        let asked = self.admitted(request).map(|admitted| self.service.ask(admitted));
        async move { asked?.await }
    }

    /// Checks the permissions of the client, and adds the guard to a request.
    pub(super) fn admitted(&self, request: Request) -> Result<Admitted> {
        self.depend_on(|| match &request {
            Request::Get { key, .. } => Some(Need::Read(KeySpan::one(key))),
            other => Need::of(other),
        });
        let kind = RequestKind::of(&request);
        Admitted::new(self.present()?.grants(), request, self.limits())
            .map_err(|failure| self.refusal(kind, failure))
    }

    /// Runs a write. One that a change of the leader has lost is left to the client, which alone knows whether it still wants it.
    pub(super) async fn write(&self, command: &Command<'_>) -> Result<(Header, Answer)> {
        let outcome = match self.needs {
            Some(_) => Box::pin(self.write_across_changes(command)).await,
            None => self.ask(self.request(command)?).await,
        };
        match outcome {
            Err(status) if status == errors::PERMISSION_DENIED => {}
            outcome => return outcome,
        }
        Box::pin(lease::check_existence(self, command)).await?;
        Err(errors::PERMISSION_DENIED)
    }

    /// Repeats a write whose guard has failed, because the client may have lost only rights that it does not need.
    async fn write_across_changes(&self, command: &Command<'_>) -> Result<(Header, Answer)> {
        loop {
            let admitted = self.present()?.into_owned();
            let outcome = self.ask(self.request(command)?).await;
            let is_repeated = matches!(&outcome, Err(status) if *status == errors::STOPPED)
                && self.service.catch_up_with_users().await.is_ok()
                && admitted.is_outdated();
            if !is_repeated {
                return outcome;
            }
        }
    }

    /// Returns the status that ends a failed stream. After "no leader" the Go client closes its watches for
    /// good, instead of trying another node, so only clients that ask for it get that text.
    pub(super) async fn end_stream<T>(self, status: raftkv_etcd::Status) -> Result<T> {
        if status != errors::NO_LEADER {
            return Err(status);
        }
        self.check_leader().await?;
        Err(errors::TIMED_OUT)
    }

    /// Enforces `hasleader` at the start of a call. During an election it waits for the result.
    pub(super) async fn check_leader(&self) -> Result<()> {
        let state = self.service.node.state();
        if !self.requires_leader || state.leader_term().is_some() {
            return Ok(());
        }
        // The rare case is boxed, because each call contains this future.
        Box::pin(async {
            tokio::select! {
                () = state.leader_after(None) => Ok(()),
                status = self.leader_lost() => Err(status),
            }
        })
        .await
    }

    /// Waits until `hasleader` ends the call. An election does not: after this error kube-apiserver lists all
    /// objects again.
    pub(super) fn leader_lost(&self) -> impl Future<Output = raftkv_etcd::Status> + use<> {
        let service = self.requires_leader.then(|| self.service.clone());
        async move {
            match service {
                Some(service) => service.node.state().leader_absent(Absence::Long).await,
                None => std::future::pending().await,
            }
            errors::NO_LEADER
        }
    }
}
