//! The start and the end of a repair of the state, which concern all parts (`state_repair.rs`).

use raftkv_protocol::{RaftBody, RaftMessage, Repair};
use raftkv_raft::simulation::planted;
use raftkv_raft::{Fetch, Time};

use super::Formed;
use crate::log::LogDamage;
use crate::replica::repair::state_repair::Fetched;
use crate::replica::shared::core::Ending;
use crate::replica::shared::mode::DAMAGED;
use crate::replica::shared::outbox::Outbox;
use crate::replica::transfer::receiving::NewState;
use crate::replica::types::damage_record::Finding;
use crate::replica::types::mend::Mended;
use crate::replica::{DamageRecord, Input};
use crate::store::history::HistoryRepair;

impl Formed {
    /// Continues from the record of an earlier process.
    pub(in crate::replica) fn restore_damage(&mut self, record: DamageRecord, out: &mut Outbox) {
        if self.core.can_repair() && self.repair.restore(&self.core, record) {
            self.stop_using_state(out);
        }
    }

    /// Begins a repair, unless one is under way. Returns `false` if this node cannot repair itself.
    pub(in crate::replica) fn state_damaged(
        &mut self,
        cause: &str,
        finding: Finding,
        out: &mut Outbox,
    ) -> bool {
        if !self.core.is_damaged && self.core.can_repair() {
            self.repair.begin(&self.core, cause, finding);
            self.stop_using_state(out);
        }
        self.core.is_damaged
    }

    pub(super) fn mended(&mut self, now: Time, result: Mended, out: &mut Outbox) {
        self.repair
            .mended(&self.core, now, result, self.receiving.is_busy(), out);
    }

    /// Plans the cut of a damaged segment. Returns `false` if no cut can remove the damage.
    pub(in crate::replica) fn log_damaged(&mut self, damage: LogDamage, fetch: Option<Fetch>) -> bool {
        self.commit_writes.note_damaged(damage.through);
        self.discarding.log_damaged(&self.core, damage, fetch)
    }

    /// Follows a step in the repair of history. Backups may refer to the values that it deletes.
    pub(in crate::replica) fn history_repair(&mut self, repair: &HistoryRepair, out: &mut Outbox) {
        self.discarding.follow_history(&self.core, repair);
        self.flushes.times.forget_before(repair.oldest_kept);
        if !repair.is_done && repair.has_value {
            self.end_backups(
                "this node has given up damaged history: start the backup again",
                out,
            );
        }
    }

    fn stop_using_state(&mut self, out: &mut Outbox) {
        self.core.is_damaged = true;
        self.core.raft.pause_applying();
        self.unapplied.clear();
        // The users of this state become outdated, or are missing.
        self.starting.state_replaced();
        self.core.ending = Some(Ending::Diverged {
            explanation: DAMAGED.to_owned(),
        });
        self.end_requests(out);
        planted!("damaged_node_waits_for_its_flush" => return);
        // No flush is repeated any more, so one that has found the disk full would keep the node at the floor for good.
        self.core.space.end_flush();
    }

    /// Handles the events of the repair, and drops the results of work on a damaged state. Returns all others.
    pub(super) fn pass_to_repair(&mut self, now: Time, event: Input, out: &mut Outbox) -> Option<Input> {
        if !self.core.is_damaged {
            return Some(event);
        }
        planted!("damaged_node_stops_voting" if matches!(event, Input::Peer(_)) => return None);
        match event {
            Input::Forwarded { token, outcome } if self.repair.awaits(token) => {
                self.repair.answered(&mut self.core, now, outcome, out);
            }
            Input::PartTaken { snapshot, taken, .. } if self.repair.is_taking(snapshot) => {
                self.repair.part_taken(&self.core, now, taken, out);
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
        let is_part = self.receiving.step(&mut self.core, now, message, out);
        if is_part && self.receiving.is_busy() {
            self.repair.give_way();
        }
        is_part
    }

    /// The rest of [`Formed::act`] while the state is damaged: only consensus continues.
    pub(super) fn act_without_state(&mut self, now: Time, out: &mut Outbox) -> bool {
        self.end_requests(out);
        self.writes.end_unproposed(&self.core, DAMAGED, out);
        self.commit_writes.propose(&mut self.core, now);
        let ready = self.core.raft.take_ready(now);
        let has_moved = !ready.is_empty();
        self.carry_out(now, ready, out);
        has_moved
    }

    /// Continues with the fetched state, which has become the current store. The log and its configurations stay.
    pub(in crate::replica) fn state_switched(&mut self, now: Time, out: &mut Outbox) {
        let Some(Fetched { from, last, received }) = self.repair.switched() else {
            return;
        };
        self.core.raft.apply_after(last);
        let new = NewState {
            from,
            last,
            members: self.core.members.with_fetched(&received.flush_metadata),
            received,
        };
        self.replace_state(now, new, out);
    }

    /// The latest repair of the state.
    pub(in crate::replica) fn state_repair(&self) -> Option<Repair> {
        self.repair.report(&self.core, self.receiving.is_busy())
    }
}
