//! A node gives up damaged history, cuts a damaged log that is flushed, keeps serving, and reports that.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use raftkv_harness::{Cluster, Deadline, eventually, get, incompressible, ok, post, wait_for};
use serde_json::Value;

use crate::start_nodes_with;

const VALUE_BYTES: usize = 1000;

/// The value of the key `k` at revisions 2 to 7.
fn value(revision: usize) -> String {
    format!(
        "value {revision}: {}",
        incompressible(revision * VALUE_BYTES).split_off((revision - 1) * VALUE_BYTES)
    )
}

/// A backup begins with a flush.
pub(super) fn flush(cluster: &Cluster, node: usize) {
    let file = cluster.directory().join("backup");
    drop(fs::remove_file(&file));
    ok(cluster
        .node(node)
        .kvctl()
        .run(&["backup", file.to_str().expect("a text"), "--timeout", "60s"]));
}

/// Nodes of which the first has three flushed memtables, with two revisions each.
fn written(nodes: usize, flags: &[&str]) -> Cluster {
    let cluster = start_nodes_with(nodes, flags);
    for revision in 2..=7 {
        assert_eq!(
            cluster.set(0, "k", &value(revision)).revision(),
            Some(revision as u64)
        );
        if revision % 2 == 1 {
            flush(&cluster, 0);
        }
    }
    cluster
}

fn history_file(cluster: &Cluster, memtable: u64, ending: &str) -> PathBuf {
    cluster
        .data_directory(0)
        .join(format!("0001-{memtable:016}.{ending}"))
}

/// Flips a bit without a moment in which the file is shorter.
pub(super) fn flip(path: &Path, offset: u64) -> std::io::Result<()> {
    let (file, mut byte) = (OpenOptions::new().read(true).write(true).open(path)?, [0]);
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ 4], offset)
}

/// Damages the value that revision 4 has replaced, the only one in the first value file.
fn flip_replaced_value(cluster: &Cluster) -> String {
    let path = cluster.data_directory(0).join("base-0001/values/0");
    flip(&path, 500).expect("the file exists");
    "values/0".to_owned()
}

fn flip_history(cluster: &Cluster, ending: &str, offset: u64) -> String {
    let path = history_file(cluster, 2, ending);
    flip(&path, offset).expect("the file exists");
    format!("0002.{ending}")
}

/// Waits until the repair of this file is done. Returns its cause.
#[track_caller]
fn wait_for_repair(cluster: &Cluster, node: usize, file: &str) -> String {
    wait_for("the repair", Deadline::seconds(60), || {
        assert!(
            cluster.node(node).is_running(),
            "{}",
            cluster.node(node).output_tail()
        );
        let status = get(&cluster.url(node, "/status")).body;
        let repair = &status["repairs"][0];
        let cause = repair["cause"].as_str().filter(|cause| cause.contains(file));
        let is_done = repair["kind"] == "history" && repair["step"] == "done";
        cause
            .filter(|_| is_done)
            .map(str::to_owned)
            .ok_or(repair.to_string())
    })
}

fn at(cluster: &Cluster, node: usize, revision: usize) -> Result<Value, String> {
    let mut reply = get(&cluster.url(node, &format!("/get?key=k&revision={revision}")));
    match reply.code() {
        Some(code) => Err(code.to_owned()),
        None => Ok(reply.body["value"].take()),
    }
}

/// Checks that the first node has lost the second memtable and no more.
#[track_caller]
fn assert_history_begins_at_5(cluster: &Cluster) {
    for revision in 2..=7 {
        let expected = (revision >= 5).then(|| value(revision).into());
        assert_eq!(at(cluster, 0, revision), expected.ok_or("compacted".to_owned()));
    }
}

/// Runs a command that must be refused.
#[track_caller]
fn refused(cluster: &Cluster, line: &str) {
    let printed = cluster.node(0).kvctl().run(&line.split(' ').collect::<Vec<_>>());
    assert!(
        printed.code != Some(0) && printed.stderr.contains("no longer available"),
        "{printed:?}"
    );
}

