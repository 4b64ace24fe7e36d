//! The end of the watches at a node that sends its clients away. They are expected to resume at another node.

use raftkv_protocol::{ErrorCode, Failure, PartKind};
use raftkv_raft::simulation::{mutant, planted};

use super::WatchId;
use super::hub::{Effect, Hub, Output, empty_part};
use super::phases::{Phase, Watch};

impl Hub {
    /// Lets a watch stay while its node merely lacks a leader (R160).
    pub fn make_patient(&mut self, id: WatchId) {
        planted!("patient_watch_ends_without_a_leader" => return);
        if let Some(watch) = self.watches.get_mut(id.0) {
            watch.is_patient = true;
        }
    }

    /// Ends the watches after their last progress. If the failure is `NoLeader`, the patient ones stay.
    pub fn send_away(&mut self, failure: &Failure, out: &mut Output) {
        let ends = |watch: &Watch| !(watch.is_patient && failure.code == ErrorCode::NoLeader);
        self.report_progress_of(ends, out);
        for id in self.watches_that(ends) {
            self.end(id, Some(failure.clone()), out);
        }
    }

    /// Sends their last progress to watches that their connections are about to end.
    pub fn report_progress(&self, out: &mut Output) {
        self.report_progress_of(|_| true, out);
    }

    /// A client resumes after the last revision that it has heard of. For a quiet key, that may long be compacted (R163).
    ///
    /// Only a watch that has asked for progress gets it, because etcd's Go client hands it to the application. Older versions
    /// of that client resume at the reported revision instead of after it, so that revision must have no event for the watch.
    fn report_progress_of(&self, is_chosen: impl Fn(&Watch) -> bool, out: &mut Output) {
        let to = self.watches_that(|watch| {
            let is_news = watch.last_event < self.head || mutant("last_progress_repeats_an_event");
            is_chosen(watch) && watch.progress.is_some() && matches!(watch.phase, Phase::Live) && is_news
        });
        if !to.is_empty() {
            let part = empty_part(PartKind::Progress, self.head);
            out.push(Effect::Send { to, part, charged: 0 });
        }
    }

    fn watches_that(&self, is_chosen: impl Fn(&Watch) -> bool) -> Vec<WatchId> {
        let chosen = self
            .watches
            .names()
            .filter(|id| self.watches.get(*id).is_some_and(&is_chosen));
        chosen.map(WatchId).collect()
    }
}
