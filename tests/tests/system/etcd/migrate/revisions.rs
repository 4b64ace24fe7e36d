//! Migrations that keep revisions, and the choice between both kinds.

use raftkv_client::{Client, Revision};
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, block_on, eventually, ok};
use raftkv_protocol::{Replay, ReplayedChange, ReplayedRecord};

use super::super::{Etcd, filled, message};
use super::{assert_refused, fail_the_finish, finish, finish_with};
use crate::start_nodes;

fn records(cluster: &Cluster) -> (i64, Vec<KeyValue>) {
    let all = block_on(async { Etcd::of(cluster, 0).await.range(filled()).await });
    (all.header.expect("a header").revision, all.kvs)
}

fn put_leased(cluster: &Cluster, key: &'static str, lease: i64, ttl: i64) {
    block_on(async {
        let etcd = Etcd::of(cluster, 0).await;
        let grant = LeaseGrantRequest { ttl, id: lease };
        etcd.call::<Done>("Lease/LeaseGrant", grant)
            .await
            .expect("a lease");
        let put = message!(PutRequest {
            key: key,
            lease: lease
        });
        etcd.call::<Done>("KV/Put", put).await.expect("a put");
    });
}

fn granted_ttl(cluster: &Cluster, id: i64) -> i64 {
    block_on(async {
        let (etcd, request) = (
            Etcd::of(cluster, 0).await,
            LeaseTimeToLiveRequest { id, keys: false },
        );
        let lease = etcd.call::<LeaseTimeToLiveResponse>("Lease/LeaseTimeToLive", request);
        lease.await.expect("an answer").granted_ttl
    })
}

/// Follows the source until a last change has arrived, which is after the comparison of all keys.
fn follow(from: &Cluster, to: &Cluster) {
    let _running = to.kvctl().start(&["migrate", "--from-etcd", &from.url(0, "")]);
    eventually("the copy", || records(to) == records(from));
    from.set(0, "k-followed", "1");
    eventually("the change", || records(to) == records(from));
}

#[test]
fn a_hold_excludes_other_writers_until_it_is_abandoned() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    let abandon = || to.kvctl().run(&["migrate", "--abandon"]);
    assert_refused(&abandon(), "nothing to abandon");
    put_leased(&from, "k-leased", 7, 900);
    follow(&from, &to);
    assert_eq!(to.set(0, "k", "own").status, 503);
    let held = raftkv_harness::post(&to.url(0, "/v3/kv/put"), r#"{"key":"aw=="}"#);
    assert!(
        held.status == 503 && held.body.to_string().contains("kvctl migrate --finish"),
        "{held:?}"
    );
    assert_refused(&finish(&from, &to, &[]), "--abandon");
    assert_refused(&finish_with(&from, &to, &["-p", "k"]), "--abandon");
    assert_refused(&finish_with(&to, &to, &[]), "another etcd cluster");
    ok(abandon());
    assert_eq!((records(&to), granted_ttl(&to, 7)), (records(&from), 60));
    assert_eq!(to.set(0, "k", "own").status, 200);

    let required = finish_with(&from, &to, &["--overwrite", "--keep-revisions"]);
    assert_refused(&required, "cannot be kept: only a cluster without keys");
    assert_eq!(to.get(0, "k").status, 200);
    ok(to.kvctl().run(&["lease", "revoke", "0000000000000007"]));
    let copied = finish_with(&from, &to, &["--overwrite"]);
    assert!(
        copied
            .stderr
            .contains("warning: the revisions of etcd cannot be kept"),
        "{copied:?}"
    );
    ok(copied);
    assert_eq!(to.get(0, "k").status, 404);
}

#[test]
fn the_finish_verifies_the_changes_that_an_interrupted_run_has_not() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    from.set(0, "k", "1");
    follow(&from, &to);
    from.set(0, "k", "2");
    let record = ReplayedRecord {
        value: b"2",
        create_revision: Revision(2),
        version: 7,
        lease: None,
    };
    let wrong = Replay::Changes {
        after: Revision(3),
        through: Revision(4),
        changes: vec![ReplayedChange {
            key: b"k",
            revision: Revision(4),
            record: Some(record),
        }],
    };
    block_on(async {
        let client = Client::builder().endpoints(to.endpoints()).build().unwrap();
        client.replay(wrong).await.unwrap();
    });
    assert_refused(
        &finish_with(&from, &to, &[]),
        "differs from revision 4 of etcd in 1 key, the first is \"k\"",
    );
    assert_eq!(to.set(0, "k", "own").status, 503);
}

#[test]
fn a_lease_that_ends_during_the_finish_cannot_be_renewed() {
    let from = start_nodes(1);
    put_leased(&from, "k-lasting", 7, 900);
    for (kind, lease) in [("--keep-revisions", 8), ("--new-revisions", 9)] {
        let (to, url) = (start_nodes(1), from.url(0, ""));
        put_leased(&from, "k-brief", lease, 2);
        // Unlike `finish_with`, this waits longer than the lease lasts.
        ok(to
            .kvctl()
            .run(&["migrate", "--finish", kind, "--from-etcd", &url]));
        let has_key = to.get(0, "k-brief").status == 200;
        assert!(has_key || granted_ttl(&to, lease) == 0, "{kind}");
        assert_eq!(granted_ttl(&to, 7), 900);
    }
}

#[test]
fn a_client_that_still_puts_or_deletes_fails_the_finish() {
    fail_the_finish("--keep-revisions");
}
