//! Planted bugs of the log, for the simulator.

/// Planted bugs of this module with their effects. See [`raftkv_raft::simulation`].
pub const MUTANTS: &[(&str, &str)] = &[
    (
        "end_of_the_log_not_noted",
        "a log that has lost its last batches passes for one with a torn write (R107)",
    ),
    (
        "X20_log_begun_anew_before_the_switch",
        "the log is restarted after a snapshot that is not yet the current state (R49)",
    ),
    (
        "X10_log_sync_skipped",
        "the log reports a batch as synced without syncing it (R34)",
    ),
    (
        "unreadable_spare_ends_the_start",
        "a spare that cannot be opened ends a start that has already changed files (R95)",
    ),
    (
        "X10_lead_not_synced",
        "a segment is renamed before its header and the batches copied by recovery are synced (R36)",
    ),
    (
        "X10_segment_name_not_synced",
        "a new segment's name is not synced (R36)",
    ),
    (
        "X13_hard_state_after_its_entries",
        "a batch contains the previous hard state: the term is stored after its entries (R33)",
    ),
    (
        "X21_cut_below_the_proven_sync_point",
        "recovery truncates the log at an invalid record that was synced (R41)",
    ),
    (
        "X22_failed_sync_retried",
        "a failed sync is repeated, and its success trusted (R37)",
    ),
    (
        "damaged_log_cut_above_the_flush",
        "a start cuts a damaged segment with entries that the LSM store lacks (R48)",
    ),
    (
        "cut_log_file_accepted",
        "a start takes the end of a shortened log file for the end of the log (R98)",
    ),
    (
        "identity_forgets_its_log",
        "a node that has lost all files but `identity` starts as a new node with that identity (R98)",
    ),
];
