//! Data written by released versions opens whole: a data directory that `kill -9` left, a backup, and an export.
//!
//! `released/COMMIT.tar.gz` holds them, made by that commit's programs, and its answers to the same questions
//! (`released/make.sh`). The current programs may answer with more fields, never with other values.

use std::fs;

use raftkv_client::ClusterVersion;
use raftkv_harness::{
    Cluster, Deadline, Exit, Kvctl, Node, NodeFlags, PortBlock, eventually, ok, restore, resume,
};
use serde_json::Value;
use tempfile::TempDir;

use super::stored::{assert_same_records, cluster_version, lines, listing, unpack};

/// The commits whose formats are released.
const RELEASED: [&str; 8] = [
    FIRST,
    WITH_AUTHORS,
    WITH_USERS,
    WITH_LIMITS,
    WITH_QUOTAS,
    WITH_BOUNDS,
    WITH_DISK_STATES,
    WITH_SAFE_RETRIES,
];

const FIRST: &str = "57e2480";

/// The first release whose archive has an export, and histories with authors and times.
const WITH_AUTHORS: &str = "5f48e0e";

/// The first release with cluster version 2. Its archive has value files, users and a directory of `server etcd`.
const WITH_USERS: &str = "1c00d3f";

/// The first release with cluster version 3. Its archive has a rate limit and an encrypted backup.
const WITH_LIMITS: &str = "9ee599e";

/// The first release with cluster version 4. Its archive has receipts, quotas and a continuous backup.
const WITH_QUOTAS: &str = "45f4f0d";

/// The first release with cluster version 5. A second archive has a node that it has stopped.
const WITH_BOUNDS: &str = "9ef964f";

/// The first release with cluster version 6.
const WITH_DISK_STATES: &str = "373b7b6";

/// The first release with cluster version 7.
const WITH_SAFE_RETRIES: &str = "b0553e4";

const READY_SECONDS: u64 = 60;

/// The unpacked files of a released version.
struct Released {
    directory: TempDir,
    facts: Value,
    ports: PortBlock,
}

impl Released {
    fn unpack(commit: &str) -> Released {
        let directory = unpack(commit);
        let facts = fs::read(directory.path().join("facts.json")).expect("facts.json is there");
        Released {
            directory,
            facts: serde_json::from_slice(&facts).expect("facts.json is JSON"),
            ports: PortBlock::take().expect("free ports"),
        }
    }

    fn fact(&self, name: &str) -> u64 {
        self.facts[name]
            .as_u64()
            .unwrap_or_else(|| panic!("no number {name}"))
    }

    /// The records at `revision`, as the released version listed them.
    fn records(&self, revision: u64) -> Vec<Value> {
        lines(&self.read(&format!("{revision}.ndjson")))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).expect("the file is in the archive")
    }

    /// Starts the current server on the data in `data`.
    fn serve(&self, data: &str) -> Node {
        let (native, http) = (self.ports.port(0), self.ports.port(1));
        let flags = format!("--id n1 --listen 127.0.0.1:{native} --http 127.0.0.1:{http} --data-dir {data}");
        self.start(&flags)
    }

    /// Starts `server etcd` on the directory that the same command of the release has left.
    fn serve_as_etcd(&self) -> Node {
        let url = |port| format!("http://127.0.0.1:{}", self.ports.port(port));
        let (peers, clients) = (url(0), url(1));
        self.start(&format!(
            "etcd --name n1 --data-dir etcd --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} \
             --listen-client-urls {clients} --advertise-client-urls {clients}"
        ))
    }

    fn start(&self, flags: &str) -> Node {
        let (native, http) = (self.ports.port(0), self.ports.port(1));
        let flags = NodeFlags {
            name: "n1".to_owned(),
            arguments: flags.split(' ').map(str::to_owned).collect(),
            http_port: http,
            native_port: native,
        };
        let mut node = Node::new(flags, self.directory.path());
        node.start();
        node.wait_until_ready(Deadline::seconds(READY_SECONDS));
        node
    }
}

