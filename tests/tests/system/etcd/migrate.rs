//! `kvctl migrate`, with another raftkv as the source. `tests/etcd` migrates from etcd itself.

mod protection;
mod revisions;

use futures_util::future::join_all;
use raftkv_etcd::COMPACTED;
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, Printed, block_on, eventually, ok};
use raftkv_tls::token::TokenHash;

use super::{Etcd, filled, message, next};
use crate::{start_nodes, start_nodes_with};

/// Finishes a migration that gives the keys new revisions.
fn finish(from: &Cluster, to: &Cluster, more: &[&str]) -> Printed {
    finish_with(from, to, &[&["--new-revisions"], more].concat())
}

fn finish_with(from: &Cluster, to: &Cluster, more: &[&str]) -> Printed {
    to.kvctl().run(
        &[
            &[
                "migrate",
                "--finish",
                "--quiet-for=0s",
                "--from-etcd",
                &from.url(0, ""),
            ],
            more,
        ]
        .concat(),
    )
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
    let running = to
        .kvctl()
        .start(&["migrate", "--new-revisions", "--from-etcd", &from.url(0, "")]);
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
    let running = to.kvctl().start(&[
        "migrate",
        "-p",
        "app/",
        "--force",
        "--from-etcd",
        &from.url(0, ""),
    ]);
    eventually("the copy", || to.get(0, "app/a").status == 200);
    drop(running);
    assert_refused(&finish(&to, &to, &["-p", "app/"]), "another etcd cluster");
    to.set(0, "app/a", "changed");
    to.set(0, "app/b", "added");
    assert_refused(
        &finish(&from, &to, &["-p", "app/"]),
        "differs from etcd in 2 keys, the first is \"app/a\"",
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

#[test]
fn revisions_never_fall_and_those_of_the_source_are_compacted() {
    let (first, from, mut to) = (start_nodes(1), start_nodes(1), start_nodes(3));
    // An earlier migration gives the source a revision above 10^9.
    ok(finish(&first, &from, &[]));
    block_on(async {
        let source = Etcd::of(&from, 0).await;
        let mut last = 0;
        for _ in 0..20 {
            last = source.put("k", "v").await;
        }
        let mut running = Etcd::of(&to, 0)
            .await
            .watch(message!(WatchCreateRequest { key: "k" }))
            .await;
        ok(finish(&from, &to, &[]));
        let copy = next(&mut running).await.events.remove(0).kv.unwrap();
        assert!(copy.create_revision > last, "{copy:?} after {last}");
        to.kill9_all();
        to.start_all();
        to.wait_until_ready();
        for node in 0..3 {
            let etcd = Etcd::of(&to, node).await;
            assert_eq!(etcd.range(filled()).await.kvs[0], copy);
            // The source can continue to count after the migration.
            for revision in [last, last + 1, last + 999_999_999] {
                let read = etcd
                    .call::<Done>("KV/Range", RangeRequest { revision, ..filled() })
                    .await;
                assert_eq!(read.unwrap_err(), COMPACTED);
                let mut resumed = etcd
                    .watch(message!(WatchCreateRequest {
                        key: "k",
                        start_revision: revision
                    }))
                    .await;
                assert_eq!(next(&mut resumed).await.compact_revision, copy.create_revision);
            }
        }
    });
}

#[test]
fn leased_keys_keep_their_order_and_their_leases() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    block_on(async {
        let source = Etcd::of(&from, 0).await;
        let enqueue = async |id: i64| {
            let grant = source.call::<LeaseResponse>("Lease/LeaseGrant", LeaseGrantRequest { ttl: 900, id });
            let lease = grant.await.unwrap().id;
            let put = message!(PutRequest {
                key: format!("k/{lease:x}"),
                lease: lease
            });
            source.call::<Done>("KV/Put", put).await.unwrap();
        };
        enqueue(0).await;
        join_all((1..297).rev().chain([-1, i64::MIN, i64::MAX]).map(enqueue)).await;
        let destination = Etcd::of(&to, 0).await;
        let other = LeaseGrantRequest { ttl: 800, id: -1 };
        destination.call::<Done>("Lease/LeaseGrant", other).await.unwrap();
        assert_refused(
            &finish(&from, &to, &[]),
            "another lease with the id ffffffffffffffff",
        );
        destination
            .call::<Done>("Lease/LeaseRevoke", Lease { id: -1 })
            .await
            .unwrap();
        ok(finish(&from, &to, &[]));
        let queue = async |cluster| {
            let mut kvs = Etcd::of(cluster, 0).await.range(filled()).await.kvs;
            kvs.sort_by_key(|kv| kv.lease);
            kvs.dedup_by_key(|kv| kv.lease);
            assert_eq!(kvs.len(), 300, "each key has its own lease");
            kvs.sort_by_key(|kv| kv.create_revision);
            kvs.dedup_by_key(|kv| kv.create_revision);
            Vec::from_iter(kvs.into_iter().map(|kv| (kv.key, kv.lease)))
        };
        assert_eq!(queue(&to).await, queue(&from).await);
    });
}

#[test]
fn a_client_that_still_puts_or_deletes_fails_the_finish() {
    fail_the_finish("--new-revisions");
}

/// Writes to the source during a finish with this flag.
fn fail_the_finish(kind: &'static str) {
    let (from, to) = (start_nodes(1), start_nodes(1));
    block_on(async { Etcd::of(&from, 0).await.fill(1000, 1).await });
    for is_put in [true, false] {
        let (kvctl, url) = (to.kvctl(), from.url(0, ""));
        let run = std::thread::spawn(move || kvctl.run(&["migrate", "--finish", kind, "--from-etcd", &url]));
        for key in (0..1000)
            .take_while(|_| !run.is_finished())
            .map(|number| format!("k{number:05}"))
        {
            match is_put {
                true => _ = from.set(0, &key, "late"),
                false => _ = from.node(0).http().delete(&key).expect("the source answers"),
            }
            // The pace of the client: a comparison of the keys fits between two writes.
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        assert_refused(&run.join().expect("kvctl ends"), "was written in etcd");
    }
    ok(finish_with(&from, &to, &[kind]));
}

#[test]
fn the_checkpoint_of_another_prefix_is_no_key_of_the_range() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    to.set(0, "kvctl-migrate:app/", "{}");
    ok(finish(&from, &to, &["-p", "k", "--force"]));
    assert_eq!(to.get(0, "kvctl-migrate:app/").status, 200);
}

#[test]
fn a_copy_by_version_0_2_is_written_again_with_higher_revisions() {
    let (from, to) = (start_nodes(1), start_nodes(1));
    let read = |cluster| block_on(async { Etcd::of(cluster, 0).await.range(filled()).await });
    for cluster in [&from, &from, &to] {
        cluster.set(0, "k", "v");
    }
    let ResponseHeader {
        cluster_id, revision, ..
    } = read(&from).header.unwrap();
    to.set(
        0,
        "kvctl-migrate:",
        &format!(r#"{{"etcd_cluster":{cluster_id},"etcd_revision":{revision}}}"#),
    );
    ok(finish(&from, &to, &[]));
    assert!(read(&to).kvs[0].mod_revision > revision);
}

#[test]
fn a_migration_needs_an_administrator_and_names_what_clients_lose() {
    let access = tempfile::NamedTempFile::new().unwrap();
    let (root, app) = (TokenHash::of(b"first"), TokenHash::of(b"second"));
    std::fs::write(
        &access,
        format!("root admin\nroot token {root}\napp read,write *\napp token {app}\n"),
    )
    .unwrap();
    let guarded = start_nodes_with(1, &["--access", access.path().to_str().unwrap()]);
    let (from, open) = (start_nodes(1), start_nodes(1));
    from.set(0, "large", &"v".repeat(1_600_000));
    for (printed, code, text) in [
        (
            finish(&from, &guarded, &["--token", "second"]),
            2,
            "needs the right `admin`",
        ),
        (
            finish(&from, &guarded, &["--token", "first"]),
            0,
            "cannot write \"large\" again",
        ),
        (
            finish(&guarded, &open, &["--etcd-user", "root:first"]),
            2,
            "add --allow-public",
        ),
        (
            finish(&guarded, &open, &["--etcd-user", "root:first", "--allow-public"]),
            0,
            "verified 1 key",
        ),
    ] {
        assert!(
            printed.code == Some(code) && printed.stderr.contains(text),
            "{printed:?}"
        );
    }
}
