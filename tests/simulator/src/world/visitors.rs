//! Visitors: anonymous clients and users that read and watch the local state of any node, while an administrator
//! changes their rights. Each process admits them as a server does, with [`raftkv_node::rights`].

use std::collections::BTreeMap;

use fastrand::Rng;
use raftkv_node::rights::{Edition, Need, Needs, Rights};
use raftkv_protocol::{
    AdminCommand, Answer, At, CheckedCommand, Consistency, Guard, KeySpan, RangeRequest, Request, Response,
    Revision, WatchRequest, WatchStart,
};
use raftkv_raft::Stamp;
use raftkv_replica::Token;

use super::machine::Waiting;
use super::tenants::users;
use super::{Happening, Life, Micros, ProcessId, World};
use crate::observer::{ProposalId, Sight};
use crate::plan::Plan;
use crate::random::{Stream, exponential, stream};
use crate::tenants::LOGIN_KEY;

/// Time limit of a request.
const PATIENCE_US: Micros = 2_000_000;

/// Number of watches that a process keeps open. A further one replaces the oldest.
const WATCHES: usize = 8;

/// Event of visitors.
#[derive(Debug)]
pub(super) enum VisitStep {
    /// The next visitor chooses a node.
    Next,
    /// Its request arrives at this machine.
    Arrives(usize),
}

/// An admitted read or watch.
struct Visit {
    sight: Sight,
    /// `None`: a watch of HTTP or etcd, which only the checks of streams end.
    guard: Option<Guard>,
    need: Option<Need>,
    is_watch: bool,
    has_begun: bool,
}

/// The admission of one process.
#[derive(Default)]
struct Door {
    life: Life,
    edition: Edition,
    visits: BTreeMap<u64, Visit>,
}

pub(super) struct Visitors {
    doors: Vec<Door>,
    last_visit: u64,
    rng: Rng,
}

impl Visitors {
    pub(super) fn new(plan: &Plan) -> Visitors {
        Visitors {
            doors: (0..plan.nodes).map(|_| Door::default()).collect(),
            last_visit: 0,
            rng: stream(plan.seed, Stream::Visitors, 0),
        }
    }

    fn door(&mut self, id: ProcessId) -> &mut Door {
        let door = &mut self.doors[id.slot];
        if door.life != id.life {
            *door = Door {
                life: id.life,
                ..Door::default()
            };
        }
        door
    }
}

fn rights(edition: &Edition, name: Option<&str>) -> Rights {
    match edition.users().is_enabled() {
        true => Rights::among(edition.users(), name),
        false => Rights::unlimited(),
    }
}

/// Draws a change of users. Half of them turn authentication on or off.
fn draw_change(rng: &mut Rng) -> Request {
    Request::Write(match rng.u32(..4) {
        0 => CheckedCommand::auth(AdminCommand::Enable(LOGIN_KEY)),
        1 => CheckedCommand::auth(AdminCommand::Disable),
        _ => users::change(rng.u32(..)),
    })
}

/// Draws a request that the local state can answer, and the keys that it shows.
fn draw_read(rng: &mut Rng, shown: Revision) -> (Request, KeySpan) {
    let prefix = ["", "text", "text0", "number"][rng.usize(..4)].as_bytes();
    let (span, consistency) = (KeySpan::prefix(prefix), Consistency::Stale);
    let range = RangeRequest::new(span.clone());
    let request = match rng.u32(..4) {
        0 => {
            let key = [prefix, b"0"].concat();
            let span = KeySpan::one(&key);
            let key = key.into();
            return (Request::Get { key, consistency }, span);
        }
        1 => Request::Range(RangeRequest { consistency, ..range }),
        2 => {
            let at = At::Revision(Revision(rng.u64(shown.0.div_ceil(2)..=shown.0)));
            Request::Range(RangeRequest { at, ..range })
        }
        _ => Request::Watch(WatchRequest {
            start: WatchStart::Revision(shown),
            ..WatchRequest::new(span.clone())
        }),
    };
    (request, span)
}

impl World {
    pub(super) fn arrange_visit(&mut self) {
        let plan = &self.scenario.plan;
        if plan.visit_pause_us > 0 && self.now < plan.length_us {
            let at = self.now + 1 + exponential(&mut self.visitors.rng, plan.visit_pause_us);
            self.queue.push(at, Happening::Visit(VisitStep::Next));
        }
    }

    pub(super) fn visit_step(&mut self, step: &VisitStep) {
        match *step {
            VisitStep::Next => {
                let to = self.visitors.rng.usize(..self.scenario.plan.nodes);
                self.queue
                    .push(self.now, Happening::Visit(VisitStep::Arrives(to)));
                self.arrange_visit();
            }
            VisitStep::Arrives(to) => {
                if let Some(id) = self.machines[to]
                    .process_id()
                    .filter(|_| !self.machines[to].is_left_out)
                {
                    self.visit_arrives(id);
                }
            }
        }
    }

