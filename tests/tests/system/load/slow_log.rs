//! Log lines about slow calls.

use std::time::Duration;

use futures_util::future::join_all;
use raftkv_client::Client;
use raftkv_harness::{Deadline, PATIENCE};
use serde_json::Value;

use crate::client::run;
use crate::start_nodes_with;

#[test]
fn calls_without_a_quorum_are_logged_with_client_key_and_phases_at_a_bounded_rate() {
    // The leader stays in office, and only the calls of this test are slow enough.
    let flags = "--log-format json --election-timeout-ms 3000 --slow-call 1500ms --slow-apply 1h";
    let mut cluster = start_nodes_with(2, &Vec::from_iter(flags.split(' ')));
    cluster.enable_users();
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    let client = Client::builder()
        .endpoints([cluster.endpoints().remove(leader)])
        .token(cluster.token().expect("a token"))
        .writes(raftkv_client::Writes::AtMostOnce)
        .timeout(Duration::from_millis(2500));
    let key = format!("app/\n\x1b[2J{}", "k".repeat(600));
    run(async {
        let client = client.build().expect("endpoints");
        let deadline = Deadline::after(PATIENCE);
        while client.get("connected").await.is_err() {
            assert!(!deadline.has_passed());
        }
        cluster.node(1 - leader).pause();
        let sets = (0..40).map(|_| client.set(key.clone(), "the secret").into_future());
        assert!(join_all(sets).await.iter().all(Result::is_err));
    });
    let log = cluster.node_mut(leader).log_until("slow calls were left out");
    assert!(!log.contains("the secret") && !log.contains('\x1b'), "{log}");
    let lines = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines = Vec::from_iter(lines.filter(|line| line.to_string().contains("slow call")));
    let (left_out, lines) = lines.split_last().expect("lines");
    let puts = Vec::from_iter(lines.iter().filter(|line| line["call"] == "put"));
    // The lines can fall into two periods.
    assert!(puts.len() <= 20, "{log}");
    assert!(
        puts.len() as u64 + left_out["lines"].as_u64().expect("a number") >= 40,
        "{log}"
    );

    let line = puts[0];
    assert_eq!(
        (&line["user"], &line["address"]),
        (&"root".into(), &"127.0.0.1".into())
    );
    assert_eq!(line["key"], format!("{}...", &key[..512]));
    let number = |name: &str| line[name].as_u64().expect(name);
    assert!(
        number("bytes_in") > key.len() as u64 && line["error"].is_string(),
        "{line}"
    );
    let phases = ["queue_ms", "disk_ms", "quorum_ms", "apply_ms"].map(number);
    assert!(number("took_ms") - phases.iter().sum::<u64>() <= 4, "{line}");
    assert!(number("quorum_ms") > 0 && number("apply_ms") == 0, "{line}");
}
