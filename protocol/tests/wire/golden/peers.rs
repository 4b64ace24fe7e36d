//! The messages between nodes whose bytes were released.

use bytes::Bytes;
use raftkv_protocol::{
    Address, Admission, Announcement, Bootstrap, ClusterId, FreeSpaceReport, GroupId, Introduction,
    JoinRequest, JoinRequestPath, KnownCluster, MembershipMessage, MembershipStatus, MembershipStatusReply,
    NodeId, PeerMessage, RaftBody, RaftMessage, SnapshotProgress, WireEntry, WireEntryId, encode_peer,
};

use super::{Line, line, member};

/// An append with two entries, and one of each other consensus message.
fn raft_bodies() -> Vec<(&'static str, RaftBody)> {
    let id = WireEntryId { term: 2, index: 300 };
    let entry = |kind, payload: &'static [u8]| WireEntry {
        term: 3,
        kind,
        log_time_us: 1_000_000,
        session: 4,
        sequence: 5,
        first_unacknowledged: 6,
        payload: Bytes::from_static(payload),
    };
    let append = RaftBody::Append {
        session: 1,
        prev: id,
        commit: 299,
        entries: vec![entry(0, b""), entry(1, b"payload")],
    };
    let (session, round) = (1, 8);
    let heartbeat = |commit| RaftBody::Heartbeat {
        session,
        commit,
        round,
    };
    vec![
        (
            "pre_vote_request",
            RaftBody::PreVoteRequest {
                campaign_term: 4,
                last: id,
            },
        ),
        (
            "pre_vote_reply",
            RaftBody::PreVoteReply {
                campaign_term: 4,
                granted: true,
            },
        ),
        (
            "vote_request",
            RaftBody::VoteRequest {
                last: id,
                transfer: true,
            },
        ),
        ("vote_reply", RaftBody::VoteReply { granted: false }),
        ("append", append),
        (
            "append_accepted",
            RaftBody::AppendAccepted {
                session,
                matched: 302,
            },
        ),
        (
            "append_refused",
            RaftBody::AppendRefused {
                session,
                refused: 300,
                hint: id,
            },
        ),
        ("heartbeat", heartbeat(Some(299))),
        ("heartbeat_without_commit", heartbeat(None)),
        ("heartbeat_reply", RaftBody::HeartbeatReply { session, round }),
        ("read_index_request", RaftBody::ReadIndexRequest { id: 7 }),
        (
            "read_index_reply",
            RaftBody::ReadIndexReply {
                id: 7,
                index: Some(299),
            },
        ),
        ("timeout_now", RaftBody::TimeoutNow),
        (
            "snapshot_part",
            RaftBody::SnapshotPart {
                session: 1,
                last: WireEntryId { term: 2, index: 300 },
                snapshot: 5,
                part: Bytes::from_static(b"part"),
            },
        ),
        (
            "snapshot_reply",
            RaftBody::SnapshotReply {
                session: 1,
                snapshot: 5,
                progress: SnapshotProgress::Wanted,
                position: Bytes::from_static(b"here"),
            },
        ),
        (
            "state_hash",
            RaftBody::StateHash {
                index: 300,
                hash: 0x1122,
            },
        ),
        (
            "records_hash",
            RaftBody::RecordsHash {
                index: 300,
                hash: 0x1122,
            },
        ),
    ]
}

pub(super) fn peer_messages() -> Vec<Line> {
    let introduction = |initialized| {
        PeerMessage::Introduce(Introduction {
            name: "n1".into(),
            identity: NodeId(5),
            address: "127.0.0.1:7001".into(),
            http: None,
            peers: vec![
                ("n1".into(), "127.0.0.1:7001".into()),
                ("n2".into(), "127.0.0.1:7002".into()),
            ],
            heard: vec![NodeId(9)],
            initialized,
        })
    };
    let initialized = KnownCluster {
        cluster: ClusterId(6),
        members: vec![member()],
    };
    let bootstrap = PeerMessage::Bootstrap(Bootstrap {
        to: NodeId(5),
        cluster: ClusterId(6),
        configuration: b"entry 1".to_vec(),
    });
    let mut lines = vec![
        line("introduce_unformed", |out| encode_peer(out, &introduction(None))),
        line("introduce_formed", |out| {
            encode_peer(out, &introduction(Some(initialized)))
        }),
        line("found", |out| encode_peer(out, &bootstrap)),
    ];
    for (name, body) in raft_bodies() {
        let message = PeerMessage::Raft(RaftMessage {
            cluster: ClusterId(0x1122_3344_5566_7788),
            group: GroupId(0),
            from: NodeId(5),
            to: NodeId(0x8877_6655_4433_2211),
            term: 3,
            body,
        });
        lines.push(line(name, |out| encode_peer(out, &message)));
    }
    lines
}

pub(super) fn membership_messages() -> Vec<Line> {
    let introduction = Introduction {
        name: "n4".into(),
        identity: NodeId(5),
        address: "127.0.0.1:7004".into(),
        http: None,
        peers: Vec::new(),
        heard: Vec::new(),
        initialized: None,
    };
    let membership_status = |membership_status| {
        MembershipMessage::MembershipStatus(MembershipStatusReply {
            to: NodeId(5),
            incarnation: 300,
            cluster: ClusterId(6),
            membership_status,
        })
    };
    let address = Address::from("127.0.0.1:7004");
    let way = JoinRequestPath::Relayed;
    [
        (
            "knock",
            MembershipMessage::JoinRequest(JoinRequest { introduction, way }),
        ),
        (
            "admit",
            MembershipMessage::Admit(Admission {
                to: NodeId(5),
                cluster: ClusterId(6),
                bootstrap: b"entry 1".to_vec(),
                configuration: b"entry 9".to_vec(),
            }),
        ),
        (
            "present",
            MembershipMessage::Announce(Announcement {
                cluster: ClusterId(6),
                identity: NodeId(5),
                name: "n4".into(),
                address: address.clone(),
                http: None,
                incarnation: 300,
                lease_drift_ppm: Some(200),
            }),
        ),
        ("standing_welcome", membership_status(MembershipStatus::Welcome)),
        (
            "standing_duplicate",
            membership_status(MembershipStatus::Duplicate { address }),
        ),
        ("standing_removed", membership_status(MembershipStatus::Removed)),
        (
            "room",
            MembershipMessage::FreeSpace(FreeSpaceReport {
                cluster: ClusterId(1),
                identity: NodeId(2),
                is_low: true,
            }),
        ),
    ]
    .into_iter()
    .map(|(label, message)| {
        line(label, |out| {
            encode_peer(out, &PeerMessage::Membership(message));
        })
    })
    .collect()
}
