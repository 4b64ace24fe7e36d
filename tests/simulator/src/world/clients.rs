//! Clients. Each has one operation at a time, with timeouts, retries where the outcome is known, and a
//! recorded history.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use fastrand::Rng;
use raftkv_linearizability::{Action as Recorded, ClientId, Moment, OperationId, Outcome, Recorder};
use raftkv_protocol::{
    Answer, CheckedCommand, Command, Condition, Consistency, ErrorCode, Limits, Request, Response, Revision,
};

use super::connections::Connection;
use super::machine::Waiting;
use super::wire::answer_words;
use super::{Attempt, Happening, Micros, World};
use crate::arguments::Arguments;
use crate::observer::Invocation;
use crate::plan::{Plan, WorkloadPlan};
use crate::random::{Stream, chance_ppm, exponential, log_uniform, stream};
use crate::schedule::Asked;
use crate::trace::Traced;

/// Maximum number of attempts of one operation. It is retried only while every attempt is known to have had
/// no effect.
const ATTEMPTS: u32 = 8;
/// Maximum number of operations that wait at a busy client. Further ones are dropped.
const WAITING: usize = 4;

/// Reply that a client receives.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every reply is an answer")]
pub(super) enum Reply {
    /// The node answered.
    Answered { by: usize, response: Response },
    /// No node accepted the connection, so the request was certainly not executed.
    Unreachable,
    /// The connection broke after the request was sent.
    Lost,
}

impl Reply {
    /// Returns the part of the reply that goes into the hash of the trace.
    pub(super) fn words(&self) -> [u64; 2] {
        match self {
            Reply::Answered { response, .. } => answer_words(response),
            Reply::Unreachable => [100, 0],
            Reply::Lost => [101, 0],
        }
    }
}

/// Number of operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Operations with an answer.
    pub(crate) answered: u64,
    /// Operations that certainly had no effect.
    pub(crate) failed: u64,
    /// Operations that may or may not have had an effect.
    pub(crate) unknown: u64,
}

pub(super) struct Ongoing {
    pub(super) invocation: Invocation,
    pub(super) attempt: Attempt,
    pub(super) attempts: u32,
    pub(super) via: usize,
    /// The machine that has got the current attempt.
    to: usize,
    /// Whether the client tells that machine when it gives up.
    cancels: bool,
    recorded: Option<OperationId>,
}

#[derive(Default)]
struct Client {
    ongoing: Option<Ongoing>,
    waiting: VecDeque<(Asked, u8, usize)>,
    /// Revision of the last change (`mod_revision`) that this client saw of each key.
    seen: BTreeMap<Bytes, Option<Revision>>,
    /// `None`: the client chooses a node for each attempt, as our own libraries do.
    connection: Option<Connection>,
}

/// Clients of a run, and the properties of their connections.
pub(super) struct Clients {
    clients: Vec<Client>,
    pub(super) rng: Rng,
    plan: WorkloadPlan,
    pub(super) arguments: Arguments,
    lost_ppm: u32,
    delay_us: u64,
    attempts: u64,
    pub(super) counts: Counts,
    pub(super) recorder: Recorder,
    /// Nodes that clients contact: all nodes, or the healed ones.
    pub(super) turn_to: Vec<usize>,
    /// The nodes that have served the [checker](Clients::checker), each with the kind of the operation.
    pub(super) checked: Vec<(usize, Asked)>,
    checker_timeout_us: Micros,
    pub(super) has_connections: bool,
    /// Whether the [mover](Clients::mover) has yet to be served.
    pub(super) is_mover_waiting: bool,
    /// The times from which on higher revisions are known to have been shown, ascending.
    shown: Vec<(Micros, u64)>,
}

impl Clients {
    pub(super) fn new(plan: &Plan) -> Clients {
        let load = &plan.workload;
        let client = |number: usize| Client {
            connection: (load.holds_connections && number % 3 != 2).then(|| {
                Connection::new(
                    (number + plan.seed as usize) % plan.nodes,
                    number.is_multiple_of(3),
                )
            }),
            ..Client::default()
        };
        // The mover and the checker send requests only when the cluster must have come to rest.
        let last = [Client::default(), Client::default()];
        Clients {
            clients: (0..load.clients).map(client).chain(last).collect(),
            rng: stream(plan.seed, Stream::ClientLink, 0),
            plan: plan.workload.clone(),
            arguments: Arguments::of(plan),
            lost_ppm: plan.network.client_lost_ppm,
            delay_us: plan.network.delay_us + plan.network.jitter_us,
            attempts: 0,
            counts: Counts::default(),
            recorder: Recorder::default(),
            turn_to: (0..plan.nodes).collect(),
            checked: Vec::new(),
            checker_timeout_us: super::settle::checker_timeout_us(plan),
            has_connections: load.holds_connections,
            is_mover_waiting: false,
            shown: Vec::new(),
        }
    }

