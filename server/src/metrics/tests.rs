//! Tests of the text as monitoring reads it, and of the published names.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use raftkv_protocol::{
    ClusterId, ClusterVersion, ErrorCode, Member, NodeId, NodeInfo, NodeName, PrefixSize, Revision, RoleName,
    SizeLimit, Status,
};
use raftkv_raft::Index;
use raftkv_replica::{
    DiskStatistics, FollowerStatistics, Hop, LogStatistics, MemtablesStatistics, NodeStatistics,
    RunningStatistics,
};

use super::*;

/// The page that lists all metrics.
const PAGE: &str = include_str!("../../METRICS.md");

/// The alert rules for operators.
const RULES: &str = include_str!("../../../docs/prometheus/rules.yml");

fn index(index: u64) -> Index {
    Index::new(index).expect("not 0")
}

fn follower(name: &str, matched: Option<Index>, silence: Option<Duration>) -> FollowerStatistics {
    FollowerStatistics {
        name: NodeName::from(name),
        matched,
        silence,
        needs_snapshot: matched.is_none(),
    }
}

fn backlog() -> raftkv_replica::Backlog {
    let mut backlog = raftkv_replica::Backlog::default();
    (backlog.apply_delay, backlog.queued_writes, backlog.refused_writes) =
        (Duration::from_millis(1500), 23, 24);
    backlog
}

/// Statistics of a leader, with a value for every metric.
fn leader() -> Statistics {
    let member = |number: u64, voter| Member {
        name: NodeName::from(format!("node{number}").as_str()),
        identity: NodeId(number),
        address: "127.0.0.1:7001".into(),
        http: None,
        voter,
    };
    let status = Status {
        name: NodeName::from("node1"),
        role: RoleName::Leader,
        leader: Some(NodeName::from("node1")),
        term: 7,
        commit_index: 40,
        applied_index: 39,
        revision: Revision(30),
        cluster: Some(ClusterId(0xc1)),
        version: "0.1.0".to_owned(),
        members: vec![member(1, true), member(2, true), member(3, false)],
        ready: true,
        not_ready_because: None,
    };
    let running = RunningStatistics {
        is_quarantined: false,
        log: LogStatistics {
            first: index(11),
            last: index(42),
            durable: index(41),
        },
        leader_contact: Some(Duration::ZERO),
        followers: vec![
            follower("node2", Some(index(40)), Some(Duration::from_millis(20))),
            follower("a \"b\"", None, None),
        ],
        slowed_writes: 4,
        oldest_revision: Revision(3),
        memtables: MemtablesStatistics {
            bytes: 1000,
            limit_bytes: 2000,
            pending_flushes: 1,
        },
        leases: 5,
        sessions: 6,
        prefix_sizes: vec![PrefixSize::new(
            SizeLimit::new(&b"a\"\xff/"[..], u64::MAX),
            Some(28),
        )],
        archive_lag: Some(Duration::from_millis(2500)),
        disk: DiskStatistics {
            free_bytes: Some(1 << 40),
            reserve_bytes: 1 << 20,
            is_low: false,
        },
    };
    let mut requests = Requests::default();
    let write = Asking {
        kind: RequestKind::Write,
        hop: Hop::First,
    };
    requests.record(write, None, Duration::from_micros(300));
    requests.record(write, Some(ErrorCode::NoLeader), Duration::from_millis(1500));
    let mut work = WorkStatistics::default();
    work.log_writes.record(Duration::from_micros(80));
    let mut info = NodeInfo::new(Some(ClusterVersion::V1), ClusterVersion::V2);
    let kind = raftkv_protocol::RepairKind::State;
    info.repairs = vec![raftkv_protocol::Repair::new(
        kind,
        "",
        raftkv_protocol::RepairStep::CatchingUp,
    )];
    info.repairs[0].copied_bytes = 23;
    info.details.history_seconds = Some(27);
    info.sites.preferred = vec!["node1".into()];
    info.sites.lags_ms = vec![("node3".into(), Some(1500)), ("node4".into(), None)];
    Statistics {
        backlog: backlog(),
        repair_times: vec![(kind, SystemTime::UNIX_EPOCH + Duration::from_secs(24))],
        node: NodeStatistics {
            status,
            waiting_requests: 8,
            running: Some(running),
        },
        info,
        warnings: vec![raftkv_replica::WarningKind::OnlyVoter.warning("alone")],
        differing_settings: vec![raftkv_replica::DifferingSetting {
            name: "history-mib".to_owned(),
            warning: String::new(),
        }],
        short_history: Some(raftkv_protocol::HistoryLimit::Size),
        alarms: Default::default(),
        idempotency_keys: Some(raftkv_store::IdempotencyKeys {
            count: 25,
            window: Duration::from_secs(26),
            ..Default::default()
        }),
        member_id: raftkv_protocol::MemberId(1),
        store: StoreStatistics {
            base_bytes: 9,
            waiting_tables: 2,
            tombstones: 21,
            index_bytes: 22,
            history_bytes: 10,
            history_events: 11,
            trimmed_events: 24,
        },
        requests,
        waiting_bytes: 12,
        work,
        events: EventCounts {
            leader_changes: 13,
            last_scrub: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000)),
            last_backup: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_001)),
            ..EventCounts::default()
        },
        native_clients: 14,
        watches: 15,
        pending_events: 23,
        peers: Vec::new(),
    }
}

