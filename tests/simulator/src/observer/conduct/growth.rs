//! Checks that uptime costs nothing (R140). The harm of such a fault takes months to show, but its cause shows at once: a node
//! keeps more than its limit.

use std::collections::BTreeSet;

use raftkv_raft::RoleName;
use raftkv_replica::{Input, LogEvent, Output, Replica};
use raftkv_store::{MemtableNumber, StoreNumber};

use super::Verdict;

/// Flushed memtables that may stay in memory: four, and one whose store a snapshot has replaced during its flush.
const MAX_FLUSHED: usize = 5;

#[derive(Default)]
pub(super) struct Growth {
    /// The store of the latest flush, and the last entry in that flush.
    flushing: Option<(StoreNumber, u64)>,
    /// The flushed memtables of that store which are still in memory.
    in_memory: BTreeSet<MemtableNumber>,
    /// The last entry of a flush after which the log must be cut in the next poll.
    must_cut_for: Option<u64>,
    /// The last entry that the node has asked to cut.
    cut_through: u64,
    /// Whether it has opened a state for another node, which may need the entries that follow.
    has_sent_a_state: bool,
}

impl Growth {
    pub(super) fn note(&mut self, node: &Replica, input: &Input) {
        let (Input::MemtableFlushed { store, memtable, .. }, Some((flushing, through))) =
            (input, self.flushing)
        else {
            return;
        };
        if *store == flushing && !node.is_state_damaged() {
            self.in_memory.insert(*memtable);
            // A leader keeps more entries for a follower that lags.
            let leads = node.raft().is_some_and(|raft| raft.role() == RoleName::Leader);
            self.must_cut_for = (!leads && !self.has_sent_a_state).then_some(through);
        }
    }

    pub(super) fn check(&mut self, node: &Replica, outputs: &[Output]) -> Verdict {
        for output in outputs {
            match output {
                Output::FlushMemtable { store, immutable, .. } => {
                    if self.flushing.is_some_and(|(before, _)| before != *store) {
                        self.in_memory.clear();
                    }
                    self.flushing = Some((*store, immutable.checkpoint().applied.index.get()));
                }
                Output::Discard(memtables) => {
                    for memtable in memtables {
                        self.in_memory.remove(&memtable.number());
                    }
                }
                Output::CutLog { keep_from } => self.cut_through = self.cut_through.max(keep_from.get() - 1),
                // A repair keeps the log. The node then counts from its new state, and the next cut removes the rest.
                Output::LogEvent(LogEvent::SnapshotInstalled { last, .. }) => {
                    self.cut_through = self.cut_through.max(last.index.get())
                }
                Output::OpenSnapshot(_) => self.has_sent_a_state = true,
                _ => {}
            }
        }
        if self.in_memory.len() > MAX_FLUSHED {
            return Err((
                "R140",
                format!("keeps {} flushed memtables", self.in_memory.len()),
            ));
        }
        let Some((flushed, raft)) = self.must_cut_for.take().zip(node.raft()) else {
            return Ok(());
        };
        let kept = flushed.saturating_sub(self.cut_through.max(raft.base().index.get()));
        let limit = node.settings().retention.log_tail_entries;
        match kept <= limit {
            true => Ok(()),
            false => Err((
                "R140",
                format!("keeps {kept} flushed entries in its log, the limit is {limit}"),
            )),
        }
    }
}