/// Runs `check` after the node has raised the cluster version by itself, after a replay of the log, and after a flush.
fn check_across_restarts(mut node: Node, mut check: impl FnMut(&Node)) {
    assert_eq!(cluster_version(&node), ClusterVersion::LOWEST_SERVING.0);
    check(&node);
    ok(node.kvctl().run(&["cluster-version", "raise"]));
    let mut restart = |node: &mut Node| {
        node.start();
        node.wait_until_ready(Deadline::seconds(READY_SECONDS));
        assert_eq!(cluster_version(node), ClusterVersion::HIGHEST.0);
        check(node);
    };
    node.kill9();
    restart(&mut node);
    // A backup flushes the memtable, which has changes of both versions.
    assert!(node.kvctl().output(&["backup", "-"], b"").status.success());
    assert_eq!(node.stop(), Exit::Code(0));
    restart(&mut node);
}

/// Writes and deletes a key, and returns the revision of the write.
fn write(node: &Node) -> Option<u64> {
    let set = node.http().set("new", "written today").expect("an answer");
    assert_eq!(
        node.http().delete("new").expect("an answer").body["deleted"],
        true
    );
    set.revision()
}

fn assert_same_state(node: &Node, released: &Released) {
    assert_same_records(&listing(node, ""), &released.records(released.fact("last")));
    for revision in ["first", "saved", "last"].map(|name| released.fact(name)) {
        let past = listing(node, &format!("&revision={revision}"));
        assert_same_records(&past, &released.records(revision));
    }
    let lease = released.facts["lease"].as_str().expect("the id of a lease");
    let lease = node.http().get_path(&format!("/v1/leases/{lease}"));
    assert_eq!(lease.expect("an answer").status, 200, "the lease is alive");
}

