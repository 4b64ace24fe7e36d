//! The cluster returns without a command while each record is intact on some member.
//!
//! `REPAIR_ROUNDS` sets the number of rounds with flipped bytes, `REPAIR_SEED` the first one, and `REPAIR_MIB` the size of the data
//! in the timed test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use raftkv_harness::{Deadline, get, incompressible, ok, recover, wait_for};
use serde_json::json;

use super::damaged_history::flip as flip_at;
use super::refetch::{LARGE_BYTES, LARGE_KEYS, Scene, deadline, flip, remove_history};

const KEYS: usize = 240;
const SMALL_BYTES: usize = 300;
/// Largest distance between two keys of one table whose values are in it.
const BETWEEN_VALUES: usize = 20;
/// Limit for the memory of a node at any size of the data, in KiB.
const MAX_MEMORY_KIB: u64 = 2 << 20;

/// The value of each key; `None`: it is deleted.
type Keys = BTreeMap<String, Option<String>>;

fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Keys for some dozen blocks of a table. Each tenth value is stored apart.
fn keys(generation: usize) -> Keys {
    let text = incompressible((KEYS * 2 + 10) * SMALL_BYTES);
    let value = |number: usize| {
        let length = SMALL_BYTES * if number.is_multiple_of(10) { 10 } else { 1 };
        text[(generation * KEYS + number) * SMALL_BYTES..][..length].to_owned()
    };
    (0..KEYS)
        .map(|number| (format!("k{number:03}"), Some(value(number))))
        .collect()
}

fn write(scene: &Scene, keys: &Keys) {
    for (key, value) in keys {
        match value {
            Some(value) => scene.put(key, value),
            None => assert_eq!(
                scene
                    .cluster
                    .node(0)
                    .http()
                    .delete(key)
                    .expect("an answer")
                    .status,
                200
            ),
        }
    }
}

/// Returns whether a node has served all keys in time. No answer may be wrong.
fn serves(scene: &Scene, node: usize, keys: &Keys, until: Deadline) -> bool {
    let node = scene.cluster.node(node);
    keys.iter().all(|(key, value)| {
        wait_for("an answer", deadline(), || {
            assert!(node.is_running(), "{}", node.output_tail());
            match node.http().get(key) {
                Ok(reply) if reply.status != 503 => {
                    assert!([200, 404].contains(&reply.status), "{}", reply.body);
                    assert!(reply.body["value"].as_str() == value.as_deref(), "{key}");
                    Ok(true)
                }
                _ if until.has_passed() => Ok(false),
                _ => Err("none"),
            }
        })
    })
}

/// Damages another block of a table on each node.
fn damage_blocks(scene: &Scene, keys: &Keys) {
    for (node, key) in ["k041", "k121", "k201"].into_iter().enumerate() {
        let value = keys[key].as_ref().expect("a value");
        flip(&scene.base(node).join("tables"), &value[100..120]);
    }
}

fn list_of_tables(scene: &Scene, node: usize) -> PathBuf {
    let current = fs::read(scene.base(node).join("current")).expect("the store is complete");
    let version = u64::from_le_bytes(*current.first_chunk().expect("a number"));
    scene.base(node).join(format!("v{version}"))
}

#[test]
fn the_limit_of_repairs_stops_no_cluster() {
    let mut scene = Scene::stopped(false);
    remove_history(&scene.cluster);
    for round in 0..4 {
        (0..3).for_each(|node| drop(scene.damage_value(node, 3 * round + node)));
        scene.cluster.start_all();
        scene.cluster.wait_until_ready();
        for node in 0..3 {
            let key = format!("large{}", 3 * round + node);
            match round {
                3 => assert_eq!(scene.cluster.get(node, &key).status, 503),
                _ => assert!(scene.read(node, &key).as_deref() == Some(scene.large(3 * round + node))),
            }
        }
        scene.put("round", "ended");
        scene.cluster.kill9_all();
    }
}

#[test]
fn three_nodes_with_three_different_damaged_values_return() {
    let mut scene = Scene::stopped(true);
    remove_history(&scene.cluster);
    (0..3).for_each(|node| drop(scene.damage_value(node, node)));
    scene.cluster.start_all();
    (0..3).for_each(|node| scene.assert_serves(node, 0));
}

