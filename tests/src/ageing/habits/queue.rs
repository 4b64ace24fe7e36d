//! A queue of jobs with random ids. Near the end of each tenth its consumer pauses while many jobs arrive, and it works
//! them off at the beginning of the next.

use raftkv_client::{Operation, Transaction};

use crate::ageing::site::Site;

/// Number of jobs that arrive between two flushes, usually and during a pause.
const JOBS: u64 = 10;
const JOBS_IN_A_PAUSE: u64 = 250;

/// Length of a pause, in flushes.
const PAUSE: u64 = 60;

/// Maximum number of jobs that the consumer takes at once.
const PORTION: u64 = 1000;

pub(super) struct Queue {
    rng: fastrand::Rng,
    waiting: u64,
}

impl Queue {
    pub(super) fn new() -> Queue {
        Queue {
            rng: fastrand::Rng::with_seed(1),
            waiting: 0,
        }
    }

    pub(super) async fn step(&mut self, site: &Site, left_in_tenth: u64) {
        if left_in_tenth <= PAUSE {
            return self.add(site, "add 250 jobs to a backlog", JOBS_IN_A_PAUSE).await;
        }
        self.add(site, "add 10 jobs", JOBS).await;
        let (poll, finish) = match self.waiting > JOBS {
            true => ("poll a backlog", "finish a backlog"),
            false => ("poll the queue", "finish 10 jobs"),
        };
        let client = site.client();
        let list = async || {
            client
                .prefix("jobs/")
                .limit(PORTION)
                .collect_all(PORTION as usize)
                .await
        };
        let jobs = site.call(poll, list).await;
        assert_eq!(jobs.len() as u64, self.waiting.min(PORTION));
        let deletes = || jobs.iter().map(|job| Operation::delete(job.key.clone()));
        site.call(finish, async || {
            client.transact(Transaction::new().then(deletes())).await
        })
        .await;
        self.waiting -= jobs.len() as u64;
    }

    async fn add(&mut self, site: &Site, kind: &'static str, count: u64) {
        let keys = Vec::from_iter((0..count).map(|_| format!("jobs/{:016x}", self.rng.u64(..))));
        let puts = || keys.iter().map(|key| Operation::put(key.clone(), "a job"));
        site.call(kind, async || {
            site.client().transact(Transaction::new().then(puts())).await
        })
        .await;
        self.waiting += count;
    }
}
