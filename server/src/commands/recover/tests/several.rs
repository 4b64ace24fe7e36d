//! A salvage with the directories of several nodes loses only what is intact in none of them.

use std::fs;

use super::damaged::{Found, Node, copy_of, files_in};
use super::salvage::{damage, flush_and_cut, text};
use super::*;

fn salvaged(directory: &Path, others: &[&Path]) -> Result<Report, ServerError> {
    let others: Vec<_> = others.iter().map(|other| other.to_path_buf()).collect();
    retried(|| {
        recover_with(
            directory,
            LOG,
            OnDamage::Salvage(&others),
            Succession::Superseding,
        )
    })
}

/// A node with 300 keys in one table and one value file, which its log no longer has. Every tenth value is large.
fn filled() -> Node {
    let mut node = Node::new();
    node.add_users();
    node.lease_keys();
    for number in 0..300 {
        node.put(
            &format!("k{number:03}"),
            &text(number, if number % 10 == 0 { 600 } else { 100 }),
        );
    }
    flush_and_cut(&mut node, 0);
    node
}

/// Damages the key with this number, and the history that has it too.
fn damage_key(directory: &Path, number: u64) {
    for part in [
        if number.is_multiple_of(10) {
            "values"
        } else {
            "tables"
        },
        ".events",
    ] {
        damage(directory, part, &text(number, 20));
    }
}

#[test]
fn each_key_returns_if_one_directory_has_it_whichever_has_flushed_later() {
    let mut node = filled();
    node.sync();
    let early = copy_of(node.directory.path());
    node.put("k052", "changed");
    node.put("k052a", "new");
    node.delete("k053");
    node.delete("k152");
    flush_and_cut(&mut node, 2);
    node.put("unflushed", "1");
    node.stop();
    for first in 0..3 {
        let copies = [early.path(), node.directory.path(), node.directory.path()].map(copy_of);
        // Both later nodes lack 51, and only the earlier one lacks 151.
        for (copy, numbers) in copies.iter().zip([[151, 20, 30], [51, 10, 30], [51, 10, 20]]) {
            numbers
                .into_iter()
                .for_each(|number| damage_key(copy.path(), number));
        }
        let paths = [0, 1, 2].map(|at| copies[(first + at) % 3].path());
        let before = files_in(paths[1])
            .into_iter()
            .filter(|file| !file.ends_with("LOCK"));
        let before: Vec<_> = before
            .map(|file| (fs::read(paths[1].join(&file)).unwrap(), file))
            .collect();
        salvaged(paths[0], &paths[1..]).unwrap();
        let found = Found::in_directory(paths[0]);
        assert_eq!((&found.records, &found.lost), (&node.records, &Vec::new()));
        assert!(found.users.user("alice").is_some());
        assert!(
            before
                .iter()
                .all(|(bytes, file)| fs::read(paths[1].join(file)).unwrap() == *bytes)
        );
    }
}

#[test]
fn a_value_that_is_intact_nowhere_costs_only_its_key() {
    let mut node = filled();
    node.stop();
    let other = copy_of(node.directory.path());
    for (directory, numbers) in [
        (node.directory.path(), [10, 20, 51]),
        (other.path(), [10, 30, 151]),
    ] {
        numbers
            .into_iter()
            .for_each(|number| damage_key(directory, number));
    }
    salvaged(node.directory.path(), &[other.path()]).unwrap();
    let found = Found::in_directory(node.directory.path());
    assert_eq!(found.check(&node), Ok(1));
    assert_eq!(found.lost, [r#"key "k010""#]);
}

#[test]
fn logs_fill_the_gaps_of_each_other() {
    let mut node = filled();
    for key in ["first entry", "second entry", "third entry", "last entry"] {
        node.put(key, "1");
        node.sync();
    }
    let other = copy_of(node.directory.path());
    node.put("only here", "1");
    node.stop();
    damage(node.directory.path(), "raftlog", "second entry");
    damage(other.path(), "raftlog", "third entry");
    salvaged(other.path(), &[node.directory.path()]).unwrap();
    let found = Found::in_directory(other.path());
    assert_eq!((found.records, found.lost), (node.records, Vec::new()));
}

#[test]
fn a_directory_of_another_cluster_is_refused_before_any_change() {
    let mut node = filled();
    node.stop();
    let (directory, other) = (node.directory.path(), copy_of(node.directory.path()));
    retried(|| recover(other.path(), LOG)).unwrap();
    let before = files_in(directory);
    let refusal = salvaged(directory, &[other.path()]).unwrap_err();
    assert!(refusal.to_string().contains("another cluster"), "{refusal}");
    let refusal = salvaged(directory, &[&directory.join("missing")]).unwrap_err();
    assert!(
        matches!(refusal, ServerError::NothingToRecover { .. }),
        "{refusal}"
    );
    assert_eq!(files_in(directory), before);
}
