//! Planted bugs of history, for the simulator.

/// Planted bugs of this module with their effects. See [`raftkv_raft::simulation`].
pub const MUTANTS: &[(&str, &str)] = &[
    (
        "before_image_missing",
        "the before-images of some keys are not written, so their state before the flush is lost",
    ),
    (
        "history_not_synced_before_ingest",
        "events and before-images are not synced when the ingest commits (R36)",
    ),
    (
        "history_trimmed_before_the_ingest",
        "a trim deletes the files that the LSM store names once the next before-images exist (R45)",
    ),
    (
        "images_given_up_without_a_word",
        "after a restart, dropped before-images are not recognised as missing",
    ),
    (
        "damaged_history_dropped_but_not_refused",
        "past reads leave out a damaged memtable, but still accept its revisions",
    ),
    (
        "damaged_history_searched_until_its_flush",
        "reads of later revisions search a damaged memtable, and are refused until it is flushed",
    ),
    (
        "trim_deletes_the_files_of_a_repair",
        "after damage in a second file, a trim deletes the files that a repair is writing, and the node stops (I35)",
    ),
    (
        "damaged_history_given_up_only_in_memory",
        "the replaced values of a damaged memtable are deleted, while its files stay",
    ),
    (
        "damaged_history_trims_the_cluster",
        "a leader proposes the loss of its damaged history to all members",
    ),
    (
        "damaged_events_skipped",
        "a watch continues after the events that it could not read",
    ),
    (
        "history_accepts_entries_of_other_files",
        "a reader returns a valid entry that belongs to another file (R101)",
    ),
];
