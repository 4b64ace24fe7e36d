//! Coverage marks: situations that must occur in some runs, or the simulator tests less than it claims.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use raftkv_raft::simulation::names_in_sources;

/// Marks that no run can reach yet, each with the reason.
pub const WAITING: &[(&str, &str)] = &[
    (
        "change refused before the term's first commit",
        "nothing: the replica checks before it proposes, so only the tests of the core reach it",
    ),
    (
        "leader outside its configuration stepped down",
        "nothing: a leader transfers leadership before its removal; once in 2500 seeds",
    ),
    (
        "early hand-over ignored",
        "a transfer message that overtakes all others of its term: not reached in 2500 seeds",
    ),
    (
        "hand-over to a node that does not vote ignored",
        "a transfer to a node that was just removed: not reached in 2500 seeds",
    ),
    (
        "lease dropped, the clock jumped",
        "a driver that reports clock jumps: the simulated one does not",
    ),
    (
        "lease read refused by the second check",
        "nothing: it occurs four times in 2500 seeds",
    ),
    (
        "snapshot of what the log holds refused",
        "nothing: the log must catch up while a snapshot is in transit, at most once in 2500 seeds; the random search of the core reaches it",
    ),
    (
        "snapshot refused as garbage",
        "faulty peers: correct peers never send it",
    ),
    (
        "snapshot report of another session dropped",
        "nothing: it occurs seven times in 2500 seeds",
    ),
    (
        "ack beyond the log dropped",
        "faulty peers: correct peers never send it",
    ),
    (
        "fetch that was not open dropped",
        "nothing: only for a node that was just removed, three times in 2500 seeds",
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
        "the only voter takes part again, nobody spoke of a rival",
        "nothing: it occurs at most twice in 2500 seeds, and a test of the replica reaches it",
    ),
    ("foreign cluster met", "two clusters in one world"),
    (
        "founding refused",
        "nothing: a machine restarts during the bootstrap that includes it, five times in 2500 seeds",
    ),
    (
        "introduction with our own identity ignored",
        "a copied data directory",
    ),
    (
        "log created twice",
        "a faulty driver: the simulated one never does it",
    ),
    ("peer lists differ", "operators who make typing errors"),
    (
        "expiry backlog",
        "a thousand keys with one deadline; the tests of the store cover it",
    ),
    (
        "leaving a joint configuration that is not the latest one was put off",
        "a change between two events of one poll: not reached in 2500 seeds",
    ),
    (
        "a second cluster serves again, nobody lists it any more",
        "the loss of all members of the older cluster, which is rare; the tests of the replica cover it",
    ),
    (
        "called by a member of another cluster",
        "two clusters in one world",
    ),
    (
        "scrub asked for",
        "operators who request a scrub; the tests of the replica cover it",
    ),
    (
        "scrub asked for, outcome unknown",
        "operators who request a scrub; the tests of the replica cover it",
    ),
    (
        "snapshot refused in quarantine",
        "a leader in quarantine that no node can replace while a follower needs entries removed from its log",
    ),
    (
        "snapshot: goes without damaged history",
        "a corrupt file that is sent before the node itself reads it: rare; the tests of snapshots cover it",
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
    (
        "watch: page of a snapshot put off",
        "connections with several watches; the tests of the hub cover them",
    ),
];

/// Marks of the simulator itself, for situations that only an observer of all nodes can recognise.
const OWN: &[&str] = &[
    "backup: one that was taken meanwhile was restored",
    "hangs: a cluster had to come to rest beside a hanging thread",
    "hangs: a thread continued after a hang",
    "links: a message reached another machine than its address names",
    "links: a stalled link delivered its messages after several elections",
    "operators: two members exchanged their addresses",
    "jobs: a diff was read in several pages",
    "jobs: a lease of a replay ended with its last key",
    "jobs: a listing of history continued at another node",
    "jobs: a page of an archive began within a revision",
    "jobs: a page of the changes of a range began within a revision",
    "jobs: a replay was completed",
    "jobs: a step of a replay arrived again after its revision",
    "jobs: an archive derived the version of a put",
    "jobs: an archive fell behind the retained history",
    "jobs: an archive met the history of a recovered cluster",
    "jobs: an archive received changed leases",
    "jobs: an archive received changed users",
    "jobs: history was trimmed between two pages",
    "jobs: the changes of a range were read across the gap of a recovery",
    "jobs: the history of a key was read in several pages",
    "jobs: the parts of a replayed revision were applied under a later leader",
    "operators: a change by public id had an unknown outcome",
    "operators: a change by public id was refused for its reason",
    "operators: a learner was promoted by its public id",
    "operators: a node joined through a reservation",
    "operators: the peer URLs of a member were updated",
    "operators: a cluster was recovered that had lost what was decided",
    "operators: a cluster was recovered whose log held what nobody had decided",
    "operators: a node that a recovery left out ran beside the new cluster",
    "operators: a machine joined a recovered cluster",
    "operators: a removal was forced though no majority of the others ran",
    "tenants: a lease ended under another leader than the one that granted it",
    "tenants: a retry was answered by a later leader",
    "tenants: a retry was answered by who had the first answer from a snapshot",
    "tenants: a retry was answered by who started again meanwhile",
    "upgrades: a member went back to the old build",
    "damage: started without a state",
    "snapshot: received as a difference",
    "workers: a flush ended after a snapshot had replaced its store",
    "workers: crash between two steps of a collection or migration",
    "workers: crash between two steps of a flush",
    "workers: crash between two steps of the history thread",
    "workers: crash between two steps of the receipt of a snapshot",
];

/// Marks of the consensus core and the server, from their sources.
static PLANTED: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../server");
    names_in_sources(&server, "mark").expect("the sources of this build")
});

/// Returns all marks that the default seeds must reach.
#[must_use]
pub fn all() -> Vec<&'static str> {
    let mut all: Vec<&str> = PLANTED.iter().map(String::as_str).collect();
    all.extend(OWN);
    all.retain(|mark| !WAITING.iter().any(|(waiting, _)| waiting == mark));
    all
}

/// Returns the marks that were never reached.
#[must_use]
pub fn missing(reached: &BTreeMap<&'static str, u64>) -> Vec<&'static str> {
    all()
        .into_iter()
        .filter(|mark| !reached.contains_key(mark))
        .collect()
}
