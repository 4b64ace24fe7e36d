//! Requests of operators: start a scrub pass, and report its status.
//!
//! Each node reports what it has seen itself. Only the leader starts a pass; other nodes forward the request
//! once. A new leader does not know the request: the operator has to repeat it.

use raftkv_protocol::{
    Address, Answer, DifferingMember, ErrorCode, Failure, NodeName, Response, Revision, ScrubPass, ScrubState,
};
use raftkv_raft::{self as raft, RoleName, Time};

use super::Integrity;
use super::scrub::Pass;
use crate::Hop;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use crate::writing::forwarding::Forwarded;

impl Integrity {
    /// Starts a pass. A leader answers at once; other nodes return the request with the address of the leader.
    pub(crate) fn start_scrub(
        &mut self,
        shared: &SharedState,
        now: Time,
        ticket: Ticket,
        out: &mut Outbox,
    ) -> Option<(Address, Forwarded)> {
        if shared.raft.role() == RoleName::Leader {
            let response = match self.why_no_scrub(shared) {
                Some((code, message)) => shared.refusal(code, message),
                None => {
                    self.scrub.ask(now);
                    self.status(shared, now)
                }
            };
            out.answer(ticket, response);
            return None;
        }
        match (shared.leader_address().cloned(), ticket.hop) {
            (_, Hop::Last) => {
                let message = "this node is not the leader; no pass was started";
                out.answer(ticket, shared.refusal(ErrorCode::NotLeader, message));
            }
            (None, Hop::First) => {
                let message =
                    "no leader is known, and only the leader can start a pass; none was started, retry";
                out.answer(ticket, shared.refusal(ErrorCode::NoLeader, message));
            }
            (Some(to), Hop::First) => return Some((to, Forwarded::Scrub(ticket))),
        }
        None
    }

    /// Reason why this leader can not start a pass.
    fn why_no_scrub(&self, shared: &SharedState) -> Option<(ErrorCode, &'static str)> {
        if shared.raft.configuration().members().len() < 2 {
            let message = "this cluster has only one member: there is no other replica to compare with";
            return Some((ErrorCode::BadRequest, message));
        }
        if shared.store.revision() <= Revision(1) {
            return Some((
                ErrorCode::BadRequest,
                "the store has never been written to: there is nothing to compare",
            ));
        }
        let message = "the leader's disk is nearly full, and a pass would keep old files on it: free disk \
            space there first";
        shared.space.is_low().then_some((ErrorCode::NoSpace, message))
    }

    /// Status of the scrub on this node.
    pub(crate) fn status(&self, shared: &SharedState, now: Time) -> Response {
        let outcome: Result<Answer, Failure> = Ok(Answer::Scrub(Box::new(self.scrub_state(shared, now))));
        shared.respond(outcome)
    }

    fn scrub_state(&self, shared: &SharedState, now: Time) -> ScrubState {
        let differing = self.divergence.odd().filter_map(|(node, since, keys)| {
            Some(DifferingMember {
                name: self.member_name(shared, node)?,
                since_index: since.get(),
                keys: keys.map(str::to_owned),
            })
        });
        let quarantine = shared.quarantine.as_ref();
        ScrubState {
            pass: self
                .scrub
                .pass
                .as_ref()
                .map(|pass| self.scrub_pass(shared, now, pass)),
            differing: differing.collect(),
            quarantine: quarantine.map(crate::Quarantine::report),
            files: self.files.report(now),
        }
    }

    fn scrub_pass(&self, shared: &SharedState, now: Time, pass: &Pass) -> ScrubPass {
        let log_time_us = shared.log_time_now_us(now);
        let ms_ago = |at_us: u64| log_time_us.saturating_sub(at_us) / 1000;
        let agreed = pass.agreed.iter();
        ScrubPass {
            first_index: pass.first.0.get(),
            last_index: pass.last.0.get(),
            began_ms_ago: ms_ago(pass.first.1),
            ended_ms_ago: pass.has_ended.then(|| ms_ago(pass.last.1)),
            pieces: pass.pieces,
            left_out: pass.left_out,
            keys: pass.keys,
            bytes: pass.bytes,
            agreed: agreed
                .filter_map(|(node, (pieces, _))| Some((self.member_name(shared, *node)?, *pieces)))
                .collect(),
        }
    }

    fn member_name(&self, shared: &SharedState, node: raft::NodeId) -> Option<NodeName> {
        Some(shared.members.current().member(node)?.name.clone())
    }
}
