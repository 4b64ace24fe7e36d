//! Members are reserved before their nodes run, and changed by their public ids.

use std::time::Duration;

use raftkv_protocol::{
    Address, Answer, ListedMember, MAX_RESERVATIONS, MemberId, MemberList, MemberTableChange,
    MemberTableError, Promotion, Reservation, Urls,
};
use raftkv_replica::ReplicaSettings;

use super::steps::{
    Cluster, Moves, add_held, address, change, code, config, is_ready, joiner, name, request, three_and,
    tiny, transfer, voters, why_not_ready, write, write_many,
};

const ID: MemberId = MemberId(0xfeed_0000_0000_0004);

fn urls(number: usize) -> Vec<String> {
    vec![format!("https://{}", address(number))]
}

fn reserve(id: MemberId, number: usize, promotion: Promotion) -> MemberTableChange {
    MemberTableChange::Reserve(Reservation::new(id, urls(number), promotion))
}

fn update(id: MemberId, peer_urls: Vec<String>) -> MemberTableChange {
    MemberTableChange::Update { id, peer_urls }
}

fn list(cluster: &Cluster, machine: usize) -> MemberList {
    cluster.node(machine).member_list()
}

fn listed(cluster: &Cluster, machine: usize, id: MemberId) -> Option<ListedMember> {
    list(cluster, machine)
        .members
        .into_iter()
        .find(|listed| listed.id == id)
}

#[test]
fn a_reserved_learner_keeps_its_id_and_url_until_its_removal() {
    let mut cluster = three_and(vec![joiner(4, 2)], 900);
    let via = cluster.follower();
    let added = change(&mut cluster, via, reserve(ID, 4, Promotion::Asked)).unwrap();
    assert_eq!((added.members.len(), added.reservations.len()), (3, 1));
    assert!(added.is_growing());
    assert_eq!(
        change(&mut cluster, via, MemberTableChange::Promote(ID)),
        Err(MemberTableError::NotCaughtUp)
    );

    cluster.start(3);
    cluster.run_until("it is admitted", |cluster| cluster.is_initialized(3));
    assert_eq!(cluster.node(3).member_id(), ID, "before its log shows the id");
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.run_for(Duration::from_secs(3));
    let learner = listed(&cluster, 0, ID).unwrap();
    assert_eq!((learner.member.name, learner.member.voter), (name(4), false));
    assert_eq!(learner.urls.peer, urls(4));
    assert!(!list(&cluster, 0).is_growing());

    change(&mut cluster, via, MemberTableChange::Promote(ID)).unwrap();
    assert_eq!(voters(&cluster).len(), 4);
    assert_eq!(
        change(&mut cluster, via, MemberTableChange::Promote(ID)),
        Err(MemberTableError::NotLearner)
    );
    assert_eq!(code(&cluster.call(via, transfer(Some(name(4))))), None);
    cluster.run_until("all know it", |cluster| {
        (0..4).all(|at| list(cluster, at).leader == Some(ID))
    });

    let left = change(&mut cluster, 3, MemberTableChange::Remove(ID)).unwrap();
    assert_eq!((left.members.len(), left.reservations.len()), (3, 0));
    assert_eq!(cluster.node(3).member_id(), ID);
    assert_eq!(
        change(&mut cluster, via, MemberTableChange::Remove(ID)),
        Err(MemberTableError::NotFound)
    );
}

#[test]
fn a_reservation_is_in_no_quorum_and_admits_only_its_address_once() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1), joiner(3, 1)], 901);
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    change(&mut cluster, 0, reserve(ID, 2, Promotion::CaughtUp)).unwrap();
    change(&mut cluster, 0, reserve(MemberId(3), 3, Promotion::CaughtUp)).unwrap();
    assert_eq!(
        change(&mut cluster, 0, MemberTableChange::Promote(ID)),
        Err(MemberTableError::NotLearner)
    );
    change(&mut cluster, 0, MemberTableChange::Remove(MemberId(3))).unwrap();
    write(&mut cluster, 0, "alone");

    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("it votes", |cluster| voters(cluster).len() == 2);
    cluster.run_for(Duration::from_secs(3));
    assert!(!cluster.is_initialized(2));
    assert!(!list(&cluster, 0).is_growing());

    // The member loses its disk. Its votes are lost too, so it must not return as the same member.
    assert_eq!(code(&cluster.call(0, add_held(name(3)))), None);
    cluster.wipe(1);
    let mut anew = joiner(2, 1);
    anew.introduction.identity.0 += 1000;
    cluster.reconfigure(1, anew);
    cluster.start_with(1, |start| start.settings.may_repair = false);
    cluster.run_for(Duration::from_secs(3));
    assert!(why_not_ready(&cluster, 1).contains("kvctl member replace node2"));
}

