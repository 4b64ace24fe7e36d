//! Asks the other members for the pieces that a damaged state lacks, and answers their requests (R123).
//!
//! The exchange needs no leader, and damaged and lagging members take part. The members are asked in turn, each for all
//! that is still lacking. A worker decides which rows fit (`store/salvage/lacks.rs`). It reads only flushed rows, so a
//! lagging member flushes when it is asked (R170).

use std::collections::BTreeSet;

use raftkv_protocol::{FoundRows, NodeId, NodeMessage, Pieces, WantedRows};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, Index, Time};
use raftkv_store::StoreNumber;

use crate::io::output::Output;
use crate::io::partial_repair::{Lacking, PartialRepairJob, PartialRepairResult, PartialRepairScope};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// The time for an answer begins with one election time-out, and doubles with this many rounds.
const MAX_DOUBLINGS: u32 = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// The worker examines the state, or takes the rows of this member.
    Working(Option<raft::NodeId>),
    /// The next request is sent at this time. It goes to this member, if that has more rows.
    Due(Time, Option<raft::NodeId>),
    Asked {
        member: raft::NodeId,
        until: Time,
    },
}

#[derive(Debug, Default)]
pub(super) struct PartialRepair {
    phase: Phase,
    jobs: Vec<PartialRepairJob>,
    /// Number of the results that are still to come for earlier partial repairs.
    outdated: u32,
    /// Number of the last request.
    number: u64,
    lacking: Option<Lacking>,
    /// The members that this round has not asked, the next one last.
    unasked: Vec<raft::NodeId>,
    /// Number of the rounds that have ended since the damage was found.
    rounds: u32,
    /// The last obstacle that was logged.
    logged: String,
    /// The members for which the worker reads rows.
    reading: BTreeSet<NodeId>,
    /// The entry through which this node flushes, so that it can send the rows in its memory.
    pub(super) wanted_flush: Option<Index>,
}

impl PartialRepair {
    /// Begins the first partial repair after a damage.
    pub(super) fn begin(&mut self, shared: &SharedState, scope: PartialRepairScope) {
        self.logged.clear();
        self.widen(shared, scope);
        self.rounds = 0;
    }

    /// Replaces the partial repair by one with this scope. A copy does not wait for it.
    pub(super) fn widen(&mut self, shared: &SharedState, scope: PartialRepairScope) {
        self.end();
        self.rounds = self.rounds.max(1);
        planted!("partial_repair_left_out" => return);
        self.jobs.push(PartialRepairJob::Begin {
            scope,
            cluster: shared.members.current().cluster,
            log_base: shared.raft.base().index,
        });
        (self.phase, self.unasked) = (Phase::Working(None), others(shared));
    }

    pub(super) fn end(&mut self) {
        let phase = std::mem::take(&mut self.phase);
        self.outdated += u32::from(matches!(phase, Phase::Working(_)));
        self.jobs.push(PartialRepairJob::End);
        self.lacking = None;
    }

    /// Returns whether the first round is under way. It is quicker than a copy of the state, so that waits.
    pub(super) fn is_in_first_round(&self) -> bool {
        self.phase != Phase::Idle && self.rounds == 0
    }

    /// Returns whether no member is being asked, and no job runs.
    pub(super) fn is_at_rest(&self) -> bool {
        matches!(self.phase, Phase::Idle | Phase::Due(_, None))
    }

    pub(super) fn next_deadline(&self) -> Time {
        match self.phase {
            Phase::Due(at, _) | Phase::Asked { until: at, .. } => at,
            Phase::Idle | Phase::Working(_) => Time::NEVER,
        }
    }

    pub(super) fn take_jobs(&mut self) -> impl Iterator<Item = Output> {
        self.jobs
            .drain(..)
            .map(|job| Output::PartialRepair(Box::new(job)))
    }

    /// Sends the next request. `is_copying`: a whole state is being received, which can make the partial repair needless.
    pub(super) fn poll(&mut self, shared: &SharedState, now: Time, is_copying: bool, out: &mut Outbox) {
        let Some(lacking) = self.lacking.as_ref().filter(|_| now >= self.next_deadline()) else {
            return;
        };
        let timeout = shared.config.raft.election_timeout;
        let next = match (self.phase, &lacking.rest) {
            _ if is_copying || !shared.mode().votes => None,
            (Phase::Due(_, Some(member)), Some(rest)) => Some((member, rest.clone())),
            _ => self.unasked.pop().map(|member| (member, lacking.first.clone())),
        };
        let Some((member, wanted)) = next else {
            if !is_copying {
                self.log(
                    format!("no other member has sent what this node lacks: {}", lacking.names),
                    out,
                );
            }
            (self.rounds, self.unasked) = (self.rounds.saturating_add(1), others(shared));
            self.phase = Phase::Due(now.after(timeout), None);
            return;
        };
        self.number += 1;
        let until = now.after(timeout * (1 << self.rounds.min(MAX_DOUBLINGS)));
        self.phase = Phase::Asked { member, until };
        if let Some(to) = shared.address_of(member) {
            out.send(
                to,
                NodeMessage::AskPieces(from_this_node(shared, self.number, wanted)),
            );
        }
    }

