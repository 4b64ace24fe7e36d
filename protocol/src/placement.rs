//! The places of the leader and of the voters, for clusters with several sites.

use serde::{Deserialize, Serialize};

use crate::NodeName;

/// A request about the roles of members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// One of these members should lead; without names, any.
    Prefer(Vec<NodeName>),
    /// Exactly these members vote, and the others are learners.
    Voters(Vec<NodeName>),
}

impl Placement {
    /// Checks a list of members that an operator has typed.
    ///
    /// # Errors
    /// If it has a name twice.
    pub fn check_names(names: &[NodeName]) -> Result<(), &'static str> {
        match std::collections::BTreeSet::from_iter(names).len() < names.len() {
            true => Err("the list has a name twice, perhaps in place of another; nothing was changed"),
            false => Ok(()),
        }
    }
}

/// The preferred leaders and the lag of learners, as one node reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sites {
    /// The members that should lead.
    pub preferred: Vec<NodeName>,
    /// Time for which that is still suspended after a transfer by hand, in milliseconds.
    pub suspended_ms: u64,
    /// Learners, each with the age in milliseconds beyond which it has every write. A leader reports all, and a learner
    /// itself. `None`: this node knows no such age.
    pub lags_ms: Vec<(NodeName, Option<u64>)>,
}
