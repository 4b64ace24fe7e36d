//! The messages between nodes that have a frame of their own, and the forms in which releases up to 0.4 send them.

use bytes::{Bytes, BytesMut};
use raftkv_protocol::internal::{
    FoundRows, Message, NODE_MESSAGES, NodeMessage, PIECES, Pieces, Restore, WantedRows,
};
use raftkv_protocol::{
    ClusterId, FAIR_SHARES, FormedIn, Introduction, KNOWN_FEATURES, KeySpan, Member, NodeId, PeerMessage,
    REJOINS, RejoinMessage, RejoinVerdict, Revision, decode_peer,
};

use crate::body;

const OLDER: u64 = KNOWN_FEATURES & !NODE_MESSAGES;

const BACKLOG: NodeMessage = NodeMessage::Backlog {
    identity: NodeId(7),
    delay_ms: 300,
};

const WAITS: NodeMessage = NodeMessage::Waits {
    identity: NodeId(7),
    is_stuck: true,
    longest_ms: 300,
};

const REJOIN: NodeMessage = NodeMessage::Rejoin(RejoinMessage::Answer {
    to: NodeId(7),
    number: 9,
    verdict: RejoinVerdict::IdentityUsed,
});

fn introduction(members: Vec<Member>) -> Introduction {
    Introduction {
        name: "n".into(),
        identity: NodeId(7),
        address: "a".into(),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        formed: Some(FormedIn {
            cluster: ClusterId(5),
            members,
        }),
    }
}

fn itself() -> Vec<Member> {
    vec![Member {
        name: "n".into(),
        identity: NodeId(7),
        address: "a".into(),
        http: None,
        voter: true,
    }]
}

fn restored(members: Vec<Member>, has_begun: bool, waiting: Vec<NodeId>) -> NodeMessage {
    NodeMessage::Restored {
        introduction: Box::new(introduction(members)),
        restore: Restore {
            origin: 6,
            has_begun,
            waiting,
        },
    }
}

fn sent(message: &NodeMessage, features: u64) -> Bytes {
    body(|out| Message::Node(message.clone()).encode(out, features))
}

#[test]
fn both_forms_keep_their_bytes_and_arrive_as_the_same_message() {
    let golden: [(_, &[u8], &[u8]); 4] = [
        (REJOIN, &[0, 4, 0, 1, 7, 9, 3], &[0, 3, 5, 3, 1, 7, 9, 3]),
        (BACKLOG, &[0, 4, 1, 7, 0xac, 2], &[0, 3, 5, 4, 7, 0xac, 2]),
        (
            restored(Vec::new(), false, vec![NodeId(8)]),
            b"\0\x04\x03\x01n\x07\x01a\0\0\0\x01\x05\0\x06\0\x01\x08",
            b"\0\x01\x01n\x07\x01a\0\0\x02\x06\x08\x01\x05\0",
        ),
        (
            restored(itself(), true, Vec::new()),
            b"\0\x04\x03\x01n\x07\x01a\0\0\0\x01\x05\x01\x01n\x07\x01a\0\x01\x06\x01\0",
            b"\0\x01\x01n\x07\x01a\0\0\x01\x06\x01\x05\x01\x01n\x07\x01a\0\x01",
        ),
    ];
    for (message, own, released) in golden {
        for (features, bytes) in [(KNOWN_FEATURES, own), (OLDER, released)] {
            let encoded = sent(&message, features);
            assert_eq!(encoded, bytes, "{message:?}");
            assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));
        }
    }
    assert_eq!(sent(&WAITS, KNOWN_FEATURES), [0, 4, 2, 7, 1, 0xac, 2][..]);
}

#[test]
fn an_older_node_receives_nothing_that_it_cannot_decode() {
    for (message, features) in [
        (WAITS, OLDER),
        (BACKLOG, OLDER & !FAIR_SHARES),
        (REJOIN, OLDER & !REJOINS),
    ] {
        let mut out = BytesMut::new();
        Message::Node(message).encode(&mut out, features);
        assert!(out.is_empty(), "{out:?}");
    }
}

#[test]
fn the_first_release_sees_no_members_until_a_restored_node_has_begun() {
    let expected = Introduction {
        heard: vec![NodeId(6)],
        ..introduction(Vec::new())
    };
    let encoded = sent(&restored(itself(), false, Vec::new()), 0);
    assert_eq!(decode_peer(encoded), Ok(PeerMessage::Introduce(expected)));
}

#[test]
fn other_introductions_stay_as_they_are() {
    let unformed = Introduction {
        heard: vec![NodeId(6)],
        formed: None,
        ..introduction(Vec::new())
    };
    for introduction in [unformed, introduction(Vec::new()), introduction(itself())] {
        let message = PeerMessage::Introduce(introduction);
        assert_eq!(Message::from_released(message.clone()), Message::Peer(message));
    }
}

fn pieces<T>(rows: T) -> Box<Pieces<T>> {
    Box::new(Pieces {
        cluster: ClusterId(5),
        from: NodeId(7),
        number: 9,
        rows,
    })
}

