//! Schedule for the verification of immutable files: at the start of each scrub pass, one check at a time
//! (R47).

use raftkv_protocol::CheckedFiles;
use raftkv_raft::Time;
use raftkv_raft::simulation::mark;

use super::Integrity;
use crate::cold_files::FilesChecked;
use crate::state::outbox::Outbox;
use crate::{LogEvent, Output};

/// State of the verification.
#[derive(Debug, Default)]
pub(super) struct ColdFiles {
    is_wanted: bool,
    is_reading: bool,
    last: Option<(Time, FilesChecked)>,
}

impl ColdFiles {
    /// Requests a check; called when a scrub pass starts.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Repeats a check that was lost together with the replaced store.
    pub(super) fn forget_reading(&mut self) {
        if std::mem::take(&mut self.is_reading) {
            self.is_wanted = true;
        }
    }

    /// Starts a check if one is requested.
    pub(super) fn submit(&mut self, out: &mut Outbox) {
        if self.is_wanted && !self.is_reading {
            (self.is_wanted, self.is_reading) = (false, true);
            out.push(Output::CheckFiles);
        }
    }

    /// The damage that the last check has found.
    pub(super) fn damage(&self) -> &[String] {
        self.last.as_ref().map_or(&[], |(_, checked)| &checked.damage)
    }

    /// Result of the last check, for the scrub status.
    pub(super) fn report(&self, now: Time) -> Option<CheckedFiles> {
        let (at, checked) = self.last.as_ref()?;
        Some(CheckedFiles {
            ms_ago: now.since(*at).as_millis().try_into().unwrap_or(u64::MAX),
            bytes: checked.bytes,
            damage: checked.damage.clone(),
        })
    }
}

impl Integrity {
    /// Handles the result of a check.
    pub(crate) fn files_checked(&mut self, now: Time, checked: FilesChecked, out: &mut Outbox) {
        mark("cold files checked");
        self.files.is_reading = false;
        for damage in &checked.damage {
            mark("damage found in cold files");
            let damage = damage.clone();
            out.log_event(LogEvent::ColdFileDamaged { damage });
        }
        self.files.last = Some((now, checked));
    }
}
