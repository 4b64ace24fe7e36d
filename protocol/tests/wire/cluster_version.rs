//! Golden bytes of the messages about the cluster version, and of the commands of version 2.

use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, CheckedCommand, ClusterVersion, Command, ErrorCode, Guard, Hold, Introduction,
    Keys, LeaseId, Lifetime, Limits, MembershipMessage, NodeId, NodeInfo, Op, PeerMessage, Previous, Query,
    RejoinMessage, RejoinVerdict, Replay, ReplayedChange, ReplayedRecord, Request, Revision, Shape, SortBy,
    Txn, VersionMessage, decode_peer, decode_response, encode_peer,
};

use crate::body;
use crate::history::{assert_answer, assert_request};
use crate::messages::CONTEXT;

#[test]
fn requests_and_answers_keep_their_bytes_and_later_fields_are_ignored() {
    assert_request(Request::NodeInfo, &[14]);
    assert_request(Request::RaiseClusterVersion, &[15]);
    let info = Answer::NodeInfo(NodeInfo::new(Some(ClusterVersion::V1), ClusterVersion::V2));
    assert_answer(info.clone(), &[23, 1, 1, 2, 0, 0]);
    let longer = Bytes::from_static(&[0, 1, 2, 3, 23, 1, 1, 2, 0, 0, 99]);
    assert_eq!(decode_response(longer, &CONTEXT).unwrap().1.outcome, Ok(info));
}

#[test]
fn repairs_follow_the_fields_that_older_clients_read() {
    use raftkv_protocol::{Repair, RepairKind, RepairStep};
    let mut repair = Repair::new(RepairKind::State, "x", RepairStep::CatchingUp);
    (repair.copied_bytes, repair.obstacle) = (3 << 19, Some("y".to_owned()));
    assert_eq!(repair.to_string(), "state, catching up, 1.5 MiB copied: x; y");
    let mut info = NodeInfo::new(Some(ClusterVersion::V1), ClusterVersion::V2);
    info.repairs.push(repair);
    let repairs = [1, 1, 1, b'x', 2, 128, 128, 96, 1, 1, b'y'];
    assert_answer(
        Answer::NodeInfo(info),
        &[&[23, 1, 1, 2, 0, 0], &repairs[..]].concat(),
    );
}

#[test]
fn the_age_of_the_history_follows_the_repairs_and_the_sites() {
    let mut info = NodeInfo::new(Some(ClusterVersion::V1), ClusterVersion::V2);
    info.details.history_seconds = Some(300);
    assert_answer(
        Answer::NodeInfo(info),
        &[23, 1, 1, 2, 0, 0, 0, 0, 0, 0, 1, 0xac, 2],
    );
}

#[test]
fn messages_between_nodes_keep_their_bytes() {
    let (from, identity, highest, number) = ("a".into(), NodeId(7), ClusterVersion::V2, 9);
    for (message, golden) in [
        (VersionMessage::Query { from, number }, &[0, 1, b'a', 9][..]),
        (
            VersionMessage::Reply {
                identity,
                highest,
                number,
            },
            &[1, 7, 2, 9],
        ),
        (VersionMessage::NewNode { identity, highest }, &[2, 7, 2]),
    ] {
        let message = PeerMessage::Membership(MembershipMessage::Version(message));
        let encoded = body(|out| encode_peer(out, &message));
        assert_eq!(encoded, [&[0, 3, 5], golden].concat());
        assert_eq!(decode_peer(encoded).unwrap(), message);
    }
}

#[test]
fn the_messages_of_a_rejoin_keep_their_bytes() {
    let introduction = Box::new(Introduction {
        name: "n".into(),
        identity: NodeId(7),
        address: "a".into(),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        initialized: None,
    });
    let (answered, to, number) = (Some(9), NodeId(7), 9);
    let answer = |verdict| RejoinMessage::Answer { to, number, verdict };
    for (message, golden) in [
        (
            RejoinMessage::Request {
                introduction,
                answered,
            },
            &b"\0\x01n\x07\x01a\0\0\0\0\x01\x09"[..],
        ),
        (answer(RejoinVerdict::Proceeds), &[1, 7, 9, 0]),
        (answer(RejoinVerdict::Waits("w".into())), &[1, 7, 9, 1, 1, b'w']),
        (answer(RejoinVerdict::Stopped("s".into())), &[1, 7, 9, 2, 1, b's']),
        (answer(RejoinVerdict::IdentityUsed), &[1, 7, 9, 3]),
    ] {
        let message = PeerMessage::Node(raftkv_protocol::NodeMessage::Rejoin(message));
        let encoded = body(|out| encode_peer(out, &message));
        assert_eq!(encoded, [&[0, 4, 0], golden].concat());
        assert_eq!(decode_peer(encoded).unwrap(), message);
    }
}