#[test]
fn pieces_keep_their_bytes_and_go_only_to_a_node_with_their_feature() {
    let flush = raftkv_protocol::internal::Flush {
        index: 3,
        digests: vec![None, Some(4)],
    };
    let wanted = WantedRows {
        flush: flush.clone(),
        revision: Revision(2),
        spans: vec![KeySpan::one(b"k")],
    };
    let found = FoundRows {
        flush,
        revision: Revision(2),
        rows: vec![("k".into(), Some("v".into()))],
        complete: Vec::new(),
        next: "l".into(),
    };
    let golden: [(_, &[u8]); 2] = [
        (
            NodeMessage::AskPieces(pieces(wanted)),
            b"\x05\x07\x09\x03\x02\0\x01\x04\x02\x01\x01k\x01\x02k\0",
        ),
        (
            NodeMessage::Pieces(pieces(Some(found))),
            b"\x05\x07\x09\x01\x03\x02\0\x01\x04\x02\x01\x01k\x01\x01v\0\x01l",
        ),
    ];
    for (message, fields) in golden {
        let encoded = sent(&message, KNOWN_FEATURES);
        assert_eq!(encoded[3..], *fields);
        assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));
        let mut out = BytesMut::new();
        Message::Node(message).encode(&mut out, KNOWN_FEATURES & !PIECES);
        assert!(out.is_empty(), "{out:?}");
    }
}

#[test]
fn a_statement_keeps_its_bytes_and_reaches_an_older_node_without_its_account() {
    use raftkv_protocol::internal::{
        Account, Condition, Decisions, FenceCause, Occasion, Residence, STATEMENTS, Statement,
    };
    let presence = raftkv_protocol::Presence {
        cluster: ClusterId(5),
        identity: NodeId(7),
        name: "n".into(),
        address: "a".into(),
        http: None,
        incarnation: 9,
        lease_drift_ppm: None,
    };
    let account = Account {
        cluster: ClusterId(5),
        last: (2, 3),
        condition: Condition::Fenced(FenceCause::Outdated),
        residence: Some(Residence {
            entry: (2, 1),
            address: "b".into(),
        }),
        term_start: None,
        has_written: true,
        first_revision: None,
        rival: None,
        is_claimed: true,
        misses: vec![NodeId(7)],
        has_leader: false,
        has_listened: true,
        decisions: Decisions {
            places: [("c".into(), 4)].into(),
            dismissed: [(ClusterId(6), 8)].into(),
            ancestors: vec![ClusterId(3)],
        },
        addresses: ["d".into()].into(),
        released: Some((ClusterId(6), 9)),
    };
    let occasion = Occasion::Announces(presence);
    let mut statement = Box::new(Statement {
        occasion: occasion.clone(),
        account,
        has_older_form: false,
    });
    let message = NodeMessage::Statement(statement.clone());
    let encoded = sent(&message, KNOWN_FEATURES);
    assert_eq!(encoded[2], 11);
    assert!(
        encoded.ends_with(b"\x05\x02\x03\x03\x01\x01\x02\x01\x01b\0\x01\0\0\x01\x01\x07\0\x01\x01\x01c\x04\x01\x06\x08\x01\x03\x01\x01d\x01\x06\x09\0"),
        "{encoded:?}"
    );
    assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));

    // An older leader would move the member back to its former machine.
    let mut nothing = bytes::BytesMut::new();
    Message::Node(message).encode(&mut nothing, KNOWN_FEATURES & !STATEMENTS);
    assert!(nothing.is_empty());
    statement.has_older_form = true;
    let message = NodeMessage::Statement(statement);
    assert_eq!(
        Message::decode(sent(&message, KNOWN_FEATURES & !STATEMENTS)),
        Ok(occasion.into())
    );
}

#[test]
fn the_answer_of_a_superseding_cluster_keeps_its_bytes_and_reaches_no_older_node() {
    let message = NodeMessage::Superseded {
        incarnation: 9,
        successor: ClusterId(5),
        address: "a".into(),
    };
    let encoded = sent(&message, KNOWN_FEATURES);
    assert_eq!(encoded[2..], *b"\x10\x09\x05\x01a");
    assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));
    let mut nothing = bytes::BytesMut::new();
    Message::Node(message).encode(&mut nothing, KNOWN_FEATURES & !raftkv_protocol::internal::FENCING);
    assert!(nothing.is_empty());
}

#[test]
fn a_report_of_settings_keeps_its_bytes_and_reaches_no_older_node() {
    let message = NodeMessage::Settings {
        identity: NodeId(7),
        values: vec![("a".to_owned(), "1".to_owned())],
    };
    let encoded = sent(&message, KNOWN_FEATURES);
    assert_eq!(encoded[2..], *b"\x11\x07\x01\x01a\x011");
    assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));
    let mut nothing = bytes::BytesMut::new();
    Message::Node(message).encode(
        &mut nothing,
        KNOWN_FEATURES & !raftkv_protocol::internal::SHARED_SETTINGS,
    );
    assert!(nothing.is_empty());
}

#[test]
fn a_cut_of_the_history_keeps_its_bytes_and_reaches_no_older_node() {
    use raftkv_protocol::internal::HistoryLimit::{Events, LowDisk, Revisions, Size, Volume};
    use raftkv_protocol::internal::{HISTORY_CUTS, HistoryCut};
    for (limit, number) in [Size, Events, Revisions, Volume, LowDisk].into_iter().zip(0..) {
        let (identity, oldest, log_time_us) = (NodeId(7), raftkv_protocol::Revision(8), 9);
        let cut = HistoryCut {
            oldest,
            log_time_us,
            limit,
        };
        let message = NodeMessage::HistoryCut { identity, cut };
        let encoded = sent(&message, KNOWN_FEATURES);
        assert_eq!(encoded[2..], [0x12, 7, 8, 9, number]);
        assert_eq!(Message::decode(encoded), Ok(Message::Node(message.clone())));
        let mut nothing = bytes::BytesMut::new();
        Message::Node(message).encode(&mut nothing, KNOWN_FEATURES & !HISTORY_CUTS);
        assert!(nothing.is_empty());
    }
}
