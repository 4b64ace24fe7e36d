//! Appends, acknowledgements, commitment and flow control: R16 to R32, R56, R77, R78.

use crate::harness::lone::{
    Lone, accepted, append, heartbeat, messages, round_answered, session, vote_request,
};
use crate::harness::{Durable, command, entry, id, index, voters};
use raftkv_raft::{
    Config, Configuration, EntryId, EntryKind, Message, NodeId, ProposeError, ReplicationSession, RoleName,
    Round, Term,
};

fn refused(at: u64, hint: EntryId) -> Message {
    Message::AppendRefused {
        session: session(),
        refused: index(at),
        hint,
    }
}

fn entries(ids: &[(u64, u64)]) -> Vec<raftkv_raft::Entry> {
    ids.iter()
        .map(|(at, term)| entry(id(*at, *term), &format!("{term}.{at}")))
        .collect()
}

/// Appends to a node, as (prev, entries).
fn appends_to(node: u64, sent: Vec<raftkv_raft::Envelope>) -> Vec<(EntryId, Vec<EntryId>)> {
    let to_node = sent.into_iter().filter(|envelope| envelope.to == NodeId(node));
    to_node
        .filter_map(|envelope| match envelope.message {
            Message::Append { prev, entries, .. } => {
                Some((prev, entries.iter().map(|entry| entry.id).collect()))
            }
            _ => None,
        })
        .collect()
}

fn follower(terms: &[u64]) -> Lone {
    Lone::with(Durable::bootstrapped(voters(3)).with_terms(terms))
}

fn leader(terms: &[u64]) -> Lone {
    Lone::leading(Durable::bootstrapped(voters(3)).with_terms(terms))
}

#[test]
fn r16_each_term_starts_with_the_leaders_noop() {
    let leader = leader(&[1]);
    let last = leader.node.disk.entries.last().unwrap();
    assert_eq!((last.id, last.kind), (id(3, 2), EntryKind::Noop));
}

#[test]
fn r17_append_is_checked_by_index_and_term() {
    let mut node = follower(&[1, 2]);
    node.hear(2, 3, append(id(3, 1), 1, Vec::new()));
    assert_eq!(messages(node.persist()), [refused(3, id(2, 1))]);
    assert_eq!(
        messages(node.hear(2, 3, append(id(9, 3), 1, Vec::new()))),
        [refused(9, id(3, 2))]
    );
    assert_eq!(
        messages(node.hear(2, 3, append(id(3, 2), 1, Vec::new()))),
        [accepted(3)]
    );
}

#[test]
fn r18_short_old_append_never_shortens_a_matching_log() {
    let mut node = follower(&[1, 1, 1]);
    node.hear(2, 2, append(id(1, 1), 1, entries(&[(2, 1)])));
    assert_eq!(messages(node.persist()), [accepted(2)]);
    assert_eq!(node.raft().last(), id(4, 1));
}

#[test]
fn r18_cut_starts_at_the_first_real_conflict() {
    let mut node = follower(&[1, 2, 2]);
    node.hear(2, 4, append(id(1, 1), 1, entries(&[(2, 1), (3, 3)])));
    assert_eq!(node.node.queued[0].truncate_from, Some(index(3)));
    assert_eq!(node.node.queued[0].entries, entries(&[(3, 3)]));
}

#[test]
fn r19_leader_that_lacks_a_committed_entry_is_ignored_for_its_term() {
    let mut node = Lone::with(Durable::bootstrapped(voters(3)).with_terms(&[1, 1]).committed(3));
    node.hear(2, 4, append(id(2, 1), 1, entries(&[(3, 3)])));
    assert_eq!(node.raft().rejected_leader(), Some(NodeId(2)));
    assert_eq!(node.hear(2, 4, heartbeat(None, 1)), []);
    assert_eq!(node.hear(2, 4, Message::TimeoutNow), []);
    assert_eq!((node.raft().leader(), node.raft().term()), (None, Term(4)));
    node.persist();
    let campaign = messages(node.time_out());
    assert!(
        matches!(campaign[..], [Message::PreVoteRequest { .. }, ..]),
        "{campaign:?}"
    );

    node.hear(3, 5, heartbeat(None, 1));
    assert_eq!(
        (node.raft().leader(), node.raft().rejected_leader()),
        (Some(NodeId(3)), None)
    );
}

