//! The bounds of a search, and the properties that Stateright checks in each state.

use stateright::{Model, Property};

use crate::bugs::Bug;
use crate::cluster::{Action, Cluster};
use crate::members::NodeSet;
use crate::situations;

/// The name of the property of R106.
pub const LEASE_LASTS: &str = "the lease never ends before the time that its client was told";

/// The name of the property of R146. It is weaker than that rule, because the takeover of a noted promise counts as a
/// renewal too.
pub const ONE_PROLONGATION: &str = "restarts prolong the lease once between two other renewals";

/// The limits of one search. The number of promises and of committed entries has no limit of its own.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The voters at the start, among them A.
    pub voters: NodeSet,
    /// The voters after the change of the members. If they are the same, there is no change.
    pub final_voters: NodeSet,
    /// The time to live of the lease, in steps of time. The reach of a promise is two steps.
    pub ttl_steps: i8,
    /// The steps of real time.
    pub steps: i8,
    /// The elections after that of A.
    pub elections: u8,
    /// The restarts of all nodes together.
    pub restarts: u8,
    /// The records of the wall-clock time, apart from those of a takeover.
    pub records: u8,
    /// The entries that wait for their commit at one time.
    pub uncommitted: usize,
}

impl Bounds {
    /// All nodes that take part. One that is no voter is a learner.
    pub(crate) fn members(&self) -> NodeSet {
        self.voters.union(self.final_voters)
    }
}

/// The model for one search.
#[derive(Clone, Copy, Debug)]
pub struct Renewals {
    /// The limits of the search.
    pub bounds: Bounds,
    /// The rule that is broken, if any.
    pub bug: Option<Bug>,
}

impl Renewals {
    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}

impl Model for Renewals {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::new(self)]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        cluster.list_actions(self, actions);
    }

    fn next_state(&self, cluster: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = cluster.clone();
        next.act(self, action)?;
        next.clear_unused(&self.bounds);
        (next != *cluster).then_some(next)
    }

    fn within_boundary(&self, cluster: &Cluster) -> bool {
        cluster.log.uncommitted.len() <= self.bounds.uncommitted
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(LEASE_LASTS, |_, cluster: &Cluster| {
                !cluster.has_lease_ended() || cluster.told <= cluster.now
            }),
            Property::always(ONE_PROLONGATION, |_, cluster: &Cluster| {
                cluster
                    .log
                    .store
                    .lease
                    .is_none_or(|lease| lease.prolongations <= 1)
            }),
        ];
        properties.extend(situations::expected(&self.bounds));
        properties
    }
}
