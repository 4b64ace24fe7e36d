use raftkv_node::startup::base_directory;

use super::*;
use crate::commands::recover::tests::{flushed, open};

#[test]
fn the_room_that_a_snapshot_held_comes_back_when_it_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    flushed(directory.path());
    let files = open(directory.path()).unwrap().store;
    let tables = directory.path().join(base_directory(files.number)).join("tables");
    let count = || std::fs::read_dir(&tables).unwrap().count();
    let (jobs, queue) = mpsc::channel();
    let worker = std::thread::spawn(move || send(&queue, &EventQueue::default()));
    let wait = || {
        let (done, is_done) = mpsc::channel();
        jobs.send(SendJob::Fence(done)).unwrap();
        // The other side is dropped.
        is_done.recv().unwrap_err();
    };
    let snapshot = SnapshotNumber(1);
    jobs.send(SendJob::Open(snapshot, files.clone())).unwrap();
    wait();
    files.base.compact_all().unwrap();
    let held = count();
    jobs.send(SendJob::Close(snapshot)).unwrap();
    wait();
    assert!(count() < held, "{} tables, {held} before", count());
    drop(jobs);
    worker.join().unwrap().unwrap();
}