#[test]
fn three_nodes_with_damaged_tables_lists_identities_and_flushed_logs_return() {
    let keys = keys(0);
    // This tail leaves a file before the newest one, which has the term and the vote.
    let flags = "--log-segment-mib 1 --log-tail-mib 2 --disk-reserve-mib 16";
    let mut scene = Scene::stopped_with(flags, true, |scene| write(scene, &keys));
    damage_blocks(&scene, &keys);
    let names = [0, 1, 2].map(|node| {
        let name = format!("{:016}.raftlog", scene.cluster.data_files(node).segments[0]);
        flip_at(&scene.cluster.data_directory(node).join(&name), 100_000).unwrap();
        flip_at(&scene.cluster.data_directory(node).join("identity"), 20).unwrap();
        flip_at(&list_of_tables(&scene, node), 40 * node as u64).unwrap();
        name
    });
    scene.cluster.start_all();
    for (node, name) in names.iter().enumerate() {
        assert!(
            serves(&scene, node, &keys, deadline()),
            "{}",
            scene.cluster.node(node).output_tail()
        );
        scene.assert_serves(node, 0);
        assert!(
            scene
                .cluster
                .data_directory(node)
                .join("damaged.1")
                .join(name)
                .exists()
        );
    }
}

#[test]
fn a_member_whose_unflushed_log_is_damaged_sends_the_records_that_only_it_has() {
    let keys = keys(0);
    let mut scene = Scene::stopped_after(true, |scene| write(scene, &keys));
    scene.cluster.start_all();
    scene.cluster.wait_until_ready();
    for key in ["unflushed", "later"] {
        scene.put(key, &format!("the value of {key}"));
        assert!(scene.read(0, key).is_some());
    }
    scene.cluster.kill9_all();
    flip(&scene.cluster.data_directory(0), "the value of unflushed");
    let value = keys["k121"].as_ref().expect("a value");
    (1..3).for_each(|node| drop(flip(&scene.base(node).join("tables"), &value[100..120])));
    scene.cluster.start_all();
    for node in (0..3).rev() {
        let tail = || scene.cluster.node(node).output_tail();
        assert!(serves(&scene, node, &keys, deadline()), "{}", tail());
        assert_eq!(
            scene.read(node, "unflushed").as_deref(),
            Some("the value of unflushed")
        );
    }
    assert!(scene.cluster.node(0).output().contains("under a new identity"));
}

#[test]
fn a_value_is_mended_in_place_and_blocks_in_bounded_memory() {
    let (keys, mib) = (keys(0), size("REPAIR_MIB", 4));
    let mut scene = Scene::stopped_after(false, |scene| {
        write(scene, &keys);
        let filler = "filler".repeat(50) + &incompressible(5 << 20)[4 << 20..][..LARGE_BYTES];
        (0..(mib << 20) / LARGE_BYTES).for_each(|number| scene.put(&format!("filler{number}"), &filler));
    });
    remove_history(&scene.cluster);
    // The first large value begins like those of `keys`.
    scene.damage_value(1, 1);
    scene.cluster.start_all();
    scene.cluster.wait_until_ready();
    let start = Instant::now();
    assert!(scene.read(1, "large1").as_deref() == Some(scene.large(1)));
    println!(
        "with {mib} MiB, a damaged value was served after {:?}",
        start.elapsed()
    );
    wait_for("the report", deadline(), || {
        let repairs = get(&scene.cluster.url(1, "/status")).body["repairs"].clone();
        let mut of_state = repairs
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| it["kind"] == "state");
        let is_done = of_state.any(|it| it["step"] == "done" && it["copied_bytes"] == 0);
        is_done.then_some(()).ok_or(repairs.to_string())
    });
    assert_eq!(scene.cluster.data_files(1).stores, [1]);

    scene.cluster.kill9_all();
    damage_blocks(&scene, &keys);
    scene.cluster.start_all();
    let until = Deadline::seconds(120 + mib as u64 / 4);
    for node in 0..3 {
        while !serves(&scene, node, &keys, Deadline::seconds(60)) {
            assert!(!until.has_passed(), "{}", scene.cluster.node(node).output_tail());
        }
        let process = scene.cluster.node(node).process_id().unwrap();
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let peak = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:")
            .nth(1);
        let peak_kib: u64 = peak.unwrap().parse().unwrap();
        println!("node {node} has used {} MiB of memory", peak_kib >> 10);
        assert!(peak_kib < MAX_MEMORY_KIB);
    }
}

