//! An archive on a volume with few inodes.

use std::fs;
use std::path::Path;

use raftkv_client::Revision;
use raftkv_harness::{Cluster, Deadline, PATIENCE, eventually, skip};
use raftkv_tests::small_disk::SmallDisk;

use super::Archive;
use crate::start_nodes;

fn mount(archive: &Archive) -> Option<SmallDisk> {
    let mounted = SmallDisk::in_memory(Path::new(&archive.url), 200);
    mounted
        .map_err(|reason| skip(format!("no file system can be mounted here ({reason})")))
        .ok()
}

fn write(cluster: &Cluster) -> Revision {
    Revision(cluster.set(0, "k", "v").revision().expect("a revision"))
}

/// Runs an archiver until it has copied a new write, and returns its messages.
fn archive_a_write(cluster: &Cluster, archive: &Archive, flags: &[&str]) -> String {
    let archiver = archive.start(flags);
    archive.wait_for(write(cluster));
    archiver.interrupt(Deadline::after(PATIENCE)).stderr
}

#[test]
fn a_volume_without_inodes_is_freed_by_a_shorter_keep() {
    let cluster = start_nodes(1);
    let archive = Archive::of(&cluster);
    let Some(disk) = mount(&archive) else { return };
    let archiver = archive.start(&["--full-every", "500ms"]);
    eventually("five full backups", || {
        write(&cluster);
        fs::read_dir(disk.path.join("full")).is_ok_and(|files| files.count() >= 5)
    });
    archiver.interrupt(Deadline::after(PATIENCE));
    disk.leave_files(0);

    let refused = archive.start(&[]).wait(Deadline::after(PATIENCE));
    assert!(refused.stderr.contains("check its inodes"), "{refused:?}");
    let messages = archive_a_write(&cluster, &archive, &["--keep", "1ms", "--force"]);
    assert!(messages.contains("that no kept time needs"), "{messages}");
}

#[test]
fn the_unfinished_backup_of_a_killed_archiver_does_not_keep_its_volume_full() {
    let cluster = start_nodes(1);
    let archive = Archive::of(&cluster);
    let Some(disk) = mount(&archive) else { return };
    archive_a_write(&cluster, &archive, &[]);
    disk.resize(8);
    fs::rename(disk.leave_mib(0), disk.path.join("unfinished/backup")).expect("the file");
    archive_a_write(&cluster, &archive, &[]);
}

#[test]
fn the_archiver_warns_of_too_few_inodes() {
    let cluster = start_nodes(1);
    let archive = Archive::of(&cluster);
    let Some(disk) = mount(&archive) else { return };
    // Two minutes have 2,400 intervals.
    for (files, is_short) in [(2000, true), (3000, false)] {
        disk.leave_files(files);
        let messages = archive_a_write(&cluster, &archive, &["--keep", "1m", "--full-every", "1m"]);
        assert_eq!(messages.contains("can need 2402 files"), is_short, "{messages}");
    }
}