fn assert_same_receipt(node: &Node, released: &Released) {
    // The write that this key names was applied by the released version: it is answered, not applied again.
    let repeated = ureq::post(node.url("/v1/increment"))
        .header("Idempotency-Key", "order-17")
        .send(r#"{"key":"sold","by":5}"#);
    let text = repeated.expect("an answer").body_mut().read_to_string();
    let repeated = lines(&text.expect("a whole answer"));
    assert_same_records(&repeated, &[released.facts["once"].clone()]);
}

fn assert_same_histories(node: &Node, released: &Released) {
    let changes = |history: &Value| history["changes"].as_array().expect("a list of changes").clone();
    for history in lines(&released.read("history.ndjson")) {
        let expected = changes(&history);
        assert!(
            expected
                .iter()
                .all(|change| change["author"].is_string() && change["time"].is_string())
        );
        let key = history["key"].as_str().expect("a key");
        let now = node.http().get_path(&format!("/v1/history?key={key}"));
        assert_same_records(&changes(&now.expect("an answer").body), &expected);
    }
}

#[test]
fn data_directories_of_released_versions_open_whole() {
    for commit in RELEASED {
        let released = Released::unpack(commit);
        let mut revisions = (released.fact("last") + 1..).step_by(2);
        check_across_restarts(released.serve("node"), |node| {
            assert_same_state(node, &released);
            // From cluster version 5 on, that receipt belongs to a name of the access file. Another test has one of a user.
            if ![WITH_BOUNDS, WITH_DISK_STATES, WITH_SAFE_RETRIES].contains(&commit) {
                assert_same_receipt(node, &released);
            }
            if commit != FIRST {
                assert_same_histories(node, &released);
            }
            assert_eq!(write(node), revisions.next());
        });
    }
}

#[test]
fn a_node_that_release_0_6_has_stopped_stays_fenced_until_it_is_resumed() {
    // Under 0.6 an operator deleted the file `stopped`, and the file `rival` remained.
    for is_stopped in [true, false] {
        let (directory, ports) = (
            unpack(&format!("{WITH_BOUNDS}-stopped")),
            PortBlock::take().expect("ports"),
        );
        let data = directory.path().join("node");
        if !is_stopped {
            fs::remove_file(data.join("stopped")).expect("the archive has it");
        }
        let (native_port, http_port) = (ports.port(0), ports.port(1));
        let flags =
            format!("--id n1 --listen 127.0.0.1:{native_port} --http 127.0.0.1:{http_port} --data-dir node");
        let flags = NodeFlags {
            name: "n1".to_owned(),
            arguments: flags.split(' ').map(str::to_owned).collect(),
            http_port,
            native_port,
        };
        let mut node = Node::new(flags, directory.path());
        node.start();
        if is_stopped {
            eventually("it is fenced", || {
                node.ready()
                    .is_err_and(|why| why.contains("release 0.6 stopped it") && why.contains("raftkv resume"))
            });
            ok(resume(&data));
        }
        node.wait_until_ready(Deadline::seconds(READY_SECONDS));
        assert_eq!(ok(node.kvctl().run(&["get", "kept"])), "yes\n");
    }
}

#[test]
fn backups_of_released_versions_are_restored_whole() {
    for commit in RELEASED {
        let released = Released::unpack(commit);
        ok(restore(
            released.directory.path(),
            "backup",
            &["--id", "n1", "--data-dir", "restored"],
        ));
        check_across_restarts(released.serve("restored"), |node| {
            assert_same_records(&listing(node, ""), &released.records(released.fact("saved")));
            assert!(write(node) > Some(released.fact("saved")));
        });
    }
}

#[test]
fn an_encrypted_backup_of_a_released_version_is_restored_with_its_rate_limit() {
    let released = Released::unpack(WITH_LIMITS);
    let flags = ["--id", "n1", "--data-dir", "restored", "--key-file", "backup.key"];
    ok(restore(released.directory.path(), "encrypted.backup", &flags));
    check_across_restarts(released.serve("restored"), |node| {
        assert_same_records(&listing(node, ""), &released.records(released.fact("saved")));
        let limits = ok(node.kvctl().run(&["limit", "list", "-o", "json"]));
        assert!(limits.contains("alice") && limits.contains("1000"), "{limits}");
    });
}

#[test]
fn quotas_and_receipts_of_a_released_version_keep_their_owner() {
    [WITH_QUOTAS, WITH_BOUNDS, WITH_DISK_STATES, WITH_SAFE_RETRIES]
        .into_iter()
        .for_each(assert_same_owners);
}

fn assert_same_owners(commit: &str) {
    let released = Released::unpack(commit);
    let of_alice = |quotas: &str| lines(quotas)[0]["users"][0].take();
    let expected = of_alice(&released.read("quotas.json"));
    assert_eq!(
        (&expected["name"], &expected["leases"]),
        (&"alice".into(), &1.into())
    );
    check_across_restarts(released.serve("node"), |node| {
        let quotas = ok(node.kvctl().run(&["quota", "list", "-o", "json"]));
        assert_same_records(&[of_alice(&quotas)], std::slice::from_ref(&expected));

        // Another client has used the same idempotency key for another write.
        ok(node.kvctl().run(&["auth", "enable"]));
        let repeated = ureq::post(node.url("/v1/increment"))
            .header(
                "Authorization",
                format!("Bearer {}", released.read("alice.token").trim()),
            )
            .header("Idempotency-Key", "order-17")
            .send(r#"{"key":"alice/sold","by":3}"#);
        repeated.expect("the stored answer");
        let root = format!("--token={}", released.read("root.token").trim());
        ok(node.kvctl().run(&["auth", "disable", &root]));
        assert_eq!(ok(node.kvctl().run(&["get", "alice/sold"])), "3\n");
    });
}

#[test]
fn a_continuous_backup_of_a_released_version_is_restored_at_each_revision() {
    for commit in [WITH_QUOTAS, WITH_BOUNDS, WITH_DISK_STATES, WITH_SAFE_RETRIES] {
        restore_each_revision(&Released::unpack(commit));
    }
}

fn restore_each_revision(released: &Released) {
    let directory = released.directory.path();
    let path = |name: &str| directory.join(name).to_string_lossy().into_owned();
    let archive = |arguments: &[&str]| {
        ok(Kvctl::new(&[released.ports.port(0)]).run(&[&["archive"], arguments].concat()))
    };
    archive(&["verify", &path("archive")]);
    for name in ["saved", "last"] {
        let (revision, data) = (released.fact(name), format!("{name}-data"));
        archive(&[
            "extract",
            &path("archive"),
            &path(name),
            "--revision",
            &revision.to_string(),
        ]);
        ok(restore(directory, name, &["--id", "n1", "--data-dir", &data]));
        assert_same_records(&listing(&released.serve(&data), ""), &released.records(revision));
    }
}

#[test]
fn users_of_a_released_version_log_in() {
    let released = Released::unpack(WITH_USERS);
    let node = released.serve("node");
    let token = format!("--token={}", released.read("root.token").trim());
    let run = |line: &str| {
        let arguments: Vec<&str> = line.split(' ').chain(["--timeout=60s"]).collect();
        node.kvctl().run_with_input(&arguments, b"password of alice\n")
    };
    ok(run("auth enable"));
    assert_eq!(ok(run(&format!("{token} get sold"))), "5\n");
    let alice = "--user alice --password-file -";
    assert_eq!(ok(run(&format!("{alice} get fruit/001"))), "only in the log\n");
    let refused = run(&format!("{alice} get sold"));
    assert!(refused.stderr.contains("alice may not"), "{refused:?}");
}

#[test]
fn a_directory_of_server_etcd_opens_with_the_keys_of_both_stores() {
    let released = Released::unpack(WITH_USERS);
    let node = released.serve_as_etcd();
    for (key, revision) in [("by-etcd", 2), ("by-raftkv", 3)] {
        let got = node.http().get(key).expect("an answer");
        assert_eq!(
            (got.body["value"].as_str(), got.revision()),
            (Some("1"), Some(revision)),
            "{key}"
        );
    }
}

#[test]
fn export_of_a_released_version_is_imported_whole() {
    let released = Released::unpack(WITH_AUTHORS);
    let node = released.serve("empty");
    assert_eq!(cluster_version(&node), ClusterVersion::HIGHEST.0);
    let export = released.read("export.jsonl");
    let imported = node.kvctl().run_with_input(&["import", "-"], export.as_bytes());
    let notes = imported
        .stderr
        .lines()
        .filter(|line| !line.contains("to take this back"));
    assert_eq!(
        (imported.code, notes.collect::<Vec<_>>()),
        (Some(0), Vec::new()),
        "the end mark is recognized"
    );

    let records = |export: &str| {
        let mut records = lines(export);
        assert_eq!(records.pop().expect("an end mark")["end"]["keys"], records.len());
        for ttl in records
            .iter_mut()
            .filter_map(|record| record.get_mut("ttl_seconds"))
        {
            let hours = ttl.as_f64().expect("a number") / 3600.0;
            *ttl = hours.round().into();
        }
        records
    };
    let again = ok(node.kvctl().run(&["export"]));
    let (_start, again) = again.split_once('\n').expect("a start line");
    assert_same_records(&records(again), &records(&export));
}

/// Version 1 has no commands for a migration.
#[test]
fn a_cluster_that_had_version_1_takes_a_migration() {
    let source = Cluster::start(1);
    assert_eq!(source.set(0, "moved/a", "1").status, 200);
    let released = Released::unpack(WITH_AUTHORS);
    let node = released.serve("node");
    let from = format!("--from-etcd={}", source.url(0, ""));
    ok(node.kvctl().run(&[
        "migrate",
        &from,
        "--prefix=moved/",
        "--force",
        "--finish",
        "--quiet-for=0s",
    ]));
    assert_eq!(ok(node.kvctl().run(&["get", "moved/a"])), "1\n");
}
