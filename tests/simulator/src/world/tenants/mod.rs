//! Do transactions, leases, sessions and idempotency keys keep their guarantees when requests are retried?
//!
//! Tenants are clients that use these features. A call with an unknown outcome is sent again, to another
//! node, where this is safe: within a session and under an idempotency key. A tenant may have several calls
//! in progress, so the writes of its session arrive in any order. An abandoned call is acknowledged with the
//! next write, while its copies may still be in transit.
//!
//! ```text
//! commands.rs      commands of the calls
//! transactions.rs  transactions among them
//! drawing.rs       requests built from the commands
//! users.rs         changes of users, and guards
//! ```

mod commands;
mod drawing;
mod transactions;
pub(super) mod users;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use fastrand::Rng;
use raftkv_protocol::{
    Answer, Command, ErrorCode, LeaseId, Once, Request, Response, SessionId, decode_command,
};
use raftkv_raft::simulation::mark;

use super::clients::Reply;
use super::machine::Waiting;
use super::{Attempt, Happening, Micros, World};
use crate::mix::Mix;
use crate::observer::{Floor, Invocation, ProposalId, is_outcome};
use crate::plan::Plan;
use crate::random::{Stream, chance_ppm, exponential, log_uniform, stream};
use crate::schedule::Asked;
use crate::tenants::{Call, REMEMBERED, TenantPlan};
use crate::trace::Traced;

/// First attempt number of tenants. Other clients use lower ones.
const FIRST_ATTEMPT: u64 = 1 << 40;
/// Maximum number of calls in progress per tenant.
const MAX_ONGOING: usize = 4;
/// Maximum number of leases that a tenant keeps.
const MAX_LEASES: usize = 3;
/// Number of the latest leases that all tenants know of.
const KNOWN_LEASES: usize = 8;

/// Identifier of one copy of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallName {
    pub(super) tenant: usize,
    call: u64,
    copy: u32,
}

/// Event of tenants.
#[derive(Debug)]
pub(super) enum TenantStep {
    /// A request arrives at a machine.
    Arrives {
        name: CallName,
        to: usize,
        sent: Box<Sent>,
    },
    /// A tenant receives a reply.
    Hears(CallName, Box<Reply>),
    /// A call to a machine times out.
    TimesOut { name: CallName, to: usize },
    /// The machine learns that the tenant has given up the call.
    Cancels { name: CallName, to: usize },
    /// A tenant retries a call.
    Retries(CallName),
}

impl TenantStep {
    /// Returns the machine whose process must run for this event.
    pub(super) fn needs_running(&self) -> Option<usize> {
        match self {
            TenantStep::Arrives { to, .. } | TenantStep::Cancels { to, .. } => Some(*to),
            TenantStep::Hears(..) | TenantStep::TimesOut { .. } | TenantStep::Retries(_) => None,
        }
    }
}

/// Request that was sent to a node.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    request: Request,
    further_keys: Option<Box<[Bytes]>>,
    call: Call,
    attempt: Attempt,
    floor: Floor,
}

impl Sent {
    fn proposal(&self) -> Option<ProposalId> {
        let Request::Write(command) = &self.request else {
            return None;
        };
        Some(ProposalId::of_request(command))
    }

    /// Returns whether the request is safe to send twice.
    fn may_be_repeated(&self) -> bool {
        let Request::Write(command) = &self.request else {
            return true;
        };
        command.once().is_some() || matches!(decode_command(command.encoded()), Ok(Command::Once { .. }))
    }
}

struct Ongoing {
    sent: Sent,
    copies: u32,
    via: usize,
}

struct Session {
    id: SessionId,
    next: u64,
    outstanding: BTreeSet<u64>,
}

#[derive(Default)]
struct Tenant {
    session: Option<Session>,
    /// Leases of the tenant, in the order of their grant.
    leases: Vec<LeaseId>,
    ongoing: BTreeMap<u64, Ongoing>,
    past: VecDeque<Sent>,
}

/// State of all tenants.
pub(super) struct Tenants {
    tenants: Vec<Tenant>,
    plan: TenantPlan,
    mix: Mix,
    /// The latest leases of all tenants. Some have ended.
    granted: VecDeque<LeaseId>,
    rng: Rng,
    lost_ppm: u32,
    delay_us: u64,
    attempts: u64,
    calls: u64,
    /// Requests that may still be answered.
    open: BTreeMap<CallName, Sent>,
}

