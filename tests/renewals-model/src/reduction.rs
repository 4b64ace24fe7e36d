//! Merges states that have the same future, which makes the searches many times smaller. It contains no rule of the server.

use crate::cluster::Cluster;
use crate::model::Bounds;
use crate::time::Clock;

impl Cluster {
    pub(crate) fn can_elect(&self, bounds: &Bounds) -> bool {
        self.term < bounds.elections && !self.has_lease_ended()
    }

    /// Resets the fields that no remaining action reads.
    pub(crate) fn clear_unused(&mut self, bounds: &Bounds) {
        if self.has_lease_ended() {
            self.log.uncommitted.clear();
        }
        if !self.can_elect(bounds) {
            // What C has noted or forgotten matters only if C leads later. A restart then only silences a node, and the
            // checker tries that anyway.
            self.restarts = bounds.restarts;
            for node in &mut self.nodes {
                node.forgotten = None;
                if node.leader.is_none() {
                    node.noted = None;
                }
            }
            self.log.store.clock = Clock::default();
            for entry in &mut self.log.uncommitted {
                entry.clock = Clock::default();
            }
        }
        if self.restarts == bounds.restarts {
            for node in &mut self.nodes {
                node.durable_term = 0;
            }
        }
    }
}
