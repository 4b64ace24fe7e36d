//! Hooks of the simulator: planted bugs (mutants), marks for situations that must occur, and forced rare
//! behaviour.
//!
//! Without [`HAS_HOOKS`] every hook is a constant that the compiler removes. So a release build of the server
//! can not contain a mutant; `packaging/build` checks that on the binary.
//!
//! Calls look like this: `mark("truncated")`, `if buggify("one entry per append") { .. }`. This file lists the
//! mutants of this crate, and a test compares the list with the sources. Marks are not listed:
//! `names_in_sources` finds them.
//!
//! # Planting a bug
//! Each bug has a line in `tests/planted/bugs.txt`, which names its reproducer. `PLANTED_BUG=NAME` turns it on for a test.
//!
//! A planted bug takes one line at its site, so that the true rule reads as one piece. A test of the sources
//! allows these forms:
//!
//! | form | effect while the bug is on |
//! |---|---|
//! | `rule \|\| mutant(NAME)`, `rule && !mutant(NAME)` | The condition always holds, or never. |
//! | `planted!(NAME => action);` | The action runs. It can `return` before the true code. |
//! | `planted!(NAME => let x = wrong);` | The variable `x`, or a tuple of variables, gets a wrong value. |
//!
//! `planted!(NAME if condition => ..);` limits the bug to some cases. The code is correct without its
//! `planted!` lines, and a product build omits them. Wrong logic that does not fit into the line belongs in a
//! `planted.rs` beside or below the module, under `cfg(any(test, feature = "simulation"))`.

/// Plants a bug in one line; the documentation of `simulation` has the forms. Unstable: only for the crates of
/// raftkv. The `cfg` refers to the calling crate, like that of its `planted.rs`.
#[doc(hidden)]
#[macro_export]
macro_rules! __planted {
    ($name:literal $(if $condition:expr)? => let $variable:tt = $wrong:expr) => {
        #[cfg(any(test, feature = "simulation"))]
        let $variable = if $crate::simulation::mutant($name) $(&& $condition)? { $wrong } else { $variable };
    };
    ($name:literal $(if $condition:expr)? => $action:expr) => {
        #[cfg(any(test, feature = "simulation"))]
        if $crate::simulation::mutant($name) $(&& $condition)? {
            $action;
        }
    };
}

#[doc(hidden)]
pub use __planted as planted;

/// Whether the hooks work in this build.
pub const HAS_HOOKS: bool =
    cfg!(feature = "simulation") && (cfg!(debug_assertions) || !cfg!(feature = "release_without_hooks"));