#[test]
fn each_reader_of_a_single_node_gives_up_the_damage_that_it_meets() {
    type Damage = fn(&Cluster) -> String;
    let events: Damage = |cluster| flip_history(cluster, "events", 400);
    type Reader = fn(&Cluster);
    let cases: [(Damage, Reader); 7] = [
        (events, |cluster| {
            assert_eq!(at(cluster, 0, 4), Err("compacted".to_owned()))
        }),
        (events, |cluster| refused(cluster, "watch k --from-revision 4")),
        (events, |cluster| {
            let printed = ok(cluster.kvctl().run(&["history", "k"]));
            assert!(
                printed.contains("value 5") && !printed.contains("value 3"),
                "{printed}"
            );
        }),
        (events, |cluster| flush(cluster, 0)),
        (events, |cluster| refused(cluster, "diff --prefix k --from 4")),
        (flip_replaced_value, |cluster| {
            let file = cluster.directory().join("incomplete");
            let printed = cluster.kvctl().run(&["backup", file.to_str().expect("a text")]);
            assert!(
                printed.stderr.contains("run it again") && !file.exists(),
                "{printed:?}"
            );
        }),
        (flip_replaced_value, |cluster| {
            let range = r#"{"key":"aw==","range_end":"bA==","revision":3}"#;
            let reply = post(&cluster.url(0, "/v3/kv/range"), range);
            assert!(reply.body.to_string().contains("has been compacted"), "{reply:?}");
        }),
    ];
    for (damage, read) in cases {
        let mut cluster = written(1, &[]);
        let file = damage(&cluster);
        read(&cluster);
        let cause = wait_for_repair(&cluster, 0, &file);
        assert!(cause.ends_with("history before revision 5"), "{cause}");
        assert_history_begins_at_5(&cluster);
        cluster.kill9_all();
        cluster.start_all();
        cluster.wait_until_ready();
        assert_history_begins_at_5(&cluster);
        flush(&cluster, 0);
        assert_eq!(get(&cluster.url(0, "/status")).body["repairs"], Value::Null);
    }
}

#[test]
fn a_scrub_gives_up_the_damage_that_no_reader_has_met() {
    for damage in [flip_replaced_value, |cluster: &Cluster| {
        flip_history(cluster, "images", 120)
    }] {
        let cluster = written(2, &[]);
        let file = damage(&cluster);
        ok(cluster.kvctl().run(&["scrub", "start"]));
        wait_for_repair(&cluster, 0, &file);
        assert_history_begins_at_5(&cluster);
    }
}

#[test]
fn a_start_gives_up_a_missing_file_and_reports_it_everywhere() {
    let mut cluster = written(1, &[]);
    cluster.kill9_all();
    fs::remove_file(history_file(&cluster, 2, "images")).expect("the file exists");
    cluster.start_all();
    cluster.wait_until_ready();
    assert_history_begins_at_5(&cluster);
    let cause = wait_for_repair(
        &cluster,
        0,
        "0002.images is damaged at byte 0: the file is missing",
    );
    let (node, line) = (cluster.node(0), format!("history, done: {cause}"));
    eventually("the log line", || node.output().matches(&line).count() == 1);
    let status = cluster.kvctl().run(&["status"]);
    assert!(
        status.stdout.contains("ready, repaired") && status.stderr.contains(&line),
        "{status:?}"
    );
    let status: Value =
        serde_json::from_str(&ok(cluster.kvctl().run(&["status", "--output", "json"]))).expect("JSON");
    assert_eq!(status["members"][0]["repairs"][0]["cause"], cause);
    let metrics = node.metrics();
    assert!(
        metrics.contains("raftkv_repair{kind=\"history\",step=\"done\"} 1"),
        "{metrics}"
    );
    assert!(
        metrics.contains("raftkv_repair_timestamp_seconds{kind=\"history\"} 1"),
        "{metrics}"
    );
}