    /// Returns the arrival time of a message sent now; `None`: lost, with its connection.
    fn arrival(&mut self, now: Micros) -> Option<Micros> {
        let at = now + 50 + exponential(&mut self.rng, self.delay_us);
        (!chance_ppm(&mut self.rng, self.lost_ppm)).then_some(at)
    }

    pub(super) fn ongoing(&mut self, client: usize) -> Option<&mut Ongoing> {
        self.clients[client].ongoing.as_mut()
    }

    /// Returns whether a client that holds a connection still waits for this attempt.
    pub(super) fn waits_patiently(&self, client: usize, attempt: Attempt) -> bool {
        let this = &self.clients[client];
        this.connection.is_some()
            && this
                .ongoing
                .as_ref()
                .is_some_and(|ongoing| ongoing.attempt == attempt)
    }

    pub(super) fn next_attempt(&mut self) -> Attempt {
        self.attempts += 1;
        Attempt(self.attempts)
    }

    /// Resets all clients after a recovery: no node will answer their requests, and the data that they saw
    /// may be lost.
    pub(super) fn begin_anew(&mut self) {
        for client in &mut self.clients {
            self.counts.unknown += u64::from(client.ongoing.is_some());
            *client = Client {
                connection: client.connection,
                ..Client::default()
            };
        }
        self.shown.clear();
    }

    /// Returns the client that checks whether the cluster has come to rest.
    pub(super) fn checker(&self) -> usize {
        self.clients.len() - 1
    }

    /// Returns the client that checks whether a node with a hanging thread serves its clients or sends them away.
    pub(super) fn mover(&self) -> usize {
        self.clients.len() - 2
    }

    /// Gives the mover its first address.
    pub(super) fn begin_mover(&mut self, address: usize) {
        let mover = self.mover();
        self.clients[mover].connection = Some(Connection::new(address, true));
        (self.has_connections, self.is_mover_waiting) = (true, true);
    }

    pub(super) fn connection(&mut self, client: usize) -> Option<&mut Connection> {
        self.clients[client].connection.as_mut()
    }

    /// Returns all connections, and the addresses to which they can move.
    pub(super) fn connections(&mut self) -> (impl Iterator<Item = &mut Connection>, &[usize]) {
        let clients = self.clients.iter_mut();
        (
            clients.filter_map(|client| client.connection.as_mut()),
            &self.turn_to,
        )
    }

    /// Returns the revision that an operation must see if it begins now, when `shown` is the highest one shown.
    fn floor(&mut self, asked: Asked, (now, shown): (Micros, u64), clock_bound_ppm: Option<u64>) -> u64 {
        if self.shown.last().is_none_or(|(_, known)| *known < shown) {
            self.shown.push((now, shown));
        }
        let Asked::RecentGet { within_ms } = asked else {
            return shown;
        };
        // A slow clock takes an old state for a recent one.
        let Some(ppm) = clock_bound_ppm else { return 0 };
        let age_us = within_ms * (1_000_000 + 2 * ppm) / 1000 + 1;
        let mut earlier = self.shown.iter().rev();
        earlier
            .find(|(at, _)| at + age_us < now)
            .map_or(0, |(_, shown)| *shown)
    }

    fn timeout_us(&self, client: usize) -> Micros {
        match client >= self.mover() {
            true => self.checker_timeout_us,
            false => self.plan.timeout_us,
        }
    }

    /// Draws the time after which a client gives up an attempt before its deadline; `None`: it waits.
    fn draw_impatience(&mut self, client: usize) -> Option<Micros> {
        let is_impatient =
            client < self.plan.clients && self.plan.mix.varies(&mut self.rng, "impatient clients");
        is_impatient.then(|| log_uniform(&mut self.rng, 1_000, self.plan.timeout_us))
    }

    pub(super) fn is_idle(&self, client: usize) -> bool {
        self.clients[client].ongoing.is_none() && self.clients[client].waiting.is_empty()
    }

