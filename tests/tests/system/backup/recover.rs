//! `server recover`: the data of one node becomes a new cluster.

use raftkv_harness::{Cluster, Deadline, PATIENCE, Printed, delete, eventually, get, post, recover};
use serde_json::Value;

use crate::start_nodes;

/// First revision of a recovered cluster.
fn revision_in(printed: &str) -> u64 {
    let (_, rest) = printed
        .split_once("continues at revision ")
        .expect("the revision is printed");
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().expect("a revision")
}

fn cluster_id(cluster: &Cluster, k: usize) -> Value {
    get(&cluster.url(k, "/status")).body["cluster_id"].clone()
}

#[test]
fn a_survivor_becomes_a_new_cluster_with_all_that_was_acknowledged() {
    let mut cluster = start_nodes(3);
    for n in 0..50 {
        assert_eq!(cluster.set(0, &format!("k{n}"), &format!("v{n}")).status, 200);
    }
    assert_eq!(delete(&cluster.url(0, "/delete?key=k7")).status, 200);
    // The survivor must have all data, because no other node can be asked afterwards.
    eventually("the survivor has applied everything", || {
        get(&cluster.url(0, "/status")).body["revision"] == 52
    });
    let old = cluster_id(&cluster, 0);
    let old_epoch = cluster.get(0, "k1").headers["raftkv-history-epoch"].clone();
    (0..3).for_each(|k| cluster.stop(k));

    let data_dir = cluster.data_directory(0);
    let Printed {
        code,
        stdout: printed,
        stderr: said,
    } = recover(&data_dir, &["--new-cluster"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(printed.contains("n1 is now the only member"), "{printed}");
    // Far above revision 52, because lost writes may have had the next ones.
    let recovered = revision_in(&printed);
    assert!(
        recovered > 1_000_000_000_000 && recovered % 1_000_000 == 52,
        "{printed}"
    );

    cluster.node_mut(0).remove_flag("--peers");
    cluster.start_node(0);
    cluster.node(0).wait_until_ready(Deadline::after(PATIENCE));
    assert_ne!(cluster_id(&cluster, 0), old);
    for n in (0..50).filter(|n| *n != 7) {
        let answer = cluster.get(0, &format!("k{n}"));
        assert_eq!(answer.body["value"], format!("v{n}"), "{answer:?}");
        assert_eq!(answer.body["revision"], 2 + n);
        assert_ne!(answer.headers["raftkv-history-epoch"], old_epoch);
    }
    assert_eq!(cluster.get(0, "k7").status, 404);
    let revision = &cluster.set(0, "after", "v").body["revision"];
    assert_eq!(*revision, recovered + 1);
    let members = get(&cluster.url(0, "/v1/members"));
    assert_eq!(members.body["members"].as_array().map(Vec::len), Some(1));

    // The old majority is fenced, and never joins the recovered node (R110).
    cluster.stop(0);
    (0..3).for_each(|k| cluster.start_node(k));
    for k in [1, 2] {
        eventually("the old node is fenced", || {
            let reason = get(&cluster.url(k, "/readyz")).body["error"].clone();
            reason
                .as_str()
                .is_some_and(|reason| reason.contains("this node is fenced"))
        });
        assert_eq!(cluster.set(k, "beside", "v").status, 503);
    }
    eventually("the survivor serves", || cluster.get(0, "after").status == 200);
    (1..3).for_each(|k| cluster.stop(k));
    let members = get(&cluster.url(0, "/v1/members"));
    assert_eq!(members.body["members"].as_array().map(Vec::len), Some(1));

    // A second recovery creates yet another history.
    cluster.stop(0);
    let Printed {
        code,
        stdout: printed,
        stderr: said,
    } = recover(&data_dir, &["--new-cluster"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(revision_in(&printed) > recovered + 1_000_000_000_000, "{printed}");
    cluster.node_mut(0).add_flags(&["--peers", "n1"]);
    cluster.start_node(0);
    eventually("it serves again", || cluster.get(0, "after").status == 200);

    // The new log begins after the state of a new member, so it receives a snapshot.
    let k = cluster.start_joining(0);
    let name = format!("n{}", k + 1);
    eventually("it requests to join", || {
        get(&cluster.url(k, "/readyz")).body["error"]
            .as_str()
            .is_some_and(|reason| reason.contains(&format!("kvctl member add {name}")))
    });
    let added = post(
        &cluster.url(0, "/v1/members"),
        &serde_json::json!({ "name": name }).to_string(),
    );
    assert_eq!(added.status, 200, "{added:?}");
    eventually("it is ready", || get(&cluster.url(k, "/readyz")).status == 200);
    assert_eq!(cluster.get(k, "k3").body["value"], "v3");
    assert_eq!(cluster.get(k, "k3").body["revision"], 5);
    let revision = &cluster.set(k, "later", "v").body["revision"];
    assert_eq!(*revision, revision_in(&printed) + 1);
}

#[test]
fn a_recovery_is_refused_without_the_flag_beside_a_server_and_where_nothing_is() {
    let cluster = start_nodes(1);
    let data_dir = cluster.data_directory(0);
    let Printed {
        code, stderr: said, ..
    } = recover(&data_dir, &[]);
    assert_eq!(code, Some(2));
    assert!(said.contains("--new-cluster"), "{said}");
    let Printed {
        code, stderr: said, ..
    } = recover(&data_dir, &["--new-cluster"]);
    assert_eq!(code, Some(1));
    assert!(
        said.contains("another") || said.contains("lock") || said.contains("use"),
        "{said}"
    );
    let empty = tempfile::tempdir().expect("a temporary directory");
    for path in [empty.path().to_owned(), empty.path().join("missing")] {
        let Printed {
            code, stderr: said, ..
        } = recover(&path, &["--new-cluster"]);
        assert_eq!(code, Some(1));
        assert!(said.contains("nothing to recover"), "{said}");
        assert!(!empty.path().join("missing").exists());
    }
    assert_eq!(
        cluster.set(0, "k", "v").status,
        200,
        "the running one was left alone"
    );
}

/// The owners of all files at and below a path.
fn owners(path: &std::path::Path) -> std::collections::BTreeSet<u32> {
    let own = std::os::unix::fs::MetadataExt::uid(&path.metadata().expect("it exists"));
    let entries = std::fs::read_dir(path).into_iter().flatten();
    let below = entries.flat_map(|entry| owners(&entry.expect("an entry").path()));
    below.chain([own]).collect()
}

#[test]
fn root_leaves_the_files_to_the_owner_of_the_directory() {
    const SERVICE: u32 = 54_321;
    let mut cluster = start_nodes(1);
    let (file, home) = (
        cluster.directory().join("backup"),
        cluster.directory().join("home"),
    );
    raftkv_harness::ok(cluster.kvctl().run(&["backup", file.to_str().expect("a text")]));
    cluster.stop(0);
    let (recovered, restored) = (cluster.data_directory(0), home.join("raftkv/node"));
    std::fs::create_dir(&home).expect("created");
    for directory in [&recovered, &home] {
        let mut chown = std::process::Command::new("chown");
        let given = chown
            .arg("-R")
            .arg(format!("{SERVICE}:{SERVICE}"))
            .arg(directory)
            .output();
        if !given.expect("chown runs").status.success() {
            return raftkv_harness::skip("only root can give files away");
        }
    }
    raftkv_harness::ok(recover(&recovered, &["--new-cluster"]));
    let restore = |directory: &std::path::Path| {
        let flags = ["--id", "n1", "--data-dir", directory.to_str().expect("a text")];
        raftkv_harness::ok(raftkv_harness::restore(cluster.directory(), &file, &flags))
    };
    assert!(!restore(&restored).contains("chown"));
    assert_eq!(
        [owners(&recovered), owners(&home)],
        [[SERVICE].into(), [SERVICE].into()]
    );
    assert!(restore(&cluster.directory().join("of-root")).contains("chown -R"));

    // Files that root had before stay its own, after a refusal and after a success.
    let (private, linked) = (home.join("private"), recovered.join("linked"));
    std::fs::write(&private, "of root").expect("written");
    std::fs::hard_link(&private, linked).expect("linked");
    let flags = ["--id", "n1", "--data-dir", home.to_str().expect("a text")];
    assert_ne!(
        raftkv_harness::restore(cluster.directory(), &file, &flags).code,
        Some(0)
    );
    assert_ne!(recover(&home, &["--new-cluster"]).code, Some(0));
    assert!(raftkv_harness::ok(recover(&recovered, &["--new-cluster"])).contains("chown -R"));
    assert_eq!(owners(&private), [0].into());
}
