//! What a quiet cluster of real processes costs. The scenarios of the simulator count its messages, but they see neither
//! the timers of the runtime nor the threads.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, Deadline, PATIENCE, wait_for};

use crate::start_nodes;

/// Limits for all three nodes together. They need about 90 and 23.
const WAKE_UPS_IN_AN_IDLE_SECOND: f64 = 110.0;
const WAKE_UPS_FOR_A_PUT: f64 = 30.0;

const BLOCK_BYTES: u64 = 4096;

fn threads(cluster: &Cluster) -> impl Iterator<Item = PathBuf> {
    let of_nodes = cluster.nodes().iter().flat_map(|node| {
        let process = node.process_id().expect("a process");
        std::fs::read_dir(format!("/proc/{process}/task")).expect("Linux")
    });
    of_nodes.flatten().map(|thread| thread.path())
}

/// The number after a label in a file of a thread, or 0 if the thread has ended.
fn number_in(file: &Path, label: &str) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let number = text.split_whitespace().skip_while(|word| *word != label).nth(1);
    number.map_or(0, |number| number.parse().expect("a number"))
}

/// Returns the wake-ups and the blocks of the logs during `act`, and its seconds. A thread that another process has
/// displaced does not count as woken, so the load of the machine matters little.
fn cost(cluster: &Cluster, act: impl FnOnce()) -> (f64, u64, f64) {
    let sum = |name: Option<&str>, file: &str, label: &str| -> u64 {
        let is_chosen = |thread: &PathBuf| {
            let its = std::fs::read_to_string(thread.join("comm")).unwrap_or_default();
            name.is_none_or(|name| its.trim_end() == name)
        };
        let chosen = threads(cluster).filter(is_chosen);
        chosen.map(|thread| number_in(&thread.join(file), label)).sum()
    };
    let of = |name| sum(name, "status", "voluntary_ctxt_switches:");
    // A measurement of the free space wakes two threads, and their number depends on the disk of this machine.
    let wake_ups = || of(None).saturating_sub(2 * of(Some("free space")));
    let blocks = || sum(Some("log"), "io", "wchar:") / BLOCK_BYTES;
    let (began, before) = (Instant::now(), (wake_ups(), blocks()));
    act();
    let woken = wake_ups().saturating_sub(before.0);
    (woken as f64, blocks() - before.1, began.elapsed().as_secs_f64())
}

/// Other work only adds to the costs: the end of the start, an election, or a pause between two puts on a busy machine.
/// So each measurement is repeated until one is within its limits.
#[test]
fn an_idle_second_and_a_put_wake_few_threads_and_write_only_the_put() {
    const PUTS: u32 = 10;
    let cluster = start_nodes(3);
    wait_for("a cheap idle second", Deadline::after(PATIENCE), || {
        let (wake_ups, blocks, seconds) = cost(&cluster, || std::thread::sleep(Duration::from_secs(1)));
        let report = format!("{wake_ups} wake-ups and {blocks} blocks in {seconds:.2} s");
        println!("idle: {report}");
        let is_cheap = wake_ups <= WAKE_UPS_IN_AN_IDLE_SECOND * seconds && blocks == 0;
        is_cheap.then_some(()).ok_or(report)
    });
    wait_for("cheap puts", Deadline::after(PATIENCE), || {
        let leader = cluster.leader()?;
        let (wake_ups, blocks, seconds) = cost(&cluster, || {
            for _ in 0..PUTS {
                cluster.set(leader, "key", "value");
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        let report = format!("{wake_ups} wake-ups and {blocks} blocks for {PUTS} puts in {seconds:.2} s");
        println!("{report}");
        let allowed = WAKE_UPS_IN_AN_IDLE_SECOND * seconds + WAKE_UPS_FOR_A_PUT * f64::from(PUTS);
        // The division by the size of a block can round either way.
        let is_cheap = wake_ups <= allowed && blocks.abs_diff(u64::from(3 * PUTS)) <= 1;
        is_cheap.then_some(()).ok_or(report)
    });
}