#[test]
fn a_reserved_node_joins_through_any_of_several_addresses() {
    let join = vec![address(9), address(2)];
    let mut cluster = three_and(
        vec![ReplicaSettings {
            join,
            ..config(4, &[])
        }],
        907,
    );
    change(&mut cluster, 0, reserve(ID, 4, Promotion::CaughtUp)).unwrap();
    cluster.start(3);
    cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
}

#[test]
fn invalid_changes_are_refused() {
    let mut cluster = three_and(Vec::new(), 902);
    let first = cluster.node(0).member_id();
    change(&mut cluster, 0, reserve(ID, 4, Promotion::Asked)).unwrap();
    for (wrong, error) in [
        (
            reserve(MemberId(77), 4, Promotion::Asked),
            MemberTableError::UrlExists,
        ),
        (
            reserve(MemberId(77), 2, Promotion::Asked),
            MemberTableError::UrlExists,
        ),
        (reserve(ID, 5, Promotion::Asked), MemberTableError::IdExists),
        (reserve(first, 5, Promotion::Asked), MemberTableError::IdExists),
        (
            reserve(MemberId(0), 5, Promotion::Asked),
            MemberTableError::IdExists,
        ),
        (update(ID, urls(2)), MemberTableError::UrlExists),
        (update(first, urls(4)), MemberTableError::UrlExists),
        (update(first, Vec::new()), MemberTableError::BadUrls),
        (update(MemberId(77), urls(5)), MemberTableError::NotFound),
        (
            MemberTableChange::Promote(MemberId(77)),
            MemberTableError::NotFound,
        ),
    ] {
        assert_eq!(change(&mut cluster, 1, wrong.clone()), Err(error), "{wrong:?}");
    }
    for number in 1..=MAX_RESERVATIONS {
        let reservation = Reservation::new(
            MemberId(ID.0 + number as u64),
            vec![format!("http://h:{number}")],
            Promotion::Asked,
        );
        let refusal = change(&mut cluster, 0, MemberTableChange::Reserve(reservation)).err();
        assert_eq!(
            refusal,
            (number == MAX_RESERVATIONS).then_some(MemberTableError::TooManyReservations)
        );
    }
}

#[test]
fn a_removal_by_id_keeps_a_live_majority() {
    let mut cluster = three_and(Vec::new(), 903);
    let leader = cluster.leader().unwrap();
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    let remove = [leader, dead, alive].map(|at| MemberTableChange::Remove(cluster.node(at).member_id()));
    let [remove_leader, remove_dead, remove_alive] = remove;
    cluster.kill(dead);
    cluster.run_for(Duration::from_secs(3));
    for needed in [&remove_alive, &remove_leader] {
        assert_eq!(
            change(&mut cluster, leader, needed.clone()),
            Err(MemberTableError::NoLiveMajority)
        );
    }
    change(&mut cluster, leader, remove_dead).unwrap();
    change(&mut cluster, leader, remove_leader).unwrap();
    assert_eq!(
        change(&mut cluster, alive, remove_alive),
        Err(MemberTableError::OnlyVoter)
    );
    write(&mut cluster, alive, "alone");
}

#[test]
fn updated_and_advertised_urls_are_listed_until_the_member_moves_elsewhere() {
    let mut cluster = three_and(Vec::new(), 904);
    let mover = cluster.follower();
    let (other, id) = ((mover + 1) % 3, cluster.node(mover).member_id());
    let stored = |cluster: &Cluster| listed(cluster, other, id).unwrap().urls;
    let client = vec!["https://b:2379".to_owned(), "unix://a:0".to_owned()];
    let advertised = Urls::new(urls(mover + 1), client.clone());
    cluster.advertise(mover, advertised.clone());
    cluster.run_until("they are stored", |cluster| stored(cluster) == advertised);

    change(&mut cluster, other, update(id, urls(8))).unwrap();
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(stored(&cluster), Urls::new(urls(8), client));

    for (number, expected) in [(8, urls(8)), (9, Vec::new())] {
        cluster.kill(mover);
        let mut settings = cluster.settings(mover).clone();
        settings.introduction.address = address(number);
        cluster.reconfigure(mover, settings);
        cluster.start(mover);
        let is_at = |cluster: &Cluster, to: Address| listed(cluster, other, id).unwrap().member.address == to;
        cluster.run_until("it has moved", |cluster| is_at(cluster, address(number)));
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(stored(&cluster), Urls::new(expected, Vec::new()));
    }
}

