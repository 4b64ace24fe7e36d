//! A single core. The test plays its peers.

use std::time::Duration;

use raftkv_raft::{
    Campaign, ChangeChecks, ChangeError, Config, Entry, EntryId, Envelope, Index, Message, NodeId, Raft,
    ReplicationSession, RoleName, Round, Term, Time, Verdict,
};

use super::{Durable, Node, ROUNDS_PER_TERM, change, index, nodes, voters};

pub(crate) struct Lone {
    pub(crate) node: Node,
    pub(crate) now: Time,
}

/// Replication session of all members of the first configuration.
pub(crate) fn session() -> ReplicationSession {
    ReplicationSession(index(super::BOOTSTRAP))
}

pub(crate) fn vote_request(last: EntryId) -> Message {
    Message::VoteRequest {
        last,
        campaign: Campaign::Election,
    }
}

pub(crate) fn pre_vote_request(campaign_term: u64, last: EntryId) -> Message {
    Message::PreVoteRequest {
        campaign_term: Term(campaign_term),
        last,
    }
}

pub(crate) fn append(prev: EntryId, commit: u64, entries: Vec<Entry>) -> Message {
    Message::Append {
        session: session(),
        prev,
        commit: index(commit),
        entries,
    }
}

/// The round with this number in term 2, in which a new node leads first.
pub(crate) fn round(number: u64) -> Round {
    Round(2 * ROUNDS_PER_TERM + number)
}

pub(crate) fn heartbeat(commit: Option<u64>, number: u64) -> Message {
    Message::Heartbeat {
        session: session(),
        commit: commit.map(index),
        round: round(number),
    }
}

pub(crate) fn accepted(matched: u64) -> Message {
    Message::AppendAccepted {
        session: session(),
        matched: index(matched),
    }
}

pub(crate) fn round_answered(number: u64) -> Message {
    Message::HeartbeatReply {
        session: session(),
        round: round(number),
    }
}

/// The answer to the leader of an earlier term.
pub(crate) fn no_round_answered() -> Message {
    Message::HeartbeatReply {
        session: session(),
        round: Round(0),
    }
}

pub(crate) fn vote(verdict: Verdict) -> Message {
    Message::VoteReply { verdict }
}

impl Lone {
    /// Node 1 of three new nodes.
    pub(crate) fn new() -> Lone {
        Lone::with(Durable::bootstrapped(voters(3)))
    }

    pub(crate) fn with(disk: Durable) -> Lone {
        Lone::configured(&Config::default(), disk)
    }

    pub(crate) fn configured(config: &Config, disk: Durable) -> Lone {
        let now = Time(1_000_000);
        Lone {
            node: Node::start(1, config, disk, 7, now),
            now,
        }
    }

    /// Node 1 of three as the leader of `term`, with the log of `disk` and a no-op. Everything is durable,
    /// and no append is answered.
    pub(crate) fn leading(disk: Durable) -> Lone {
        let mut lone = Lone::with(disk);
        lone.elect();
        lone
    }

    /// Elects the node with the vote of node 2, and makes its no-op durable.
    pub(crate) fn elect(&mut self) {
        self.campaign();
        let term = self.raft().term().0;
        self.hear(2, term, vote(Verdict::Granted));
        assert_eq!(self.raft().role(), RoleName::Leader);
        self.persist();
    }

    /// Makes the node a candidate whose own vote is durable.
    pub(crate) fn campaign(&mut self) {
        self.campaign_with(&[2]);
    }

    /// Makes the node a candidate after pre-votes of these voters.
    pub(crate) fn campaign_with(&mut self, voters: &[u64]) {
        self.time_out();
        let campaign_term = self.raft().term().next();
        for voter in voters {
            let granted = Message::PreVoteReply {
                campaign_term,
                verdict: Verdict::Granted,
            };
            self.hear(*voter, campaign_term.0 - 1, granted);
        }
        assert_eq!(self.raft().role(), RoleName::Candidate);
        self.persist();
    }

    pub(crate) fn raft(&mut self) -> &mut Raft {
        &mut self.node.raft
    }

    /// Delivers a message. Returns the messages that the node sends in response.
    pub(crate) fn hear(&mut self, from: u64, term: u64, message: Message) -> Vec<Envelope> {
        let envelope = Envelope {
            from: NodeId(from),
            to: NodeId(1),
            term: Term(term),
            message,
        };
        self.node.raft.step(self.now, envelope);
        self.sends()
    }

    pub(crate) fn sends(&mut self) -> Vec<Envelope> {
        self.node.drain(self.now)
    }

    /// Finishes all queued writes. Returns the messages that the node sends then.
    pub(crate) fn persist(&mut self) -> Vec<Envelope> {
        let mut sent = self.sends();
        while self.node.persist_one(self.now) {
            sent.extend(self.sends());
        }
        sent
    }

    pub(crate) fn wait(&mut self, millis: u64) -> Vec<Envelope> {
        self.now = self.now.after(Duration::from_millis(millis));
        let now = self.now;
        self.raft().tick(now);
        self.sends()
    }

    /// Advances time to the node's deadline.
    pub(crate) fn time_out(&mut self) -> Vec<Envelope> {
        let deadline = self.raft().next_deadline();
        assert!(deadline < Time::NEVER, "it waits for something");
        self.now = self.now.max(deadline);
        self.wait(0)
    }

    pub(crate) fn restart(&mut self) {
        let disk = self.node.disk.clone();
        self.node = Node::start(1, &Config::default(), disk, 8, self.now);
    }

    /// Requests a configuration change from this leader.
    pub(crate) fn change(&mut self, voters: &[u64], learners: &[u64]) -> Result<EntryId, ChangeError> {
        let now = self.now;
        let configuration = self
            .raft()
            .configuration()
            .towards(nodes(voters), nodes(learners));
        self.raft()
            .propose_change(now, change(configuration, ChangeChecks::SafetyAlone))
    }

    pub(crate) fn commit(&mut self) -> Index {
        self.raft().commit()
    }
}

/// Messages without their envelopes.
pub(crate) fn messages(sent: Vec<Envelope>) -> Vec<Message> {
    sent.into_iter().map(|envelope| envelope.message).collect()
}
