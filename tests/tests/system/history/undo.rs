//! Undo with leases and times to live, and the output of kvctl. The submodules test lists of revisions, users with
//! few rights, and undos of several transactions.

mod few_rights;
mod large;
mod revisions;

use std::io::Write;
use std::process::{Command, Stdio};

use raftkv_client::connection::Connection;
use raftkv_client::{KeySpan, Revision, UndoAction};
use raftkv_harness::{Binaries, Cluster, PATIENCE, Printed, eventually, ok};
use raftkv_protocol::{
    At, Exchange, Limits, Request, RequestId, UndoCapacity, UndoOptions, UndoStep, UndoSubject,
};
use serde_json::{Value, json};

use crate::client::{client, run};
use crate::history::{column, read, timeless, write};
use crate::start_nodes;

/// A shell command in which `kvctl` connects to the cluster.
fn command(cluster: &Cluster, line: &str) -> Command {
    let programs = Binaries::get().kvctl.parent().expect("a directory").display();
    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("exec {line}")])
        .env(
            "PATH",
            format!("{programs}:{}", std::env::var("PATH").expect("a path")),
        )
        .env("KVCTL_ENDPOINTS", cluster.endpoints().join(","))
        .envs([("TERM", "xterm"), ("SHELL", "/bin/sh")])
        .env_remove("NO_COLOR")
        .env("TMPDIR", cluster.directory())
        .current_dir(cluster.directory())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn shell_with_input(cluster: &Cluster, line: &str, input: &str) -> Printed {
    let mut child = command(cluster, line).spawn().expect("bash runs");
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input.as_bytes())
        .expect("written");
    child.wait_with_output().expect("it ends").into()
}

fn shell(cluster: &Cluster, line: &str) -> Printed {
    shell_with_input(cluster, line, "")
}

/// The command at the end of a message.
#[track_caller]
fn advice(message: &str) -> &str {
    message.rsplit_once(", use ").expect(message).1
}

/// Deletes all history, as a client of etcd does.
fn compact(cluster: &Cluster) {
    let revision = cluster.set(0, "mark", "").revision();
    write(cluster, "/v3/kv/compaction", &json!({ "revision": revision }));
}

fn set(cluster: &Cluster, key: &str, value: &str, mut lifetime: Value) -> Value {
    (lifetime["key"], lifetime["value"]) = (key.into(), value.into());
    write(cluster, "/set", &lifetime)["revision"].clone()
}

fn lease(cluster: &Cluster) -> Value {
    json!({ "lease": write(cluster, "/v1/leases", &json!({"ttl_seconds": 600}))["id"] })
}

fn actions(cluster: &Cluster, (to, until): (&Value, &Value), apply: bool, force: Force) -> Value {
    let force = matches!(force, Force::Yes);
    let body = json!({
        "prefix": "", "all": true, "to_revision": to, "until_revision": until, "apply": apply, "force": force,
    });
    column(&write(cluster, "/v1/undo", &body)["keys"], "/action")
}

#[derive(Clone, Copy)]
enum Force {
    No,
    Yes,
}

#[test]
fn no_key_is_taken_from_a_lease() {
    let cluster = start_nodes(1);
    let lease = lease(&cluster);
    cluster.set(0, "a", "none");
    let to = set(&cluster, "b", "none", json!({}));
    set(&cluster, "a", "holder", lease.clone());
    cluster.set(0, "b", "changed");
    let until = set(&cluster, "c", "created", json!({}));
    set(&cluster, "b", "holder", lease.clone());
    let last = set(&cluster, "c", "holder", lease);
    for (apply, force) in [(false, Force::Yes), (true, Force::No), (true, Force::Yes)] {
        assert_eq!(
            actions(&cluster, (&to, &until), apply, force),
            json!(["leased", "leased", "leased"])
        );
    }
    let skipped = shell(&cluster, &format!("kvctl undo a --to {to} --apply"));
    assert_eq!(skipped.code, Some(4), "{skipped:?}");
    assert_eq!(read(&cluster, 0, "/status")["revision"], last);
}