    fn log(&mut self, obstacle: String, out: &mut Outbox) {
        if self.logged != obstacle {
            self.logged.clone_from(&obstacle);
            out.push(Output::LogWarning(obstacle));
        }
    }

    /// Handles the answer of a member.
    pub(super) fn answered(&mut self, shared: &SharedState, now: Time, answer: Pieces<Option<FoundRows>>) {
        let Phase::Asked { member, .. } = self.phase else {
            return;
        };
        if (answer.cluster, answer.from.0, answer.number)
            != (shared.members.current().cluster, member.0, self.number)
        {
            return;
        }
        self.phase = answer
            .rows
            .as_ref()
            .map_or(Phase::Due(now, None), |_| Phase::Working(Some(member)));
        self.jobs.extend(answer.rows.map(PartialRepairJob::Take));
    }

    /// Handles the request of a member. A diverged state must not spread.
    pub(super) fn asked(&mut self, shared: &SharedState, request: Pieces<WantedRows>) {
        let members = shared.members.current();
        let is_member =
            request.cluster == members.cluster && members.member(raft::NodeId(request.from.0)).is_some();
        let may_answer = shared.quarantine.is_none() || mutant("diverged_node_sends_pieces");
        if is_member && may_answer && self.reading.insert(request.from) {
            // Suppose the damaged node A leads, and B needs a snapshot. B then gets no entry that would cause a flush, and
            // no write is committed before A has B's rows. The next round of A finds them flushed.
            let lags = shared.applied().get() <= request.rows.flush.index;
            if lags && !mutant("lagging_member_sends_only_old_rows") {
                self.wanted_flush = Some(shared.applied());
            }
            let is_damaged = shared.is_damaged;
            self.jobs.push(PartialRepairJob::Read { request, is_damaged });
        }
    }

    /// Handles the result of a job. Returns it if it completes the present partial repair.
    pub(super) fn worked(
        &mut self,
        shared: &SharedState,
        now: Time,
        result: PartialRepairResult,
        out: &mut Outbox,
    ) -> Option<PartialRepairResult> {
        match (result, self.phase) {
            (
                PartialRepairResult::Read(Pieces {
                    from, number, rows, ..
                }),
                _,
            ) => {
                self.reading.remove(&from);
                let to = shared.address_of(raft::NodeId(from.0))?;
                out.send(to, NodeMessage::Pieces(from_this_node(shared, number, rows)));
            }
            _ if self.outdated > 0 => self.outdated -= 1,
            (PartialRepairResult::Lacks(lacking), Phase::Working(member)) => {
                mark("mend: pieces are lacking");
                self.phase = Phase::Due(now, member.filter(|_| lacking.rest.is_some()));
                self.lacking = Some(lacking);
            }
            (result, _) => {
                // The first partial repair is only an attempt to be quicker than a copy.
                if let (PartialRepairResult::Failed(why), 1..) = (&result, self.rounds) {
                    self.log(format!("this node cannot mend its state: {why}"), out);
                }
                (self.phase, self.lacking, self.rounds) = (Phase::Idle, None, self.rounds.max(1));
                return Some(result);
            }
        }
        None
    }

    /// Makes a new store the current one.
    pub(super) fn adopt(&mut self, store: Option<StoreNumber>) {
        self.jobs.extend(store.map(PartialRepairJob::Adopt));
    }

    /// Adds what is lacking to the description of an obstacle. Anyone can read that, so it names no key.
    pub(super) fn added_to(&self, obstacle: String) -> String {
        match &self.lacking {
            Some(Lacking { count, .. }) => {
                format!(
                    "{obstacle}. It also asks them for {count} keys or ranges that it lacks, which its log names"
                )
            }
            None => obstacle,
        }
    }
}

/// The other members. The leader is last, and so is asked first, because it is known to run.
fn others(shared: &SharedState) -> Vec<raft::NodeId> {
    let members = shared.raft.configuration().members().into_iter();
    let mut others = Vec::from_iter(members.filter(|member| *member != shared.raft.id()));
    others.sort_by_key(|member| Some(*member) == shared.raft.leader());
    others
}

fn from_this_node<T>(shared: &SharedState, number: u64, rows: T) -> Box<Pieces<T>> {
    Box::new(Pieces {
        cluster: shared.members.current().cluster,
        from: shared.config.introduction.identity,
        number,
        rows,
    })
}
