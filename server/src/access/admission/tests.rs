use bytes::Bytes;
use raftkv_node::rights::Rights;
use raftkv_protocol::{
    Answer, BackupRequest, Compare, Condition, Consistency, Header, HistoryEpoch, LeaseState,
    MAX_IDEMPOTENCY_KEY_BYTES, MemberCommand, NodeId, NodeName, Once, Owner, Relation, Response, Revision,
    ScrubCommand, Txn,
};

use super::*;

fn span(prefix: &str) -> KeySpan {
    KeySpan::prefix(prefix.as_bytes())
}

/// Reads and writes below `app/`, reads below `public/`, and writes below `drop/`.
fn alice() -> Grants {
    Grants {
        name: "alice".to_owned(),
        rights: Rights::listed(
            false,
            vec![span("app/"), span("public/")],
            vec![span("app/"), span("drop/")],
        ),
        owner: Some(Owner::of("alice")),
        ..Grants::nothing()
    }
}

fn write(command: &Command<'_>) -> Request {
    Request::Write(CheckedCommand::new(command, &Limits::default()).expect("a good command"))
}

fn put(key: &str) -> Command<'_> {
    Command::Put {
        key: key.as_bytes(),
        value: b"v",
        condition: Condition::Always,
        ttl_ms: None,
    }
}

fn txn(op: Op<'_>) -> Command<'_> {
    Command::Txn(Txn {
        then: vec![op],
        ..Txn::default()
    })
}

#[track_caller]
fn assert_admitted(request: &Request) {
    let mut expected = request.clone();
    if let Request::Write(command) = &mut expected {
        command.set_author(Author::new("alice"));
    }
    assert_eq!(alice().admit(request.clone(), &Limits::default()), Ok(expected));
}

#[track_caller]
fn assert_denied(request: Request) {
    assert_refused(request, ErrorCode::PermissionDenied);
}

#[track_caller]
fn assert_refused(request: Request, code: ErrorCode) {
    let refused = alice().admit(request.clone(), &Limits::default());
    let failure = refused.expect_err("it is not granted");
    assert_eq!(failure.code, code, "{request:?}");
    // A client with all permissions may do this, too.
    assert_eq!(
        Grants::of_a_node().admit(request.clone(), &Limits::default()),
        Ok(request)
    );
}

#[test]
fn keys_are_read_and_written_where_that_is_granted_and_nowhere_else() {
    let get = |key: &'static str| Request::Get {
        key: Bytes::from_static(key.as_bytes()),
        consistency: Consistency::Stale,
    };
    for key in ["app/a", "app/", "public/x"] {
        assert_admitted(&get(key));
    }
    for key in ["app", "apq", "drop/x", "a", "z"] {
        assert_denied(get(key));
    }
    for key in ["app/a", "drop/x"] {
        assert_admitted(&write(&put(key)));
    }
    for key in ["public/x", "ap"] {
        assert_denied(write(&put(key)));
        assert_denied(write(&Command::Delete {
            key: key.as_bytes(),
            condition: Condition::Always,
        }));
    }
}

#[test]
fn a_range_lies_within_one_grant_as_a_whole() {
    let range = |span| Request::Range(raftkv_protocol::RangeRequest::new(span));
    let watch = |span| Request::Watch(raftkv_protocol::WatchRequest::new(span));
    for inner in [span("app/"), span("app/b/"), KeySpan::one(b"public/x")] {
        assert_admitted(&range(inner.clone()));
        assert_admitted(&watch(inner));
    }
    let to = |from: &'static [u8], to: Option<&'static [u8]>| KeySpan {
        from: Bytes::from_static(from),
        to: to.map(Bytes::from_static),
    };
    for wider in [
        KeySpan::all(),
        span("ap"),
        span("drop/"),
        to(b"app/", None),
        to(b"app/a", Some(b"public/")),
    ] {
        assert_denied(range(wider.clone()));
        assert_denied(watch(wider));
    }
}

