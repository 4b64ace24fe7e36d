//! The situations that a search must reach. Without them, a model in which nothing happens would pass.

use stateright::Property;

use crate::cluster::Cluster;
use crate::log::Command;
use crate::members::Configuration;
use crate::model::{Bounds, Renewals};

/// The situations that are possible within these bounds, each under the name of its function.
pub(crate) fn expected(bounds: &Bounds) -> Vec<Property<Renewals>> {
    macro_rules! sometimes {
        ($situation:ident) => {
            Property::sometimes(stringify!($situation), $situation)
        };
    }
    let mut situations = vec![
        sometimes!(an_answer_is_ahead_of_the_log),
        sometimes!(the_lease_ends_just_in_time),
    ];
    if bounds.elections > 0 {
        situations.push(sometimes!(a_new_leader_takes_over_an_answered_promise));
    }
    if bounds.elections > 0 && bounds.members().iter().count() > 1 {
        situations.push(sometimes!(a_deposed_leader_has_an_open_round_for_the_ended_lease));
    }
    if bounds.restarts > 0 {
        situations.push(sometimes!(a_restarted_leader_prolongs_a_promised_lease));
        situations.push(sometimes!(a_prolonged_lease_has_its_mark));
        situations.push(sometimes!(a_restarted_node_trusts_its_log_again));
    }
    if bounds.voters != bounds.final_voters {
        situations.push(sometimes!(a_promise_is_answered_after_the_change));
    }
    if bounds.voters != bounds.members() {
        situations.push(sometimes!(
            a_new_voter_leads_without_a_note_of_the_answered_promise
        ));
    }
    situations
}

/// Only under the first leader, whose log time is the real time.
fn an_answer_is_ahead_of_the_log(_: &Renewals, cluster: &Cluster) -> bool {
    let lease = cluster.log.end().lease;
    cluster.term == 0 && lease.is_some_and(|lease| lease.renewed + lease.ttl < cluster.told)
}

fn the_lease_ends_just_in_time(_: &Renewals, cluster: &Cluster) -> bool {
    cluster.has_lease_ended() && cluster.now == cluster.told
}

fn a_new_leader_takes_over_an_answered_promise(_: &Renewals, cluster: &Cluster) -> bool {
    cluster.log.has_uncommitted(Command::TakeOver) && cluster.now < cluster.told
}

/// B has ended the lease, and an answer of A would break the property.
fn a_deposed_leader_has_an_open_round_for_the_ended_lease(_: &Renewals, cluster: &Cluster) -> bool {
    let deposed = cluster
        .leaders()
        .filter(|(_, leader)| leader.stale_view.is_some());
    let mut rounds = deposed.filter_map(|(_, leader)| leader.round);
    cluster.has_lease_ended() && rounds.any(|round| cluster.now < round.deadline)
}

fn a_restarted_leader_prolongs_a_promised_lease(_: &Renewals, cluster: &Cluster) -> bool {
    cluster.log.has_uncommitted(Command::Prolong) && cluster.now < cluster.told
}

fn a_prolonged_lease_has_its_mark(_: &Renewals, cluster: &Cluster) -> bool {
    let lease = cluster.log.store.lease;
    lease.is_some_and(|lease| lease.is_prolonged && lease.is_marked)
}

/// Only before the last election, because `reduction.rs` clears these fields after it.
fn a_restarted_node_trusts_its_log_again(model: &Renewals, cluster: &Cluster) -> bool {
    let all_trust = cluster.nodes.iter().all(|node| node.forgotten.is_none());
    cluster.can_elect(&model.bounds) && cluster.restarts > 0 && all_trust
}

fn a_promise_is_answered_after_the_change(model: &Renewals, cluster: &Cluster) -> bool {
    let mut leaders = cluster.leaders().map(|(_, leader)| leader);
    cluster.log.store.configuration == Configuration::of(model.bounds.final_voters)
        && leaders.any(|leader| leader.gathered_from.is_some() && leader.round.is_none())
}

fn a_new_voter_leads_without_a_note_of_the_answered_promise(model: &Renewals, cluster: &Cluster) -> bool {
    let is_new = |id| !model.bounds.voters.contains(id) && cluster[id].noted.is_none();
    cluster.newest_leader().is_some_and(is_new) && cluster.now < cluster.told
}
