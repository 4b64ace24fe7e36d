//! `GET /v1/history` for a prefix or a range.

use raftkv_harness::{delete, get};
use serde_json::{Value, json};

use super::{column, read, write};
use crate::{start_nodes, start_nodes_with};

#[test]
fn the_changes_of_a_prefix_come_newest_first_with_what_they_replaced() {
    let cluster = start_nodes(1);
    cluster.set(0, "a/1", "old");
    write(
        &cluster,
        "/set",
        &json!({"key": "a/2", "value": "brief", "ttl_seconds": 600}),
    );
    cluster.set(0, "a/1", "new");
    cluster.set(0, "b", "outside");
    delete(&cluster.url(0, "/v1/kv?prefix=a/"));

    let all = read(&cluster, 0, "/v1/history?prefix=a/");
    let field = |pointer| column(&all["changes"], pointer);
    assert_eq!(field("/revision"), json!([6, 6, 4, 3, 2]));
    assert_eq!(field("/key"), json!(["a/1", "a/2", "a/1", "a/2", "a/1"]));
    assert_eq!(field("/value"), json!([null, null, "new", "brief", "old"]));
    assert_eq!(field("/before/value"), json!(["new", "brief", "old", null, null]));
    assert!(all["changes"][1]["before"]["remaining_seconds"].as_f64() > Some(0.0));
    assert_eq!(
        (&all["oldest_revision"], &all["cursor"]),
        (&json!(1), &Value::Null)
    );
    assert_eq!((all.get("key"), all.get("next_revision")), (None, None));

    // The first page ends in the middle of a revision.
    let path = "/v1/history?prefix=a/&limit=1";
    let first = read(&cluster, 0, path);
    let cursor = first["cursor"].as_str().expect("more");
    let second = read(&cluster, 0, &format!("{path}&cursor={cursor}"));
    assert_eq!(first["next_revision"], 6);
    assert_eq!(column(&second["changes"], "/key"), json!(["a/2"]));
    let next = second["next_revision"].as_u64();
    assert!(matches!(next, Some(4 | 5)), "{next:?}");

    let bare = read(&cluster, 0, "/v1/history?from=a/1&to=a/2&revision=5&keys_only");
    assert_eq!(column(&bare["changes"], "/before/mod_revision"), json!([2, null]));
    assert!(!bare.to_string().contains("value"), "{bare}");
}

#[test]
fn the_history_of_a_range_needs_permission_for_all_of_it() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "ops admin\n* read a/\n").expect("written");
    let cluster = start_nodes_with(1, &["--access", file.path().to_str().expect("UTF-8")]);
    let own = read(&cluster, 0, "/v1/history?prefix=a/");
    assert_eq!(own["changes"], json!([]));
    for wider in ["prefix=a", "prefix=", "from=a/"] {
        let answer = get(&cluster.url(0, &format!("/v1/history?{wider}")));
        assert!([401, 403].contains(&answer.status), "{wider}: {}", answer.body);
    }
    for ambiguous in ["key=a/1&prefix=a/", "prefix=a/&from=a/1"] {
        let answer = get(&cluster.url(0, &format!("/v1/history?{ambiguous}")));
        assert_eq!(answer.code(), Some("bad_request"), "{ambiguous}");
    }
}
