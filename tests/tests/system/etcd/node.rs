//! Permissions, disk space, leadership, and the locks and elections that the node runs for its clients.

mod members;

use raftkv_etcd::Code;
use raftkv_etcd::messages::*;
use raftkv_harness::{Deadline, block_on};
use raftkv_tls::token::TokenHash;

use super::{Etcd, WATCH, filled, message, next, wait_for_metric};
use crate::{start_nodes, start_nodes_with};

#[test]
fn a_token_is_the_password_and_its_permissions_apply_until_it_is_revoked() {
    let directory = tempfile::tempdir().unwrap();
    let access = directory.path().join("access");
    std::fs::write(
        &access,
        format!("alice read,write k\nalice token {}\n", TokenHash::of(b"secret")),
    )
    .unwrap();
    let cluster = start_nodes_with(1, &["--access", access.to_str().unwrap()]);
    block_on(async {
        let mut etcd = Etcd::of(&cluster, 0).await;
        assert_eq!(
            etcd.call::<Done>("KV/Range", filled()).await.unwrap_err().message,
            "etcdserver: user name is empty"
        );
        let log_in = async |name: &str, password: &str| {
            etcd.call::<AuthenticateResponse>(
                "Auth/Authenticate",
                AuthenticateRequest {
                    name: name.into(),
                    password: password.into(),
                },
            )
            .await
        };
        for (name, password) in [("alice", "guess"), ("bob", "secret")] {
            assert_eq!(
                log_in(name, password).await.unwrap_err().code,
                Code::InvalidArgument
            );
        }
        let token = log_in("alice", "secret").await.unwrap().token;
        etcd.0.metadata.insert("token", token.parse().unwrap());
        let revision = etcd.put("k", "v").await;
        let history = raftkv_harness::agent()
            .get(cluster.url(0, "/v1/history?key=k"))
            .header("authorization", "Bearer secret");
        assert!(
            history
                .call()
                .unwrap()
                .body_mut()
                .read_to_string()
                .unwrap()
                .contains(r#""author":"alice""#)
        );
        let past = message!(RequestOp {
            request_range: message!(RangeRequest {
                key: "x",
                revision: revision
            })
        });
        for refused in [
            etcd.call::<Done>("KV/Put", message!(PutRequest { key: "x" }))
                .await,
            etcd.call("KV/Range", message!(RangeRequest { key: "x" })).await,
            etcd.call(
                "KV/Range",
                message!(RangeRequest {
                    key: "k",
                    range_end: "\0"
                }),
            )
            .await,
            etcd.call("KV/Txn", message!(TxnRequest { success: [past] }))
                .await,
            etcd.call("KV/Compact", CompactionRequest { revision }).await,
            etcd.call("Maintenance/HashKV", Empty {}).await,
            etcd.call("Lease/LeaseLeases", Empty {}).await,
        ] {
            assert_eq!(refused.unwrap_err().message, "etcdserver: permission denied");
        }
        let forbidden = message!(WatchRequest {
            create_request: message!(WatchCreateRequest { key: "x" })
        });
        let refused = next(&mut etcd.0.stream(WATCH, &forbidden).await.unwrap()).await;
        assert!(refused.canceled && refused.cancel_reason.ends_with("etcdserver: permission denied"));
        let mut watch = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        std::fs::write(&access, "alice read,write k\n").unwrap();
        assert_eq!(
            watch.next::<WatchResponse>().await.unwrap_err().code,
            Code::Unavailable
        );
        assert_eq!(
            etcd.call::<Done>("KV/Range", filled()).await.unwrap_err().code,
            Code::Unauthenticated
        );
    });
}

#[test]
fn a_full_disk_refuses_puts_and_raises_the_alarm() {
    let cluster = start_nodes_with(1, &["--disk-reserve-mib", "1048576"]);
    wait_for_metric(&cluster, "raftkv_disk_is_low 1");
    let health = raftkv_harness::get(&cluster.url(0, "/health"));
    assert_eq!(
        (health.status, health.body["reason"].as_str()),
        (503, Some("ALARM NOSPACE"))
    );
    for path in [
        "/health?exclude=NOSPACE&serializable=true",
        "/livez/serializable_read",
        "/readyz/serializable_read",
        "/readyz/linearizable_read",
        "/readyz/data_corruption",
        "/readyz/non_learner",
    ] {
        let answer = raftkv_harness::agent().get(cluster.url(0, path)).call();
        assert_eq!(answer.unwrap().status(), 200, "{path}");
    }
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let refused = etcd
            .call::<Done>("KV/Put", message!(PutRequest { key: "k" }))
            .await
            .unwrap_err();
        assert_eq!(refused.message, "etcdserver: mvcc: database space exceeded");
        let found: AlarmResponse = etcd.call("Maintenance/Alarm", Empty {}).await.unwrap();
        assert_eq!(
            found.alarms,
            [AlarmMember {
                member_id: found.header.unwrap().member_id,
                alarm: AlarmType::NoSpace as i32
            }]
        );
    });
}

