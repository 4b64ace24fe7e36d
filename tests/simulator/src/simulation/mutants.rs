//! Planted bugs. A search must find each of them, or it has a gap.

use std::ops::Range;

use raftkv_raft::simulation as core;

use super::search::search;

/// Planted bug of the simulator itself: an operator inserts an empty disk and restores the old identity of
/// the node on it (R44).
pub(crate) const WIPED_DISK_KEEPS_IDENTITY: &str = "X22_wiped_disk_keeps_identity";

/// Planted bug of the simulated disks: they perform the steps of the real ones in a different order.
pub(crate) const LOG_BEGUN_BEFORE_THE_SWITCH: &str = "X20_log_begun_anew_before_the_switch";

/// Planted bug of the simulated start: it discards the log together with a damaged state.
pub(crate) const LOG_DROPPED_BY_THE_REPAIR: &str = "log_dropped_by_the_repair";

/// Planted bugs of the simulator.
const OWN: &[(&str, &str)] = &[
    (
        LOG_DROPPED_BY_THE_REPAIR,
        "a node drops the log after its damaged state (R82)",
    ),
    (
        WIPED_DISK_KEEPS_IDENTITY,
        "a node with a wiped disk rejoins under its old identity (R44)",
    ),
    (
        LOG_BEGUN_BEFORE_THE_SWITCH,
        "the log is restarted after a snapshot that is not yet the current state (R49)",
    ),
];

/// Planted bugs that need more elections and late messages than a run of whole nodes has. The random search of
/// `server/raft` must find them, like the others of that crate.
pub const BY_THE_RAFT_SEARCH: &[&str] = &[
    "X04_log_check_by_index_first",
    "X09_ack_of_another_session_accepted",
    "X14_configuration_kept_over_truncation",
    "X14_votes_counted_by_an_older_configuration",
    "X18_phantom_configuration_kept_over_a_snapshot",
    "X20_older_snapshot_accepted",
    "X23_early_index_needs_no_witness",
    "X23_learner_confirms_a_read",
    "X23_one_half_confirms_a_read",
    "X23_read_round_reused",
    "X23_rounds_restart_in_each_term",
    "X23_witness_counts_for_later_requests",
    "X23_witness_of_a_higher_term_counts",
    "X23_witnesses_of_an_older_configuration",
    "X24_last_voter_forgets_its_promise",
    "X24_lease_counted_from_the_ack",
    "X24_lease_forgotten_at_restart",
    "X24_lease_kept_over_a_transfer",
    "X24_no_check_after_the_read",
    "X27_transfer_flag_ignored",
    "X29_proposal_stamped_with_a_newer_term",
    "commit_beyond_the_log_ignored",
    "heartbeat_commits_an_unproven_tail",
];

