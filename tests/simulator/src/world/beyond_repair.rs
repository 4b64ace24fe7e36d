//! Is there no way to repair the damaged states? Only then may a healed quorum fail to serve (docs/operations/repair.md).
//!
//! A damaged node needs either a partial repair, or the state of a voter that can continue with its log. The simulated LSM
//! store has no tables, so any damage but that of single values counts as the loss of the whole state. The partial repair
//! of tables is tested with real processes.

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_protocol::backup_file::rows::RECORDS;
use raftkv_store::base::{Base, TwinView};
use raftkv_store::{lazy_record_in, record_in};

use super::World;
use super::cold_damage::flushed;
use super::damage::keys_in;
use super::machine::Machine;

/// A key, and the revision of its value.
type Version = (Bytes, Revision);

impl Machine {
    /// Its flushed state, in which the damaged values cannot be read.
    fn readable_state(&self) -> Option<TwinView> {
        let store = self.process.as_ref()?.store;
        self.damage.as_mended(store, &self.base).view().ok()
    }

    /// The current values that its flushed state has lost.
    fn lost_values(&self) -> Vec<Version> {
        let Some(state) = self.readable_state() else {
            return Vec::new();
        };
        let keys = keys_in(&self.base, RECORDS).into_iter().map(|row| row.slice(1..));
        keys.filter(|key| record_in(&state, key).is_err())
            .filter_map(|key| Some((key.clone(), lazy_record_in(&state, &key).ok()??.mod_revision)))
            .collect()
    }

    /// Returns whether its history has the write of this revision.
    fn remembers(&self, revision: Revision) -> bool {
        let first = self
            .process
            .as_ref()
            .map(|process| process.history.view().first_event());
        !self.has_damaged_files() && first.is_some_and(|first| first <= revision)
    }

    /// Returns whether it has a value that is current until the revision `until`, on its disk or only in its memory.
    fn has_value(&self, (key, revision): &Version, until: Revision) -> bool {
        let stored = self
            .readable_state()
            .and_then(|state| record_in(&state, key).ok()?);
        let intact = self.node().filter(|node| !node.is_state_damaged());
        let applied = intact.and_then(|node| Some(node.store()?.revision()));
        stored.is_some_and(|stored| stored.mod_revision == *revision)
            || applied.is_some_and(|applied| (*revision..=until).contains(&applied))
    }
}

impl World {
    /// Returns whether some node of the core can be repaired neither in part, nor by a copy.
    pub(super) fn is_beyond_repair(&self, core: &[usize]) -> bool {
        let machines = core.iter().map(|slot| &self.machines[*slot]);
        let (waiting, sources): (Vec<_>, Vec<_>) = machines.partition(|one| self.needs_a_copy(one, core));
        let bases = waiting
            .iter()
            .filter_map(|one| Some(one.node()?.raft()?.base().index));
        let Some(base) = bases.max() else {
            return false;
        };
        let decided = self.observer.decided_configuration();
        let mut logs = sources.iter().filter_map(|one| one.node()?.raft());
        !logs.any(|raft| raft.commit() >= base && decided.is_some_and(|decided| decided.is_voter(raft.id())))
    }

    /// Returns whether a node has found damage that neither passes, nor can be cured by a partial repair.
    fn needs_a_copy(&self, damaged: &Machine, core: &[usize]) -> bool {
        if !(damaged.damage.lasts() && damaged.node().is_some_and(|node| node.is_state_damaged())) {
            return false;
        }
        let until = flushed(&damaged.base).map_or(Revision(0), |flushed| flushed.revision);
        let machines = core.iter().map(|slot| &self.machines[*slot]);
        let others = Vec::from_iter(machines.filter(|other| damaged.lists(other) && other.lists(damaged)));
        // Forced rare behaviour includes a history that lacks a value.
        let has_source = |lost: &Version| {
            (!self.scenario.plan.buggify && damaged.remembers(lost.1))
                || others.iter().any(|other| other.has_value(lost, until))
        };
        let lost = damaged.lost_values();
        lost.is_empty() || !lost.iter().all(has_source)
    }
}
