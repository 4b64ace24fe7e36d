//! The status, kvctl and the metrics tell how far back the history reaches.

use raftkv_harness::eventually;
use serde_json::{Value, json};

use super::read;
use crate::start_nodes_with;

const SHORTENED: &str = r#"raftkv_history_shortened{limit="history-events"}"#;

#[test]
fn every_node_reports_the_age_of_the_history_and_the_limit_that_has_shortened_it() {
    let flags = [
        "--history-seconds",
        "30d",
        "--history-events",
        "2",
        "--overlay-mib",
        "1",
    ];
    let cluster = start_nodes_with(3, &flags);
    let status = |node| read(&cluster, node, "/status");
    assert_eq!(status(0).get("history_seconds"), Some(&Value::Null));

    cluster.set(0, "config", "1");
    for node in 0..3 {
        eventually("an age", || status(node)["history_seconds"].as_u64() >= Some(1));
        assert!(cluster.node(node).metric("raftkv_history_seconds") >= Some(1.0));
        assert_eq!(status(node)["warnings"], json!([]));
        assert_eq!(cluster.node(node).metric(SHORTENED), None);
    }

    // History is trimmed after a flush, and three megabytes cause several.
    for number in 0..30 {
        cluster.set(0, &format!("large/{number}"), &"x".repeat(100_000));
    }
    for node in 0..3 {
        eventually("the metric", || cluster.node(node).metric(SHORTENED) == Some(1.0));
    }
    let remarks = cluster.kvctl().run(&["status"]).stderr;
    for expected in [
        "warning: n3: the history is shorter than the 30d of --history-seconds",
        "--history-events: raise that on all nodes",
        "\nhistory reaches back ",
    ] {
        assert!(remarks.contains(expected), "{remarks}");
    }
    // The alert rules that users have installed page for this metric.
    let metrics = cluster.node(0).metrics();
    let mut paging = metrics
        .lines()
        .filter(|line| line.starts_with("raftkv_warnings{"));
    assert!(paging.all(|line| line.ends_with(" 0")), "{metrics}");
}
