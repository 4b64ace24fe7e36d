//! Measures for how long the work that a cluster needs from its leader has made no progress.
//!
//! | work | workers | effect of a hang at the leader |
//! |---|---|---|
//! | [`Work::LogWrite`] | `log` | Each commit needs one more follower, and no flush begins. |
//! | [`Work::Apply`] | `lookup`, `log reader` | No write is answered. |
//! | [`Work::Flush`] | `history`, `flush`; `compact` during an ingest | Writes stop when the memtable is full. |
//! | [`Work::Lookup`] | `lookup` | Reads of keys that are not in memory fail. |
//! | [`Work::Scan`] | `range` | Listings, locks and writes that depend on long ranges fail. |
//! | [`Work::LogRead`] | `log reader` | A lagging follower does not catch up. |
//! | [`Work::SnapshotRead`] | `snapshot out` | A follower that needs a snapshot does not catch up. |
//!
//! The other workers and jobs serve only their own node, so another leader would cure nothing. If one of them
//! blocks a worker of the table, that wait is measured. So is [`Work::SnapshotWrite`] of the worker `snapshot in`, because a
//! follower that waits for it must send its clients away.

use std::time::Duration;

use raftkv_raft::Time;
use raftkv_raft::simulation::mutant;

/// Time without progress from which work counts as stuck, unless the election time-out asks for more.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// Number of election time-outs after which work counts as hanging. Shorter stalls harm nobody.
pub(crate) const HANGS_AFTER: u32 = 4;

/// Shortest wait that is remembered after its end.
const NOTABLE: Duration = Duration::from_secs(1);

/// Time for which such a wait is remembered.
const MEMORY: Duration = Duration::from_secs(60);

// A node that has been stuck remembers it, so that leadership does not return to it at once.
const _: () = assert!(NOTABLE.as_secs() <= STUCK_AFTER.as_secs() && STUCK_AFTER.as_secs() < MEMORY.as_secs());

/// Work that a node passes to its workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    LogWrite,
    Apply,
    Flush,
    Lookup,
    Scan,
    LogRead,
    SnapshotRead,
    SnapshotWrite,
}

impl Work {
    pub(crate) const ALL: [Work; 8] = [
        Work::LogWrite,
        Work::Apply,
        Work::Flush,
        Work::Lookup,
        Work::Scan,
        Work::LogRead,
        Work::SnapshotRead,
        Work::SnapshotWrite,
    ];

    /// Name for operators.
    fn name(self) -> &'static str {
        match self {
            Work::LogWrite => "a write to its log",
            Work::Apply => "the next committed entry",
            Work::Flush => "the flush of its memtable",
            Work::Lookup => "the read of a key",
            Work::Scan => "the scan of a range",
            Work::LogRead => "a read of its log",
            Work::SnapshotRead => "the read of a snapshot",
            Work::SnapshotWrite => "the write of a snapshot",
        }
    }
}

/// The jobs of a worker that answers each of them, in order.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    asked: u64,
    answered: u64,
}

impl Jobs {
    pub(crate) fn asked(&mut self) {
        self.asked += 1;
    }

    pub(crate) fn answered(&mut self) {
        self.answered = self.asked.min(self.answered + 1);
    }

    /// Number of the job in progress.
    pub(crate) fn current(&self) -> Option<u64> {
        (self.answered < self.asked).then_some(self.answered)
    }
}

/// The present and the recent waits of a node.
#[derive(Debug)]
pub(crate) struct Waits {
    /// Time without progress from which work counts as stuck.
    pub(crate) limit: Duration,
    /// The step in progress of each [`Work`], and its start.
    steps: [Option<(u64, Time)>; Work::ALL.len()],
    /// Recent notable waits, each with its end.
    ended: Vec<(Duration, Time)>,
    /// Whether writes are about to wait for the flush. Before that, a flush is slow on purpose.
    pub(crate) is_flush_urgent: bool,
}

