//! Log lines about slow calls, with their clients and the phases of their time.

use std::time::Duration;

use raftkv_protocol::{Answer, Failure};
use raftkv_raft::{RoleName, Time};
use raftkv_replica::Replica;
use raftkv_store::Store;

use crate::config::SlowLogFlags;
use crate::load::{Progress, Route, Timeline, Traced, answer_load};
use crate::logging::{BoundedLines, excerpt};

static LINES: BoundedLines = BoundedLines::new("slow calls");

#[derive(Debug)]
pub(crate) struct SlowLog {
    slow_call: Duration,
    slow_apply: Duration,
    timeline: Timeline,
}

impl SlowLog {
    pub(crate) fn new(flags: SlowLogFlags) -> SlowLog {
        SlowLog {
            slow_call: Duration::from_millis(flags.slow_call),
            slow_apply: Duration::from_millis(flags.slow_apply.min(flags.slow_call)),
            timeline: Timeline::default(),
        }
    }

    /// Notes the start and end of a batch, before its answers.
    pub(super) fn note_batch(&mut self, times: (Time, Time), node: &Replica) {
        let progress = node.raft().map(|raft| Progress {
            last: raft.last().index.get(),
            persisted: raft.persisted_index().get(),
            committed: raft.commit().get(),
            applied: node
                .store()
                .and_then(Store::applied)
                .map_or(0, |index| index.get()),
            fresh_as_of: node.fresh_as_of(),
            is_leader: raft.role() == RoleName::Leader,
        });
        self.timeline.note(times, progress.unwrap_or_default());
    }

    /// Logs a call that was in progress between these times, if it was slow.
    pub(super) fn answered(
        &self,
        call: &Traced,
        (since, now): (Time, Time),
        outcome: &Result<Answer, Failure>,
    ) {
        let took = now.since(since);
        if took <= self.slow_apply || call.route() == Route::Other {
            return;
        }
        let phases = || self.timeline.phases(call.route(), since, outcome.is_ok());
        let is_slow = took > self.slow_call || phases().apply > self.slow_apply;
        if !is_slow || !LINES.admits(call.client.key()) {
            return;
        }
        let (phases, answer, described) = (phases(), answer_load(outcome), call.describe());
        let ms = |time: Duration| time.as_millis() as u64;
        tracing::warn!(
            user = call.client.user.as_deref().map(excerpt),
            address = call.client.address.map(tracing::field::display),
            call = described.name,
            key = described.key.map(excerpt),
            bytes_in = call.request_bytes(),
            bytes_out = answer.bytes_out,
            keys = answer.keys,
            took_ms = ms(took),
            queue_ms = ms(phases.queue),
            disk_ms = ms(phases.disk),
            quorum_ms = ms(phases.quorum),
            apply_ms = ms(phases.apply),
            // The message of a failure can quote a value.
            error = outcome
                .as_ref()
                .err()
                .map(|failure| tracing::field::display(failure.code)),
            "slow call"
        );
    }
}