/// Takes back all keys. `interfere` runs before each transaction that writes, with its number. Returns the actions, and
/// the revisions that the undo has written.
fn undo_beside(cluster: &Cluster, force: Force, interfere: impl Fn(u32)) -> (Vec<UndoAction>, String) {
    run(async {
        let page = client(cluster)
            .diff(KeySpan::all(), Revision(1))
            .next_page()
            .await;
        let differences = page.expect("read").expect("a page").differences;
        let subject = UndoSubject::between(KeySpan::all(), At::Revision(Revision(1)), None);
        let (apply, force) = (true, matches!(force, Force::Yes));
        let capacity = UndoCapacity::new(Limits::default());
        let mut step = UndoStep::new(UndoOptions { apply, force }, capacity, &subject, &differences);
        let address = cluster.endpoints()[0].as_str().into();
        let mut connection = Connection::open(address, None, PATIENCE)
            .await
            .expect("a connection");
        let (mut ids, mut attempts) = (1.., 1..);
        while let Some(request) = step.request().expect("it is small") {
            if matches!(&request, Request::Write(command) if !command.only_reads()) {
                interfere(attempts.next().expect("a number"));
            }
            let id = RequestId(ids.next().expect("a number"));
            connection.enqueue(id, PATIENCE, &request).expect("it is small");
            let (_, response) = loop {
                match connection.next_response().expect("a valid answer") {
                    Some(response) => break response,
                    None => connection.drive().await.expect("an open connection"),
                };
            };
            step.accept(&response.outcome.expect("success"))
                .expect("the right answer");
        }
        let actions = step.effects().iter().map(|effect| effect.action);
        (actions.collect(), step.written().to_string())
    })
}

#[test]
fn a_change_between_check_and_write_is_noticed() {
    for (force, expected) in [
        (Force::No, UndoAction::Conflict),
        (Force::Yes, UndoAction::Delete),
    ] {
        let cluster = start_nodes(1);
        for key in ["a", "b", "c"] {
            cluster.set(0, key, "");
        }
        let (actions, written) = undo_beside(&cluster, force, |attempt| {
            if attempt == 1 {
                set(&cluster, "a", "holder", lease(&cluster));
                cluster.set(0, "b", "later");
            }
        });
        assert_eq!(actions, [UndoAction::Leased, expected, UndoAction::Delete]);
        assert_eq!(written, "7");
        assert_eq!(cluster.get(0, "a").body["value"], "holder");
    }
}

#[test]
fn busy_clients_neither_split_an_undo_nor_hold_it_up() {
    let cluster = start_nodes(1);
    for key in ["1", "2", "3", "4", "heartbeat"] {
        cluster.set(0, key, "");
    }
    let (actions, written) = undo_beside(&cluster, Force::No, |attempt| {
        cluster.set(0, "heartbeat", "");
        cluster.set(0, &attempt.to_string(), "later");
    });
    let (conflict, delete) = (UndoAction::Conflict, UndoAction::Delete);
    assert_eq!(actions, [conflict, conflict, conflict, delete, delete]);
    assert_eq!(written, "13");
}