    /// Ends all losses between clients and nodes, and directs the clients to these nodes.
    pub(super) fn heal(&mut self, core: Vec<usize>) {
        self.lost_ppm = 0;
        self.turn_to = core;
    }
}

impl World {
    pub(super) fn ask(&mut self, client: usize, asked: Asked, key: u8, via: usize) {
        let Some(this) = self.clients.clients.get_mut(client) else {
            return;
        };
        if this.waiting.len() < WAITING {
            this.waiting.push_back((asked, key, via));
        }
        self.next_operation(client);
    }

    fn next_operation(&mut self, client: usize) {
        let this = &mut self.clients.clients[client];
        if this.ongoing.is_some() {
            return;
        }
        let Some((asked, key, via)) = this.waiting.pop_front() else {
            return;
        };
        let expires = matches!(
            asked,
            Asked::PutTtl { .. } | Asked::GetTtl | Asked::PutOverTtl | Asked::DeleteTtl
        );
        let key = self
            .clients
            .arguments
            .key(if expires { "ttl" } else { "key" }, key);
        let condition = match asked {
            Asked::PutAbsent => Condition::Absent,
            Asked::PutIf | Asked::DeleteIf => match this.seen.get(&key) {
                Some(Some(revision)) => Condition::ModRevision(*revision),
                Some(None) | None => Condition::Absent,
            },
            Asked::Get
            | Asked::LeaseGet
            | Asked::StaleGet
            | Asked::RecentGet { .. }
            | Asked::Put
            | Asked::Delete
            | Asked::PutTtl { .. }
            | Asked::GetTtl
            | Asked::PutOverTtl
            | Asked::DeleteTtl
            | Asked::List
            | Asked::LeaseList
            | Asked::StaleList
            | Asked::ListCount
            | Asked::ListPast { .. }
            | Asked::ListAgo { .. }
            | Asked::GetPast { .. } => Condition::Always,
        };
        let shown = (self.now, self.observer.shown_revision());
        let floor = self
            .clients
            .floor(asked, shown, self.scenario.plan.clock_bound_ppm());
        let listing = self.draw_listing(asked, &key, floor);
        let invocation = Invocation {
            asked,
            key,
            condition,
            listing,
            floor,
        };
        let attempt = self.clients.next_attempt();
        let recorded = self.record(client, &invocation, attempt);
        self.clients.clients[client].ongoing = Some(Ongoing {
            invocation,
            attempt,
            attempts: 0,
            via,
            to: via,
            cancels: false,
            recorded,
        });
        self.attempt(client);
    }

    fn record(&mut self, client: usize, invocation: &Invocation, attempt: Attempt) -> Option<OperationId> {
        let condition = invocation.condition;
        let action = match invocation.asked {
            Asked::Get | Asked::LeaseGet => Recorded::Get,
            Asked::Put | Asked::PutIf | Asked::PutAbsent => {
                let value = self.clients.arguments.value(attempt);
                Recorded::Put { value, condition }
            }
            Asked::Delete | Asked::DeleteIf => Recorded::Delete { condition },
            Asked::StaleGet
            | Asked::RecentGet { .. }
            | Asked::PutTtl { .. }
            | Asked::GetTtl
            | Asked::PutOverTtl
            | Asked::DeleteTtl
            | Asked::List
            | Asked::LeaseList
            | Asked::StaleList
            | Asked::ListCount
            | Asked::ListPast { .. }
            | Asked::ListAgo { .. }
            | Asked::GetPast { .. } => {
                return None;
            }
        };
        let client = ClientId(u32::try_from(client).expect("few clients"));
        Some(
            self.clients
                .recorder
                .invoke(client, invocation.key.clone(), action, Moment(self.now)),
        )
    }

    /// Sends the current attempt of the ongoing operation.
    fn attempt(&mut self, client: usize) {
        let early_us = self.clients.draw_impatience(client);
        let timeout_us = early_us.unwrap_or(self.clients.timeout_us(client));
        let turn_to = &self.clients.turn_to;
        let this = &mut self.clients.clients[client];
        let Some(ongoing) = &mut this.ongoing else {
            return;
        };
        ongoing.attempts += 1;
        let next = turn_to[(ongoing.via + ongoing.attempts as usize) % turn_to.len()];
        let to = this.connection.map_or(next, |connection| connection.address);
        (ongoing.to, ongoing.cancels) = (to, early_us.is_some() || this.connection.is_some());
        let attempt = ongoing.attempt;
        let words = [client as u64, attempt.0];
        self.trace.note(self.now, None, Traced::Invoke, words, || {
            format!(
                "client{client} {attempt:?} via node{}: {:?}",
                to + 1,
                ongoing.invocation
            )
        });
        if let Some(at) = self.clients.arrival(self.now) {
            self.queue.push(at, Happening::Request { to, client, attempt });
        }
        self.queue.push(
            self.now + timeout_us,
            Happening::ClientTimeout { client, attempt },
        );
    }

