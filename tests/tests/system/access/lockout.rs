//! Mistakes with users and TLS do not pass silently.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use raftkv_harness::{Binaries, Cluster, Kvctl, Printed, eventually, ok};
use serde_json::{Value, json};

const LOCKOUT: &str = "no administrator has a password or a token";

/// Runs a command line whose arguments contain no spaces. Standard input has the password `secret`.
fn run(kvctl: &Kvctl, line: &str) -> Printed {
    kvctl.run_with_input(&line.split(' ').collect::<Vec<_>>(), b"secret\n")
}

/// Runs a command that succeeds, and returns its warnings.
#[track_caller]
fn warnings(kvctl: &Kvctl, line: &str) -> String {
    let printed = run(kvctl, line);
    assert_eq!(printed.code, Some(0), "{line}: {printed:?}");
    printed.stderr
}

/// Runs a command that is refused, and returns its message.
#[track_caller]
fn refusal(kvctl: &Kvctl, line: &str) -> String {
    let printed = run(kvctl, line);
    assert_eq!(printed.code, Some(2), "{line}: {printed:?}");
    printed.stderr
}

/// Prepares a program that finds `kvctl` and `server` by their names.
fn with_programs(program: &str, directory: &Path) -> Command {
    let programs = Binaries::get().kvctl.parent().expect("a directory").display();
    let mut command = Command::new(program);
    let path = std::env::var("PATH").unwrap_or_default();
    command
        .env("PATH", format!("{programs}:{path}"))
        .env("SHELL", "/bin/sh");
    command.env("RAFTKV_LOG_SEGMENT_MIB", "1").current_dir(directory);
    command
}

/// Returns the exit code, and both outputs.
fn finish(command: &mut Command, typed: &str) -> (Option<i32>, String) {
    let command = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    // A command that asks nothing may have ended already.
    let _ = child.stdin.take().expect("a pipe").write_all(typed.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

fn on_terminal(cluster: &Cluster, line: &str, typed: &str) -> (Option<i32>, String) {
    let mut script = with_programs("script", cluster.directory());
    script.env("KVCTL_ENDPOINTS", &cluster.endpoints()[0]);
    finish(
        script.args(["-qec", &format!("kvctl {line}"), "/dev/null"]),
        typed,
    )
}

#[test]
fn enabling_without_a_login_asks_on_a_terminal_and_is_refused_elsewhere() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    let refused = run(&kvctl, "auth enable");
    assert!(
        refused.code == Some(4) && !refused.stderr.contains(LOCKOUT),
        "{refused:?}"
    );
    ok(run(&kvctl, "user add root --no-password --role root"));
    let (code, screen) = on_terminal(&cluster, "auth enable", "n\n");
    assert!(code == Some(2) && screen.contains(LOCKOUT), "{screen}");
    assert!(refusal(&kvctl, "auth enable").contains(LOCKOUT));
    assert!(ok(run(&kvctl, "auth status")).contains("disabled"));
    assert_eq!(warnings(&kvctl, "auth enable --force"), "");
    assert!(ok(run(&kvctl, "auth status")).contains("enabled"));
}

#[test]
fn the_removal_of_the_last_login_of_the_administrators_is_noticed() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    for line in [
        "user add root --role root",
        "user add ops --role root",
        "user add app",
        "auth enable",
    ] {
        assert_eq!(warnings(&kvctl, line), "");
    }
    let token = ok(run(&kvctl, "--user ops:secret token issue ops --name spare"));
    assert_eq!(
        warnings(&kvctl, "--user ops:secret user passwd root --no-password"),
        ""
    );
    let asks = |login: &str, line: &str| {
        let (code, screen) = on_terminal(&cluster, &format!("{login} {line}"), "n\n");
        assert!(code == Some(2) && screen.contains(LOCKOUT), "{line}: {screen}");
        assert!(refusal(&kvctl, &format!("{login} {line}")).contains(LOCKOUT));
    };
    asks("--user ops:secret", "user delete ops");
    asks("--user ops:secret", "user revoke ops root");
    let denied = run(&kvctl, "--user app:secret user delete ops");
    assert!(
        denied.code == Some(2) && !denied.stderr.contains(LOCKOUT),
        "{denied:?}"
    );

    let by_token = format!("--token {}", token.trim());
    assert_eq!(
        warnings(&kvctl, &format!("{by_token} user passwd ops --no-password")),
        ""
    );
    asks(&by_token, "token revoke spare");
    ok(run(&kvctl, &format!("{by_token} user passwd root")));
    assert_eq!(warnings(&kvctl, "--user root:secret token revoke spare"), "");
    asks("--user root:secret", "user passwd root --no-password");
    assert_eq!(
        warnings(
            &kvctl,
            "--user root:secret user passwd root --no-password --force"
        ),
        ""
    );
}