impl Tenants {
    pub(super) fn new(plan: &Plan) -> Tenants {
        Tenants {
            // The last one is the holder.
            tenants: (0..=plan.tenants.tenants).map(|_| Tenant::default()).collect(),
            plan: plan.tenants.clone(),
            mix: plan.workload.mix,
            granted: VecDeque::new(),
            rng: stream(plan.seed, Stream::Tenants, 1),
            lost_ppm: plan.network.client_lost_ppm,
            delay_us: plan.network.delay_us + plan.network.jitter_us,
            attempts: FIRST_ATTEMPT,
            calls: 0,
            open: BTreeMap::new(),
        }
    }

    /// Resets all tenants after a recovery: no node will answer their requests, and their leases and sessions
    /// may be lost.
    pub(super) fn begin_anew(&mut self) {
        self.tenants.fill_with(Tenant::default);
        self.open.clear();
        self.granted.clear();
    }

    /// Returns whether a call waits for a leader until its deadline, as those of the etcd API do.
    pub(super) fn is_patient(&self, name: CallName) -> bool {
        name.tenant.is_multiple_of(2) && self.mix.has("patient tenants", 3)
    }

    /// Ends all losses between tenants and nodes.
    pub(super) fn heal(&mut self) {
        self.lost_ppm = 0;
    }

    fn arrival(&mut self, now: Micros) -> Option<Micros> {
        let at = now + 50 + exponential(&mut self.rng, self.delay_us);
        (!chance_ppm(&mut self.rng, self.lost_ppm)).then_some(at)
    }
}

impl World {
    /// Starts a call of a tenant.
    pub(super) fn call(&mut self, tenant: usize, call: Call, via: usize) {
        let tenants = &mut self.tenants;
        let Some(this) = tenants.tenants.get_mut(tenant) else {
            return;
        };
        match call {
            Call::Leave => {
                this.leases.clear();
                return;
            }
            Call::Again { back } => {
                let count = this.past.len();
                if let Some(sent) = count
                    .checked_sub(1 + usize::from(back))
                    .map(|at| this.past[at].clone())
                {
                    tenants.calls += 1;
                    let name = CallName {
                        tenant,
                        call: tenants.calls,
                        copy: 0,
                    };
                    self.send_call(name, sent, via);
                }
                return;
            }
            _ if this.ongoing.len() >= MAX_ONGOING => return,
            _ => {}
        }
        tenants.calls += 1;
        let number = tenants.calls;
        if let Some(sent) = self.draw_up(tenant, call) {
            let ongoing = Ongoing { sent, copies: 0, via };
            self.tenants.tenants[tenant].ongoing.insert(number, ongoing);
            self.send_next_copy(tenant, number);
        }
    }

    fn send_next_copy(&mut self, tenant: usize, call: u64) {
        let nodes = &self.clients.turn_to;
        let this = &mut self.tenants.tenants[tenant];
        let Some(ongoing) = this.ongoing.get_mut(&call) else {
            return;
        };
        ongoing.copies += 1;
        let to = nodes[(ongoing.via + ongoing.copies as usize) % nodes.len()];
        let name = CallName {
            tenant,
            call,
            copy: ongoing.copies,
        };
        let mut sent = ongoing.sent.clone();
        // The tenant may need fewer earlier answers than when it sent the first copy.
        if let Request::Write(command) = &mut sent.request
            && let Some(once) = command.once()
            && let Some(session) = this.session.as_ref().filter(|session| session.id == once.session)
        {
            let first = session.outstanding.first().copied();
            let first_unacknowledged = first.unwrap_or(session.next).min(once.sequence);
            *command = command.clone().within(Once {
                first_unacknowledged,
                ..once
            });
        }
        self.send_call(name, sent, to);
        let Tenants { mix, rng, plan, .. } = &mut self.tenants;
        let timeout_us = match mix.varies(rng, "impatient tenants") {
            true => log_uniform(rng, 1_000, plan.timeout_us),
            false => plan.timeout_us,
        };
        let times_out = TenantStep::TimesOut { name, to };
        self.queue
            .push(self.now + timeout_us, Happening::Tenant(times_out));
    }