#[test]
fn commands_of_the_leader_keep_their_bytes_and_are_refused_from_clients() {
    for (command, golden) in [
        (CheckedCommand::wall_time(300), &[14, 0xac, 2][..]),
        (
            CheckedCommand::authors(vec!["a".into()], vec![None, Some(0)]),
            &[15, 1, 1, b'a', 2, 0, 1, 0],
        ),
    ] {
        assert_eq!(command.encoded(), golden);
        assert_eq!(command.cluster_version(), ClusterVersion::V2);
        assert!(CheckedCommand::from_client(command.encoded().clone(), &Limits::default()).is_err());
    }
}

#[test]
fn an_import_keeps_its_bytes() {
    let import = Command::Import {
        floor: Revision(300),
        txn: Txn::default(),
    };
    let import = CheckedCommand::new(&import, &Limits::default()).unwrap();
    assert_eq!(import.encoded(), &[16, 0xac, 2, 0, 0, 0][..]);
    assert_eq!(import.cluster_version(), ClusterVersion::V2);
}

#[test]
fn compactions_replays_and_changes_of_users_keep_their_bytes() {
    let record = ReplayedRecord {
        value: b"v",
        create_revision: Revision(2),
        version: 1,
        lease: Some(LeaseId(7)),
    };
    let changes = Replay::Changes {
        after: Revision(1),
        through: Revision(300),
        changes: vec![ReplayedChange {
            key: b"k",
            revision: Revision(2),
            record: Some(record),
        }],
    };
    let revision = Revision(9);
    let part = Replay::Part {
        revision,
        number: 3,
        changes: vec![ReplayedChange {
            key: b"k",
            revision,
            record: None,
        }],
    };
    for (command, bytes) in [
        (
            Command::Compact {
                oldest: Revision(300),
            },
            &[18, 0xac, 2][..],
        ),
        (Command::Replay(Replay::Hold(Hold::Members)), &[20, 0, 1]),
        (
            Command::Replay(changes),
            &[20, 1, 1, 0xac, 2, 1, 1, b'k', 2, 1, 1, b'v', 2, 1, 1, 7],
        ),
        (
            Command::Replay(Replay::Leases(vec![(LeaseId(7), 5)])),
            &[20, 2, 1, 7, 5],
        ),
        (Command::Replay(Replay::Release(Hold::Replay)), &[20, 3, 0]),
        (Command::Replay(part), &[20, 4, 9, 3, 1, 1, b'k', 9, 0]),
        (
            Command::Replay(Replay::Parts { revision, count: 4 }),
            &[20, 5, 9, 4],
        ),
        (Command::Replay(Replay::Note(b"n")), &[20, 6, 1, b'n']),
        (Command::Replay(Replay::ReadNote), &[20, 7]),
    ] {
        let checked = CheckedCommand::new(&command, &Limits::default()).unwrap();
        assert_eq!(
            (&checked.encoded()[..], checked.cluster_version()),
            (bytes, ClusterVersion::V2)
        );
    }
    let forget = AdminCommand::Forget(raftkv_protocol::Forgetting::Beyond(9));
    for (command, bytes, version) in [
        (AdminCommand::ExpectArchive(true), &[17, 18, 1][..], 4),
        (forget, &[17, 19, 1, 9], 5),
    ] {
        let checked = CheckedCommand::auth(command);
        assert_eq!(
            (&checked.encoded()[..], checked.cluster_version().0),
            (bytes, version)
        );
    }
    let (user, role) = ("u".to_owned(), "r".to_owned());
    let mut change = CheckedCommand::auth(AdminCommand::GrantRole { user, role });
    change.set_guard(&Guard::Public { since: 9 });
    assert_eq!(change.encoded(), &[127, 3, 9, 17, 5, 1, b'u', 1, b'r'][..]);
}

#[test]
fn a_transaction_of_etcd_keeps_its_bytes() {
    let update = Op::Update {
        key: b"k",
        value: None,
        lifetime: Lifetime::Kept,
        previous: Previous::Wanted,
    };
    let mut query = Box::new(Query::default());
    (query.created, query.modified) = (Revision(1)..=Revision(2), Revision(3)..=Revision(4));
    (query.at, query.sort_by, query.limit) = (Some(Revision(9)), SortBy::Value, Some(7));
    let select = Op::Select {
        keys: Keys::One(b"s"),
        shape: Shape::KeysOnly,
        query,
    };
    let txn = Txn {
        compare: Vec::new(),
        then: vec![update],
        otherwise: vec![select],
    };
    let command = CheckedCommand::new(&Command::EtcdTxn(txn), &Limits::default()).unwrap();
    let golden = [
        &[19, 0][..],
        &[1, 5, 1, b'k', 0, 3, 1],
        &[1, 6, 0, 1, b's', 1, 1, 9, 1, 2, 3, 4, 4, 0, 1, 7],
    ];
    assert_eq!(command.encoded(), &golden.concat());
    assert_eq!(command.cluster_version(), ClusterVersion::V2);
}

/// A released client ends its connection at any other code. A new one needs a feature bit, and a known code in
/// its place for clients without that bit.
#[test]
fn only_the_released_error_codes_exist() {
    let decode = |number| postcard::from_bytes::<ErrorCode>(&[number]).ok();
    assert_eq!(
        (decode(19), decode(20)),
        (Some(ErrorCode::PermissionDenied), None)
    );
}