    pub(super) fn request_arrives(&mut self, to: usize, client: usize, attempt: Attempt) {
        let Some(request) = self.request_of(client, attempt) else {
            return;
        };
        // A client with a connection cancels its call long before the server's time-out.
        let factor = if self.clients.connection(client).is_some() {
            2
        } else {
            1
        };
        let patience_us = factor * self.clients.timeout_us(client);
        let waiting = Waiting::Client { client, attempt };
        if !self.connect(client, to) || self.hand(to, waiting, request, patience_us).is_none() {
            self.reply(to, client, attempt, Reply::Unreachable);
        }
    }

    /// Returns the request to send; `None` if the client has abandoned the attempt and closed its connection.
    fn request_of(&self, client: usize, attempt: Attempt) -> Option<Request> {
        let ongoing = self.clients.clients[client].ongoing.as_ref()?;
        if ongoing.attempt != attempt {
            return None;
        }
        let Invocation {
            asked,
            key,
            condition,
            listing,
            ..
        } = &ongoing.invocation;
        if let Some(listing) = listing {
            return Some(Request::Range(listing.request.clone()));
        }
        let condition = *condition;
        let value = self.clients.arguments.value(attempt);
        let command = match *asked {
            Asked::Get | Asked::GetTtl => {
                return Some(Request::Get {
                    key: key.clone(),
                    consistency: Consistency::Linearizable,
                });
            }
            Asked::LeaseGet => {
                return Some(Request::Get {
                    key: key.clone(),
                    consistency: Consistency::LeaderLease,
                });
            }
            Asked::StaleGet => {
                return Some(Request::Get {
                    key: key.clone(),
                    consistency: Consistency::Stale,
                });
            }
            Asked::RecentGet { within_ms } => {
                return Some(Request::Get {
                    key: key.clone(),
                    consistency: Consistency::StaleWithin {
                        max_staleness_ms: within_ms,
                    },
                });
            }
            Asked::Put | Asked::PutIf | Asked::PutAbsent | Asked::PutOverTtl => Command::Put {
                key,
                value: &value,
                condition,
                ttl_ms: None,
            },
            Asked::PutTtl { ttl_ms } => Command::Put {
                key,
                value: &value,
                condition,
                ttl_ms: Some(ttl_ms),
            },
            Asked::Delete | Asked::DeleteIf | Asked::DeleteTtl => Command::Delete { key, condition },
            Asked::List
            | Asked::LeaseList
            | Asked::StaleList
            | Asked::ListCount
            | Asked::ListPast { .. }
            | Asked::ListAgo { .. }
            | Asked::GetPast { .. } => unreachable!("a listing has its request"),
        };
        let mut checked = CheckedCommand::new(&command, &Limits::default()).expect("drawn within the limits");
        // Batches mix writes with and without an author.
        if matches!(command, Command::Delete { .. }) && self.scenario.plan.begins_with_version_2() {
            checked.set_author(raftkv_protocol::Author::new("client"));
        }
        Some(Request::Write(checked))
    }

    /// Sends a reply to a client.
    pub(super) fn reply(&mut self, _from: usize, client: usize, attempt: Attempt, reply: Reply) {
        if let Some(at) = self.clients.arrival(self.now) {
            let reply = Box::new(reply);
            self.queue.push(
                at,
                Happening::Reply {
                    client,
                    attempt,
                    reply,
                },
            );
        }
    }

