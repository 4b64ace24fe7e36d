//! The client: sends requests and returns typed answers.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use raftkv_protocol::{
    Address, Answer, CheckedCommand, Command, ErrorCode, KeySpan, Member, MemberCommand, Request, Response,
    ScrubCommand, ScrubState, Status,
};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout_at};

use crate::backoff::Backoff;
use crate::backup::Backup;
use crate::builder::{ClientBuilder, LONGEST_TIMEOUT, Writes};
use crate::call::{Delivery, Undelivered};
use crate::coordination::Waiters;
use crate::delete_range::DeleteRange;
use crate::endpoint::{Dialling, Endpoint, LaneSender};
use crate::endpoints::{Endpoints, Preference};
use crate::error::{Applied, Error};
use crate::home::{Clusters, Home};
use crate::into_bytes::{IntoBytes, bytes};
use crate::names::FirstLookup;
use crate::per_runtime::PerRuntime;
use crate::range::Range;
use crate::request::{Delete, Get, NO_LIMITS};
use crate::retry::{Again, Kind, Verdict, Whom, after_unknown, judge, name};
use crate::session::Sessions;
use crate::set::Set;
use crate::silence::Silence;
use crate::watch::WatchBuilder;

/// Shortest and longest pause before a request is repeated that the cluster could not serve.
pub(crate) const RETRY_FIRST: Duration = Duration::from_millis(20);
pub(crate) const RETRY_LONGEST: Duration = Duration::from_millis(500);

/// Maximum number of new sessions that a write opens because the old one has expired.
const SESSION_RENEWALS: u32 = 2;

/// Maximum number of redirects that a request follows without a pause. Two nodes may each
/// take the other for the leader.
const DIRECT_REDIRECTS: u32 = 3;

/// Handle to a cluster. Clones are cheap and share the connections, which serve any number of tasks.
///
/// The client needs a tokio runtime with time and I/O enabled. Each runtime has its own connections, which
/// are tasks of that runtime and end with it. A client may therefore be a `static` that is used by many
/// runtimes, such as those of tests. Tasks run only while their runtime runs: a program that calls `block_on`
/// for each request needs a multi-thread runtime to renew leases and locks between the calls.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Duration,
    /// The program has set no time-out, so requests may first wait for [`Shared::first_lookup`].
    has_default_timeout: bool,
}

#[derive(Debug)]
struct Shared {
    first_lookup: FirstLookup,
    endpoints: Mutex<Endpoints>,
    attempts: Attempts,
    silence: Silence,
    /// Sessions that number the writes; `None` if writes are not numbered.
    sessions: Option<PerRuntime<Arc<Sessions>>>,
    waiters: Waiters,
}

/// Nodes that may answer a request.
#[derive(Debug)]
pub(crate) enum Asked {
    Anyone,
    /// The only node that has the requested data.
    Node(Arc<Endpoint>),
}

/// Limit of the attempts of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempts {
    /// Maximum number of attempts; `None` for no limit until the deadline.
    pub(crate) limit: Option<NonZeroUsize>,
    /// True if attempts do not count while the cluster has no leader.
    pub(crate) waits_for_leader: bool,
}

/// Remaining time and attempts of a request.
struct Patience {
    deadline: Instant,
    /// Remaining attempts; `None` for no limit until the deadline.
    attempts_left: Option<usize>,
    waits_for_leader: bool,
    redirects_left: u32,
    backoff: Backoff,
    /// Most informative error so far.
    reason: Option<Error>,
}

impl Patience {
    fn new(deadline: Instant, attempts: Attempts) -> Patience {
        Patience {
            deadline,
            attempts_left: attempts.limit.map(NonZeroUsize::get),
            waits_for_leader: attempts.waits_for_leader,
            redirects_left: DIRECT_REDIRECTS,
            backoff: Backoff::new(RETRY_FIRST, RETRY_LONGEST),
            reason: None,
        }
    }