#[test]
fn a_time_to_live_is_restored_unless_it_was_only_renewed() {
    let cluster = start_nodes(1);
    let kvctl = |line: &str| shell(&cluster, &format!("kvctl {line}"));
    let remaining = |key: &str| {
        read(&cluster, 0, &format!("/v1/history?key={key}"))["changes"][0]["remaining_seconds"].as_f64()
    };
    ok(kvctl("set renewed v --ttl 600s"));
    ok(kvctl("set c v --ttl 30d"));
    ok(kvctl("set c v --ttl 5h"));
    let preview = ok(kvctl("undo c --to 3"));
    assert_eq!(preview, "restore c\n  @ time to live: 5h left -> 30d left\n");
    assert_eq!(
        timeless(&ok(kvctl("history c -n 1"))),
        "changed at revision 4, time to live: 5h left\n"
    );
    let applied = kvctl("undo c --to 3 --apply");
    assert!(remaining("c") > Some(29.0 * 86400.0));
    ok(shell(&cluster, advice(&applied.stderr)));
    assert!((Some(17_000.0)..Some(19_000.0)).contains(&remaining("c")));

    eventually("more time than the tolerance of a diff", || {
        remaining("renewed") < Some(598.5)
    });
    ok(kvctl("set renewed v --ttl 600s"));
    assert_eq!(ok(kvctl("diff renewed --from 2")), "");
}

#[test]
fn the_older_value_with_another_lifetime_is_a_conflict() {
    let cluster = start_nodes(1);
    let ttl = |seconds: u64| json!({ "ttl_seconds": seconds });
    // The keys between them make the current values need several reads.
    for key in ["a1", "a2", "a3", "b1", "b2", "a"] {
        cluster.set(0, key, "old");
    }
    set(&cluster, "b", "old", ttl(6000));
    let to = set(&cluster, "c", "old", ttl(6000));
    let [.., until] = ["a", "b", "c"].map(|key| set(&cluster, key, "new", json!({})));
    for (key, lifetime) in [("a", ttl(600)), ("b", ttl(600)), ("c", json!({}))] {
        set(&cluster, key, "old", lifetime);
    }
    for (force, action) in [
        (Force::No, "conflict"),
        (Force::Yes, "restore"),
        (Force::No, "none"),
    ] {
        for apply in [false, true] {
            assert_eq!(
                actions(&cluster, (&to, &until), apply, force),
                json!([action, action, action])
            );
        }
    }
}

