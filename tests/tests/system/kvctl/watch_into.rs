//! `kvctl watch --into`.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use raftkv_harness::{Cluster, Deadline, Printed, RunningKvctl, eventually, ok};

use super::{CONDITION_FAILED, USAGE};
use crate::{start_nodes, start_nodes_with};

/// Prints the revision and all files in one line.
const SHOW: &str = r#"cd "$0" && echo $RAFTKV_WATCH_REVISION $(grep -RH '' * | LC_ALL=C sort)"#;

fn soon() -> Deadline {
    Deadline::seconds(60)
}

fn directory(cluster: &Cluster) -> PathBuf {
    cluster.directory().join("into")
}

/// Starts a watch whose script has the directory as `$0`.
fn watch(cluster: &Cluster, script: &str) -> RunningKvctl {
    let directory = directory(cluster);
    let into = directory.to_str().expect("text");
    let line = [
        "watch", "-p", "app/", "--into", into, "--", "sh", "-c", script, into,
    ];
    cluster.kvctl().start(&line)
}

fn once(cluster: &Cluster, flags: &[&str]) -> Printed {
    let directory = directory(cluster);
    let line = ["watch", "--once", "--into", directory.to_str().expect("text")];
    cluster.kvctl().run(&[&line[..], flags].concat())
}

/// Runs the operations of a transaction, which are separated by semicolons.
fn change(cluster: &Cluster, operations: &str) {
    ok(cluster
        .kvctl()
        .run_with_input(&["txn"], operations.replace("; ", "\n").as_bytes()));
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).expect("a file")
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut names =
        Vec::from_iter(entries.map(|entry| entry.expect("a name").file_name().display().to_string()));
    names.sort();
    names
}

#[test]
fn the_command_sees_each_transaction_as_a_whole_and_no_state_changes() {
    let cluster = start_nodes(1);
    let into = directory(&cluster);
    change(
        &cluster,
        "put app/min 1; put app/max 4; put app/db/host a; put apple 1",
    );
    let watch = watch(&cluster, SHOW);
    assert_eq!(watch.line(soon()), "2 db/host:a max:4 min:1");
    let first = into.join("..data").canonicalize().expect("a state");

    change(&cluster, "put app/min 8; put app/max 16");
    assert_eq!(watch.line(soon()), "3 db/host:a max:16 min:8");
    assert_eq!(
        (read(first.join("min")), read(first.join("max"))),
        ("1".into(), "4".into())
    );
    let inode = |state: &Path| state.join("db/host").metadata().expect("a file").ino();
    assert_eq!(
        inode(&first),
        inode(&into),
        "an unchanged file is not written again"
    );

    change(&cluster, "put app/min 8");
    change(
        &cluster,
        "delete app/db/host; put app/db file; delete app/max; put app/new 1",
    );
    assert_eq!(watch.line(soon()), "5 db:file min:8 new:1");
    assert_eq!(
        names(&into)[3..],
        ["db", "min", "new"],
        "besides the link and two states"
    );
    watch.terminate();
    assert_eq!(ok(watch.wait(soon())), "");
    assert_eq!(read(into.join("min")), "8");
}