    /// Counts a failed attempt, and reports whether it was the last one.
    fn is_over(&mut self, error: Error) -> bool {
        self.reason = Some(match self.reason.take() {
            Some(unknown @ Error::OutcomeUnknown { .. }) => unknown,
            // An answer of a server is more informative than a time-out, or than another server that is down.
            Some(said) if matches!(error, Error::TimedOut { .. }) => said,
            Some(said @ (Error::NoLeader(_) | Error::Overloaded(_)))
                if matches!(error, Error::Unreachable(_) | Error::Unanswered(_)) =>
            {
                said
            }
            Some(_) | None => error,
        });
        if !(self.waits_for_leader && matches!(self.reason, Some(Error::NoLeader(_)))) {
            self.attempts_left = self.attempts_left.map(|left| left - 1);
        }
        self.attempts_left == Some(0) || self.deadline <= Instant::now()
    }

    /// Reports whether the next answer would miss the deadline if there is still no leader and it takes as long
    /// as the last one. The outcome of a write that is sent now would then be unknown. Without a limit of the
    /// attempts the time is used nevertheless, because a leader may be elected.
    fn is_too_late_for_write(&self, took: Duration) -> bool {
        let has_no_leader = matches!(self.reason, Some(Error::NoLeader(_)));
        has_no_leader && self.attempts_left.is_some() && self.deadline < Instant::now() + took
    }
}

