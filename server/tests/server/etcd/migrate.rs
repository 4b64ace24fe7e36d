//! `kvctl migrate`, with another raftkv as the source. `tests/etcd` migrates from etcd itself.

use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, Kvctl, Printed, block_on, eventually, ok};

use super::{Etcd, filled, message};
use crate::start_nodes;

fn finish(from: &Cluster, to: &Cluster, more: &[&str]) -> Printed {
    Kvctl::new(&to.native_ports())
        .run(&[&["migrate", "--finish", "--from-etcd", &from.url(0, "")], more].concat())
}

#[track_caller]
fn assert_refused(printed: &Printed, text: &str) {
    assert!(
        printed.code == Some(4) && printed.stderr.contains(text),
        "{printed:?}"
    );
}

#[test]
fn a_migration_survives_restarts_of_both_ends_and_keeps_leases() {
    let (mut from, to) = (start_nodes(1), start_nodes(1));
    block_on(async {
        let etcd = Etcd::of(&from, 0).await;
        etcd.fill(2500, 10).await;
        etcd.call::<Done>("Lease/LeaseGrant", LeaseGrantRequest { ttl: 900, id: 7 })
            .await
            .unwrap();
        etcd.call::<Done>(
            "KV/Put",
            message!(PutRequest {
                key: "k-leased",
                lease: 7
            }),
        )
        .await
        .unwrap();
    });
    let running = Kvctl::new(&to.native_ports()).start(&["migrate", "--from-etcd", &from.url(0, "")]);
    eventually("the copy", || to.get(0, "k02499").status == 200);
    from.node_mut(0).kill9();
    from.start_node(0);
    from.wait_until_ready();
    from.set(0, "k00001", "followed");
    eventually("the change", || to.get(0, "k00001").body["value"] == "followed");
    drop(running);
    from.node(0).http().delete("k00002").unwrap();
    // An empty variable gives the flag this value.
    let printed = finish(&from, &to, &["--etcd-user", ""]);
    assert!(
        printed.stderr.starts_with("kvctl: verified 2500 keys"),
        "{printed:?}"
    );
    block_on(async {
        let content = async |cluster| {
            let all = Etcd::of(cluster, 0).await.range(filled()).await.kvs;
            Vec::from_iter(all.into_iter().map(|kv| (kv.key, kv.value, kv.lease)))
        };
        assert!(content(&from).await == content(&to).await);
    });
    assert_refused(&finish(&from, &to, &[]), "already has keys");
}

#[test]
fn keys_of_others_are_replaced_only_on_request() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    from.set(0, "app/a", "1");
    from.set(0, "other", "of the source");
    to.set(0, "other", "of the destination");
    let running =
        Kvctl::new(&to.native_ports()).start(&["migrate", "-p", "app/", "--from-etcd", &from.url(0, "")]);
    eventually("the copy", || to.get(0, "app/a").status == 200);
    drop(running);
    assert_refused(&finish(&to, &to, &["-p", "app/"]), "another etcd cluster");
    to.set(0, "app/a", "changed");
    to.set(0, "app/b", "added");
    assert_refused(
        &finish(&from, &to, &["-p", "app/"]),
        "2 keys differ from etcd, the first is \"app/a\"",
    );
    block_on(async {
        let etcd = Etcd::of(&from, 0).await;
        let revision = etcd.put("app/a", "2").await;
        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();
    });
    assert_refused(&finish(&from, &to, &["-p", "app/"]), "has compacted");
    assert_eq!(to.get(0, "app/a").body["value"], "changed");
    ok(finish(&from, &to, &["-p", "app/", "--overwrite"]));
    assert_eq!(to.get(0, "app/a").body["value"], "2");
    assert_eq!(to.get(0, "app/b").status, 404);
    assert_eq!(to.get(0, "other").body["value"], "of the destination");
}
