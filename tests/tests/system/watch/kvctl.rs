//! `kvctl watch` after a gap in the history.

use raftkv_harness::{Cluster, Deadline, RunningKvctl, ok};

#[track_caller]
fn lines(watch: &RunningKvctl, count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|_| watch.line(Deadline::seconds(60))))
}

#[test]
fn after_a_gap_a_watch_with_a_snapshot_starts_again_and_another_one_fails() {
    let mut cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    ok(kvctl.run_with_input(&["txn"], b"put p/changed 1\nput p/deleted 1\nput p/same 1"));
    let script = r#"echo "$RAFTKV_WATCH_EVENT $RAFTKV_WATCH_KEY=$(cat)""#;
    let watches = [
        (&["--snapshot"][..], 5),
        (&["--snapshot", "--", "sh", "-c", script], 3),
        (&["--from-revision", "2"], 3),
    ];
    let watches = watches.map(|(flags, first_lines)| {
        let watch = kvctl.start(&[&["watch", "--prefix", "p/"], flags].concat());
        lines(&watch, first_lines);
        watch.pause();
        watch
    });

    cluster.node_mut(0).kill9();
    cluster.start_all();
    cluster.wait_until_ready();
    ok(kvctl.run_with_input(&["txn"], b"put p/changed 2\ndelete p/deleted"));
    assert_eq!(cluster.set(0, "other", "").revision(), Some(4));
    let compacted = cluster
        .node(0)
        .http()
        .post("/v3/kv/compaction", br#"{"revision":4}"#);
    assert_eq!(compacted.expect("an answer").status, 200);
    watches.iter().for_each(RunningKvctl::resume);

    let [printing, running, of_changes] = watches;
    assert_eq!(
        lines(&printing, 4),
        [
            "snapshot_begin",
            "put\t3\tp/changed\t2",
            "put\t2\tp/same\t1",
            "snapshot_end\t4"
        ]
    );
    assert_eq!(lines(&running, 2), ["put p/changed=2", "delete p/deleted="]);
    cluster.set(0, "p/later", "3");
    assert_eq!(lines(&printing, 1), ["put\t5\tp/later\t3"]);
    assert_eq!(lines(&running, 1), ["put p/later=3"]);
    assert_eq!(of_changes.wait(Deadline::seconds(60)).code, Some(2));
}
