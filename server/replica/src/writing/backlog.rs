//! Committed entries that wait to be applied: how long they wait, and who is told.
//!
//! A follower reports its delay to the leader, which then admits less work. Operators see the delay in the status.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::{NodeMessage, Reason, RoleName};
use raftkv_raft::{self as raft, Index, Time};

use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Delay from which a follower reports to its leader.
pub(crate) const REPORTED_DELAY: Duration = Duration::from_millis(50);

/// Interval between reports, and the precision of the delay.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_millis(20);

/// Delay from which the status shows a backlog.
const SHOWN_DELAY: Duration = Duration::from_secs(1);

/// Delay from which a follower is not ready. The leader stays ready, so a backlog never removes all nodes from a
/// load balancer.
const UNREADY_DELAY: Duration = Duration::from_secs(5);

/// Maximum number of remembered commit indices. Later entries count from the time when there is room again.
const MAX_COMMITS: usize = 4096;

/// The work that waits at a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// Time for which the oldest committed entry has waited to be applied.
    pub apply_delay: Duration,
    /// Number of writes that wait for their turn to enter the log.
    pub queued_writes: usize,
    /// Number of such writes that were refused since the start.
    pub refused_writes: u64,
    /// Whether one was refused in the last seconds.
    pub is_refusing: bool,
}

impl Backlog {
    /// Describes the backlog for an operator; `None`: it is too small to matter.
    #[must_use]
    pub fn explanation(&self) -> Option<String> {
        let refusing = "it is overloaded, and refuses writes of the clients that cause the most work; kvctl top \
                        names them";
        let refusing = self.is_refusing.then(|| refusing.to_owned());
        self.delay_explanation().or(refusing)
    }

    pub(crate) fn delay_explanation(&self) -> Option<String> {
        let seconds = self.apply_delay.as_secs();
        (self.apply_delay >= SHOWN_DELAY).then(|| Reason::backlog(seconds))
    }

    pub(crate) fn prevents_readiness(&self, role: RoleName) -> bool {
        self.apply_delay >= UNREADY_DELAY && role != RoleName::Leader
    }
}

/// The times for which entries have waited.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The first entry, if it needs lookups, and the start of the first one.
    first: Option<(Index, Time)>,
    /// Commit indices that were not applied at once, each with its time; ascending.
    commits: VecDeque<(Index, Time)>,
    report_at: Option<Time>,
}

impl Delays {
    /// Notes that the entries up to `applied` are done, and that `waiting` needs a lookup. Returns the entry that
    /// needed lookups before, with their time, if it is done.
    pub(crate) fn follow_first(
        &mut self,
        now: Time,
        waiting: Option<Index>,
        applied: Option<Index>,
    ) -> Option<(Index, Duration)> {
        let done = self.first.take_if(|(index, _)| Some(*index) <= applied);
        if let Some(index) = waiting {
            self.first.get_or_insert((index, now));
        }
        done.map(|(index, since)| (index, now.since(since)))
    }

    /// The time since which an entry has been waiting for its lookups.
    pub(crate) fn running_since(&self, entry: Index) -> Option<Time> {
        self.first
            .filter(|(index, _)| *index == entry)
            .map(|(_, since)| since)
    }

    /// Notes that no entry waits.
    pub(crate) fn clear(&mut self) {
        self.commits.clear();
        self.report_at = None;
    }

    /// Notes the entries that wait after a poll, and reports their delay. A node that is still catching up does not
    /// report, because it would slow the cluster for its own start.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, is_caught_up: bool, out: &mut Outbox) {
        let (applied, commit) = (shared.applied(), shared.raft.commit());
        while self.commits.front().is_some_and(|(index, _)| *index <= applied) {
            self.commits.pop_front();
        }
        let is_full = self.commits.len() >= MAX_COMMITS;
        match self.commits.back_mut() {
            Some((index, at)) if now.since(*at) < REPORT_INTERVAL => *index = commit,
            Some((index, _)) if *index == commit || is_full => {}
            _ => self.commits.push_back((commit, now)),
        }
        let follows = is_caught_up && shared.raft.role() == raft::RoleName::Follower;
        let Some(leader) = shared.leader_address().filter(|_| follows) else {
            self.report_at = None;
            return;
        };
        if self.report_at.is_some_and(|at| now < at) {
            return;
        }
        let delay = self.backlog(shared, now).apply_delay;
        self.report_at = Some(now.after(REPORT_INTERVAL));
        if delay >= REPORTED_DELAY && shared.mode().votes {
            let report = NodeMessage::Backlog {
                identity: shared.config.introduction.identity,
                delay_ms: u32::try_from(delay.as_millis()).unwrap_or(u32::MAX),
            };
            out.send(leader, report);
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.report_at.unwrap_or(Time::NEVER)
    }

    pub(crate) fn backlog(&self, shared: &SharedState, now: Time) -> Backlog {
        let oldest = self.commits.iter().find(|(index, _)| *index > shared.applied());
        Backlog {
            apply_delay: oldest.map_or(Duration::ZERO, |(_, at)| now.since(*at)),
            ..Backlog::default()
        }
    }
}
