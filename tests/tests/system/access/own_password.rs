//! The change of a user's own password, through each interface.

use std::{fs, thread};

use raftkv_client::Client;
use raftkv_harness::{PATIENCE, Reply, eventually, ok};
use serde_json::json;

use super::users_http::{Caller, add_users};
use crate::client::run;
use crate::{start_nodes, start_nodes_with};

fn change(caller: &Caller, current: &str, new: &str) -> Reply {
    caller.post(
        "/v1/password",
        &json!({"current_password": current, "new_password": new}),
    )
}

#[test]
fn a_change_needs_the_current_password_and_ends_the_other_logins() {
    let mut cluster = start_nodes_with(1, &["--log-format=json"]);
    let anybody = Caller::new(&cluster, 0, None);
    assert_eq!(
        change(&anybody, "a", "b").body["error"],
        "authentication is not enabled"
    );
    let root = Caller::new(&cluster, 0, Some(&add_users(&cluster)));
    let token = root.issue("alice");
    let by_token = Caller::new(&cluster, 0, Some(&token));
    let by_password = Caller::log_in(&cluster, 0, "alice", "alice").expect("a login");

    assert_eq!(change(&anybody, "alice", "stolen").status, 401);
    for wrong in ["", "root", &token] {
        let reply = change(&by_token, wrong, "stolen");
        assert_eq!(
            (reply.status, &reply.body["error"]),
            (403, &json!("the current password is wrong"))
        );
    }
    for unfit in ["", &"x".repeat(73)] {
        assert_eq!(change(&by_token, "alice", unfit).status, 400);
    }
    // etcd 3.5 refuses this too.
    let etcd = by_password.post(
        "/v3/auth/user/changepw",
        &json!({"name": "alice", "password": "stolen"}),
    );
    assert_eq!(etcd.body["message"], "etcdserver: permission denied");

    assert_eq!(change(&by_token, "alice", "hunter2").status, 200);
    assert_eq!(by_password.get("/v1/whoami").status, 401);
    assert_eq!(by_token.get("/v1/whoami").body["admin"], false);
    assert!(Caller::log_in(&cluster, 0, "alice", "alice").is_none());
    assert!(Caller::log_in(&cluster, 0, "alice", "hunter2").is_some());

    let mut round = 0;
    eventually("the limit of failed logins", || {
        round += 1;
        let guess = |number| change(&by_token, &format!("guess {round} {number}"), "stolen").status;
        thread::scope(|scope| {
            let guesses = Vec::from_iter((0..20).map(|number| scope.spawn(move || guess(number))));
            guesses.into_iter().any(|guess| guess.join().unwrap() == 429)
        })
    });
    root.done("/v1/users/password", &json!({"user": "alice", "password": null}));
    cluster.node_mut(0).log_until("without a password");
    let log = cluster.node(0).output();
    for parts in [
        [
            "audit: request",
            r#""action":"set password""#,
            r#""caller":"alice""#,
        ],
        [
            "audit: a login has failed",
            "the current password is wrong",
            r#""caller":"alice""#,
        ],
    ] {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(log.lines().any(has_all), "{parts:?}: {log}");
    }
    assert!(!log.contains("hunter2") && !log.contains("stolen"), "{log}");
}

/// The administrator computes one hash, and the user two. So the user's command, at a follower, usually comes second.
#[test]
fn a_change_never_overwrites_a_reset_or_a_new_user_of_the_same_name() {
    let cluster = start_nodes(3);
    let leader = cluster.leader().unwrap_or_default();
    let root = Caller::new(&cluster, leader, Some(&add_users(&cluster)));
    let set = |user, password| root.done("/v1/users/password", &json!({"user": user, "password": password}));
    for is_deleted in [false, true] {
        eventually("a change that the state machine refuses", || {
            set("alice", "old");
            let alice = Caller::new(&cluster, (leader + 1) % 3, Some(&root.issue("alice")));
            let reply = thread::scope(|scope| {
                let changing = scope.spawn(|| change(&alice, "old", "stolen"));
                set(if is_deleted { "root" } else { "alice" }, "reset");
                if is_deleted {
                    root.done("/v3/auth/user/delete", &json!({"name": "alice"}));
                    root.done(
                        "/v3/auth/user/add",
                        &json!({"name": "alice", "options": {"no_password": true}}),
                    );
                }
                changing.join().expect("an answer")
            });
            assert!(
                Caller::log_in(&cluster, leader, "alice", "stolen").is_none(),
                "{reply:?}"
            );
            reply
                .body
                .to_string()
                .contains("changed while the request was under way")
        });
    }
}

#[test]
fn kvctl_and_the_library_change_the_own_password() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = start_nodes(1);
    let token = Caller::new(&cluster, 0, Some(&add_users(&cluster))).issue("alice");
    let kvctl = |line: &str, input: &str| {
        let arguments = Vec::from_iter(line.split(' ').chain(["--timeout=60s"]));
        cluster.kvctl().run_with_input(&arguments, input.as_bytes())
    };
    ok(kvctl("--user alice:alice user passwd", "second\n"));
    ok(kvctl("--user alice:second user passwd alice", "third\n"));
    let file = cluster.directory().join("current");
    let with_file = format!(
        "--token {token} user passwd --current-password-file {}",
        file.display()
    );
    fs::write(&file, "second\n")?;
    for (line, message) in [
        (with_file.as_str(), "the current password is wrong"),
        (
            &format!("--token {token} user passwd"),
            "add --current-password-file",
        ),
        (
            &format!("--user alice:{token} user passwd"),
            "add --current-password-file",
        ),
        (
            &format!("{with_file} root"),
            "only for the user that is logged in",
        ),
        (
            "--user alice:third user passwd root",
            "reserved for administrators",
        ),
        (
            "--user alice:third user passwd alice --no-password",
            "only an administrator",
        ),
        ("--user alice:third user passwd --no-password", "<NAME>"),
        ("user passwd", "add --user NAME"),
    ] {
        let printed = kvctl(line, "stolen\n");
        assert!(
            printed.code == Some(2) && printed.stderr.contains(message),
            "{line}: {printed:?}"
        );
    }
    fs::write(&file, "third\n")?;
    ok(kvctl(&with_file, "fourth\n"));

    let builder = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
    let alice = builder.password("alice", "fourth").build()?;
    run(async {
        alice.auth().change_password("fourth", "fifth").await?;
        assert_eq!(alice.get("app/a").await?, None);
        Ok(())
    })
}
