//! The keys that a client may see (I29), and the oldest state that a restarted node may report (I30).

use raftkv_protocol::{KeySpan, Revision};

use super::Observer;

/// Keys that a client has asked to see.
#[derive(Debug)]
pub(crate) struct Sight {
    /// `None`: the client is anonymous.
    pub(crate) name: Option<&'static str>,
    span: KeySpan,
    /// The users as of this entry, or of a later one that the node has applied, decide.
    floor: u64,
}

impl Observer {
    /// Notes the start of a process: it must respect all committed entries of its log.
    pub(super) fn note_start(&mut self, view: usize, stored_commit: u64) {
        let node = &mut self.views[view];
        let entries = node.log.iter().zip(&self.decided);
        let committed = entries.take_while(|(held, decided)| held.chain == **decided);
        node.users_floor = committed.count() as u64;
        node.stored_commit = stored_commit;
    }

    /// Notes a join or a snapshot: the node must respect all that the cluster has committed so far.
    pub(super) fn note_new_state(&mut self, view: usize) {
        self.views[view].users_floor = self.decided.len() as u64;
    }

    /// Describes a request that arrives now.
    pub(crate) fn sight(&self, slot: usize, name: Option<&'static str>, span: KeySpan) -> Sight {
        let floor = self.views[self.current[slot]].users_floor;
        Sight { name, span, floor }
    }

    /// Checks that a client which gets data may read it.
    pub(crate) fn saw(&mut self, slot: usize, sight: &Sight, how: &str) {
        let Sight { name, span, floor } = sight;
        let applied = self.views[self.current[slot]].users_applied;
        let index = applied.max(*floor);
        if !self.model.may_read(index, *name, span) {
            let what = format!(
                "{name:?} {how} {span:?}, which the users as of entry {index} forbid; applied is {applied}"
            );
            self.violate("I29", Some(slot), what);
        }
    }

    /// Checks that a watch which the node has ended has lost its right.
    pub(crate) fn sight_ended(&mut self, slot: usize, sight: &Sight) {
        let Sight { name, span, .. } = sight;
        let applied = self.views[self.current[slot]].users_applied;
        if self.model.may_read(applied, *name, span) {
            let what = format!("ends the watch of {name:?} for {span:?}, which entry {applied} permits");
            self.violate("I29", Some(slot), what);
        }
    }

    /// Checks the revision of a status or of a local read.
    pub(crate) fn reported(&mut self, slot: usize, Revision(revision): Revision) {
        let view = self.current[slot];
        let stored = self.views[view].stored_commit;
        let min = self.model.revision_at_index(stored);
        let identity = raftkv_raft::NodeId(self.views[view].identity);
        let mut decided = self.decided_configurations.iter();
        if revision == 0 && !decided.any(|(index, members)| *index <= stored && members.is_member(identity)) {
            // The node has started before its admission, and claims nothing.
            return;
        }
        // A node in quarantine serves no data, and its status says so.
        if stored > 0 && Some(revision) < min && !self.accused.contains(&view) {
            let what =
                format!("reports revision {revision}, but has started with {min:?} at commit {stored}");
            self.violate("I30", Some(slot), what);
        }
    }
}
