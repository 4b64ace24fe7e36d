//! Golden bytes of the reports and questions between nodes.

use bytes::Bytes;
use raftkv_protocol::{
    ClusterId, FoundRows, HISTORY_CUTS, Introduction, KeySpan, KnownCluster, Member, NodeId, NodeMessage,
    PeerMessage, Pieces, RejoinMessage, RejoinVerdict, Restore, Revision, WantedRows, decode_peer,
    encode_peer,
};

use crate::body;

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
        initialized: Some(KnownCluster {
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

/// The bytes of a message, which decode to it again.
fn sent(message: &NodeMessage) -> Bytes {
    let message = PeerMessage::Node(message.clone());
    let encoded = body(|out| encode_peer(out, &message));
    assert_eq!(decode_peer(encoded.clone()), Ok(message));
    encoded
}

#[test]
fn reports_keep_their_bytes() {
    let golden: [(_, &[u8]); 5] = [
        (REJOIN, &[0, 4, 0, 1, 7, 9, 3]),
        (BACKLOG, &[0, 4, 1, 7, 0xac, 2]),
        (WAITS, &[0, 4, 2, 7, 1, 0xac, 2]),
        (
            restored(Vec::new(), false, vec![NodeId(8)]),
            b"\0\x04\x03\x01n\x07\x01a\0\0\0\x01\x05\0\x06\0\x01\x08",
        ),
        (
            restored(itself(), true, Vec::new()),
            b"\0\x04\x03\x01n\x07\x01a\0\0\0\x01\x05\x01\x01n\x07\x01a\0\x01\x06\x01\0",
        ),
    ];
    for (message, bytes) in golden {
        assert_eq!(sent(&message), bytes, "{message:?}");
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
fn pieces_keep_their_bytes() {
    let flush = raftkv_protocol::Flush {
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
        let encoded = sent(&message);
        assert_eq!(encoded[3..], *fields);
    }
}

#[test]
fn a_statement_keeps_its_bytes() {
    use raftkv_protocol::{Account, Decisions, FenceCause, NodeReport, Occasion, Residence, VotingState};
    let announcement = raftkv_protocol::Announcement {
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
        condition: VotingState::Fenced(FenceCause::Outdated),
        residence: Some(Residence {
            entry: (2, 1),
            address: "b".into(),
        }),
        term_start: None,
        first_padding: (true, None, None, true),
        misses: vec![NodeId(7)],
        has_leader: false,
        second_padding: true,
        decisions: Decisions {
            padding: ([("c".into(), 4)].into(), [(ClusterId(6), 8)].into()),
            ancestors: vec![ClusterId(3)],
        },
        addresses: ["d".into()].into(),
        third_padding: Some((ClusterId(6), 9)),
    };
    let occasion = Occasion::Announces(announcement);
    let node_report = Box::new(NodeReport {
        occasion,
        account,
        padding: false,
    });
    let message = NodeMessage::NodeReport(node_report);
    let encoded = sent(&message);
    assert_eq!(encoded[2], 11);
    assert!(
        encoded.ends_with(b"\x05\x02\x03\x03\x01\x01\x02\x01\x01b\0\x01\0\0\x01\x01\x07\0\x01\x01\x01c\x04\x01\x06\x08\x01\x03\x01\x01d\x01\x06\x09\0"),
        "{encoded:?}"
    );
}

#[test]
fn the_answer_of_a_superseding_cluster_keeps_its_bytes() {
    let message = NodeMessage::Superseded {
        incarnation: 9,
        successor: ClusterId(5),
        address: "a".into(),
    };
    let encoded = sent(&message);
    assert_eq!(encoded[2..], *b"\x10\x09\x05\x01a");
}

#[test]
fn a_report_of_settings_keeps_its_bytes() {
    let message = NodeMessage::Settings {
        identity: NodeId(7),
        values: vec![("a".to_owned(), "1".to_owned())],
    };
    let encoded = sent(&message);
    assert_eq!(encoded[2..], *b"\x11\x07\x01\x01a\x011");
}

#[test]
fn a_cut_of_the_history_keeps_its_bytes() {
    use raftkv_protocol::HistoryCut;
    use raftkv_protocol::HistoryLimit::{Events, LowDisk, Revisions, Size, Volume};
    for (limit, number) in [Size, Events, Revisions, Volume, LowDisk].into_iter().zip(0..) {
        let (identity, oldest, log_time_us) = (NodeId(7), raftkv_protocol::Revision(8), 9);
        let cut = HistoryCut {
            oldest,
            log_time_us,
            limit,
        };
        let message = NodeMessage::HistoryCut { identity, cut };
        let encoded = sent(&message);
        assert_eq!(encoded[2..], [0x12, 7, 8, 9, number]);
        assert_eq!(PeerMessage::Node(message).features(), HISTORY_CUTS);
    }
}
