//! Reads of followers and learners in one round trip: R92. Each test plays the peers of one core, so it also shows
//! the messages that a peer of an older release gets.

use std::time::Duration;

use raftkv_raft::{Configuration, Envelope, Message, NodeId, ReadId, ReadOutcome, RoleName, Term, Verdict};

use crate::harness::lone::{Lone, accepted, append, heartbeat, messages, round_answered, vote};
use crate::harness::{Durable, id, index, nodes, voters};

/// Id of the requests that a test sends to a leader.
const ASKED: ReadId = ReadId(9);

fn reply(id: ReadId, at: u64) -> Message {
    let index = Some(index(at));
    Message::ReadIndexReply { id, index }
}

fn early(id: ReadId, at: u64) -> Message {
    reply(ReadId(id.0 ^ (1 << 63)), at)
}

fn refusal(id: ReadId) -> Message {
    Message::ReadIndexReply { id, index: None }
}

fn replies(sent: Vec<Envelope>) -> Vec<Message> {
    let mut all = messages(sent);
    all.retain(|message| matches!(message, Message::ReadIndexReply { .. }));
    all
}

fn ask(leader: &mut Lone, from: u64) -> Vec<Message> {
    replies(leader.hear(from, 2, Message::ReadIndexRequest { id: ASKED }))
}

fn with_learner(count: u64, learner: u64) -> Configuration {
    Configuration {
        voters: (1..=count).filter(|node| *node != learner).map(NodeId).collect(),
        outgoing: None,
        learners: nodes(&[learner]),
    }
}

/// Node 1 as the leader of term 2, elected by `supporters`. Its no-op is entry 2.
fn elected(configuration: Configuration, supporters: &[u64]) -> Lone {
    let mut leader = Lone::with(Durable::bootstrapped(configuration));
    leader.campaign_with(supporters);
    for voter in supporters {
        leader.hear(*voter, 2, vote(Verdict::Granted));
    }
    leader.persist();
    leader
}

/// Like `elected`, with the no-op committed.
fn settled(configuration: Configuration, supporters: &[u64]) -> Lone {
    let mut leader = elected(configuration, supporters);
    for voter in supporters {
        leader.hear(*voter, 2, accepted(2));
    }
    leader
}

#[test]
fn r92_a_request_confirms_itself_with_two_or_three_voters() {
    for count in [2, 3] {
        let mut leader = settled(voters(count), &[2]);
        let sent = leader.hear(2, 2, Message::ReadIndexRequest { id: ASKED });
        assert_eq!(messages(sent), [reply(ASKED, 2)], "and no round starts");
    }
}

#[test]
fn r92_a_request_waits_for_the_first_commit_of_the_term() {
    let mut leader = elected(voters(3), &[2]);
    assert_eq!(ask(&mut leader, 3), []);
    leader.hear(2, 2, accepted(2));
    assert_eq!(replies(leader.hear(2, 2, round_answered(1))), [reply(ASKED, 2)]);
}

#[test]
fn r92_a_request_of_another_term_is_refused() {
    for term in [1, 3] {
        let mut leader = settled(voters(3), &[2]);
        let mut sent = leader.hear(2, term, Message::ReadIndexRequest { id: ASKED });
        sent.extend(leader.persist());
        assert_eq!(replies(sent), [refusal(ASKED)]);
    }
}

#[test]
fn r92_two_of_four_or_five_voters_need_a_round() {
    for count in [4, 5] {
        let mut leader = settled(voters(count), &[2, 3]);
        assert_eq!(ask(&mut leader, 2), []);
        assert_eq!(replies(leader.hear(2, 2, round_answered(1))), []);
        assert_eq!(replies(leader.hear(4, 2, round_answered(1))), [reply(ASKED, 2)]);
    }
}

#[test]
fn r92_the_request_of_a_learner_or_stranger_confirms_nothing() {
    let mut leader = settled(with_learner(4, 4), &[2]);
    assert_eq!(ask(&mut leader, 4), []);
    assert_eq!(ask(&mut leader, 8), []);
}

#[test]
fn r92_a_request_must_complete_both_halves_of_an_uncommitted_configuration() {
    let mut leader = settled(with_learner(4, 4), &[2]);
    leader.change(&[1, 2, 4], &[]).unwrap();
    assert_eq!(ask(&mut leader, 2), [reply(ASKED, 2)]);
    assert_eq!(ask(&mut leader, 3), [], "only in the old half");
    assert_eq!(ask(&mut leader, 4), [], "only in the new half");
}

#[test]
fn r92_a_leader_that_removes_itself_does_not_count_in_the_new_half() {
    let mut leader = settled(with_learner(4, 4), &[2]);
    leader.change(&[2, 3, 4], &[]).unwrap();
    assert_eq!(ask(&mut leader, 2), []);
}

/// A follower of an older release waits only for the id of its request.
#[test]
fn r92_an_early_index_has_another_id_and_the_confirmed_one_follows() {
    let mut leader = settled(voters(5), &[2, 3]);
    assert_eq!(ask(&mut leader, 2), []);
    leader.now = leader.now.after(Duration::from_millis(30));
    leader.hear(2, 2, round_answered(1));
    leader.hear(3, 2, round_answered(1));
    assert_eq!(ask(&mut leader, 2), [early(ASKED, 2)]);
    assert_eq!(replies(leader.hear(2, 2, round_answered(2))), []);
    assert_eq!(replies(leader.hear(3, 2, round_answered(2))), [reply(ASKED, 2)]);
}

