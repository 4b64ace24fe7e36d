//! Writes that fail although the volume has much free space.

use raftkv_harness::{Cluster, Deadline, Exit, Links, eventually, incompressible, wait_for};

use super::{LARGE_MIB, PATIENCE_SECONDS, SmallDisk, mount};

/// A node whose volume has no free inode.
fn without_inodes(flags: &[&str]) -> Option<(Cluster, SmallDisk)> {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, flags);
    let disk = mount(&cluster.data_directory(0))?;
    disk.resize(LARGE_MIB);
    cluster.start_all();
    cluster.wait_until_ready();
    eventually("a put", || cluster.set(0, "k", "v").status == 200);
    disk.leave_files(0);
    Some((cluster, disk))
}

#[track_caller]
fn assert_names_the_limits(text: &str) {
    let parts = ["MiB are free", "inodes", "quotas", "thin pool"];
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    assert!(!text.contains("disk is full"), "{text}");
}

#[test]
fn a_flush_without_inodes_says_that_space_is_free() {
    let Some((cluster, disk)) = without_inodes(&[]) else {
        return;
    };
    let node = cluster.node(0);
    // A backup begins with a flush.
    assert!(!cluster.kvctl().output(&["backup", "-"], b"").status.success());
    eventually("the node is not ready", || node.ready().is_err());
    assert_names_the_limits(&node.ready().unwrap_err());
    eventually("the log line", || node.output().contains("flush waits"));
    assert_names_the_limits(&node.output());
    assert!(!node.output().contains("nearly full"), "{}", node.output_tail());
    disk.leave_files(1000);
    node.wait_until_ready(Deadline::seconds(PATIENCE_SECONDS));
}

#[test]
fn a_log_without_inodes_says_that_space_is_free() {
    let Some((cluster, disk)) = without_inodes(&["--log-segment-mib", "1"]) else {
        return;
    };
    let (node, value) = (cluster.node(0), incompressible(1 << 20));
    let line = wait_for("the log line", Deadline::seconds(PATIENCE_SECONDS), || {
        let answer = node.http().set("k", &value).map(|answer| answer.status);
        let output = node.output();
        let line = output.lines().find(|line| line.contains("log waits"));
        line.map(str::to_owned).ok_or(format!("{answer:?}"))
    });
    assert_names_the_limits(&line);
    eventually("the status names inodes", || {
        let status = node.http().get_path("/status");
        status.is_ok_and(|status| status.body.to_string().contains("inodes"))
    });
    disk.leave_files(1000);
    eventually("a put", || cluster.set(0, "k", "v").status == 200);
}

#[test]
fn a_start_without_inodes_names_them() {
    let Some((mut cluster, disk)) = without_inodes(&[]) else {
        return;
    };
    cluster.kill9_all();
    // The start could use a spare segment, or the inode of an unfinished one.
    for entry in std::fs::read_dir(&disk.path).expect("the volume").flatten() {
        if entry.file_name().to_string_lossy().contains("spare") {
            std::fs::remove_file(entry.path()).expect("nothing uses it");
        }
    }
    disk.leave_files(0);
    let node = cluster.node_mut(0);
    node.start();
    assert_eq!(node.wait_for_exit(), Exit::Code(1));
    assert!(node.output().contains("inodes"), "{}", node.output_tail());
}
