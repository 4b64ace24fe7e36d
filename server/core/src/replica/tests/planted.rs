//! Each planted bug must be caught by a scenario of this folder: a test that can not fail proves nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use raftkv_raft::simulation::set_mutant;

use super::{
    backups, bootstrapping, cluster_version, flushes, forced, founding, members, read_round_trips, reads,
    rejoins, relief, scrub, space, starting, ttl, writes,
};
use crate::replica::planted::MUTANTS;

/// The scenario that must fail with the planted bug.
fn catcher(mutant: &str) -> fn() {
    match mutant {
        "X10_answer_before_commit" => writes::answer_comes_only_after_a_majority_has_it,
        "X26_local_clock_in_apply" => ttl::key_expires_on_all_nodes_without_any_request,
        "X30_timeout_reported_as_failure" => writes::deadline_passed_after_proposing_is_outcome_unknown,
        "read_served_before_applied" => reads::confirmed_read_waits_for_entries_that_are_not_applied_here_yet,
        "read_joins_a_batch_in_flight" => {
            read_round_trips::a_read_is_not_confirmed_by_a_batch_that_left_before_it
        }
        "forwarded_write_retried_after_lost" => {
            writes::forwarded_write_lost_on_the_way_is_unknown_and_never_sent_again
        }
        "forming_without_every_peer" => bootstrapping::two_of_three_do_not_form_and_say_who_is_missing,
        "founded_beside_known_members" => founding::wiped_founders_hear_their_cluster_and_rejoin_it,
        "second_cluster_of_several_serves_on" => {
            founding::a_second_cluster_of_two_stops_when_it_hears_the_first
        }
        "older_build_admitted" => cluster_version::an_old_build_is_admitted_only_after_its_upgrade,
        "stuck_leader_stays" => relief::leader_whose_flush_hangs_hands_over_when_writes_need_it,
        "puts_ignore_the_disks_of_followers" => space::r104_puts_need_a_majority_with_room_and_deletes_do_not,
        "full_follower_keeps_appending" => space::r104_a_full_follower_stops_and_returns_after_deletes,
        "force_ignored" => {
            forced::r64_forced_removal_is_proposed_and_completes_once_the_nodes_it_needs_are_back
        }
        "damaged_log_cut_before_its_flush" => flushes::r48_a_damaged_segment_is_cut_after_its_flush,
        "gathered_record_of_a_key_lost" => flushes::entries_that_depend_on_flushed_records_wait_for_them,
        "restart_ignores_changes_of_users_in_the_log" => {
            starting::r79_a_change_of_users_in_the_log_keeps_local_reads_waiting_for_a_leader
        }
        "streams_miss_the_start_of_authentication" => starting::r80_each_change_of_users_is_a_new_edition,
        "status_answered_during_the_replay" => {
            starting::r81_a_status_waits_for_the_replay_and_a_probe_does_not
        }
        "quarantine_forgotten_at_restart" => scrub::a_restart_does_not_end_a_quarantine,
        "backup_without_what_memory_holds" => {
            backups::everything_acknowledged_before_is_in_it_whoever_is_asked
        }
        "piece_of_a_backup_taken_for_the_next" => {
            backups::a_piece_that_was_asked_for_twice_is_never_taken_for_the_next
        }
        "rejoin_evicts_a_live_member" | "rejoin_without_proof_of_address" => {
            rejoins::a_second_process_takes_no_place
        }
        "copy_ignores_its_original" | "copy_forgotten_by_the_members" => {
            members::copy_of_a_data_directory_is_refused_while_the_original_lives
        }
        "copy_inferred_from_announcements" => members::late_announcements_make_no_copy_of_a_moved_node,
        "rejoin_changes_the_member_id" => rejoins::each_node_rejoins_in_turn_and_keeps_its_member_id,
        "damaged_files_given_up_before_admission" => {
            rejoins::damaged_files_are_given_up_only_after_a_majority_has_agreed
        }
        "damaged_node_bootstraps" => {
            rejoins::two_empty_nodes_form_no_cluster_beside_an_intact_or_a_damaged_one
        }
        "ready_before_the_promotion" => rejoins::the_next_disk_can_be_lost_as_soon_as_a_node_is_ready,
        "two_rejoins_at_once" => rejoins::one_replacement_runs_at_a_time,
        "rejoin_without_limit" => rejoins::the_fourth_loss_in_a_day_needs_an_operator,
        "removal_spares_the_successor" => rejoins::a_removed_member_stays_removed,
        "written_cluster_of_one_given_up" => rejoins::a_second_cluster_of_one_is_given_up_only_without_keys,
        unknown => panic!("no scenario is named for {unknown}"),
    }
}

