//! A salvage keeps every key right or lists it, whatever file is damaged. `SALVAGE_SEEDS` sets the number of
//! directories of the seeded test.

use std::fs;
use std::path::PathBuf;

use raftkv_protocol::{AdminCommand, Guard, Password, ROOT};

use super::damaged::{Found, Node, copy_of, files_in};
use super::*;

fn salvaged(directory: &Path) -> Result<Report, ServerError> {
    retried(|| recover_with(directory, LOG, OnDamage::Salvage(&[]), Succession::Superseding))
}

/// Flips a bit in the last copy of `text` among the files with `part` in their paths.
pub(super) fn damage(directory: &Path, part: &str, text: &str) {
    let files = files_in(directory).into_iter().rev();
    for file in files.filter(|file| file.to_str().unwrap().contains(part)) {
        let mut bytes = fs::read(directory.join(&file)).unwrap();
        if let Some(at) = bytes
            .windows(text.len())
            .rposition(|found| found == text.as_bytes())
        {
            bytes[at] ^= 1;
            return fs::write(directory.join(file), bytes).unwrap();
        }
    }
    panic!("no file has {text}");
}

/// Salvages a node after [`damage`], and compares it with the model.
fn salvaged_after(node: &mut Node, part: &str, text: &str) -> Found {
    node.stop();
    let directory = node.directory.path();
    damage(directory, part, text);
    let refused = retried(|| recover(directory, LOG)).expect_err("the damage is found");
    assert!(refused.to_string().contains(part), "{refused}");
    assert!(refused.advice().unwrap().contains("--salvage"));
    salvaged(directory).unwrap();
    let found = Found::in_directory(directory);
    found.check(node).unwrap();
    found
}

pub(super) fn text(seed: u64, length: usize) -> String {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..length).map(|_| random.alphanumeric()).collect()
}

/// A node with the large values `a` and `b`, which its log no longer has.
fn with_large_values() -> Node {
    let mut node = Node::new();
    node.put("a", &text(1, 600));
    node.put("b", &text(2, 600));
    flush_and_cut(&mut node, 0);
    node
}

/// Flushes, and deletes the log before that.
pub(super) fn flush_and_cut(node: &mut Node, flush: usize) {
    node.flush(false);
    node.put("filler", "x");
    node.flush(false);
    node.cut_log(flush + 1);
}

#[test]
fn the_delete_of_a_damaged_value_loses_nothing() {
    let mut node = with_large_values();
    node.delete("a");
    node.put("c", "later");
    let found = salvaged_after(&mut node, "values", &text(1, 20));
    assert_eq!((found.records, found.lost), (node.records, Vec::new()));
}

