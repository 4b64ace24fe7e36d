//! A client that puts the cluster on hold, replays the history of another store, and ends the hold.
//!
//! Steps with an unknown outcome are sent again, and old steps arrive again at any time. The other store was
//! compacted, so its history begins with gaps, and with records whose earlier versions are missing.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use raftkv_protocol::{
    Answer, CheckedCommand, Command, ErrorCode, Hold, LeaseId, Limits, Replay, ReplayedChange,
    ReplayedRecord, Request, Response, Revision,
};
use raftkv_raft::Stamp;

use super::{Micros, Task};
use crate::observer::{Floor, Observer, ProposalId, is_outcome};
use crate::plan::Plan;
use crate::random::{Stream, log_uniform, stream};

/// Number of revisions with changes in the other store.
const REVISIONS: usize = 400;
/// Number of leases in the other store. Tenants choose the same ids later.
const LEASES: u64 = 3;

/// A change in the other store. The record has its value, creation revision, version and lease.
struct Change {
    key: String,
    revision: Revision,
    record: Option<(Vec<u8>, Revision, u64, Option<LeaseId>)>,
}

impl Change {
    fn replayed(&self) -> ReplayedChange<'_> {
        ReplayedChange {
            key: self.key.as_bytes(),
            revision: self.revision,
            record: self
                .record
                .as_ref()
                .map(|(value, create_revision, version, lease)| ReplayedRecord {
                    value,
                    create_revision: *create_revision,
                    version: *version,
                    lease: *lease,
                }),
        }
    }
}

/// Draws the history of the other store. Its keys are not those of the general checker, which knows only the
/// values of clients.
fn draw_history(plan: &Plan, rng: &mut Rng) -> Vec<Change> {
    let mut keys =
        Vec::from_iter((0..rng.u8(1..8)).flat_map(|key| [format!("ttl{key}"), format!("text{key}")]));
    let (mut changes, mut lineages) = (Vec::new(), BTreeMap::new());
    let mut revision = Revision(1);
    for _ in 0..REVISIONS {
        revision.0 += if rng.u32(..100) == 0 { rng.u64(2..50) } else { 1 };
        rng.shuffle(&mut keys);
        for key in &keys[..log_uniform(rng, 1, keys.len() as u64) as usize] {
            let old: Option<(Revision, u64)> = lineages.remove(key);
            let record = (old.is_none() || rng.u32(..4) != 0).then(|| {
                let (created, version) = old.unwrap_or((revision, 0));
                lineages.insert(key.clone(), (created, version + 1));
                let value = format!("{revision}{}", ".".repeat(plan.workload.value_bytes));
                let lease = (rng.u32(..4) == 0).then(|| LeaseId(rng.u64(1..=LEASES)));
                (value.into_bytes(), created, version + 1, lease)
            });
            let key = key.clone();
            changes.push(Change {
                key,
                revision,
                record,
            });
        }
    }
    // A compaction keeps the changes of its revision, and the records that exist there.
    let compacted = Revision(log_uniform(rng, 1, 100));
    let old = changes.iter().filter(|change| change.revision <= compacted);
    let last: BTreeMap<String, Revision> = old.map(|change| (change.key.clone(), change.revision)).collect();
    changes.retain(|change| {
        change.revision >= compacted || (change.record.is_some() && last[&change.key] == change.revision)
    });
    changes
}

fn checked(step: Replay<'_>) -> CheckedCommand {
    CheckedCommand::new(&Command::Replay(step), &Limits::default()).expect("drawn within the limits")
}

/// The request that waits for its answer.
struct Sent {
    proposal: ProposalId,
    floor: Floor,
    /// Whether it is an old step, which does not advance the replay.
    is_old: bool,
}

pub(super) struct Replayer {
    history: Vec<Change>,
    step_bytes: usize,
    until_us: Micros,
    lease_ttl_ms: u64,
    /// Revision of the cluster in the last answer; `None`: the hold is not confirmed.
    at: Option<Revision>,
    steps: VecDeque<CheckedCommand>,
    /// Steps that were answered.
    done: Vec<CheckedCommand>,
    sent: Option<Sent>,
    /// Whether a client has written before the hold.
    is_refused: bool,
}