#[test]
fn r19_second_leader_of_the_term_is_ignored() {
    let mut node = Lone::new();
    node.hear(2, 2, heartbeat(None, 1));
    assert_eq!(node.hear(3, 2, heartbeat(None, 1)), []);
    assert_eq!(node.raft().rejected_leader(), Some(NodeId(3)));
    assert_eq!(node.raft().leader(), Some(NodeId(2)));
}

#[test]
fn r20_commit_follows_what_is_verified() {
    let mut node = follower(&[1, 1, 1, 1]);
    node.hear(2, 2, append(id(2, 1), 5, Vec::new()));
    assert_eq!(node.commit(), index(2), "the rest of our log may differ");
}

#[test]
fn r99_a_commit_beyond_the_log_ends_all_participation() {
    let mut node = follower(&[1, 1]);
    assert_eq!(node.hear(2, 2, heartbeat(Some(4), 1)), []);
    assert!(node.node.raft.is_behind());
    assert_eq!(node.hear(2, 2, append(id(3, 1), 3, entries(&[(4, 2)]))), []);
    assert_eq!(node.wait(60_000), []);
    assert_eq!(node.commit(), index(1));
}

#[test]
fn r99_another_tail_in_place_of_acknowledged_entries_is_not_applied() {
    let mut node = follower(&[1, 1, 1]);
    node.hear(2, 2, heartbeat(Some(3), 1));
    assert!(node.commit() == index(1) && !node.node.raft.is_behind());
    assert_eq!(node.hear(2, 2, append(id(3, 2), 3, Vec::new())), []);
    assert!(node.node.raft.is_behind());
}

#[test]
fn r99_a_leader_withdraws_a_match_that_its_probe_does_not_find() {
    let mut leader = leader(&[1, 1]);
    leader.hear(2, 2, accepted(4));
    let peer = raftkv_raft::NodeId(2);
    let refusal = || Message::AppendRefused {
        session: raftkv_raft::ReplicationSession(index(1)),
        refused: index(4),
        hint: id(2, 1),
    };
    assert_eq!(leader.hear(2, 2, refusal()), [], "no probe is outstanding");
    leader.node.raft.peer_reset(raftkv_raft::Time(0), peer);
    leader.wait(0);
    let sent = messages(leader.hear(2, 2, refusal()));
    let reminder = Message::Heartbeat {
        session: raftkv_raft::ReplicationSession(index(1)),
        commit: Some(index(4)),
        round: raftkv_raft::Round(0),
    };
    assert_eq!(sent, [reminder, append(id(2, 1), 4, Vec::new())]);
    assert_eq!(leader.node.raft.progress(peer).unwrap().matched, None);
}

#[test]
fn r21_heartbeats_carry_no_more_than_is_known_to_match() {
    let mut leader = leader(&[1, 1]);
    leader.hear(2, 2, accepted(4));
    leader.hear(3, 2, accepted(2));
    assert_eq!(leader.commit(), index(4));
    let commits: Vec<_> = messages(leader.wait(50))
        .into_iter()
        .filter_map(|message| match message {
            Message::Heartbeat { commit, .. } => Some(commit),
            _ => None,
        })
        .collect();
    assert_eq!(commits, [Some(index(4)), Some(index(2))]);
}

#[test]
fn r22_acks_of_an_older_term_are_dropped() {
    let mut leader = leader(&[1]);
    leader.hear(2, 1, accepted(3));
    assert_eq!(leader.commit(), index(1));
}

#[test]
fn r22_acks_of_another_stay_are_dropped() {
    let mut leader = leader(&[1]);
    let former = Message::AppendAccepted {
        session: ReplicationSession(index(7)),
        matched: index(3),
    };
    leader.hear(2, 2, former);
    assert_eq!(leader.commit(), index(1));
}

