//! Leases and sessions are charged to their clients.

use raftkv_protocol::{
    AdminCommand, CheckedCommand, ClusterVersion, Command, ErrorCode, Guard, Holdings, HoldingsQuestion,
    LeaseId, Lifetime, Limits, Op, Owner, Password, Permission, PermissionKind, Previous, ROOT, SessionId,
    SigningKey, Txn,
};

use super::rig::Applier;
use crate::rules::Rules;

/// Each client can have two leases and two sessions.
const fn small(rules: &Rules) -> Rules {
    Rules {
        max_leases: 16,
        max_sessions: 16,
        max_attached_bytes: if rules.max_attached_bytes < usize::MAX {
            800
        } else {
            usize::MAX
        },
        ..*rules
    }
}

static V3: Rules = small(&Rules::V3);
static V4: Rules = small(&Rules::V4);
static V5: Rules = small(&Rules::V5);

fn with_users(rules: &'static Rules) -> Applier {
    let mut a = Applier::new();
    a.raise_to(rules.version);
    a.store.rules = rules;
    let add = |name: &str| AdminCommand::AddUser {
        name: name.to_owned(),
        password: Password::Never,
    };
    let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
    for change in [
        add("guest"),
        add("billing"),
        add(ROOT),
        AdminCommand::GrantRole { user, role },
    ] {
        a.apply_checked(0, &CheckedCommand::auth(change));
    }
    a
}

/// Returns the code of the refusal, if there is one.
fn send(a: &mut Applier, guard: &Guard, command: &Command<'_>) -> Option<ErrorCode> {
    let mut command = CheckedCommand::new(command, &Limits::default()).unwrap();
    command.set_guard(guard);
    a.apply_checked(0, &command)
        .unwrap()
        .err()
        .map(|failure| failure.code)
}

fn as_user(a: &mut Applier, user: &str, command: &Command<'_>) -> Option<ErrorCode> {
    let guard = a.store.auth().guard(Some(user), None);
    send(a, &guard, command)
}

fn grant(id: u64) -> Command<'static> {
    let (id, ttl_ms) = (Some(LeaseId(id)), 1000);
    Command::GrantLease { id, ttl_ms }
}

/// Names with their numbers of leases and sessions.
fn totals(a: &Applier) -> Vec<String> {
    let Holdings::Totals(rows) = a.store.holdings(&HoldingsQuestion::Totals) else {
        panic!("no totals");
    };
    let rows = rows.into_iter();
    rows.map(|row| {
        format!(
            "{} {} {}",
            row.name.as_deref().unwrap_or("-"),
            row.leases,
            row.sessions
        )
    })
    .collect()
}

const FULL: Option<ErrorCode> = Some(ErrorCode::Overloaded);

#[test]
fn from_version_4_on_a_lease_with_a_chosen_id_is_charged_to_its_caller() {
    let billing = Owner::of("billing");
    for rules in [&V3, &V4] {
        let (mut a, is_fair) = (with_users(rules), rules.version == ClusterVersion::V4);
        let refusals = [billing.id(1), billing.id(2), 3].map(|id| as_user(&mut a, "guest", &grant(id)));
        assert_eq!(refusals, [None, None, FULL.filter(|_| is_fair)]);
        let own = as_user(&mut a, "billing", &grant(billing.id(4)));
        assert_eq!(own, FULL.filter(|_| !is_fair));
    }
}

#[test]
fn a_lease_keeps_its_caller_through_renewals_and_restarts_until_it_ends() {
    let mut a = with_users(&V4);
    let keyed = CheckedCommand::new(&grant(2), &Limits::default()).unwrap();
    let keyed = Command::Once {
        idempotency_key: b"k",
        command: keyed.encoded(),
    };
    assert_eq!(
        [grant(1), keyed].map(|command| as_user(&mut a, "guest", &command)),
        [None; 2]
    );
    let ids = vec![LeaseId(1), LeaseId(2)];
    assert_eq!(as_user(&mut a, "billing", &Command::RenewLeases { ids }), None);
    a.freeze();
    a.flush_memtable();
    a.restart();
    a.store.rules = &V4;
    // The last row has the idempotency key.
    assert_eq!(totals(&a), ["guest 2 0", "- 0 0"]);
    assert_eq!(as_user(&mut a, "guest", &grant(3)), FULL);
    assert_eq!(
        as_user(&mut a, ROOT, &Command::RevokeLease { id: LeaseId(1) }),
        None
    );
    assert_eq!(as_user(&mut a, "guest", &grant(3)), None);
}

#[test]
fn an_administrator_has_no_quota_and_a_client_of_the_access_file_has_one() {
    let mut a = with_users(&V4);
    assert_eq!([1, 2, 3].map(|id| as_user(&mut a, ROOT, &grant(id))), [None; 3]);
    let (name, writes) = ("alice".into(), [].into());
    let alice = Guard::File { name, writes };
    assert_eq!(
        [4, 5, 6].map(|id| send(&mut a, &alice, &grant(id))),
        [None, None, FULL]
    );
    let holders = a
        .store
        .holdings(&HoldingsQuestion::HoldersOf([1, 4, 6].map(LeaseId).into()));
    assert_eq!(
        holders,
        Holdings::Holders(vec![Some(Owner::of(ROOT)), Some(Owner::of("alice")), None])
    );
}