/// Starts read 7. Returns the id of its requests, and their receivers.
fn read(follower: &mut Lone) -> (ReadId, Vec<u64>) {
    let now = follower.now;
    follower.node.reads.clear();
    follower
        .raft()
        .read(now, ReadId(7))
        .expect("the follower knows its leader");
    let sent = follower.sends();
    let Message::ReadIndexRequest { id } = sent[0].message else {
        panic!("a request is sent, got {sent:?}");
    };
    assert!(sent.iter().all(|other| other.message == sent[0].message));
    (id, sent.iter().map(|envelope| envelope.to.0).collect())
}

/// Node 1 in term 2, whose leader 2 sends early indexes.
fn following(configuration: Configuration) -> Lone {
    let mut follower = Lone::with(Durable::bootstrapped(configuration).at_term(2));
    follower.hear(2, 2, heartbeat(None, 1));
    let (asked, receivers) = read(&mut follower);
    assert_eq!(receivers, [2]);
    follower.hear(2, 2, early(asked, 1));
    follower.hear(2, 2, reply(asked, 1));
    follower
}

fn confirmed(at: u64) -> [ReadOutcome; 1] {
    let (id, index) = (ReadId(7), index(at));
    [ReadOutcome::Confirmed { id, index }]
}

#[test]
fn r92_an_early_index_and_a_quorum_confirm_in_either_order() {
    for is_index_first in [true, false] {
        let mut follower = following(voters(5));
        let (asked, receivers) = read(&mut follower);
        assert_eq!(receivers, [2, 3, 4, 5]);
        let mut answers = [(4, refusal(asked)), (2, early(asked, 1))];
        answers.rotate_left(usize::from(is_index_first));
        for (from, answer) in answers {
            assert_eq!(follower.node.reads, []);
            follower.hear(from, 2, answer);
        }
        assert_eq!(follower.node.reads, confirmed(1));
        follower.hear(2, 2, reply(asked, 1));
        assert_eq!(follower.node.reads, confirmed(1), "only once");
    }
}

#[test]
fn r92_a_learner_needs_a_quorum_of_distinct_voters_without_itself() {
    let mut learner = following(with_learner(6, 1));
    let (asked, _) = read(&mut learner);
    learner.hear(2, 2, early(asked, 1));
    for from in [3, 3, 8] {
        learner.hear(from, 2, refusal(asked));
    }
    assert_eq!(learner.node.reads, []);
    learner.hear(4, 2, refusal(asked));
    assert_eq!(learner.node.reads, confirmed(1));
}

#[test]
fn r92_witnesses_must_complete_both_halves() {
    let mut follower = following(voters(3).towards(nodes(&[2, 4, 5]), nodes(&[])));
    let (asked, receivers) = read(&mut follower);
    assert_eq!(receivers, [2, 3, 4, 5]);
    follower.hear(2, 2, early(asked, 1));
    follower.hear(3, 2, refusal(asked));
    assert_eq!(follower.node.reads, []);
    follower.hear(5, 2, refusal(asked));
    assert_eq!(follower.node.reads, confirmed(1));
}

#[test]
fn r92_a_witness_of_a_higher_term_neither_confirms_nor_disturbs() {
    let mut follower = following(voters(5));
    let (asked, _) = read(&mut follower);
    follower.hear(2, 2, early(asked, 1));
    follower.hear(3, 3, refusal(asked));
    assert_eq!(follower.node.reads, []);
    assert_eq!(follower.raft().term(), Term(2));
    follower.hear(2, 2, reply(asked, 1));
    assert_eq!(follower.node.reads, confirmed(1));
}

#[test]
fn r92_a_witness_counts_only_for_the_request_that_it_answers() {
    let mut follower = following(voters(5));
    let (first, _) = read(&mut follower);
    let (second, _) = read(&mut follower);
    follower.hear(3, 2, refusal(first));
    follower.hear(2, 2, early(second, 1));
    assert_eq!(follower.node.reads, []);
}

#[test]
fn r92_witnesses_count_by_a_configuration_that_is_as_new_as_the_index() {
    let grown = voters(5).towards((1..=9).map(NodeId).collect(), nodes(&[]));
    let log = Durable::bootstrapped(voters(5))
        .with_configuration(2, grown)
        .entries;
    let mut follower = following(voters(5));
    let (asked, _) = read(&mut follower);
    follower.hear(2, 2, early(asked, 2));
    follower.hear(3, 2, refusal(asked));
    assert_eq!(follower.node.reads, [], "the configuration is unknown");
    follower.hear(2, 2, append(id(1, 1), 2, log));
    follower.hear(4, 2, refusal(asked));
    assert_eq!(follower.node.reads, [], "four of nine");
    follower.hear(5, 2, refusal(asked));
    assert_eq!(follower.node.reads, confirmed(2));
}

/// A leader of an older release sends no early index, and neither does a near one.
#[test]
fn r92_witnesses_confirm_nothing_without_an_early_index_and_are_not_asked_again() {
    let mut follower = following(voters(5));
    let (asked, _) = read(&mut follower);
    for witness in 3..=5 {
        follower.hear(witness, 2, refusal(asked));
    }
    assert_eq!(follower.node.reads, []);
    follower.hear(2, 2, reply(asked, 1));
    assert_eq!(follower.node.reads, confirmed(1));
    assert_eq!(read(&mut follower).1, [2]);
}

#[test]
fn r92_a_witness_shows_the_term_in_which_it_has_voted_also_after_a_restart() {
    let mut witness = Lone::with(Durable::bootstrapped(voters(5)).at_term(3).voted_for(5));
    assert_eq!(witness.raft().role(), RoleName::Follower);
    let sent = witness.hear(3, 2, Message::ReadIndexRequest { id: ASKED });
    assert_eq!(sent[0].term, Term(3));
    assert_eq!(messages(sent), [refusal(ASKED)]);
}
