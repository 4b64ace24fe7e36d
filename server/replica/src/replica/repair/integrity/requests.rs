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
use crate::replica::Hop;
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::{Outbox, Ticket};
use crate::replica::writing::forwarding::Forwarded;

impl Integrity {
    /// Starts a pass. A leader answers at once; other nodes return the request with the address of the leader.
    pub(in crate::replica) fn start_scrub(
        &mut self,
        core: &Core,
        now: Time,
        ticket: Ticket,
        out: &mut Outbox,
    ) -> Option<(Address, Forwarded)> {
        if core.raft.role() == RoleName::Leader {
            let response = match self.why_no_scrub(core) {
                Some((code, message)) => core.refusal(code, message),
                None => {
                    self.scrub.ask(now);
                    self.status(core, now)
                }
            };
            out.answer(ticket, response);
            return None;
        }
        match (core.leader_address().cloned(), ticket.hop) {
            (_, Hop::Last) => {
                let message = "this node is not the leader; no pass was started";
                out.answer(ticket, core.refusal(ErrorCode::NotLeader, message));
            }
            (None, Hop::First) => {
                let message =
                    "no leader is known, and only the leader can start a pass; none was started, retry";
                out.answer(ticket, core.refusal(ErrorCode::NoLeader, message));
            }
            (Some(to), Hop::First) => return Some((to, Forwarded::Scrub(ticket))),
        }
        None
    }

    /// Reason why this leader can not start a pass.
    fn why_no_scrub(&self, core: &Core) -> Option<(ErrorCode, &'static str)> {
        if core.raft.configuration().members().len() < 2 {
            let message = "this cluster has only one member: there is no other replica to compare with";
            return Some((ErrorCode::BadRequest, message));
        }
        if core.store.revision() <= Revision(1) {
            return Some((
                ErrorCode::BadRequest,
                "the store has never been written to: there is nothing to compare",
            ));
        }
        let message = "the leader's disk is nearly full, and a pass would keep old files on it: free disk \
            space there first";
        core.space.is_low().then_some((ErrorCode::NoSpace, message))
    }

    /// Status of the scrub on this node.
    pub(in crate::replica) fn status(&self, core: &Core, now: Time) -> Response {
        let outcome: Result<Answer, Failure> = Ok(Answer::Scrub(Box::new(self.scrub_state(core, now))));
        core.respond(outcome)
    }

    fn scrub_state(&self, core: &Core, now: Time) -> ScrubState {
        let differing = self.divergence.odd().filter_map(|(node, since, keys)| {
            Some(DifferingMember {
                name: self.member_name(core, node)?,
                since_index: since.get(),
                keys: keys.map(str::to_owned),
            })
        });
        let quarantine = core.quarantine.as_ref();
        ScrubState {
            pass: self
                .scrub
                .pass
                .as_ref()
                .map(|pass| self.scrub_pass(core, now, pass)),
            differing: differing.collect(),
            quarantine: quarantine.map(crate::replica::Quarantine::report),
            files: self.files.report(now),
        }
    }

    fn scrub_pass(&self, core: &Core, now: Time, pass: &Pass) -> ScrubPass {
        let log_time_us = core.log_time_now_us(now);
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
                .filter_map(|(node, (pieces, _))| Some((self.member_name(core, *node)?, *pieces)))
                .collect(),
        }
    }

    fn member_name(&self, core: &Core, node: raft::NodeId) -> Option<NodeName> {
        Some(core.members.current().member(node)?.name.clone())
    }
}
