//! Tests of the whole product, with real processes. They are one program, which is linked once.

/// Makes the tests `plain::NAME` and `secured::NAME` of each function that takes a `Setup`.
macro_rules! in_both_setups {
    ($($scenario:ident),* $(,)?) => {
        mod plain {
            $(#[test]
            fn $scenario() {
                super::$scenario(super::Setup::Plain);
            })*
        }

        mod secured {
            $(#[test]
            fn $scenario() {
                super::$scenario(super::Setup::Secured);
            })*
        }
    };
}

mod access;
mod backup;
mod client;
mod cluster;
mod documents;
mod etcd;
mod etcd_flags;
mod faults;
mod history;
mod http;
mod kvbench;
mod kvctl;
mod load;
mod locks;
mod members;
mod metrics;
mod process;
mod program;
mod protocols;
mod storage;
mod streamed;
mod upgrade;
mod watch;

use raftkv_harness::{Cluster, Links};

/// These tests wait most of the time, so three of them fill a processor. More only delay each other.
const TESTS_PER_PROCESSOR: usize = 3;

/// Sets the default of `--test-threads`. The test runner has no setting for that, so this runs before its `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static SET_TEST_THREADS: extern "C" fn() = {
    extern "C" fn set() {
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            let threads = (TESTS_PER_PROCESSOR * processors).min(64);
            // SAFETY: the program has no second thread yet.
            unsafe { std::env::set_var("RUST_TEST_THREADS", threads.to_string()) };
        }
    }
    set
};

/// Starts a cluster, and waits until all nodes are ready.
fn start_nodes(count: usize) -> Cluster {
    start_nodes_with(count, &[])
}

/// Like [`start_nodes`], with more flags.
fn start_nodes_with(count: usize, flags: &[&str]) -> Cluster {
    // Preallocating the usual 64 MiB for each log would only make the tests slow.
    let flags = [&["--log-segment-mib", "1"], flags].concat();
    let mut cluster = Cluster::prepare_with(count, Links::Direct, &flags);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}