impl Waits {
    pub(crate) fn new(election_timeout: Duration) -> Waits {
        Waits {
            limit: STUCK_AFTER.max(election_timeout * HANGS_AFTER),
            steps: [None; Work::ALL.len()],
            ended: Vec::new(),
            is_flush_urgent: false,
        }
    }

    /// Notes the step at which some work is; `None`: there is nothing to do. Any other number means progress.
    pub(crate) fn follow(&mut self, now: Time, work: Work, step: Option<u64>) {
        let known = &mut self.steps[work as usize];
        if known.map(|(step, _)| step) == step {
            return;
        }
        let before = std::mem::replace(known, step.map(|step| (step, now)));
        let took = before.map(|(_, since)| now.since(since));
        if let Some(took) = took.filter(|took| *took >= NOTABLE) {
            self.ended.retain(|(_, end)| now.since(*end) < MEMORY);
            self.ended.push((took, now));
        }
    }

    /// The work that has been stuck for the longest time, and the start of its wait.
    pub(crate) fn stuck(&self, now: Time) -> Option<(Work, Time)> {
        let waits = Work::ALL.into_iter().zip(&self.steps);
        waits
            .filter_map(|(work, step)| step.map(|(_, since)| (work, since)))
            .filter(|(work, _)| *work != Work::Flush || self.is_flush_urgent)
            .filter(|(_, since)| now.since(*since) >= self.limit)
            .min_by_key(|(_, since)| *since)
    }

    /// Returns whether a write to the log is stuck.
    pub(crate) fn is_log_stuck(&self, now: Time) -> bool {
        self.is_stuck_for(Work::LogWrite, now, Duration::ZERO)
    }

    /// Returns whether some work has been stuck for `margin`.
    pub(crate) fn is_stuck_for(&self, work: Work, now: Time, margin: Duration) -> bool {
        self.steps[work as usize].is_some_and(|(_, since)| now.since(since) >= self.limit + margin)
    }

    /// Returns whether the node has applied no entry for `margin`, and has been unable to store or to apply entries for
    /// `margin` beyond the limit. A stuck log alone is no failure, because a follower applies entries before its disk has them.
    pub(crate) fn holds_up_entries(&self, now: Time, margin: Duration) -> bool {
        let waited =
            |work: Work| self.steps[work as usize].map_or(Duration::ZERO, |(_, since)| now.since(since));
        let log = waited(Work::LogWrite);
        let apply = waited(Work::Apply).max(waited(Work::SnapshotWrite));
        (apply >= margin || mutant("gate_closes_on_a_forecast")) && log.max(apply) >= self.limit + margin
    }

    /// The start of the oldest read that a lagging follower waits for.
    pub(crate) fn reads_since(&self) -> Option<Time> {
        let reads = [Work::LogRead, Work::SnapshotRead].map(|work| self.steps[work as usize]);
        reads.into_iter().flatten().map(|(_, since)| since).min()
    }

    /// The longest of the waits that have ended recently.
    pub(crate) fn longest_ended(&self, now: Time) -> Duration {
        let recent = self.ended.iter().filter(|(_, end)| now.since(*end) < MEMORY);
        recent.map(|(took, _)| *took).max().unwrap_or_default()
    }

    /// The longest of the present and the recent waits.
    pub(crate) fn longest(&self, now: Time) -> Duration {
        let present = self.steps.iter().flatten().map(|(_, since)| now.since(*since));
        present.fold(self.longest_ended(now), Duration::max)
    }

    /// Describes stuck work for an operator.
    pub(crate) fn explanation(&self, now: Time) -> Option<String> {
        let (work, since) = self.stuck(now)?;
        let (name, seconds) = (work.name(), now.since(since).as_secs());
        let more = match work {
            Work::Apply | Work::Scan => ", and look for an expensive request with kvctl top",
            Work::LogWrite => ", and whether the volume has run out of space, inodes or quota",
            _ => "",
        };
        Some(format!(
            "{name} has been in progress for {seconds} s, so check its disk{more}"
        ))
    }
}
