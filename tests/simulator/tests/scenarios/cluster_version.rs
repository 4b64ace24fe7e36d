//! The cluster version at a bootstrap, a raise and an admission.

use std::time::Duration;

use raftkv_protocol::{
    AdminCommand, CheckedCommand, Command, ErrorCode, LeaseId, LimitScope, Limits, MembershipMessage,
    PeerMessage, RateLimit, Request,
};

use super::steps::{Cluster, add, add_held, code, config, granted, is_ready, joiner, name, refusal};

const RAISE: Request = Request::RaiseClusterVersion;

/// Three founders, and a fourth node that asks to join.
fn with_old_builds(old_builds: &[usize]) -> Cluster {
    let founders = (1..=3).map(|number| config(number, &[1, 2, 3]));
    let mut cluster = Cluster::new(founders.chain([joiner(4, 2)]).collect(), 700);
    cluster.set_old_builds(old_builds);
    (0..4).for_each(|machine| cluster.start(machine));
    cluster.run_until("the founders are ready", |cluster| {
        (0..3).all(|machine| is_ready(cluster, machine))
    });
    assert_eq!(cluster.leader(), Some(0));
    cluster
}

fn versions(cluster: &mut Cluster) -> Vec<u8> {
    cluster.run_for(Duration::from_secs(1));
    let stores = (0..4).filter_map(|machine| cluster.node(machine).store());
    stores.map(|store| store.cluster_version().0).collect()
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, machine: usize, request: Request, reason: &str) {
    let response = cluster.call(machine, request);
    assert!(refusal(&response).contains(reason), "{response:?}");
}

#[test]
fn a_new_cluster_has_the_highest_version_that_all_founders_can_apply() {
    assert_eq!(versions(&mut with_old_builds(&[])), [8, 8, 8]);
    assert_eq!(versions(&mut with_old_builds(&[2])), [1, 1, 1]);
}

#[test]
fn a_new_cluster_waits_for_the_report_of_each_founder() {
    let mut cluster = Cluster::new((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), 701);
    cluster.loses = Some(|message| matches!(message, PeerMessage::Membership(MembershipMessage::Version(_))));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(Duration::from_secs(3));
    assert!(!cluster.is_initialized(0));
    cluster.loses = None;
    cluster.run_until("all are ready", Cluster::all_ready);
}

#[test]
fn a_raise_names_each_old_or_absent_member_and_learner() {
    let mut old_builds = vec![2, 3];
    let mut cluster = with_old_builds(&old_builds);
    assert_eq!(code(&cluster.call(0, add_held(name(4)))), None);
    for old in [2, 3] {
        assert_refused(
            &mut cluster,
            1,
            RAISE,
            &format!("{} can apply only version 1", name(old + 1)),
        );
        old_builds.remove(0);
        cluster.set_old_builds(&old_builds);
    }
    cluster.kill(2);
    assert_refused(&mut cluster, 1, RAISE, "node3 does not answer");
    cluster.start(2);
    assert_eq!(versions(&mut cluster), [1, 1, 1, 1]);
    for _ in 0..2 {
        assert_eq!(code(&cluster.call(1, RAISE)), None);
        assert_eq!(versions(&mut cluster), [8, 8, 8, 8]);
    }
}

#[test]
fn an_old_build_is_admitted_only_after_its_upgrade() {
    let mut cluster = with_old_builds(&[3]);
    assert_refused(&mut cluster, 0, add(name(4)), "node4 can apply only version 1");
    cluster.set_old_builds(&[]);
    assert_eq!(versions(&mut cluster), [8, 8, 8]);
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    assert_eq!(versions(&mut cluster), [8, 8, 8, 8]);
}

#[test]
fn a_rate_limit_is_refused_until_the_raise_and_ends_everywhere_without_another_write() {
    let mut cluster = with_old_builds(&[2]);
    let mut limit = RateLimit::new(LimitScope::User("batch".into()));
    (limit.calls_per_second, limit.duration_ms) = (Some(1), Some(5000));
    let set = || Request::Write(CheckedCommand::auth(AdminCommand::SetLimit(limit.clone())));
    for machine in [0, 1] {
        let failure = cluster.call(machine, set()).outcome.unwrap_err();
        assert_eq!(failure.code, ErrorCode::BadRequest);
        assert!(failure.message.contains("needs cluster version 3"), "{failure}");
    }
    assert_eq!(
        cluster.logged(0, |command| matches!(command, Command::Admin(_))),
        0
    );
    cluster.set_old_builds(&[]);
    assert_eq!(code(&cluster.call(0, RAISE)), None);
    assert_eq!(code(&cluster.call(1, set())), None);
    for (wait_ms, limits) in [(4800, 1), (600, 0)] {
        cluster.run_for(Duration::from_millis(wait_ms));
        for machine in 0..3 {
            assert_eq!(
                cluster.node(machine).store().unwrap().auth().limits().len(),
                limits
            );
        }
    }
}

#[test]
fn a_retry_gets_the_first_lease_whatever_id_it_has_drawn_and_across_a_raise() {
    let mut cluster = with_old_builds(&[2]);
    let grant = |idempotency_key, ttl_ms, random| {
        let checked = |command: &Command<'_>| CheckedCommand::new(command, &Limits::default()).unwrap();
        let mut once = checked(&Command::Once {
            idempotency_key,
            command: checked(&Command::GrantLease { id: None, ttl_ms }).encoded(),
        });
        if random != 0 {
            once.draw_id(None, random);
        }
        Request::Write(once)
    };
    // Below version 4, no drawn id has preceded the command.
    let counted = granted(&cluster.call(1, grant(b"before", 60_000, 0)));
    assert!(counted >= LeaseId::FIRST_OF_SERVER);
    cluster.set_old_builds(&[]);
    assert_eq!(code(&cluster.call(0, RAISE)), None);
    assert_eq!(granted(&cluster.call(0, grant(b"before", 60_000, 3))), counted);
    for (machine, random) in [(0, 4), (1, 5)] {
        let id = granted(&cluster.call(machine, grant(b"after", 60_000, random)));
        assert_eq!(id, LeaseId((1 << 60) + 4));
    }
    let other = cluster.call(0, grant(b"after", 1, 4));
    assert_eq!(code(&other), Some(ErrorCode::IdempotencyConflict));
}
