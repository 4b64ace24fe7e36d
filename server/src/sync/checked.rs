//! The types of [`super`] in unit tests. Within [`check`], `shuttle` can switch threads before each operation.
//! Elsewhere they only pass the operation on.

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError, atomic};

use shuttle::scheduler::RandomScheduler;

/// Number of orders for one test. The seed is fixed, so a failure repeats.
const ORDERS: usize = 2000;
const SEED: u64 = 1;

thread_local! {
    /// The threads of `shuttle` are coroutines, so they share this.
    static IS_CHECKING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a test in many orders of the threads that it starts with `shuttle::thread`. Timers never expire, so a lost
/// wakeup is reported as a deadlock.
pub(crate) fn check(test: impl Fn() + Send + Sync + 'static) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    // After a failure it stays: its end would wake tasks of the ended check, which aborts the process.
    let runtime = ManuallyDrop::new(runtime.expect("a runtime"));
    let timers = runtime.enter();
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    config.failure_persistence = shuttle::FailurePersistence::None;
    IS_CHECKING.set(true);
    shuttle::Runner::new(RandomScheduler::new_from_seed(SEED, ORDERS), config).run(test);
    IS_CHECKING.set(false);
    drop(timers);
    drop(ManuallyDrop::into_inner(runtime));
}

fn is_checking() -> bool {
    IS_CHECKING.get() && !std::thread::panicking()
}

/// Defines a wrapper that lets another thread run before each use.
macro_rules! switching {
    ($name:ident, $inner:ty, ($($argument:ident: $kind:ty)?) $(, $derived:ident)?) => {
        #[derive(Debug $(, $derived)?)]
        pub(crate) struct $name($inner);

        impl $name {
            pub(crate) fn new($($argument: $kind)?) -> $name {
                $name(<$inner>::new($($argument)?))
            }
        }

        impl Deref for $name {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                if is_checking() {
                    shuttle::thread::yield_now();
                }
                &self.0
            }
        }
    };
}

switching!(AtomicBool, atomic::AtomicBool, (value: bool), Default);
switching!(AtomicU64, atomic::AtomicU64, (value: u64), Default);
switching!(AtomicUsize, atomic::AtomicUsize, (value: usize), Default);
switching!(Notify, tokio::sync::Notify, (), Default);
switching!(Semaphore, tokio::sync::Semaphore, (permits: usize));

/// Within [`check`], threads wait at the gate, so that they never block in the real lock.
#[derive(Debug)]
pub(crate) struct Mutex<T> {
    value: std::sync::Mutex<T>,
    gate: Option<shuttle::sync::Mutex<()>>,
}

pub(crate) struct MutexGuard<'a, T> {
    value: std::sync::MutexGuard<'a, T>,
    gate: Option<shuttle::sync::MutexGuard<'a, ()>>,
    mutex: &'a Mutex<T>,
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Mutex<T> {
        Mutex {
            value: value.into(),
            gate: is_checking().then(Default::default),
        }
    }

    pub(crate) fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        let gate = self.gate.as_ref().filter(|_| is_checking());
        let gate = gate.map(|gate| gate.lock().unwrap_or_else(PoisonError::into_inner));
        self.guard(gate, self.value.lock())
    }

    fn guard<'a>(
        &'a self,
        gate: Option<shuttle::sync::MutexGuard<'a, ()>>,
        value: LockResult<std::sync::MutexGuard<'a, T>>,
    ) -> LockResult<MutexGuard<'a, T>> {
        let guard = |value| MutexGuard {
            value,
            gate,
            mutex: self,
        };
        match value {
            Ok(value) => Ok(guard(value)),
            Err(poisoned) => Err(PoisonError::new(guard(poisoned.into_inner()))),
        }
    }
}

impl<T: Default> Default for Mutex<T> {
    fn default() -> Mutex<T> {
        Mutex::new(T::default())
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

#[derive(Debug)]
pub(crate) struct Condvar {
    real: std::sync::Condvar,
    checked: Option<shuttle::sync::Condvar>,
}

impl Condvar {
    pub(crate) fn new() -> Condvar {
        Condvar {
            real: std::sync::Condvar::new(),
            checked: is_checking().then(Default::default),
        }
    }

    pub(crate) fn wait_while<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<MutexGuard<'a, T>> {
        let MutexGuard { value, gate, mutex } = guard;
        let Some((checked, gate)) = self.checked.as_ref().zip(gate) else {
            return mutex.guard(None, self.real.wait_while(value, condition));
        };
        drop(value);
        let holds = |(): &mut ()| condition(&mut mutex.value.lock().unwrap_or_else(PoisonError::into_inner));
        let gate = checked
            .wait_while(gate, holds)
            .unwrap_or_else(PoisonError::into_inner);
        mutex.guard(Some(gate), mutex.value.lock())
    }

    pub(crate) fn notify_one(&self) {
        match self.checked.as_ref().filter(|_| is_checking()) {
            Some(checked) => checked.notify_one(),
            None => self.real.notify_one(),
        }
    }

    pub(crate) fn notify_all(&self) {
        match self.checked.as_ref().filter(|_| is_checking()) {
            Some(checked) => checked.notify_all(),
            None => self.real.notify_all(),
        }
    }
}
