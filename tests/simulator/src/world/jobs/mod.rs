//! Jobs: clients that work through a long task, with one request at a time, each to any node.
//!
//! ```text
//! history.rs  reads the history of keys and ranges, and diffs
//! archive.rs  follows all changes, as `kvctl archive run` does
//! replay.rs   replays another store during a hold, as `kvctl migrate` does
//! ```

mod archive;
mod history;
mod replay;

use fastrand::Rng;
use raftkv_protocol::{Request, Response};

use self::archive::Archiver;
use self::history::HistoryReader;
use self::replay::Replayer;
use super::clients::Reply;
use super::machine::Waiting;
use super::{Happening, Micros, World};
use crate::observer::Observer;
use crate::plan::Plan;
use crate::random::{Stream, chance_ppm, exponential, stream};
use crate::trace::Traced;

/// Time without an answer after which a job sends its next request.
const PATIENCE_US: Micros = 1_000_000;

/// The task of a job.
trait Task {
    /// Returns the next request; `None`: there is nothing to do now.
    fn request(&mut self, now: Micros, observer: &mut Observer, rng: &mut Rng) -> Option<Request>;

    /// Checks the answer to the latest request, and advances the task.
    fn hears(&mut self, by: usize, response: &Response, observer: &mut Observer);

    /// Forgets everything that a recovery may have lost.
    fn begin_anew(&mut self);
}

/// Identifier of one request of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JobRequest {
    job: usize,
    number: u64,
}

/// Event of jobs.
#[derive(Debug)]
pub(super) enum JobStep {
    /// The pause of a job ends.
    Wakes(usize),
    /// A request arrives at a machine.
    Arrives {
        name: JobRequest,
        to: usize,
        request: Box<Request>,
    },
    /// A job receives a reply, or stops waiting for it.
    Hears(JobRequest, Box<Reply>),
}

impl JobStep {
    /// Returns the machine whose process must run for this event.
    pub(super) fn needs_running(&self) -> Option<usize> {
        match self {
            JobStep::Arrives { to, .. } => Some(*to),
            JobStep::Wakes(_) | JobStep::Hears(..) => None,
        }
    }
}

/// A job with its connections.
pub(super) struct Job {
    task: Box<dyn Task>,
    pause_us: Micros,
    rng: Rng,
    /// Number of the only request whose reply counts.
    awaited: u64,
}

/// Returns the jobs of a plan.
pub(super) fn jobs_of(plan: &Plan) -> Vec<Job> {
    type Create = fn(&Plan) -> Box<dyn Task>;
    let all: [(Micros, Create); 3] = [
        (plan.jobs.history_pause_us, |plan| {
            Box::new(HistoryReader::new(plan))
        }),
        (plan.jobs.archive_pause_us, |_| Box::new(Archiver::default())),
        (plan.jobs.replay_pause_us, |plan| Box::new(Replayer::new(plan))),
    ];
    let running = all
        .into_iter()
        .zip(0..)
        .filter(|((pause_us, _), _)| *pause_us > 0);
    let job = |((pause_us, create), which): ((Micros, Create), u64)| Job {
        task: create(plan),
        pause_us,
        rng: stream(plan.seed, Stream::Jobs, which),
        awaited: 0,
    };
    running.map(job).collect()
}

impl World {
    /// Starts the jobs: at the beginning of a run, and after a recovery.
    pub(super) fn begin_jobs(&mut self) {
        for job in 0..self.jobs.len() {
            self.jobs[job].task.begin_anew();
            self.job_pauses(job);
        }
    }

    fn job_pauses(&mut self, job: usize) {
        let this = &mut self.jobs[job];
        this.awaited += 1;
        let at = self.now + 1 + exponential(&mut this.rng, this.pause_us);
        self.queue.push(at, Happening::Job(JobStep::Wakes(job)));
    }

    pub(super) fn job_step(&mut self, step: JobStep) {
        match step {
            JobStep::Wakes(job) => self.job_asks(job),
            JobStep::Arrives { name, to, request } => {
                if self.hand(to, Waiting::Job(name), *request, PATIENCE_US).is_none() {
                    self.tell_job(name, Reply::Unreachable);
                }
            }
            JobStep::Hears(name, reply) if self.jobs[name.job].awaited == name.number => {
                self.trace
                    .note(self.now, None, Traced::Complete, reply.words(), || {
                        format!("{name:?} {reply:?}")
                    });
                if let Reply::Answered { by, response } = *reply {
                    self.jobs[name.job].task.hears(by, &response, &mut self.observer);
                }
                self.job_pauses(name.job);
            }
            JobStep::Hears(..) => {}
        }
    }

    fn job_asks(&mut self, job: usize) {
        let this = &mut self.jobs[job];
        let Some(request) = this.task.request(self.now, &mut self.observer, &mut this.rng) else {
            return self.job_pauses(job);
        };
        let to = self.clients.turn_to[this.rng.usize(..self.clients.turn_to.len())];
        let number = this.awaited;
        let name = JobRequest { job, number };
        self.trace
            .note(self.now, None, Traced::Invoke, [number, to as u64], || {
                format!("{name:?} via node{}: {request:?}", to + 1)
            });
        let request = Box::new(request);
        self.transmit(job, JobStep::Arrives { name, to, request });
        let times_out = JobStep::Hears(name, Box::new(Reply::Lost));
        self.queue.push(self.now + PATIENCE_US, Happening::Job(times_out));
    }

    /// Sends a reply to a job.
    pub(super) fn tell_job(&mut self, name: JobRequest, reply: Reply) {
        self.transmit(name.job, JobStep::Hears(name, Box::new(reply)));
    }

    /// Delays a request or reply, or loses it.
    fn transmit(&mut self, job: usize, arrival: JobStep) {
        let (network, rng) = (&self.scenario.plan.network, &mut self.jobs[job].rng);
        let at = self.now + 50 + exponential(rng, network.delay_us + network.jitter_us);
        if self.settling.is_some() || !chance_ppm(rng, network.client_lost_ppm) {
            self.queue.push(at, Happening::Job(arrival));
        }
    }
}
