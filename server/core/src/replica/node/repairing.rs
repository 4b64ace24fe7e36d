//! Inputs and outputs of a node for the repair of its state (`state_repair.rs`).

use raftkv_raft::Time;

use super::{Node, Phase};
use crate::replica::DamageRecord;
use crate::store::StoreNumber;

impl Node {
    /// Tells the node what its data directory remembers about damage. It must follow [`Node::set_repair`], and precede
    /// all events and polls.
    pub fn set_damage_record(&mut self, record: DamageRecord) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.restore_damage(record, &mut self.out);
        }
    }

    /// Tells the node that a reader has found damage in the store with its [`Node::store_number`]. The job of that
    /// reader needs no answer. `cause` names the file.
    ///
    /// Returns `false` if repairs are off, or the node is the only voter. The driver must then stop the process.
    #[must_use]
    pub fn state_damaged(&mut self, cause: &str) -> bool {
        match &mut self.phase {
            Phase::Formed(formed) => formed.state_damaged(cause, &mut self.out),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => false,
        }
    }

    /// Replaces the cause of [`Node::state_damaged`] by a more exact one.
    pub fn describe_damage(&mut self, cause: String) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.repair.describe(cause);
        }
    }

    /// Returns whether the node neither applies nor serves because of damage. A snapshot must then share no files with
    /// the current store.
    #[must_use]
    pub fn is_state_damaged(&self) -> bool {
        self.formed().is_some_and(|formed| formed.core.is_damaged)
    }

    /// Returns a record to store, after a poll. Records must become durable in order, and before the parts of
    /// snapshots that this poll has passed on.
    pub fn take_damage_record(&mut self) -> Option<DamageRecord> {
        match &mut self.phase {
            Phase::Formed(formed) => formed.repair.take_record(),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => None,
        }
    }

    /// Returns a received store that the driver must durably make the current one, after a poll. The log stays as it
    /// is. Answered by [`Node::state_switched`].
    pub fn take_switch(&mut self) -> Option<StoreNumber> {
        match &mut self.phase {
            Phase::Formed(formed) => formed.repair.take_switch(),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => None,
        }
    }

    /// Tells the node that the store of [`Node::take_switch`] is the current one. All later effects refer to it.
    pub fn state_switched(&mut self, now: Time) {
        if let Phase::Formed(formed) = &mut self.phase {
            formed.state_switched(now, &mut self.out);
        }
    }
}
