//! Commands for daily use: folders, several keys, editing, waiting, hints and progress.

use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Deadline, Kvctl, Links, PortBlock, Printed, ok};
use serde_json::{Value, json};

fn patience() -> Deadline {
    Deadline::seconds(60)
}

fn start() -> (Cluster, Kvctl) {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    (cluster, kvctl)
}

/// Runs a command line whose arguments contain no spaces.
fn run(kvctl: &Kvctl, line: &str) -> Printed {
    kvctl.run(&line.split(' ').collect::<Vec<_>>())
}

fn document(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn import(kvctl: &Kvctl, keys: impl Iterator<Item = String>) {
    let lines: Vec<String> = keys
        .map(|key| json!({"key": key, "value": "v"}).to_string())
        .collect();
    ok(kvctl.run_with_input(&["import"], lines.join("\n").as_bytes()));
}

#[track_caller]
fn assert_fails(printed: &Printed, code: i32, message: &str) {
    assert!(
        printed.code == Some(code) && printed.stderr.contains(message),
        "{printed:?}"
    );
}

#[test]
fn ls_prints_each_folder_once() {
    let (_cluster, kvctl) = start();
    assert_eq!(document(&ok(run(&kvctl, "ls -o json")))["kvs"], json!([]));
    import(&kvctl, (0..600).map(|number| format!("b/large/{number}")));
    import(
        &kvctl,
        ["a", "a/", "a/x", "a/y/z", "b/large0", "b0"]
            .map(String::from)
            .into_iter(),
    );
    assert_eq!(ok(run(&kvctl, "ls")), "a\na/\nb/\nb0\n");
    assert_eq!(ok(run(&kvctl, "ls a/")), "a/\na/x\na/y/\n");
    assert_eq!(ok(run(&kvctl, "ls -r b/")).lines().count(), 601);
    assert_eq!(
        document(&ok(run(&kvctl, "ls b/ -o json")))["kvs"],
        json!([{"key": "b/large/", "folder": true}, {"key": "b/large0", "folder": false}])
    );
}

#[test]
fn several_keys_are_read_and_deleted() {
    let (_cluster, kvctl) = start();
    for line in ["set a 1", "set b 2", "set c 3", "set a 4"] {
        ok(run(&kvctl, line));
    }
    assert_eq!(ok(run(&kvctl, "get c a")), "c\t3\na\t4\n");
    let partial = run(&kvctl, "get c a b --at-revision 3");
    assert_fails(&partial, 1, "\"c\" did not exist");
    assert_eq!(partial.stdout, "a\t1\nb\t2\n");
    assert_eq!(document(&ok(run(&kvctl, "get a b -o json")))["revision"], 5);
    assert_eq!(
        run(&kvctl, "get a --ago 1h").code,
        Some(2),
        "the cluster is younger"
    );
    assert_eq!(ok(run(&kvctl, "get b --ago 0s")), "2\n");
    assert_fails(&run(&kvctl, "get a b --raw"), 2, "one key");
    assert_fails(&run(&kvctl, "delete a b --if-revision 5"), 2, "one key");
    assert_fails(&run(&kvctl, "delete -pb"), 2, "a space");
    assert_fails(&kvctl.run(&["delete", "b", ""]), 2, "empty");
    assert_eq!(
        ok(run(&kvctl, "delete a c a missing")),
        "deleted 2 keys, revision 6\n"
    );
    assert_fails(&run(&kvctl, "delete a c"), 1, "\"c\" does not exist");
    assert_eq!(ok(run(&kvctl, "delete -p b")), "deleted 1 key, revision 7\n");
}

#[test]
fn get_prints_the_remaining_time_to_live() {
    let (_cluster, kvctl) = start();
    ok(run(&kvctl, "set k/a 1 --ttl 1h"));
    ok(run(&kvctl, "set k/b 2"));
    let text = ok(run(&kvctl, "get -p k/ --with-ttl"));
    assert!(
        text.starts_with("k/a\t3") && text.ends_with("s\t1\nk/b\t-\t2\n"),
        "{text}"
    );
    let json = document(&ok(run(&kvctl, "get k/a --with-ttl -o json")));
    let seconds = json["kvs"][0]["remaining_seconds"].as_f64();
    assert!(seconds > Some(3000.0) && seconds <= Some(3600.0), "{json}");
    let table = ok(run(&kvctl, "get k/b --with-ttl -o table"));
    assert!(
        table.contains("LEASE  TTL  VALUE\n") && table.ends_with("-      -    2\n"),
        "{table}"
    );
}

#[test]
fn edit_keeps_the_lifetime_and_loses_no_change() {
    let (cluster, kvctl) = start();
    let files = tempfile::tempdir().expect("a directory");
    let edit = |key: &str, script: &str| {
        let output = Command::new(&Binaries::get().kvctl)
            .args(["edit", key])
            .env("KVCTL", &Binaries::get().kvctl)
            .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
            .env("TMPDIR", files.path())
            .env("VISUAL", "")
            .env("EDITOR", format!("sh -c '{script}'"))
            .output()
            .expect("kvctl runs");
        (
            output.status.code(),
            String::from_utf8(output.stderr).expect("text"),
        )
    };
    ok(run(&kvctl, "set k old --ttl 1h"));
    assert_eq!(edit("k", "echo er >> $0").0, Some(0));
    assert!(ok(run(&kvctl, "get k --with-ttl")).ends_with("s\tolder\n"));
    assert!(edit("k", "echo >> $0").1.contains("unchanged"));
    assert_eq!(edit("new.json", "echo ${0##*.} > $0").0, Some(0));
    assert_eq!(ok(run(&kvctl, "get new.json --raw")), "json");
    assert_eq!(files.path().read_dir().expect("a directory").count(), 0);

    for (end, expected) in [("\"$KVCTL\" set k theirs", 4), ("exit 1", 2)] {
        let (code, message) = edit("k", &format!("echo mine > $0; {end}"));
        assert_eq!(code, Some(expected), "{message}");
        let (_, kept) = message.trim_end().split_once("value is in ").expect("a file");
        assert_eq!(std::fs::read_to_string(kept).expect("it is kept"), "mine\n");
        assert_eq!(ok(run(&kvctl, "get k")), "theirs\n");
    }
}

#[test]
fn a_watch_runs_its_command_for_each_change() {
    let (_cluster, kvctl) = start();
    ok(run(&kvctl, "set -- -k 1"));
    let script = "echo $RAFTKV_WATCH_EVENT $RAFTKV_WATCH_REVISION $RAFTKV_WATCH_KEY $(cat); exit 7";
    let watch = kvctl.start(&["watch", "--snapshot", "--", "-k", "--", "sh", "-c", script]);
    assert_eq!(watch.line(patience()), "put 2 -k 1");
    ok(run(&kvctl, "set -- -k 2"));
    ok(run(&kvctl, "delete -- -k"));
    assert_eq!(watch.line(patience()), "put 3 -k 2");
    assert_eq!(watch.line(patience()), "delete 4 -k");
    assert!(
        watch
            .interrupt(patience())
            .stderr
            .contains("failed for revision 2")
    );
    let plain = kvctl.start(&["watch", "--from-revision", "2", "--", "-k"]);
    assert_eq!(plain.line(patience()), "put\t2\t-k\t1");

    // The command does not read a value that is larger than its pipe, and ends with the watch.
    ok(kvctl.run_with_input(&["set", "k"], &vec![b'v'; 1 << 20]));
    let watch = kvctl.start(&[
        "watch",
        "k",
        "--snapshot",
        "--",
        "sh",
        "-c",
        "echo runs; exec sleep 600",
    ]);
    assert_eq!(watch.line(patience()), "runs");
    watch.terminate();
    ok(watch.wait(patience()));
    assert_fails(&run(&kvctl, "watch -p k --snapshot -- /missing"), 2, "cannot run");
    assert_fails(&run(&kvctl, "watch -- echo x"), 2, "no key");
}

#[test]
fn status_and_requests_wait_for_a_cluster_that_is_forming() {
    let mut cluster = Cluster::prepare(3, Links::Direct);
    let kvctl = Kvctl::new(&cluster.native_ports()[..1]);
    let waiting = kvctl.start(&["status", "--wait", "60s"]);
    let watch = kvctl.start(&["status", "--watch", "-o", "json"]);
    let until_answers = |count: usize| {
        let deadline = patience();
        while watch.line(deadline).matches("\"reachable\":true").count() != count {}
    };
    until_answers(0);
    cluster.node_mut(0).start();
    until_answers(1);
    let write = kvctl.start(&["set", "k", "v", "--timeout", "60s"]);
    assert_fails(&run(&kvctl, "status --wait 1s"), 3, "not ready after 1s");
    assert_eq!(run(&kvctl, "get k --timeout 1s").code, Some(3));
    (1..3).for_each(|node| cluster.node_mut(node).start());
    assert_eq!(ok(write.wait(patience())), "revision 2\n");
    assert_eq!(ok(waiting.wait(patience())).matches("  ready").count(), 3);
    until_answers(3);

    // The watch still shows the other members when its only endpoint is down.
    cluster.stop(0);
    until_answers(2);
    ok(watch.interrupt(patience()));
    assert_fails(&run(&cluster.kvctl(), "status --wait 200ms"), 3, "not ready");
}

#[test]
fn commands_of_other_stores_get_a_hint() {
    let unused = PortBlock::take().expect("free ports");
    let kvctl = Kvctl::new(&[unused.port(0)]);
    for (line, hint) in [
        ("snapshot save f", "kvctl backup FILE"),
        ("snapshot restore f", "raftkv restore"),
        ("snapshot status f", "raftkv restore"),
        ("acl list", "kvctl user"),
        ("get a --password secret", "--password-file"),
        ("-o json endpoint status", "'kvctl status'"),
        ("kv get save", "kvctl get KEY"),
        ("kv put a 1", "kvctl set KEY VALUE"),
        ("lease timetolive 1", "kvctl lease get"),
        ("KEYS *", "kvctl ls"),
        ("GET a", "lower case"),
        ("defrag", "automatically"),
        ("get a --rev=3", "--at-revision"),
        ("watch a --rev 3", "--from-revision"),
        ("get --prefix", "follows its flag"),
        ("stauts", "'status'"),
    ] {
        assert_fails(&run(&kvctl, line), 2, hint);
    }
}

#[test]
fn progress_is_one_short_line_on_a_terminal_only() {
    let (cluster, kvctl) = start();
    import(&kvctl, (0..100).map(|number| format!("k/{number}")));
    assert_eq!(
        run(&kvctl, "delete -p k/1 --in-portions").stderr,
        "kvctl: to take this back, use kvctl undo --revision 3 --apply\n"
    );
    for (line, shown) in [
        ("export", "/89 keys"),
        ("backup -", "B/s"),
        ("delete -p k/ --in-portions", " keys  "),
    ] {
        // `script` runs its command on a terminal.
        let output = Command::new("script")
            .args([
                "-qec",
                &format!("stty cols 200 rows 24; \"$KVCTL\" {line} >/dev/null"),
                "/dev/null",
            ])
            .env("KVCTL", &Binaries::get().kvctl)
            .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
            .env("TERM", "xterm")
            .env("SHELL", "/bin/sh")
            .env_remove("NO_COLOR")
            .output()
            .expect("script of util-linux runs");
        let screen = String::from_utf8_lossy(&output.stdout).replace("\x1b[2K", "");
        assert!(output.status.success() && screen.contains(shown), "{screen:?}");
        assert!(
            screen
                .split('\r')
                .all(|drawn| drawn.trim_end().chars().count() <= 80),
            "{screen:?}"
        );
        assert!(screen.matches('\n').count() <= 1, "{screen:?}");
    }
}

#[test]
fn each_command_has_a_manual_page() {
    let directory = tempfile::tempdir().expect("a directory");
    let pages = directory.path().join("man1");
    ok(Kvctl::new(&[]).run(&["man", pages.to_str().expect("text")]));
    for page in ["kvctl.1", "kvctl-get.1", "kvctl-member-add.1"] {
        assert!(pages.join(page).is_file(), "{page}");
    }
}
