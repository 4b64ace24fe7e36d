//! Additional runtimes for tests.

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// Runtime on its own thread, which ends when this value is dropped.
pub(crate) struct RuntimeThread {
    pub(crate) handle: Handle,
    /// Sender whose drop ends the runtime.
    _alive: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub(crate) fn start() -> RuntimeThread {
        let runtime = runtime();
        let handle = runtime.handle().clone();
        let (alive, ended) = oneshot::channel();
        std::thread::spawn(move || drop(runtime.block_on(ended)));
        RuntimeThread {
            handle,
            _alive: alive,
        }
    }
}

/// Returns a runtime that makes progress only while the test blocks on it.
pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
