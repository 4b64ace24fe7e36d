//! Checks of membership. Only one change is in progress at a time, and each quorum overlaps the next one
//! (I24). A removed node never leads again (I25).

use std::sync::Arc;

use raftkv_raft::{Configuration, NodeId};

use super::Observer;

/// Configuration with its index in a log.
type MembershipStatus = (u64, Arc<Configuration>);

impl Observer {
    /// Returns every configuration whose votes may count now: the latest committed one, and those that may
    /// still be committed after it. The list is empty until a cluster exists.
    pub(crate) fn configurations_in_force(&self) -> Vec<Arc<Configuration>> {
        let mut in_force: Vec<_> = self.decided_configuration().cloned().into_iter().collect();
        let present = self.current.iter().filter_map(|&view| self.views.get(view));
        for (index, configuration) in present.flat_map(|view| &view.configurations) {
            if *index > self.decided.len() as u64 && !in_force.contains(configuration) {
                in_force.push(Arc::clone(configuration));
            }
        }
        in_force
    }

    /// Returns the latest committed configuration.
    pub(crate) fn decided_configuration(&self) -> Option<&Arc<Configuration>> {
        self.decided_configurations
            .last()
            .map(|(_, configuration)| configuration)
    }

    /// Returns whether the latest configuration in the log of this slot has the member.
    pub(crate) fn knows_member(&self, slot: usize, member: NodeId) -> bool {
        let view = self.views.get(self.current[slot]);
        view.and_then(|view| view.configurations.last())
            .is_some_and(|(_, latest)| latest.is_member(member))
    }

    /// Returns whether the cluster has never had a second member.
    pub(crate) fn is_lone_founder(&self) -> bool {
        let mut decided = self.decided_configurations.iter();
        decided.all(|(_, configuration)| configuration.members().len() == 1)
    }

    /// Returns whether it has never stored a key either.
    pub(crate) fn is_unused_founder(&self) -> bool {
        self.is_lone_founder() && self.model.revision() == 1
    }

    /// Returns the slot of the machine that drew an identity.
    pub(crate) fn slot_of(&self, identity: NodeId) -> Option<usize> {
        let view = *self.by_identity.get(&identity.0)?;
        Some(self.views[view].slot)
    }

    /// Returns whether the last configuration in a node's log has been overwritten by a committed entry.
    pub(crate) fn has_lost_configuration(&self, slot: usize) -> bool {
        let node = &self.views[self.current[slot]];
        node.configurations.last().is_some_and(|(index, _)| {
            let decided = self.decided.get(*index as usize - 1);
            decided.is_some_and(|chain| node.chain_at(*index) != Some(*chain))
        })
    }

    /// Checks a notice of removal, which is final. A leaving voter may still be needed for an election (R58).
    pub(crate) fn tells_removed(&mut self, slot: usize, identity: NodeId) {
        if self
            .decided_configuration()
            .is_some_and(|decided| decided.is_member(identity))
        {
            let what = format!("tells {identity} that it was removed, before that is committed");
            self.violate("I25", Some(slot), what);
        }
    }

    /// Returns whether a node was a member and has been removed.
    pub(crate) fn was_removed(&self, identity: NodeId) -> bool {
        was_removed(&self.decided_configurations, identity)
    }

    /// Checks that no committed configuration of an earlier term had removed a newly elected node.
    pub(super) fn check_right_to_lead(&mut self, view: usize, term: u64) {
        let identity = NodeId(self.views[view].identity);
        let decided = self.decided_in.partition_point(|decided_in| *decided_in < term) as u64;
        let known = self
            .decided_configurations
            .partition_point(|(index, _)| *index <= decided);
        if was_removed(&self.decided_configurations[..known], identity) {
            let what = format!("was elected in term {term}, after it had been removed");
            self.violate_at("I25", view, what);
        }
        // Until its removal is committed, the other members may still need the node (thesis 4.2.2).
        let node = &self.views[view];
        let committed = node
            .configurations
            .partition_point(|(index, _)| *index <= node.commit);
        let mut counting = node.configurations[committed.saturating_sub(1)..].iter();
        if !counting.any(|(_, configuration)| configuration.is_voter(identity)) {
            let what = format!("was elected in term {term}, though no configuration lets it vote");
            self.violate_at("I25", view, what);
        }
    }

    /// Checks each configuration in a log. It follows a committed one, by a step after which any two
    /// majorities overlap. It comes from a leader that had committed an entry of its own term (thesis 4.1,
    /// and its erratum).
    pub(super) fn check_changes(&mut self, view: usize) {
        let node = &self.views[view];
        let latest = node.configurations.last().map(|(index, _)| *index);
        if node.checked_change == latest {
            return;
        }
        let pairs = node.configurations.windows(2);
        let wrong = pairs.filter_map(|pair| self.wrong_change(view, &pair[0], &pair[1]));
        let wrong: Vec<String> = wrong.collect();
        self.views[view].checked_change = latest;
        for what in wrong {
            self.violate_at("I24", view, what);
        }
    }

    fn wrong_change(
        &self,
        view: usize,
        before: &MembershipStatus,
        next: &MembershipStatus,
    ) -> Option<String> {
        let node = &self.views[view];
        let decided = self.decided.get(before.0 as usize - 1).copied();
        if decided.is_none() || decided != node.chain_at(before.0) {
            let (before, next) = (before.0, next.0);
            return Some(format!(
                "the configuration at {next} follows the one at {before}, which is not committed"
            ));
        }
        if !is_step(&before.1, &next.1) {
            return Some(format!("{:?} is not a valid step from {:?}", next.1, before.1));
        }
        let term = node.log.get(next.0 as usize - 1)?.term;
        let first = self.decided_terms.partition_point(|decided| *decided < term);
        let is_ready = first + 1 < next.0 as usize && self.decided_terms.get(first) == Some(&term);
        (!is_ready).then(|| {
            format!(
                "the configuration at {} came before the first commit of its term {term}",
                next.0
            )
        })
    }
}

fn was_removed(decided: &[MembershipStatus], identity: NodeId) -> bool {
    let is_member = |(_, configuration): &MembershipStatus| configuration.is_member(identity);
    decided.last().is_some_and(|latest| !is_member(latest)) && decided.iter().any(is_member)
}

/// Returns whether every majority of one configuration overlaps every majority of the other.
fn is_step(before: &Configuration, next: &Configuration) -> bool {
    match (&before.outgoing, &next.outgoing) {
        (None, None) => before.voters == next.voters,
        (None, Some(outgoing)) => before.voters == *outgoing,
        (Some(_), None) => before.voters == next.voters,
        (Some(_), Some(_)) => before == next,
    }
}