#[test]
fn a_slow_command_keeps_its_state_and_then_skips_to_the_newest() {
    let cluster = start_nodes(1);
    change(&cluster, "put app/a 1");
    let script = format!(r#"echo begins; until rm "$0.go" 2>/dev/null; do sleep 0.02; done; {SHOW}"#);
    let watch = watch(&cluster, &script);
    let finish = || {
        fs::write(directory(&cluster).with_extension("go"), "").expect("room");
        watch.line(soon())
    };
    assert_eq!(watch.line(soon()), "begins");
    for value in 2..=20 {
        change(&cluster, &format!("put app/a {value}"));
    }
    assert_eq!(finish(), "2 a:1");
    // The newest change can still be on its way.
    let has_newest = (0..3).any(|_| watch.line(soon()) == "begins" && finish() == "21 a:20");
    assert!(has_newest);
}

#[test]
fn a_failed_command_is_repeated_until_a_newer_state_comes() {
    let cluster = start_nodes(1);
    change(&cluster, "put app/a bad");
    let watch = watch(&cluster, &format!("{SHOW}; grep -q good a"));
    for _ in 0..3 {
        assert_eq!(watch.line(soon()), "2 a:bad");
    }
    change(&cluster, "put app/a good");
    eventually("the newer state", || watch.line(soon()) == "3 a:good");
    let ended = watch.interrupt(soon());
    assert!(ended.stderr.contains("failed for revision 2"), "{ended:?}");
    assert_eq!(ok(ended), "");
}

#[test]
fn the_watch_outlasts_an_outage_and_the_loss_of_history() {
    let mut cluster = start_nodes_with(1, &["--history-seconds", "1"]);
    change(&cluster, "put app/a 1; put app/b 1");
    let watch = watch(&cluster, SHOW);
    assert_eq!(watch.line(soon()), "2 a:1 b:1");
    cluster.stop(0);
    assert_eq!(
        once(&cluster, &["-p", "app/", "--timeout", "200ms"]).code,
        Some(3)
    );
    assert_eq!(read(directory(&cluster).join("a")), "1");
    watch.pause();
    cluster.start_node(0);
    cluster.wait_until_ready();
    change(&cluster, "put app/a 2; delete app/b");
    eventually("history moves on", || {
        change(&cluster, "put other 1");
        cluster
            .kvctl()
            .run(&["get", "-p", "app/", "--at-revision", "3"])
            .code
            == USAGE
    });
    watch.resume();
    let line = watch.line(soon());
    assert!(line.ends_with(" a:2"), "{line}");
}

#[test]
fn a_kill_leaves_a_whole_state_and_frees_the_directory() {
    let cluster = start_nodes(1);
    let into = directory(&cluster);
    let set_all = |value: usize| {
        let puts = Vec::from_iter((0..60).map(|number| format!("put app/{}/{number} {value}", number % 3)));
        change(&cluster, &puts.join("; "));
    };
    set_all(0);
    for round in 1..=4 {
        let watch = watch(&cluster, "echo ready");
        assert_eq!(watch.line(soon()), "ready");
        let second = once(&cluster, &["-p", "app/"]);
        assert!(
            second.code == USAGE && second.stderr.contains("another kvctl watch"),
            "{second:?}"
        );
        set_all(round);
        drop(watch);
        let values =
            Vec::from_iter((0..60).map(|number| read(into.join(format!("{}/{number}", number % 3)))));
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
    }
    fs::create_dir(into.join("..raftkv-9-unfinished")).expect("room");
    symlink("..raftkv-9-unfinished", into.join("..raftkv-9-unfinished.link")).expect("room");
    ok(once(&cluster, &["-p", "app/"]));
    assert_eq!(
        names(&into)[3..],
        ["0", "1", "2"],
        "besides the link and two states"
    );
}

#[test]
fn no_key_leaves_the_directory_or_replaces_another_file() {
    let cluster = start_nodes(1);
    let (into, outside) = (directory(&cluster), cluster.directory().join("outside"));
    for folder in [&into, &outside] {
        fs::create_dir(folder).expect("room");
    }
    fs::write(into.join("mine"), "mine").expect("room");
    symlink(&outside, into.join("door")).expect("room");
    let (absolute, long) = (format!("{}/x", outside.display()), "n".repeat(256));
    let too_long = vec!["n".repeat(254); 16].join("/") + "/overlong";
    let hostile = [
        "",
        "../outside/x",
        "a/../../outside/x",
        &absolute,
        "door/x",
        "mine",
        "..data",
        "..data/x",
        "..raftkv-1",
        "a//b",
        "a/",
        "zero\\0",
        &long,
        &too_long,
        "both",
    ];
    let puts = hostile.iter().chain(&["both/file", ".env", "good"]);
    change(
        &cluster,
        &Vec::from_iter(puts.map(|path| format!("put \"app/{path}\" 1"))).join("; "),
    );

    let printed = once(&cluster, &["-p", "app/", "--", "echo", "ran"]);
    assert_eq!(
        (printed.code, printed.stdout.as_str()),
        (CONDITION_FAILED, ""),
        "{printed:?}"
    );
    assert_eq!(
        printed.stderr.matches("kvctl: left out app/").count(),
        hostile.len(),
        "{printed:?}"
    );
    assert_eq!(names(&into)[2..], [".env", "both", "door", "good", "mine"]);
    assert_eq!(names(&outside), [""; 0]);
    assert_eq!(
        (read(into.join("mine")), read(into.join("both/file"))),
        ("mine".into(), "1".into())
    );

    let watch = watch(&cluster, "echo ready");
    assert_eq!(watch.line(soon()), "ready");
    change(&cluster, "put app/good 2");
    assert_eq!(watch.line(soon()), "ready");
    ok(cluster.kvctl().run(&["delete", "-p", "app/"]));
    assert_eq!(watch.line(soon()), "ready");
    assert_eq!(names(&into)[3..], ["door", "mine"]);
    assert_eq!(
        watch.interrupt(soon()).stderr,
        printed.stderr + "kvctl: no key has the prefix app/, so the directory has no files\n",
        "each key is reported once"
    );
}

#[test]
fn a_lock_that_is_named_after_a_key_leaves_its_file_alone() {
    let cluster = start_nodes(1);
    let into = directory(&cluster);
    change(&cluster, "put app/db 1");
    let holder = ["lock", "app/db", "--", "sh", "-c", "echo held; exec sleep 600"];
    let holder = cluster.kvctl().start(&holder);
    assert_eq!(holder.line(soon()), "held");
    ok(cluster.kvctl().run(&["set", "app/hosts/a", "2", "--ttl", "1h"]));
    assert_eq!(ok(once(&cluster, &["-p", "app/"])), "");
    assert_eq!([read(into.join("db")), read(into.join("hosts/a"))], ["1", "2"]);
    holder.interrupt(soon());
}

#[test]
#[cfg(target_os = "linux")]
fn folders_pass_on_the_group_of_the_directory() {
    use std::os::unix::fs::PermissionsExt;

    let cluster = start_nodes(1);
    let into = directory(&cluster);
    fs::create_dir(&into).expect("room");
    fs::set_permissions(&into, fs::Permissions::from_mode(0o2750)).expect("our directory");
    change(&cluster, "put app/db/password 1");
    ok(once(&cluster, &["-p", "app/", "--mode", "440"]));
    let modes = ["..data", "db"].map(|path| into.join(path).metadata().expect(path).mode() & 0o7777);
    assert_eq!(modes, [0o2750, 0o2750]);
}

#[test]
fn once_writes_private_files_and_keeps_them_if_the_prefix_is_wrong() {
    let cluster = start_nodes(1);
    let into = directory(&cluster);
    change(&cluster, "put app/db/password 1");
    let modes =
        || ["..data", "db", "db/password"].map(|path| into.join(path).metadata().expect(path).mode() & 0o777);
    assert_eq!(ok(once(&cluster, &["-p", "app/"])), "");
    assert_eq!(modes(), [0o700, 0o700, 0o400]);
    ok(once(&cluster, &["-p", "app/", "--mode", "660"]));
    assert_eq!(modes(), [0o750, 0o750, 0o660]);
    assert_eq!(into.metadata().expect("a directory").mode() & 0o777, 0o711);
    assert_eq!(
        once(&cluster, &["-p", "app/", "--", "sh", "-c", "exit 7"]).code,
        Some(7)
    );

    assert_eq!(once(&cluster, &["-p", "mistyped/"]).code, Some(1));
    for flags in [
        &["-p", ""][..],
        &["-p", "app"],
        &["app/"],
        &["-p", "app/", "--mode", "4755"],
    ] {
        assert_eq!(once(&cluster, flags).code, USAGE, "{flags:?}");
    }
    assert_eq!(read(into.join("db/password")), "1");

    fs::remove_file(into.join("..data")).expect("a link");
    symlink("..2026_01_01", into.join("..data")).expect("room");
    let refused = once(&cluster, &["-p", "app/"]);
    assert!(
        refused.code == USAGE && refused.stderr.contains("another program"),
        "{refused:?}"
    );
}

#[test]
fn a_watch_says_that_its_prefix_is_empty() {
    let cluster = start_nodes(1);
    let watch = watch(&cluster, "echo reloaded");
    assert_eq!(watch.line(soon()), "reloaded");
    let printed = watch.interrupt(soon());
    assert!(
        printed.stderr.contains("no key has the prefix app/"),
        "{printed:?}"
    );
}
