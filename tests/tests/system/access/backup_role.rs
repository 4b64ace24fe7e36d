//! The role `raftkv:backup` permits backups and archiving, and nothing else.

use std::process::{Command, Stdio};

use raftkv_harness::{Binaries, Cluster, agent, eventually, ok};

use super::assert_denied;
use super::rate_limits::{as_root, run};
use crate::start_nodes;

/// The statuses and bodies of a backup over HTTP and of etcd's `Snapshot`.
fn http_backups(cluster: &Cluster, token: &str) -> [(u16, String); 2] {
    let bearer = format!("Bearer {token}");
    let backup = agent().get(cluster.url(0, "/v1/backup"));
    let snapshot = agent().post(cluster.url(0, "/v3/maintenance/snapshot"));
    [
        backup.header("authorization", &bearer).call(),
        snapshot.header("authorization", &bearer).send("{}"),
    ]
    .map(|response| {
        let mut response = response.expect("an answer");
        let body = response.body_mut().read_to_vec().expect("a body");
        (response.status().as_u16(), String::from_utf8_lossy(&body).into())
    })
}

#[test]
fn the_role_permits_backups_in_every_interface_and_nothing_else() {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    ok(as_root(&cluster, "set secret 1"));
    ok(as_root(
        &cluster,
        "user add archiver --role raftkv:backup --no-password",
    ));
    let token = ok(as_root(&cluster, "token issue archiver"));
    let (token, kvctl) = (token.trim(), cluster.kvctl());
    let as_archiver = |line: &str| run(&kvctl, &format!("--token {token} {line}"));
    let [file, archive] =
        ["file", "archive"].map(|name| cluster.directory().join(name).display().to_string());

    ok(as_archiver(&format!("backup {file}")));
    ok(as_archiver(&format!("backup {file} --stale")));
    let [(status, _), (_, snapshot)] = http_backups(&cluster, token);
    assert_eq!(status, 200);
    assert!(snapshot.contains("\"blob\"") && !snapshot.contains("\"error\""));

    let mut archiver = Command::new(&Binaries::get().kvctl)
        .args(["archive", "run", &archive, "--interval=100ms", "--token", token])
        .args(["--endpoints", &cluster.endpoints().join(",")])
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    eventually(
        "a restorable archive and its report, or the end of the archiver",
        || {
            let is_reported = cluster.node(0).metric("raftkv_archive_lag_seconds").is_some();
            let has_ended = archiver.try_wait().expect("a child").is_some();
            has_ended || (is_reported && kvctl.run(&["archive", "status", &archive]).code == Some(0))
        },
    );
    let ended = archiver.try_wait().expect("a child");
    drop((archiver.kill(), archiver.wait()));
    assert_eq!(ended, None);

    for line in [
        "get secret",
        "set secret 2",
        "watch secret",
        "history secret",
        "lease list",
        "user list",
        "user grant archiver root",
        "token issue root",
        "limit set --for-user root --rate 0",
        "member remove n9",
        "top",
    ] {
        assert_denied(&as_archiver(line));
    }

    ok(as_root(&cluster, "user revoke archiver raftkv:backup"));
    let refused = as_archiver(&format!("backup {file}"));
    assert!(
        refused.stderr.contains("without the role raftkv:backup"),
        "{refused:?}"
    );
    let [(status, _), (_, snapshot)] = http_backups(&cluster, token);
    assert_eq!(status, 403);
    assert!(snapshot.contains("permission denied"), "{snapshot}");
}

#[test]
fn the_setup_of_a_backup_user_can_be_repeated() {
    let mut cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let set_up = |login: &[&str], password: &str| {
        let line = ["auth", "setup", "--backup-user=archiver", "--timeout=60s"];
        ok(kvctl.run_with_input(&[login, &line].concat(), password.as_bytes()))
    };
    set_up(&[], "first");
    assert!(ok(run(&kvctl, "auth status")).contains("disabled"));
    cluster.enable_users();
    let root = ["--token", cluster.token().expect("a token")];
    assert_eq!(set_up(&root, "second"), set_up(&root, "second"));
    assert!(ok(run(&kvctl, "--user archiver:second whoami")).contains("raftkv:backup"));
}
