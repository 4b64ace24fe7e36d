//! Runs the code of a worker thread on a stack of its own, and suspends it at each file operation. There is still
//! only one thread, so the order of the steps depends on the seed alone.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;

use generator::{Generator, Gn};
use raftkv_log::disk::simulated::steps::{Step, suspend_with};

/// Size of a stack, in words. Only the pages in use take memory.
const STACK_WORDS: usize = 1 << 17;

/// Yields the place where it is suspended, and `None` at its end.
type Stack = Generator<'static, (), Option<Step>>;

thread_local! {
    /// Stacks of ended coroutines. Reuse saves several system calls for each job.
    static STACKS: RefCell<Vec<Stack>> = const { RefCell::new(Vec::new()) };
    /// Whether the running coroutine must end at once.
    static IS_KILLED: Cell<bool> = const { Cell::new(false) };
}

/// State of a coroutine after a step.
pub(super) enum Progress<T> {
    Suspended(Step),
    Ended(T),
}

/// Work with the result `T`. If it is dropped before its end, it performs no further file operation.
pub(super) struct Coroutine<T> {
    /// `None` after the end.
    stack: Option<Stack>,
    result: mpsc::Receiver<std::thread::Result<T>>,
}

impl<T: Send + 'static> Coroutine<T> {
    pub(super) fn new(work: impl FnOnce() -> T + Send + 'static) -> Coroutine<T> {
        let (sender, result) = mpsc::sync_channel(1);
        let run = move || {
            if !IS_KILLED.get() {
                let sent = sender.send(catch_unwind(AssertUnwindSafe(work)));
                assert!(sent.is_ok(), "the receiver outlives the work");
            }
            None
        };
        let stack = match STACKS.with_borrow_mut(Vec::pop) {
            Some(mut stack) => {
                stack.init_code(run);
                stack
            }
            None => Gn::new_opt(STACK_WORDS, run),
        };
        Coroutine {
            stack: Some(stack),
            result,
        }
    }

    /// Runs the work up to its next file operation. A panic of the work continues in the caller.
    pub(super) fn resume(&mut self) -> Progress<T> {
        suspend_with(Some(suspend));
        let step = self.advance();
        suspend_with(None);
        if let Some(step) = step {
            return Progress::Suspended(step);
        }
        let result = self.result.try_recv().expect("the work has just ended");
        Progress::Ended(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<T> Coroutine<T> {
    fn advance(&mut self) -> Option<Step> {
        let step = self.stack.as_mut()?.resume().flatten();
        if step.is_none() {
            STACKS.with_borrow_mut(|stacks| stacks.extend(self.stack.take()));
        }
        step
    }
}

impl<T> Drop for Coroutine<T> {
    fn drop(&mut self) {
        IS_KILLED.set(true);
        self.advance();
        IS_KILLED.set(false);
    }
}

fn suspend(step: Step) {
    // A destructor can delete a file while a panic unwinds the stack.
    if std::thread::panicking() {
        return;
    }
    #[expect(
        deprecated,
        reason = "its successor needs a scope, which the code of the server does not pass on"
    )]
    generator::yield_with(Some(step));
    if IS_KILLED.get() {
        resume_unwind(Box::new(()));
    }
}

#[cfg(test)]
mod tests {
    use raftkv_log::disk::{Disk, SimulatedDisk};
    use raftkv_protocol::Revision;
    use raftkv_store::history::History;
    use raftkv_store::{MemtableNumber, StoreNumber};

    use super::*;

    fn creating(disk: &SimulatedDisk, names: [&'static str; 2]) -> Coroutine<usize> {
        let disk = disk.clone();
        Coroutine::new(move || names.iter().flat_map(|name| disk.create(name)).count())
    }

    #[test]
    fn operations_interleave_and_none_follows_a_drop() {
        let disk = SimulatedDisk::new(1);
        let (mut ended, mut killed) = (creating(&disk, ["a", "b"]), creating(&disk, ["x", "y"]));
        for files in [&[][..], &["a", "x"]] {
            assert!(matches!(ended.resume(), Progress::Suspended(Step::Name)));
            assert!(matches!(killed.resume(), Progress::Suspended(Step::Name)));
            assert_eq!(disk.list().unwrap(), files);
        }
        drop((killed, creating(&disk, ["never", "begun"])));
        assert!(matches!(ended.resume(), Progress::Ended(2)));
        assert_eq!(disk.list().unwrap(), ["a", "b", "x"]);
    }

    #[test]
    fn the_history_thread_waits_for_the_trim_of_another_worker() {
        let history = History::open(SimulatedDisk::new(1), StoreNumber::FIRST, None, Revision(1)).unwrap();
        for (memtable, last) in [(1, 5), (2, 9)] {
            history.leap(MemtableNumber(memtable), Revision(last)).unwrap();
            history.note_ingested(MemtableNumber(memtable));
        }
        let trimmed = history.clone();
        let mut trim = Coroutine::new(move || trimmed.trim(Revision(9)).unwrap());
        let mut write = Coroutine::new(move || history.write_pending());
        assert!(matches!(trim.resume(), Progress::Suspended(Step::Name)));
        assert!(matches!(write.resume(), Progress::Suspended(Step::Blocked)));
        while let Progress::Suspended(_) = trim.resume() {}
        assert!(matches!(write.resume(), Progress::Ended(Ok(()))));
    }

    #[test]
    #[should_panic(expected = "of the work")]
    fn a_panic_reaches_the_caller() {
        Coroutine::<()>::new(|| panic!("of the work")).resume();
    }
}