#[test]
fn a_grant_prints_its_keys_and_doubts_patterns_folders_and_lists() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    ok(run(&kvctl, "role add r"));
    let granted = run(&kvctl, "role grant r read,write --prefix app/");
    assert_eq!(granted.stderr, "");
    assert_eq!(
        ok(granted),
        "auth revision 3\nrole r may read,write prefix app/\n"
    );
    let document: Value =
        serde_json::from_str(&ok(run(&kvctl, "role grant r read k -o json"))).expect("JSON");
    let permission = json!({"key": "k", "read": true, "write": false});
    assert_eq!(
        document,
        json!({"auth_revision": 4, "role": "r", "permission": permission})
    );
    let file = cluster.directory().join("access");
    std::fs::write(&file, "shop read shop/,shared/\nshop write pay\n").expect("room");
    let import = format!("auth import {}", file.display());
    assert!(warnings(&kvctl, &format!("{import} --dry-run")).contains("line 1 has a comma"));
    for (line, doubt, flag) in [
        (import.as_str(), "line 1 has a comma", "--force"),
        (import.as_str(), "the prefix pay, which also", "--force"),
        (
            "role grant r read --prefix pay",
            "the prefix pay, which also",
            "--force",
        ),
        ("auth public a/ v1", "the prefix v1, which also", "--force"),
        ("auth public a/ ", "read all keys", "--all"),
        (
            "role grant r read app/*",
            "only the key app/*: * is no wildcard",
            "--force",
        ),
        ("role grant r read app/", "need --prefix", "--force"),
        ("role grant r read -p app/,shared/", "a comma", "--force"),
        ("auth public a/ b/*", "only the prefix b/*", "--force"),
        ("role grant r read --prefix=", "permits all keys", "--all"),
    ] {
        let before = ok(run(&kvctl, "auth status"));
        // The space at the end of a line stands for an empty argument.
        let typed = line
            .strip_suffix(' ')
            .map_or(line.to_owned(), |start| format!("{start} ''"));
        let (code, screen) = on_terminal(&cluster, &typed, "n\n");
        assert!(code == Some(2) && screen.contains(doubt), "{line}: {screen}");
        let message = refusal(&kvctl, line);
        assert!(message.contains(doubt) && message.contains(flag), "{message}");
        assert_eq!(ok(run(&kvctl, "auth status")), before);
        assert!(!warnings(&kvctl, &format!("{line} {flag}")).contains(doubt));
    }
    assert_eq!(warnings(&kvctl, "role grant r read --from a --to b"), "");
    ok(run(&kvctl, "auth public a/ --all"));
    assert!(ok(run(&kvctl, "auth status")).ends_with("prefix a/\n"));
}

#[test]
fn the_health_check_of_compose_needs_a_ready_node_and_no_login() {
    let mut cluster = Cluster::start(2);
    let compose = include_str!("../../../../deploy/compose.yaml");
    let words = compose
        .split_once("test: [CMD, kvctl, ")
        .expect("a health check")
        .1;
    let line = words.split_once(']').expect("its end").0.replace([',', '"'], "");
    let line = line.replace(":8080", &format!(":{}", cluster.node(0).http_port()));
    let (directory, endpoint) = (cluster.directory().to_owned(), cluster.endpoints().remove(0));
    let is_healthy = || {
        let mut kvctl = with_programs("kvctl", &directory);
        finish(kvctl.env("KVCTL_ENDPOINTS", &endpoint).args(line.split(' ')), "").0 == Some(0)
    };
    assert!(is_healthy());
    let kvctl = cluster.kvctl();
    ok(run(&kvctl, "user add root --role root"));
    ok(run(&kvctl, "auth enable"));
    assert!(is_healthy());
    cluster.node_mut(1).kill9();
    eventually("a node without a majority is not healthy", || !is_healthy());
}