#[test]
fn reservations_and_ids_survive_snapshots_and_restarts() {
    let mut configs: Vec<_> = (1..=3).map(tiny).collect();
    configs.push(ReplicaSettings {
        retention: tiny(1).retention,
        ..joiner(4, 1)
    });
    let mut cluster = Cluster::new(configs, 906);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("three are ready", |cluster| {
        (0..3).all(|at| is_ready(cluster, at))
    });
    change(&mut cluster, 0, reserve(ID, 4, Promotion::CaughtUp)).unwrap();
    change(&mut cluster, 0, reserve(MemberId(5), 5, Promotion::Asked)).unwrap();
    write_many(&mut cluster, &[0], 100);
    cluster.start(3);
    cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
    assert!(cluster.parts > 0, "it received a snapshot");
    write_many(&mut cluster, &[0], 100);
    (0..4).for_each(|machine| cluster.kill(machine));
    (0..4).for_each(|machine| cluster.start(machine));
    assert_eq!(cluster.node(3).member_id(), ID);
    for machine in 0..4 {
        assert_eq!(listed(&cluster, machine, ID).unwrap().urls.peer, urls(4));
        assert_eq!(
            list(&cluster, machine).reservations,
            [Reservation::new(MemberId(5), urls(5), Promotion::Asked)]
        );
    }
}

/// Repeats a change like kubeadm, until it succeeds or `repeated` shows that an earlier attempt did. Each of the first
/// attempts meets a crash or a partition, mostly of the leader.
fn insist(
    cluster: &mut Cluster,
    rng: &mut fastrand::Rng,
    wanted: &MemberTableChange,
    repeated: MemberTableError,
) {
    for attempt in 0..50 {
        let token = cluster.ask(rng.usize(0..3), request(wanted.clone()));
        if attempt < 3 {
            disturb(cluster, rng);
        }
        cluster.run_for(Duration::from_secs(1));
        if let Some(Ok(Answer::MemberTable(answer))) = cluster.answer(token).map(|response| &response.outcome)
            && answer
                .as_ref()
                .as_ref()
                .err()
                .is_none_or(|error| *error == repeated)
        {
            return;
        }
    }
    panic!("{wanted:?} never succeeded");
}

fn disturb(cluster: &mut Cluster, rng: &mut fastrand::Rng) {
    cluster.run_for(Duration::from_micros(rng.u64(0..40_000)));
    let leader = cluster.leader().filter(|_| rng.u8(0..4) > 0);
    let victim = leader.unwrap_or_else(|| rng.usize(0..4));
    if !cluster.is_up(victim) {
        return;
    }
    let outage = Duration::from_millis(rng.u64(0..2000));
    if rng.bool() {
        cluster.kill(victim);
        cluster.run_for(outage);
        cluster.start(victim);
    } else {
        cluster.isolate(victim);
        cluster.run_for(outage);
        cluster.rejoin(victim);
    }
    for machine in (0..4).filter(|machine| cluster.is_up(*machine)) {
        let list = list(cluster, machine);
        let fourth = list.members.iter().filter(|listed| listed.member.name == name(4));
        let ids: Vec<_> = fourth
            .map(|listed| listed.id)
            .chain(list.reservations.iter().map(|r| r.id))
            .collect();
        assert!(ids.is_empty() || ids == [ID], "one place with one id: {list:?}");
    }
}

#[test]
fn a_member_is_reserved_promoted_and_removed_despite_crashes_and_leader_changes() {
    let seeds = std::env::var("RESERVATION_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut cluster = three_and(vec![joiner(4, rng.usize(1..=3))], 910 + seed);
        cluster.set_loss(0.02);
        let promotion = [Promotion::Asked, Promotion::CaughtUp][rng.usize(0..2)];
        insist(
            &mut cluster,
            &mut rng,
            &reserve(ID, 4, promotion),
            MemberTableError::IdExists,
        );
        cluster.start(3);
        (0..3).for_each(|_| disturb(&mut cluster, &mut rng));
        cluster.run_until("it is ready", Cluster::all_ready);
        if promotion == Promotion::Asked {
            assert!(
                listed(&cluster, 3, ID).is_none_or(|listed| !listed.member.voter),
                "seed {seed}"
            );
            insist(
                &mut cluster,
                &mut rng,
                &MemberTableChange::Promote(ID),
                MemberTableError::NotLearner,
            );
        }
        let votes = |cluster: &Cluster, at| listed(cluster, at, ID).is_some_and(|listed| listed.member.voter);
        cluster.run_until("all list it as a voter", |cluster| {
            (0..4).all(|at| votes(cluster, at))
        });
        insist(
            &mut cluster,
            &mut rng,
            &MemberTableChange::Remove(ID),
            MemberTableError::NotFound,
        );
        let is_gone = |list: MemberList| list.members.len() == 3 && list.reservations.is_empty();
        cluster.run_until("it is gone", |cluster| {
            (0..3).all(|at| is_gone(list(cluster, at)))
        });
    }
}
