//! Threads of the log: one writes and syncs, the other reads entries. So neither waits for the other, and the
//! node thread waits for none.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;
use std::time::Instant;

use raftkv_log::disk::{RealDisk, SmallFileError};
use raftkv_log::{Log, LogConfig, LogOwner, LogReader, LogReport, LogThread};
use raftkv_node::jobs;
use raftkv_protocol::{ClusterId, NodeId};
use raftkv_raft::{Entry, Fetch, HardState, Index, Install, Write};
use raftkv_replica::Input;

use super::first_files::wait_for_space;
use super::panic_guard::PanicGuard;
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent};

/// Settings that the threads need from the start.
#[derive(Clone, Debug)]
pub(crate) struct LogSetup {
    pub(crate) disk: RealDisk,
    pub(crate) config: LogConfig,
    pub(crate) identity: NodeId,
    pub(crate) listener: Option<Arc<dyn LogListener>>,
    pub(crate) event_queue: EventQueue,
}

/// Work that has to be done when a new node becomes a member.
pub(crate) trait LogListener: std::fmt::Debug + Send + Sync {
    /// Called when the log is durable, and before the node uses it. It may block.
    fn log_created(&self, disk: &RealDisk);
}

/// Threads of the log, which exist once there is a log.
pub(crate) struct LogWorkers {
    setup: LogSetup,
    running: Option<Running>,
    /// The thread of the last verdict.
    recording: Option<JoinHandle<()>>,
}

struct Running {
    writer: LogThread,
    fetches: Sender<Fetch>,
    files: LogReader<RealDisk>,
    reader: JoinHandle<()>,
}

impl LogWorkers {
    pub(crate) fn new(setup: LogSetup) -> LogWorkers {
        LogWorkers {
            setup,
            running: None,
            recording: None,
        }
    }

    /// Starts the threads with an open log.
    pub(crate) fn start(&mut self, log: Log<RealDisk>) -> Result<(), ServerError> {
        let (fetches, wanted) = mpsc::channel();
        let files = log.reader();
        let reader = spawn_reader(log.reader(), wanted, self.setup.event_queue.clone())?;
        let event_queue = self.setup.event_queue.clone();
        let guard = PanicGuard::new("log", self.setup.event_queue.clone());
        let mut writing_since = None;
        let report = move |outcome| {
            // Captured, so that it is dropped with the thread.
            let _ = &guard;
            event_queue.send(match outcome {
                Ok(LogReport::Writing) => {
                    writing_since = Some(Instant::now());
                    return;
                }
                Ok(LogReport::Persisted(last)) => LoopEvent::Persisted {
                    last,
                    took: writing_since.take().map(|since| since.elapsed()),
                },
                Ok(LogReport::Cut(base)) => LoopEvent::Input(Input::LogCut { base }),
                Err(error) => LoopEvent::LogFailed(error),
            });
        };
        let writer = LogThread::spawn(log, report).map_err(ServerError::Threads)?;
        self.running = Some(Running {
            writer,
            fetches,
            files,
            reader,
        });
        Ok(())
    }

    /// Creates the log of a new node, on a thread of its own because it takes time to create files.
    pub(crate) fn create(&self, cluster: ClusterId, bootstrap: Entry, hard_state: HardState) {
        let setup = self.setup.clone();
        let make = move || {
            let _guard = PanicGuard::new("log creation", setup.event_queue.clone());
            let owner = LogOwner {
                cluster,
                node: setup.identity,
            };
            wait_for_space(setup.disk.path());
            let made = Log::create(setup.disk.clone(), setup.config, owner, &bootstrap, hard_state);
            if let (Ok(_), Some(listener)) = (&made, &setup.listener) {
                listener.log_created(&setup.disk);
            }
            setup.event_queue.send(match made {
                Ok(log) => LoopEvent::LogMade(log),
                Err(error) => LoopEvent::LogFailed(error),
            });
        };
        // Without a thread the node remains without a cluster, as with a very slow disk. The log line shows
        // the reason.
        if let Err(error) = std::thread::Builder::new()
            .name("log creation".into())
            .spawn(make)
        {
            tracing::error!(%error, "failed to start a thread to create the log; this node can not join a \
                 cluster");
        }
    }

    /// Durably stores a verdict about this node, on a thread of its own because that is rare. It follows the previous
    /// verdict, which can concern the same file.
    pub(crate) fn record(
        &mut self,
        store: impl FnOnce(&RealDisk) -> Result<(), SmallFileError> + Send + 'static,
    ) -> Result<(), ServerError> {
        let LogSetup {
            disk, event_queue, ..
        } = self.setup.clone();
        let previous = self.recording.take();
        let keep = move || {
            let _guard = PanicGuard::new("verdict", event_queue.clone());
            // A panic was reported by the thread's guard.
            drop(previous.map(JoinHandle::join));
            if let Err(error) = store(&disk) {
                event_queue.send(LoopEvent::QuarantineFailed(error));
            }
        };
        let thread = std::thread::Builder::new().name("verdict".into()).spawn(keep);
        self.recording = Some(thread.map_err(ServerError::Threads)?);
        Ok(())
    }

    pub(crate) fn write(&self, write: Write) {
        match &self.running {
            Some(running) => running.writer.write(write),
            None => tracing::error!("a write before the log exists; this is a defect of the server"),
        }
    }

