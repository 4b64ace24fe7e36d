//! Members compare the settings that should be equal.

use raftkv_harness::eventually;

use crate::start_nodes;

#[test]
fn the_status_and_a_metric_name_each_differing_setting_and_its_node() {
    let mut cluster = start_nodes(3);
    let access = cluster.directory().join("access");
    std::fs::write(&access, "alice read,write a\n").expect("written");
    let given = [
        // It has the number of the default.
        ("history-seconds", "3600"),
        ("history-events", "5000"),
        ("history-mib", "64"),
        ("history-revisions", "900"),
        ("scrub-hours", "off"),
        ("election-timeout-ms", "2345"),
        ("login-lifetime-seconds", "500"),
        ("login-idle-seconds", "400"),
        ("max-request-bytes", "1000000"),
        ("max-txn-ops", "77"),
        ("access", access.to_str().expect("a text")),
    ];
    cluster.stop(2);
    for (name, value) in given {
        let flag = format!("--{name}");
        cluster.node_mut(2).remove_flag(&flag);
        cluster.node_mut(2).add_flags(&[&flag, value]);
    }
    cluster.start_node(2);
    let warnings = || {
        let status = cluster.kvctl().run(&["status"]).stderr;
        Vec::from_iter(
            status
                .lines()
                .filter(|line| line.contains("the setting"))
                .map(str::to_owned),
        )
    };
    eventually("only the third node warns of each setting", || {
        let warnings = warnings();
        let is_named = |name| {
            warnings
                .iter()
                .any(|line| line.starts_with(&format!("warning: n3: the setting {name} ")))
        };
        warnings.len() == given.len() && given.iter().all(|(name, _)| is_named(name))
    });
    assert!(
        warnings()[0].contains("it is 3600 on this node, but the default on n1"),
        "{:?}",
        warnings()
    );
    let series = r#"raftkv_setting_differs{setting="history-seconds"}"#;
    assert_eq!(
        [0, 2].map(|node| cluster.node(node).metric(series)),
        [None, Some(1.0)]
    );
    // The alert rules that users have installed page for this metric.
    let metrics = cluster.node(2).metrics();
    let mut paging = metrics
        .lines()
        .filter(|line| line.starts_with("raftkv_warnings{"));
    assert!(paging.all(|line| line.ends_with(" 0")), "{metrics}");
}
