//! Changes of users, their storage, and guards.

use raftkv_log::membership::cluster_version_in;
use raftkv_model::{Model, Moment};
use raftkv_protocol::{
    AuthError, AuthImport, CheckedCommand, ClusterVersion, Command, Condition, ErrorCode, Guard,
    ImportedUser, KeySpan, LeaseId, Lifetime, Limits, Op, PasswordHash, PermissionKind, Previous, Role, Txn,
};
use raftkv_raft::EntryKind;

use super::*;
use crate::tests::rig::{Applier, put};

fn change(applier: &mut Applier, command: AdminCommand) -> Result<u64, AuthError> {
    let outcome = run(applier, CheckedCommand::auth(command), Some(&Guard::Node));
    match outcome {
        Ok(Answer::Auth(answer)) => match *answer {
            AuthAnswer::Changed { revision } => Ok(revision),
            AuthAnswer::Refused(error) => Err(error),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn run(
    applier: &mut Applier,
    mut command: CheckedCommand,
    guard: Option<&Guard>,
) -> Result<Answer, ErrorCode> {
    guard.inspect(|guard| command.set_guard(guard));
    let entry = applier.entry(EntryKind::Command, 0, command.encoded().clone());
    let outcome = applier.apply_first(&[entry]).expect("an answer");
    outcome.map_err(|failure| failure.code)
}

fn refusal(applier: &mut Applier, command: &Command<'_>, guard: Option<&Guard>) -> Option<ErrorCode> {
    let command = CheckedCommand::new(command, &Limits::default()).expect("valid");
    run(applier, command, guard).err()
}

fn prefix(prefix: &str) -> Permission {
    Permission::new(PermissionKind::ReadWrite, &KeySpan::prefix(prefix.as_bytes()))
}

fn user(name: &str, role: &str) -> ImportedUser {
    ImportedUser {
        name: name.to_owned(),
        password: Password::Unset,
        roles: vec![role.to_owned()],
    }
}

fn token(name: &str, number: u8) -> StoredToken {
    StoredToken {
        name: name.to_owned(),
        user: "alice".to_owned(),
        hash: [number; 32],
        created: 1,
        expires: None,
    }
}

/// `root`, and `alice` with the prefixes `a/` and `c/` and two tokens.
fn import() -> AuthImport {
    let mut import = AuthImport::default();
    import.roles = vec![Role::new("app".to_owned(), vec![prefix("c/"), prefix("a/")])];
    import.users = vec![user(ROOT, ROOT), user("alice", "app")];
    import.tokens = vec![token("one", 1), token("two", 2)];
    import
}

fn enabled() -> Applier {
    let mut applier = Applier::new();
    applier.raise_version();
    assert_eq!(change(&mut applier, AdminCommand::Import(import())), Ok(2));
    assert_eq!(
        change(&mut applier, AdminCommand::Enable(SigningKey([7; 32]))),
        Ok(2)
    );
    applier
}

#[test]
fn users_survive_a_restart_and_deleted_ones_stay_deleted() {
    let mut applier = enabled();
    for command in [
        AdminCommand::RevokeToken("one".to_owned()),
        AdminCommand::DeleteUser("alice".to_owned()),
    ] {
        applier.freeze();
        applier.flush_memtable();
        change(&mut applier, command).unwrap();
        let before = applier.store.auth().clone();
        applier.freeze();
        applier.flush_memtable();
        applier.restart();
        assert_eq!(*applier.store.auth(), before);
    }
    assert_eq!(applier.store.auth().tokens().count(), 0);
    assert!(applier.store.auth().is_enabled());
}

#[test]
fn an_import_is_atomic_and_can_be_repeated() {
    let mut applier = enabled();
    let before = applier.store.auth().clone();
    assert_eq!(change(&mut applier, AdminCommand::Import(import())), Ok(2));
    let mut wrong = import();
    wrong.users.extend([user("bob", "app"), user("carol", "missing")]);
    assert_eq!(
        change(&mut applier, AdminCommand::Import(wrong)),
        Err(AuthError::RoleNotFound)
    );
    assert_eq!(*applier.store.auth(), before);
}

#[test]
fn each_limit_is_named() {
    let mut applier = enabled();
    let roles = |count: usize, permissions: &[Permission]| {
        let mut import = AuthImport::default();
        import.roles = (0..count)
            .map(|number| Role::new(format!("r{number}"), permissions.to_vec()))
            .collect();
        import
    };
    let many: Vec<_> = (0..1001).map(|number| prefix(&number.to_string())).collect();
    let mut granted = roles(101, &[]);
    granted.users = granted.roles.iter().map(|role| user("bob", &role.name)).collect();
    let password = Password::Hash(PasswordHash(format!("$2a$31${}", "a".repeat(53))));
    for (command, limit) in [
        (AdminCommand::AddRole("r".repeat(256)), "255 bytes"),
        (AdminCommand::Import(roles(1, &many)), "1000 permissions"),
        (AdminCommand::Import(granted), "100 roles"),
        (
            AdminCommand::Import(roles(525, &[prefix(&"k".repeat(4000))])),
            "4194304 bytes",
        ),
        (
            AdminCommand::AddUser {
                name: "bob".to_owned(),
                password,
            },
            "cost of 4 to 16",
        ),
    ] {
        let error = change(&mut applier, command).unwrap_err().to_string();
        assert!(error.contains(limit), "{error}");
    }
    assert_eq!(
        change(&mut applier, AdminCommand::Import(roles(1, &many[1..]))),
        Ok(3)
    );
}

#[test]
fn a_write_that_was_admitted_before_a_revocation_is_refused_after_it() {
    let (name, role) = ("alice".to_owned(), "app".to_owned());
    let (Permission { key, end, .. }, password) = (prefix("a/"), Password::Unset);
    let grant = |permission| AdminCommand::GrantPermission {
        role: role.clone(),
        permission,
    };
    let read_only = Permission {
        kind: PermissionKind::Read,
        ..prefix("a/")
    };
    for (command, ends) in [
        (grant(prefix("b/")), false),
        (AdminCommand::RevokeToken("two".to_owned()), false),
        (AdminCommand::AddRole("other".to_owned()), false),
        (grant(read_only), true),
        (AdminCommand::RevokeToken("one".to_owned()), true),
        (
            AdminCommand::RevokePermission {
                role: role.clone(),
                key,
                end,
            },
            true,
        ),
        (
            AdminCommand::RevokeRole {
                user: name.clone(),
                role: role.clone(),
            },
            true,
        ),
        (AdminCommand::DeleteRole(role.clone()), true),
        (
            AdminCommand::SetPassword {
                name: name.clone(),
                password,
            },
            true,
        ),
        (AdminCommand::DeleteUser(name.clone()), true),
    ] {
        let mut applier = enabled();
        let guard = applier.store.auth().guard(Some(&name), Some(&[1; 32]));
        change(&mut applier, command.clone()).unwrap();
        let refused = refusal(
            &mut applier,
            &put(b"a/k", b"v", Condition::Always, None),
            Some(&guard),
        );
        assert_eq!(refused, ends.then_some(ErrorCode::NotServing), "{command:?}");
        assert_eq!(applier.get(b"a/k").is_none(), ends);
    }
}

#[test]
fn a_write_that_was_admitted_without_users_is_refused_while_they_are_enabled() {
    let mut applier = enabled();
    let write = put(b"k", b"v", Condition::Always, None);
    assert_eq!(refusal(&mut applier, &write, None), Some(ErrorCode::NotServing));
    assert_eq!(applier.execute(0, &Command::Tick), None);
    change(&mut applier, AdminCommand::Disable).unwrap();
    assert_eq!(refusal(&mut applier, &write, None), None);
}

#[test]
fn a_lease_needs_the_right_to_write_all_its_keys() {
    let id = LeaseId(5);
    let attach = |key| {
        let (lifetime, previous) = (Lifetime::Lease(id), Previous::Unwanted);
        let then = vec![Op::Put {
            key,
            value: b"",
            lifetime,
            previous,
        }];
        Command::Txn(Txn {
            then,
            ..Txn::default()
        })
    };
    for by_file in [false, true] {
        for (key, refused) in [(&b"c/2"[..], false), (b"a", true), (b"b", true), (b"c0", true)] {
            let mut applier = enabled();
            let mut guard = applier.store.auth().guard(Some("alice"), None);
            if by_file {
                change(&mut applier, AdminCommand::Disable).unwrap();
                let writes = [prefix("a/").span(), prefix("c/").span()].into();
                guard = Guard::File {
                    name: "alice".into(),
                    writes,
                };
            }
            let grant = Command::GrantLease {
                id: Some(id),
                ttl_ms: 1000,
            };
            for command in [grant, attach(b"a/1"), attach(b"c/1"), attach(key)] {
                assert_eq!(refusal(&mut applier, &command, Some(&Guard::Node)), None);
            }
            for command in [
                attach(b"a/2"),
                Command::RenewLeases { ids: vec![id] },
                Command::RevokeLease { id },
            ] {
                let expected = refused.then_some(ErrorCode::PermissionDenied);
                assert_eq!(
                    refusal(&mut applier, &command, Some(&guard)),
                    expected,
                    "{command:?}"
                );
            }
        }
    }
}

/// Issues 150 tokens that end at the seconds 1000 to 1149, and then one more. Returns the numbers of those that are gone.
fn tokens_deleted_at(version: ClusterVersion, leader_s: u64, issuer_s: u64) -> Vec<u8> {
    let (mut applier, mut model) = (Applier::new(), Model::new(cluster_version_in));
    applier.raise_to(version);
    model.apply(applier.last_entry(), Moment::default());
    let mut apply = |command: CheckedCommand| {
        let entry = applier.entry(EntryKind::Command, 0, command.encoded().clone());
        model.apply(&entry, Moment::default());
        applier.apply_first(&[entry]);
    };
    let issue = |number: u8, created, expires| {
        CheckedCommand::auth(AdminCommand::AddToken(StoredToken {
            created,
            expires,
            ..token(&number.to_string(), number)
        }))
    };
    let (name, password) = ("alice".to_owned(), Password::Unset);
    apply(CheckedCommand::auth(AdminCommand::AddUser { name, password }));
    apply(issue(200, 1, None));
    (0..150).for_each(|number| apply(issue(number, 1, Some(1000 + u64::from(number)))));
    apply(CheckedCommand::wall_time(leader_s * 1_000_000));
    apply(issue(201, issuer_s, Some(u64::MAX)));

    let stored = applier.store.auth();
    let last = applier.store.applied().expect("entries").get();
    let names = Vec::from_iter(stored.tokens().map(|token| token.name.clone()));
    assert_eq!(names, Vec::from_iter(model.users_at(last).tokens.into_keys()));
    let issued = (0..150).chain([200, 201]);
    Vec::from_iter(issued.filter(|number| stored.token(&[*number; 32]).is_none()))
}

#[test]
fn a_new_token_deletes_the_expired_ones_except_the_last_hundred() {
    let (v6, v7) = (ClusterVersion::V6, ClusterVersion::V7);
    assert_eq!(tokens_deleted_at(v7, 5000, 5000), Vec::from_iter(0..50));
    assert_eq!(tokens_deleted_at(v7, 1102, 1102), [0, 1, 2]);
    assert!(
        tokens_deleted_at(v7, 5000, 1).is_empty(),
        "the leader's clock is ahead"
    );
    assert!(
        tokens_deleted_at(v7, 1, 5000).is_empty(),
        "the issuer's clock is ahead"
    );
    assert!(tokens_deleted_at(v6, 5000, 5000).is_empty());
}
