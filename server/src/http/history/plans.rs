//! The plans of the undos that need several calls. Each is a file without a name in the data directory.
//!
//! A plan is a copy of history, so any request for the same keys and revisions can use it: the next page, a
//! repeated one, or one whose cursor comes from another node. When all places are taken, the client with the most
//! plans loses its oldest one. That undo continues from history.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{DiffPage, ErrorCode, Failure, HistoryEpoch, UndoPlan, UndoSubject};
use raftkv_store::client::ClientKey;
use raftkv_store::shares::Shares;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::runtime::Scratch;

/// Maximum number of plans of a node.
const MAX_PLANS: u64 = 8;

/// Time after which an unused plan is deleted.
const MAX_IDLE: Duration = Duration::from_secs(600);

/// All plans of a node.
#[derive(Debug)]
pub(crate) struct UndoPlans {
    pub(crate) scratch: Scratch,
    taken: Arc<Mutex<Shares<ClientKey>>>,
    complete: Mutex<Vec<Arc<Plan>>>,
}

/// The keys and revisions of an undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subject {
    pub(super) undo: UndoSubject,
    pub(super) epoch: HistoryEpoch,
}

/// The pages of an undo, from some key to the end.
#[derive(Debug)]
pub(super) struct Plan {
    subject: Subject,
    /// The key of the cursor of each page; empty for the first page of the undo.
    starts: Vec<Bytes>,
    pages: Mutex<UndoPlan<File>>,
    created: Instant,
    used: Arc<Notify>,
    place: Place,
}

/// The right to one plan, until it is dropped.
#[derive(Debug)]
struct Place {
    owner: ClientKey,
    taken: Arc<Mutex<Shares<ClientKey>>>,
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.taken).remove(&self.owner, 1);
    }
}

impl UndoPlans {
    /// Plans are stored in `directory`, and leave `reserve_bytes` of its disk free.
    pub(crate) fn new(directory: PathBuf, reserve_bytes: u64) -> Arc<UndoPlans> {
        Arc::new(UndoPlans {
            scratch: Scratch {
                directory,
                reserve_bytes,
            },
            taken: Arc::default(),
            complete: Mutex::default(),
        })
    }

    /// Takes a free place, or that of a complete plan of a client with more places. A deleted plan counts until its
    /// file is closed.
    fn place(&self, owner: ClientKey) -> Option<Place> {
        let mut complete = lock(&self.complete);
        let mut taken = lock(&self.taken);
        if taken.total() >= MAX_PLANS {
            let loser = taken.gives_way_to(&owner, 1)?;
            let oldest = complete.iter().position(|plan| plan.place.owner == *loser)?;
            close(complete.remove(oldest));
        }
        taken.add(&owner, 1);
        let taken = Arc::clone(&self.taken);
        Some(Place { owner, taken })
    }

    /// Starts an empty plan.
    pub(super) async fn start(&self, owner: ClientKey, subject: Subject) -> Result<Plan, Failure> {
        let place = self.place(owner).ok_or_else(|| {
            let message = format!(
                "this node holds {MAX_PLANS} unfinished undos, and this client has its share of them; nothing was \
                 changed. Finish one, wait {} minutes, or use kvctl undo",
                MAX_IDLE.as_secs() / 60
            );
            Failure::new(ErrorCode::Overloaded, message)
        })?;
        let (scratch, undo) = (self.scratch.clone(), subject.undo.clone());
        let pages = blocking(move || UndoPlan::open(scratch.create()?, None, &undo)).await?;
        Ok(Plan {
            subject,
            starts: Vec::new(),
            pages: Mutex::new(pages),
            created: Instant::now(),
            used: Arc::default(),
            place,
        })
    }

    /// Adds the page that begins at the key `start`.
    pub(super) async fn extend(&self, mut plan: Plan, start: Bytes, page: DiffPage) -> Result<Plan, Failure> {
        plan.starts.push(start);
        let scratch = self.scratch.clone();
        blocking(move || {
            scratch.check_room()?;
            lock(&plan.pages).push(&page, plan.age_ms())?;
            Ok(plan)
        })
        .await
    }

    /// Keeps a complete plan until it is finished or no longer used.
    pub(super) fn keep(self: &Arc<Self>, plan: Plan) -> Arc<Plan> {
        let plan = Arc::new(plan);
        lock(&self.complete).push(Arc::clone(&plan));
        let (plans, used) = (Arc::clone(self), Arc::clone(&plan.used));
        tokio::spawn(async move {
            while timeout(MAX_IDLE, used.notified()).await.is_ok() {}
            plans.delete(|plan| Arc::ptr_eq(&plan.used, &used));
        });
        plan
    }

    /// The plan that contains the page that begins at the key `start`.
    pub(super) fn find(&self, subject: &Subject, start: &Bytes) -> Option<Arc<Plan>> {
        let plans = lock(&self.complete);
        plans
            .iter()
            .find(|plan| plan.subject == *subject && plan.starts[0] <= start)
            .cloned()
    }

    /// Deletes the plans of an undo whose last page is written.
    pub(super) fn finish(&self, subject: &Subject) {
        self.delete(|plan| plan.subject == *subject);
    }

    fn delete(&self, is_unused: impl Fn(&Plan) -> bool) {
        lock(&self.complete)
            .extract_if(.., |plan| is_unused(plan))
            .for_each(close);
    }
}

impl Plan {
    /// Reads the page that begins at a key which the plan contains.
    pub(super) async fn page(self: Arc<Self>, key: Bytes) -> Result<DiffPage, Failure> {
        self.used.notify_one();
        let number = self.starts.partition_point(|start| *start <= key) - 1;
        let page = blocking(move || lock(&self.pages).page(number, self.age_ms())).await?;
        let mut page = page.expect("each start has a page");
        // The pages of another node can end at other keys.
        page.differences.retain(|difference| difference.key >= key);
        Ok(page)
    }

    fn age_ms(&self) -> u64 {
        self.created.elapsed().as_millis().try_into().unwrap_or(u64::MAX)
    }
}

/// Drops a plan on another thread, because closing a large file can take long.
fn close(plan: Arc<Plan>) {
    tokio::task::spawn_blocking(move || drop(plan));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        let message = format!(
            "this node cannot keep the plan of the undo: {error}; this call changed nothing. Use kvctl undo, \
             which keeps the plan on its own machine"
        );
        Failure::new(ErrorCode::NoSpace, message)
    })
}
