//! State of each link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use raftkv_protocol::NodeId;

/// Flow of data in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flow {
    /// Data passes.
    #[default]
    Open,
    /// No data passes. It is held back until the link is open again.
    Cut,
}

/// State of one direction between two nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Whether data passes.
    pub flow: Flow,
    /// Additional delay of the data.
    pub delay: Duration,
    /// Further time that each KiB takes, which limits the bandwidth of each connection.
    pub time_per_kib: Duration,
    /// Number of resets of the link's connections.
    pub resets: u64,
}

/// Direction from one node to another, both counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Direction {
    pub(super) from: usize,
    pub(super) to: usize,
}

impl Direction {
    pub(super) fn back(self) -> Direction {
        Direction {
            from: self.to,
            to: self.from,
        }
    }
}

/// State of all links, and the identities of the nodes.
#[derive(Debug, Default)]
pub(super) struct Rules {
    nodes: BTreeMap<NodeId, usize>,
    pub(super) processes: BTreeMap<u32, usize>,
    /// Number of connections with TLS whose process is still being searched.
    pub(super) searches: Arc<AtomicUsize>,
    links: BTreeMap<Direction, Link>,
    /// Further delay of all connections in each direction, also of those whose sender is unknown.
    pub(super) distance: Duration,
}

impl Rules {
    pub(super) fn introduce(&mut self, identity: NodeId, node: usize) {
        self.nodes.insert(identity, node);
    }

    pub(super) fn node(&self, identity: NodeId) -> Option<usize> {
        self.nodes.get(&identity).copied()
    }

    pub(super) fn link(&self, direction: Direction) -> Link {
        self.links.get(&direction).copied().unwrap_or_default()
    }

    pub(super) fn link_mut(&mut self, direction: Direction) -> &mut Link {
        self.links.entry(direction).or_default()
    }

    /// Restores all links. The number of resets stays, because connections detect a reset by a higher number.
    pub(super) fn heal(&mut self) {
        for link in self.links.values_mut() {
            *link = Link {
                resets: link.resets,
                ..Link::default()
            };
        }
    }
}
