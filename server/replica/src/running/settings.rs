//! The comparison of settings, for the driver.

use raftkv_raft::Time;

use super::RunningNode;
use crate::membership::settings::DifferingSetting;

impl RunningNode {
    pub(crate) fn differing_settings(&self, now: Time) -> Vec<DifferingSetting> {
        self.peers.differing_settings(&self.shared, now)
    }

    pub(crate) fn note_access_file(&mut self, checksum: u32) {
        self.peers.settings.access_file = Some(checksum);
    }
}