/// Users, a lease, and a third member that lags beyond the logs of the others.
fn with_a_lagging_member() -> (Scene, Keys) {
    let mut all = keys(0);
    let mut scene = Scene::stopped_after(true, |scene| {
        write(scene, &all);
        let http = scene.cluster.node(0).http();
        let lease = http
            .post("/v1/leases", br#"{"ttl_seconds":100000}"#)
            .expect("an answer");
        let put = json!({"key": "leased", "value": "held", "lease": lease.body["id"]});
        assert_eq!(
            http.post("/set", put.to_string().as_bytes())
                .expect("an answer")
                .status,
            200
        );
    });
    (0..2).for_each(|node| scene.cluster.start_node(node));
    let mut later = Keys::from_iter(keys(1).into_iter().step_by(5));
    later
        .values_mut()
        .skip(1)
        .step_by(4)
        .for_each(|value| *value = None);
    write(&scene, &later);
    for number in 0..LARGE_KEYS {
        scene.put(&format!("large{number}"), scene.large(number));
        later.insert(format!("large{number}"), Some(scene.large(number).to_owned()));
        // The two nodes flush at different entries.
        if number + 2 >= LARGE_KEYS {
            scene.flush(number % 2);
        }
    }
    scene.cluster.kill9_all();
    all.extend(later);
    all.insert("leased".to_owned(), Some("held".to_owned()));
    (scene, all)
}

fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .expect("it runs")
            .success()
    );
}

/// The keys whose records a flip at this place of an intact table or value file can cost. It is judged from the bytes
/// alone, and may be too many.
fn endangered(path: &Path, at: usize, all: &Keys) -> BTreeSet<String> {
    let bytes = fs::read(path).expect("the file exists");
    let is_table = path.parent().is_some_and(|folder| folder.ends_with("tables"));
    let is_start = |at: &usize| bytes[*at..].starts_with(b"LSM\x03");
    let around = match is_table {
        true => {
            (0..=at).rfind(is_start).unwrap_or(0)..(at + 1..bytes.len()).find(is_start).unwrap_or(bytes.len())
        }
        false => at.saturating_sub(100)..bytes.len().min(at + 100),
    };
    let around = String::from_utf8_lossy(&bytes[around]);
    if !is_table {
        let pieces = Vec::from_iter(
            around
                .as_bytes()
                .chunks_exact(20)
                .filter_map(|piece| str::from_utf8(piece).ok()),
        );
        let has_a_piece = |value: &String| pieces.iter().any(|piece| value.contains(piece));
        let near = all
            .iter()
            .filter(|(_, value)| value.as_ref().is_some_and(has_a_piece));
        return near.map(|(key, _)| key.clone()).collect();
    }
    let generations = [keys(0), keys(1)];
    let values = generations
        .iter()
        .flat_map(|keys| keys.values().flatten().enumerate());
    let inside = Vec::from_iter(
        values
            .filter(|(_, value)| around.contains(*value))
            .map(|(number, _)| number),
    );
    // A block also has tombstones and pointers, which reach to the next value on each side.
    match inside.iter().min().zip(inside.iter().max()) {
        Some((first, last)) if last + BETWEEN_VALUES < KEYS => (first.saturating_sub(BETWEEN_VALUES)
            ..=last + BETWEEN_VALUES)
            .map(|number| format!("k{number:03}"))
            .collect(),
        _ => all.keys().cloned().collect(),
    }
}

