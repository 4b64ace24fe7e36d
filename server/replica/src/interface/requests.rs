//! Acceptance of requests: a replica answers them itself, holds them back, refuses them, or passes them to a part.

use std::time::Duration;

use raftkv_log::membership::FIRST_EPOCH;
use raftkv_protocol::{Answer, ErrorCode, Failure, Header, Request, Response, ScrubCommand};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{RoleName, Time};

use super::Replica;
use crate::state::mode::{Gate, Outage};
use crate::state::outbox::{Asked, Ticket};
use crate::state::shared::SharedState;

impl Replica {
    /// Handles a request of any protocol.
    pub(super) fn request(&mut self, now: Time, mut asked: Asked) {
        // The gate of a node that has caught up is not needed here, and most requests are spared its cost.
        let gate = (!self.has_caught_up()).then(|| self.gate());
        let leader_wait = match gate {
            Some(Gate::Leaderless) => Duration::ZERO,
            _ => self.settings.leader_wait,
        };
        asked.ticket.start_leader_wait(now, leader_wait);
        let must_wait = self
            .running()
            .is_some_and(|running| running.starting.must_wait(&running.shared, now, &asked));
        if !must_wait && let Some(response) = self.about_itself(now, &asked.request) {
            return self.out.answer(asked.ticket, response);
        }
        let outage = self.mode().outage;
        planted!("damaged_node_serves" if outage == Some(Outage::Damaged) => let outage = None);
        // The request can be one for the status, which only a stop prevents.
        let outage = outage.filter(|outage| !must_wait || *outage == Outage::Stopping);
        // This also holds while the gate is opening. A call that was accepted then would go on waiting after it has closed.
        let lacks_admission = gate.is_some() && !self.knows_cluster();
        planted!("opening_node_accepts_calls" if gate == Some(Gate::Opening) => let lacks_admission = false);
        let is_joining = lacks_admission && self.about_itself(now, &asked.request).is_none();
        let refusal = match outage.or(is_joining.then_some(Outage::Uninitialized)) {
            Some(outage) => Some((outage.code(), self.explain(now, outage))),
            None => self.excess(now, &asked.ticket),
        };
        if let Some((code, message)) = refusal {
            return self.refuse(asked.ticket, code, message);
        }
        let running = self
            .phase
            .running_mut()
            .expect("a node without a log has an outage");
        match must_wait {
            true => running.starting.hold(asked),
            false => running.take_request(now, asked, &mut self.out),
        }
    }

    /// The answer to a request about the node itself, which it gives in any mode.
    fn about_itself(&self, now: Time, request: &Request) -> Option<Response> {
        let answer = match request {
            Request::Status => Answer::Status(Box::new(self.status(now))),
            Request::NodeInfo => {
                let mut info = self.info();
                info.warnings
                    .extend(self.warnings(now).into_iter().map(|warning| warning.text));
                let settings = self.differing_settings(now).into_iter();
                info.warnings.extend(settings.map(|setting| setting.warning));
                info.warnings
                    .extend(self.short_history(now).map(|short| short.warning));
                info.sites = self.sites(now);
                info.details.history_seconds = self.history_seconds(now);
                Answer::NodeInfo(info)
            }
            Request::MemberTable(member_table) if !member_table.is_change() => {
                Answer::MemberTable(Ok(self.member_list()).into())
            }
            Request::Scrub(ScrubCommand::Status) => return Some(self.running()?.scrub_status(now)),
            _ => return None,
        };
        let (header, outcome) = (self.header(), Ok(answer));
        Some(Response { header, outcome })
    }

    /// The limit that a request exceeds, if any.
    fn excess(&self, now: Time, ticket: &Ticket) -> Option<(ErrorCode, String)> {
        // The request itself has a ticket too.
        let others = self.out.waiting() - 1;
        if others >= self.settings.max_pending_requests {
            mark("request refused: too many wait");
            let message = format!(
                "{others} requests are already pending on this node; nothing was proposed, retry later"
            );
            return Some((ErrorCode::Overloaded, message));
        }
        let message = "the request had timed out before it arrived; nothing was proposed";
        (ticket.deadline <= now).then(|| (ErrorCode::NoLeader, message.to_owned()))
    }

    fn refuse(&mut self, ticket: Ticket, code: ErrorCode, message: String) {
        let shared = self.running().map(|running| &running.shared);
        // A client would return to a damaged leader at once.
        let shared = shared.filter(|shared| shared.mode().applies || shared.raft.role() != RoleName::Leader);
        let leader = shared.and_then(SharedState::leader_hint);
        let (header, outcome) = (
            self.header(),
            Err(Failure {
                code,
                message,
                leader,
            }),
        );
        self.out.answer(ticket, Response { header, outcome });
    }

    fn header(&self) -> Header {
        match self.running() {
            Some(running) => Header {
                revision: self.revision(),
                ..running.shared.header()
            },
            None => Header {
                cluster: None,
                node: self.identity(),
                term: 0,
                revision: self.revision(),
                epoch: FIRST_EPOCH,
            },
        }
    }
}