#[test]
fn an_entry_that_compares_a_lost_value_is_not_guessed() {
    let mut node = with_large_values();
    node.put("else", "before");
    node.branch(("a", &text(1, 600)), ["then", "else"], "branched");
    node.put("later", "1");
    node.put_if("later", "2", Condition::ModRevision(Revision(node.revision)));
    node.put("then", "again");
    let found = salvaged_after(&mut node, "values", &text(1, 20));
    assert_eq!(Vec::from_iter(found.records.keys()), ["b", "filler", "then"]);
    let named = found.lost.iter().filter(|line| line.starts_with("key"));
    assert_eq!(
        Vec::from_iter(named),
        [r#"key "a""#, r#"key "else""#, r#"key "later""#]
    );
}

#[test]
fn a_damaged_block_brings_back_no_older_value_and_no_deleted_key() {
    let mut node = Node::new();
    for number in 0..100 {
        node.put(&format!("k{number:02}"), "old");
    }
    node.flush(false);
    node.put("k10", "newer value");
    node.delete("k20");
    node.put("k90", "new");
    flush_and_cut(&mut node, 1);
    let found = salvaged_after(&mut node, "tables", "newer value");
    assert!(
        ["k10", "k20", "k90"]
            .iter()
            .all(|key| found.lists(&format!("key {key:?}")))
    );
    assert!(
        found.records.len() >= 95,
        "the filter clears the other keys: {found:?}"
    );
    let doubtful = fs::read_to_string(found.aside.unwrap().join(losses::DOUBTFUL)).unwrap();
    assert!(
        doubtful.starts_with("{\"key\":\"k10\",\"value\":\"old\"}\n"),
        "{doubtful}"
    );
}

#[test]
fn a_retry_in_the_log_is_not_applied_again_even_if_its_receipt_is_damaged() {
    for (part, damaged, is_lost) in [("values", text(1, 20), false), ("tables", text(3, 20), true)] {
        let mut node = with_large_values();
        node.put_once(&text(3, 20), ("order", "first"), true);
        node.put("order", "second");
        // With further cached responses, that of the retry is neither in the index of its table nor in a block with records.
        for number in 10..110 {
            node.put_once(&text(number, 150), ("other", "1"), true);
        }
        flush_and_cut(&mut node, 2);
        node.put_once(&text(3, 20), ("order", "first"), false);
        let found = salvaged_after(&mut node, part, &damaged[4..]);
        let expected = node.records.get("order").filter(|_| !is_lost);
        assert_eq!(found.records.get("order"), expected, "{part}");
        assert_eq!(found.lists(r#"key "order""#), is_lost, "{found:?}");
    }
}

#[test]
fn a_damaged_flush_is_repeated_from_the_log() {
    let mut node = with_large_values();
    node.put("a", "newer value");
    node.delete("b");
    node.flush(false);
    let found = salvaged_after(&mut node, "tables", "newer value");
    assert_eq!((found.records, found.lost), (node.records, Vec::new()));
}

#[test]
fn the_expiry_of_a_lost_key_makes_later_revisions_unknown() {
    let mut node = Node::new();
    node.put_for_a_second("a", "expiring value");
    for number in 0..100 {
        node.put(&format!("k{number:02}"), &text(number, 150));
    }
    flush_and_cut(&mut node, 0);
    for key in ["x before", "x after"] {
        node.put(key, "1");
        node.put_if(key, "2", Condition::ModRevision(Revision(node.revision)));
        node.expire("a");
    }
    let found = salvaged_after(&mut node, "tables/0", "expiring value");
    assert!(
        found.records.contains_key("x before") && found.lists(r#"key "x after""#),
        "{found:?}"
    );
}

#[test]
fn a_lost_pointer_to_a_later_store_loses_nothing() {
    let mut node = with_large_values();
    node.stop();
    let directory = node.directory.path();
    fs::rename(directory.join("base-0001"), directory.join("base-0002")).unwrap();
    fs::remove_file(directory.join("store.current")).unwrap();
    salvaged(directory).unwrap();
    assert_eq!(Found::in_directory(directory).records, node.records);
}

#[test]
fn a_damaged_block_of_users_brings_back_no_deleted_one() {
    let name = |number: u64| format!("user {number:03} {}", text(number, 100));
    let add = |node: &mut Node, number| {
        let (name, password) = (name(number), Password::Never);
        node.change_users(AdminCommand::AddUser { name, password });
    };
    let mut node = Node::new();
    node.add_users();
    add(&mut node, 60);
    node.flush(false);
    (0..120)
        .filter(|number| *number != 60)
        .for_each(|number| add(&mut node, number));
    node.change_users(AdminCommand::DeleteUser(name(60)));
    flush_and_cut(&mut node, 1);
    let found = salvaged_after(&mut node, "tables/1", &text(60, 100));
    assert!(
        found.users.is_enabled() && found.lists("users: some"),
        "{found:?}"
    );
    assert!(found.users.user(&name(60)).is_none());
    for kept in [ROOT, "alice", &name(0), &name(119)] {
        assert!(found.users.user(kept).is_some(), "{kept}");
    }
}

#[test]
fn the_doubtful_values_have_the_last_write_of_a_lost_user() {
    let name = |number: u64| format!("user {number:03} {}", text(number, 100));
    let mut node = Node::new();
    node.add_users();
    for number in 0..120 {
        let (name, password) = (name(number), Password::Never);
        node.change_users(AdminCommand::AddUser { name, password });
    }
    flush_and_cut(&mut node, 0);
    node.guard = Guard::User {
        name: name(60).into(),
        since: 0,
        token: None,
        token_since: 0,
    };
    node.put("order", "first");
    node.put("order", "second");
    let found = salvaged_after(&mut node, "tables/0", &text(60, 100));
    assert!(
        found.lists("users: some") && found.lists(r#"key "order""#),
        "{found:?}"
    );
    let doubtful = fs::read_to_string(found.aside.unwrap().join(losses::DOUBTFUL)).unwrap();
    assert_eq!(doubtful, "{\"key\":\"order\",\"value\":\"second\"}\n");
}

fn assert_locked(found: &Found) {
    assert!(found.users.is_enabled() && found.lists("users: ALL"), "{found:?}");
    let users = found.users.users().map(|(name, user)| (name, &user.password));
    assert_eq!(Vec::from_iter(users), [(ROOT, &Password::Unset)]);
}

#[test]
fn a_lost_switch_of_authentication_locks_the_store() {
    let mut node = with_large_values();
    node.add_users();
    flush_and_cut(&mut node, 2);
    assert_locked(&salvaged_after(&mut node, "tables", "alice"));
}

#[test]
fn a_lost_entry_locks_a_store_only_if_it_can_have_changed_rights() {
    let mut node = with_large_values();
    node.add_users();
    node.change_users(AdminCommand::DeleteUser("bob".to_owned()));
    assert_locked(&salvaged_after(&mut node, "raftlog", "bob"));

    let mut node = with_large_values();
    node.put("lost", "lost value");
    node.sync();
    node.put("later", "kept");
    let found = salvaged_after(&mut node, "raftlog", "lost value");
    assert!(
        !found.users.is_enabled() && found.lists("entries 5 to 5"),
        "{found:?}"
    );
    assert_eq!(
        Vec::from_iter(found.records.keys()),
        ["a", "b", "filler", "later"]
    );
}

#[test]
fn a_directory_without_damage_keeps_its_history() {
    let directory = tempfile::tempdir().unwrap();
    survivor(directory.path());
    assert_eq!(salvaged(directory.path()).unwrap().losses, [""; 0]);
    assert_recovered(directory.path());
}

#[cfg(debug_assertions)]
#[test]
fn a_salvage_can_be_repeated_after_a_crash_at_any_call_to_the_disk() {
    use raftkv_log::disk::crash;

    let mut node = with_large_values();
    node.put("c", "later");
    node.stop();
    damage(node.directory.path(), "values", &text(1, 20));
    for call in 0.. {
        let copy = copy_of(node.directory.path());
        let ended = retried(|| {
            crash::after(call);
            recover_with(copy.path(), LOG, OnDamage::Salvage(&[]), Succession::Superseding)
        });
        let calls = crash::never();
        let is_new = |storage: Storage| storage.membership.unwrap().cluster != OLD_CLUSTER;
        if !open(copy.path()).is_ok_and(is_new) {
            let summary = salvaged(copy.path()).unwrap().losses;
            assert!(
                summary.contains(&r#"  key "a""#.to_owned()),
                "call {call}: {summary:?}"
            );
        }
        let found = Found::in_directory(copy.path());
        assert_eq!(found.check(&node), Ok(1), "call {call}");
        if ended.is_ok() {
            return assert!(call > 40, "only {calls} calls change the disk");
        }
    }
}

#[test]
fn a_salvage_continues_to_move_the_old_files() {
    let mut node = with_large_values();
    node.stop();
    let directory = node.directory.path();
    damage(directory, "values", &text(1, 20));
    let disk = retried(|| Ok(RealDisk::open(directory)?)).unwrap();
    let mark = super::super::salvage::begin(directory, &disk, &[]).unwrap();
    drop(disk);
    for name in ["identity", "base-0001"] {
        let moving = directory.join(format!("damaged-{}.moving", mark.cluster));
        fs::rename(directory.join(name), moving.join(name)).unwrap();
    }
    assert!(matches!(
        open(directory),
        Err(ServerError::RecoveryUnfinished { .. })
    ));
    retried(|| recover(directory, LOG)).unwrap();
    assert_eq!(Found::in_directory(directory).check(&node), Ok(1));
}

/// A node with two levels of tables and unflushed entries. The seed decides how far its log reaches back.
fn random_node(seed: u64, random: &mut fastrand::Rng) -> Node {
    let mut node = Node::new();
    if seed % 2 == 1 {
        node.add_users();
    }
    node.lease_keys();
    for (flush, writes) in [300, 200, 80, 80].into_iter().enumerate() {
        node.write_some(random, writes);
        if node.has_users && flush == 2 {
            node.change_users(AdminCommand::DeleteUser("bob".to_owned()));
        }
        node.flush(flush == 1);
    }
    node.write_some(random, 40);
    node.revoke_lease();
    node.write_some(random, 40);
    match seed % 4 {
        0 | 1 => node.cut_log(3),
        2 => node.cut_log(1),
        _ => {}
    }
    node.stop();
    node
}

/// Parts of the names of all kinds of files, with the number of flips in each.
const KINDS: [(&str, usize); 8] = [
    ("tables/", 14),
    ("values/", 4),
    (".raftlog", 8),
    ("0001/v", 3),
    ("/current", 2),
    ("0001-", 2),
    ("identity", 2),
    ("store.current", 1),
];

/// Flips a bit in a file of this kind, or deletes it. Returns the file and the position.
fn damage_any(directory: &Path, kind: &str, deletes: bool, random: &mut fastrand::Rng) -> (PathBuf, usize) {
    let is_of_kind = |name: &str| name.contains(kind) && name.contains("values/") == (kind == "values/");
    let mut files = files_in(directory);
    files.retain(|file| is_of_kind(file.to_str().unwrap()));
    // The newest files of the log have the entries that count.
    let first = if kind == ".raftlog" && random.bool() {
        files.len().saturating_sub(3)
    } else {
        0
    };
    let file = files[random.usize(first..files.len())].clone();
    let mut bytes = fs::read(directory.join(&file)).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let at = match random.usize(..6) {
        0 => random.usize(..used.min(33)),
        1 | 2 => random.usize(used.saturating_sub(4000)..used),
        _ => random.usize(..used),
    };
    bytes[at] ^= 1 << random.usize(..8);
    match deletes {
        true => fs::remove_file(directory.join(&file)).unwrap(),
        false => fs::write(directory.join(&file), bytes).unwrap(),
    }
    (file, at)
}

#[test]
fn after_damage_in_any_file_each_key_is_right_or_listed() {
    let seeds = std::env::var("SALVAGE_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..seeds {
        let mut random = fastrand::Rng::with_seed(seed);
        let node = random_node(seed, &mut random);
        let rounds = KINDS
            .iter()
            .flat_map(|(kind, flips)| (0..=*flips).map(move |round| (*kind, round == 0)));
        for (kind, deletes) in rounds {
            let copy = copy_of(node.directory.path());
            let (file, at) = damage_any(copy.path(), kind, deletes, &mut random);
            let case = format!("seed {seed}, {}, byte {at}, deleted: {deletes}", file.display());
            let damaged = fs::read(copy.path().join(&file)).ok();
            if let Err(refusal) = retried(|| recover(copy.path(), LOG)) {
                assert!(refusal.is_damage(), "{case}: {refusal}");
                salvaged(copy.path()).unwrap_or_else(|error| panic!("{case}: {error}"));
            }
            let found = Found::in_directory(copy.path());
            let missing = found
                .check(&node)
                .unwrap_or_else(|wrong| panic!("{case}: {wrong}"));
            if let Some(aside) = &found.aside {
                assert_eq!(fs::read(aside.join(&file)).ok(), damaged, "{case}");
            }
            let is_open = !found.users.is_enabled() || found.users.user("bob").is_some();
            assert!(!(node.has_users && is_open), "{case}: {:?}", found.users);
            let max = match (kind, deletes) {
                (".raftlog", _) => node.records.len(),
                _ if seed % 4 == 3 => 0,
                ("tables/" | "values/" | "0001/v", true) => node.records.len(),
                ("tables/", false) => node.records.len() / 2,
                ("values/", false) => 15,
                _ => 0,
            };
            assert!(
                missing <= max,
                "{case}: {missing} keys are missing: {:?}",
                found.lost
            );
            assert!(max > 0 || found.lost.is_empty(), "{case}: {:?}", found.lost);
            seen.extend(
                found
                    .lost
                    .iter()
                    .map(|line| line.split(' ').next().unwrap().to_owned()),
            );
        }
    }
    for loss in ["key", "range", "version", "entries", "revisions:", "users:"] {
        assert!(seen.contains(loss), "no damage has caused the loss `{loss}`");
    }
}