#[test]
fn r23_late_ack_does_not_lower_the_match() {
    let mut leader = leader(&[1]);
    leader.hear(2, 2, accepted(3));
    leader.hear(2, 2, accepted(2));
    let matched = messages(leader.wait(50))
        .into_iter()
        .find_map(|message| match message {
            Message::Heartbeat { commit, .. } => Some(commit),
            _ => None,
        });
    assert_eq!(matched, Some(Some(index(3))));
}

#[test]
fn r23_hint_never_counts() {
    let mut leader = leader(&[1]);
    leader.hear(2, 2, refused(2, id(1, 1)));
    leader.hear(3, 2, accepted(1));
    assert_eq!(leader.commit(), index(1));
    let mut other = Lone::leading(Durable::bootstrapped(voters(3)).with_terms(&[2, 2]));
    other.hear(2, 3, refused(3, id(9, 3)));
    assert_eq!(other.commit(), index(1));
}

#[test]
fn r24_refusals_skip_whole_terms_both_ways() {
    let mut leader = Lone::leading(Durable::bootstrapped(voters(3)).with_terms(&[1, 3, 3, 3, 3, 5, 5, 5]));
    let sent = leader.hear(2, 6, refused(9, id(8, 4)));
    assert_eq!(appends_to(2, sent), [(id(6, 3), vec![])]);
    let sent = leader.hear(2, 6, refused(6, id(5, 2)));
    assert_eq!(appends_to(2, sent), [(id(2, 1), vec![])]);
    leader.hear(2, 6, accepted(2));
    let now = leader.now;
    assert!(leader.node.fetch_one(now), "what is not in memory is read back");
    assert_eq!(
        appends_to(2, leader.sends())[0].0,
        id(2, 1),
        "and from there on it streams"
    );
}

#[test]
fn r25_what_was_gone_when_it_was_read_is_asked_for_again() {
    let mut leader = Lone::leading(Durable::bootstrapped(voters(3)).with_terms(&[1, 3, 3, 3]));
    leader.hear(2, 4, refused(5, id(2, 1)));
    leader.hear(2, 4, accepted(2));
    let fetch = leader.node.fetches.remove(0);
    leader.raft().fetch_gone(fetch);
    assert_eq!(
        appends_to(2, leader.sends()),
        [],
        "nothing was read, nothing is sent"
    );
    assert_eq!(leader.node.fetches, [fetch]);
}

#[test]
fn r24_refusal_that_answers_no_probe_is_ignored() {
    let mut leader = leader(&[1, 1, 1]);
    assert_eq!(appends_to(2, leader.hear(2, 2, refused(3, id(2, 1)))), []);
}

#[test]
fn r26_proposals_keep_the_term_that_accepted_them() {
    let mut leader = leader(&[]);
    let now = leader.now;
    let first = leader
        .raft()
        .propose(now, vec![command("a"), command("b")])
        .unwrap();
    assert_eq!(first, id(3, 2));
    leader.hear(3, 5, heartbeat(None, 1));
    let refusal = leader.raft().propose(now, vec![command("c")]);
    let leader_now = Some(NodeId(3));
    assert_eq!(refusal, Err(ProposeError::NotLeader { leader: leader_now }));
    leader.persist();
    assert!(leader.node.disk.entries.iter().all(|entry| entry.id.term.0 <= 2));
}

#[test]
fn r27_older_terms_are_committed_by_the_own_term_alone() {
    let mut leader = Lone::leading(Durable::bootstrapped(voters(3)).with_terms(&[2, 2]));
    leader.hear(2, 3, accepted(3));
    assert_eq!(
        leader.commit(),
        index(1),
        "a majority holds 3@2, of an older term"
    );
    leader.hear(2, 3, accepted(4));
    assert_eq!(leader.commit(), index(4));
}

