//! The server program: its allocator, and the call of the library.

use std::process::ExitCode;

/// Threads free memory that others have allocated, a memtable at a time. This allocator returns it to the
/// system without using more CPU time than others (`bench/README.md`). Its settings need a background
/// thread, which it lacks on macOS.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const _: () = assert!(
    cfg!(debug_assertions) || !raftkv_raft::simulation::HAS_HOOKS,
    "a release build of the server must not contain planted bugs"
);

fn main() -> ExitCode {
    raftkv_server::run_program()
}
