//! Threads that share one queue of jobs. A pool begins with one thread and starts another whenever all are busy,
//! up to its limit, so a quiet node has few of them.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};
use std::thread::{JoinHandle, Scope};

use raftkv_store::StoreError;

use super::panic_guard::PanicGuard;
use super::store_workers::worker;
use crate::error::ServerError;
use crate::queues::EventQueue;
use crate::sync::{Condvar, Mutex, MutexGuard};

struct Waiting<J> {
    jobs: VecDeque<J>,
    threads: usize,
    /// Number of threads without a job.
    idle: usize,
    is_closed: bool,
}

/// The jobs of a pool, in the order of their arrival.
pub(super) struct Queue<J> {
    waiting: Mutex<Waiting<J>>,
    changed: Condvar,
}

impl<J> Queue<J> {
    fn new() -> Queue<J> {
        Queue {
            waiting: Mutex::new(Waiting {
                jobs: VecDeque::new(),
                threads: 1,
                idle: 1,
                is_closed: false,
            }),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting<J>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, job: J) {
        self.lock().jobs.push_back(job);
        self.changed.notify_one();
    }

    /// Waits for a job. The flag tells the caller to start one more thread. Returns `None` when the pool is closed
    /// and has no jobs left.
    fn take(&self, max_threads: usize) -> Option<(J, bool)> {
        let is_empty = |waiting: &mut Waiting<J>| waiting.jobs.is_empty() && !waiting.is_closed;
        let waiting = self.changed.wait_while(self.lock(), is_empty);
        let mut waiting = waiting.unwrap_or_else(PoisonError::into_inner);
        let job = waiting.jobs.pop_front()?;
        let grows = waiting.idle == 1 && waiting.threads < max_threads;
        match grows {
            // The new thread is idle in the place of this one.
            true => waiting.threads += 1,
            false => waiting.idle -= 1,
        }
        Some((job, grows))
    }
}

/// A pool of threads. They finish the queued jobs and end when this is dropped.
pub(super) struct Pool<J>(Arc<Queue<J>>);

impl<J: Send + 'static> Pool<J> {
    /// Starts a pool, and returns a thread that ends after all others. `work` may add jobs to the queue. If it
    /// returns an error, the node repairs the store or stops.
    pub(super) fn start(
        name: &'static str,
        max_threads: usize,
        event_queue: &EventQueue,
        work: impl Fn(J, &Queue<J>, &EventQueue) -> Result<(), StoreError> + Send + Sync + 'static,
    ) -> Result<(Pool<J>, JoinHandle<()>), ServerError> {
        let queue = Arc::new(Queue::new());
        let pool = Pool(Arc::clone(&queue));
        let thread = worker(name, event_queue, move |event_queue| {
            let threads = Threads {
                name,
                max_threads,
                queue: &queue,
                event_queue,
                work: &work,
            };
            std::thread::scope(|scope| threads.run(scope));
            Ok(())
        })?;
        Ok((pool, thread))
    }

    pub(super) fn push(&self, job: J) {
        self.0.push(job);
    }
}

impl<J> Drop for Pool<J> {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

type Work<'a, J> = &'a (dyn Fn(J, &Queue<J>, &EventQueue) -> Result<(), StoreError> + Sync);

struct Threads<'a, J> {
    name: &'static str,
    max_threads: usize,
    queue: &'a Queue<J>,
    event_queue: &'a EventQueue,
    work: Work<'a, J>,
}

impl<J: Send> Threads<'_, J> {
    fn run<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let _guard = PanicGuard::new(self.name, self.event_queue.clone());
        while let Some((job, grows)) = self.queue.take(self.max_threads) {
            if grows {
                self.grow(scope);
            }
            if let Err(error) = (self.work)(job, self.queue, self.event_queue) {
                return self.event_queue.store_failed(error);
            }
            self.queue.lock().idle += 1;
        }
    }

    fn grow<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let thread = std::thread::Builder::new().name(self.name.into());
        // The pool also works with fewer threads. The missing one stays counted, which limits the attempts.
        if let Err(error) = thread.spawn_scoped(scope, || self.run(scope)) {
            tracing::warn!(%error, pool = self.name, "cannot start another thread; raise the limit of processes");
            self.queue.lock().idle -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;
    use crate::queues::LoopEvent;

    #[test]
    fn jobs_run_at_the_same_time_on_no_more_threads_than_the_limit() {
        let (done, threads) = channel();
        // A job ends only while two others run.
        let together = Barrier::new(3);
        let work = move |(), _: &Queue<()>, _: &EventQueue| {
            together.wait();
            done.send(std::thread::current().id()).expect("the test listens");
            Ok(())
        };
        let (pool, thread) = Pool::start("test", 3, &EventQueue::default(), work).expect("a thread");
        (0..30).for_each(|_| pool.push(()));
        drop(pool);
        thread.join().expect("no panic");
        let threads: Vec<_> = threads.iter().collect();
        assert_eq!(threads.len(), 30);
        assert_eq!(threads.iter().collect::<HashSet<_>>().len(), 3);
    }

    #[test]
    fn a_panic_of_any_thread_reaches_the_loop() {
        let event_queue = EventQueue::default();
        let (together, first) = (Barrier::new(2), Mutex::new(None));
        let work = move |(), _: &Queue<()>, _: &EventQueue| {
            let own = std::thread::current().id();
            let is_first = *first.lock().expect("no panic yet").get_or_insert(own) == own;
            together.wait();
            assert!(is_first, "on purpose");
            Ok(())
        };
        let (pool, thread) = Pool::start("test", 2, &event_queue, work).expect("a thread");
        (0..2).for_each(|_| pool.push(()));
        drop(pool);
        thread.join().expect_err("the panic");
        let mut loop_events = Vec::new();
        event_queue.take_into(&mut loop_events);
        assert!(matches!(
            loop_events[..],
            [LoopEvent::Panicked { part: "test" }, ..]
        ));
    }

    #[test]
    fn in_any_order_each_job_is_taken_once_and_all_threads_end() {
        /// Like [`Threads::run`]. It ends after the threads that it has started.
        fn run(queue: &Arc<Queue<u8>>, done: &shuttle::sync::mpsc::Sender<u8>) {
            let mut started = Vec::new();
            while let Some((job, grows)) = queue.take(3) {
                let other = (queue.clone(), done.clone());
                started.extend(grows.then(|| shuttle::thread::spawn(move || run(&other.0, &other.1))));
                done.send(job).expect("the test listens");
                queue.lock().idle += 1;
            }
            started
                .into_iter()
                .for_each(|thread| thread.join().expect("no panic"));
        }
        crate::sync::check(|| {
            let (queue, (done, jobs)) = (Arc::new(Queue::new()), shuttle::sync::mpsc::channel());
            let pool = Pool(queue.clone());
            let first = shuttle::thread::spawn(move || run(&queue, &done));
            (0..4).for_each(|job| pool.push(job));
            let taken: HashSet<_> = jobs.iter().take(4).collect();
            assert_eq!(taken, [0, 1, 2, 3].into());
            assert!(pool.0.lock().threads <= 3);
            drop(pool);
            first.join().expect("no panic");
            assert!(jobs.try_recv().is_err());
        });
    }
}
