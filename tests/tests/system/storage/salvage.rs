//! A single node with a damaged file names it and the cure, and `server recover --salvage` saves the other keys.

use std::fs;
use std::path::PathBuf;

use raftkv_harness::{Cluster, Links, incompressible, ok, recover};

const SALVAGE: [&str; 2] = ["--new-cluster", "--salvage"];
const ODD_KEY: &str = "odd\u{1b}[2Jkey";

/// A stopped node that is restored from a backup of these keys, so that its log does not have them.
fn restored_with(keys: &[(String, String)]) -> Cluster {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &["--log-segment-mib", "1"]);
    restart(&mut cluster);
    for (key, value) in keys {
        ok(cluster.kvctl().run(&["put", key, value]));
    }
    let backup = cluster.directory().join("backup");
    ok(cluster.kvctl().run(&["backup", backup.to_str().expect("a text")]));
    cluster.restore(0, backup);
    cluster
}

fn restart(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.wait_until_ready();
}

/// Flips a bit of `text` in the files of this folder of the LSM store. Returns the file.
fn damage(cluster: &Cluster, folder: &str, text: &str) -> PathBuf {
    let files = fs::read_dir(cluster.data_directory(0).join("base-0001").join(folder)).expect("a folder");
    let mut found = files.filter_map(|file| {
        let path = file.ok()?.path();
        let bytes = fs::read(&path).ok()?;
        let at = bytes
            .windows(text.len())
            .position(|part| part == text.as_bytes())?;
        Some((path, bytes, at))
    });
    let (path, mut bytes, at) = found.next().expect("a file has the text");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("the file is writable");
    path
}

#[track_caller]
fn assert_names_file_and_cure(message: &str, file: &std::path::Path) {
    let name = file.strip_prefix(file.ancestors().nth(3).expect("a data directory"));
    assert!(
        message.contains(name.expect("a prefix").to_str().expect("a text")),
        "{message}"
    );
    assert!(message.contains("--new-cluster --salvage"), "{message}");
}

#[test]
fn a_damaged_value_costs_only_its_key() {
    let values = incompressible(3000);
    let keys = [
        (ODD_KEY, &values[..1000]),
        ("deleted", &values[1000..2000]),
        ("kept", &values[2000..]),
    ];
    let mut cluster = restored_with(&keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
    damage(&cluster, "values", &values[500..520]);
    let file = damage(&cluster, "values", &values[1500..1520]);
    restart(&mut cluster);
    assert_eq!(cluster.set(0, "later", "logged").status, 200);
    // The delete is in the log when its lookup ends the node.
    drop(cluster.node(0).http().delete("deleted"));
    cluster.node_mut(0).wait_for_exit();
    assert_names_file_and_cure(&cluster.node(0).output(), &file);

    let refused = recover(&cluster.data_directory(0), &["--new-cluster"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert_names_file_and_cure(&refused.stderr, &file);
    let printed = ok(recover(&cluster.data_directory(0), &SALVAGE));
    assert!(
        printed.contains("Lost keys: 1.") && printed.contains(r#"key "odd\u{1b}[2Jkey""#),
        "{printed}"
    );
    assert!(!printed.contains('\u{1b}'), "{printed}");

    restart(&mut cluster);
    assert_eq!(cluster.get(0, "kept").body["value"], &values[2000..]);
    assert_eq!(cluster.get(0, "later").body["value"], "logged");
    assert_eq!(cluster.get(0, "deleted").status, 404);
    assert_eq!(cluster.set(0, "kept", "again").status, 200);
}

#[test]
fn a_damaged_table_is_named_and_costs_only_the_range_of_its_block() {
    let key = |number: usize| format!("k{number:02}");
    let value = |number: usize| format!("value {number:02}.").repeat(50);
    let mut cluster = restored_with(&Vec::from_iter(
        (0..40).map(|number| (key(number), value(number))),
    ));
    let file = damage(&cluster, "tables", "value 15.");
    cluster.node_mut(0).start();
    cluster.node_mut(0).wait_for_exit();
    assert_names_file_and_cure(&cluster.node(0).output(), &file);

    let printed = ok(recover(&cluster.data_directory(0), &SALVAGE));
    assert!(
        printed.contains(r#"range from "k08\0" below "k17\0""#),
        "{printed}"
    );
    restart(&mut cluster);
    for number in 0..40 {
        let reply = cluster.get(0, &key(number));
        match number {
            9..=17 => assert_eq!(reply.status, 404),
            _ => assert_eq!(reply.body["value"], value(number)),
        }
    }
}

#[test]
fn a_lost_end_of_the_log_locks_the_store_until_root_is_rescued() {
    let mut cluster = restored_with(&[("key".to_owned(), "value".to_owned())]);
    let directory = cluster.data_directory(0);
    let newest = *cluster.data_files(0).segments.last().expect("a log");
    fs::remove_file(directory.join(format!("{newest:016}.raftlog"))).expect("the file exists");
    let printed = ok(recover(&directory, &SALVAGE));
    assert!(
        printed.contains("ANY key") && printed.contains("root.password"),
        "{printed}"
    );

    restart(&mut cluster);
    assert_eq!(cluster.get(0, "key").status, 401);
    let password = directory.join("root.password");
    fs::write(&password, "a long temporary password").expect("the directory is writable");
    fs::set_permissions(&password, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("it is ours");
    let login = [
        "--user",
        "root",
        "--password-file",
        password.to_str().expect("a text"),
    ];
    ok(cluster.kvctl().run(&[&login[..], &["auth", "disable"]].concat()));
    assert_eq!(cluster.get(0, "key").body["value"], "value");
}
