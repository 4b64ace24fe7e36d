//! The data directory of a machine, on which the real loop of a start runs.

use raftkv_node::startup::{self, Fault, Opened, Purpose, SimulatedDirectory};
use raftkv_protocol::NodeId;
use raftkv_store::history::store_of;

use super::World;
use super::machine::{Machine, identity, node_config};

impl World {
    /// Opens the directory of a machine as a server does.
    pub(super) fn open_directory(
        &mut self,
        slot: usize,
        purpose: Purpose,
    ) -> Result<Opened<SimulatedDirectory>, Fault> {
        let (plan, log) = (&self.scenario.plan, self.log_config());
        let flags = node_config(plan, &self.machines, slot);
        let has_contacts = !flags.join.is_empty() || flags.introduction.peers.len() > 1;
        let machine = &mut self.machines[slot];
        let fresh = match machine.has_run_with_identity {
            true => identity(plan, slot, machine.wipes + 1),
            false => machine.identity,
        };
        let settings = startup::Settings {
            name: machine.name.clone(),
            log,
            purpose,
            has_contacts,
        };
        let former_history = machine.left.as_ref().map(|_| machine.history_files());
        let opened = machine.open(&settings, fresh);
        // A crash within the repair of history can leave a part of the loss.
        let has_discarded = opened
            .as_ref()
            .map(|opened| opened.found.discarded_history.is_some());
        if machine.has_damaged_files() {
            if has_discarded.unwrap_or(true) {
                let bases = machine.directory.bases();
                let flushed = bases.values().filter_map(super::cold_damage::flushed);
                machine.given_up = flushed
                    .map(|flushed| flushed.revision)
                    .fold(machine.given_up, Ord::max);
            }
        } else if has_discarded.unwrap_or(false) {
            let what = "its start gives up history on an intact disk".to_owned();
            self.observer.violate("I20", Some(slot), what);
        }
        let opened = opened?;
        if opened.restored.is_none()
            && former_history.is_some_and(|count| count > 0)
            && machine.history_files() == 0
        {
            let what = "deletes its former state before it has a new one".to_owned();
            self.observer.violate("I37", Some(slot), what);
        }
        machine.forget_repaired_files();
        machine.base = opened.base.clone();
        machine.lost_history_before = machine.lost_history_before.or(opened.history_lost_before);
        Ok(opened)
    }
}

impl Machine {
    /// Counts the files of history, also those that have been moved aside.
    fn history_files(&self) -> usize {
        let paths = self.disk.durable_image().files.into_keys();
        paths
            .filter(|path| path.rsplit('/').next().and_then(store_of).is_some())
            .count()
    }

    fn open(
        &mut self,
        settings: &startup::Settings,
        fresh: NodeId,
    ) -> Result<Opened<SimulatedDirectory>, Fault> {
        let damaged = self
            .damage
            .prevents_start()
            .filter(|_| settings.purpose == Purpose::RepairOrRejoin);
        let directory = self
            .directory
            .with_damage(damaged.map(|store| (store, super::damage::CAUSE.to_owned())));
        startup::start(&directory, settings, self.left.take(), fresh)
    }
}
