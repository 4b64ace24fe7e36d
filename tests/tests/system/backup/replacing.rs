//! What a new backup or a new restore must not take the place of.

use std::fs;

use raftkv_harness::{ok, restore};

use crate::start_nodes;

const PUBLIC_KEY_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../client/tests/backup_keys/old.key");

#[test]
fn the_backup_of_an_emptied_cluster_does_not_replace_that_of_its_data() {
    let (cluster, emptied) = (start_nodes(1), start_nodes(1));
    (0..50).for_each(|_| drop(cluster.set(0, "k", "v")));
    let key_file = fs::read_to_string(PUBLIC_KEY_FILE).expect("a key");
    let key = key_file.split_whitespace().find(|word| word.starts_with("age1"));
    for (name, flags) in [
        ("clear", &[][..]),
        ("encrypted", &["--encrypt-to", key.expect("a key")]),
    ] {
        let file = cluster.directory().join(name).display().to_string();
        let line = [&["backup", &file], flags].concat();
        ok(cluster.kvctl().run(&line));
        ok(cluster.kvctl().run(&line));
        let good = fs::read(&file).expect("a backup");
        let refused = emptied.kvctl().run(&line);
        assert!(
            refused.code == Some(2) && refused.stderr.contains("--force"),
            "{refused:?}"
        );
        assert!(fs::read(&file).expect("a backup") == good);
        ok(emptied.kvctl().run(&[&line[..], &["--force"]].concat()));
        assert!(fs::read(&file).expect("a backup") != good);
    }
    let inside = cluster.data_directory(0).join("backup");
    let refused = cluster.kvctl().run(&["backup", &inside.display().to_string()]);
    assert!(refused.code == Some(2) && !inside.exists(), "{refused:?}");
}

#[test]
fn each_restore_begins_above_the_one_before() {
    let cluster = start_nodes(1);
    let files = ["older", "newer"].map(|name| {
        cluster.set(0, name, "v");
        let file = cluster.directory().join(name).display().to_string();
        ok(cluster.kvctl().run(&["backup", &file]));
        file
    });
    let start = |(number, file): (usize, usize)| {
        let said = ok(restore(
            cluster.directory(),
            &files[file],
            &["--id", &format!("r{number}")],
        ));
        let (_, rest) = said.split_once("at revision ").expect(&said);
        let revision = rest.split(',').next().and_then(|text| text.parse::<u64>().ok());
        revision.expect(&said)
    };
    let starts = Vec::from_iter([1, 1, 0, 1, 0, 0].into_iter().enumerate().map(start));
    assert!(starts.is_sorted_by(|one, next| one < next), "{starts:?}");
    assert!(starts[5] < 1 << 53, "{starts:?} are exact in JavaScript");
}