fn http() -> HttpStatistics {
    HttpStatistics {
        tls: Some(TlsStatistics {
            certificate_expires: SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000),
            refused: 20,
            reload_failed: true,
        }),
        access: Some(crate::access::Problems::default()),
        rate_limits: 2,
        token_expires: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_001)),
        keys: Some(27),
        connections: 16,
        refused: 19,
        answers: vec![(200, 17), (404, 18)],
        etcd_calls: Default::default(),
    }
}

/// Names in the text, each of which needs its help and its type.
fn names(text: &str) -> BTreeSet<String> {
    let of = |what: &str| -> BTreeSet<String> {
        let lines = text.lines().filter_map(|line| line.strip_prefix(what));
        lines
            .filter_map(|line| line.split(' ').next())
            .map(str::to_owned)
            .collect()
    };
    assert_eq!(of("# HELP "), of("# TYPE "));
    of("# HELP ")
}

#[test]
fn a_leader_reports_what_it_is() {
    let text = text(leader(), http());
    let lines: BTreeSet<&str> = text.lines().collect();
    for line in [
        "raftkv_info{id=\"node1\",version=\"0.1.0\",cluster_id=\"00000000000000c1\"} 1",
        "# TYPE raftkv_term gauge",
        "raftkv_term 7",
        "raftkv_idempotency_keys 25",
        "raftkv_idempotency_window_seconds 26.0",
        "raftkv_history_seconds 27",
        "raftkv_history_shortened{limit=\"history-mib\"} 1",
        r#"raftkv_prefix_bytes{prefix="a\\\"\\xff/"} 28"#,
        r#"raftkv_prefix_limit_bytes{prefix="a\\\"\\xff/"} 9223372036854775807"#,
        "raftkv_is_leader 1",
        "raftkv_is_voter 1",
        "raftkv_voters 2",
        "raftkv_learners 1",
        "raftkv_log_first_index 11",
        "raftkv_log_durable_index 41",
        "raftkv_leader_contact_seconds 0.0",
        "raftkv_follower_match_index{member=\"node2\"} 40",
        "raftkv_follower_match_index{member=\"a \\\"b\\\"\"} 0",
        "raftkv_follower_contact_seconds{member=\"node2\"} 0.02",
        "raftkv_follower_needs_snapshot{member=\"a \\\"b\\\"\"} 1",
        "# TYPE raftkv_leader_changes_total counter",
        "raftkv_leader_changes_total 13",
        "raftkv_requests_total{kind=\"write\",from=\"client\",code=\"ok\"} 1",
        "raftkv_requests_total{kind=\"write\",from=\"client\",code=\"no_leader\"} 1",
        "# TYPE raftkv_request_duration_seconds histogram",
        "raftkv_request_duration_seconds_bucket{kind=\"write\",from=\"client\",le=\"0.0002\"} 0",
        "raftkv_request_duration_seconds_bucket{kind=\"write\",from=\"client\",le=\"0.0005\"} 1",
        "raftkv_request_duration_seconds_bucket{kind=\"write\",from=\"client\",le=\"+Inf\"} 2",
        "raftkv_request_duration_seconds_sum{kind=\"write\",from=\"client\"} 1.5003",
        "raftkv_request_duration_seconds_count{kind=\"write\",from=\"client\"} 2",
        "raftkv_log_write_duration_seconds_bucket{le=\"0.0001\"} 1",
        "raftkv_log_write_duration_seconds_count 1",
        "raftkv_drain_duration_seconds_count 0",
        "raftkv_connections{protocol=\"native\"} 14",
        "raftkv_connections{protocol=\"http\"} 16",
        "raftkv_http_connections_refused_total 19",
        "raftkv_http_responses_total{status=\"404\"} 18",
        "raftkv_disk_free_bytes 1099511627776",
        "raftkv_writes_slowed 4",
        "raftkv_apply_delay_seconds 1.5",
        "raftkv_writes_queued 23",
        "raftkv_writes_refused_total 24",
        "raftkv_last_scrub_timestamp_seconds 1700000000",
        "raftkv_last_backup_timestamp_seconds 1700000001",
        "raftkv_archive_lag_seconds 2.5",
        r#"raftkv_learner_lag_seconds{member="node3"} 1.5"#,
        r#"raftkv_learner_lag_seconds{member="node4"} 1000000000.0"#,
        r#"raftkv_preferred_leader{member="node1"} 1"#,
        "raftkv_backups_total{result=\"incomplete\"} 0",
        "raftkv_tls_handshakes_refused_total 20",
        "raftkv_tls_reload_failed 1",
        "raftkv_base_waiting_tables 2",
        "raftkv_base_tombstones 21",
        "raftkv_base_index_bytes 22",
        "raftkv_repair{kind=\"state\",step=\"catching_up\"} 1",
        "raftkv_repair_copied_bytes{kind=\"state\"} 23",
        "raftkv_repair_timestamp_seconds{kind=\"state\"} 24",
    ] {
        assert!(lines.contains(line), "{line}\nis not in\n{text}");
    }
}

