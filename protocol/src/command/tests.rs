use super::*;

const LIMITS: Limits = Limits {
    key_bytes: 4,
    value_bytes: 8,
    request_bytes: 64,
};

fn put<'a>(key: &'a [u8], value: &'a [u8], ttl_ms: Option<u64>) -> Command<'a> {
    Command::Put {
        key,
        value,
        condition: Condition::Always,
        ttl_ms,
    }
}

/// The failure that both ways of checking a command must return.
fn refusal(command: &Command<'_>) -> (ErrorCode, String) {
    let new = CheckedCommand::new(command, &LIMITS).expect_err("refused when made");
    let received = CheckedCommand::from_client(encode(command), &LIMITS).expect_err("refused when received");
    assert_eq!(new, received);
    (new.code, new.message)
}

#[test]
fn commands_at_the_limits_are_taken() {
    for command in [
        put(b"k", b"", None),
        put(b"kkkk", b"vvvvvvvv", Some(1)),
        put(b"k", b"v", Some(MAX_TTL_MS)),
    ] {
        let checked = CheckedCommand::new(&command, &LIMITS).unwrap();
        assert_eq!(decode_command(checked.encoded()).unwrap(), command);
    }
}

#[test]
fn what_a_client_sent_is_kept_and_not_copied() {
    let sent = encode(&put(b"k", b"v", None));
    let checked = CheckedCommand::from_client(sent.clone(), &LIMITS).unwrap();
    assert_eq!(checked.encoded().as_ptr_range(), sent.as_ptr_range());
}

#[test]
fn an_empty_key_is_a_bad_request() {
    for command in [
        put(b"", b"v", None),
        Command::Delete {
            key: b"",
            condition: Condition::Always,
        },
    ] {
        assert_eq!(refusal(&command).0, ErrorCode::BadRequest);
    }
}

#[test]
fn an_over_long_key_or_value_is_too_large_and_the_sentence_has_the_numbers() {
    let (code, message) = refusal(&put(b"kkkkk", b"v", None));
    assert_eq!(
        (code, message.as_str()),
        (ErrorCode::TooLarge, "the key has 5 bytes, the limit is 4 bytes")
    );
    let (code, message) = refusal(&put(b"k", b"vvvvvvvvv", None));
    assert_eq!(
        (code, message.as_str()),
        (ErrorCode::TooLarge, "the value has 9 bytes, the limit is 8 bytes")
    );
}

#[test]
fn a_request_over_its_limit_is_too_large_though_key_and_value_are_not() {
    let limits = Limits {
        request_bytes: 5,
        ..LIMITS
    };
    let command = put(b"k", b"vvvv", None);
    let new = CheckedCommand::new(&command, &limits).unwrap_err();
    let received = CheckedCommand::from_client(encode(&command), &limits).unwrap_err();
    assert_eq!(
        (new.code, received.code),
        (ErrorCode::TooLarge, ErrorCode::TooLarge)
    );
}

#[test]
fn a_time_to_live_of_nothing_or_of_more_than_a_hundred_years_is_a_bad_request() {
    for ttl_ms in [0, MAX_TTL_MS + 1] {
        assert_eq!(refusal(&put(b"k", b"v", Some(ttl_ms))).0, ErrorCode::BadRequest);
    }
}

#[test]
fn a_trim_of_history_is_accepted_only_outside_sessions() {
    let command = Command::KeepHistoryFrom { oldest: Revision(7) };
    assert_eq!(refusal(&command).0, ErrorCode::BadRequest);
    let checked = CheckedCommand::keep_history_from(Revision(7));
    let received = CheckedCommand::outside_session(encode(&command), &LIMITS);
    assert_eq!(received.as_ref(), Ok(&checked));
    assert_eq!(decode_command(checked.encoded()), Ok(command));
}

