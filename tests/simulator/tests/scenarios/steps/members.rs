//! Changes of the members, and clusters that have room for them.

use std::time::Duration;

use raftkv_protocol::{
    Answer, ErrorCode, Force, MemberCommand, MemberTableAnswer, MemberTableChange, MemberTableRequest,
    NodeName, Placement, Promotion, Request, Response,
};
use raftkv_replica::ReplicaSettings;

use super::{Cluster, address, code, config, is_ready, name};

/// Settings of a node that sends join requests to `at`.
pub(crate) fn joiner(number: usize, at: usize) -> ReplicaSettings {
    ReplicaSettings {
        join: vec![address(at)],
        ..config(number, &[])
    }
}

/// Three ready members, and machines for `later` nodes that are off.
pub(crate) fn three_and(later: Vec<ReplicaSettings>, seed: u64) -> Cluster {
    let mut configs: Vec<ReplicaSettings> = (1..=3).map(|number| config(number, &[1, 2, 3])).collect();
    configs.extend(later);
    let mut cluster = Cluster::new(configs, seed);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("three are ready", |cluster| {
        (0..3).all(|machine| is_ready(cluster, machine))
    });
    cluster
}

/// Request to add a node that becomes a voter when it has caught up.
pub(crate) fn add(name: NodeName) -> Request {
    added_as(name, Promotion::CaughtUp)
}

/// Request to add a node that stays a learner until it is promoted.
pub(crate) fn add_held(name: NodeName) -> Request {
    added_as(name, Promotion::Asked)
}

/// Request to add a node with this kind of promotion.
fn added_as(name: NodeName, promotion: Promotion) -> Request {
    Request::Member(MemberCommand::Add {
        name,
        address: None,
        promotion,
    })
}

/// Request to remove a member, without force.
pub(crate) fn remove(name: NodeName) -> Request {
    let force = Force::No;
    Request::Member(MemberCommand::Remove { name, force })
}

/// Request to replace a member, without force.
pub(crate) fn replace(name: NodeName) -> Request {
    let force = Force::No;
    Request::Member(MemberCommand::Replace { name, force })
}

/// Request to promote a learner, without force.
pub(crate) fn promote(name: NodeName) -> Request {
    let force = Force::No;
    Request::Member(MemberCommand::Promote { name, force })
}

/// Request to transfer the leadership.
pub(crate) fn transfer(to: Option<NodeName>) -> Request {
    Request::Member(MemberCommand::TransferLeader { to })
}

/// The message of a response, which must refuse a change of the members.
pub(crate) fn refusal(response: &Response) -> &str {
    assert_eq!(
        code(response),
        Some(ErrorCode::MembershipRefused),
        "{:?}",
        response.outcome
    );
    &response.outcome.as_ref().unwrap_err().message
}

/// Names of the voters in the leader's configuration.
pub(crate) fn voters(cluster: &Cluster) -> Vec<String> {
    let Some(leader) = cluster.leader() else {
        return Vec::new();
    };
    let is_joint = cluster
        .node(leader)
        .raft()
        .is_some_and(|raft| raft.configuration().outgoing.is_some());
    let members = cluster.node(leader).status(cluster.now).members;
    let voters = members.iter().filter(|member| member.voter && !is_joint);
    voters.map(|member| member.name.to_string()).collect()
}

/// Request to remove node `number` by force.
pub(crate) fn removed_by_force(number: usize) -> Request {
    Request::Member(MemberCommand::Remove {
        name: name(number),
        force: Force::Yes,
    })
}

/// Request to change the member table.
pub(crate) fn request(change: MemberTableChange) -> Request {
    Request::MemberTable(MemberTableRequest::Change(change).into())
}

/// Asks this machine to change the member table, and returns its list or its refusal.
pub(crate) fn change(cluster: &mut Cluster, machine: usize, change: MemberTableChange) -> MemberTableAnswer {
    match cluster.call(machine, request(change)).outcome {
        Ok(Answer::MemberTable(answer)) => *answer,
        other => panic!("expected a list or a refusal, got {other:?}"),
    }
}

/// Request for a placement that names the nodes of these machines.
pub(crate) fn place(
    placement: fn(Vec<raftkv_protocol::NodeName>) -> Placement,
    machines: &[usize],
) -> Request {
    let names = machines.iter().map(|machine| name(machine + 1)).collect();
    Request::MemberTable(MemberTableRequest::Place(placement(names)).into())
}

/// The further time of a message between the two sites.
pub(crate) const ONE_WAY: Duration = Duration::from_millis(40);

/// Sets the further time of a message between the first three machines and the others.
pub(crate) fn set_distance(cluster: &mut Cluster, further: Duration) {
    cluster.set_delays(|from, to| Duration::from_micros(200) + further * u32::from((from < 3) != (to < 3)));
}

/// Three voters, and three learners that are 80 ms away.
pub(crate) fn two_sites(seed: u64) -> Cluster {
    let mut cluster = three_and((4..=6).map(|number| joiner(number, 1)).collect(), seed);
    set_distance(&mut cluster, ONE_WAY);
    for machine in 3..6 {
        cluster.start(machine);
        assert_eq!(code(&cluster.call(0, add_held(name(machine + 1)))), None);
    }
    cluster.run_until("all are ready", Cluster::all_ready);
    cluster
}
