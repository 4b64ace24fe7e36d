//! Names of the planted bugs in store and replica. A test compares the lists with the sources.

/// Planted bugs of store and replica, each with its effect; names for
/// [`raftkv_raft::simulation::set_mutant`]. `tests/planted/bugs.txt` names their reproducers.
pub const MUTANTS: &[(&str, &str)] = &[
    (
        "commit_stored_ahead_of_its_entries",
        "a write stores a commit index that refers to its own entries, which a crash can lose (R46)",
    ),
    (
        "write_loses_its_last_entry",
        "the last entry of each write does not reach the disk (I4)",
    ),
    (
        "write_loses_its_first_entry",
        "the first of several entries of a write does not reach the disk (I5)",
    ),
    (
        "refusal_sent_as_a_vote",
        "a node that refuses its vote answers that it has granted it (I2)",
    ),
    (
        "write_truncates_at_the_commit",
        "each write first truncates the log at the commit index (I3)",
    ),
    (
        "leader_falls_silent",
        "a leader sends nothing more after some entries (I21)",
    ),
    ("answer_sent_twice", "each request gets two answers (I19)"),
    (
        "candidate_overstates_its_log",
        "a candidate names its new term as that of its last entry (I61)",
    ),
    (
        "heartbeat_of_the_next_term",
        "a leader sends its heartbeats in a term that it has not won (I1)",
    ),
    (
        "heartbeat_commits_beyond_the_match",
        "a heartbeat commits entries that its receiver has not acknowledged (R21)",
    ),
    (
        "append_commits_its_own_entries",
        "an append announces the end of the leader's log as committed (I9)",
    ),
    (
        "refused_pre_vote_counts",
        "a node takes each answer to its request for pre-votes as a grant (I61)",
    ),
    (
        "scanned_write_outlives_its_deadline",
        "a write waits for the scan of its ranges beyond its deadline (I62)",
    ),
    (
        "all_configurations_flushed",
        "each flush stores all configurations of the log again (I15)",
    ),
    (
        "forwarded_answer_passed_on_at_once",
        "a follower acknowledges a forwarded write before it has applied it (I62)",
    ),
    (
        "burst_refused_for_lack_of_space",
        "puts that only have to wait for the next measurement get `no_space` (I56)",
    ),
    (
        "returned_space_unnoticed",
        "a node goes by the least free space that it has ever measured (I56)",
    ),
    (
        "history_trimmed_up_to_the_present",
        "a node deletes more history than the cluster has agreed on (I35)",
    ),
    (
        "client_gets_the_login_key",
        "the backup of a client contains the key that signs login tokens (I29)",
    ),
    (
        "suspended_leader_leads_on",
        "a leader that learns of its removal, or of a second process, keeps appending entries (I61)",
    ),
    (
        "later_leaders_drop_writes",
        "from term 3 on, a leader answers each write with an unknown outcome, and proposes none (I20)",
    ),
    (
        "outdated_process_welcomed",
        "the former machine of a moved member takes its place again (R108)",
    ),
    (
        "reported_move_ignored",
        "a node that has moved never finds a leader that has moved too (I20)",
    ),
    (
        "former_machine_without_entries_welcomed",
        "the former machine of a node that has moved right after its admission takes its place again (R108)",
    ),
    (
        "first_speaker_keeps_the_identity",
        "a member that lags refuses the moved node in favour of its former machine (R108)",
    ),
    (
        "forgotten_terms_used_again",
        "a majority of older copies writes other entries with the terms and indices of the lost ones (R109)",
    ),
    (
        "hash_of_another_history_compared",
        "a node with lost writes is reported as one whose state is wrong (R109)",
    ),
    (
        "removed_node_not_told",
        "a removed node keeps its clients, and serves ever older data (R63)",
    ),
    (
        "removed_member_raises_the_term",
        "older copies of removed members stop the present ones (R109)",
    ),
    (
        "leaving_voter_counts_as_removed",
        "a voter stops while the joint configuration that removes it still needs its vote (R58)",
    ),
    (
        "truncated_configuration_looks_committed",
        "a deposed leader acknowledges a change of the members that its successor has overwritten (R56)",
    ),
    (
        "overload_ends_a_repair",
        "a damaged node begins its copy again whenever the sender is overloaded (R82)",
    ),
    (
        "damaged_node_waits_for_its_flush",
        "a damaged node stores no entries any more, because an earlier flush had found the disk full (R104)",
    ),
    (
        "kept_values_take_no_space",
        "updates that keep large values are accepted although they do not fit on the disk (R130)",
    ),
    (
        "reused_machine_stops_its_new_cluster",
        "a cluster stops, because an unrelated one still lists a machine that it has reused (R102)",
    ),
    (
        "rolled_back_leader_fences_the_quorum",
        "one node on an older copy of its directory fences the healthy quorum (R109)",
    ),
    (
        "listed_founder_serves_on",
        "a founder that has lost its disk serves an empty cluster beside its old one (R102)",
    ),
    (
        "former_single_node_serves_alone",
        "a node on a copy from the time when it ran alone elects itself, although its flags name other nodes (R164)",
    ),
    (
        "wait_of_a_founder_counts_as_service",
        "a founder that has lost its disk serves again after it has waited for an hour (R102)",
    ),
    (
        "recovery_begins_beside_a_leader",
        "a recovery that was run by mistake fences a cluster that has a leader (R110)",
    ),
    (
        "successor_without_a_leader_fences",
        "one forgotten node of a recovery that was given up fences the old cluster (R110)",
    ),
    (
        "empty_peer_gets_no_answer",
        "a grown cluster does not tell an empty member that it has a place (R84)",
    ),
    (
        "configurations_ordered_by_index",
        "a former machine with an uncommitted configuration displaces the moved node (R108)",
    ),
    (
        "empty_node_joins_any_caller",
        "an empty node joins a drill or a predecessor while its own cluster is down (R110)",
    ),
    (
        "damaged_node_joins_the_predecessor",
        "a damaged node gives up the files of its cluster for a place in the predecessor (R110)",
    ),
    (
        "joiner_acts_as_the_founder",
        "a node that has only the first entry of a lone founder acts as that founder, and waits or rejoins (R102)",
    ),
    (
        "new_member_acts_on_a_former_list",
        "a new member calls the machine of a founder that has left, and disturbs the cluster there (R110)",
    ),
    (
        "former_machine_of_an_older_release_welcomed",
        "a former machine of an older release gets the place of its moved member (R108)",
    ),
    (
        "lagging_member_refuses_a_move_back",
        "a member that has missed a move back suspends the node that has the last writes (R108)",
    ),
    (
        "older_leader_hears_a_start_first",
        "a leader of an older release moves a member back to its former machine, and both directories stop (R108)",
    ),
    (
        "rejoin_with_any_cluster",
        "an empty member of a successor joins the predecessor, and both clusters serve (R110)",
    ),
    (
        "term_jumps_beside_older_releases",
        "idle older copies outrank a node of an older release that has the last writes (R109)",
    ),
    (
        "start_of_another_member_ignored",
        "a node that an older copy elects uses a term that the copy has forgotten (R109)",
    ),
    (
        "founder_with_other_peers_not_admitted",
        "a founder without a log stays outside for good once its `--peers` have been updated (I20)",
    ),
    (
        "late_request_hides_a_member",
        "an empty node founds a cluster, because a late join request shows a member without its log (R102)",
    ),
    (
        "former_identity_hides_a_member",
        "an empty node founds a cluster, because a late message of a former identity displaces the call of a member (R169)",
    ),
    (
        "partial_repair_left_out",
        "a damaged node waits for a whole state, although it can get the rows that it lacks (R123)",
    ),
    (
        "fenced_copy_ignores_later_members",
        "the warning of lost writes ends when a fenced copy restarts, which does not list the present members (R109)",
    ),
    (
        "lost_writes_not_reported",
        "no node warns of the committed entries that the leader lacks (R109)",
    ),
    (
        "lagging_member_sends_only_old_rows",
        "a damaged leader waits for a row that a lagging member has only in its memory (R170)",
    ),
    (
        "later_message_hides_damaged_files",
        "an empty node founds a cluster, because the last message of a damaged node does not show its files (R102)",
    ),
    (
        "founded_beside_damaged_files",
        "an empty node founds a cluster while a damaged member calls it (R102)",
    ),
    (
        "predecessor_serves_on",
        "a cluster serves beside its recovered successor (R110)",
    ),
    (
        "fence_forgotten_at_restart",
        "a cluster that has given way serves again after a restart (R111)",
    ),
    (
        "damaged_files_count_as_empty",
        "the advice names a lagging node for the recovery, although a damaged one has more (R112)",
    ),
    (
        "X10_answer_before_commit",
        "a write is answered when it is proposed (R31)",
    ),
    (
        "X26_local_clock_in_apply",
        "deadlines are computed from the node's local clock (R73, R74)",
    ),
    (
        "X30_timeout_reported_as_failure",
        "a proposed write that times out is reported as never applied (I18)",
    ),
    (
        "answers_outlast_a_full_disk",
        "stored answers do not give way, so requests without a put fill the reserve (R130)",
    ),
    (
        "scan_loads_every_value",
        "a transaction reads all values of its ranges, also for counts and revisions (R131)",
    ),
    (
        "all_values_of_a_transaction_preloaded",
        "a transaction holds the values of all its keys in memory at once (R131)",
    ),
    (
        "permissions_joined_for_each_entry",
        "each use of a lease sorts and joins all permissions of its user (R131)",
    ),
    (
        "read_served_before_applied",
        "a confirmed read does not wait until its index is applied (R69)",
    ),
    (
        "read_joins_a_batch_in_flight",
        "a read is confirmed by a request that left before it arrived (R68)",
    ),
    (
        "refusal_of_a_former_leader_passed_on",
        "a follower passes on the refusal of a leader in quarantine, instead of waiting for the next leader (R160)",
    ),
    (
        "forwarded_write_retried_after_lost",
        "a write whose forwarding connection broke is sent again (R76)",
    ),
    (
        "founded_beside_known_members",
        "a cluster is founded although former members or callers have one (R102)",
    ),
    (
        "forming_without_every_peer",
        "a cluster is bootstrapped when half of the listed peers agree",
    ),
    (
        "puts_ignore_the_disks_of_followers",
        "a leader with room accepts puts for which no quorum has room (R104)",
    ),
    (
        "history_blocks_a_snapshot",
        "a follower never catches up, because its own history takes the space for the snapshot (R130)",
    ),
    (
        "entries_stored_at_the_floor",
        "a follower stores deletes until its disk is full (R104)",
    ),
    (
        "leader_stays_at_the_floor",
        "a leader fills the last of its disk, and leases end that nobody could renew (R104)",
    ),
    (
        "resigned_leader_advances_log_time",
        "a full follower takes the refusals of its former leader for heartbeats, and ends all leases when it is elected (R74)",
    ),
    (
        "low_disk_flushes_after_each_batch",
        "a low node flushes after each batch of entries, which frees nothing (R104)",
    ),
    (
        "empty_history_files_stay",
        "each flush without events leaves two open files (R130)",
    ),
    (
        "full_node_keeps_its_clients",
        "the watches of a full node go silent, and its calls wait in vain (R160)",
    ),
    (
        "one_disk_erases_all_history",
        "a leader that is low for a moment trims the history of all nodes (R130)",
    ),
    (
        "reads_starve_between_sweeps",
        "reads wait for a whole series of large deletes (R90)",
    ),
    (
        "full_follower_keeps_appending",
        "a follower stores puts until its disk is full (R104)",
    ),
    (
        "history_blocks_a_flush",
        "a flush waits for ever, while the disk is full of history (R130)",
    ),
    (
        "full_disk_ends_a_flush",
        "a flush that finds the disk full stops the node (R37)",
    ),
    (
        "memtable_ingested_twice",
        "a flush that has found the disk full after its ingest repeats that (R37)",
    ),
    (
        "voters_take_turns_without_a_pause",
        "two voters without a working quorum hand over to each other every ten seconds (R145)",
    ),
    (
        "stalled_follower_keeps_its_clients",
        "a follower whose disk hangs accepts calls and watches (R160)",
    ),
    (
        "hanging_lookup_goes_unnoticed",
        "a node whose lookups hang stays ready, while reads from its disk time out (R160)",
    ),
    (
        "hanging_reads_keep_their_clients",
        "a follower whose reads of keys or ranges hang accepts calls and watches (R160)",
    ),
    (
        "stuck_follower_keeps_a_silent_leader",
        "a follower that cannot store its term never notices that it is cut off (R160)",
    ),
    (
        "learner_keeps_a_silent_leader",
        "a learner never notices that it is cut off (I66)",
    ),
    (
        "gate_closes_late",
        "a node without a leader keeps its clients for four times as long (I66)",
    ),
    (
        "leaderless_node_keeps_its_watches",
        "the watches of a node without a leader go silent (I66)",
    ),
    (
        "closed_gate_lets_calls_wait",
        "calls wait in vain at a node that knows that it cannot serve (I66)",
    ),
    (
        "gate_closes_after_an_election",
        "a node that has found a leader in time still ends its watches (I65)",
    ),
    (
        "gate_reopens_late",
        "a node refuses its clients for seconds after it has found a leader again (I66)",
    ),
    (
        "held_write_forwarded_again",
        "during a migration a follower proposes a write again and again, and hides the cause of its refusal (I65)",
    ),
    (
        "opening_node_accepts_calls",
        "a call that reaches a new member just after its start waits behind the closed gate (I66)",
    ),
    (
        "ready_only_after_a_read",
        "a node does not become ready until a client reads from it (I65)",
    ),
    (
        "lone_read_waits_for_another",
        "a read from disk begins only when a second one arrives (I65)",
    ),
    (
        "no_campaign_at_first",
        "a node does not campaign in its first three seconds (I65)",
    ),
    (
        "stalled_candidate_keeps_its_clients",
        "a node whose disk hangs during its campaign keeps its clients, and never serves them (R160)",
    ),
    (
        "hanging_snapshot_keeps_its_clients",
        "a follower whose disk hangs during a snapshot accepts calls and watches (R160)",
    ),
    (
        "gate_closes_on_a_forecast",
        "a follower whose log is stuck sends its clients away, although it still applies entries (R160)",
    ),
    (
        "stuck_follower_misses_its_lag",
        "a follower whose log is stuck gets no more entries, and keeps its silent watches (R160)",
    ),
    (
        "patient_request_refused_early",
        "a node without a leader refuses calls that etcd lets wait (R160)",
    ),
    (
        "write_sent_to_a_silent_leader",
        "a short partition makes the outcome of writes unknown that could have waited (R160)",
    ),
    (
        "patient_watch_ends_without_a_leader",
        "a short partition ends the watches of clients that never resume them (R160)",
    ),
    (
        "cancelled_write_proposed",
        "a write that its client has given up overwrites its successor (R161)",
    ),
    (
        "overwritten_write_sent_again",
        "after a partition, a write that its client has given up overwrites its successor (R161)",
    ),
    (
        "queued_write_outlasts_its_leader",
        "a leader that was cut off later forwards a write that its client has given up (R161)",
    ),
    (
        "write_proposed_at_once_after_a_pause",
        "a node that wakes applies a write whose cancellation it has not read yet (R172)",
    ),
    (
        "starting_node_takes_connections",
        "a node that restarts behind a firewall gets a share of all gRPC calls (R162)",
    ),
    (
        "last_progress_repeats_an_event",
        "a watch ends with progress at the revision of its last event, which older Go clients then get again (R163)",
    ),
    (
        "unheard_leader_counts_as_lost",
        "an empty node that is cut off only from the leader advises a recovery (R112)",
    ),
    (
        "stuck_leader_stays",
        "a leader whose worker hangs keeps leading, unless the log is affected",
    ),
    (
        "force_ignored",
        "a forced change is refused for lack of live nodes",
    ),
    (
        "flush_split_in_two",
        "a flush writes its metadata to the LSM store before its records",
    ),
    (
        "gathered_record_of_a_key_lost",
        "a record that was preloaded for an entry is treated as missing",
    ),
    (
        "memtable_dropped_before_its_flush",
        "a memtable is freed before it is flushed",
    ),
    (
        "snapshot_of_another_history_installed",
        "a snapshot replaces the only copy of writes that the cluster has lost (R109)",
    ),
    (
        "last_committed_entry_never_cut",
        "a damaged segment that ends at the commit index stays, and followers wait for it forever (R48)",
    ),
    (
        "cut_waits_for_an_unstored_commit",
        "the cut of a damaged segment waits for a commit index that no write stores (R48)",
    ),
    (
        "damaged_log_cut_before_its_flush",
        "a running node cuts a damaged segment without waiting for the flush of its entries (R48)",
    ),
    (
        "log_cut_before_the_flush",
        "the log is cut when a memtable is frozen, not when it is flushed (R48)",
    ),
    (
        "last_key_of_a_page_read_again",
        "a page repeats the last key of the previous page",
    ),
    (
        "page_read_from_a_newer_state",
        "a page of an earlier revision is read from the latest state",
    ),
    (
        "empty_range_outlives_a_put",
        "a range that is known to be empty still counts as empty after one of its keys was put",
    ),
    (
        "empty_range_reported_late_believed",
        "a range that a scan found empty counts as empty although one of its keys was put since",
    ),
    (
        "empty_ranges_split_without_a_limit",
        "each put into a polled queue adds a known empty range, so puts get slower with the backlog (R140)",
    ),
    (
        "small_memtables_pile_up",
        "flushed memtables stay until their bytes exceed the budget, so reads get slower with each flush (R140)",
    ),
    (
        "log_before_a_restart_not_counted",
        "a node that restarts before it has written a whole tail never cuts its log (R140)",
    ),
    (
        "old_lookup_believed",
        "the result of a lookup is used although a newer memtable was freed since",
    ),
    (
        "scan_mixes_two_states",
        "a scan reads an LSM store that is newer than the memtables it started with",
    ),
    (
        "X19_sessions_not_in_the_snapshot",
        "a flush leaves out the sessions (R75)",
    ),
    (
        "X19_answers_of_sessions_lost_at_a_restart",
        "a restart restores sessions without their last writes",
    ),
    (
        "X19_renewal_of_a_lease_not_stored",
        "a flush stores the original deadline of a lease, not the renewed one",
    ),
    (
        "X25_session_made_silently",
        "a write of an unknown session creates the session (R75)",
    ),
    (
        "X25_answer_kept_for_another_sequence",
        "the result of a session's write is stored for the next sequence number",
    ),
    (
        "idempotency_keys_lost_at_a_restart",
        "a restart loses the idempotency keys",
    ),
    (
        "receipt_not_looked_up",
        "an idempotency key counts as new if its receipt is not in memory",
    ),
    (
        "flush_loses_the_receipts",
        "a flush does not write the results for idempotency keys",
    ),
    (
        "idempotency_key_taken_for_the_command",
        "another command with a used idempotency key receives the answer of the first one",
    ),
    (
        "empty_range_planned_before_the_expiry",
        "a transaction whose ranges are all empty does not see what expires with its entry",
    ),
    (
        "expired_lease_leaves_its_keys",
        "a lease that expires deletes no keys",
    ),
    (
        "lease_comes_back_without_its_keys",
        "a restart restores leases without the keys attached to them",
    ),
    (
        "key_stays_on_its_former_lease",
        "a key that is written again expires with its former lease",
    ),
    (
        "leases_end_at_an_election",
        "log time jumps when a leader is elected: leases expire too early",
    ),
    (
        "log_time_rests_while_leases_run",
        "a leader advances log time only for expiring keys: leases and sessions never expire",
    ),
    (
        "branch_taken_without_its_compares",
        "a transaction runs its success branch without evaluating the compares",
    ),
    (
        "scrub_of_a_later_state",
        "a scrub chunk is read as of the end of the batch, not as of its entry (R47)",
    ),
    (
        "restart_ignores_changes_of_users_in_the_log",
        "the commit index is stored only with entries, and a restarted node trusts the users that it has applied (R79)",
    ),
    (
        "streams_miss_the_start_of_authentication",
        "open streams are not checked when authentication is enabled (R80)",
    ),
    (
        "status_answered_during_the_replay",
        "a restarted node reports its revision before it has applied its log (R81)",
    ),
    (
        "quarantine_forgotten_at_restart",
        "a diverged replica serves again after a restart (R47)",
    ),
    (
        "ranges_cost_nothing",
        "the leader admits a write with a range by its size alone (R90)",
    ),
    (
        "largest_share_admitted_first",
        "the client that has used the most time is admitted first (R91)",
    ),
    (
        "backlog_of_follower_ignored",
        "the leader admits work faster than a follower applies it (R90)",
    ),
    (
        "excess_writes_never_refused",
        "the writes of a flood wait until they time out (R91)",
    ),
    (
        "damaged_node_serves",
        "a node accepts requests after it has found damage (R82)",
    ),
    (
        "damage_forgotten_at_restart",
        "a node with a damaged state serves again after a restart (R82)",
    ),
    (
        "damage_tested_again_only_once",
        "a node whose files have failed twice never verifies them again (R100)",
    ),
    (
        "read_errors_use_up_repairs",
        "a read error counts towards the limit of repairs (R100)",
    ),
    (
        "damaged_node_stops_voting",
        "a node with a damaged state ignores the other nodes (R82)",
    ),
    (
        "repair_takes_a_stale_backup",
        "a repair fetches an older state than the node has served (R82)",
    ),
    (
        "repair_switches_ahead_of_the_durable_log",
        "a fetched state becomes current before the log holds its last entry durably (R82)",
    ),
    ("flush_loses_a_record", "a flush loses every eighth record"),
    (
        "image_of_the_oldest_kept_change_left_out",
        "a flush writes no before-image of a key that was deleted at the oldest kept revision",
    ),
    (
        "backup_without_what_memory_holds",
        "a backup contains only flushed records, without those in the memtables",
    ),
    (
        "piece_of_a_backup_taken_for_the_next",
        "a part of a backup that was requested twice also answers the request for the next part",
    ),
    ("increment_done_twice", "an increment adds its amount twice"),
    (
        "operation_blind_to_those_before",
        "an operation of a transaction does not see the results of earlier operations",
    ),
    (
        "reserved_learner_promoted_unasked",
        "a node that was reserved as a learner becomes a voter without a request",
    ),
    (
        "damaged_node_ignores_a_deadline",
        "a damaged node keeps an expired snapshot view, so its timer is always due",
    ),
    (
        "diff_loses_a_key_between_pages",
        "a diff leaves out the key that did not fit into a page",
    ),
    (
        "changes_of_a_range_searched_in_a_gap",
        "the changes of a range have an empty page for each window in the gap of a recovery",
    ),
    (
        "first_writes_dated_before_the_election",
        "writes that have waited for a leader get the time of day at which the former one was lost",
    ),
    (
        "restarted_leader_trusts_an_old_record",
        "the first reads by age after a restart overlook the time without a leader (R74)",
    ),
    (
        "archive_dated_by_the_own_clock",
        "a page of an archive has the time of a follower's clock (R74)",
    ),
    (
        "no_tick_for_a_member_of_an_idle_cluster",
        "a restarted member takes the log time of the last write for the present one (R74)",
    ),
    (
        "archive_takes_erased_values",
        "a page of an archive has zeros for the values that a snapshot has erased",
    ),
    (
        "archive_repeats_part_of_a_revision",
        "a page of an archive that begins within a revision repeats its earlier changes",
    ),
    (
        "replayed_put_counts_its_own_version",
        "a replayed put derives its version and creation revision from the previous record",
    ),
    (
        "raised_without_every_member",
        "the cluster version is raised without asking the members",
    ),
    (
        "older_build_admitted",
        "a node that cannot apply the cluster version becomes a member",
    ),
    (
        "founded_above_a_founder",
        "a new cluster gets the version of its first founder alone",
    ),
    (
        "new_command_at_version_1",
        "a command of cluster version 2 is proposed at version 1",
    ),
    (
        "version_forgotten_at_restart",
        "a restored state has cluster version 1",
    ),
    (
        "directory_keeps_its_version",
        "an older build can start on data of a higher cluster version",
    ),
    (
        "rejoin_evicts_a_live_member",
        "a node with the name and the address of a running member replaces it",
    ),
    (
        "rejoin_without_proof_of_address",
        "a node replaces a member although it receives nothing at that address",
    ),
    (
        "rejoin_changes_the_member_id",
        "a member gets another public id with its new identity",
    ),
    (
        "damaged_files_given_up_before_admission",
        "a damaged node gives up its files before a majority has admitted it",
    ),
    (
        "damaged_node_bootstraps",
        "a damaged node counts as empty for a new cluster",
    ),
    (
        "copy_inferred_from_announcements",
        "a member takes a moved node for a copy, because it has heard the former process late (R99)",
    ),
    (
        "copy_ignores_its_original",
        "a copy that its original has answered takes the place when the original stops (R99)",
    ),
    (
        "copy_forgotten_by_the_members",
        "a known copy takes the place of its stopped original after a restart (R99)",
    ),
    (
        "new_leader_forgets_promises",
        "a new leader ignores the renewals that it has noted and its log lacks (R106)",
    ),
    (
        "restarted_leader_trusts_its_log",
        "a restarted node leads as if it had never noted a renewal (R106)",
    ),
    (
        "forgotten_promises_taken_for_kept",
        "a restarted node trusts its log as soon as a leader has answered it (R106)",
    ),
    (
        "renewal_answered_before_all_voters_know",
        "a renewal is answered when one follower has noted it (R106)",
    ),
    (
        "entries_overtake_promises",
        "a leader proposes a later log time before the renewals that it has to keep (R106)",
    ),
    (
        "promises_stamped_after_a_pause",
        "a paused leader proposes answered renewals with a log time that ends their leases (R106)",
    ),
    (
        "takeover_keeps_the_time_since_the_last_entry",
        "a new leader renews leases at the time of its last entry, and continues at a later one (R106)",
    ),
    (
        "promise_beyond_the_reach_of_a_restart",
        "a lease gets a promise more than a minute after its last renewal (R106)",
    ),
    (
        "configuration_drops_promises",
        "a change of members overtakes the promises of its leader, which are lost (R106)",
    ),
    (
        "overdue_promises_hold_up_renewals",
        "after a failed transfer, renewals wait for the disks (R106)",
    ),
    (
        "successor_judged_by_past_writes",
        "a leader gives way if any write has committed since its own disk stalled (R145)",
    ),
    (
        "each_restart_prolongs_a_lease",
        "a crash loop keeps the lease of a dead client (R146)",
    ),
    (
        "prolonged_lease_promised",
        "a lease gets a promise that the next restart will ignore (R146)",
    ),
    (
        "promise_before_the_mark_is_applied",
        "a restarted leader promises a lease that it has just marked in its log (R146)",
    ),
    (
        "two_rejoins_at_once",
        "a member is replaced automatically during another replacement",
    ),
    (
        "ready_before_the_promotion",
        "a node that has caught up is ready although no quorum counts it yet (R103)",
    ),
    (
        "rejoin_without_limit",
        "a member is replaced automatically however often it loses its data",
    ),
    (
        "removal_spares_the_successor",
        "a removed member stays, through the learner that was replacing it",
    ),
    (
        "written_cluster_of_one_given_up",
        "a cluster of one with written keys is given up without an operator",
    ),
    (
        "demoted_voter_promoted_again",
        "the former voters of a switch become voters again without a request",
    ),
    (
        "failing_member_preferred_at_once",
        "a preferred member that keeps failing gets the leadership each time (R149)",
    ),
    (
        "transfer_by_hand_undone",
        "the preference takes back a transfer by hand at once (R149)",
    ),
    (
        "deposed_leader_reports_no_lag",
        "a leader measures the lag of learners by its own commit index, although another one may lead (R150)",
    ),
    (
        "silent_learner_has_no_lag",
        "a leader reports no lag for a learner that lacks writes (R150)",
    ),
    (
        "learner_slows_the_leader",
        "the backlog of a learner makes the leader admit less work (R150)",
    ),
    (
        "unreported_disk_taken_for_good",
        "a restarted leader changes the voters before it knows their disks (R64)",
    ),
    (
        "room_reported_without_stuck_work",
        "a restarted leader knows the free space of a voter, but not yet that its disk hangs (R64)",
    ),
    (
        "room_reported_before_the_measurement",
        "a restarted node reports room before it has measured its disk (R64)",
    ),
    (
        "probe_confirmed_by_a_full_disk",
        "a voter that has just ended and one with a full disk each pass one check of a change (R64)",
    ),
    (
        "stalled_voter_counts_for_puts",
        "puts fill the disk of a needed voter, because one that cannot catch up reports room (R104)",
    ),
    (
        "new_learners_taken_for_linked",
        "learners that have just joined become the only voters, although they cannot reach each other (R64)",
    ),
    (
        "outgoing_voters_overlooked",
        "a switch never ends, because its leader hands over to a node that the outgoing voters cannot elect (R66)",
    ),
    (
        "unheard_voter_taken_for_dead",
        "a new leader refuses the removal of the old one, because a distant voter has not answered yet (R64)",
    ),
    (
        "wait_for_voters_begins_before_the_election",
        "a new leader refuses a removal at once, because the request has waited for the election (R64)",
    ),
    (
        "voters_changed_without_a_probe",
        "a change is accepted although its quorum needs a voter that has just stopped storing (R64)",
    ),
    (
        "waits_of_learners_ignored",
        "a learner with stuck work is promoted, although the quorum then needs it (R64)",
    ),
];
