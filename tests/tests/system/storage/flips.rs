//! Flipped bits in all kinds of files, and lost disks, under load: the cluster needs no command, and loses no
//! acknowledged write.
//!
//! `FLIPS` sets the number of flips (default 3; the long test uses 200), and `FLIP_SEED` the first choices. The test
//! restarts a node that has ended, as a service manager does.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_harness::{Cluster, Deadline, get, wait_for};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan, assert_all_keys};

use super::damaged_history::flip;
use crate::start_nodes_with;

const FLAGS: &str = "--overlay-mib 1 --cache-mib 1 --log-tail-mib 2 --disk-reserve-mib 16";

/// Timeout in seconds for a repair, which takes a few on an idle machine.
const GENEROUS: u64 = 180;

/// A node is repaired at most three times a day, so each cluster gets three flips for each node.
const FLIPS_A_CLUSTER: u64 = 9;

/// Parts of the paths of all kinds of files. The last kind is every other file.
const KINDS: [&str; 8] = [
    ".events", "/tables/", ".raftlog", "/values/", ".images", "identity", "/base-", "",
];

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// Three nodes, and the writes that they have acknowledged.
struct Scene {
    cluster: Cluster,
    ledger: Ledger,
    rounds: u64,
}

impl Scene {
    fn start() -> Scene {
        let mut scene = Scene {
            cluster: start_nodes_with(3, &FLAGS.split(' ').collect::<Vec<_>>()),
            ledger: Ledger::default(),
            rounds: 0,
        };
        // Each kind of file exists after the first flush.
        let load = scene.load(30_000);
        wait_for("flushes", Deadline::seconds(GENEROUS), || {
            let has_tables = |node| scene.cluster.data_files(node).tables.0 > 0;
            (0..3).all(has_tables).then_some(()).ok_or("a node has no table")
        });
        load.finish_into(&mut scene.ledger);
        scene
    }

    fn load(&mut self, value_bytes: usize) -> Load {
        self.rounds += 1;
        let plan = LoadPlan {
            writers: 2,
            keys_each: 15,
            value_bytes,
            round: self.rounds,
        };
        Load::start(plan, &self.cluster.native_ports(), Duration::from_secs(3))
    }

    /// Causes a fault of `node` under load, waits for its repair, and compares all nodes with the ledger.
    fn survive(&mut self, node: usize, fault: impl FnOnce(&mut Cluster)) {
        let load = self.load(2000);
        load.wait_for_answers(30, Deadline::seconds(GENEROUS));
        fault(&mut self.cluster);
        self.wait_until_sound(node);
        load.wait_for_answers(30, Deadline::seconds(GENEROUS));
        load.finish_into(&mut self.ledger);
        self.cluster.wait_until_ready();
        self.cluster.wait_until_caught_up();
        for node in self.cluster.nodes() {
            assert_all_keys(node, &self.ledger);
            assert!(!node.output().contains("panicked"), "{}", node.output_tail());
        }
    }

    /// Waits until the node is one of three voters, has no repair under way, and can read all its data.
    fn wait_until_sound(&mut self, node: usize) {
        let (cluster, mut starts) = (&mut self.cluster, 0);
        wait_for("the repair", Deadline::seconds(GENEROUS), || {
            if !cluster.node(node).is_running() {
                starts += 1;
                assert!(
                    starts <= 2,
                    "it ends again and again: {}",
                    cluster.node(node).output_tail()
                );
                cluster.node_mut(node).start();
            }
            cluster.node(node).ready()?;
            let backup = cluster.directory().join("backup");
            drop(fs::remove_file(&backup));
            let printed = cluster
                .node(node)
                .kvctl()
                .run(&["backup", backup.to_str().expect("a text")]);
            let status = cluster
                .node(node)
                .http()
                .get_path("/status")
                .map_err(|error| error.to_string())?
                .body;
            let all = |list: &str, field: &str, value: serde_json::Value| {
                status[list]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .all(|item| item[field] == value)
            };
            let is_voter =
                status["members"].as_array().map(Vec::len) == Some(3) && all("members", "voter", true.into());
            match printed.code == Some(0)
                && status["ready"] == true
                && is_voter
                && all("repairs", "step", "done".into())
            {
                true => Ok(()),
                false => Err(format!("{} {status}", printed.stderr)),
            }
        });
        println!(
            "  {starts} starts, {}",
            get(&cluster.url(node, "/status")).body["repairs"]
        );
    }
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

/// Flips a bit in a file of this kind, in a byte that is not zero: most of a new log segment is never read.
fn flip_a_bit(directory: &Path, kind: &str, rng: &mut fastrand::Rng) {
    let flipped = wait_for("a file to damage", Deadline::seconds(GENEROUS), || {
        let is_of_kind = |path: &PathBuf| {
            KINDS
                .into_iter()
                .find(|kind| path.to_string_lossy().contains(kind))
                == Some(kind)
        };
        let files: Vec<_> = files_in(directory).into_iter().filter(is_of_kind).collect();
        let path = rng.choice(files).ok_or("there is none")?;
        let bytes = fs::read(&path).map_err(|_| "it was deleted")?;
        let written: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        let offset = rng.choice(written).ok_or("it is empty")?;
        flip(&path, offset as u64).map_err(|_| "it was deleted")?;
        Ok::<_, &str>(format!("byte {offset} of {}", path.display()))
    });
    println!("flipped {flipped}");
}

#[test]
fn flipped_bits_in_all_kinds_of_files_need_no_command_and_lose_no_write() {
    let (flips, seed) = (variable("FLIPS").unwrap_or(3), variable("FLIP_SEED").unwrap_or(0));
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut scene = Scene::start();
    for number in 0..flips {
        if number > 0 && number % FLIPS_A_CLUSTER == 0 {
            scene = Scene::start();
        }
        let (node, kind) = (number as usize % 3, KINDS[(seed + number) as usize % KINDS.len()]);
        scene.survive(node, |cluster| match rng.u8(..3) {
            0 => flip_a_bit(&cluster.data_directory(node), kind, &mut rng),
            way => {
                match way {
                    1 => cluster.node_mut(node).kill9(),
                    _ => cluster.stop(node),
                }
                flip_a_bit(&cluster.data_directory(node), kind, &mut rng);
                cluster.node_mut(node).start();
            }
        });
        // Only a start reads some files, and no damage may wait for a flip on another node.
        scene.survive(node, |cluster| {
            cluster.node_mut(node).kill9();
            cluster.node_mut(node).start();
        });
    }
}

#[test]
fn a_wipe_of_each_node_in_turn_needs_no_command_and_loses_no_write() {
    let mut scene = Scene::start();
    for node in 0..3 {
        scene.survive(node, |cluster| {
            cluster.node_mut(node).kill9();
            fs::remove_dir_all(cluster.data_directory(node)).expect("the directory exists");
            cluster.node_mut(node).start();
        });
    }
}