#[test]
fn every_planted_bug_is_caught() {
    // Planted bugs that only the simulator catches (`sim --mutants`). Those of flushes need crashes and
    // paused scans; those of pages, sessions, leases and transactions need a model of the expected results.
    // Those of the cluster version need mixed builds.
    const ELSEWHERE: &[&str] = &[
        "raised_without_every_member",
        "founded_above_a_founder",
        "new_command_at_version_1",
        "version_forgotten_at_restart",
        "directory_keeps_its_version",
        "empty_range_outlives_a_put",
        "empty_range_reported_late_believed",
        "image_of_the_oldest_kept_change_left_out",
        "reserved_learner_promoted_unasked",
        "diff_loses_a_key_between_pages",
        "changes_of_a_range_searched_in_a_gap",
        "archive_repeats_part_of_a_revision",
        "replayed_put_counts_its_own_version",
        "flush_loses_a_record",
        "scrub_of_a_later_state",
        "damaged_node_serves",
        "damage_forgotten_at_restart",
        "damage_tested_again_only_once",
        "read_errors_use_up_repairs",
        "damaged_node_stops_voting",
        "repair_takes_a_stale_backup",
        "repair_switches_ahead_of_the_durable_log",
        "flush_split_in_two",
        "memtable_dropped_before_its_flush",
        "log_cut_before_the_flush",
        "old_lookup_believed",
        "scan_mixes_two_states",
        "last_key_of_a_page_read_again",
        "page_read_from_a_newer_state",
        "X19_sessions_not_in_the_snapshot",
        "X19_answers_of_sessions_lost_at_a_restart",
        "X19_renewal_of_a_lease_not_stored",
        "X25_session_made_silently",
        "X25_answer_kept_for_another_sequence",
        "idempotency_keys_lost_at_a_restart",
        "receipt_not_looked_up",
        "flush_loses_the_receipts",
        "idempotency_key_taken_for_the_command",
        "expired_lease_leaves_its_keys",
        "lease_comes_back_without_its_keys",
        "key_stays_on_its_former_lease",
        "leases_end_at_an_election",
        "entries_overtake_promises",
        "forgotten_promises_taken_for_kept",
        "new_leader_forgets_promises",
        "promises_stamped_after_a_pause",
        "renewal_answered_before_all_voters_know",
        "restarted_leader_trusts_its_log",
        "takeover_keeps_the_time_since_the_last_entry",
        "log_time_rests_while_leases_run",
        "branch_taken_without_its_compares",
        "increment_done_twice",
        "operation_blind_to_those_before",
        "ranges_cost_nothing",
        "largest_share_admitted_first",
        "backlog_of_follower_ignored",
        "excess_writes_never_refused",
    ];
    for (mutant, _) in MUTANTS.iter().filter(|(mutant, _)| !ELSEWHERE.contains(mutant)) {
        let scenario = catcher(mutant);
        scenario();
        set_mutant(Some(mutant));
        let outcome = catch_unwind(AssertUnwindSafe(scenario));
        set_mutant(None);
        assert!(outcome.is_err(), "{mutant} was not caught");
    }
}
