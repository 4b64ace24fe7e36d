//! Leases, sessions and idempotency keys are charged to their users, and an administrator sees and frees them.

use raftkv_client::{Client, LeaseId};
use raftkv_etcd::Channel;
use raftkv_etcd::messages::{Lease, LeaseResponse};
use raftkv_harness::{Cluster, PATIENCE, agent, block_on, ok};
use raftkv_protocol::Owner;
use serde_json::{Value, json};

use super::rate_limits::{as_root, run};
use super::{assert_denied, start};
use crate::start_nodes;

/// A node, with the tokens of the users `guest` and `billing`. They may write below `app/`.
pub(super) fn with_users() -> (Cluster, [String; 2]) {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    ok(as_root(&cluster, "role add app"));
    ok(as_root(&cluster, "role grant app read,write --prefix app/"));
    let tokens = ["guest", "billing"].map(|name| {
        ok(as_root(
            &cluster,
            &format!("user add {name} --role app --no-password"),
        ));
        ok(as_root(&cluster, &format!("token issue {name}")))
            .trim()
            .to_owned()
    });
    (cluster, tokens)
}

fn call(cluster: &Cluster, token: &str, path: &str, body: &Value) -> (u16, Value) {
    let mut request = agent().post(cluster.url(0, path));
    if path == "/set" {
        request = request.header("idempotency-key", "first");
    }
    let request = request.header("authorization", format!("Bearer {token}"));
    let mut response = request.send(body.to_string()).expect("an answer");
    let body = response.body_mut().read_to_vec().expect("a body");
    (
        response.status().as_u16(),
        serde_json::from_slice(&body).expect("JSON"),
    )
}

/// Grants a lease. With the id 0 the node chooses one.
fn grant(cluster: &Cluster, token: &str, id: u64) -> u64 {
    let (_, granted) = call(
        cluster,
        token,
        "/v3/lease/grant",
        &json!({"ID": id.to_string(), "TTL": 3600}),
    );
    granted["ID"]
        .as_str()
        .and_then(|id| id.parse().ok())
        .expect("an id")
}

/// The rows of `kvctl quota list`, without that of the rest.
fn rows(printed: &str) -> Vec<String> {
    let rows = printed.lines().filter(|line| !line.starts_with('-'));
    rows.map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
        .collect()
}

#[test]
fn an_administrator_sees_and_frees_what_a_user_holds() {
    let (cluster, [guest, billing]) = with_users();
    let as_user = |token: &str, line: &str| run(&cluster.kvctl(), &format!("--token {token} {line}"));
    let kept = grant(&cluster, &billing, 0);
    block_on(async {
        let builder = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
        let client = builder.token(&guest).build().expect("a client");
        // The ids are in the range of the other user, and fill more than one page.
        let ids = (0..1001).map(|number| LeaseId(Owner::of("billing").id(number)));
        let grants = ids.map(|id| client.grant_lease_with_id(id, PATIENCE * 100));
        let leases = futures_util::future::try_join_all(grants).await.expect("granted");
        client
            .set("app/leased", "v")
            .lease(leases[0].id)
            .await
            .expect("set");
    });
    assert_eq!(
        call(&cluster, &guest, "/set", &json!({"key": "app/k", "value": "v"})).0,
        200
    );
    let list = || rows(&ok(as_root(&cluster, "quota list")));
    assert_eq!(list(), ["guest 1001 1 1", "billing 1 0 0"]);
    assert_denied(&as_user(&billing, "quota list"));
    assert_denied(&as_user(&billing, "quota release guest"));

    ok(as_root(&cluster, "user delete guest"));
    let listed = list();
    let hash = listed[0].split(' ').next().expect("a name");
    assert!(hash.starts_with("hash:"), "{listed:?}");
    let released = ok(as_root(&cluster, &format!("quota release {hash}")));
    assert_eq!(
        released,
        "1001 leases revoked, 1 key deleted, 1 session closed, 1 idempotency key dropped\n"
    );
    assert_eq!(list(), ["billing 1 0 0"]);
    ok(as_user(&billing, &format!("lease renew {}", LeaseId(kept))));
    assert!(ok(as_root(&cluster, "quota release billing")).starts_with("1 lease revoked"));
    assert!(
        as_root(&cluster, "quota release biling")
            .stderr
            .contains("nothing is charged to this name")
    );
}