#[test]
fn the_leader_moves_leadership() {
    let cluster = start_nodes(2);
    let leader = cluster.wait_for_leader(Deadline::seconds(60));
    block_on(async {
        let (old, new) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, 1 - leader).await,
        );
        let health: HealthCheckResponse = new
            .0
            .call("/grpc.health.v1.Health/Check", &Empty {})
            .await
            .unwrap();
        assert_eq!(health.status, ServingStatus::Serving as i32);
        let target_id = new.range(filled()).await.header.unwrap().member_id;
        let transfer = async |at: &Etcd| {
            at.call::<Done>("Maintenance/MoveLeader", MoveLeaderRequest { target_id })
                .await
        };
        assert_eq!(
            transfer(&new).await.unwrap_err().message,
            "etcdserver: not leader"
        );
        transfer(&old).await.unwrap();
        assert_eq!(
            new.call::<StatusResponse>("Maintenance/Status", Empty {})
                .await
                .unwrap()
                .leader,
            target_id
        );
    });
}

#[test]
fn candidates_lead_in_turn_and_a_cancelled_or_expired_one_leaves_the_queue() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut queue = etcd
            .watch(message!(WatchCreateRequest {
                key: "e/",
                range_end: "e0"
            }))
            .await;
        let mut leaders = etcd
            .0
            .stream(
                "/v3electionpb.Election/Observe",
                &LeaderRequest { name: "e".into() },
            )
            .await
            .unwrap();
        let mut observed = async || {
            leaders
                .next::<LeaderResponse>()
                .await
                .unwrap()
                .unwrap()
                .kv
                .unwrap()
                .value
        };
        #[expect(
            clippy::async_yields_async,
            reason = "the call continues after the candidate has queued"
        )]
        let mut campaign = async |lease: i64| {
            etcd.call::<Done>("Lease/LeaseGrant", LeaseGrantRequest { ttl: 600, id: lease })
                .await
                .unwrap();
            let (channel, request) = (
                etcd.0.clone(),
                CampaignRequest {
                    name: "e".into(),
                    lease,
                    value: lease.to_string().into(),
                },
            );
            let call = tokio::spawn(async move {
                channel
                    .call::<CampaignResponse>("/v3electionpb.Election/Campaign", &request)
                    .await
            });
            next(&mut queue).await;
            call
        };
        let leader = campaign(1).await.await.unwrap().unwrap().leader;
        let (cancelled, expired, last) = (campaign(2).await, campaign(3).await, campaign(4).await);
        assert_eq!(observed().await, "1");
        cancelled.abort();
        assert_eq!(next(&mut queue).await.events[0].kv.as_ref().unwrap().key, "e/2");
        etcd.call::<Done>("Lease/LeaseRevoke", Lease { id: 3 })
            .await
            .unwrap();
        assert_eq!(
            expired.await.unwrap().unwrap_err().message,
            "mutex: session is expired"
        );
        let proclaim = ProclaimRequest {
            leader: leader.clone(),
            value: "again".into(),
        };
        let proclaim = async || {
            etcd.0
                .call::<Done>("/v3electionpb.Election/Proclaim", &proclaim)
                .await
        };
        proclaim().await.unwrap();
        assert!(!last.is_finished());
        etcd.0
            .call::<Done>("/v3electionpb.Election/Resign", &ResignRequest { leader })
            .await
            .unwrap();
        assert_eq!(last.await.unwrap().unwrap().leader.unwrap().key, "e/4");
        assert_eq!([observed().await, observed().await], ["again", "4"]);
        assert_eq!(proclaim().await.unwrap_err().message, "election: not leader");
    });
}

#[test]
fn hash_follows_the_latest_state_and_calls_are_counted_by_client_version() {
    let cluster = start_nodes(1);
    block_on(async {
        let mut etcd = Etcd::of(&cluster, 0).await;
        let before: HashResponse = etcd.call("Maintenance/Hash", Empty {}).await.unwrap();
        etcd.put("k", "v").await;
        etcd.0
            .metadata
            .insert("client-api-version", "3.6".parse().unwrap());
        let after: HashResponse = etcd.call("Maintenance/Hash", Empty {}).await.unwrap();
        let of_keys: HashKvResponse = etcd.call("Maintenance/HashKV", Empty {}).await.unwrap();
        assert!(before.hash != after.hash && after.hash == of_keys.hash);
        let _watch = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        for line in [
            "etcd_debugging_mvcc_watcher_total 1",
            "etcd_debugging_mvcc_compact_revision 1",
            r#"etcd_server_client_requests_total{type="unary",client_api_version="unknown"} 2"#,
            r#"etcd_server_client_requests_total{type="unary",client_api_version="3.6"} 2"#,
            r#"etcd_server_client_requests_total{type="stream",client_api_version="3.6"} 1"#,
            r#"grpc_server_started_total{grpc_type="unary",grpc_service="etcdserverpb.Maintenance",grpc_method="Hash"} 2"#,
        ] {
            wait_for_metric(&cluster, line);
        }
    });
}
