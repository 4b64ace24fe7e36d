//! Coverage marks: situations that must occur in some runs, or the simulator tests less than it claims.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use raftkv_raft::simulation::names_in_sources;

/// Marks that no run can reach yet, each with the reason.
pub const WAITING: &[(&str, &str)] = &[
    (
        "change refused before the term's first commit",
        "nothing: the replica checks before it proposes, so only the tests of the core reach it",
    ),
    (
        "early hand-over ignored",
        "a transfer message that overtakes all others of its term: not reached in 6000 seeds",
    ),
    (
        "hand-over to a node that does not vote ignored",
        "a transfer to a node that was just removed: not reached in 6000 seeds",
    ),
    (
        "lease dropped, the clock jumped",
        "a driver that reports clock jumps: the simulated one does not",
    ),
    (
        "snapshot refused as garbage",
        "faulty peers: correct peers never send it",
    ),
    (
        "ack beyond the log dropped",
        "faulty peers: correct peers never send it",
    ),
    (
        "malformed append dropped",
        "faulty peers: correct peers never send it",
    ),
    (
        "message for another node or garbage dropped",
        "messages for another node in the core: the replica drops them first",
    ),
    (
        "malformed consensus message dropped",
        "faulty peers: correct peers never send it",
    ),
    (
        "introduction with our own identity ignored",
        "two copies of a directory that has no log yet",
    ),
    (
        "log created twice",
        "a faulty driver: the simulated one never does it",
    ),
    (
        "leaving a joint configuration that is not the latest one was put off",
        "a change between two events of one poll: not reached in 6000 seeds",
    ),
    (
        "a second cluster serves again, nobody lists it any more",
        "the loss of all members of the older cluster, which is rare; the tests of the replica cover it",
    ),
    (
        "forwarded write answered by another cluster",
        "the leader of another cluster at our leader's address: not reached in 10000 seeds; a scenario covers it",
    ),
    (
        "snapshot: damaged part dropped",
        "a faulty sender: frames have checksums, and files are verified before they are sent",
    ),
    (
        "snapshot: damaged file refused",
        "a faulty sender: frames have checksums, and files are verified before they are sent",
    ),
    ("log: foreign segment refused", "swapped disks"),
];

/// The marks in the sources of the server and of the simulator.
static KNOWN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let folders = ["../../server", "src"].map(|folder| Path::new(env!("CARGO_MANIFEST_DIR")).join(folder));
    let read = |folder: &PathBuf| names_in_sources(folder, "mark").expect("the sources of this build");
    folders.iter().flat_map(read).collect()
});

/// Returns the names of all marks.
pub(super) fn known() -> impl Iterator<Item = &'static str> {
    KNOWN.iter().map(String::as_str)
}

/// Returns all marks that the default seeds must reach.
#[must_use]
pub fn all() -> Vec<&'static str> {
    let is_waiting = |mark: &str| WAITING.iter().any(|(waiting, _)| *waiting == mark);
    known().filter(|mark| !is_waiting(mark)).collect()
}

/// Returns the marks that were never reached.
#[must_use]
pub fn missing(reached: &BTreeMap<&'static str, u64>) -> Vec<&'static str> {
    all()
        .into_iter()
        .filter(|mark| !reached.contains_key(mark))
        .collect()
}