#[test]
fn a_client_of_the_access_file_is_charged_for_a_shared_lease() {
    let (cluster, certificates) = start(1);
    for id in [1, 2] {
        let body = json!({"ID": id, "TTL": 3600}).to_string();
        let granted = certificates.https(
            Some("alice"),
            cluster.node(0).http_port(),
            "POST /v3/lease/grant",
            &body,
        );
        assert!(granted.expect("an answer").0.contains("200"));
    }
    let listed = certificates.kvctl(&cluster.native_ports(), Some("client"), &["quota", "list"]);
    assert_eq!(rows(&ok(listed)), ["alice 2 0 0"]);
}

#[test]
fn a_user_can_neither_guess_nor_list_the_lease_of_another() {
    let (cluster, [guest, billing]) = with_users();
    let ids = [&guest, &billing, &billing].map(|token| grant(&cluster, token, 0));
    assert_eq!(ids.map(|id| id >> 60), [1; 3], "all other bits are random");
    assert_ne!(ids[1] >> 32, ids[2] >> 32);
    let (_, listed) = call(&cluster, &guest, "/v3/lease/leases", &json!({}));
    assert_eq!(listed["leases"], json!([{"ID": ids[0].to_string()}]));
}

#[test]
fn a_user_with_the_rate_0_renews_and_revokes_only_its_own_leases() {
    let (cluster, [guest, billing]) = with_users();
    // The range of a chosen id says nothing about its user.
    let own = [0, Owner::of("billing").id(1)].map(|id| grant(&cluster, &guest, id));
    let root = cluster.token().expect("a token");
    let foreign = [(&*billing, 0), (&*billing, Owner::of("guest").id(1)), (root, 7)];
    let foreign = foreign.map(|(token, id)| grant(&cluster, token, id));
    block_on(async {
        let tcp = tokio::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).await;
        let channel = Channel::new(tcp.expect("a socket"), cluster.url(0, "")).await;
        let mut channel = channel.expect("HTTP/2");
        channel.metadata.insert("token", guest.parse().expect("a token"));
        let [own, foreign] = [own[0], foreign[0]].map(|id| Lease { id: id.cast_signed() });
        let stream = channel
            .stream("/etcdserverpb.Lease/LeaseKeepAlive", &foreign)
            .await;
        let mut stream = stream.expect("a stream");
        assert!(
            stream.next::<LeaseResponse>().await.is_ok(),
            "users can share a lease"
        );

        ok(as_root(&cluster, "limit set --for-user guest --rate 0"));
        stream
            .send(&own)
            .and_then(|()| stream.send(&foreign))
            .expect("sent");
        let renewed = stream
            .next::<LeaseResponse>()
            .await
            .expect("no error")
            .expect("more");
        assert_eq!((renewed.id, renewed.ttl), (own.id, 3600));
        let refused = stream.next::<LeaseResponse>().await.expect_err("a refusal");
        assert_eq!(refused.message, "etcdserver: too many requests");
    });
    for (ids, status) in [(&foreign[..], 429), (&own, 200)] {
        for id in ids {
            let renewal = format!("/v1/leases/{}/renew", LeaseId(*id));
            assert_eq!(call(&cluster, &guest, &renewal, &json!({})).0, status, "{id:x}");
            let lease = json!({"ID": id.to_string()});
            assert_eq!(
                call(&cluster, &guest, "/v3/lease/revoke", &lease).0,
                status,
                "{id:x}"
            );
        }
    }
}
