//! Does one process act correctly on what it has been told?
//!
//! These checks see only the inputs and outputs of one process, and its own clock. So they need no excuse for a
//! partition or a wrong clock, and they report the wrong decision itself. For example, a vote for a candidate with an
//! older log loses a write only if that candidate wins, but it is wrong in any case.
//!
//! ```text
//! votes.rs       votes, campaigns, and the timer of elections
//! leading.rs     the lease of a leader, and its quorum
//! members.rs     the configuration that a node uses
//! requests.rs    deadlines, fresh reads, and writes that are applied before their answer
//! abandoned.rs   writes whose clients have given up
//! space.rs       full disks
//! retention.rs   trims of history, and flushes without a cause
//! trims.rs       the limits that allow such a trim
//! growth.rs      memtables and entries that pile up
//! ```

mod abandoned;
mod growth;
mod leading;
mod members;
mod requests;
mod retention;
mod space;
mod trims;
mod votes;

use std::collections::BTreeSet;

use raftkv_protocol::{PeerMessage, RaftMessage};
use raftkv_raft::{Configuration, NodeId, Time};
use raftkv_replica::{Input, Output, Replica};

use super::Floor;

/// A broken invariant, and what the process has done.
pub(crate) type Verdict = Result<(), (&'static str, String)>;

/// What one process has been told, and what it has promised.
pub(crate) struct Conduct {
    votes: votes::Votes,
    leading: leading::Leading,
    requests: requests::Requests,
    abandoned: abandoned::Abandoned,
    space: space::Space,
    retention: retention::Retention,
    growth: growth::Growth,
    polled_at: Time,
}

impl Conduct {
    pub(crate) fn new(node: &Replica, now: Time) -> Conduct {
        Conduct {
            votes: votes::Votes::new(node, now),
            leading: leading::Leading::default(),
            requests: requests::Requests::default(),
            abandoned: abandoned::Abandoned::default(),
            space: space::Space::default(),
            retention: retention::Retention::new(node, now),
            growth: growth::Growth::default(),
            polled_at: now,
        }
    }

    /// Notes that committed writes may be lost from now on.
    pub(crate) fn allow_lost_writes(&mut self) {
        self.requests.forget_floors();
    }

    /// Passes an input to the node. `committed` is the end of the committed log of its cluster, if that is known.
    pub(crate) fn handle(
        &mut self,
        node: &mut Replica,
        now: Time,
        input: Input,
        committed: Option<Floor>,
    ) -> Verdict {
        self.votes.note(node, now, &input);
        self.leading.note(&input);
        self.requests.note(now, &input, committed);
        self.retention.note(node, now, &input, &self.space);
        self.growth.note(node, &input);
        self.abandoned.note(node, &input);
        let offered = self.space.note(node, now, &input);
        let may_overwrite = members::may_overwrite(node, now, &input);
        node.handle(now, input);
        if may_overwrite {
            members::check(node, now)?;
        }
        self.space.check_stored(node, now, offered)
    }

    /// Polls the node.
    pub(crate) fn poll(
        &mut self,
        node: &mut Replica,
        now: Time,
        outputs: &mut Vec<Output>,
        committed: Option<Floor>,
    ) -> Verdict {
        // A node does not count the time in which it has not run.
        let since = now.since(std::mem::replace(&mut self.polled_at, now));
        let raft = &node.settings().raft;
        let awake = Some(since).filter(|since| *since <= raft.rest_interval() + raft.heartbeat_interval);
        let without_free_space = self.space.last_without_free_space(node, now);
        self.leading.follow_quorum(node, now);
        self.abandoned.expire(node, now);
        node.poll(now, outputs);
        self.abandoned.check(node, outputs)?;
        self.votes.check(node, now, outputs, awake.is_some())?;
        self.leading.check(node, now, outputs, awake)?;
        self.retention.check(node, now, outputs, &self.space)?;
        self.growth.check(node, outputs)?;
        self.space.check_refusals(outputs, &self.requests)?;
        self.space.check(node, now, outputs, without_free_space)?;
        self.requests.check(node, now, outputs, committed)
    }
}

fn received(input: &Input) -> Option<&RaftMessage> {
    match input {
        Input::Peer(PeerMessage::Raft(message)) => Some(message),
        _ => None,
    }
}

fn sent(output: &Output) -> Option<&RaftMessage> {
    match output {
        Output::Send {
            message: PeerMessage::Raft(message),
            ..
        } => Some(message),
        _ => None,
    }
}

/// The voters, and in a joint configuration also the former ones.
fn halves(configuration: &Configuration) -> impl Iterator<Item = &BTreeSet<NodeId>> {
    std::iter::once(&configuration.voters).chain(&configuration.outgoing)
}

fn is_quorum(configuration: &Configuration, counts: impl Fn(u64) -> bool) -> bool {
    halves(configuration).all(|half| 2 * half.iter().filter(|voter| counts(voter.0)).count() > half.len())
}
