//! Membership over HTTP, and the consistency of reads.

use raftkv_harness::{Deadline, PATIENCE, Reply, delete, eventually, get, post};
use serde_json::{Value, json};

use crate::start_nodes;

fn members(answer: &Reply) -> Vec<(String, bool)> {
    assert_eq!(answer.status, 200, "{answer:?}");
    let members = answer.body["members"].as_array().expect("members");
    let member = |member: &Value| {
        let id = member["id"].as_str().expect("an id").to_owned();
        (id, member["voter"] == true)
    };
    members.iter().map(member).collect()
}

fn refusal(answer: &Reply) -> &str {
    assert_eq!(
        (answer.status, &answer.body["code"]),
        (409, &json!("membership_refused")),
        "{answer:?}"
    );
    answer.body["error"].as_str().expect("a sentence")
}

#[test]
fn a_node_joins_leads_and_leaves_over_http() {
    let mut cluster = start_nodes(3);
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    let k = cluster.start_joining(1);
    eventually("it waits, and says for what", || {
        let answer = get(&cluster.url(k, "/readyz"));
        let reason = answer.body["error"].as_str().unwrap_or_default();
        answer.status == 503 && reason.contains("kvctl member add n4")
    });
    let added = post(
        &cluster.url(2, "/v1/members"),
        &json!({ "name": "n4" }).to_string(),
    );
    assert_eq!(members(&added).len(), 4);
    eventually("it votes", || {
        members(&get(&cluster.url(0, "/v1/members")))[3] == ("n4".to_owned(), true)
    });
    eventually("it is ready", || get(&cluster.url(k, "/readyz")).status == 200);
    assert_eq!(cluster.get(k, "k").body["value"], "v");

    let to = json!({ "to": "n4" }).to_string();
    let moved = post(&cluster.url(0, "/v1/members/transfer-leader"), &to);
    assert_eq!(moved.status, 200, "{moved:?}");
    assert_eq!(cluster.wait_for_leader(Deadline::after(PATIENCE)), k);
    let removed = delete(&cluster.url(0, "/v1/members/n4"));
    assert_eq!(members(&removed).len(), 3, "the leader handed over and left");
    eventually("it says that it was removed", || {
        let ready = cluster.node(k).ready();
        ready.is_err_and(|reason| reason.contains("removed") && reason.contains("kvctl member add n4"))
    });
    assert_eq!(get(&cluster.url(k, "/healthz")).status, 200);
    assert_eq!(cluster.set(1, "k", "w").status, 200);
}

#[test]
fn what_is_refused_says_why() {
    let cluster = start_nodes(3);
    let url = |path: &str| cluster.url(0, path);
    let unknown = delete(&url("/v1/members/n9"));
    assert!(refusal(&unknown).contains("no member is named n9"));
    let silent = post(&url("/v1/members"), &json!({ "name": "n4" }).to_string());
    assert!(refusal(&silent).contains("--join"));
    let alive = post(&url("/v1/members/n2/replace"), "");
    assert!(refusal(&alive).contains("still running"));
    let votes = post(&url("/v1/members/n2/promote"), "");
    assert!(refusal(&votes).contains("already a voter"));
    for (answer, status) in [
        (post(&url("/v1/members"), "{}"), 400),
        (delete(&url("/v1/members/n2?really=true")), 400),
        (delete(&url("/v1/members")), 405),
        (get(&url("/v1/members/n2")), 405),
        (get(&url("/v1/nothing")), 404),
    ] {
        assert_eq!(
            (answer.status, &answer.body["code"]),
            (status, &json!("bad_request"))
        );
    }
}

#[test]
fn reads_say_what_they_rest_on() {
    let cluster = start_nodes(1);
    cluster.set(0, "k", "v");
    let stale = get(&cluster.url(0, "/get?key=k&consistency=stale"));
    assert_eq!(stale.body["value"], "v");
    assert_eq!(stale.headers["raftkv-read-basis"], "local");
    assert_eq!(stale.headers["raftkv-leader-contact-ms"], "0");
    assert!(stale.headers.contains_key("raftkv-applied-index"));
    let leased = get(&cluster.url(0, "/get?key=nothing&consistency=leader_lease"));
    assert_eq!(leased.status, 404);
    assert_eq!(
        leased.headers["raftkv-read-basis"], "read_index",
        "leases are off"
    );
}
