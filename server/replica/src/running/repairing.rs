//! The start and the end of a repair of the state, which concern all parts (`state.rs`).

use raftkv_log::LogDamage;
use raftkv_protocol::{RaftBody, RaftMessage, Repair};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Fetch, Time};
use raftkv_store::history::HistoryRepair;

use super::RunningNode;
use crate::io::partial_repair::PartialRepairResult;
use crate::markers::damage_record::Finding;
use crate::repair::state::Fetched;
use crate::state::mode::DAMAGED;
use crate::state::outbox::Outbox;
use crate::state::shared::Ending;
use crate::transfer::receiving::NewState;
use crate::{DamageRecord, Input};

impl RunningNode {
    /// Continues from the record of an earlier process.
    pub(crate) fn restore_damage(&mut self, record: DamageRecord, out: &mut Outbox) {
        if self.shared.can_repair() && self.repair.restore(&self.shared, record) {
            self.stop_using_state(out);
        }
    }

    /// Begins a repair, unless one is under way. Returns `false` if this node cannot repair itself.
    pub(crate) fn state_damaged(&mut self, cause: &str, finding: Finding, out: &mut Outbox) -> bool {
        if !self.shared.is_damaged && self.shared.can_repair() {
            self.repair.begin(&self.shared, cause, finding);
            self.stop_using_state(out);
        }
        self.shared.is_damaged
    }

    pub(super) fn partially_repaired(&mut self, now: Time, result: PartialRepairResult, out: &mut Outbox) {
        self.repair
            .partially_repaired(&self.shared, now, result, self.receiving.is_busy(), out);
    }

    /// Plans the cut of a damaged segment. Returns `false` if no cut can remove the damage.
    pub(crate) fn log_damaged(&mut self, damage: LogDamage, fetch: Option<Fetch>) -> bool {
        self.commit_writes.note_damaged(damage.through);
        self.discarding.log_damaged(&self.shared, damage, fetch)
    }

    /// Follows a step in the repair of history. Backups may refer to the values that it deletes.
    pub(crate) fn history_repair(&mut self, repair: &HistoryRepair, out: &mut Outbox) {
        self.discarding.follow_history(&self.shared, repair);
        self.flushes.times.forget_before(repair.oldest_kept);
        if !repair.is_done && repair.has_value {
            self.end_backups(
                "this node has given up damaged history: start the backup again",
                out,
            );
        }
    }

    fn stop_using_state(&mut self, out: &mut Outbox) {
        self.shared.is_damaged = true;
        self.shared.raft.pause_applying();
        self.unapplied.clear();
        // The users of this state become outdated, or are missing.
        self.starting.state_replaced();
        self.shared.ending = Some(Ending::Diverged {
            explanation: DAMAGED.to_owned(),
        });
        self.end_requests(out);
        planted!("damaged_node_waits_for_its_flush" => return);
        // No flush is repeated any more, so one that has found the disk full would keep the node at the floor for good.
        self.shared.space.end_flush();
    }

    /// Handles the events of the repair, and drops the results of work on a damaged state. Returns all others.
    pub(super) fn pass_to_repair(&mut self, now: Time, event: Input, out: &mut Outbox) -> Option<Input> {
        if !self.shared.is_damaged {
            return Some(event);
        }
        planted!("damaged_node_stops_voting" if matches!(event, Input::Peer(_)) => return None);
        match event {
            Input::Forwarded { token, outcome } if self.repair.awaits(token) => {
                self.repair.answered(&mut self.shared, now, outcome, out);
            }
            Input::PartTaken { snapshot, taken, .. } if self.repair.is_taking(snapshot) => {
                self.repair.part_taken(&self.shared, now, taken, out);
            }
            Input::Sealed { .. }
            | Input::MemtableFlushed { .. }
            | Input::FlushLacksSpace { .. }
            | Input::Scrubbed { .. }
            | Input::LookedUp { .. } => {}
            other => return Some(other),
        }
        None
    }

    /// Handles a part of the leader's snapshot, which takes precedence over a fetch: the log needs it. Returns
    /// `false` if the message is something else.
    pub(super) fn step_receiving(&mut self, now: Time, message: &RaftMessage, out: &mut Outbox) -> bool {
        if self.repair.is_switching() {
            // The leader repeats the part.
            return matches!(message.body, RaftBody::SnapshotPart { .. });
        }
        let is_part = self.receiving.step(&mut self.shared, now, message, out);
        if is_part && self.receiving.is_busy() {
            self.repair.give_way();
        }
        is_part
    }

    /// The rest of [`RunningNode::act`] while the state is damaged: only consensus continues.
    pub(super) fn act_without_state(&mut self, now: Time, out: &mut Outbox) -> bool {
        self.end_requests(out);
        self.writes.end_unproposed(&self.shared, DAMAGED, out);
        self.commit_writes.propose(&mut self.shared, now);
        let ready = self.shared.raft.take_ready(now);
        let has_moved = !ready.is_empty();
        self.carry_out(now, ready, out);
        has_moved
    }

    /// Continues with the fetched state, which has become the current store. The log and its configurations stay.
    pub(crate) fn state_switched(&mut self, now: Time, out: &mut Outbox) {
        let Some(Fetched { from, last, received }) = self.repair.switched() else {
            return;
        };
        self.shared.raft.apply_after(last);
        let new = NewState {
            from,
            last,
            members: self.shared.members.with_fetched(&received.checkpoint),
            received,
        };
        self.replace_state(now, new, out);
    }

    /// The latest repair of the state.
    pub(crate) fn state_repair(&self) -> Option<Repair> {
        self.repair.report(&self.shared, self.receiving.is_busy())
    }
}
