//! The oracle of both searches. It knows nothing of votes, rounds, witnesses or quorums. It only compares what the
//! nodes commit, apply and read.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_raft::{EntryId, Index, NodeId, ReadId, ReadOutcome, Term};

use super::member::Output;
use crate::harness::{BOOTSTRAP, id};

/// Everything that the nodes have shown so far, as far as it limits what they may show next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// Last entry that any node has committed.
    commit: EntryId,
    /// Id and payload of every entry that any node has applied, from the one after the bootstrap entry on.
    applied: Vec<(EntryId, Bytes)>,
    leaders: BTreeMap<Term, NodeId>,
    /// Each read without an outcome, with the commit index at its arrival.
    open_reads: BTreeMap<ReadId, Index>,
}

impl History {
    pub(super) fn new() -> History {
        History {
            commit: id(BOOTSTRAP, 1),
            applied: Vec::new(),
            leaders: BTreeMap::new(),
            open_reads: BTreeMap::new(),
        }
    }

    pub(super) fn commit(&self) -> EntryId {
        self.commit
    }

    /// Checks and records the output of one step.
    ///
    /// # Panics
    /// When it contradicts an earlier one.
    pub(super) fn observe(&mut self, node: NodeId, out: &Output) {
        if let Some(read) = out.asked {
            self.open_reads.insert(read, self.commit.index);
        }
        if let Some((term, log)) = &out.elected {
            self.elected(node, *term, log);
        }
        if let Some(commit) = out.commit.filter(|commit| commit.index > self.commit.index) {
            self.commit = commit;
        }
        for entry in &out.applied {
            self.applied(entry);
        }
        for outcome in &out.reads {
            self.read_ended(*outcome);
        }
    }

    fn elected(&mut self, node: NodeId, term: Term, log: &[EntryId]) {
        let rival = self.leaders.insert(term, node);
        assert_eq!(rival, None, "I1: {node} is the second leader of term {term}");
        // Late votes can elect the leader of an earlier term, which may lack the entry.
        let commit = self.commit;
        assert!(
            term <= commit.term || commit.index < log[0].index || log.contains(&commit),
            "I6: the leader of term {term} lacks the committed entry {commit}"
        );
    }

    fn applied(&mut self, entry: &(EntryId, Bytes)) {
        let place = usize::try_from(entry.0.index.get() - BOOTSTRAP - 1).expect("a short log");
        if place == self.applied.len() {
            self.applied.push(entry.clone());
        }
        assert_eq!(
            Some(entry),
            self.applied.get(place),
            "I7: another entry is applied"
        );
    }

    fn read_ended(&mut self, outcome: ReadOutcome) {
        let (ReadOutcome::Confirmed { id, .. } | ReadOutcome::Dropped { id }) = outcome;
        let min = self.open_reads.remove(&id).expect("a read has one outcome");
        if let ReadOutcome::Confirmed { index, .. } = outcome {
            assert!(
                index >= min,
                "I16: stale read at {index}, after the commit of {min}"
            );
            assert!(
                index <= self.commit.index,
                "I16: a read at the uncommitted {index}"
            );
        }
    }
}
