//! Plan for jobs: clients that read history, archive all changes, or replay another store. A separate random
//! stream is used, so the rest of a seed's scenario does not depend on them.

use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::profile::{Part, Profile};
use super::random::{Stream, log_uniform, stream};
use super::schedule::Step;

/// Load from jobs. Each pause is the mean time between two requests, in microseconds; 0: the job does not run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobPlan {
    /// Pause of the reader of history.
    pub history_pause_us: u64,
    /// Pause of the archiver.
    pub archive_pause_us: u64,
    /// Pause of the replay.
    pub replay_pause_us: u64,
    /// Time at which the replay ends its hold, in microseconds.
    pub replay_until_us: u64,
}

/// Draws a reader of history and an archiver, each in one of three runs, and a replay in one of ten.
pub(super) fn draw_jobs(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Jobs, u64::MAX);
    let has_version_2 = plan.begins_with_version_2();
    let jobs = &mut plan.jobs;
    if profile.has(Part::History, rng.u32(..3) == 0) {
        jobs.history_pause_us = log_uniform(rng, 20_000, 300_000);
    }
    if profile.has(Part::Archive, rng.u32(..3) == 0) {
        jobs.archive_pause_us = log_uniform(rng, 40_000, 1_000_000);
    }
    // A replay needs cluster version 2 before the first write.
    if profile.has(Part::Replay, rng.u32(..10) == 0 && has_version_2) {
        jobs.replay_pause_us = log_uniform(rng, 5_000, 100_000);
        jobs.replay_until_us = plan.length_us / 100 * rng.u64(30..70);
        // A lease that only a change has named never expires, if the replay ends early.
        plan.tenants.must_end = false;
    }
}

/// Removes the first requests of clients from a run with a replay, which needs a store that was never written.
pub(super) fn make_way_for_replay(plan: &Plan, steps: &mut Vec<Step>) {
    steps.retain(|step| !step.action.is_asked() || step.at_us >= plan.jobs.replay_until_us / 2);
}