#[test]
fn a_transaction_is_judged_by_all_that_it_may_do() {
    let key = |key: &'static str| Keys::One(key.as_bytes());
    let op_put = |key: &'static str, previous| Op::Put {
        key: key.as_bytes(),
        value: b"v",
        lifetime: Lifetime::Unlimited,
        previous,
    };
    let get = |keys| Op::Get {
        keys,
        shape: Shape::CountOnly,
        limit: None,
    };
    assert_admitted(&write(&txn(op_put("drop/x", Previous::Unwanted))));
    assert_admitted(&write(&txn(get(key("public/x")))));
    // A failed condition reveals as much about a key.
    assert_admitted(&write(&txn(get(key("drop/x")))));
    for op in [
        // Returning the previous value is a read; so is returning a sum.
        op_put("drop/x", Previous::Wanted),
        Op::Increment {
            key: b"drop/x",
            by: 1,
        },
        op_put("public/x", Previous::Unwanted),
        Op::Get {
            keys: key("drop/x"),
            shape: Shape::Records,
            limit: None,
        },
        get(Keys::Range {
            from: b"drop/",
            to: Some(b"drop0"),
        }),
        get(Keys::Range { from: b"", to: None }),
        Op::Delete {
            keys: Keys::Range {
                from: b"app/",
                to: None,
            },
            previous: Previous::Unwanted,
        },
    ] {
        let inner = Txn {
            otherwise: vec![op.clone()],
            ..Txn::default()
        };
        assert_denied(write(&txn(op)));
        assert_denied(write(&txn(Op::Txn(&inner.encode()))));
    }
    let compares = |keys, test| {
        write(&Command::Txn(Txn {
            compare: vec![Compare { keys, test }],
            ..Txn::default()
        }))
    };
    let (version, value) = (
        Test::Version(Relation::Equal, 1),
        Test::Value(Relation::Less, b"m"),
    );
    assert_admitted(&compares(key("app/x"), value));
    assert_admitted(&compares(key("drop/x"), version));
    assert_denied(compares(key("drop/x"), value));
    assert_denied(compares(key("other"), version));
}

#[test]
fn leases_and_sessions_are_their_owners() {
    let limits = Limits::default();
    let (alice, bob) = (alice(), Owner::of("bob"));
    let own = |command: &Command<'_>| match alice.admit(write(command), &limits) {
        Ok(Request::Write(command)) => command,
        other => panic!("expected a write: {other:?}"),
    };
    let granted = own(&Command::GrantLease { id: None, ttl_ms: 9 });
    let Ok(Command::GrantLease {
        id: Some(id),
        ttl_ms: 9,
    }) = decode_command(granted.encoded())
    else {
        panic!("{granted:?}");
    };
    let opened = own(&Command::OpenSession { ttl_ms: 9 });
    let Ok(Command::OpenSessionAs { session, ttl_ms: 9 }) = decode_command(opened.encoded()) else {
        panic!("{opened:?}");
    };
    let on = |id| {
        txn(Op::Put {
            key: b"app/x",
            value: b"v",
            lifetime: Lifetime::Lease(id),
            previous: Previous::Unwanted,
        })
    };
    let within = |session| match write(&put("app/x")) {
        Request::Write(command) => Request::Write(command.within(Once {
            session,
            sequence: 1,
            first_unacknowledged: 1,
        })),
        other => other,
    };
    let of_lease = |lease| {
        [
            write(&on(lease)),
            write(&Command::RevokeLease { id: lease }),
            write(&Command::RenewLeases { ids: vec![id, lease] }),
            Request::Lease(LeaseQuery::One(lease)),
        ]
    };
    let of_session = |session| {
        [
            write(&Command::CloseSession { session }),
            write(&Command::RenewSession { session }),
            within(session),
        ]
    };
    of_lease(id).iter().for_each(assert_admitted);
    of_session(session).iter().for_each(assert_admitted);
    // Leases of another client, and of clients with all permissions.
    for other in [bob.id(1), 7] {
        of_lease(LeaseId(other)).into_iter().for_each(assert_denied);
        for request in of_session(SessionId(other)) {
            assert_refused(request, ErrorCode::SessionExpired);
        }
    }
    assert_denied(Request::Lease(LeaseQuery::After(LeaseId(0))));
}

