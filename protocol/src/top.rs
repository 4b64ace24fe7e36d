//! The load on a cluster by user, address or prefix.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::NodeName;

/// Time for which the nodes count after a request for a [`Top`].
pub const TOP_SAMPLE: Duration = Duration::from_secs(1);

/// Maximum number of rows of a [`Top`].
pub const MAX_TOP_ROWS: usize = 200;

/// Maximum number of folders in a prefix of a [`Top`].
pub const MAX_TOP_DEPTH: u8 = 8;

/// The property by which calls are summed up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Grouping {
    /// The user, or the address of an anonymous client.
    User,
    /// The address.
    Address,
    /// The first folders of the key.
    Prefix {
        /// Number of folders, up to [`MAX_TOP_DEPTH`].
        depth: u8,
    },
}

/// The source of a load.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Consumer {
    /// Calls without a user, address or key.
    Unknown,
    /// A user.
    User(String),
    /// An address.
    Address(IpAddr),
    /// The keys of a folder; empty: keys in no folder.
    Prefix(Bytes),
}

/// The use of a cluster. All but `watches` and `held_bytes` are amounts in one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Load {
    /// Number of calls.
    pub calls: u64,
    /// Number of calls that were refused or have failed.
    pub failed: u64,
    /// Number of keys that were read, counted or changed.
    pub keys: u64,
    /// Size of the requests.
    pub bytes_in: u64,
    /// Size of the keys and values in answers and watches.
    pub bytes_out: u64,
    /// Sum of the times for which calls were in progress, in microseconds.
    pub time_us: u64,
    /// The part of `time_us` in calls that can cost much more than their size: those on ranges of keys, and failed
    /// logins. Other calls are only slow while they wait for something else.
    pub costly_us: u64,
    /// Number of open watches.
    pub watches: u64,
    /// Memory of the messages that are in transit.
    pub held_bytes: u64,
}

impl Load {
    /// Adds another load.
    pub fn add(&mut self, other: &Load) {
        for (own, other) in [
            (&mut self.calls, other.calls),
            (&mut self.failed, other.failed),
            (&mut self.keys, other.keys),
            (&mut self.bytes_in, other.bytes_in),
            (&mut self.bytes_out, other.bytes_out),
            (&mut self.time_us, other.time_us),
            (&mut self.costly_us, other.costly_us),
            (&mut self.watches, other.watches),
            (&mut self.held_bytes, other.held_bytes),
        ] {
            *own = own.saturating_add(other);
        }
    }

    /// The number by which loads are ordered. A call weighs as much as a watch, 100 keys, 10,000 bytes, or 1 ms
    /// of costly calls.
    #[must_use]
    pub fn weight(&self) -> u64 {
        let weights = [
            (self.calls, 10_000),
            (self.watches, 10_000),
            (self.keys, 100),
            (self.costly_us, 10),
            (self.bytes_in, 1),
            (self.bytes_out, 1),
            (self.held_bytes, 1),
        ];
        let products = weights.map(|(amount, weight)| amount.saturating_mul(weight));
        products.into_iter().fold(0, u64::saturating_add)
    }
}

/// The heaviest consumers during one sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Top {
    /// At most [`MAX_TOP_ROWS`] consumers, the heaviest first.
    pub rows: Vec<(Consumer, Load)>,
    /// The load of all consumers, also of those without a row.
    pub total: Load,
    /// Number of the nodes that have counted.
    pub nodes: u32,
    /// The members whose clients are missing, each with the reason.
    pub missing: Vec<(NodeName, String)>,
}

impl Top {
    /// Creates the sample of one node. Loads of the same consumer are added.
    #[must_use]
    pub fn of_node(rows: impl IntoIterator<Item = (Consumer, Load)>, total: Load) -> Top {
        Top {
            rows: ranked(rows),
            total,
            nodes: 1,
            missing: Vec::new(),
        }
    }

    /// Adds up the samples of several nodes.
    #[must_use]
    pub fn sum(samples: Vec<Top>) -> Top {
        let mut sum = Top::default();
        for sample in samples {
            sum.rows.extend(sample.rows);
            sum.total.add(&sample.total);
            sum.nodes = sum.nodes.saturating_add(sample.nodes);
            sum.missing.extend(sample.missing);
        }
        sum.rows = ranked(sum.rows);
        sum
    }
}

fn ranked(rows: impl IntoIterator<Item = (Consumer, Load)>) -> Vec<(Consumer, Load)> {
    let mut sums = BTreeMap::<Consumer, Load>::new();
    for (consumer, load) in rows {
        sums.entry(consumer).or_default().add(&load);
    }
    let mut rows = Vec::from_iter(sums);
    rows.sort_by_cached_key(|(_, load)| Reverse(load.weight()));
    rows.truncate(MAX_TOP_ROWS);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: impl ToString + Copy, calls: u64) -> (Consumer, Load) {
        let load = Load {
            calls,
            ..Load::default()
        };
        (Consumer::User(name.to_string()), load)
    }

    #[test]
    fn a_client_of_several_nodes_has_one_row() {
        let node = |own| Top::of_node([row(own, 5), row("spread", 3)], row("", 9).1);
        let sum = Top::sum(vec![node("a"), node("b")]);
        assert_eq!(sum.rows, [row("spread", 6), row("a", 5), row("b", 5)]);
        assert_eq!((sum.total.calls, sum.nodes), (18, 2));
    }

    #[test]
    fn only_the_heaviest_rows_stay_and_no_sum_overflows() {
        let rows = (0..1000).map(|calls| row(calls, calls));
        let node = Top::of_node(rows.chain([row("most", u64::MAX)]), row("", u64::MAX).1);
        let sum = Top::sum(vec![node.clone(), node]);
        assert_eq!(sum.rows.len(), MAX_TOP_ROWS);
        assert_eq!(sum.rows[..2], [row("most", u64::MAX), row(999, 1998)]);
    }
}
