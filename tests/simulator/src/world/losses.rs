//! Disks that lose the end of the log, or all files but the identity (R98). In some runs they take the
//! place of flipped bits, whose fault budget they share.

use raftkv_log::disk::{Disk, DiskFile};
use raftkv_log::is_segment;

use super::operators::REFIT_US;
use super::{Machine, World};
use crate::schedule::Remains;
use crate::trace::Traced;

const IDENTITY: &str = "identity";

impl World {
    /// Stops a node and takes files from it. Returns whether this run has that fault.
    pub(super) fn lose_files(&mut self, slot: usize) -> bool {
        if !self.scenario.plan.disk.loses_files {
            return false;
        }
        self.kill(slot, Remains::Synced, REFIT_US);
        let machine = &mut self.machines[slot];
        machine.is_rotten = true;
        let lost = match machine.disk_rng.bool() && machine.has_noted_its_log() {
            true => machine.keep_only_identity(),
            false => machine.cut_log(),
        };
        let lost = lost.unwrap_or_else(|error| format!("a part, until {error}"));
        self.trace
            .note(self.now, Some(slot), Traced::Rot, [0, 3], || lost);
        true
    }
}

impl Machine {
    /// Directories of cluster version 1 have no such note, and cannot notice the loss.
    fn has_noted_its_log(&self) -> bool {
        let files = self.disk.durable_image().files;
        files.get(IDENTITY).is_some_and(|bytes| bytes[11] & 0x80 != 0)
    }

    fn keep_only_identity(&mut self) -> std::io::Result<String> {
        self.directory.bases().clear();
        for name in self.disk.list()?.iter().filter(|name| *name != IDENTITY) {
            self.disk.remove(name)?;
        }
        self.disk.sync_directory()?;
        Ok("all files but the identity".to_owned())
    }

    fn cut_log(&mut self) -> std::io::Result<String> {
        let files = self.disk.durable_image().files;
        let Some((name, bytes)) = files.iter().rfind(|(name, _)| is_segment(name)) else {
            return Ok("nothing".to_owned());
        };
        let written = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let length = self.disk_rng.usize(..=written);
        let file = self.disk.open(name)?;
        file.shrink(length as u64)?;
        file.sync_data()?;
        Ok(format!("{name} from byte {length} on"))
    }
}
