//! Planted bugs. The simulator must find each of them, or it has a gap.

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

/// Planted bugs that the simulator need not find. Each has the test that finds it, named mostly after the
/// rule that it breaks (the tests in `server/raft/tests/raft`; `mutants.rs` there runs each with its
/// bug, and expects it to fail), and the reason why the simulator does not find it.
pub const ELSEWHERE: &[(&str, &str, &str)] = &[
    (
        "X04_log_check_by_index_first",
        "elections::r03_term_of_the_last_entry_goes_before_length",
        "a candidate must have the longer log and the older last term: one in 1700 seeds",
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
        "damaged_events_skipped",
        "store::history::tests::lives::every_planted_bug_of_history_is_seen in the server",
        "a watch must be the first reader of the damaged block",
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
        "empty_range_reported_late_believed",
        "store::tests::empty::an_empty_range_that_outlives_a_put_is_seen in the server",
        "a put must fall into a range while a scan finds it empty: one in 600 seeds",
    ),
    (
        "older_build_admitted",
        "replica::tests::planted::every_planted_bug_is_caught in the server",
        "an older build must join after the cluster version was raised: one in 500 seeds",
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
        "X09_ack_of_another_session_accepted",
        "replication::r22_acks_of_another_stay_are_dropped",
        "needs an identity that is added twice: the replica never admits one again (R63)",
    ),
    (
        "X15_change_before_own_term_commit",
        "membership::m01_no_change_before_the_leader_has_committed_in_its_term",
        "the replica checks permission before it proposes (Formed::may_change)",
    ),
    (
        "X23_read_round_reused",
        "reads::r68_only_a_round_sent_after_the_read_confirms_it",
        "a reply of an old heartbeat round must arrive after a read, at a deposed leader: one in 1640 seeds",
    ),
    (
        "read_joins_a_batch_in_flight",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "no quorum must send anything while a request is answered: a saved schedule has that",
    ),
    (
        "X23_early_index_needs_no_witness",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "the other voters must be further away than the leader: a saved schedule has that",
    ),
    (
        "X23_learner_confirms_a_read",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "a learner must read while no other voter sends anything: a saved schedule has that",
    ),
    (
        "X23_one_half_confirms_a_read",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "a read must fall into a joint configuration whose old half is silent: a saved schedule has that",
    ),
    (
        "X23_witness_counts_for_later_requests",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "the answer of a witness must cross the next request: a saved schedule has that",
    ),
    (
        "X23_witness_of_a_higher_term_counts",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "the reader and its leader must both miss an election: a saved schedule has that",
    ),
    (
        "X23_witnesses_of_an_older_configuration",
        "simulation::reads::a_read_without_a_quorum_is_found in the system tests",
        "the reader must miss a whole change of voters: a saved schedule has that",
    ),
    (
        "X24_lease_counted_from_the_ack",
        "leases::r70_a_lease_lasts_from_the_sending_of_the_round_that_a_quorum_answered",
        "a read must fall between the correct and the wrong end of a leader lease, after a write at another leader: one in 2100 seeds",
    ),
    (
        "X24_lease_forgotten_at_restart",
        "leases::q07_a_restarted_voter_keeps_its_promise_for_an_election_timeout",
        "needs a restart, an election and a read within one leader lease: not reached in 4000 seeds",
    ),
    (
        "X24_no_check_after_the_read",
        "leases::q06_a_pause_between_check_and_read_is_noticed_after_it",
        "the pauses of the simulator fall between batches, not within one",
    ),
    (
        "X20_older_snapshot_accepted",
        "snapshots::s04_snapshot_at_or_below_commit_is_ignored_and_the_commit_acknowledged",
        "a snapshot must arrive after the log has caught up: three in 2500 seeds",
    ),
    (
        "X14_configuration_kept_over_truncation",
        "replication::r56_truncation_takes_a_configuration_back",
        "a truncated change must be followed by another at a lower index: one in 3000 seeds",
    ),
    (
        "X14_votes_counted_by_an_older_configuration",
        "elections::r13_votes_are_counted_by_the_latest_configuration_committed_or_not",
        "a vote must fall between two configurations without overlapping majorities: not reached so far",
    ),
    (
        "X18_phantom_configuration_kept_over_a_snapshot",
        "snapshots::s05_snapshots_configuration_wins_over_one_in_the_log",
        "a log that a snapshot replaces must contain an uncommitted change: not reached so far",
    ),
    (
        "X24_lease_kept_over_a_transfer",
        "leases::q08_no_lease_from_the_hand_over_on_even_when_it_is_aborted",
        "a read must fall between the first write of the next leader and the end of the lease: not reached so far",
    ),
    (
        "X27_transfer_flag_ignored",
        "transfers::t03_voters_that_hear_a_leader_elect_its_successor",
        "a failed transfer breaks no invariant here: the leader keeps leading, and a refusal is a valid reply",
    ),
    (
        "X29_proposal_stamped_with_a_newer_term",
        "the random runs of server/raft/tests/raft/mutants.rs",
        "needs proposals that queue in the core: the replica checks the role first",
    ),
];

/// Maximum number of seeds tried for one planted bug.
pub const MOST_SEEDS: u64 = 4_000;

/// Returns name and description of all planted bugs that the simulator must find.
#[must_use]
pub fn all() -> Vec<(&'static str, &'static str)> {
    let mut all = known();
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
