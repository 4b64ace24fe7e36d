//! Tests of the commands with which a script brings a cluster into a given state.

use raftkv_harness::{Cluster, Kvctl, Links, Printed, eventually, ok};

use super::wait_for_voters;

fn run(kvctl: &Kvctl, line: &str) -> Printed {
    kvctl.run(&line.split(' ').collect::<Vec<_>>())
}

/// Sets the voters, and checks the printed members.
#[track_caller]
fn set_voters(kvctl: &Kvctl, names: &[&str]) {
    let printed = ok(run(kvctl, &format!("member set --wait 60s {}", names.join(" "))));
    let rows = printed
        .lines()
        .map(|line| line.split_whitespace().take(2).collect());
    let mut rows: Vec<Vec<&str>> = rows.collect();
    rows.sort();
    let expected: Vec<_> = names.iter().map(|name| vec![*name, "voter"]).collect();
    assert_eq!(rows, expected);
}

#[test]
fn a_single_node_without_peers_admits_no_member() {
    let mut cluster = Cluster::start(1);
    cluster.start_joining(0);
    let refused = run(&cluster.kvctl(), "member add n2");
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.stderr.contains("as in --peers n2="), "{refused:?}");
    // Without --wait, this does not take the five minutes that a node may need to catch up.
    let refused = run(&cluster.kvctl(), "member set n1 n2");
    assert!(refused.stderr.contains("after 15s"), "{refused:?}");
}

#[test]
fn member_set_grows_and_shrinks_a_cluster() {
    let mut cluster = Cluster::start_to_grow();
    cluster.start_joining(0);
    cluster.start_joining(0);
    let names: Vec<_> = cluster
        .nodes()
        .iter()
        .map(|node| node.name().to_owned())
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let kvctl = cluster.kvctl();
    set_voters(&kvctl, &names);
    set_voters(&kvctl, &names);

    for (flag, cause) in [
        ("--timeout=1s", "no new node named typo"),
        ("--remove-only", "typo is not a voter"),
    ] {
        let refused = run(&kvctl, &format!("member set {flag} --wait 3s {} typo", names[0]));
        assert_eq!(refused.code, Some(5), "{refused:?}");
        assert!(refused.stderr.contains(cause), "{refused:?}");
    }
    assert_eq!(run(&kvctl, "member set a,b").code, Some(2));
    assert_eq!(run(&kvctl, "member set n1 n2 n2").code, Some(2));
    wait_for_voters(cluster.node(0), &names);

    // The leader and a stopped member leave.
    cluster.stop(2);
    set_voters(&kvctl, &names[1..2]);
}

#[test]
fn auth_setup_can_be_repeated_and_changes_only_a_different_password() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.kvctl();
    let setup = |login: &[&str], password: &str| {
        let command = [&["auth", "setup", "--timeout=60s"], login].concat();
        kvctl.run_with_input(&command, password.as_bytes())
    };
    // An earlier attempt has left the user without its role.
    ok(run(&kvctl, "user add root --no-password"));
    let first = ok(setup(&[], "first"));
    assert_eq!(run(&kvctl, "set a b").code, Some(2));
    assert_eq!(ok(setup(&[], "first")), first);
    assert_eq!(setup(&[], "second").code, Some(2));
    assert_ne!(ok(setup(&["--user=root:first"], "second")), first);
    ok(run(&kvctl, "--timeout=60s --user=root:second set a b"));
}

#[test]
fn a_file_with_only_root_keeps_clients_out_and_can_stay() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &["--access", "access"]);
    let file = cluster.directory().join("access");
    let kvctl = cluster.kvctl();
    let created = ok(run(&kvctl, "token for-access-file root"));
    let (token, line) = created.split_once('\n').expect("two lines");
    std::fs::write(&file, format!("root admin\n{line}")).expect("written");
    cluster.start_all();
    ok(run(&kvctl, "status --wait 60s"));
    assert_eq!(run(&kvctl, "set a b").code, Some(2));
    let setup = ["auth", "setup", "--timeout=60s", "--token", token];
    ok(kvctl.run_with_input(&setup, b"secret"));
    let warns = || run(&kvctl, "status").stderr.contains("--access is ignored");
    eventually("the warning about the token", warns);
    std::fs::write(&file, "root admin\n").expect("written");
    eventually("its end", || !warns());
}

#[test]
fn a_removed_node_stays_out_and_keeps_its_files_until_it_is_added() {
    let mut cluster = Cluster::start(3);
    let kvctl = Kvctl::of(&cluster.nodes()[..2]);
    ok(run(&kvctl, "--timeout=60s set key value"));
    for (round, is_restarted) in [(1, false), (2, true)] {
        set_voters(&kvctl, &["n1", "n2"]);
        if is_restarted {
            cluster.stop(2);
            cluster.node_mut(2).start();
        }
        eventually("the advice", || {
            let ready = cluster.node(2).ready();
            ready.is_err_and(|reason| reason.contains("removed") && reason.contains("kvctl member add n3"))
        });
        let aside = cluster.data_directory(2).join(format!("damaged.{round}"));
        assert!(!aside.exists());
        wait_for_voters(cluster.node(0), &["n1", "n2"]);

        set_voters(&kvctl, &["n1", "n2", "n3"]);
        cluster.wait_until_ready();
        assert_eq!(cluster.get(2, "key").body["value"], "value");
        assert!(aside.join("identity").exists());
    }
}
