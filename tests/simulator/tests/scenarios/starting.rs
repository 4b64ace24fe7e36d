//! The answers of a node after its start, before it has caught up with a leader.

use std::time::Duration;

use raftkv_node::rights::{Edition, Need};
use raftkv_protocol::{
    AdminCommand, Answer, AuthImport, CheckedCommand, Consistency, ErrorCode, Guard, ImportedUser, KeySpan,
    MemberTableRequest, Password, Permission, PermissionKind, ROOT, Request, Revision, SigningKey,
    WatchRequest, WatchStart,
};

use super::steps::{Cluster, Moves, code, found, get, put};

const SECOND: Duration = Duration::from_secs(1);

fn with_secret(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::ready(seed);
    let leader = cluster.leader().unwrap();
    assert_eq!(code(&cluster.call(leader, put("k", "secret"))), None);
    (cluster, leader)
}

fn changing(command: AdminCommand) -> Request {
    let mut command = CheckedCommand::auth(command);
    command.set_guard(&Guard::Node);
    Request::Write(command)
}

fn change(cluster: &mut Cluster, leader: usize, command: AdminCommand) {
    assert_eq!(code(&cluster.call(leader, changing(command))), None);
}

fn add(name: &str) -> AdminCommand {
    let mut import = AuthImport::default();
    import.users = vec![ImportedUser {
        name: name.to_owned(),
        password: Password::Unset,
        roles: vec![ROOT.to_owned()],
    }];
    AdminCommand::Import(import)
}

fn enable() -> AdminCommand {
    AdminCommand::Enable(SigningKey([1; 32]))
}

fn restart_alone(cluster: &mut Cluster, machine: usize) {
    (0..3).for_each(|machine| cluster.kill(machine));
    // The messages in transit are lost.
    cluster.run_for(SECOND);
    cluster.start(machine);
}

fn stale() -> Request {
    get("k", Consistency::Stale)
}

#[test]
fn r79_a_change_of_users_in_the_log_keeps_local_reads_waiting_for_a_leader() {
    let (mut cluster, leader) = with_secret(900);
    // Both entries are in the last write, so the stored commit index is before them.
    cluster.enqueue(leader, changing(add(ROOT)), raftkv_replica::Hop::First, SECOND);
    change(&mut cluster, leader, enable());
    restart_alone(&mut cluster, leader);
    let watch = Request::Watch(WatchRequest {
        start: WatchStart::Revision(Revision(1)),
        ..WatchRequest::new(KeySpan::all())
    });
    let past = Request::Range(raftkv_protocol::RangeRequest {
        at: raftkv_protocol::At::Revision(Revision(2)),
        ..raftkv_protocol::RangeRequest::new(KeySpan::all())
    });
    for request in [stale(), watch, past] {
        assert_eq!(code(&cluster.call(leader, request)), Some(ErrorCode::NoLeader));
    }
    assert_eq!(cluster.node(leader).store().unwrap().auth().revision(), 1);
    assert_eq!(code(&cluster.call(leader, Request::Status)), None);

    cluster.start((leader + 1) % 3);
    cluster.run_until("a leader is elected", |cluster| cluster.leader().is_some());
    assert_eq!(code(&cluster.call(leader, stale())), None);
    assert!(cluster.node(leader).store().unwrap().auth().is_enabled());
}

#[test]
fn r79_a_node_that_was_down_serves_local_reads_under_the_users_of_the_leader() {
    let (mut cluster, leader) = with_secret(901);
    let down = cluster.follower();
    cluster.run_for(SECOND);
    cluster.kill(down);
    change(&mut cluster, leader, add(ROOT));
    change(&mut cluster, leader, enable());
    cluster.start(down);
    assert_eq!(code(&cluster.call(down, stale())), None);
    assert!(cluster.node(down).store().unwrap().auth().is_enabled());
}

