//! Lease ids that clients choose.

use raftkv_etcd::messages::*;
use raftkv_harness::{block_on, get, ok};

use super::{Etcd, message};
use crate::start_nodes;

const IDS: [i64; 6] = [i64::MIN, -175, -1, 1, 7_587_869_753_218_891_000, i64::MAX];

async fn grant(etcd: &Etcd, id: i64) -> i64 {
    let request = LeaseGrantRequest { ttl: 900, id };
    let granted = etcd.call::<LeaseResponse>("Lease/LeaseGrant", request).await;
    granted.expect("a lease").id
}

#[test]
fn every_id_survives_a_crash_and_compares_as_a_signed_number() {
    let mut cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        for id in IDS {
            assert_eq!(grant(&etcd, id).await, id);
            let put = message!(PutRequest {
                key: id.to_string(),
                lease: id
            });
            etcd.call::<Done>("KV/Put", put).await.unwrap();
        }
    });
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let listed: LeaseLeasesResponse = etcd.call("Lease/LeaseLeases", Empty {}).await.unwrap();
        let mut listed = Vec::from_iter(listed.leases.iter().map(|lease| lease.id));
        listed.sort_unstable();
        assert_eq!(listed, IDS);
        // The key `0` does not exist, and so has the lease 0.
        for id in IDS.into_iter().chain([0]) {
            for lease in [-175, 0, 1] {
                for (result, expected) in [
                    (CompareResult::Less, id < lease),
                    (CompareResult::Equal, id == lease),
                    (CompareResult::Greater, id > lease),
                ] {
                    let compare = message!(Compare {
                        key: id.to_string(),
                        target: CompareTarget::Lease as i32,
                        result: result as i32,
                        lease: lease
                    });
                    let txn = message!(TxnRequest { compare: [compare] });
                    let response: TxnResponse = etcd.call("KV/Txn", txn).await.unwrap();
                    assert_eq!(response.succeeded, expected, "{id} {result:?} {lease}");
                }
            }
        }
        let lock = LockRequest {
            name: "L".into(),
            lease: -175,
        };
        let held: LockResponse = etcd.0.call("/v3lockpb.Lock/Lock", &lock).await.unwrap();
        assert_eq!(held.key, "L/-af");
    });
    let shown = get(&cluster.url(0, "/v1/leases/ffffffffffffffff"));
    assert_eq!(shown.body["key_count"], 1, "{shown:?}");
    ok(cluster.kvctl().run(&["lease", "revoke", "ffffffffffffffff"]));
    assert_eq!(cluster.get(0, "-1").status, 404);
}

#[test]
fn an_id_of_the_server_is_positive_and_can_be_granted_again() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let own = grant(&etcd, 0).await;
        etcd.call::<Done>("Lease/LeaseRevoke", Lease { id: own })
            .await
            .unwrap();
        assert_eq!(grant(&etcd, own).await, own);
        let mut ids = vec![own];
        for _ in 0..30 {
            let id = grant(&etcd, 0).await;
            // A neighbour of a known id would be easy to guess.
            let is_far = ids.iter().all(|other| other.abs_diff(id) > 1000);
            assert!(id >= 1 << 60 && is_far, "{id}");
            ids.push(id);
        }
    });
}
