//! The HTTP calls about users, roles and tokens, and the keys in a list of leases.

use raftkv_harness::{Cluster, HttpClient, PATIENCE, Reply, agent};
use serde_json::{Value, json};

use crate::start_nodes;

/// A client of one node.
pub(super) struct Caller(pub(super) HttpClient);

impl Caller {
    pub(super) fn new(cluster: &Cluster, node: usize, token: Option<&str>) -> Caller {
        Caller(HttpClient::with_token(
            cluster.node(node).http_port(),
            PATIENCE,
            token,
        ))
    }

    /// `None`: the password is refused.
    pub(super) fn log_in(cluster: &Cluster, node: usize, name: &str, password: &str) -> Option<Caller> {
        let body = json!({"name": name, "password": password});
        let reply = Caller::new(cluster, node, None).post("/v3/auth/authenticate", &body);
        Some(Caller::new(cluster, node, Some(reply.body["token"].as_str()?)))
    }

    pub(super) fn get(&self, path: &str) -> Reply {
        self.0.get_path(path).expect("an answer")
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Reply {
        self.0.post(path, body.to_string().as_bytes()).expect("an answer")
    }

    #[track_caller]
    pub(super) fn done(&self, path: &str, body: &Value) -> Value {
        let reply = self.post(path, body);
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.body
    }

    pub(super) fn issue(&self, user: &str) -> String {
        let issued = self.done("/v1/tokens", &json!({ "user": user }));
        issued["token"].as_str().expect("a token").to_owned()
    }
}

/// Adds the users root and alice, whose passwords are their names, and enables authentication. Returns a token of root.
pub(super) fn add_users(cluster: &Cluster) -> String {
    let anybody = Caller::new(cluster, 0, None);
    anybody.done("/v3/auth/role/add", &json!({"name": "app"}));
    // The keys are `app/` and `app0`.
    let permission = json!({"permType": "READ", "key": "YXBwLw==", "range_end": "YXBwMA=="});
    anybody.done("/v3/auth/role/grant", &json!({"name": "app", "perm": permission}));
    for (user, role) in [("root", "root"), ("alice", "app")] {
        anybody.done("/v3/auth/user/add", &json!({"name": user, "password": user}));
        anybody.done("/v3/auth/user/grant", &json!({"user": user, "role": role}));
    }
    let token = anybody.issue("root");
    anybody.done("/v3/auth/enable", &json!({}));
    token
}

#[test]
fn administrators_list_users_set_passwords_and_manage_tokens() {
    let cluster = start_nodes(1);
    let secret = add_users(&cluster);
    let root = Caller::new(&cluster, 0, Some(&secret));
    root.done(
        "/v3/auth/user/add",
        &json!({"name": "bot", "options": {"no_password": true}}),
    );
    let bot = |has_password| json!({"name": "bot", "roles": [], "has_password": has_password});
    let users = root.get("/v1/users").body;
    assert_eq!(
        users["users"][0],
        json!({"name": "alice", "roles": ["app"], "has_password": true})
    );
    assert_eq!(users["users"][1], bot(false));
    let permission = json!({"read": true, "write": false, "key": "app/", "range_end": "app0"});
    assert_eq!(
        root.get("/v1/roles").body,
        json!({"roles": [{"name": "app", "permissions": [permission]}]})
    );

    for (body, status) in [
        (json!({"user": "bot"}), 400),
        (json!({"user": "bot", "password": ""}), 400),
        (json!({"user": "nobody", "password": null}), 404),
        (json!({"user": "bot", "password": "new"}), 200),
    ] {
        assert_eq!(root.post("/v1/users/password", &body).status, status, "{body}");
    }
    assert!(Caller::log_in(&cluster, 0, "bot", "new").is_some());
    root.done("/v1/users/password", &json!({"user": "bot", "password": null}));
    assert_eq!(root.get("/v1/users").body["users"][1], bot(false));

    let wanted = json!({"user": "alice", "name": "..", "ttl_seconds": 3600});
    let issued = root.done("/v1/tokens", &wanted);
    assert_eq!(root.post("/v1/tokens", &wanted).status, 400, "the name is taken");
    let token = issued["token"].as_str().expect("a token");
    let alice = Caller::new(&cluster, 0, Some(token));
    let listed = root.get("/v1/tokens").body;
    assert!(issued["expires"].is_string() && !listed.to_string().contains(token));
    assert_eq!(listed["tokens"][0]["expires"], issued["expires"]);
    assert_eq!(alice.get("/v1/whoami").body["expires"], issued["expires"]);

    let revoke = |token: &str| {
        let request = agent().delete(cluster.url(0, "/v1/tokens?name=.."));
        let answer = request.header("authorization", format!("Bearer {token}")).call();
        answer.expect("an answer").status().as_u16()
    };
    for (caller, status) in [(&alice, 403), (&Caller::new(&cluster, 0, None), 401)] {
        for path in ["/v1/users", "/v1/roles", "/v1/tokens"] {
            assert_eq!(caller.get(path).status, status, "{path}");
        }
        assert_eq!(
            caller.post("/v1/tokens", &json!({"user": "alice"})).status,
            status
        );
        let own = json!({"user": "alice", "password": "stolen"});
        assert_eq!(caller.post("/v1/users/password", &own).status, status);
    }
    assert_eq!([revoke(token), revoke(&secret), revoke(&secret)], [403, 200, 404]);
    assert_eq!(alice.get("/v1/whoami").status, 401);
}

#[test]
fn a_list_of_leases_has_the_first_keys_of_a_bounded_page() {
    let cluster = start_nodes(1);
    let root = Caller::new(&cluster, 0, Some(&add_users(&cluster)));
    for id in 1..=101 {
        root.done(
            "/v1/leases",
            &json!({"id": format!("{id:x}"), "ttl_seconds": 3600}),
        );
    }
    for key in ["a", "b", "c", "d"] {
        root.done("/set", &json!({"key": key, "value": "", "lease": "1"}));
    }
    let page = root.get("/v1/leases?with_keys").body;
    assert_eq!(page["leases"].as_array().map(Vec::len), Some(100));
    assert_eq!(
        page["leases"][0]["keys"],
        json!([{"key": "a"}, {"key": "b"}, {"key": "c"}])
    );
    assert_eq!(page["leases"][0]["key_count"], 4);
    let cursor = page["cursor"].as_str().expect("a cursor");
    let last = root.get(&format!("/v1/leases?with_keys&cursor={cursor}")).body;
    assert_eq!(last["leases"][0]["id"], "0000000000000065");
    assert_eq!(last["cursor"], Value::Null);
    let alice = Caller::new(&cluster, 0, Some(&root.issue("alice")));
    assert_eq!(alice.get("/v1/leases?with_keys").status, 403);
}
