//! Nodes and configurations.

/// The name of a node. A is the first leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub enum NodeId {
    A,
    B,
    C,
}

/// A set of nodes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct NodeSet(u8);

impl NodeSet {
    /// The set of these nodes.
    pub fn of(ids: &[NodeId]) -> NodeSet {
        NodeSet(ids.iter().fold(0, |bits, id| bits | 1 << *id as u8))
    }

    pub(crate) fn contains(self, id: NodeId) -> bool {
        self.0 & 1 << id as u8 != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn union(self, other: NodeSet) -> NodeSet {
        NodeSet(self.0 | other.0)
    }

    pub(crate) fn without(self, id: NodeId) -> NodeSet {
        NodeSet(self.0 & !(1 << id as u8))
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = NodeId> {
        [NodeId::A, NodeId::B, NodeId::C]
            .into_iter()
            .filter(move |id| self.contains(*id))
    }
}

impl std::fmt::Debug for NodeSet {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.iter()).finish()
    }
}

/// The voters. A change takes two entries: a joint configuration with the old and the new voters, then the new ones alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Configuration {
    pub(crate) voters: NodeSet,
    /// The old voters of a joint configuration; otherwise empty.
    pub(crate) outgoing: NodeSet,
}

impl Configuration {
    pub(crate) fn of(voters: NodeSet) -> Configuration {
        Configuration {
            voters,
            outgoing: NodeSet::default(),
        }
    }

    pub(crate) fn is_joint(self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(crate) fn can_lead(self, id: NodeId) -> bool {
        self.voters.union(self.outgoing).contains(id)
    }

    /// The next configuration on the way to these voters; `None` if they are reached.
    pub(crate) fn towards(self, voters: NodeSet) -> Option<Configuration> {
        if self.is_joint() {
            return Some(Configuration::of(self.voters));
        }
        (self.voters != voters).then_some(Configuration {
            voters,
            outgoing: self.voters,
        })
    }
}
