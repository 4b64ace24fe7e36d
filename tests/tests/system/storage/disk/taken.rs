//! Another program takes every byte of the volumes while clients write.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use raftkv_harness::{Cluster, Deadline, Links, wait_for};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan, assert_all_keys};

use super::{PATIENCE_SECONDS, SmallDisk, mount};

/// Fills the disks again and again, until each node has found its own full. Then frees them.
fn take_all_space(cluster: &Cluster, disks: &[SmallDisk]) {
    let paths = Vec::from_iter(disks.iter().map(|disk| disk.path.join("of another program")));
    let files = Vec::from_iter(paths.iter().map(|path| File::create(path).expect("a file")));
    let waits = |node: usize| cluster.node(node).output().matches("disk is full").count();
    let before = waits(0) + waits(1) + waits(2);
    let block = vec![1; 1 << 20];
    wait_for("a write that waits", Deadline::seconds(PATIENCE_SECONDS), || {
        for mut file in &files {
            while file.write_all(&block).is_ok() {}
        }
        for node in cluster.nodes() {
            assert!(node.is_running(), "{}", node.output_tail());
        }
        let count = waits(0) + waits(1) + waits(2) - before;
        (count >= 3).then_some(()).ok_or(count)
    });
    paths
        .iter()
        .for_each(|path| std::fs::remove_file(path).expect("the file"));
}

#[test]
fn nodes_wait_while_their_volumes_are_full_and_continue_without_a_restart() {
    for reserve_mib in ["0", "16"] {
        let flags = [
            "--overlay-mib",
            "1",
            "--log-segment-mib",
            "1",
            "--disk-reserve-mib",
            reserve_mib,
        ];
        let mut cluster = Cluster::prepare_with(3, Links::Direct, &flags);
        let mount_at = |node| mount(&cluster.data_directory(node));
        let Some(disks) = (0..3).map(mount_at).collect::<Option<Vec<_>>>() else {
            return;
        };
        cluster.start_all();
        cluster.wait_until_ready();
        let plan = LoadPlan {
            writers: 16,
            keys_each: 60,
            value_bytes: 2000,
            round: 0,
        };
        let load = Load::start(plan, &cluster.native_ports(), Duration::from_secs(2));
        load.wait_for_answers(1000, Deadline::seconds(PATIENCE_SECONDS));
        let burst = load.burst();
        take_all_space(&cluster, &disks);
        drop(burst);
        load.wait_for_answers(1000, Deadline::seconds(PATIENCE_SECONDS));
        let mut ledger = Ledger::default();
        load.finish_into(&mut ledger);
        cluster.wait_until_caught_up();
        cluster
            .nodes()
            .iter()
            .for_each(|node| assert_all_keys(node, &ledger));
        cluster.kill9_all();
        cluster.start_all();
        cluster.wait_until_ready();
        cluster
            .nodes()
            .iter()
            .for_each(|node| assert_all_keys(node, &ledger));
    }
}