#[test]
fn what_is_sent_again_under_its_key_is_the_same() {
    let limits = Limits::default();
    let grant = CheckedCommand::new(&Command::GrantLease { id: None, ttl_ms: 9 }, &limits).expect("good");
    let once = |idempotency_key| {
        let command = write(&Command::Once {
            idempotency_key,
            command: grant.encoded(),
        });
        let Ok(Request::Write(command)) = alice().admit(command, &limits) else {
            panic!("it was a write");
        };
        // No client can send the drawn id itself.
        for grants in [Some(alice().into()), None] {
            let refused = Admitted::new(grants.as_ref(), Request::Write(command.clone()), &limits);
            assert_eq!(refused.unwrap_err().code, ErrorCode::BadRequest);
        }
        let Ok(Command::Once {
            idempotency_key,
            command,
        }) = decode_command(command.encoded())
        else {
            panic!("{command:?}");
        };
        (
            idempotency_key.to_vec(),
            Command::without_drawn_id(command).to_vec(),
        )
    };
    assert_eq!(once(b"a"), once(b"a"));
    assert_ne!(once(b"a"), once(b"b"));
    // An id under another client's key can not collide.
    let (idempotency_key, _) = once(&[b'a'; MAX_IDEMPOTENCY_KEY_BYTES]);
    assert_eq!(
        Owner::of_idempotency_key(&idempotency_key),
        Some(Owner::of("alice"))
    );
    let denied = CheckedCommand::new(&put("public/x"), &limits).expect("good");
    assert_denied(write(&Command::Once {
        idempotency_key: b"a",
        command: denied.encoded(),
    }));
}

#[test]
fn administrators_alone_change_members_and_take_backups() {
    let remove = MemberCommand::TransferLeader {
        to: Some(NodeName::from("n2")),
    };
    assert_denied(Request::Member(remove));
    assert_denied(Request::Backup(BackupRequest::Begin));
    assert_denied(Request::RaiseClusterVersion);
    assert_denied(Request::Scrub(ScrubCommand::Start));
    assert_denied(Request::Scrub(ScrubCommand::Status));
    assert_admitted(&Request::Status);
    // A client that writes nothing needs no lease, and leases take memory.
    let reader = Grants {
        rights: Rights::listed(false, alice().rights.reads, Vec::new()),
        ..alice()
    };
    let grant = write(&Command::GrantLease { id: None, ttl_ms: 9 });
    assert!(reader.admit(grant, &Limits::default()).is_err());
}

#[test]
fn history_needs_the_permission_to_read() {
    let request = |subject| Request::History(Box::new(raftkv_protocol::HistoryRequest::new(subject)));
    let diff = |span| {
        request(HistorySubject::Diff {
            span,
            from: raftkv_protocol::At::Latest,
        })
    };
    assert_admitted(&request(HistorySubject::Key("public/k".into())));
    assert_admitted(&diff(span("public/")));
    assert_denied(request(HistorySubject::Key("drop/k".into())));
    assert_denied(diff(span("app")));
}

#[test]
fn a_new_lease_gets_another_id_if_the_first_one_is_taken() {
    let answer = |admitted: Admitted, is_taken: bool| {
        let Request::Lease(LeaseQuery::One(id)) = admitted.request else {
            panic!("{admitted:?}");
        };
        let state = LeaseState {
            id,
            ttl_ms: 9,
            remaining_ms: 9,
            key_count: 0,
            keys: Vec::new(),
        };
        let header = Header {
            cluster: None,
            node: NodeId(1),
            term: 1,
            revision: Revision(1),
            epoch: HistoryEpoch(0),
        };
        let outcome = Ok(Answer::Lease(is_taken.then_some(state)));
        let next = admitted.check.unwrap().next(Response { header, outcome });
        (id, next.continue_value().unwrap())
    };
    let admit = |id| {
        let grant = write(&Command::GrantLease { id, ttl_ms: 9 });
        Admitted::new(Some(&alice().into()), grant, &Limits::default()).unwrap()
    };
    let (taken, second) = answer(admit(None), true);
    let (free, grant) = answer(second, false);
    assert_ne!(taken, free);
    assert_eq!(grant.request, admit(Some(free)).request);
    assert!(grant.check.is_none());
}

#[test]
fn a_refusal_escapes_the_name_and_lists_the_granted_prefixes() {
    let name = "eve\x1b[2J\u{202e}".to_owned();
    let refused = Grants { name, ..alice() }.admit(write(&put("x")), &Limits::default());
    let expected =
        r#"eve\u{1b}[2J\u{202e} may not write the key "x", only keys that begin with "app/", "drop/""#;
    assert_eq!(refused.unwrap_err().message.split(';').next(), Some(expected));
}
