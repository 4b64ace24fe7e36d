//! Writers: many concurrent tasks in one thread, over one native client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use raftkv_client::{Applied, Client, Error};
use raftkv_protocol::{Record, Revision};
use tokio::sync::watch;

use super::{End, Ledger, Story};
use crate::harness::Deadline;
use crate::pace::{Burst, Pace};

/// Load from the writers.
#[derive(Clone, Copy, Debug)]
pub struct LoadPlan {
    /// Number of concurrent writers.
    pub writers: u32,
    /// Number of keys that each writer uses at a time.
    pub keys_each: usize,
    /// Maximum size of a value, in bytes.
    pub value_bytes: usize,
    /// Number of the load. Loads with different numbers never share a key.
    pub round: u64,
}

/// Time to live of keys that expire during a test.
const SHORT_TTL: Duration = Duration::from_millis(700);
const LONG_TTL: Duration = Duration::from_secs(24 * 3600);
const REFUSED_WAIT: Duration = Duration::from_millis(5);

/// Running writers.
#[derive(Debug)]
pub struct Load {
    stop: watch::Sender<bool>,
    pace: Arc<Pace>,
    thread: JoinHandle<Ledger>,
}

impl Load {
    /// Starts the writers on the nodes with these native ports.
    ///
    /// # Panics
    /// Panics if the system refuses the necessary resources.
    #[must_use]
    pub fn start(plan: LoadPlan, native_ports: &[u16], timeout: Duration) -> Load {
        let endpoints: Vec<String> = native_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let client = Client::builder().endpoints(endpoints).timeout(timeout).build();
        let client = client.expect("addresses of this form are valid");
        Load::start_with(plan, client, Duration::ZERO)
    }

    /// Starts the writers with this client. Each pauses after each answer.
    ///
    /// # Panics
    /// Panics if the system refuses the necessary resources.
    #[must_use]
    pub fn start_with(plan: LoadPlan, client: Client, pause: Duration) -> Load {
        let (stop, stopped) = watch::channel(false);
        let pace = Arc::new(Pace::new(plan.writers));
        let shared = Arc::clone(&pace);
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime for clients");
            runtime.block_on(run_all(plan, (client, pause), shared, stopped))
        };
        let thread = std::thread::Builder::new().name("writers".into()).spawn(run);
        Load {
            stop,
            pace,
            thread: thread.expect("a thread for clients"),
        }
    }

    /// Returns the number of answered requests.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.pace.answered()
    }

    /// Waits until `more` further requests were answered.
    ///
    /// # Panics
    /// Panics if they are not answered before the deadline.
    #[track_caller]
    pub fn wait_for_answers(&self, more: u64, deadline: Deadline) {
        self.pace.wait_for_answers(more, deadline);
    }

    /// Keeps the writers at full speed, which they otherwise have only in and just after a wait for answers.
    pub fn burst(&self) -> Burst<'_> {
        self.pace.burst()
    }

    /// Stops the writers immediately, and adds their records to the ledger.
    ///
    /// # Panics
    /// Panics if a writer did, because it received an impossible answer.
    pub fn finish_into(self, ledger: &mut Ledger) {
        let _ = self.stop.send(true);
        // This wakes those that rest.
        let _burst = self.pace.burst();
        let found = self
            .thread
            .join()
            .expect("writers that received only possible answers");
        ledger.stories.extend(found.stories);
    }
}

async fn run_all(
    plan: LoadPlan,
    (client, pause): (Client, Duration),
    pace: Arc<Pace>,
    stopped: watch::Receiver<bool>,
) -> Ledger {
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..plan.writers {
        let writer = Writer {
            number,
            plan,
            client: client.clone(),
            pause,
            pace: Arc::clone(&pace),
            rng: fastrand::Rng::with_seed((plan.round << 32) ^ u64::from(number)),
            slots: vec![0; plan.keys_each],
            stories: BTreeMap::new(),
        };
        writers.spawn(writer.run(stopped.clone()));
    }
    let mut ledger = Ledger::default();
    while let Some(stories) = writers.join_next().await {
        ledger.stories.extend(stories.expect("a writer"));
    }
    ledger
}

/// Next request of a writer.
enum Ask {
    Put(Bytes, Condition),
    Delete(Condition),
    /// Put of a key that expires.
    Lend(Bytes),
}

#[derive(Clone, Copy)]
enum Condition {
    Always,
    /// Condition that matches the current record, so the write succeeds.
    AsItIs,
    /// Condition that does not match, so the write fails.
    Other,
}

/// Result of a request.
enum Observed {
    Put(Revision),
    Deleted { existed: bool, revision: Revision },
    ConditionFailed(Option<Revision>),
}

struct Writer {
    number: u32,
    plan: LoadPlan,
    client: Client,
    pause: Duration,
    pace: Arc<Pace>,
    rng: fastrand::Rng,
    /// Number of keys already used in each slot.
    slots: Vec<u32>,
    stories: BTreeMap<Bytes, Story>,
}

