//! Tests of `kvctl backup` and `server restore`: the restored cluster has every acknowledged key and its
//! history.

mod archive;
mod ids;
pub(crate) mod login_key;
mod recover;
mod replacing;
pub(crate) mod restore;

use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_harness::{Cluster, Deadline, Kvctl, Links, Node, NodeFlags, PortBlock, ok, restore};
use raftkv_protocol::{Order, Revision};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan, StoppedNode, assert_all_keys};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PROGRESS_SECONDS: u64 = 60;
/// Number of revisions at which history is compared.
const LOOKS_BACK: u64 = 5;

/// Flags that cause constant flushes and trims.
const TINY: [&str; 6] = [
    "--overlay-mib",
    "1",
    "--log-segment-mib",
    "1",
    "--history-mib",
    "3",
];

fn load(cluster: &Cluster, round: u64) -> Load {
    let plan = LoadPlan {
        writers: 16,
        keys_each: 60,
        value_bytes: 600,
        round,
    };
    Load::start(plan, &cluster.native_ports(), REQUEST_TIMEOUT)
}

/// Returns a node with this name and this data directory.
fn node(name: &str, ports: &PortBlock, data: &str, directory: &Path) -> Node {
    let (native, http) = (ports.port(0), ports.port(1));
    let arguments =
        format!("--id {name} --listen 127.0.0.1:{native} --http 127.0.0.1:{http} --data-dir {data}");
    let flags = NodeFlags {
        name: name.to_owned(),
        arguments: arguments.split(' ').map(str::to_owned).collect(),
        http_port: http,
        native_port: native,
    };
    Node::new(flags, directory)
}

#[test]
fn a_backup_taken_under_load_holds_every_acknowledged_write_and_the_past() {
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &TINY);
    cluster.start_all();
    cluster.wait_until_ready();
    let mut ledger = Ledger::default();
    let before = load(&cluster, 0);
    before.wait_for_answers(6000, Deadline::seconds(PROGRESS_SECONDS));
    before.finish_into(&mut ledger);

    let meanwhile = load(&cluster, 1);
    meanwhile.wait_for_answers(500, Deadline::seconds(PROGRESS_SECONDS));
    let follower = (cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS)) + 1) % 3;
    let kvctl = cluster.node(follower).kvctl();
    let file = |name: &str| cluster.directory().join(name);
    let (under_load, quiet) = (file("under-load"), file("quiet"));
    let burst = meanwhile.burst();
    ok(kvctl.run(&["backup", under_load.to_str().expect("a text")]));
    drop(burst);

    // The restored node has a name and ports that the old cluster never had.
    let data = ["--id", "other", "--data-dir", "again"];
    ok(restore(cluster.directory(), &under_load, &data));
    let ports = PortBlock::take().expect("free ports");
    let mut restored = node("other", &ports, "again", cluster.directory());
    restored.start();
    restored.wait_until_ready(Deadline::seconds(PROGRESS_SECONDS));
    assert_all_keys(&restored, &ledger);
    let again = restored.kvctl();
    let reported = ok(again.run(&["set", "and it", "goes on"]));
    let revision: u64 = reported
        .trim_start_matches("revision ")
        .trim()
        .parse()
        .expect("a revision");
    assert!(
        revision > 1_000_000_000_000,
        "far above those of the old cluster: {reported}"
    );

    meanwhile.finish_into(&mut ledger);
    let last = cluster
        .node(follower)
        .http()
        .status()
        .expect("it serves")
        .revision;
    ok(kvctl.run(&["backup", quiet.to_str().expect("a text")]));
    ok(restore(
        cluster.directory(),
        &quiet,
        &["--id", "n1", "--data-dir", "past"],
    ));
    let stopped = StoppedNode::open(&file("past")).expect("a whole data directory");
    let first = stopped.kept().0.0;
    assert!(
        first < last,
        "history is kept from {first} on, the last revision was {last}"
    );
    for look in 0..=LOOKS_BACK {
        let at = Revision(first + (last - first) * look / LOOKS_BACK);
        let found = stopped
            .records_at(at, Order::Ascending)
            .expect("the revision is kept");
        ledger.check(&found, at).expect("all acknowledged writes");
    }
}

#[test]
fn leases_come_back_and_http_gives_the_same_file() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    let lease = ok(kvctl.run(&["lease", "grant", "1h"]));
    ok(kvctl.run(&["set", "leased", "a", "--lease", lease.trim()]));
    ok(kvctl.run(&["set", "leased", "b", "--lease", lease.trim()]));
    let url = format!("http://127.0.0.1:{}/v1/backup", cluster.node(0).http_port());
    let mut answer = ureq::get(&url).call().expect("an answer");
    let backup = answer.body_mut().read_to_vec().expect("all of it");
    let file = cluster.directory().join("http.backup");
    std::fs::write(&file, backup).expect("written");

    ok(restore(cluster.directory(), &file, &["--id", "n9"]));
    let ports = PortBlock::take().expect("free ports");
    let mut restored = node("n9", &ports, "data/n9", cluster.directory());
    restored.start();
    restored.wait_until_ready(Deadline::seconds(PROGRESS_SECONDS));
    let kvctl = restored.kvctl();
    assert_eq!(ok(kvctl.run(&["get", "leased"])), "b\n");
    assert_eq!(ok(kvctl.run(&["get", "leased", "--at-revision", "2"])), "a\n");
    ok(kvctl.run(&["lease", "revoke", lease.trim()]));
    assert_eq!(
        kvctl.run(&["get", "leased"]).code,
        Some(1),
        "the key was attached to the lease"
    );
}

#[test]
fn what_is_no_whole_backup_is_refused_and_leaves_nothing() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    ok(kvctl.run(&["set", "key", "value"]));
    let in_directory = |name: &str| -> PathBuf { cluster.directory().join(name) };
    let whole = in_directory("whole");
    ok(kvctl.run(&["backup", whole.to_str().expect("a text")]));
    let bytes = std::fs::read(&whole).expect("it was written");
    let mut damaged = bytes.clone();
    damaged[bytes.len() / 2] ^= 1;
    for (name, bytes, why) in [
        ("cut", &bytes[..bytes.len() - 1], "truncated"),
        ("damaged", &damaged[..], "damaged"),
        (
            "other",
            &b"not a backup, but long enough for a title"[..],
            "not a backup",
        ),
        ("empty", &b""[..], "truncated"),
    ] {
        let file = in_directory(name);
        std::fs::write(&file, bytes).expect("written");
        let refused = restore(cluster.directory(), &file, &["--id", "n2"]);
        assert_eq!(refused.code, Some(1), "{name}: {refused:?}");
        assert!(refused.stderr.contains(why), "{name}: {refused:?}");
        let left = std::fs::read_dir(in_directory("data")).expect("of the node that runs");
        assert_eq!(left.count(), 1, "{name}");
    }
    let over = restore(cluster.directory(), &whole, &["--id", "n1"]);
    assert_eq!(over.code, Some(1), "{over:?}");
    assert!(over.stderr.contains("is not empty"), "{over:?}");
    let unreachable = Kvctl::new(&[1]).run(&["backup", in_directory("never").to_str().expect("a text")]);
    assert_eq!(unreachable.code, Some(3), "{unreachable:?}");
    let names = std::fs::read_dir(cluster.directory()).expect("a directory");
    let names: Vec<_> = names.map(|entry| entry.expect("readable").file_name()).collect();
    let is_left = |name: &std::ffi::OsString| name.to_string_lossy().starts_with("never");
    assert!(!names.iter().any(is_left), "{names:?}");
}
