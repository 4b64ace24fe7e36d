//! Whether a node votes, applies and serves, and why not. The mode is derived, and never stored.
//!
//! | outage | votes | applies | ends |
//! |---|---|---|---|
//! | none | yes | yes | |
//! | `Stopping` | as before | as before | with the process |
//! | `Uninitialized` | no | no | with a bootstrap or an admission |
//! | `Diverged` | yes | yes | never |
//! | `Damaged` | yes | no | with a copy of another member's state |
//! | `Suspended` | no | yes | when a member confirms the node, or after `raftkv resume`; never after a removal |
//! | `Restoring` | yes | yes | when a second node votes |
//! | `OldVersion` | yes | yes | when it has applied the raise of the cluster version (R173) |
//!
//! Several can hold at once. Then each takes away what it takes alone, and the first one is reported.
//!
//! The [`Gate`] is derived from the mode. It tells the driver whether clients should stay at this node.

use raftkv_protocol::{ErrorCode, Reason};
use raftkv_raft::simulation::mutant;

use super::participation::Part;
use super::shared::SharedState;
use crate::Quarantine;

/// Error message for requests and watches during a graceful shutdown.
pub(crate) const SHUTTING_DOWN: &str = "this node is shutting down; use another node";

/// Error message for requests and watches.
pub(crate) const DAMAGED: &str = Reason::Damaged.text();

const BEHIND: &str = "this node has lost entries that it had acknowledged, as with an older copy of its data \
    directory, so it needs a new identity";

const RESTORING: &str = "the restored cluster is being formed: this node serves when a second node of --peers has \
    received the data and votes";

/// What a node does at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mode {
    /// Whether it takes part in consensus, as a voter or a learner.
    pub votes: bool,
    /// Whether it applies committed entries.
    pub applies: bool,
    /// The reason why it refuses requests; `None`: it serves.
    pub outage: Option<Outage>,
}

/// The reason why a node refuses all requests, except those about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// A graceful shutdown has begun.
    Stopping,
    /// It has no log yet.
    Uninitialized,
    /// Its state differs from that of the majority, so it is in quarantine.
    Diverged,
    /// A file of its state is damaged.
    Damaged,
    /// It was removed, another process may have its identity, or another cluster lists it.
    Suspended,
    /// Its restored cluster waits for a second voter.
    Restoring,
    /// Its state has a cluster version that is only replayed.
    OldVersion,
}

/// Whether the node can serve its clients, and why not. The driver sends them to other nodes when it cannot (R160).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// It serves, or waits for an ordinary election.
    Open,
    /// It has just started, and is about to found a cluster, or to continue a restored or an old one. Calls wait for that.
    Opening,
    /// It refuses all requests. A new member counts as [`Outage::Uninitialized`] until it has applied its own admission.
    Closed(Outage),
    /// It cannot apply entries or read its state, because its disk hangs, while its leader or the other voters work. It answers
    /// only stale reads.
    Stalled,
    /// Its disk is full, so it cannot follow the log (R104). It answers only stale reads.
    Full,
    /// It has had no leader for longer than an ordinary election. It answers stale reads, and lets patient requests wait.
    Leaderless,
}

/// What becomes of a new gRPC connection. Its client sends calls to each endpoint that has answered the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handshake {
    /// The node serves the connection.
    Answer,
    /// The node stays silent until it serves, as a starting etcd does. After each closed connection, a client would pause
    /// for longer, up to two minutes.
    Wait,
    /// The node closes the connection. etcd would have exited in this state.
    Close,
}

impl Gate {
    /// Decides about a new gRPC connection (R162). `is_starting` is [`Replica::is_starting`](crate::Replica::is_starting).
    #[must_use]
    pub fn handshake(self, is_starting: bool) -> Handshake {
        match self {
            Gate::Open | Gate::Leaderless if !is_starting => Handshake::Answer,
            Gate::Closed(Outage::Uninitialized) if !is_starting => Handshake::Close,
            Gate::Open
            | Gate::Leaderless
            | Gate::Opening
            | Gate::Stalled
            | Gate::Closed(Outage::Uninitialized | Outage::Restoring | Outage::OldVersion) => Handshake::Wait,
            Gate::Full | Gate::Closed(_) => Handshake::Close,
        }
    }

    /// Returns whether new connections may stay. A node without a leader cannot know whether the others have one. If they
    /// have none, its stale reads are the best that a client can get.
    #[must_use]
    pub fn admits_clients(self) -> bool {
        matches!(self, Gate::Open | Gate::Leaderless)
    }
}

impl Mode {
    pub(crate) const UNINITIALIZED: Mode = Mode {
        votes: false,
        applies: false,
        outage: Some(Outage::Uninitialized),
    };

    /// Returns whether the state is neither damaged nor diverged, so that others may get it.
    pub(crate) fn has_sound_state(self) -> bool {
        self.applies && self.outage != Some(Outage::Diverged)
    }
}

impl Outage {
    /// The code of a refusal. Both tell a client that nothing has happened.
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Outage::Uninitialized | Outage::Diverged => ErrorCode::NoLeader,
            Outage::Stopping
            | Outage::Damaged
            | Outage::Suspended
            | Outage::Restoring
            | Outage::OldVersion => ErrorCode::NotServing,
        }
    }
}

impl SharedState {
    /// The mode, apart from a shutdown, which changes nothing for the parts of a node.
    pub(crate) fn mode(&self) -> Mode {
        let (votes, applies) = (
            self.participation.part == Part::Takes && !self.raft.is_behind(),
            !self.is_damaged,
        );
        let outage = if self.quarantine.is_some() {
            Some(Outage::Diverged)
        } else if !applies {
            Some(Outage::Damaged)
        } else if !votes {
            Some(Outage::Suspended)
        } else if self.participation.awaits_second_voter {
            Some(Outage::Restoring)
        } else {
            let is_old = self.store.cluster_version() < self.config.lowest_serving_version;
            (is_old && !mutant("old_version_serves")).then_some(Outage::OldVersion)
        };
        Mode {
            votes,
            applies,
            outage,
        }
    }

    /// The message about the outage of [`SharedState::mode`].
    pub(crate) fn explain(&self, outage: Outage) -> String {
        let explanation = match outage {
            Outage::Diverged => self.quarantine.as_ref().map(Quarantine::explanation),
            Outage::Damaged => Some(DAMAGED.to_owned()),
            Outage::Suspended if self.raft.is_behind() => Some(BEHIND.to_owned()),
            Outage::Suspended => self.participation.explanation(),
            Outage::Restoring => Some(RESTORING.to_owned()),
            Outage::OldVersion => Some(self.wait_for_raise()),
            Outage::Stopping | Outage::Uninitialized => None,
        };
        explanation.expect("the outage is that of the core's mode")
    }

    fn wait_for_raise(&self) -> String {
        let (present, needed) = (self.store.cluster_version(), self.config.lowest_serving_version);
        let remedy = match self.leader_name().filter(|leader| *leader != self.config.introduction.name) {
            _ if !self.needs_raise() => "the raise is under way".to_owned(),
            Some(leader) => format!("if the leader {leader} still runs raftkv 0.8, run: kvctl cluster-version raise"),
            None => "a leader raises it as soon as a majority of the voters runs; nodes of raftkv 0.7 or older do not \
                count, so stop and upgrade all of those"
                .to_owned(),
        };
        format!(
            "the cluster has version {present}, and this node serves only from version {needed} on; {remedy}"
        )
    }
}