#[test]
fn a_forced_preview_shows_the_current_value_and_printed_commands_work() {
    let cluster = start_nodes(1);
    let endpoint = &cluster.endpoints()[0];
    let cases = [
        ("f", "f"),
        ("-it's $x", r#"-- "-it's \$x""#),
        ("-\n\\'é", r"--prefix=$'-\n\\\'é'"),
    ];
    for (key, typed) in cases {
        let [to, until, _] = ["1", "2", "3"].map(|value| set(&cluster, key, value, json!({})));
        let line = format!("kvctl undo --endpoints={endpoint} --to {to} --until {until} --force {typed}");
        let mut printed = shell(&cluster, &line);
        assert!(printed.stdout.ends_with("\n  - 3\n  + 1\n"), "{printed:?}");
        for expected in ["1\n", "3\n"] {
            let line = advice(&printed.stderr);
            assert!(line.contains(endpoint), "{line}");
            printed = shell(&cluster, line);
            assert_eq!(ok(cluster.kvctl().run(&["get", "--", key])), expected);
        }
    }
}

#[test]
fn an_undo_of_all_keys_asks_on_a_terminal_and_is_refused_elsewhere() {
    let cluster = start_nodes(1);
    let undo = "kvctl undo --prefix \"$UNSET\" --to 1 --apply";
    let on_terminal = |flag| format!("script -qec 'stty cols 200 rows 24; {undo} {flag}' /dev/null");
    for (line, input, is_named, status) in [
        (on_terminal(""), "n\n", true, 200),
        (on_terminal(""), "y\n", true, 404),
        (on_terminal("--all"), "", false, 404),
        (undo.to_owned(), "", true, 200),
    ] {
        cluster.set(0, "k", "v");
        let printed = shell_with_input(&cluster, &line, input);
        let screen = printed.stdout + &printed.stderr;
        assert_eq!(cluster.get(0, "k").status, status, "{screen}");
        assert_eq!(
            screen.contains("all keys restores 0 keys and deletes 1 key"),
            is_named,
            "{screen}"
        );
        assert_eq!(screen.contains("1/1 keys"), status == 404, "progress: {screen}");
    }
}

#[test]
fn a_time_beyond_history_refuses_an_undo_and_a_diff_that_is_not_forced() {
    let cluster = start_nodes(1);
    cluster.set(0, "k", "1");
    compact(&cluster);
    cluster.set(0, "k", "2");
    for keys in ["k", "-p ''"] {
        let refused = shell(&cluster, &format!("kvctl diff {keys} --ago 10m"));
        assert_eq!((refused.code, &*refused.stdout), (Some(2), ""), "{refused:?}");
        let diff = shell(&cluster, &format!("kvctl diff {keys} --ago 10m --force"));
        assert!(
            diff.stderr.contains("starts at the oldest revision, 3"),
            "{diff:?}"
        );
        assert_eq!(timeless(&ok(diff)), "changed k at revision 4\n  - 1\n  + 2\n");
    }
    assert_eq!(shell(&cluster, "kvctl diff k --from 2").code, Some(2));
    let undo = shell(&cluster, "kvctl undo k --ago 10m --apply");
    assert!(
        undo.stderr.contains("begins at revision 3: give a shorter time"),
        "{undo:?}"
    );
    assert_eq!(cluster.get(0, "k").body["value"], "2");
}

#[test]
fn a_time_before_the_cluster_existed_is_beyond_its_history() {
    let cluster = start_nodes(1);
    cluster.set(0, "app/k", "1");
    for flags in ["", "--apply"] {
        let undo = shell(&cluster, &format!("kvctl undo -p app/ --ago 10m {flags}"));
        assert_eq!(undo.code, Some(2), "{undo:?}");
        assert!(
            undo.stderr.contains("begins at revision 1: give a shorter time")
                && undo.stderr.contains("deletes every key"),
            "{undo:?}"
        );
    }
    assert_eq!(cluster.get(0, "app/k").body["value"], "1");
    let over_http = raftkv_harness::get(&cluster.url(0, "/v1/diff?prefix=app/&ago=10m"));
    assert_eq!(over_http.code(), Some("compacted"));
    let diff = shell(&cluster, "kvctl diff -p app/ --ago 10m --keys-only");
    assert!(
        diff.stderr.contains("starts at the oldest revision, 1"),
        "{diff:?}"
    );
    assert_eq!(timeless(&ok(diff)), "created app/k at revision 2\n");
}

#[test]
fn history_compares_json_by_field_and_shortens_binary_values() {
    let cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let difference = |old: &[u8], new: &[u8]| {
        for value in [old, new] {
            ok(kvctl.run_with_input(&["set", "k", "-"], value));
        }
        let printed = ok(kvctl.run(&["history", "k", "-n", "1"]));
        printed.lines().skip(1).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(
        difference(
            br#"{"z":"\", {", "a":[],"n":1.0}"#,
            br#"{"z":"\", {", "a":[],"n":2}"#
        ),
        [
            "    {",
            r#"      "z": "\\", {","#,
            r#"      "a": [],"#,
            r#"  -   "n": 1.0"#,
            r#"  +   "n": 2"#,
            "    }"
        ]
    );
    assert_eq!(difference(b"[1,2]", b"[1, 2]"), ["  - [1,2]", "  + [1, 2]"]);
    let binary = vec![0xff; 100_000];
    let removed = format!("  - {}... (100000 bytes in all)", r"\xff".repeat(64));
    assert_eq!(
        difference(&binary, &[&binary[..500], b"x"].concat()),
        ["  @ binary, from byte 501", &removed, "  + x (501 bytes in all)"]
    );
}

#[test]
fn an_undo_of_a_folder_names_the_flag_for_it() {
    let cluster = start_nodes(1);
    ok(shell(&cluster, "kvctl set app/a 1"));
    let printed = shell(&cluster, "kvctl undo app/");
    assert!(
        printed.code == Some(1) && printed.stderr.contains("use --prefix"),
        "{printed:?}"
    );
}
