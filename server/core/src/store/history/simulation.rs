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
];