#[test]
fn r28_leader_outside_the_configuration_does_not_count_itself() {
    let configuration = Configuration::of_voters([2, 3].map(NodeId));
    let mut leader = Lone::with(Durable::bootstrapped(voters(3)).with_configuration(2, configuration));
    leader.campaign_with(&[2, 3]);
    for voter in [2, 3] {
        leader.hear(
            voter,
            3,
            crate::harness::lone::vote(raftkv_raft::Verdict::Granted),
        );
    }
    assert_eq!(leader.raft().role(), RoleName::Leader);
    leader.persist();
    leader.hear(2, 3, accepted(3));
    assert_eq!(leader.commit(), index(1), "one of two voters");
    leader.hear(3, 3, accepted(3));
    assert_eq!(leader.commit(), index(3));
}

#[test]
fn r29_leader_counts_itself_by_what_is_durable() {
    let mut leader = Lone::new();
    leader.campaign();
    leader.hear(2, 2, crate::harness::lone::vote(raftkv_raft::Verdict::Granted));
    leader.hear(2, 2, accepted(2));
    assert_eq!(
        leader.commit(),
        index(1),
        "one of three: its own write is not finished"
    );
    leader.persist();
    assert_eq!(leader.commit(), index(2));
}

#[test]
fn r29_leader_applies_what_a_quorum_has_stored_before_its_own_disk_is_done() {
    let mut leader = Lone::new();
    leader.campaign();
    leader.hear(2, 2, crate::harness::lone::vote(raftkv_raft::Verdict::Granted));
    leader.hear(2, 2, accepted(2));
    leader.hear(3, 2, accepted(2));
    assert_eq!((leader.commit(), leader.node.applied.len()), (index(2), 1));
    assert_eq!(leader.raft().persisted_index(), index(1));
}

#[test]
fn r31_step_down_says_so_and_takes_nothing_back() {
    let mut leader = leader(&[]);
    let now = leader.now;
    leader.raft().propose(now, vec![command("a")]).unwrap();
    leader.persist();
    leader.wait(1000);
    assert_eq!(
        leader.raft().last(),
        id(3, 2),
        "the entry may still be committed: unknown, not failed"
    );
}

#[test]
fn r32_heartbeat_reports_the_commit_without_new_writes() {
    let mut node = follower(&[1, 1]);
    node.hear(2, 1, heartbeat(Some(3), 1));
    assert_eq!(node.commit(), index(3));
}

#[test]
fn r32_a_commit_without_new_entries_is_sent_soon_and_once() {
    let mut leader = leader(&[1]);
    leader.hear(2, 2, accepted(3));
    assert_eq!(leader.commit(), index(3));
    let sent = messages(leader.wait(2));
    assert!(
        matches!(sent[..], [Message::Heartbeat { commit: Some(at), round: Round(0), .. }] if at == index(3)),
        "{sent:?}"
    );
    assert_eq!(messages(leader.wait(10)), []);
}

#[test]
fn r32_a_notice_of_the_commit_gets_no_answer() {
    let mut node = follower(&[1, 1]);
    let notice = Message::Heartbeat {
        session: session(),
        commit: Some(index(3)),
        round: Round(0),
    };
    assert_eq!(messages(node.hear(2, 1, notice)), []);
    assert_eq!(node.commit(), index(3));
}

#[test]
fn r34_empty_append_is_not_acknowledged_before_the_disk() {
    let mut node = follower(&[]);
    node.hear(2, 1, append(id(1, 1), 1, entries(&[(2, 1)])));
    assert_eq!(messages(node.hear(2, 1, append(id(2, 1), 1, Vec::new()))), []);
    assert_eq!(messages(node.persist()), [accepted(2)]);
    assert_eq!(
        messages(node.hear(2, 1, append(id(2, 1), 1, Vec::new()))),
        [accepted(2)]
    );
}

#[test]
fn r56_truncation_takes_a_configuration_back() {
    let dropped = Configuration::of_voters([2, 3].map(NodeId));
    let mut node = Lone::with(Durable::bootstrapped(voters(3)).with_configuration(2, dropped.clone()));
    assert_eq!(*node.raft().configuration(), dropped);
    node.hear(2, 3, append(id(1, 1), 1, entries(&[(2, 3)])));
    assert_eq!(*node.raft().configuration(), voters(3));
}

