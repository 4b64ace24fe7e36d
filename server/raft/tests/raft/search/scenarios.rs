//! The scenarios of the exhaustive search. Each names what can happen, but no order.

use raftkv_raft::Message;

use super::member::Packet;
use Action::{Compact, Heartbeat, Read, Restart, TimeOut, Transfer, Voters, Write};

/// Anything that a node does without a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Action {
    /// A follower campaigns, and a leader steps down.
    TimeOut,
    Heartbeat,
    /// A read with this id.
    Read(u8),
    Write,
    Compact,
    Transfer(u8),
    /// A power failure. A torn write keeps its term, vote and truncation, and loses its entries.
    Restart {
        is_torn: bool,
    },
    /// A change to these voters, one bit for each node.
    Voters(u8),
}

pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) voters: usize,
    pub(super) learners: usize,
    /// Nodes whose writes end at any later time. The others write at once.
    pub(super) slow: &'static [usize],
    /// Whether all nodes answer a former leader like raftkv 0.4.
    pub(super) has_older_followers: bool,
    /// Actions before the search, with their nodes. After each one, all packets are delivered.
    pub(super) prefix: &'static [(usize, Action)],
    /// A node that gets no packet of the prefix.
    pub(super) absent: Option<usize>,
    /// Selects the packets of the prefix that can arrive again.
    pub(super) stays: fn(&Packet) -> bool,
    /// Actions that can each happen once, at any time, at one of the listed nodes.
    pub(super) actions: &'static [(&'static [usize], Action)],
    /// Number of rounds of heartbeats that each node may start during the search.
    pub(super) rounds: u8,
}

/// Three voters, of which n0 leads. Its first read shows it that the others are distant, and the read of n1 makes n1
/// ask witnesses where it needs some.
const USUAL: Scenario = Scenario {
    name: "",
    voters: 3,
    learners: 0,
    slow: &[],
    has_older_followers: false,
    prefix: &[(0, TimeOut), (0, Read(9)), (1, Read(9))],
    absent: None,
    stays: |_| false,
    actions: &[],
    rounds: 1,
};

const READ_AT_N3: &[(usize, Action)] = &[(0, TimeOut), (0, Read(9)), (3, Read(9))];
const ANY: &[usize] = &[0, 1, 2];

/// Scenarios that every run of the tests completes.
pub(super) const SMALL: &[Scenario] = &[
    Scenario {
        name: "the same leader again, beside older followers",
        has_older_followers: true,
        prefix: &[(0, TimeOut), (0, Heartbeat), (0, TimeOut), (0, TimeOut)],
        stays: |packet| matches!(packet.message(), Some(Message::Heartbeat { .. })),
        actions: &[(&[1], TimeOut), (&[0], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "a write and a restart of the reader",
        stays: |packet| packet.link() == (0, 1),
        actions: &[(&[0], Write), (&[1], Restart { is_torn: false }), (&[1], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "an election and a restart of the reader",
        actions: &[
            (&[2], TimeOut),
            (&[1], Read(0)),
            (&[1], Restart { is_torn: false }),
            (&[1], Read(1)),
        ],
        ..USUAL
    },
    Scenario {
        name: "a transfer and a write",
        actions: &[(&[0], Transfer(2)), (&[0], Write), (ANY, Read(0))],
        ..USUAL
    },
    Scenario {
        name: "a removal and an election",
        actions: &[(&[0], Voters(0b101)), (&[1, 2], TimeOut), (&[1, 2], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "a torn write and an election",
        slow: &[1],
        actions: &[(&[0], Write), (&[1], Restart { is_torn: true }), (&[2], TimeOut)],
        ..USUAL
    },
    Scenario {
        name: "a snapshot, a restart of its receiver and an election",
        slow: &[2],
        prefix: &[(0, TimeOut), (0, Write), (0, Compact), (0, Read(9))],
        absent: Some(2),
        stays: |packet| packet.link().1 == 2,
        actions: &[(&[2], Restart { is_torn: false }), (&[1], TimeOut)],
        ..USUAL
    },
    Scenario {
        name: "four voters and an election",
        voters: 4,
        actions: &[(&[2], TimeOut), (&[1], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "an election and a read at a learner",
        learners: 1,
        prefix: READ_AT_N3,
        actions: &[(&[1], TimeOut), (&[3], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "five voters and an election",
        voters: 5,
        actions: &[(&[2], TimeOut), (&[1], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "two time-outs",
        actions: &[(&[1, 2], TimeOut), (ANY, TimeOut), (ANY, Read(0))],
        ..USUAL
    },
];

/// Scenarios with millions of states, for long searches.
pub(super) const LARGE: &[Scenario] = &[
    Scenario {
        name: "five voters, an election and three rounds",
        rounds: 3,
        voters: 5,
        actions: &[(&[2], TimeOut), (&[1], Read(0))],
        ..USUAL
    },
    Scenario {
        name: "an election and two reads at a learner",
        rounds: 2,
        learners: 1,
        prefix: READ_AT_N3,
        actions: &[(&[1], TimeOut), (&[3], Read(0)), (&[3], Read(1))],
        ..USUAL
    },
    Scenario {
        name: "the same leader again, with a transfer and a torn write",
        slow: &[1],
        has_older_followers: true,
        prefix: &[(0, TimeOut), (0, Heartbeat), (0, TimeOut), (0, TimeOut)],
        stays: |packet| packet.link().0 == 0,
        actions: &[
            (&[0], Write),
            (&[0], Transfer(2)),
            (&[1], Restart { is_torn: true }),
            (&[1], TimeOut),
            (ANY, Read(0)),
        ],
        ..USUAL
    },
    Scenario {
        name: "a replacement and an election",
        learners: 1,
        prefix: &[(0, TimeOut), (0, Read(9)), (2, Read(9))],
        actions: &[(&[0], Voters(0b1011)), (&[3], TimeOut), (&[2], Read(0))],
        ..USUAL
    },
];