#[test]
fn without_repair_the_node_stops_and_keeps_its_files() {
    let mut cluster = written(1, &["--repair", "off"]);
    let file = flip_history(&cluster, "events", 400);
    drop(cluster.node(0).http().get_path("/get?key=k&revision=4"));
    cluster.node_mut(0).wait_for_exit();
    assert!(
        cluster
            .node(0)
            .output()
            .contains(&format!("{file} is damaged at byte"))
    );
    flip_history(&cluster, "events", 3);
    cluster.node_mut(0).start();
    cluster.node_mut(0).wait_for_exit();
    assert!(cluster.node(0).output().contains("the header is wrong"));
    assert!(history_file(&cluster, 1, "events").exists());
}

/// Writes more than two segments of the log.
fn fill_log(cluster: &Cluster, node: usize) {
    for number in 0..10 {
        assert_eq!(
            cluster
                .set(node, &format!("large{number}"), &incompressible(250_000))
                .status,
            200
        );
    }
}

/// Damages the first large value in a segment that is no longer written. Returns the name of the file.
fn flip_log(cluster: &Cluster, node: usize) -> String {
    let (start, segments) = (incompressible(250_000), cluster.data_files(node).segments);
    let mut found = segments[..segments.len() - 1].iter().filter_map(|number| {
        let name = format!("{number:016}.raftlog");
        let path = cluster.data_directory(node).join(&name);
        let offset = fs::read(&path)
            .ok()?
            .windows(20)
            .position(|part| part == &start.as_bytes()[..20])?;
        flip(&path, offset as u64).ok().map(|()| name)
    });
    found.next().expect("a sealed segment has the value")
}

#[test]
fn a_start_cuts_a_damaged_segment_only_after_its_flush() {
    let mut cluster = start_nodes_with(1, &[]);
    fill_log(&cluster, 0);
    cluster.kill9_all();
    let file = flip_log(&cluster, 0);
    let path = cluster.data_directory(0).join(&file);
    cluster.node_mut(0).start();
    cluster.node_mut(0).wait_for_exit();
    assert!(path.exists());

    let mut cluster = start_nodes_with(1, &[]);
    fill_log(&cluster, 0);
    flush(&cluster, 0);
    cluster.set(0, "later", "logged");
    cluster.kill9_all();
    let file = flip_log(&cluster, 0);
    cluster.start_all();
    cluster.wait_until_ready();
    wait_for_repair(&cluster, 0, &file);
    assert_eq!(cluster.get(0, "later").body["value"], "logged");
    assert!(cluster.get(0, "large0").body["value"] == incompressible(250_000));
}

#[test]
fn a_leader_cuts_the_segment_that_a_follower_needs_and_keeps_its_lost_history_to_itself() {
    let mut cluster = written(3, &[]);
    let name = cluster.node(0).name().to_owned();
    let lead = |cluster: &Cluster| {
        wait_for("the transfer", Deadline::seconds(60), || {
            drop(cluster.kvctl().run(&["member", "transfer-leader", &name]));
            cluster
                .leader()
                .ok()
                .filter(|leader| *leader == 0)
                .ok_or("another node leads")
        })
    };
    lead(&cluster);
    let file = flip_history(&cluster, "events", 400);
    assert_eq!(at(&cluster, 0, 4), Err("compacted".to_owned()));
    wait_for_repair(&cluster, 0, &file);
    cluster.node_mut(2).kill9();
    fill_log(&cluster, 0);
    // After a restart the entries are only in the files.
    cluster.stop(0);
    cluster.start_node(0);
    lead(&cluster);
    cluster.node(0).wait_until_ready(Deadline::seconds(60));
    let file = flip_log(&cluster, 0);
    cluster.start_node(2);
    wait_for_repair(&cluster, 0, &file);
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    assert!(cluster.get(2, "large0").body["value"] == incompressible(250_000));
    assert_eq!(at(&cluster, 1, 2), Ok(value(2).into()));
}