#[test]
fn r61_messages_count_whatever_the_senders_membership() {
    let mut node = Lone::new();
    node.hear(9, 2, vote_request(id(1, 1)));
    assert_eq!(node.persist().len(), 1);
    node.hear(8, 3, append(id(1, 1), 1, entries(&[(2, 3)])));
    assert_eq!(messages(node.persist()), [accepted(2)]);
}

#[test]
fn r77_probe_is_repeated_once_a_heartbeat() {
    let mut leader = leader(&[1]);
    assert_eq!(appends_to(2, leader.wait(49)), [], "the first probe is out");
    leader.wait(1);
    assert_eq!(appends_to(2, leader.hear(2, 2, round_answered(1))).len(), 1);
    assert_eq!(
        appends_to(2, leader.hear(2, 2, round_answered(1))),
        [],
        "one a heartbeat"
    );
}

#[test]
fn r77_window_bounds_what_is_under_way_and_a_heartbeat_reopens_it() {
    let config = Config {
        max_inflight_appends: 1,
        max_append_entries: 1,
        ..Config::default()
    };
    let mut leader = Lone::configured(&config, Durable::bootstrapped(voters(3)));
    leader.elect();
    leader.hear(2, 2, accepted(2));
    let now = leader.now;
    leader
        .raft()
        .propose(now, ["a", "b", "c"].map(command).to_vec())
        .unwrap();
    assert_eq!(appends_to(2, leader.sends()), [(id(2, 2), vec![id(3, 2)])]);
    leader.wait(50);
    let asks = appends_to(2, leader.hear(2, 2, round_answered(1)));
    assert_eq!(asks, [(id(3, 2), vec![])], "where does the peer stand?");
    let again = appends_to(2, leader.hear(2, 2, refused(3, id(2, 2))));
    assert_eq!(again[0].0, id(2, 2));
    leader.hear(2, 2, accepted(3));
}

#[test]
fn r77_several_proposals_of_a_moment_leave_as_one_append() {
    let mut leader = leader(&[]);
    leader.hear(2, 2, accepted(2));
    let now = leader.now;
    for text in ["a", "b", "c"] {
        leader.raft().propose(now, vec![command(text)]).unwrap();
    }
    assert_eq!(
        appends_to(2, leader.sends()),
        [(id(2, 2), vec![id(3, 2), id(4, 2), id(5, 2)])]
    );
}

#[test]
fn r78_too_much_uncommitted_is_refused_before_it_is_appended() {
    let config = Config {
        max_uncommitted_bytes: 100,
        ..Config::default()
    };
    let mut leader = Lone::configured(&config, Durable::bootstrapped(voters(3)));
    leader.elect();
    let now = leader.now;
    let refusal = leader
        .raft()
        .propose(now, vec![command("too much beside the no-op")]);
    assert_eq!(
        refusal,
        Err(ProposeError::Overloaded {
            uncommitted_bytes: 64
        })
    );
    assert_eq!(leader.raft().last(), id(2, 2));
    leader.hear(2, 2, accepted(2));
    let alone = "x".repeat(1000);
    assert!(
        leader.raft().propose(now, vec![command(&alone)]).is_ok(),
        "a batch is taken when nothing waits"
    );
}

#[test]
fn malformed_appends_are_dropped() {
    let mut node = follower(&[]);
    let gap = append(id(1, 1), 1, entries(&[(3, 1)]));
    let falling = append(id(1, 1), 1, entries(&[(2, 2), (3, 1)]));
    let future = append(id(1, 1), 1, entries(&[(2, 9)]));
    let mut nameless = entries(&[(2, 1)]);
    nameless[0].kind = EntryKind::Configuration;
    for message in [gap, falling, future, append(id(1, 1), 1, nameless)] {
        assert_eq!(messages(node.hear(2, 2, message.clone())), [], "{message:?}");
        assert_eq!(node.raft().last(), id(1, 1));
    }
}