#[test]
fn r79_a_node_without_a_leader_serves_local_reads_unless_root_exists() {
    for (user, refusal) in [("other", None), (ROOT, Some(ErrorCode::NoLeader))] {
        let (mut cluster, leader) = with_secret(902);
        change(&mut cluster, leader, add(user));
        // This entry is after the stored commit index.
        assert_eq!(code(&cluster.call(leader, put("later", "v"))), None);
        restart_alone(&mut cluster, leader);
        assert_eq!(code(&cluster.call(leader, stale())), refusal);
    }
}

#[test]
fn r80_each_change_of_users_is_a_new_edition() {
    let (mut cluster, leader) = with_secret(903);
    let mut edition = Edition::default();
    for (number, command) in (1..).zip([add(ROOT), enable(), AdminCommand::Disable]) {
        change(&mut cluster, leader, command);
        edition = edition.after_poll(cluster.node(leader), cluster.now).unwrap();
        assert_eq!(edition.number(), number);
        assert!(edition.after_poll(cluster.node(leader), cluster.now).is_none());
    }
}

#[test]
fn r80_a_page_of_a_stream_depends_only_on_its_keys_and_its_login() {
    let (mut cluster, leader) = with_secret(904);
    let (name, role) = (|| "alice".to_owned(), || "app".to_owned());
    let read = |prefix: &[u8]| Permission::new(PermissionKind::Read, &KeySpan::prefix(prefix));
    let password = Password::Never;
    let mut commands = vec![
        add(ROOT),
        enable(),
        AdminCommand::AddRole(role()),
        AdminCommand::AddUser {
            name: name(),
            password: password.clone(),
        },
        AdminCommand::GrantRole {
            user: name(),
            role: role(),
        },
    ];
    commands.extend([b"a", b"c"].map(|prefix| AdminCommand::GrantPermission {
        role: role(),
        permission: read(prefix),
    }));
    for command in commands {
        change(&mut cluster, leader, command);
    }
    let edition = |cluster: &Cluster| {
        Edition::default()
            .after_poll(cluster.node(leader), cluster.now)
            .unwrap()
    };
    let guard = edition(&cluster).users().guard(Some("alice"), None);
    let confirmed = |cluster: &Cluster| {
        let needs = [b"a", b"c"].map(|prefix| Need::Read(KeySpan::prefix(prefix)));
        needs.map(|need| edition(cluster).confirm(&guard, Some(&need)).is_ok())
    };
    let (Permission { key, end, .. }, role) = (read(b"c"), role());
    change(
        &mut cluster,
        leader,
        AdminCommand::RevokePermission { role, key, end },
    );
    assert_eq!(confirmed(&cluster), [true, false]);
    let name = name();
    change(&mut cluster, leader, AdminCommand::SetPassword { name, password });
    assert_eq!(confirmed(&cluster), [false, false]);
}

#[test]
fn r81_the_commit_index_is_stored_when_idle_and_at_a_stop() {
    for (machine, is_stopped) in (0..3).flat_map(|machine| [(machine, false), (machine, true)]) {
        let (mut cluster, _) = with_secret(905);
        assert_eq!(code(&cluster.call(machine, put("k", "new"))), None);
        match is_stopped {
            true => cluster.shut_down(machine),
            false => cluster.run_for(SECOND),
        }
        restart_alone(&mut cluster, machine);
        assert_eq!(found(&cluster.call(machine, stale())).unwrap().value, "new");
    }
}

#[test]
fn r81_a_status_waits_for_the_replay_and_a_probe_does_not() {
    let (mut cluster, leader) = with_secret(906);
    cluster.run_for(SECOND);
    restart_alone(&mut cluster, leader);
    let probe = cluster.ask_within(leader, Request::Status, Duration::ZERO);
    let early = cluster.answer(probe).unwrap();
    assert!(matches!(&early.outcome, Ok(Answer::Status(status)) if status.revision == Revision(1)));
    let waiting = [
        Request::Status,
        Request::MemberTable(MemberTableRequest::List.into()),
    ];
    for token in waiting.map(|request| cluster.ask(leader, request)) {
        let response = cluster.wait(token);
        assert_eq!((code(&response), response.header.revision), (None, Revision(2)));
    }
}