impl Replayer {
    pub(super) fn new(plan: &Plan) -> Replayer {
        let rng = &mut stream(plan.seed, Stream::Jobs, u64::MAX - 1);
        Replayer {
            history: draw_history(plan, rng),
            step_bytes: log_uniform(rng, 100, 10_000) as usize,
            until_us: plan.jobs.replay_until_us,
            lease_ttl_ms: log_uniform(rng, 50, 5_000),
            at: None,
            steps: VecDeque::new(),
            done: Vec::new(),
            sent: None,
            is_refused: false,
        }
    }

    /// Returns the changes of the other store after one revision, up to another.
    fn changes(&self, after: Revision, through: Revision) -> Vec<ReplayedChange<'_>> {
        let rest = &self.history[self.history.partition_point(|change| change.revision <= after)..];
        let changes = rest.iter().take_while(|change| change.revision <= through);
        changes.map(Change::replayed).collect()
    }

    /// Returns the steps for the next revisions of the other store.
    fn next_steps(&self, at: Revision, rng: &mut Rng) -> Vec<CheckedCommand> {
        let Some(next) = self.history.iter().find(|change| change.revision > at) else {
            return Vec::new();
        };
        let last = self.history.last().map_or(at, |change| change.revision);
        let through = Revision(next.revision.0 + rng.u64(..4)).min(last);
        let changes = self.changes(at, through);
        let note = through.to_string();
        let mut steps = Replay::steps((at, through), &changes, self.step_bytes);
        match rng.u32(..8) {
            0 => steps.push(Replay::Note(note.as_bytes())),
            1 => steps.push(Replay::ReadNote),
            _ => {}
        }
        steps.into_iter().map(checked).collect()
    }

    /// Returns the steps that end the replay. Some leases of the changes may have ended in the other store.
    fn last_steps(&self, rng: &mut Rng) -> Vec<CheckedCommand> {
        let leases = (1..=rng.u64(1..=LEASES)).map(|id| (LeaseId(id), self.lease_ttl_ms));
        let steps = [Replay::Leases(leases.collect()), Replay::Release(Hold::Replay)];
        steps.map(checked).into()
    }
}

impl Task for Replayer {
    fn request(&mut self, now: Micros, observer: &mut Observer, rng: &mut Rng) -> Option<Request> {
        if self.steps.is_empty() {
            self.steps = VecDeque::from(match self.at {
                // A hold with an unknown outcome can begin at any time, so the end does not depend on answers.
                _ if now >= self.until_us && observer.is_replaying() => self.last_steps(rng),
                _ if now >= self.until_us || self.is_refused => Vec::new(),
                None => vec![checked(Replay::Hold(Hold::Replay))],
                Some(at) => self.next_steps(at, rng),
            });
        }
        let next = self.steps.front()?;
        let old = self.done.iter().rev().nth(rng.usize(..4));
        let old = old.filter(|_| rng.u32(..8) == 0);
        let command = old.unwrap_or(next).clone();
        let proposal = ProposalId::of(command.encoded(), &Stamp::default());
        observer.proposal_sent(proposal);
        self.sent = Some(Sent {
            proposal,
            floor: observer.floor(),
            is_old: old.is_some(),
        });
        Some(Request::Write(command))
    }

    fn hears(&mut self, by: usize, response: &Response, observer: &mut Observer) {
        let Some(sent) = self.sent.take() else { return };
        match &response.outcome {
            Err(failure) if failure.code == ErrorCode::OutcomeUnknown => return,
            // A lost report of a founder leaves a new cluster at version 1.
            Err(failure) if failure.message.ends_with("cluster-version raise") => {
                return observer.proposal_too_new(sent.proposal);
            }
            Err(failure) if !is_outcome(failure) => return observer.proposal_failed(sent.proposal),
            Ok(_) | Err(_) => observer.proposal_answered(by, sent.proposal, sent.floor, response),
        }
        if sent.is_old {
            return;
        }
        self.done.extend(self.steps.pop_front());
        let reached = match &response.outcome {
            Ok(Answer::Txn(result)) => Some(result.revision),
            Ok(Answer::ConditionFailed { current }) => *current,
            Ok(_) | Err(_) => None,
        };
        if !matches!(response.outcome, Ok(Answer::Txn(_))) {
            self.steps.clear();
        }
        match (std::mem::replace(&mut self.at, reached), reached) {
            (None, None) => self.is_refused = true,
            // After the hold, clients make revisions too.
            (Some(after), Some(through)) if observer.is_replaying() => {
                observer.replay_advanced(by, (after, through), &self.changes(after, through));
            }
            _ => {}
        }
    }

    fn begin_anew(&mut self) {
        (self.at, self.sent) = (None, None);
        self.steps.clear();
    }
}
