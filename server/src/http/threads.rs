//! The threads that serve all clients, also those of the native protocol.
//!
//! With few cores a single thread is cheapest: no task moves, and no thread wakes another. Otherwise a pool
//! shares the tasks by work stealing. Each connection is a task, which does TLS and the framing of HTTP/2. Its
//! requests decode, check and encode in that task or in their own (`executor.rs`). So a single connection can use several
//! threads, and its requests have no order among each other. The messages of one stream keep theirs.
//!
//! State that requests share needs a lock, or a shard for each thread (`metrics/sharded.rs`).

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, Runtime};

/// Name of the thread that runs the runtime. With a pool it only waits for the stop.
pub(super) const NAME: &str = "http";

/// Creates the runtime for this number of threads.
pub(super) fn runtime(threads: usize) -> io::Result<Runtime> {
    let (mut builder, pool) = match threads {
        1 => (Builder::new_current_thread(), 0),
        _ => (Builder::new_multi_thread(), threads),
    };
    // The runtime starts its pool first. Later threads hash passwords and use files.
    let started = AtomicUsize::new(0);
    let name = move || match started.fetch_add(1, Ordering::Relaxed) + 1 {
        number if number <= pool => format!("{NAME} {number}"),
        _ => "blocking".to_owned(),
    };
    builder
        .worker_threads(threads)
        .thread_name_fn(name)
        .enable_all()
        .build()
}
