//! Threads that hang. Their events are put aside, while the rest of the process continues.
//!
//! A hang lasts as long as its process, also while the cluster must come to rest (I20). The other members must then
//! accept a write and agree on one state, whoever leads. It ends earlier only if they cannot do without the node.

use raftkv_log::disk::simulated::steps::Step;
use raftkv_raft::simulation::mark;
use raftkv_raft::{FetchPurpose, NodeId, Raft};

use super::poor_leaders::needs_snapshot;
use super::store::StoreStep;
use super::workers::Worker;
use super::{Happening, Micros, ProcessId, World};
use crate::schedule::{Asked, Thread};

/// Time for which a node compares its waits with earlier ones, which the faults have made long.
const REMEMBERED_US: Micros = 60_000_000;
/// Time until a leader with stuck work hands over, with a second attempt.
const RELIEF_US: Micros = 20_000_000;

/// The thread of a process that hangs, and the events that wait for it.
pub(super) struct Hang {
    thread: Thread,
    waiting: Vec<Happening>,
}

impl Hang {
    /// Returns whether a follower of this leader waits for the hanging thread.
    fn holds_up(&self, leader: &Raft, follower: NodeId) -> bool {
        let is_for_it = |event: &Happening| matches!(event, Happening::Read(_, fetch) if fetch.purpose == FetchPurpose::Peer(follower));
        match self.thread {
            Thread::LogReader => self.waiting.iter().any(is_for_it),
            Thread::SnapshotOut => !self.waiting.is_empty() && needs_snapshot(leader, follower),
            _ => false,
        }
    }
}

impl Happening {
    /// Returns the process that waits for this event, if that event needs the thread.
    fn needs(&self, thread: Thread) -> Option<ProcessId> {
        let (id, needed) = match self {
            Happening::Synced(id) | Happening::MarkDue(id) => (id, Thread::Log),
            Happening::Read(id, _) => (id, Thread::LogReader),
            // The two share a lock, which the hanging one may hold.
            Happening::Store(id, StoreStep::Resume(_, Some(Step::Blocked)))
                if matches!(thread, Thread::Flush | Thread::Compact) =>
            {
                (id, thread)
            }
            Happening::Store(id, step) => (id, step.thread()?),
            _ => return None,
        };
        (needed == thread).then_some(*id)
    }
}

impl StoreStep {
    /// Returns the thread whose file operations are in this step.
    fn thread(&self) -> Option<Thread> {
        Some(match self {
            StoreStep::Resume(Worker::History(_), _) => Thread::History,
            StoreStep::Resume(Worker::Flush(_), _) => Thread::Flush,
            StoreStep::Resume(Worker::Compact(_), _) => Thread::Compact,
            StoreStep::Resume(Worker::SnapshotOut, _) => Thread::SnapshotOut,
            StoreStep::Resume(Worker::SnapshotIn, _) => Thread::SnapshotIn,
            StoreStep::Cut(_) | StoreStep::Install | StoreStep::Resume(Worker::Log, _) => Thread::Log,
            StoreStep::LookUp(..) => Thread::Lookup,
            StoreStep::Resume(Worker::Page(..) | Worker::Scrub(..), _) => Thread::Range,
            StoreStep::CheckFiles => Thread::Check,
            StoreStep::Measure => Thread::FreeSpace,
            _ => return None,
        })
    }
}

impl World {
    /// Lets a thread of a running process hang, unless another one hangs already.
    pub(super) fn hang(&mut self, slot: usize, thread: Thread) {
        if let Some(process) = &mut self.machines[slot].process {
            let waiting = Vec::new();
            process.hang.get_or_insert(Hang { thread, waiting });
        }
    }

    /// Keeps an event whose thread hangs, and returns any other.
    pub(super) fn unless_hanging(&mut self, happening: Happening) -> Option<Happening> {
        let Some(slot) = happening.needs_running() else {
            return Some(happening);
        };
        if let Some(process) = &mut self.machines[slot].process
            && let Some(hang) = &mut process.hang
            && happening
                .needs(hang.thread)
                .is_some_and(|id| id.life == process.life)
        {
            hang.waiting.push(happening);
            return None;
        }
        Some(happening)
    }

    /// Returns the machines with a hanging thread.
    pub(super) fn hanging(&self) -> Vec<usize> {
        let hangs = |slot: &usize| {
            self.machines[*slot]
                .process
                .as_ref()
                .is_some_and(|it| it.hang.is_some())
        };
        (0..self.machines.len()).filter(hangs).collect()
    }

    /// Returns a machine with a hanging thread, and a read that can need that thread. The node must either serve it, or
    /// send its clients away (docs/reference/nodes.md).
    pub(super) fn hanging_at_the_gate(&self) -> Option<(usize, Asked)> {
        let mut machines = self.machines.iter().filter(|machine| !machine.is_left_out);
        machines.find_map(|machine| match machine.process.as_ref()?.hang.as_ref()?.thread {
            Thread::Range => Some((machine.slot, Asked::List)),
            _ => Some((machine.slot, Asked::Get)),
        })
    }

    /// Returns the members without a hang, if some thread hangs and they can do without its node. Otherwise all
    /// hangs end.
    pub(super) fn core_beside_hangs(&mut self) -> Option<Vec<usize>> {
        let hanging = self.hanging();
        if hanging.is_empty() {
            return None;
        }
        let mut core = self.good_members();
        core.retain(|slot| !hanging.contains(slot));
        let is_enough = self.observer.decided_configuration().is_some()
            && !self.needs_all_members()
            && !self.machines.iter().any(|machine| machine.has_lost_data())
            && core.iter().all(|slot| self.observer.is_initialized(*slot))
            && self.can_go_on(&core);
        if is_enough {
            mark("hangs: a cluster had to come to rest beside a hanging thread");
            return Some(core);
        }
        self.end_hangs();
        None
    }

    /// Returns whether each voter of the core lags, and waits for the hanging `log reader` or `snapshot out` of its leader
    /// (docs/reference/nodes.md).
    pub(super) fn has_no_successor(&self, core: &[usize]) -> bool {
        let process = self
            .leader()
            .and_then(|slot| self.machines[slot].process.as_ref());
        let parts = process.and_then(|process| process.hang.as_ref().zip(process.node.raft()));
        parts.is_some_and(|(hang, raft)| {
            let nodes = core.iter().map(|slot| NodeId(self.machines[*slot].identity.0));
            let mut voters = nodes.filter(|node| raft.configuration().is_voter(*node));
            voters.all(|voter| hang.holds_up(raft, voter))
        })
    }

    pub(super) fn end_hangs(&mut self) {
        for machine in &mut self.machines {
            let hang = machine.process.as_mut().and_then(|process| process.hang.take());
            for happening in hang.into_iter().flat_map(|hang| hang.waiting) {
                mark("hangs: a thread continued after a hang");
                self.queue.push(self.now, happening);
            }
        }
    }

    /// Returns the time in which leadership must have left all nodes with a hang.
    pub(super) fn relief_us(&self) -> Micros {
        match self.hanging().len() as Micros {
            0 => 0,
            hanging => REMEMBERED_US + hanging * RELIEF_US,
        }
    }
}
