//! Tests of `/v1/kv` and the description of the API, over real sockets.

use raftkv_harness::{agent, delete, get, post};
use serde_json::{Value, json};

use crate::start_nodes;

/// An answer whose body is not JSON.
struct Plain {
    status: u16,
    body: Vec<u8>,
    headers: ureq::http::HeaderMap,
}

impl Plain {
    fn of(response: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Plain {
        let mut response = response.expect("an answer");
        Plain {
            status: response.status().as_u16(),
            body: response.body_mut().read_to_vec().expect("a body"),
            headers: response.headers().clone(),
        }
    }

    fn get(url: &str, fields: &[(&str, &str)]) -> Plain {
        let request = fields.iter().fold(agent().get(url), |request, (name, value)| {
            request.header(*name, *value)
        });
        Plain::of(request.call())
    }

    fn put(url: &str, fields: &[(&str, &str)], value: &[u8]) -> Plain {
        let request = fields.iter().fold(agent().put(url), |request, (name, value)| {
            request.header(*name, *value)
        });
        Plain::of(request.send(value))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("text"))
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

fn keys(listing: &Value) -> Vec<&str> {
    let kvs = listing["kvs"].as_array().expect("a list");
    kvs.iter().map(|kv| kv["key"].as_str().expect("text")).collect()
}

#[test]
fn a_read_by_age_names_the_time_of_the_state_and_refuses_what_was_before_the_cluster() {
    let cluster = start_nodes(1);
    let url = cluster.url(0, "/v1/kv/k");
    assert_eq!(Plain::put(&url, &[], b"value").status, 200);
    for url in [format!("{url}?ago=0s"), cluster.url(0, "/get?key=k&ago=0s")] {
        let read = Plain::get(&url, &[]);
        assert_eq!(
            (read.status, read.header("raftkv-read-revision")),
            (200, Some("2"))
        );
        let time = read.header("raftkv-read-time").expect("it is named");
        assert!(time.starts_with("20") && time.ends_with('Z'), "{time}");
    }
    let before = Plain::get(&format!("{url}?ago=1h"), &[]);
    assert_eq!(
        (before.status, &before.json()["code"]),
        (400, &json!("compacted"))
    );
}

#[test]
fn a_value_is_the_body_and_its_record_stands_in_the_headers() {
    let cluster = start_nodes(1);
    let url = cluster.url(0, "/v1/kv/a/b%2Fc%20d");
    let value = b"\0\xff any bytes";
    let put = Plain::put(&url, &[], value);
    assert_eq!(put.status, 200, "{}", put.json());
    let revision = put.json()["revision"].as_u64().expect("a revision");
    let tag = put.header("etag").expect("an ETag").to_owned();
    let epoch = put.header("raftkv-history-epoch").expect("an epoch");
    assert_eq!(tag, format!("\"{epoch}.{revision}\""));

    let read = Plain::get(&url, &[]);
    assert_eq!((read.status, &read.body[..]), (200, &value[..]));
    assert_eq!(read.header("etag"), Some(&*tag));
    assert_eq!(read.header("content-type"), Some("application/octet-stream"));
    assert_eq!(read.header("raftkv-version"), Some("1"));
    assert_eq!(
        read.header("raftkv-create-revision"),
        Some(&*revision.to_string())
    );
    // The short calls access the same key.
    let short = get(&cluster.url(0, "/get?key=a/b/c%20d"));
    assert_eq!(short.body["revision"], revision);

    let known = Plain::get(&url, &[("if-none-match", &tag)]);
    assert_eq!((known.status, known.body.len()), (304, 0));
    assert_eq!(Plain::get(&url, &[("if-match", &tag)]).status, 200);
    // A tag of another cluster, in which the key has the same revision.
    let foreign = format!("\"{}.{revision}\"", 1_u64 << 52);
    assert_eq!(Plain::get(&url, &[("if-none-match", &foreign)]).status, 200);
    let refused = Plain::put(&url, &[("if-match", &foreign)], b"lost");
    assert_eq!(refused.json()["revision"], revision, "{}", refused.json());
    let made_of_a_number = format!("\"{revision}\"");
    assert_eq!(Plain::get(&url, &[("if-match", &made_of_a_number)]).status, 200);
    let other = Plain::get(&url, &[("if-match", "\"1\"")]);
    assert_eq!(other.status, 412);
    assert_eq!(other.json()["revision"], revision);
    let newer = Plain::put(&url, &[("if-match", &tag)], b"2");
    assert_eq!(newer.status, 200);
    let stale = Plain::put(&url, &[("if-match", &tag)], b"3");
    assert_eq!(stale.status, 412);
    assert_eq!(stale.json()["code"], "revision_mismatch");
    assert_eq!(stale.json()["revision"], newer.json()["revision"]);
    let taken = Plain::put(&url, &[("if-none-match", "*")], b"4");
    assert_eq!(taken.status, 412);
    let past = Plain::get(&format!("{url}?revision={revision}"), &[]);
    assert_eq!((past.status, &past.body[..]), (200, &value[..]));
    assert_eq!(Plain::get(&url, &[]).body, b"2");

    let deleted = delete(&url);
    assert_eq!((deleted.status, &deleted.body["deleted"]), (200, &json!(true)));
    let gone = Plain::get(&url, &[("if-match", &tag)]);
    assert_eq!(gone.status, 404);
    assert_eq!(gone.json()["code"], "key_not_found");
    assert_eq!(delete(&url).body["deleted"], false);
}

#[test]
fn a_range_is_listed_whole_or_in_pages_of_one_state() {
    let cluster = start_nodes(3);
    for number in 0..7 {
        assert_eq!(cluster.set(0, &format!("l/{number}"), "v").status, 200);
    }
    assert_eq!(cluster.set(0, "m", "other").status, 200);
    let url = |k, query: &str| cluster.url(k, &format!("/v1/kv?prefix=l/{query}"));
    let whole = get(&url(1, ""));
    assert_eq!(whole.status, 200);
    assert_eq!(
        keys(&whole.body),
        ["l/0", "l/1", "l/2", "l/3", "l/4", "l/5", "l/6"]
    );
    assert_eq!(whole.body["kvs"][0]["version"], 1);
    assert_eq!(whole.body["cursor"], Value::Null);
    assert_eq!(keys(&get(&url(1, "&reverse&limit=2")).body), ["l/6", "l/5"]);
    assert_eq!(get(&url(0, "&count_only")).body["count"], 7);
    let bare = get(&url(2, "&keys_only&limit=1")).body;
    assert_eq!(
        (bare["kvs"][0]["key"].as_str(), &bare["kvs"][0]["value"]),
        (Some("l/0"), &Value::Null)
    );

    let first = get(&url(0, "&limit=3"));
    let cursor = first.body["cursor"].as_str().expect("there is more").to_owned();
    // Changes between the pages are not visible, and another node can continue.
    assert_eq!(cluster.set(0, "l/4", "new").status, 200);
    assert_eq!(delete(&cluster.url(0, "/delete?key=l/5")).status, 200);
    let second = get(&url(1, &format!("&limit=3&cursor={cursor}")));
    assert_eq!(second.status, 200, "{}", second.body);
    assert_eq!(keys(&second.body), ["l/3", "l/4", "l/5"]);
    assert_eq!(second.body["kvs"][1]["value"], "v");
    assert_eq!(second.body["revision"], first.body["revision"]);

    let lines = Plain::get(&url(0, ""), &[("accept", "application/x-ndjson")]);
    assert_eq!(lines.header("content-type"), Some("application/x-ndjson"));
    let lines: Vec<Value> = String::from_utf8(lines.body)
        .expect("text")
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(lines.len(), 6);
    assert_eq!(lines[4]["value"], "new");
}

#[test]
fn a_path_that_a_client_shortened_deletes_no_more_than_one_key() {
    let cluster = start_nodes(1);
    for key in ["home/a", "home/.x", "b"] {
        assert_eq!(cluster.set(0, key, "v").status, 200);
    }
    // Paths that result from `/v1/kv/home/.?prefix`, `/v1/kv/home/..?prefix` and `/v1/kv/.?prefix`; the last
    // one is shortened by a proxy that removes slashes.
    for path in [
        "/v1/kv/home/?prefix",
        "/v1/kv/home/?prefix=true",
        "/v1/kv/?prefix",
        "/v1/kv?prefix",
    ] {
        let refused = delete(&cluster.url(0, path));
        assert!(matches!(refused.status, 400 | 404), "{path}: {refused:?}");
        assert_eq!(refused.body["code"], "bad_request", "{path}");
    }
    let hint = delete(&cluster.url(0, "/v1/kv/home/?prefix")).body["error"].to_string();
    assert!(hint.contains("DELETE /v1/kv?prefix=P"), "{hint}");
    assert_eq!(get(&cluster.url(0, "/v1/kv?prefix=&count_only")).body["count"], 3);
    let by_query = delete(&cluster.url(0, "/v1/kv?prefix=home/."));
    assert_eq!((by_query.status, &by_query.body["deleted"]), (200, &json!(1)));
    assert_eq!(
        delete(&cluster.url(0, "/v1/kv?prefix=&all=true")).body["deleted"],
        2,
        "all keys"
    );
}

#[test]
fn bad_requests_learn_what_is_wrong() {
    let cluster = start_nodes(1);
    for (path, expected) in [
        ("/v1/kv?prefix=a&from=b", "exclude each other"),
        ("/v1/kv?limit=-1", "limit is not a whole number"),
        ("/v1/kv?cursor=zz", "cursor"),
        ("/v1/kv?keys_only&count_only", "exclude each other"),
        ("/v1/kv?perfix=a", "unknown query parameter \"perfix\""),
        ("/v1/kv/k?limit=1", "only supported with ?prefix"),
        ("/v1/kv/k?revision=1&ago=5m", "exclude each other"),
        ("/v1/kv/k?ago=5", "is not a duration"),
        ("/v1/kv/k%2", "invalid percent-escape"),
        ("/v1/kv/k?revision=999999", "revision"),
    ] {
        let answer = get(&cluster.url(0, path));
        assert_eq!(answer.status, 400, "{path}: {}", answer.body);
        let error = answer.body["error"].as_str().expect("a sentence");
        assert!(error.contains(expected), "{path}: {error}");
    }
    for (fields, expected) in [
        (&[("if-match", "7")][..], "an ETag that this server has not sent"),
        (&[("if-none-match", "\"7\"")], "the key must not exist"),
    ] {
        let answer = Plain::put(&cluster.url(0, "/v1/kv/k"), fields, b"v");
        assert_eq!(answer.status, 400);
        let error = answer.json()["error"].to_string();
        assert!(error.contains(expected), "{error}");
    }
    let nothing = delete(&cluster.url(0, "/v1/kv"));
    assert_eq!(nothing.status, 400, "no range: nothing may be deleted");
    let wrong = post(&cluster.url(0, "/v1/kv/k"), "v");
    assert_eq!(wrong.status, 405);
    assert!(wrong.headers["allow"].to_str().expect("text").contains("PUT"));
}

#[test]
fn the_description_names_what_is_served() {
    let cluster = start_nodes(1);
    let answer = get(&cluster.url(0, "/openapi.json"));
    assert_eq!(answer.body["openapi"], "3.1.0");
    let paths = answer.body["paths"].as_object().expect("paths");
    assert!(paths.len() > 15, "{}", paths.len());
    for (path, methods) in paths {
        let path = path
            .replace("{key}", "k")
            .replace("{id}", "1")
            .replace("{name}", "n");
        // A method that no path supports is refused with the list of this path's methods.
        let request = ureq::http::Request::builder()
            .method("PATCH")
            .uri(cluster.url(0, &path));
        let answer = agent()
            .run(request.body(()).expect("a request"))
            .expect("an answer");
        assert_eq!(answer.status(), 405, "{path}");
        let allowed = answer.headers()["allow"].to_str().expect("text").to_lowercase();
        let allowed: Vec<&str> = allowed
            .split(',')
            .filter(|method| !["head", "options"].contains(method))
            .collect();
        let mut described: Vec<&str> = methods
            .as_object()
            .expect("methods")
            .keys()
            .map(String::as_str)
            .collect();
        described.retain(|name| ["get", "put", "post", "delete"].contains(name));
        let sorted = |mut names: Vec<&str>| {
            names.sort_unstable();
            names.join(",")
        };
        assert_eq!(sorted(allowed), sorted(described), "{path}");
    }
}

#[test]
fn reads_return_the_remaining_time_to_live_on_request() {
    let cluster = start_nodes(1);
    let read = |path: &str| Plain::get(&cluster.url(0, path), &[]);
    for path in ["/v1/kv/k/a", "/v1/kv/k/b?ttl=1h"] {
        assert_eq!(Plain::put(&cluster.url(0, path), &[], b"v").status, 200);
    }
    let is_an_hour = |seconds: Option<f64>| seconds > Some(3000.0) && seconds <= Some(3600.0);
    for path in ["/v1/kv?with_ttl", "/v1/kv/k/?prefix&limit=5&keys_only&with_ttl"] {
        let kvs = &read(path).json()["kvs"];
        assert_eq!(kvs[0].get("remaining_seconds"), None, "{kvs}");
        assert!(is_an_hour(kvs[1]["remaining_seconds"].as_f64()), "{kvs}");
    }
    assert!(is_an_hour(
        read("/get?key=k/b&with_ttl").json()["remaining_seconds"].as_f64()
    ));
    let header = |path| read(path).header("raftkv-remaining-seconds")?.parse().ok();
    assert!(is_an_hour(header("/v1/kv/k/b?with_ttl")));
    assert_eq!(header("/v1/kv/k/a?with_ttl"), None);
    assert_eq!(read("/get?key=k/b").json().get("remaining_seconds"), None);
    assert_eq!(read("/v1/kv/k/c?with_ttl").status, 404);
}

#[test]
fn json_is_read_as_editors_and_other_languages_write_it() {
    let cluster = start_nodes(1);
    assert_eq!(cluster.set(0, "k", "1").revision(), Some(2));
    let body = concat!(
        '\u{feff}',
        r#"{"key":"k","value":"2","if_revision":2.0,"lease":null}"#,
        "\r\n"
    );
    assert_eq!(post(&cluster.url(0, "/set"), body).status, 200);
    assert_eq!(
        post(&cluster.url(0, "/set"), body).status,
        409,
        "the condition counts"
    );
}

#[test]
fn a_write_through_a_proxy_that_drops_the_host_is_refused_with_the_fix() {
    let cluster = start_nodes(1);
    let (url, origin) = (cluster.url(0, "/v1/kv/k"), ("origin", "https://kv.example"));
    let refused = Plain::put(&url, &[origin], b"v");
    assert_eq!(refused.status, 403);
    assert!(
        refused.json()["error"]
            .to_string()
            .contains("proxy_set_header Host")
    );
}

#[test]
fn an_empty_prefix_or_start_changes_nothing_without_all() {
    let cluster = start_nodes(1);
    let before = cluster.set(0, "a", "old").body["revision"].clone();
    cluster.set(0, "a", "new");
    cluster.set(0, "b", "new");
    let send = |path, body: Value| post(&cluster.url(0, path), &body.to_string());
    let txn = |keys: Value| {
        send(
            "/v1/txn",
            json!({"then": [{"txn": {"then": [{"delete": keys}]}}]}),
        )
    };
    let undo = |apply: bool, all: Option<bool>| {
        let body = json!({"prefix": "", "to_revision": before, "apply": apply, "all": all});
        send("/v1/undo", body)
    };
    for refused in [
        delete(&cluster.url(0, "/v1/kv?prefix=")),
        delete(&cluster.url(0, "/v1/kv?prefix=&all=false")),
        delete(&cluster.url(0, "/v1/kv?from=&to=c")),
        txn(json!({"prefix": ""})),
        txn(json!({"from": "", "to": "c"})),
        undo(true, None),
    ] {
        assert_eq!(refused.status, 400, "{refused:?}");
        assert!(
            refused.body["error"].to_string().contains("set all to true"),
            "{refused:?}"
        );
    }
    assert_eq!(
        undo(false, None).body["deleted"],
        1,
        "a dry run needs no confirmation"
    );
    assert_eq!(undo(true, Some(true)).body["deleted"], 1);
    assert_eq!(cluster.get(0, "a").body["value"], "old");
    assert_eq!(txn(json!({"prefix": "", "all": true})).status, 200);
    assert_eq!(cluster.get(0, "a").status, 404);
}
