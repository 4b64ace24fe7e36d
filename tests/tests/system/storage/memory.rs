//! Memory of a node with the default flags.

use std::fs;

use raftkv_harness::{agent, eventually, metric};

use crate::start_nodes;

const MIB: f64 = (1 << 20) as f64;

#[test]
fn large_values_leave_most_of_the_default_budget_unused() {
    let cluster = start_nodes(1);
    let value = "v".repeat(1 << 20);
    for key in 0..80 {
        assert_eq!(cluster.set(0, &key.to_string(), &value).status, 200);
    }
    eventually("flushed memtables are freed", || {
        let mut response = agent().get(cluster.url(0, "/metrics")).call().expect("an answer");
        let metrics = response.body_mut().read_to_string().expect("text");
        let value = |name| metric(&metrics, name).unwrap_or(0.0);
        value("raftkv_history_events") >= 80.0 && value("raftkv_overlay_bytes") < 65.0 * MIB
    });
}

/// Without this thread, only further allocations return freed pages to the system.
#[test]
fn the_allocator_has_a_thread_that_returns_memory() {
    let cluster = start_nodes(1);
    let process = cluster.node(0).process_id().expect("the node runs");
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("Linux");
    let mut names = threads.map(|thread| fs::read_to_string(thread.expect("a thread").path().join("comm")));
    assert!(names.any(|name| name.is_ok_and(|name| name == "jemalloc_bg_thd\n")));
}
