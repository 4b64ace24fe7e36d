//! Planted bugs of reads that need a rare order of events (R92, I41). `saved_schedules_hold` runs the same schedules
//! without them.

use std::path::Path;

use raftkv_simulator::simulation::{Options, Scenario, run};

const WITNESSES: &str = "read_witnesses_far_and_in_a_later_term.json";
const CHANGES: &str = "read_during_changes_of_voters.json";

#[test]
#[cfg_attr(
    not(debug_assertions),
    ignore = "a release build with the server has no planted bugs"
)]
fn a_read_without_a_quorum_is_found() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../schedules");
    for (file, mutant) in [
        (WITNESSES, "read_joins_a_batch_in_flight"),
        (WITNESSES, "X23_early_index_needs_no_witness"),
        (WITNESSES, "X23_witness_counts_for_later_requests"),
        (WITNESSES, "X23_witness_of_a_higher_term_counts"),
        (CHANGES, "X23_learner_confirms_a_read"),
        (CHANGES, "X23_one_half_confirms_a_read"),
        (CHANGES, "X23_witnesses_of_an_older_configuration"),
    ] {
        let scenario = Scenario::load(&folder.join(file)).expect("readable");
        let mutant = Some(mutant);
        let outcome = run(&scenario, Options { mutant, trace: None });
        assert_eq!(
            outcome.broken(),
            Some("I41"),
            "{mutant:?}: {:?}",
            outcome.violations
        );
    }
}