/// Planted bugs that neither the simulator nor the search of Raft has to find. Each has the test that finds it, and the
/// reason. Either the bug changes no answer, or it needs faults that no run has, or it needs so many seeds that CI could
/// not repeat the search after each change.
pub const ELSEWHERE: &[(&str, &str, &str)] = &[
    (
        "survey_opens_the_engine",
        "life::tests::the_search_finds_each_planted_bug in the server",
        "the simulator has no tables, so the search on real files finds it",
    ),
    (
        "rejoin_deletes_the_state",
        "life::tests::the_search_finds_each_planted_bug in the server",
        "the simulator has no tables, so the search on real files finds it",
    ),
    (
        "image_of_the_oldest_kept_change_left_out",
        "store::tests::given_up::an_image_that_is_missing_is_seen in the server",
        "a watch must begin at the one event without its before-image: one in 1300 seeds",
    ),
    (
        "X21_cut_below_the_proven_sync_point",
        "log::tests::crashes::every_planted_bug_of_the_log_is_seen in the server",
        "a bit must flip in a synced batch of the newest segment: not reached in 600 seeds",
    ),
    (
        "damaged_log_cut_above_the_flush",
        "log::tests::crashes::every_planted_bug_of_the_log_is_seen in the server",
        "few runs damage a sealed segment that is not flushed",
    ),
    (
        "damaged_log_cut_before_its_flush",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "few runs damage a sealed segment that is not flushed",
    ),
    (
        "damaged_history_given_up_only_in_memory",
        "store::history::tests::lives::every_planted_bug_of_history_is_seen in the server",
        "after a restart, the next reader gives up the same history again",
    ),
    (
        "damaged_history_trims_the_cluster",
        "store::history::tests::lives::every_planted_bug_of_history_is_seen in the server",
        "the model follows each trim in the log, whatever its reason",
    ),
    (
        "table_not_verified_at_a_start",
        "store::base::lsm::tests::misplaced::every_planted_bug_of_tables_is_seen in the server",
        "the simulator has no tables",
    ),
    (
        "table_not_verified_before_a_merge",
        "store::base::lsm::tests::misplaced::every_planted_bug_of_tables_is_seen in the server",
        "the simulator has no tables",
    ),
    (
        "table_not_verified_in_a_snapshot",
        "store::base::lsm::tests::misplaced::every_planted_bug_of_tables_is_seen in the server",
        "the simulator has no tables",
    ),
    (
        "history_accepts_entries_of_other_files",
        "store::history::tests::lives::every_planted_bug_of_history_is_seen in the server",
        "simulated disks flip bits, and move no valid bytes",
    ),
    (
        "damaged_node_bootstraps",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "all nodes must lose their data, which the fault budget excludes",
    ),
    (
        "two_rejoins_at_once",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "two of five nodes must lose their data within one replacement",
    ),
    (
        "rejoin_without_limit",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "one node must lose its data four times",
    ),
    (
        "removal_spares_the_successor",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "a removal must fall into the replacement of the same member",
    ),
    (
        "written_cluster_of_one_given_up",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "no simulated node starts without --peers and --join after the loss of its disk",
    ),
    (
        "X15_change_before_own_term_commit",
        "membership::m01_no_change_before_the_leader_has_committed_in_its_term",
        "joint consensus is safe without this rule, so no answer changes",
    ),
];

/// Maximum number of seeds tried for one planted bug.
pub const MOST_SEEDS: u64 = 4_000;

/// Returns name and description of all planted bugs that the simulator must find.
#[must_use]
pub fn all() -> Vec<(&'static str, &'static str)> {
    let mut all = known();
    all.retain(|(name, _)| !BY_THE_RAFT_SEARCH.contains(name));
    all.retain(|(name, _)| !ELSEWHERE.iter().any(|(elsewhere, ..)| elsewhere == name));
    all
}

/// Returns all planted bugs, including those that other tests find: each can be enabled by name.
#[must_use]
pub fn known() -> Vec<(&'static str, &'static str)> {
    let lists = [
        core::MUTANTS,
        raftkv_core::replica::MUTANTS,
        raftkv_core::log::simulation::MUTANTS,
        raftkv_core::store::base::MUTANTS,
        raftkv_core::store::history::simulation::MUTANTS,
        raftkv_core::watch::MUTANTS,
        raftkv_core::recovery::MUTANTS,
        raftkv_core::life::MUTANTS,
        OWN,
    ];
    lists.into_iter().flatten().copied().collect()
}

/// Record of a planted bug that was found.
#[derive(Clone, Debug)]
pub struct Kill {
    /// First seed that broke an invariant.
    pub seed: u64,
    /// Number of seeds tried.
    pub seeds: u64,
    /// CPU time used, in seconds.
    pub cpu_seconds: f64,
    /// Name of the broken invariant.
    pub invariant: &'static str,
    /// Description of the violation.
    pub what: String,
}

/// Searches for one planted bug, over at most `most_seeds` seeds.
///
/// # Errors
/// Returns the CPU seconds used if no seed found it.
pub fn hunt(name: &'static str, most_seeds: u64, jobs: usize) -> Result<Kill, f64> {
    hunt_in(name, 0..most_seeds, jobs)
}

/// Searches for one planted bug in these seeds.
///
/// # Errors
/// Returns the CPU seconds used if no seed found it.
pub fn hunt_in(name: &'static str, seeds: Range<u64>, jobs: usize) -> Result<Kill, f64> {
    let found = search(seeds, jobs, 1, Some(name), &|_| {});
    let Some((seed, outcome)) = found.failures.into_iter().next() else {
        return Err(found.cpu_seconds);
    };
    let violation = outcome
        .violations
        .into_iter()
        .next()
        .expect("a failure has a violation");
    Ok(Kill {
        seed,
        seeds: found.runs,
        cpu_seconds: found.cpu_seconds,
        invariant: violation.invariant,
        what: violation.what,
    })
}
