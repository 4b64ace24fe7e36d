//! What a node has in memory, and when it may forget it (steps 3 and 5 of the argument).

use crate::log::View;
use crate::members::NodeSet;
use crate::time::{Clock, Time};

pub(crate) type Term = u8;

/// A node keeps the newest promise. The term counts first, because log time can go back under a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Promise {
    pub(crate) term: Term,
    pub(crate) log_time: Time,
}

/// The promises that a node may have noted before its restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Forgotten {
    /// The real time of the restart.
    pub(crate) restarted: Time,
    /// A log time that the leader of the node's present term had after the restart; `None` until the node has asked.
    pub(crate) until: Option<Time>,
}

/// A promise whose client waits for the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) log_time: Time,
    /// The voters that have not noted it.
    pub(crate) missing: NodeSet,
    /// The real time until which the client will rely on the lease: its request plus the time to live.
    pub(crate) deadline: Time,
}

/// The memory of a node that believes that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) clock: Clock,
    /// The log time of the first promise that is not proposed yet.
    pub(crate) gathered_from: Option<Time>,
    pub(crate) round: Option<Round>,
    /// What a deposed leader sees in its log. That stays as it was at the election, because it commits nothing more.
    pub(crate) stale_view: Option<View>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    pub(crate) term: Term,
    /// The term on disk. C can note a promise of a new leader while its disk stalls, and return to the old term in a restart.
    pub(crate) durable_term: Term,
    pub(crate) noted: Option<Promise>,
    pub(crate) forgotten: Option<Forgotten>,
    pub(crate) leader: Option<Leader>,
}

impl Node {
    /// Handles any message of the leader of `term`. Returns whether this node follows that leader.
    pub(crate) fn hear(&mut self, term: Term) -> bool {
        if term > self.term {
            self.term = term;
            self.leader = None;
            // The log time of A says nothing about the entries of its successor B, so the node must ask again.
            if let Some(forgotten) = &mut self.forgotten {
                forgotten.until = None;
            }
        }
        term == self.term
    }

    pub(crate) fn note(&mut self, promise: Promise) {
        self.noted = self.noted.max(Some(promise));
    }

    /// Stores and applies the committed entries of the leader of `term`, which end at `log_time`.
    ///
    /// An entry with a later log time than a promise follows its renewal. An equal one does not: A can propose a tick,
    /// and make a promise in the same microsecond.
    pub(crate) fn apply(&mut self, term: Term, log_time: Time) {
        self.hear(term);
        self.durable_term = term;
        self.noted.take_if(|promise| promise.log_time < log_time);
        self.forgotten
            .take_if(|forgotten| forgotten.until.is_some_and(|until| until < log_time));
    }

    /// Crashes and starts again, with nothing but the disk.
    pub(crate) fn restart(&mut self, now: Time) {
        *self = Node {
            term: self.durable_term,
            durable_term: self.durable_term,
            forgotten: Some(Forgotten {
                restarted: now,
                until: None,
            }),
            ..Node::default()
        };
    }
}