    fn visit_arrives(&mut self, id: ProcessId) {
        self.visitors.last_visit += 1;
        let (number, rng) = (self.visitors.last_visit, &mut self.visitors.rng);
        let request = match rng.u32(..8) {
            0 => Some(draw_change(rng)),
            1 => Some(Request::Status),
            _ => self.admit_read(id, number),
        };
        let lull = self.scenario.plan.workload.lull;
        let is_write = matches!(request, Some(Request::Write(_)));
        if is_write && lull.is_some_and(|lull| lull.silences(self.now, is_write)) {
            return;
        }
        // A tenant can send an equal change, so all copies are counted.
        if let Some(Request::Write(command)) = &request {
            let proposal = ProposalId::of(command.encoded(), &Stamp::default());
            self.observer.proposal_sent(proposal);
        }
        if let Some(request) = request {
            self.hand(id.slot, Waiting::Visitor(number), request, PATIENCE_US);
        }
    }

    /// Draws a client and its read; `None`: the process refuses it.
    fn admit_read(&mut self, id: ProcessId, number: u64) -> Option<Request> {
        let rng = &mut self.visitors.rng;
        let name = [None, None, Some("user0"), Some("user1")][rng.usize(..4)];
        let (request, span) = draw_read(rng, Revision(self.observer.shown_revision()));
        let is_watch = matches!(request, Request::Watch(_));
        let has_guard = !is_watch || rng.bool();
        let door = self.visitors.door(id);
        if !rights(&door.edition, name).permits(&Need::Read(span.clone())) {
            return None;
        }
        let users = door.edition.users();
        let visit = Visit {
            sight: self.observer.sight(id.slot, name, span),
            guard: has_guard.then(|| match users.is_enabled() {
                true => users.guard(name, None),
                false => Guard::Local,
            }),
            need: Need::of(&request),
            is_watch,
            has_begun: false,
        };
        door.visits.insert(number, visit);
        Some(request)
    }

    /// Publishes the users after a poll, before its effects. Watches that have lost their right end.
    pub(super) fn publish_users(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        if self.scenario.plan.visit_pause_us == 0 || machine.is_left_out {
            return;
        }
        let local = machine.clock.local(self.now);
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let Door { edition, visits, .. } = self.visitors.door(id);
        let Some(next) = edition.after_poll(&process.node, local) else {
            return;
        };
        let is_new = next.number() != edition.number();
        *edition = next;
        visits.retain(|_, visit| {
            let needs = visit.need.clone().map(Needs::from).unwrap_or_default();
            let ends = is_new && visit.is_watch && !needs.are_met(&rights(edition, visit.sight.name));
            if ends {
                self.observer.sight_ended(id.slot, &visit.sight);
            } else if visit.has_begun {
                self.observer.saw(id.slot, &visit.sight, "keeps a watch of");
            }
            !ends
        });
    }

    /// Removes a read or watch, and returns it if its client gets the answer.
    fn confirmed(&mut self, id: ProcessId, number: u64) -> Option<Visit> {
        let Door { edition, visits, .. } = self.visitors.door(id);
        visits.remove(&number).filter(|visit| {
            let mut guard = visit.guard.iter();
            guard.all(|guard| edition.confirm(guard, visit.need.as_ref()).is_ok())
        })
    }

    pub(super) fn visitor_hears(&mut self, id: ProcessId, number: u64, response: &Response) {
        match (self.confirmed(id, number), &response.outcome) {
            // A damaged node serves no data, and its status says so.
            (_, Ok(Answer::Status(status)))
                if status
                    .not_ready_because
                    .iter()
                    .any(|why| why.contains("is damaged")) => {}
            (_, Ok(Answer::Status(status))) => self.observer.at(id.slot).reported(id.slot, status.revision),
            (Some(visit), Ok(_)) => {
                self.observer.saw(id.slot, &visit.sight, "reads");
                self.observer.reported(id.slot, response.header.revision);
            }
            _ => {}
        }
    }

    /// Opens the watch of this token, and returns whether it is that of a visitor. Its events are not delivered,
    /// because watchers check those.
    pub(super) fn visit_begins(&mut self, id: ProcessId, token: Token) -> bool {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return false;
        };
        let Some(&Waiting::Visitor(number)) = process.waiting.get(&token) else {
            return false;
        };
        process.waiting.remove(&token);
        if let Some(mut visit) = self.confirmed(id, number) {
            self.observer.saw(id.slot, &visit.sight, "begins a watch of");
            let visits = &mut self.visitors.door(id).visits;
            let open = visits.iter().rev().filter(|(_, visit)| visit.has_begun);
            if let Some(oldest) = open.map(|(number, _)| *number).nth(WATCHES - 1) {
                visits.remove(&oldest);
            }
            visit.has_begun = true;
            visits.insert(number, visit);
        }
        true
    }
}