    fn send_call(&mut self, name: CallName, mut sent: Sent, to: usize) {
        // Under an idempotency key, each node draws another id for the new lease or session.
        if let Request::Write(command) = &mut sent.request
            && command.has_drawn_id()
        {
            command.draw_id(None, self.tenants.rng.u64(..));
        }
        let words = [name.tenant as u64, name.call << 16 | u64::from(name.copy)];
        self.trace.note(self.now, None, Traced::Invoke, words, || {
            format!("{name:?} via node{}: {sent:?}", to + 1)
        });
        if let Some(proposal) = sent.proposal() {
            self.observer.proposal_sent(proposal);
        }
        self.tenants.open.insert(name, sent.clone());
        if let Some(at) = self.tenants.arrival(self.now) {
            let sent = Box::new(sent);
            let arrives = TenantStep::Arrives { name, to, sent };
            self.queue.push(at, Happening::Tenant(arrives));
        }
    }

    pub(super) fn tenant_step(&mut self, step: TenantStep) {
        match step {
            TenantStep::Arrives { name, to, sent } => {
                let patience_us = self.tenants.plan.timeout_us;
                let waiting = Waiting::Tenant(name);
                if self
                    .hand_with_keys(to, waiting, (sent.request, sent.further_keys), patience_us)
                    .is_none()
                {
                    self.tell_tenant(name, Reply::Unreachable);
                }
            }
            TenantStep::Hears(name, reply) => self.tenant_hears(name, *reply),
            TenantStep::TimesOut { name, to } => {
                if self.tenants.open.contains_key(&name)
                    && self.tenants.mix.has("tenants cancel their calls", 2)
                    && let Some(at) = self.tenants.arrival(self.now)
                {
                    self.queue
                        .push(at, Happening::Tenant(TenantStep::Cancels { name, to }));
                }
                self.call_unknown(name);
            }
            TenantStep::Cancels { name, to } => self.cancel(to, Waiting::Tenant(name)),
            TenantStep::Retries(name) => {
                if self.is_latest(name) {
                    self.send_next_copy(name.tenant, name.call);
                }
            }
        }
    }

    /// Sends a reply to a tenant.
    pub(super) fn tell_tenant(&mut self, name: CallName, reply: Reply) {
        if let Some(at) = self.tenants.arrival(self.now) {
            let hears = TenantStep::Hears(name, Box::new(reply));
            self.queue.push(at, Happening::Tenant(hears));
        }
    }

    fn is_latest(&self, name: CallName) -> bool {
        let ongoing = self.tenants.tenants[name.tenant].ongoing.get(&name.call);
        ongoing.is_some_and(|ongoing| ongoing.copies == name.copy)
    }

    /// Checks every reply, even if the tenant has abandoned the call. A late reply to an earlier copy is a
    /// valid answer.
    fn tenant_hears(&mut self, name: CallName, reply: Reply) {
        let Some(sent) = self.tenants.open.remove(&name) else {
            return;
        };
        let words = reply.words();
        self.trace.note(self.now, None, Traced::Complete, words, || {
            format!("{name:?} {reply:?}")
        });
        match reply {
            Reply::Answered { by, response } => match &response.outcome {
                Err(failure) if failure.code == ErrorCode::OutcomeUnknown => self.call_unknown(name),
                Err(failure) if !is_outcome(failure) => self.call_failed(name, &sent),
                Ok(_) | Err(_) => {
                    self.check_call(by, &sent, &response);
                    self.call_over(name, &sent, &response);
                }
            },
            Reply::Unreachable => self.call_failed(name, &sent),
            Reply::Lost => self.call_unknown(name),
        }
    }