    pub(super) fn reply_arrives(&mut self, client: usize, attempt: Attempt, reply: Reply) {
        let Some(ongoing) = &self.clients.clients[client].ongoing else {
            return;
        };
        if ongoing.attempt != attempt {
            return;
        }
        let words = reply.words();
        self.trace.note(self.now, None, Traced::Complete, words, || {
            format!("client{client} {attempt:?} {reply:?}")
        });
        match reply {
            Reply::Answered { by, response } => match &response.outcome {
                Ok(answer) => {
                    let invocation = ongoing.invocation.clone();
                    self.observer.answered(by, &invocation, attempt, &response);
                    if client == self.clients.checker() {
                        self.clients.checked.push((by, invocation.asked));
                    }
                    self.clients.is_mover_waiting &= client != self.clients.mover();
                    match answer {
                        Answer::Range(page) => self.page_arrived(client, page),
                        answer => self.succeeded(client, answer),
                    }
                }
                Err(failure) if failure.code == ErrorCode::OutcomeUnknown => self.unknown(client),
                Err(failure) => {
                    if !self.page_refused(by, client, failure) {
                        self.failed(client);
                    }
                }
            },
            Reply::Unreachable => self.failed(client),
            Reply::Lost => self.unknown(client),
        }
    }

    fn succeeded(&mut self, client: usize, answer: &Answer) {
        let this = &mut self.clients.clients[client];
        let Some(ongoing) = this.ongoing.take() else {
            return;
        };
        let seen = match answer {
            Answer::Found(record)
            | Answer::Read {
                record: Some(record), ..
            } => Some(Some(record.mod_revision)),
            Answer::Put { revision } => Some(Some(*revision)),
            Answer::NotFound | Answer::Read { record: None, .. } | Answer::Deleted { .. } => Some(None),
            Answer::ConditionFailed { current } => Some(*current),
            _ => None,
        };
        if let Some(seen) = seen {
            this.seen.insert(ongoing.invocation.key, seen);
        }
        if let (Some(recorded), Some(outcome)) = (ongoing.recorded, Outcome::from_answer(answer)) {
            self.clients
                .recorder
                .answered(recorded, outcome, Moment(self.now));
        }
        self.clients.counts.answered += 1;
        self.next_operation(client);
    }

    /// Completes a listing after its last page or a final refusal.
    pub(super) fn listing_over(&mut self, client: usize) {
        self.clients.clients[client].ongoing = None;
        self.clients.counts.answered += 1;
        self.next_operation(client);
    }

    /// Handles an attempt that certainly had no effect and never will. Another attempt may follow.
    fn failed(&mut self, client: usize) {
        let Some(ongoing) = &self.clients.clients[client].ongoing else {
            return;
        };
        self.observer.attempt_failed(ongoing.attempt);
        if let Some(recorded) = ongoing.recorded {
            self.clients.recorder.failed(recorded);
        }
        let has_more = ongoing.attempts < ATTEMPTS || client == self.clients.checker();
        if !has_more {
            self.clients.clients[client].ongoing = None;
            self.clients.counts.failed += 1;
            self.next_operation(client);
            return;
        }
        // Each attempt writes a value of its own, which reveals an attempt that was wrongly reported as
        // failed (I18).
        let invocation = ongoing.invocation.clone();
        let attempt = self.clients.next_attempt();
        let recorded = self.record(client, &invocation, attempt);
        if let Some(ongoing) = &mut self.clients.clients[client].ongoing {
            ongoing.attempt = attempt;
            ongoing.recorded = recorded;
        }
        let pause = 5_000 + exponential(&mut self.clients.rng, 30_000);
        self.queue
            .push(self.now + pause, Happening::ClientRetry { client, attempt });
    }

    /// Handles an unknown outcome. A write may have taken effect, or may still do so, and the client
    /// continues with its next operation. A read is simply dropped.
    fn unknown(&mut self, client: usize) {
        self.clients.clients[client].ongoing = None;
        self.clients.counts.unknown += 1;
        self.next_operation(client);
    }

    pub(super) fn client_times_out(&mut self, client: usize, attempt: Attempt) {
        let ongoing = self.clients.clients[client].ongoing.as_ref();
        if let Some(&Ongoing { to, cancels, .. }) = ongoing.filter(|ongoing| ongoing.attempt == attempt) {
            if cancels && let Some(at) = self.clients.arrival(self.now) {
                self.queue.push(at, Happening::Cancel { to, client, attempt });
            }
            let words = [client as u64, attempt.0];
            self.trace.note(self.now, None, Traced::Complete, words, || {
                format!("client{client} {attempt:?} timed out")
            });
            self.unknown(client);
        }
    }

    pub(super) fn client_retries(&mut self, client: usize, attempt: Attempt) {
        let ongoing = self.clients.clients[client].ongoing.as_ref();
        if ongoing.is_some_and(|ongoing| ongoing.attempt == attempt) {
            self.attempt(client);
        }
    }
}
