//! The comparison of settings, for the driver.

use raftkv_raft::Time;

use super::Formed;
use crate::replica::peers::settings::DifferingSetting;

impl Formed {
    pub(in crate::replica) fn differing_settings(&self, now: Time) -> Vec<DifferingSetting> {
        self.peers.differing_settings(&self.core, now)
    }

    pub(in crate::replica) fn note_access_file(&mut self, checksum: u32) {
        self.peers.settings.access_file = Some(checksum);
    }
}