/// Flips up to ten bytes in the tables, values, history, flushed log and small files of a node. Returns the keys of which
/// it may have no intact record any more.
fn flip_bytes(scene: &Scene, node: usize, all: &Keys, random: &mut fastrand::Rng) -> BTreeSet<String> {
    let files_in = |folder: PathBuf| {
        let mut files = Vec::from_iter(
            fs::read_dir(folder)
                .expect("a folder")
                .flatten()
                .map(|file| file.path()),
        );
        files.sort();
        files
    };
    let with_ending = |ending: &str| {
        let mut files = files_in(scene.cluster.data_directory(node));
        files.retain(|file| file.extension().is_some_and(|own| own == ending));
        files
    };
    // The last two segments can have entries that are not flushed.
    let mut log = with_ending("raftlog");
    log.truncate(log.len().saturating_sub(2));
    let base = scene.base(node);
    let kinds = [
        files_in(base.join("tables")),
        files_in(base.join("values")),
        with_ending("events"),
        log,
        vec![
            list_of_tables(scene, node),
            base.join("current"),
            scene.cluster.data_directory(node).join("identity"),
        ],
    ];
    let (mut flips, mut doubtful) = (Vec::new(), BTreeSet::new());
    for _ in 0..random.usize(1..=10) {
        let kind = random.usize(..kinds.len());
        if let Some(file) = random.choice(&kinds[kind]) {
            let at = random.u64(..fs::metadata(file).expect("the file exists").len());
            doubtful.extend(
                (kind < 2)
                    .then(|| endangered(file, at as usize, all))
                    .into_iter()
                    .flatten(),
            );
            flips.push((file, at));
        }
    }
    flips
        .into_iter()
        .for_each(|(file, at)| flip_at(file, at).expect("the file is writable"));
    doubtful
}

#[test]
fn users_and_leases_return_from_a_member_that_lags_beyond_the_logs() {
    let (mut scene, keys) = with_a_lagging_member();
    for node in 0..2 {
        flip(&scene.base(node).join("tables"), "root");
        fs::remove_file(scene.cluster.data_directory(node).join("identity")).unwrap();
    }
    scene.cluster.start_all();
    for node in 0..3 {
        assert!(
            serves(&scene, node, &keys, deadline()),
            "{}",
            scene.cluster.node(0).output_tail()
        );
        assert_eq!(get(&scene.cluster.url(node, "/get?key=leased")).status, 401);
    }
}

#[test]
fn flipped_bytes_on_all_nodes_cost_only_records_that_are_intact_nowhere() {
    let (mut scene, keys) = with_a_lagging_member();
    let directories = [0, 1, 2].map(|node| scene.cluster.data_directory(node));
    let intact = [0, 1, 2].map(|node| scene.cluster.directory().join(format!("intact{node}")));
    (0..3).for_each(|node| copy(&directories[node], &intact[node]));
    let first = size("REPAIR_SEED", 0);
    for round in first..first + size("REPAIR_ROUNDS", 2) {
        let mut random = fastrand::Rng::with_seed(round as u64);
        let doubtful = [0, 1, 2].map(|node| {
            copy(&intact[node], &directories[node]);
            flip_bytes(&scene, node, &keys, &mut random)
        });
        // The lagging member has only some of the records, so it does not count.
        let endangered = &doubtful[0] & &doubtful[1];
        let (start, until) = (Instant::now(), Deadline::seconds(45));
        scene.cluster.start_all();
        let has_returned = (0..3).all(|node| serves(&scene, node, &keys, until));
        println!(
            "round {round}: {} keys endangered; returned: {has_returned}, after {:?}",
            endangered.len(),
            start.elapsed()
        );
        scene.cluster.kill9_all();
        if !has_returned {
            let logs = Vec::from_iter(scene.cluster.nodes().iter().map(|node| node.output_tail()));
            assert!(!endangered.is_empty(), "round {round}: {}", logs.join("\n\n"));
            let [first, second, third] = directories.each_ref().map(|path| path.to_str().unwrap());
            let flags = ["--new-cluster", "--salvage", "--with", second, "--with", third];
            let summary = ok(recover(Path::new(first), &flags));
            let folders = fs::read_dir(first).unwrap().flatten();
            let lost = folders
                .flat_map(|folder| fs::read(folder.path().join("lost.txt")))
                .flatten();
            assert!(
                lost.count() > 0,
                "round {round}: {summary}\n{}",
                logs.join("\n\n")
            );
        }
    }
}