#[test]
fn a_user_with_all_its_sessions_takes_none_of_another() {
    let mut a = with_users(&V4);
    let mut open = |user: &str, number| {
        let session = SessionId(Owner::of(user).id(number));
        as_user(
            &mut a,
            user,
            &Command::OpenSessionAs {
                session,
                ttl_ms: 1000,
            },
        )
    };
    assert_eq!([1, 2, 3].map(|number| open("guest", number)), [None, None, FULL]);
    assert_eq!(open("billing", 1), None);
    assert_eq!(totals(&a), ["guest 0 2", "billing 0 1"]);
}

#[test]
fn from_version_5_on_a_client_that_may_do_everything_has_no_quota_for_chosen_ids() {
    for (rules, third) in [(&V4, FULL), (&V5, None)] {
        let mut a = with_users(rules);
        let refusals =
            [0, 1, 2].map(|number| send(&mut a, &Guard::Local, &grant(0x3000_0000_0000_0000 + number)));
        assert_eq!(refusals, [None, None, third]);
    }
}

fn attach(a: &mut Applier, key: &str) -> Option<ErrorCode> {
    let put = Op::Put {
        key: key.as_bytes(),
        value: b"",
        lifetime: Lifetime::Lease(LeaseId(1)),
        previous: Previous::Unwanted,
    };
    let txn = Txn {
        then: vec![put],
        ..Txn::default()
    };
    as_user(a, ROOT, &Command::Txn(txn))
}

#[test]
fn the_memory_of_leased_keys_is_charged_to_the_holder_of_their_lease() {
    let mut a = with_users(&V5);
    let charged = |a: &Applier| match a.store.holdings(&HoldingsQuestion::Occupied) {
        Holdings::Occupied(rows) => Vec::from_iter(
            rows.into_iter()
                .map(|(row, space)| (row.name, space.leased_bytes)),
        ),
        other => panic!("{other:?}"),
    };
    as_user(&mut a, "guest", &grant(1));
    for key in ["0123456789", "gone", "0123456789"] {
        attach(&mut a, key);
    }
    a.put(0, "gone", None);
    a.freeze();
    a.flush_memtable();
    for _ in 0..2 {
        assert_eq!(charged(&a), [(Some("guest".to_owned()), 36)]);
        a.restart();
    }
    a.apply(0, &Command::RevokeLease { id: LeaseId(1) });
    assert_eq!(charged(&a), []);
}

#[test]
fn the_memory_of_leased_keys_has_a_quota_and_a_limit() {
    // A key takes 20 bytes.
    for (rules, holder, fitting) in [(&V5, "guest", 5), (&V5, ROOT, 40), (&V4, "guest", 50)] {
        let mut a = with_users(rules);
        as_user(&mut a, holder, &grant(1));
        let key = |number: u8| format!("{}k", char::from(b'0' + number));
        let refusals = Vec::from_iter((0..50).filter_map(|number| attach(&mut a, &key(number))));
        assert_eq!(refusals, vec![ErrorCode::Overloaded; 50 - fitting]);
        assert_eq!(attach(&mut a, &key(0)), None, "it takes no more");
        a.put(0, &key(0), Some(1000));
        assert_eq!(attach(&mut a, &key(49)), None);
    }
}

#[test]
fn a_user_may_use_a_lease_if_its_roles_together_cover_all_keys() {
    let mut verdicts = [0; 2];
    for seed in 0..200 {
        let (mut a, mut rng) = (with_users(&V5), fastrand::Rng::with_seed(seed));
        as_user(&mut a, ROOT, &grant(1));
        let keys = [(); 3].map(|()| rng.char('a'..='l').to_string());
        keys.iter().for_each(|key| assert_eq!(attach(&mut a, key), None));
        let (mut changes, mut granted) = (Vec::new(), Vec::new());
        for role in ["one", "two", "three"].map(str::to_owned) {
            changes.push(AdminCommand::AddRole(role.clone()));
            for from in [(); 3].map(|()| rng.u8(b'a'..=b'l')) {
                let permission = Permission {
                    kind: PermissionKind::ReadWrite,
                    key: vec![from].into(),
                    end: vec![from + rng.u8(1..4)].into(),
                };
                granted.push(permission.span());
                changes.push(AdminCommand::GrantPermission {
                    role: role.clone(),
                    permission,
                });
            }
            changes.push(AdminCommand::GrantRole {
                user: "guest".to_owned(),
                role,
            });
        }
        for change in changes
            .into_iter()
            .chain([AdminCommand::Enable(SigningKey([1; 32]))])
        {
            a.apply_checked(0, &CheckedCommand::auth(change));
        }
        let is_covered = keys
            .iter()
            .all(|key| granted.iter().any(|span| span.contains(key.as_bytes())));
        let refusal = as_user(
            &mut a,
            "guest",
            &Command::RenewLeases {
                ids: vec![LeaseId(1)],
            },
        );
        assert_eq!(
            refusal,
            (!is_covered).then_some(ErrorCode::PermissionDenied),
            "seed {seed}"
        );
        verdicts[usize::from(is_covered)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 30), "{verdicts:?}");
}