impl Client {
    /// Returns a builder for a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    pub(crate) fn new(
        given: &[Address],
        dialling: Dialling,
        attempts: Attempts,
        timeout: Duration,
        writes: Writes,
    ) -> Client {
        let silence = dialling.silence;
        let endpoints = Mutex::new(Endpoints::new(given, dialling));
        Client {
            shared: Arc::new(Shared {
                first_lookup: FirstLookup::new(given),
                endpoints,
                attempts,
                silence,
                sessions: (writes == Writes::ExactlyOnce).then(PerRuntime::new),
                waiters: Waiters::default(),
            }),
            timeout,
            has_default_timeout: false,
        }
    }

    /// Lets the time-out begin after the first lookup of the endpoints.
    pub(crate) fn with_default_timeout(self) -> Client {
        Client {
            has_default_timeout: true,
            ..self
        }
    }

    /// Returns whether the time-out of a request would not begin yet.
    #[inline]
    pub(crate) fn awaits_first_lookup(&self) -> bool {
        self.has_default_timeout && self.shared.first_lookup.is_pending()
    }

    /// Waits for the moment from which the time-out counts, for a caller with a time limit of its own. Unstable.
    #[doc(hidden)]
    pub async fn await_first_lookup(&self) {
        if self.awaits_first_lookup() {
            self.first_lookup().await;
        }
    }

    /// Returns the time that it has waited. It is boxed, because each request contains this future.
    fn first_lookup(&self) -> impl Future<Output = Duration> {
        Box::pin(async {
            let begun = Instant::now();
            self.shared.first_lookup.wait().await;
            begun.elapsed()
        })
    }

    /// Returns a clone with another [time-out](ClientBuilder::timeout), for one request or many:
    /// `client.with_timeout(limit).get(key).await`. The clone shares the connections and the session.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client {
            shared: Arc::clone(&self.shared),
            timeout: timeout.min(LONGEST_TIMEOUT),
            has_default_timeout: false,
        }
    }

    pub(crate) fn waiters(&self) -> &Waiters {
        &self.shared.waiters
    }

    /// Reads a key, and returns `None` if it does not exist. The read is linearizable unless another
    /// consistency level is set. Pass a borrowed key as `&key`, even a `&str`; see [`IntoBytes`].
    pub fn get<K>(&self, key: impl IntoBytes<K>) -> Get<'static> {
        Get::new(self, bytes(key))
    }

    /// Reads a range of keys in order, all at one revision.
    pub fn range(&self, span: KeySpan) -> Range<'static> {
        Range::new(self, span)
    }

    /// Reads all keys that begin with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range<'static> {
        self.range(KeySpan::prefix(prefix.as_ref()))
    }

    /// Sets a key and returns the revision of the write.
    pub fn set<K, V>(&self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Set<'static> {
        Set::new(self, bytes(key), bytes(value))
    }

    /// Deletes a key.
    pub fn delete<K>(&self, key: impl IntoBytes<K>) -> Delete<'static> {
        Delete::new(self, bytes(key))
    }

    /// Deletes all keys of a range at one revision, or none of them. The limit is 4,000,000 keys: a larger range
    /// fails with [`Error::Rejected`] (`too_large`) and nothing is changed, so delete it in parts. To delete a range under conditions, use
    /// [`Operation::delete`](crate::Operation::delete) in a transaction.
    pub fn delete_range(&self, span: KeySpan) -> DeleteRange<'static> {
        DeleteRange::new(self, span)
    }

    /// Deletes all keys that begin with `prefix`; see [`Client::delete_range`].
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> DeleteRange<'static> {
        self.delete_range(KeySpan::prefix(prefix.as_ref()))
    }

    /// Watches keys for changes. The stream continues across failures of nodes and
    /// connections, without gaps or duplicates.
    ///
    /// ```
    /// use raftkv_client::{Client, KeySpan, WatchItem};
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
    /// # let client = example.client();
    /// client.set("service/a", "10.0.0.1:80").await?;
    /// let mut watch = client.watch(KeySpan::prefix(b"service/")).from_snapshot().stream();
    /// while let Some(item) = watch.next().await {
    ///     match item? {
    ///         WatchItem::SnapshotBegin => println!("forget what was known"),
    ///         WatchItem::Current(kv) => println!("{:?} is {:?}", kv.key, kv.record.value),
    ///         WatchItem::SnapshotEnd(revision) => {
    ///             println!("that was all, as of revision {revision}");
    ///             # client.set("service/b", "10.0.0.2:80").await?;
    ///         }
    ///         WatchItem::Change(event) => {
    ///             println!("{:?} changed at {}", event.key(), event.revision());
    ///             # assert_eq!(event.key(), "service/b");
    ///             # return Ok(());
    ///         }
    ///         WatchItem::Gap | WatchItem::Progress(_) => unreachable!("not asked for"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, span: KeySpan) -> WatchBuilder {
        WatchBuilder::new(self.clone(), span)
    }

    /// Watches all keys that begin with `prefix`; see [`Client::watch`].
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> WatchBuilder {
        self.watch(KeySpan::prefix(prefix.as_ref()))
    }

    /// Returns the status of a node and its cluster, from the first of the configured
    /// endpoints that can be reached. Unlike other requests, it also works if the endpoints belong to different clusters.
    ///
    /// # Errors
    /// If no endpoint answers in time.
    pub async fn status(&self) -> Result<Status, Error> {
        match self.checked_status().await {
            Err(error @ Error::Rejected(_)) => self.home().refused().ok_or(error),
            outcome => outcome,
        }
    }

    /// Like [`Client::status`], for a caller that acts on the answer: it fails like other requests. Unstable.
    #[doc(hidden)]
    pub async fn checked_status(&self) -> Result<Status, Error> {
        match self.execute(Request::Status).await? {
            Answer::Status(status) => {
                self.endpoints(|endpoints| endpoints.learn(&status, Instant::now()));
                Ok(*status)
            }
            other => Err(unexpected("a status", &other, Applied::No)),
        }
    }

    /// Asks several endpoints for their clusters. Unstable.
    #[doc(hidden)]
    pub async fn clusters_of_endpoints(&self) -> Clusters {
        self.await_first_lookup().await;
        self.home().clusters(self.shared.silence.connecting).await
    }

    fn home(&self) -> Home {
        self.endpoints(|endpoints| endpoints.home())
    }

    /// Changes the members or transfers leadership, and returns the resulting members. If a change was sent
    /// but not answered, the result is [`Error::OutcomeUnknown`]: read the members before trying again.
    ///
    /// # Errors
    /// [`Error::Rejected`] with the reason if the change is not possible in the current state of
    /// the cluster, or would harm it.
    pub async fn change_members(&self, command: MemberCommand) -> Result<Vec<Member>, Error> {
        match self.execute(Request::Member(command)).await? {
            Answer::Members(members) => Ok(members),
            other => Err(unexpected("the members", &other, Applied::Unknown)),
        }
    }

    /// Starts a comparison of all stored data between the members, and returns its state at the leader. A
    /// comparison that is already running continues.
    ///
    /// # Errors
    /// [`Error::Rejected`] if there are no other members or no data to compare.
    pub async fn start_scrub(&self) -> Result<ScrubState, Error> {
        self.scrub(ScrubCommand::Start).await
    }

    /// Returns the state of the comparison from the first of the configured endpoints that can be reached.
    /// Each node reports only its own results.
    ///
    /// # Errors
    /// If no endpoint answers in time.
    pub async fn scrub_state(&self) -> Result<ScrubState, Error> {
        self.scrub(ScrubCommand::Status).await
    }

    async fn scrub(&self, command: ScrubCommand) -> Result<ScrubState, Error> {
        match self.execute(Request::Scrub(command)).await? {
            Answer::Scrub(state) => Ok(*state),
            other => Err(unexpected("the state of the scrub", &other, Applied::Unknown)),
        }
    }

    /// Starts a backup of the whole store from the first of the configured endpoints that can be reached. It
    /// includes every write that was acknowledged before this call. `kvctl backup` writes it to a file.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the node already holds its maximum number of
    /// backups, or has no disk space for one.
    pub async fn backup(&self) -> Result<Backup, Error> {
        Backup::begin(self.clone()).await
    }

    /// Executes a write, with a sequence number if the client uses sessions.
    pub(crate) async fn execute_write(&self, command: CheckedCommand) -> Result<Answer, Error> {
        let Some(sessions) = &self.shared.sessions else {
            return self.execute(Request::Write(command)).await;
        };
        self.await_first_lookup().await;
        // The number belongs to the current runtime: a write that is stuck with its runtime must not delay
        // the writes of others.
        let sessions = sessions.with(Arc::default, Arc::clone);
        // The time for opening a session counts towards the write's time-out.
        let deadline = Instant::now() + self.timeout;
        let mut renewals_left = SESSION_RENEWALS;
        loop {
            let numbered = sessions.number(self, deadline).await?;
            let request = Request::Write(command.clone().within(numbered.once()));
            match self.execute_until(Kind::NumberedWrite, request, deadline).await {
                // No attempt was applied; otherwise the error would be `OutcomeUnknown`.
                Err(Error::Rejected(failure))
                    if failure.code == ErrorCode::SessionExpired && renewals_left > 0 =>
                {
                    sessions.expired(&numbered).await;
                    renewals_left -= 1;
                }
                outcome => return outcome,
            }
        }
    }

    /// Executes a command that changes nothing.
    pub(crate) async fn execute_read(&self, command: &Command<'_>) -> Result<Answer, Error> {
        let command = CheckedCommand::new(command, &NO_LIMITS).map_err(Error::Rejected)?;
        let deadline = Instant::now() + self.timeout;
        self.execute_until(Kind::Read, Request::Write(command), deadline)
            .await
    }

    /// Executes a request, with as many attempts as are allowed and safe.
    pub(crate) async fn execute(&self, request: Request) -> Result<Answer, Error> {
        let deadline = Instant::now() + self.timeout;
        self.execute_until(Kind::of(&request), request, deadline).await
    }

    /// Executes a request of this kind until `deadline`.
    pub(crate) async fn execute_until(
        &self,
        kind: Kind,
        request: Request,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let answered = self.execute_at(&Asked::Anyone, kind, request, deadline).await;
        answered.map(|(answer, _)| answer)
    }

    /// Executes a request until `deadline`, and also returns the endpoint that answered.
    pub(crate) async fn execute_at(
        &self,
        asked: &Asked,
        kind: Kind,
        request: Request,
        mut deadline: Instant,
    ) -> Result<(Answer, Arc<Endpoint>), Error> {
        if self.awaits_first_lookup() {
            deadline += self.first_lookup().await;
        }
        let timeout = self.timeout;
        let mut patience = Patience::new(kind.last_start(deadline, timeout), self.shared.attempts);
        let mut incompatible = BTreeSet::new();
        loop {
            let begun = Instant::now();
            let (endpoint, delivery) = self.attempt(asked, kind, request.clone(), deadline).await;
            let took = begun.elapsed();
            let Again { error, whom } = match judge(kind, delivery, timeout) {
                Verdict::Done(outcome) => {
                    let outcome = outcome.and_then(answer);
                    return outcome
                        .map(|answer| (answer, endpoint))
                        .map_err(|error| match patience.reason {
                            Some(unknown @ Error::OutcomeUnknown { .. }) => after_unknown(error, unknown),
                            _ => error,
                        });
                }
                Verdict::Again(again) => again,
            };
            let whom = match asked {
                Asked::Anyone => whom,
                Asked::Node(_) => Whom::AnyoneLater,
            };
            let is_hopeless = error.is_of_another_release() && {
                incompatible.insert(endpoint.address().clone());
                let is_incompatible = |known: &Arc<Endpoint>| incompatible.contains(known.address());
                matches!(asked, Asked::Node(_))
                    || self.endpoints(|endpoints| endpoints.all().iter().all(is_incompatible))
            };
            let is_over = patience.is_over(error)
                || is_hopeless
                || kind == Kind::Write
                    && patience.is_too_late_for_write(took)
                    && !self.finds_ready_node(&endpoint, patience.deadline).await;
            if is_over || self.prepare(whom, &mut patience).await.is_err() {
                return Err(patience.reason.expect("the attempt just made left one"));
            }
        }
    }

    /// Makes one attempt, at the requested node or at the endpoint that is preferred now.
    async fn attempt(
        &self,
        asked: &Asked,
        kind: Kind,
        request: Request,
        deadline: Instant,
    ) -> (Arc<Endpoint>, Delivery) {
        let now = Instant::now();
        let endpoint = match (asked, &request) {
            (Asked::Node(endpoint), _) => Arc::clone(endpoint),
            // The answer to a status request includes the members, so no other request is needed for them.
            (Asked::Anyone, Request::Status) => {
                self.endpoints(|endpoints| endpoints.choose(kind.preference(), now))
            }
            (Asked::Anyone, _) => self.endpoint_and_learn(kind.preference(), now),
        };
        let left = deadline.saturating_duration_since(now);
        let delivery = endpoint.call(request, now + kind.attempt_time(left)).await;
        self.note(endpoint.address(), &delivery);
        (endpoint, delivery)
    }

    /// Records whether an endpoint answered.
    fn note(&self, address: &Address, delivery: &Delivery) {
        let now = Instant::now();
        self.endpoints(|endpoints| match delivery {
            Ok(response) if refuses_with(response, ErrorCode::NotServing) => endpoints.failed(address, now),
            Ok(response) => {
                endpoints.answered(address, response.header.term);
                if refuses_with(response, ErrorCode::NoLeader) {
                    endpoints.knows_no_leader(address, now);
                }
            }
            Err(Undelivered::NotSent(_) | Undelivered::Unanswered(_) | Undelivered::ExpiredSent) => {
                endpoints.failed(address, now);
            }
            // These errors have no information about the server.
            Err(
                Undelivered::Refused(_)
                | Undelivered::ExpiredUnsent
                | Undelivered::Closed
                | Undelivered::Abandoned,
            ) => {}
        });
    }

    /// Prepares the next attempt, with a pause unless another node can be asked at once. Fails if the
    /// deadline comes first.
    async fn prepare(&self, whom: Whom, patience: &mut Patience) -> Result<(), Elapsed> {
        let now = Instant::now();
        match whom {
            Whom::Leader(address) => {
                let is_useful = self.endpoints(|endpoints| endpoints.leads(address, now));
                if is_useful && patience.redirects_left > 0 {
                    patience.redirects_left -= 1;
                    return Ok(());
                }
            }
            Whom::Another if self.endpoints(|endpoints| endpoints.has_free(now)) => return Ok(()),
            Whom::Another | Whom::AnyoneLater => {}
        }
        let pause = sleep(patience.backoff.next(fastrand::u32(..)));
        timeout_at(patience.deadline, pause).await
    }

    /// Learns the members and the leader by a status request that runs in the background.
    async fn ask_who_leads(self, lane: LaneSender) {
        let deadline = Instant::now() + self.shared.silence.status;
        let delivery = lane.call(Request::Status, deadline).await;
        if let Ok(Response {
            outcome: Ok(Answer::Status(status)),
            ..
        }) = delivery
        {
            self.endpoints(|endpoints| endpoints.learn(&status, Instant::now()));
        }
    }

    /// Learns the members and the leader from the status of the node at `address`, which is not the leader
    /// itself. Reports whether another node can be asked at once.
    pub(crate) fn learn_leader(&self, status: &Status, address: &Address) -> bool {
        let now = Instant::now();
        self.endpoints(|endpoints| {
            endpoints.learn(status, now);
            let mut members = status.members.iter();
            let leader = members.find(|member| Some(&member.name) == status.leader.as_ref());
            match leader.filter(|leader| leader.address != *address) {
                Some(leader) => endpoints.leads(leader.address.clone(), now),
                None => {
                    endpoints.knows_no_leader(address, now);
                    endpoints.has_free(now)
                }
            }
        })
    }

    /// Returns the endpoint to ask now. If the members are unknown or were learnt long ago, a background
    /// request updates them.
    pub(crate) fn endpoint_and_learn(&self, preference: Preference, now: Instant) -> Arc<Endpoint> {
        let (endpoint, ask) =
            self.endpoints(|endpoints| (endpoints.choose(preference, now), endpoints.should_ask(now)));
        if ask {
            tokio::spawn(self.clone().ask_who_leads(endpoint.lane()));
        }
        endpoint
    }

    /// Records that the server of a watch has sent something. If the members were learnt long ago, a
    /// background request updates them.
    pub(crate) fn watch_heard(&self, endpoint: &Endpoint, lane: &LaneSender, term: u64) {
        let ask = self.endpoints(|endpoints| {
            endpoints.answered(endpoint.address(), term);
            endpoints.should_ask_beside_watch(Instant::now())
        });
        if ask {
            tokio::spawn(self.clone().ask_who_leads(lane.clone()));
        }
    }

    /// Records that a node can not continue a watch.
    pub(crate) fn watch_failed(&self, endpoint: &Endpoint) {
        self.endpoints(|endpoints| endpoints.failed(endpoint.address(), Instant::now()));
    }

    /// Checks a connection on which a watch has received nothing for too long, by a status
    /// request. If that is not answered either, the connection is closed, because it would be
    /// just as silent for the next user.
    pub(crate) fn watch_is_silent(&self, lane: &LaneSender) {
        tokio::spawn(self.clone().ask_who_leads(lane.clone()));
    }

    pub(crate) fn silence(&self) -> &Silence {
        &self.shared.silence
    }

    /// Returns the time-out of requests.
    pub(crate) fn time_out(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn endpoints<T>(&self, action: impl FnOnce(&mut Endpoints) -> T) -> T {
        // The endpoints only decide which server is asked, so a panic of
        // another task leaves no harmful state.
        action(
            &mut self
                .shared
                .endpoints
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }
}

fn refuses_with(response: &Response, code: ErrorCode) -> bool {
    matches!(&response.outcome, Err(failure) if failure.code == code)
}

fn answer(response: Response) -> Result<Answer, Error> {
    response.outcome.map_err(Error::from_failure)
}

pub(crate) fn unexpected(expected: &'static str, got: &Answer, applied: Applied) -> Error {
    Error::UnexpectedAnswer {
        expected,
        got: name(got),
        applied,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use raftkv_protocol::Failure;

    use super::*;
    use crate::connection::ConnectionError;

    #[test]
    fn that_there_is_no_leader_is_reported_although_others_are_down() {
        let down = Error::Unreachable(Arc::new(ConnectionError::Connect {
            address: Address::from("a:1"),
            source: io::Error::from(io::ErrorKind::ConnectionRefused),
        }));
        let no_leader = Error::NoLeader(Failure::new(ErrorCode::NoLeader, "because"));
        let mut patience = Patience::new(Instant::now() + Duration::from_secs(9), Attempts::default());
        for error in [down.clone(), no_leader, down] {
            assert!(!patience.is_over(error));
        }
        assert!(matches!(patience.reason, Some(Error::NoLeader(_))));
    }

    #[test]
    fn a_write_is_not_sent_when_the_refusal_would_come_too_late() {
        let is_too_late = |limit, took| {
            let attempts = Attempts {
                limit,
                waits_for_leader: false,
            };
            let mut patience = Patience::new(Instant::now() + Duration::from_secs(60), attempts);
            let no_leader = Error::NoLeader(Failure::new(ErrorCode::NoLeader, "because"));
            assert!(!patience.is_over(no_leader));
            patience.is_too_late_for_write(Duration::from_secs(took))
        };
        let limited = NonZeroUsize::new(4);
        assert!(is_too_late(limited, 61) && !is_too_late(limited, 1));
        assert!(!is_too_late(None, 61), "a leader may be elected");
    }
}