/// Planted bugs of this crate, each with its effect.
#[cfg(feature = "simulation")]
pub const MUTANTS: &[(&str, &str)] = &[
    (
        "read_index_of_another_history_accepted",
        "a follower serves a linearizable read before it sees that its leader lacks its committed entries (R109)",
    ),
    (
        "read_index_below_the_commit_accepted",
        "a follower takes a read index from a second leader of its term, which lacks its committed entries (R109)",
    ),
    (
        "other_history_below_the_base_accepted",
        "a follower that has cut its log follows a leader that lacks its committed entries (R19)",
    ),
    (
        "ack_up_to_the_own_commit",
        "a follower acknowledges its committed entries to a leader that has others in their place (R23)",
    ),
    (
        "commit_beyond_the_log_ignored",
        "a node keeps voting after a leader has shown that it has lost acknowledged entries (R99)",
    ),
    (
        "heartbeat_commits_an_unproven_tail",
        "a heartbeat commits whatever an older copy of the log has at that index (R99)",
    ),
    (
        "X01_old_term_committed_by_counting",
        "an entry of an older term is committed by counting replicas (R27)",
    ),
    (
        "read_request_waits_for_the_disk",
        "a node whose disk has hung since an election serves no read, and keeps its clients (R160)",
    ),
    (
        "X02_vote_before_sync",
        "a vote is answered before it is durable (R1)",
    ),
    (
        "X03_vote_cleared_on_step_down",
        "a leader or candidate that steps down within its term forgets its vote (R2)",
    ),
    (
        "X03_vote_forgotten_at_restart",
        "the vote is lost at a restart (R2)",
    ),
    (
        "X04_log_check_by_index_first",
        "logs are compared by index before term (R3)",
    ),
    (
        "X04_log_check_skipped",
        "votes are granted whatever the log contains (R3)",
    ),
    (
        "X05_timer_restarted_by_pre_vote_grant",
        "granting a pre-vote restarts the election timer (R6)",
    ),
    (
        "transfer_never_given_up",
        "a leader takes no writes any more after its successor has failed during a transfer (R67)",
    ),
    (
        "pause_counts_as_a_slow_vote",
        "a node that was suspended while it stored a vote waits as long again before it campaigns (R7)",
    ),
    (
        "X05_timer_restarted_by_refused_vote",
        "refusing a vote restarts the election timer (R6)",
    ),
    (
        "X06_every_append_truncates",
        "each append truncates the entries after it, whether or not they conflict (R18)",
    ),
    (
        "X07_commit_up_to_own_last",
        "a follower commits up to its own last entry (R20)",
    ),
    (
        "X08_hint_taken_for_match",
        "the hint of a refusal is treated as a match (R23)",
    ),
    (
        "X08_match_may_fall",
        "a late acknowledgement lowers the match (R23)",
    ),
    (
        "X09_ack_of_an_older_term_accepted",
        "acknowledgements of an older term count (R22)",
    ),
    (
        "X09_ack_of_another_session_accepted",
        "acknowledgements of a peer's former session count (R22)",
    ),
    (
        "X10_ack_before_durable",
        "entries are acknowledged before they are durable (R34)",
    ),
    (
        "X10_ack_of_duplicate_before_durable",
        "only duplicate and empty appends are acknowledged before they are durable (R34)",
    ),
    (
        "X11_leader_counts_itself_before_sync",
        "the leader counts itself up to its last entry, durable or not (R29)",
    ),
    (
        "X12_late_completion_counts_for_new_entries",
        "a late write completion counts for the entries that overwrote its own (R35)",
    ),
    (
        "X14_configuration_kept_over_truncation",
        "a configuration outlives the truncation of its entry (R56)",
    ),
    (
        "X14_votes_counted_by_an_older_configuration",
        "votes are counted by a configuration older than the log's (R13)",
    ),
    (
        "X15_change_before_own_term_commit",
        "a leader accepts a configuration change before an entry of its term is committed (R57)",
    ),
    (
        "X16_joint_quorum_of_the_new_half",
        "in a joint configuration the new half decides alone (R58)",
    ),
    (
        "X16_joint_quorum_of_the_union",
        "in a joint configuration a majority of the union decides (R58)",
    ),
    (
        "X17_joint_left_before_it_is_committed",
        "a joint configuration is left before it is committed (R59)",
    ),
    (
        "X17_joint_left_by_its_own_leader_alone",
        "a new leader does not leave an existing joint configuration (R59)",
    ),
    (
        "X18_phantom_configuration_kept_over_a_snapshot",
        "a configuration of the old log survives the snapshot that replaced it (R51)",
    ),
    (
        "X20_log_reset_counts_before_it_is_durable",
        "a snapshot counts as installed before it is durable (R49)",
    ),
    (
        "X20_older_snapshot_accepted",
        "a snapshot of committed entries is installed (R50)",
    ),
    (
        "X23_read_round_reused",
        "a read is confirmed by a round that was sent before it arrived (R68)",
    ),
    (
        "X23_read_without_own_term_commit",
        "reads are confirmed before an entry of the term is committed (R68)",
    ),
    (
        "X23_read_without_quorum_round",
        "reads are confirmed without a quorum (R68)",
    ),
    (
        "X23_early_index_needs_no_witness",
        "a follower takes an early read index for a confirmed one (R92)",
    ),
    (
        "X23_learner_confirms_a_read",
        "a learner counts like a voter for its own reads (R92)",
    ),
    (
        "X23_one_half_confirms_a_read",
        "in a joint configuration the new half confirms the read of a follower alone (R92)",
    ),
    (
        "X23_read_ids_reused_after_restart",
        "a restarted follower takes the answer to a request of its former process (R92)",
    ),
    (
        "X23_request_answered_without_own_term_commit",
        "a request gets a read index at once before an entry of the term is committed (R92)",
    ),
    (
        "X23_request_of_any_voter_confirms",
        "the leader and the requesting voter confirm a read although they are no quorum (R92)",
    ),
    (
        "X23_rounds_restart_in_each_term",
        "an older follower's answer to a heartbeat of an earlier term confirms a read (R93)",
    ),
    (
        "X23_witness_counts_for_later_requests",
        "the answer of a witness confirms reads that arrived after it was asked (R92)",
    ),
    (
        "X23_witness_of_a_higher_term_counts",
        "a witness confirms a read although it has left the leader's term (R92)",
    ),
    (
        "X23_witnesses_of_an_older_configuration",
        "witnesses are counted by a configuration from before the read index (R92)",
    ),
    (
        "X24_last_voter_forgets_its_promise",
        "a restarted node campaigns at once because an uncommitted configuration lists only itself (R71)",
    ),
    (
        "X24_lease_counted_from_the_ack",
        "a lease starts when its round is answered, not when it was sent (R70)",
    ),
    (
        "X24_lease_forgotten_at_restart",
        "a voter that restarts forgets its promise to a leader with a lease (R71)",
    ),
    (
        "X24_lease_kept_over_a_transfer",
        "a leader keeps reading by lease after it has transferred leadership (R67)",
    ),
    (
        "X24_no_check_after_the_read",
        "a lease is not checked again after the state was read (R70)",
    ),
    (
        "X27_no_check_quorum",
        "a leader without answers of a quorum does not step down (R11)",
    ),
    (
        "X27_transfer_flag_ignored",
        "voters that hear a leader ignore the vote requests of a transfer (R66)",
    ),
    (
        "X28_full_window_never_reopened",
        "a full window is never reopened after its appends were lost (R77)",
    ),
    (
        "X28_next_below_match",
        "a refusal moves the next entry below the match (R24)",
    ),
    ("X28_probe_never_left", "a lost probe is never repeated (R77)"),
    (
        "X29_proposal_stamped_with_a_newer_term",
        "a deposed leader appends proposals under the newer term (R26)",
    ),
];