#[test]
fn every_name_stands_on_the_page_and_no_other() {
    let text = text(leader(), http());
    let table = PAGE.split("## All metrics").nth(1).expect("the table");
    let first_cells = table
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split(" | ").next());
    let on_page: BTreeSet<String> = first_cells
        .flat_map(|cell| cell.split(", "))
        .map(|name| name.trim_matches('`').to_owned())
        .collect();
    assert_eq!(on_page, names(&text));
}

#[test]
fn each_metric_that_the_alerts_name_exists() {
    let text = text(leader(), http());
    let names = names(&text);
    let expressions = RULES
        .lines()
        .filter_map(|line| line.trim().strip_prefix("expr: "));
    let words = expressions.flat_map(|line| line.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_')));
    let named: BTreeSet<&str> = words
        .filter(|word| word.starts_with("raftkv_") || word.starts_with("process_"))
        .map(|word| word.strip_suffix("_bucket").unwrap_or(word))
        .collect();
    assert!(named.len() > 10, "{named:?}");
    let unknown: Vec<_> = named.iter().filter(|name| !names.contains(**name)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn each_alert_is_tested_at_the_default_interval_of_prometheus() {
    let tests = include_str!("../../../tests/alerts/default_interval.yml");
    let alerts = RULES
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let untested: Vec<_> = alerts
        .filter(|alert| !tests.contains(&format!("alertname=\"{alert}\"")))
        .collect();
    assert!(untested.is_empty(), "{untested:?}");
}

#[test]
fn a_node_of_no_cluster_reports_what_it_knows() {
    let mut statistics = leader();
    statistics.node.running = None;
    statistics.node.status.cluster = None;
    statistics.node.status.ready = false;
    let text = text(statistics, http());
    assert!(text.contains("cluster_id=\"\""), "{text}");
    assert!(text.contains("\nraftkv_ready 0\n"));
    assert!(!text.contains("raftkv_log_last_index"));
}