    fn check_call(&mut self, by: usize, sent: &Sent, response: &Response) {
        // A lost report of a founder leaves a new cluster at version 1, where an import must have no effect.
        let needs_raise =
            matches!(&response.outcome, Err(failure) if failure.message.ends_with("cluster-version raise"));
        let (observer, floor) = (&mut self.observer, sent.floor);
        match (&sent.request, &sent.further_keys) {
            (Request::Write(command), _) => {
                let proposal = ProposalId::of_request(command);
                match decode_command(command.encoded()).expect("it was checked") {
                    _ if needs_raise => observer.proposal_too_new(proposal),
                    Command::RenewLeases { ids } if command.once().is_none() => {
                        observer.renewal_answered(by, (proposal, &ids), floor, response);
                    }
                    Command::KeepHistoryFrom { oldest } if response.outcome.is_ok() => {
                        observer.trim_answered(by, oldest, floor);
                    }
                    _ => observer.proposal_answered(by, proposal, floor, response),
                }
            }
            (request @ (Request::Lease(_) | Request::LeaseKeys { .. }), _) => {
                observer.leases_received(by, request, floor, response);
            }
            (Request::Get { key, consistency }, Some(further)) => {
                let keys = Vec::from_iter([key].into_iter().chain(further).cloned());
                observer.several_answered(by, (&keys, *consistency), floor.revision, response);
            }
            (Request::Get { key, .. }, None) => {
                let invocation = Invocation {
                    asked: Asked::Get,
                    key: key.clone(),
                    condition: raftkv_protocol::Condition::Always,
                    listing: None,
                    floor: floor.revision,
                };
                observer.answered(by, &invocation, sent.attempt, response);
            }
            _ => {}
        }
    }

    /// Completes a call with its answer.
    fn call_over(&mut self, name: CallName, sent: &Sent, response: &Response) {
        let this = &mut self.tenants.tenants[name.tenant];
        if this.ongoing.remove(&name.call).is_none() {
            return;
        }
        this.done_with(sent);
        match (&response.outcome, sent.call) {
            (Ok(Answer::LeaseGranted { id, .. }), _) => {
                this.leases.push(*id);
                if this.leases.len() > MAX_LEASES {
                    this.leases.remove(0);
                }
                // The end of the holder's lease must depend on its own renewals.
                if name.tenant < self.tenants.plan.tenants {
                    self.tenants.granted.push_front(*id);
                    self.tenants.granted.truncate(KNOWN_LEASES);
                }
            }
            (Ok(Answer::SessionOpened { session, .. }), _) => {
                this.session = Some(Session {
                    id: *session,
                    next: 1,
                    outstanding: BTreeSet::new(),
                });
            }
            (Ok(_), Call::RenewLast) => {
                mark("step: the last renewal of a lease is answered");
                this.leases.clear();
            }
            (Ok(Answer::SessionDone), Call::CloseSession) => this.session = None,
            (Err(failure), _) if failure.code == ErrorCode::SessionExpired => this.session = None,
            _ => {}
        }
    }

    /// Handles a copy that was not proposed and never will be, so another one may be sent. A copy that only
    /// reads needs no record.
    fn call_failed(&mut self, name: CallName, sent: &Sent) {
        let only_reads = matches!(&sent.request, Request::Write(command) if command.only_reads());
        if let Some(proposal) = sent.proposal().filter(|_| !only_reads) {
            self.observer.proposal_failed(proposal);
        }
        self.ask_again(name);
    }

    fn call_unknown(&mut self, name: CallName) {
        let ongoing = self.tenants.tenants[name.tenant].ongoing.get(&name.call);
        if ongoing.is_some_and(|ongoing| ongoing.sent.may_be_repeated()) {
            self.ask_again(name);
        } else if self.is_latest(name) {
            self.give_up(name);
        }
    }

    fn ask_again(&mut self, name: CallName) {
        if !self.is_latest(name) {
            return;
        }
        if name.copy >= self.tenants.plan.attempts {
            self.give_up(name);
            return;
        }
        let pause = 1_000 + exponential(&mut self.tenants.rng, 20_000);
        let retries = TenantStep::Retries(name);
        self.queue.push(self.now + pause, Happening::Tenant(retries));
    }

    fn give_up(&mut self, name: CallName) {
        let this = &mut self.tenants.tenants[name.tenant];
        if let Some(ongoing) = this.ongoing.remove(&name.call) {
            this.done_with(&ongoing.sent);
        }
    }
}

impl Tenant {
    /// Records that the tenant no longer needs the answer to this request.
    fn done_with(&mut self, sent: &Sent) {
        let Request::Write(command) = &sent.request else {
            return;
        };
        if let Some(once) = command.once()
            && let Some(session) = &mut self.session
            && session.id == once.session
        {
            session.outstanding.remove(&once.sequence);
        }
        if sent.may_be_repeated() {
            self.past.push_back(sent.clone());
        }
        if self.past.len() > REMEMBERED.into() {
            self.past.pop_front();
        }
    }
}