    pub(crate) fn fetch(&self, fetch: Fetch) {
        if let Some(running) = &self.running {
            // If the reader has ended, it has reported the reason.
            let _ = running.fetches.send(fetch);
        }
    }

    /// Reader of the log's files; `None` before there is a log.
    pub(crate) fn reader(&self) -> Option<LogReader<RealDisk>> {
        self.running.as_ref().map(|running| running.files.clone())
    }

    /// Allows the log to remove entries before `keep_from`.
    pub(crate) fn cut(&self, keep_from: Index) {
        if let Some(running) = &self.running {
            running.writer.cut(keep_from);
        }
    }

    /// Replaces state and log by a snapshot; `switch` makes it the current state.
    pub(crate) fn install(
        &self,
        install: Install,
        switch: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) {
        match &self.running {
            Some(running) => running.writer.install(install, switch),
            None => tracing::error!("a snapshot before the log exists; this is a defect of the server"),
        }
    }

    /// Writes and syncs the queued writes, and ends the threads.
    pub(crate) fn stop(self) -> Result<(), ServerError> {
        drop(self.recording.map(JoinHandle::join));
        let Some(running) = self.running else {
            return Ok(());
        };
        drop(running.fetches);
        running.writer.stop()?;
        running.reader.join().map_err(|_| ServerError::NodeThread)
    }
}

fn spawn_reader(
    reader: LogReader<RealDisk>,
    wanted: Receiver<Fetch>,
    event_queue: EventQueue,
) -> Result<JoinHandle<()>, ServerError> {
    let read = move || {
        let _guard = PanicGuard::new("log reader", event_queue.clone());
        for fetch in wanted {
            event_queue
                .send(jobs::fetch(&reader, fetch).map_or_else(LoopEvent::FetchFailed, LoopEvent::Input));
        }
    };
    std::thread::Builder::new()
        .name("log reader".into())
        .spawn(read)
        .map_err(ServerError::Threads)
}

#[cfg(test)]
mod tests {
    use raftkv_raft::{EntryId, FetchPurpose, Index, Term};

    use super::*;
    use raftkv_log::membership::Membership;
    use raftkv_node::recovery::configuration_at;

    fn bootstrap() -> Entry {
        let id = EntryId {
            term: Term(1),
            index: Index::FIRST,
        };
        configuration_at(id, &Membership::of(ClusterId(1), Vec::new()))
    }

    fn log(disk: RealDisk) -> Log<RealDisk> {
        let owner = LogOwner {
            cluster: ClusterId(1),
            node: NodeId(2),
        };
        let config = LogConfig {
            segment_size_bytes: 1 << 20,
            ..LogConfig::default()
        };
        let hard_state = HardState {
            term: Term(1),
            vote: None,
            commit: Index::FIRST,
        };
        Log::create(disk, config, owner, &bootstrap(), hard_state).expect("a log")
    }

    fn fetch(from: u64) -> Fetch {
        Fetch {
            purpose: FetchPurpose::Apply,
            from: Index::new(from).expect("not 0"),
            to: Index::new(from).expect("not 0"),
            max_bytes: 1000,
        }
    }

    #[test]
    fn verdicts_are_stored_one_at_a_time_in_order_and_before_the_end() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut workers = LogWorkers::new(LogSetup {
            disk: RealDisk::open(directory.path()).expect("a disk"),
            config: LogConfig::default(),
            identity: NodeId(2),
            listener: None,
            event_queue: EventQueue::default(),
        });
        let ((order, ordered), (begin, begun)) = (mpsc::channel(), mpsc::channel());
        let of_first = order.clone();
        let first = move |_: &RealDisk| {
            let is_overtaken = begun.recv_timeout(std::time::Duration::from_millis(200)).is_ok();
            of_first
                .send(if is_overtaken { "overtaken" } else { "first" })
                .expect("the test waits");
            Ok(())
        };
        let second = move |_: &RealDisk| {
            order.send("second").expect("the test waits");
            let _ = begin.send(());
            Ok(())
        };
        workers.record(first).expect("a thread");
        workers.record(second).expect("a thread");
        workers.stop().expect("there is no log");
        assert_eq!(Vec::from_iter(ordered.try_iter()), ["first", "second"]);
    }

    #[test]
    fn entries_that_were_cut_are_an_answer_and_the_reader_goes_on() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = log(RealDisk::open(directory.path()).expect("a disk"));
        let event_queue = EventQueue::default();
        let (fetches, wanted) = mpsc::channel();
        let reader = spawn_reader(log.reader(), wanted, event_queue.clone()).expect("a thread");
        for from in [7, 1] {
            fetches.send(fetch(from)).expect("the reader lives");
        }
        drop(fetches);
        reader.join().expect("no panic");
        let mut loop_events = Vec::new();
        event_queue.take_into(&mut loop_events);
        let [
            LoopEvent::Input(Input::FetchGone(gone)),
            LoopEvent::Input(Input::Fetched { entries, .. }),
        ] = &loop_events[..]
        else {
            panic!("expected a fetch gone and one that brought its entry");
        };
        assert_eq!(*gone, fetch(7));
        assert_eq!(*entries, [bootstrap()]);
    }
}