impl Writer {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) -> BTreeMap<Bytes, Story> {
        while !*stopped.borrow() {
            let slot = self.rng.usize(0..self.slots.len());
            let key = format!("{}.{}.{slot}.{}", self.plan.round, self.number, self.slots[slot]);
            let key = Bytes::from(key);
            let before = self.stories.entry(key.clone()).or_default().record();
            let ask = self.draw();
            let observed = {
                let asked = ask_for(&self.client, key.clone(), &ask, before.as_ref());
                tokio::select! {
                    observed = asked => observed,
                    // A request that was sent may still be executed.
                    _ = stopped.changed() => Err(Applied::Unknown),
                }
            };
            let is_refused = matches!(observed, Err(Applied::No));
            let story = self.stories.entry(key).or_default();
            record(story, before.as_ref(), ask, observed);
            if !story.is_open() {
                self.slots[slot] += 1;
            }
            if is_refused {
                tokio::time::sleep(REFUSED_WAIT).await;
            } else {
                self.pace.count();
            }
            if !self.pause.is_zero() {
                tokio::time::sleep(self.pause).await;
            }
            self.pace.rest().await;
        }
        self.stories
    }

    fn draw(&mut self) -> Ask {
        let value = |rng: &mut fastrand::Rng, max: usize| {
            let mut value = format!("{:016x}", rng.u64(..)).into_bytes();
            value.resize(rng.usize(16..max.max(17)), b'.');
            Bytes::from(value)
        };
        let condition = match self.rng.u32(0..10) {
            0..=6 => Condition::Always,
            7..=8 => Condition::AsItIs,
            _ => Condition::Other,
        };
        match self.rng.u32(0..100) {
            0..=77 => Ask::Put(value(&mut self.rng, self.plan.value_bytes), condition),
            78..=96 => Ask::Delete(condition),
            _ => Ask::Lend(value(&mut self.rng, self.plan.value_bytes)),
        }
    }
}

async fn ask_for(
    client: &Client,
    key: Bytes,
    ask: &Ask,
    before: Option<&Record>,
) -> Result<Observed, Applied> {
    // No key has the revision of an empty store.
    let never = Revision(1);
    let ended = match ask {
        Ask::Put(value, condition) => {
            let set = client.set(key, value.clone());
            let set = match (condition, before) {
                (Condition::Always, _) => set,
                (Condition::AsItIs, None) => set.if_absent(),
                (Condition::AsItIs, Some(record)) => set.if_revision(record.mod_revision).ttl(LONG_TTL),
                (Condition::Other, None) => set.if_revision(never),
                (Condition::Other, Some(_)) => set.if_absent(),
            };
            set.await.map(Observed::Put)
        }
        Ask::Lend(value) => client
            .set(key, value.clone())
            .ttl(SHORT_TTL)
            .await
            .map(Observed::Put),
        Ask::Delete(condition) => {
            let delete = client.delete(key);
            let delete = match (condition, before) {
                (Condition::Always, _) | (Condition::AsItIs, None) => delete,
                (Condition::AsItIs, Some(record)) => delete.if_revision(record.mod_revision),
                (Condition::Other, _) => delete.if_revision(never),
            };
            delete.await.map(|deleted| Observed::Deleted {
                existed: deleted.existed,
                revision: deleted.revision,
            })
        }
    };
    match ended {
        Ok(observed) => Ok(observed),
        Err(Error::ConditionFailed { current }) => Ok(Observed::ConditionFailed(current)),
        Err(error) => Err(error.applied()),
    }
}

/// Records the result of a request. The writer knows which answers are possible.
fn record(story: &mut Story, before: Option<&Record>, ask: Ask, observed: Result<Observed, Applied>) {
    let can_happen = match &ask {
        Ask::Put(_, condition) | Ask::Delete(condition) => !matches!(condition, Condition::Other),
        Ask::Lend(_) => true,
    };
    match (observed, ask) {
        (Err(Applied::No), _) => {}
        (Err(Applied::Unknown), _) if !can_happen => {}
        (Err(Applied::Unknown), Ask::Put(value, _)) => story.end = End::Unknown(Some(value)),
        (Err(Applied::Unknown), Ask::Delete(_)) => story.end = End::Unknown(None),
        (Err(Applied::Unknown), Ask::Lend(value)) => story.end = End::MayExpire(value),
        (Ok(Observed::Put(revision)), Ask::Put(value, _)) if can_happen => story.put(revision, value),
        (Ok(Observed::Put(revision)), Ask::Lend(value)) => {
            story.put(revision, value);
            story.end = End::Expires;
        }
        (Ok(Observed::Deleted { existed, revision }), Ask::Delete(_)) if can_happen => {
            assert_eq!(
                existed,
                before.is_some(),
                "unexpected answer: delete at {revision} of {before:?}"
            );
            if existed {
                story.deleted(revision);
            }
        }
        (Ok(Observed::ConditionFailed(current)), Ask::Put(..) | Ask::Delete(_)) if !can_happen => {
            let expected = before.map(|record| record.mod_revision);
            assert_eq!(current, expected, "revision in the answer to a failed condition");
        }
        (Ok(observed), _) => {
            let observed = match observed {
                Observed::Put(revision) => format!("a put at {revision}"),
                Observed::Deleted { revision, .. } => format!("a delete at {revision}"),
                Observed::ConditionFailed(current) => format!("a failed condition, now {current:?}"),
            };
            panic!("the answer was {observed}, the key was {before:?}");
        }
    }
}
