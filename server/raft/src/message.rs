//! Messages between nodes. Sender, receiver and term are in the envelope.
//!
//! Any message can be late by many terms, or arrive twice. So each answer repeats something that only its own question had: the
//! term, the replication session, the round, or the id of the request (R93). The term alone is not enough for a read, because a
//! node answers a question of an earlier term with its present one.

use crate::{Entry, EntryId, Index, NodeId, Term};

/// A message with sender, receiver and the sender's term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Sender.
    pub from: NodeId,
    /// Intended receiver. Other nodes drop the message.
    pub to: NodeId,
    /// Current term of the sender. (In [`Message::PreVoteRequest`], the requested term is a separate field.)
    pub term: Term,
    /// Content.
    pub message: Message,
}

/// Number of a leader's confirmation round; never reused, not even in another term (R68, R93).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

impl Round {
    /// A number that no round has, so an answer with it confirms nothing. A heartbeat with it asks for no answer.
    pub const NONE: Round = Round(0);

    /// The number before the first round of `term`.
    ///
    /// Followers of 0.4 and older answer a heartbeat of an earlier term with their present term and the old round.
    /// So each term has its own 2^40 numbers, enough for 100,000 rounds a second during four months. They recur
    /// after 2^23 terms.
    pub(crate) fn before_first_of(term: Term) -> Round {
        Round((term.0 % (1 << 23)) << 40)
    }
}

/// Identifies a batch of reads on the node that asked; never reused while that node's process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Identifies an uninterrupted membership of a peer, by the index of the configuration that admitted it. An
/// acknowledgement with another session belongs to a former membership, or to a former leader's view, and is
/// dropped (R22).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReplicationSession(pub Index);

/// Answer to a request for a vote or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The vote is granted.
    Granted,
    /// The vote is refused.
    Refused,
}

/// Reason for a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Campaign {
    /// An election time-out and a won pre-vote: voters that hear a leader ignore it (R10).
    Election,
    /// A transfer of leadership: overrides stickiness (R66).
    Transfer,
}

/// All messages between the nodes of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in `campaign_term`. Changes nothing at the
    /// receiver (thesis 9.6, R8).
    PreVoteRequest {
        /// Term of the planned campaign.
        campaign_term: Term,
        /// Last entry of the sender.
        last: EntryId,
    },
    /// Answer to a pre-vote request. It is valid only for the term in the request.
    PreVoteReply {
        /// Copied from the request.
        campaign_term: Term,
        /// Whether the receiver would vote for the sender.
        verdict: Verdict,
    },
    /// Request for a vote in the envelope's term (paper §5.2).
    VoteRequest {
        /// The candidate's last entry.
        last: EntryId,
        /// Reason for the campaign.
        campaign: Campaign,
    },
    /// Answer to a [`Message::VoteRequest`] of the envelope's term.
    VoteReply {
        /// Whether the vote is granted.
        verdict: Verdict,
    },
    /// Entries to append after `prev` (paper §5.3). Without entries, it checks whether the logs match at
    /// `prev`.
    Append {
        /// Replication session of the receiver.
        session: ReplicationSession,
        /// Entry before the first one in the message.
        prev: EntryId,
        /// Commit index of the leader.
        commit: Index,
        /// Entries, without gaps from `prev.index + 1` on.
        entries: Vec<Entry>,
    },
    /// Acknowledges that the log up to `matched` is durable at the sender and equals the leader's (R23, R34).
    AppendAccepted {
        /// Copied from the append.
        session: ReplicationSession,
        /// Last entry that is verified and durable.
        matched: Index,
    },
    /// Refuses an append, because the log does not contain `prev`.
    AppendRefused {
        /// Copied from the append.
        session: ReplicationSession,
        /// `prev.index` of the refused append, so that the leader recognises the answered probe.
        refused: Index,
        /// Proposed next probe: the sender's entry with the greatest id below `refused` that could match
        /// (R24: skips whole terms).
        hint: EntryId,
    },
    /// Announces that the sender still leads, and asks for an answer that confirms reads (R68).
    Heartbeat {
        /// Replication session of the receiver.
        session: ReplicationSession,
        /// Commit index, limited to the entries that are known to match at the receiver (R21).
        commit: Option<Index>,
        /// Confirmation round.
        round: Round,
    },
    /// Answer to a heartbeat, and to any message of the leader of an earlier term.
    HeartbeatReply {
        /// Copied from the leader's message.
        session: ReplicationSession,
        /// Copied from a heartbeat of the envelope's term; 0 for a message of an earlier term.
        round: Round,
    },
    /// Asks the leader for a read index (thesis 6.4), or another voter for its term (R92).
    ReadIndexRequest {
        /// Identifies the request at the follower.
        id: ReadId,
    },
    /// Answer to a read index request.
    ReadIndexReply {
        /// Copied from the request. With the highest bit inverted, it marks an index that the receiver has to
        /// confirm itself (R92).
        id: ReadId,
        /// The read may be served once everything up to here is applied; `None`: the sender does not lead, or
        /// no longer.
        index: Option<Index>,
    },
    /// Transfers leadership: the receiver must campaign at once (thesis 3.10, R66).
    TimeoutNow,
}
