//! Checks of a replay (I34): the log has made exactly the changes of the other store, under their revisions. The
//! answers and the states of the nodes are compared with the model, like those of all other commands.

use raftkv_model::replayed_changes;
use raftkv_protocol::{KeySpan, ReplayedChange, Revision};

use super::Observer;

impl Observer {
    /// Returns whether the cluster is on hold for a replay.
    pub(crate) fn is_replaying(&self) -> bool {
        self.model.is_replaying()
    }

    /// Checks the revisions after `after` up to `through`, which a node has reported as replayed.
    pub(crate) fn replay_advanced(
        &mut self,
        slot: usize,
        (after, through): (Revision, Revision),
        source: &[ReplayedChange<'_>],
    ) {
        let mut expected = replayed_changes(source);
        expected.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
        let all = KeySpan::all();
        let found = self.model.changes_of(&all, after.0 + 1, through.0);
        let found =
            Vec::from_iter(found.map(|(key, revision, record)| (key.clone(), revision, record.cloned())));
        if found != expected {
            let what =
                format!("the replay from {after} to {through} made {found:?}, the source has {expected:?}");
            self.violate("I34", Some(slot), what);
        }
    }
}