#[cfg(feature = "simulation")]
mod active {
    use std::cell::RefCell;
    use std::collections::{BTreeMap, BTreeSet};
    use std::io;
    use std::path::Path;
    use std::sync::LazyLock;

    use super::HAS_HOOKS;

    #[derive(Default)]
    struct Hooks {
        mutant: Option<&'static str>,
        marks: BTreeMap<&'static str, u64>,
        buggify: Option<(fastrand::Rng, BTreeMap<&'static str, f64>)>,
    }

    /// The planted bug with which each thread begins, so that any test can run with any bug.
    static FIRST_MUTANT: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("PLANTED_BUG").ok());

    thread_local! {
        static HOOKS: RefCell<Hooks> = RefCell::new(Hooks {
            mutant: FIRST_MUTANT.as_deref(),
            ..Hooks::default()
        });
    }

    /// Returns whether the planted bug `name` is on in this thread.
    #[inline]
    #[must_use]
    pub fn mutant(name: &'static str) -> bool {
        HAS_HOOKS && is_on(name)
    }

    /// An inlined comparison would split the name, which `packaging/build` looks for in the program.
    #[inline(never)]
    fn is_on(name: &'static str) -> bool {
        HOOKS.with_borrow(|hooks| hooks.mutant == Some(name))
    }