#[test]
fn an_import_leaves_room_for_later_revisions() {
    let import = |floor| Command::Import {
        floor: Revision(floor),
        txn: Txn::default(),
    };
    assert!(CheckedCommand::new(&import(1 << 52), &LIMITS).is_ok());
    assert_eq!(refusal(&import((1 << 52) + 1)).0, ErrorCode::BadRequest);
}

#[test]
fn scrubs_are_the_leaders_alone() {
    let command = Command::Scrub {
        from: b"k",
        max_keys: 7,
        max_bytes: 9,
    };
    assert_eq!(refusal(&command).0, ErrorCode::BadRequest);
    let checked = CheckedCommand::scrub(b"k", 7, 9);
    assert_eq!(decode_command(checked.encoded()), Ok(command));
}

#[test]
fn a_command_under_an_idempotency_key_is_checked_as_the_command_itself() {
    let under = |idempotency_key: &[u8], command: &Command<'_>| {
        let command = encode(command);
        refusal(&Command::Once {
            idempotency_key,
            command: &command,
        })
    };
    assert_eq!(under(b"", &put(b"k", b"v", None)).0, ErrorCode::BadRequest);
    assert_eq!(under(b"i", &put(b"", b"v", None)).0, ErrorCode::BadRequest);
    assert_eq!(under(b"i", &put(b"kkkkk", b"v", None)).0, ErrorCode::TooLarge);
    assert_eq!(under(b"i", &Command::Tick).0, ErrorCode::BadRequest);
    let inner = encode(&put(b"k", b"v", None));
    let once = Command::Once {
        idempotency_key: b"i",
        command: &inner,
    };
    assert!(CheckedCommand::new(&once, &LIMITS).is_ok());
    assert_eq!(under(b"j", &once).0, ErrorCode::BadRequest);
}

#[test]
fn clients_choose_any_lease_id_but_0_and_high_ones_need_version_2() {
    let grant = |id| Command::GrantLease {
        id: Some(LeaseId(id)),
        ttl_ms: 1,
    };
    assert_eq!(refusal(&grant(0)).0, ErrorCode::BadRequest);
    let version = |id| {
        CheckedCommand::new(&grant(id), &LIMITS)
            .unwrap()
            .cluster_version()
            .0
    };
    assert_eq!([1, (1 << 62) - 1, 1 << 62, u64::MAX].map(version), [1, 1, 2, 2]);
    for command in [
        Command::GrantLease { id: None, ttl_ms: 0 },
        Command::OpenSession { ttl_ms: 0 },
    ] {
        assert_eq!(refusal(&command).0, ErrorCode::BadRequest);
    }
}

#[test]
fn one_request_renews_so_many_leases_and_no_more() {
    let limits = Limits::default();
    let renew = |count| Command::RenewLeases {
        ids: vec![LeaseId(1); count],
    };
    assert!(CheckedCommand::new(&renew(MAX_TXN_KEYS), &limits).is_ok());
    let refused = CheckedCommand::new(&renew(MAX_TXN_KEYS + 1), &limits).unwrap_err();
    assert_eq!(refused.code, ErrorCode::TooLarge);
}

#[test]
fn a_tick_is_the_leaders_alone() {
    assert_eq!(refusal(&Command::Tick).0, ErrorCode::BadRequest);
    assert_eq!(
        decode_command(CheckedCommand::tick().encoded()),
        Ok(Command::Tick)
    );
}

#[test]
fn bytes_that_are_not_exactly_one_command_are_a_bad_request() {
    let whole = encode(&put(b"k", b"v", None));
    let mut longer = whole.to_vec();
    longer.push(0);
    assert_eq!(
        decode_command(&longer),
        Err(CommandError::TrailingBytes { count: 1 })
    );
    for bytes in [
        longer,
        whole[..whole.len() - 1].to_vec(),
        Vec::new(),
        vec![0xff; 9],
    ] {
        let failure = CheckedCommand::from_client(bytes.into(), &LIMITS).unwrap_err();
        assert_eq!(failure.code, ErrorCode::BadRequest);
    }
}
