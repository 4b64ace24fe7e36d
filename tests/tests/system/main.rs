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
mod upgrade;
mod watch;

use raftkv_harness::{Cluster, Links};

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