    /// Turns one planted bug on, or all off, for this thread.
    pub fn set_mutant(name: Option<&'static str>) {
        HOOKS.with_borrow_mut(|hooks| hooks.mutant = name);
    }

    /// Counts an occurrence of the situation `name`.
    #[inline]
    pub fn mark(name: &'static str) {
        if HAS_HOOKS {
            count(name);
        }
    }

    fn count(name: &'static str) {
        HOOKS.with_borrow_mut(|hooks| *hooks.marks.entry(name).or_default() += 1);
    }

    /// All marks counted in this thread since the last call.
    #[must_use]
    pub fn take_marks() -> BTreeMap<&'static str, u64> {
        HOOKS.with_borrow_mut(|hooks| std::mem::take(&mut hooks.marks))
    }

    /// Returns whether to force the rare but legal behaviour `name` now. Each name has its own probability,
    /// drawn once per run.
    #[inline]
    #[must_use]
    pub fn buggify(name: &'static str) -> bool {
        HAS_HOOKS && draw(name)
    }

    fn draw(name: &'static str) -> bool {
        HOOKS.with_borrow_mut(|hooks| {
            let Some((rng, rates)) = &mut hooks.buggify else {
                return false;
            };
            let rate = *rates
                .entry(name)
                .or_insert_with(|| if rng.f64() < 0.5 { 0.0 } else { rng.f64() * 0.2 });
            rate > 0.0 && rng.f64() < rate
        })
    }

    /// Turns forced rare behaviour on with a seed, or off, for this thread.
    pub fn set_buggify(seed: Option<u64>) {
        HOOKS.with_borrow_mut(|hooks| {
            hooks.buggify = seed.map(|seed| (fastrand::Rng::with_seed(seed), BTreeMap::new()));
        });
    }

    /// Returns whether this thread forces rare behaviour, which only runs of the simulator do. Unstable.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn is_buggify_on() -> bool {
        HAS_HOOKS && HOOKS.with_borrow(|hooks| hooks.buggify.is_some())
    }

    /// Names in all calls of a `hook` (`mark` or `mutant`) in the sources below `folder`, except for tests.
    /// A use of `planted!` counts as a call of `mutant`.
    ///
    /// # Errors
    /// If the sources can not be read.
    #[expect(
        clippy::disallowed_methods,
        reason = "for tests of the hooks; never part of a run"
    )]
    pub fn names_in_sources(folder: &Path, hook: &str) -> io::Result<BTreeSet<String>> {
        let call = format!("{hook}(");
        let mut names = BTreeSet::new();
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| stem == "tests") {
                continue;
            }
            if path.is_dir() {
                names.append(&mut names_in_sources(&path, hook)?);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path)?.replace("planted!", "mutant");
                let calls = text.split(&call).skip(1);
                let arguments = calls.filter_map(|call| call.trim_start().strip_prefix('"'));
                names.extend(arguments.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
            }
        }
        Ok(names)
    }
}

#[cfg(feature = "simulation")]
pub use active::{
    buggify, is_buggify_on, mark, mutant, names_in_sources, set_buggify, set_mutant, take_marks,
};

/// Returns whether a planted bug is on: never in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
#[must_use]
pub const fn mutant(_name: &'static str) -> bool {
    false
}

/// Counts an occurrence of a situation; does nothing in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
pub const fn mark(_name: &'static str) {}

/// Returns whether to force rare behaviour: never in a product build.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
#[must_use]
pub const fn buggify(_name: &'static str) -> bool {
    false
}

/// Returns whether this thread forces rare behaviour: never in a product build. Unstable.
#[cfg(not(feature = "simulation"))]
#[doc(hidden)]
#[inline(always)]
#[must_use]
pub const fn is_buggify_on() -> bool {
    false
}
