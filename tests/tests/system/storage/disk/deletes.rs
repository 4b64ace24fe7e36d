//! Large deletes: they can be undone while history has them, and their space returns afterwards.

use std::time::{Duration, Instant};

use raftkv_client::{Client, KeySpan, Revision, WatchEvent, WatchItem};
use raftkv_harness::{
    Cluster, Deadline, Links, block_on, delete, eventually, get, incompressible, ok, wait_for,
};

use serde_json::json;

use super::{
    LARGE_MIB, PATIENCE_SECONDS, WITH_RESERVE, assert_never_stopped, mount, node_with_reserve, put_patiently,
};

const KEYS: usize = 80;
const VALUE_BYTES: usize = 256 << 10;

/// Writes 20 MiB. Returns the last revision.
fn write_all(cluster: &Cluster) -> u64 {
    let value = incompressible(VALUE_BYTES);
    let revisions = (0..KEYS).map(|number| cluster.set(0, &format!("app/{number}"), &value).revision());
    revisions.max().flatten().expect("a revision")
}

fn delete_all(cluster: &Cluster) -> u64 {
    let reply = delete(&cluster.url(0, "/v1/kv?prefix=app/"));
    assert_eq!(reply.body["deleted"], KEYS, "{}", reply.body);
    reply.revision().expect("a revision")
}

#[test]
fn a_delete_of_more_than_the_free_space_can_be_undone() {
    let Some((cluster, disk)) = node_with_reserve() else {
        return;
    };
    let before = write_all(&cluster).to_string();
    // 14 MiB beyond the reserve.
    disk.leave_mib(62);
    let kvctl = cluster.kvctl();
    let flush = || assert!(kvctl.output(&["backup", "-"], b"").status.success());
    flush();
    delete_all(&cluster);
    flush();
    disk.resize(LARGE_MIB);
    ok(kvctl.run(&[
        "undo",
        "--prefix",
        "app/",
        "--to",
        &before,
        "--keys-only",
        "--apply",
    ]));
    let value = incompressible(VALUE_BYTES);
    for number in 0..KEYS {
        assert!(
            cluster.get(0, &format!("app/{number}")).body["value"] == value,
            "app/{number}"
        );
    }
}

/// Waits until the value files are nearly gone.
fn wait_for_the_space(cluster: &Cluster) {
    wait_for("the space", Deadline::seconds(PATIENCE_SECONDS), || {
        let files =
            std::fs::read_dir(cluster.data_directory(0).join("base-0001/values")).expect("value files");
        let bytes: u64 = files
            .flatten()
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum();
        (bytes < 1 << 20).then_some(()).ok_or(format!("{bytes} bytes"))
    });
}

#[test]
fn the_space_of_the_last_delete_returns_after_a_compaction_and_its_events_stay() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &WITH_RESERVE);
    cluster.start_all();
    cluster.wait_until_ready();
    write_all(&cluster);
    let deleted = delete_all(&cluster);
    let compaction = format!(r#"{{"revision":{deleted}}}"#);
    let reply = cluster
        .node(0)
        .http()
        .post("/v3/kv/compaction", compaction.as_bytes());
    assert_eq!(reply.expect("an answer").status, 200);
    wait_for_the_space(&cluster);

    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    let list = |revision| {
        cluster
            .node(0)
            .http()
            .get_path(&format!("/v1/kv?prefix=app/&revision={revision}"))
    };
    assert_eq!(
        list(deleted).expect("an answer").body["kvs"],
        serde_json::json!([])
    );
    assert_eq!(list(deleted - 1).expect("an answer").code(), Some("compacted"));
    block_on(async {
        let client = Client::builder()
            .endpoints(cluster.endpoints())
            .build()
            .expect("addresses");
        let watch = client.watch(KeySpan::all()).from_revision(Revision(deleted));
        let mut watch = watch.with_previous().stream();
        let mut events = 0;
        while events < KEYS {
            match watch
                .next()
                .await
                .expect("the watch continues")
                .expect("no error")
            {
                WatchItem::Change(WatchEvent::Delete { revision, .. }) if revision.0 == deleted => {
                    events += 1
                }
                WatchItem::Progress(_) => {}
                other => panic!("unexpected item: {other:?}"),
            }
        }
    });
}

#[test]
fn the_space_of_the_last_delete_returns_when_it_is_too_old() {
    let flags = [&WITH_RESERVE[..], &["--history-seconds", "1"]].concat();
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &flags);
    cluster.start_all();
    cluster.wait_until_ready();
    write_all(&cluster);
    delete_all(&cluster);
    wait_for_the_space(&cluster);
}

/// Sends one operation for each key, until the node takes it. Returns whether the disk had room.
fn for_each(cluster: &Cluster, keys: &[String], operation: impl Fn(&String) -> serde_json::Value) -> bool {
    let body = json!({"then": Vec::from_iter(keys.iter().map(operation))}).to_string();
    wait_for("an outcome", Deadline::seconds(PATIENCE_SECONDS), || {
        assert!(cluster.node(0).is_running(), "{}", cluster.node(0).output_tail());
        match cluster.node(0).http().post("/v1/txn", body.as_bytes()) {
            Ok(reply) if reply.status == 200 || reply.code() == Some("no_space") => Ok(reply.status == 200),
            other => Err(format!("{other:?}")),
        }
    })
}

fn put_empty(key: &String) -> serde_json::Value {
    json!({"put": {"key": key, "value": ""}})
}

/// Keys that no table can compress.
fn random_keys(count: usize, bytes: usize) -> Vec<String> {
    let key = |_| {
        std::iter::repeat_with(fastrand::alphanumeric)
            .take(bytes)
            .collect()
    };
    (0..count).map(key).collect()
}

#[test]
fn a_volume_that_is_full_of_keys_can_be_emptied_by_small_deletes() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let Some(_disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let mut batches = Vec::new();
    // History gives way, so only a lasting refusal shows a full disk.
    let mut accepted_at = Instant::now();
    while accepted_at.elapsed() < Duration::from_secs(3) {
        let keys = random_keys(100, 900);
        if for_each(&cluster, &keys, put_empty) {
            batches.push(keys);
            accepted_at = Instant::now();
        }
    }
    assert!(batches.len() > 200, "only {} batches fit", batches.len());
    for keys in batches.iter().flat_map(|keys| keys.chunks(50)) {
        assert!(for_each(&cluster, keys, |key| json!({"delete": {"key": key}})));
    }
    wait_for("the space", Deadline::seconds(2 * PATIENCE_SECONDS), || {
        let bytes = cluster.node(0).metric("raftkv_base_bytes");
        (bytes < Some(2e7) && for_each(&cluster, &batches[0], put_empty))
            .then_some(())
            .ok_or(format!("{bytes:?}"))
    });
    assert_never_stopped(cluster.node(0));
}

#[test]
fn deletes_do_not_fill_a_volume_that_has_no_room_for_a_merge() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let keys = random_keys(24_000, 900);
    for keys in keys.chunks(100) {
        eventually("room for a put", || for_each(&cluster, keys, put_empty));
    }
    // History gives way, and the other program takes that space too.
    eventually("a short history", || {
        disk.leave_mib(35);
        cluster.node(0).metric("raftkv_history_bytes") < Some(8e6)
    });
    // The deletes are refused in time, or the remaining keys become so few that a merge fits.
    let other = disk.leave_mib(16);
    let delete = |keys: &[String]| for_each(&cluster, keys, |key| json!({"delete": {"key": key}}));
    let refused = Vec::from_iter(keys.chunks(50).filter(|keys| !delete(keys)));
    for keys in &refused {
        let stale = cluster.url(0, &format!("/get?key={}&consistency=stale", keys[0]));
        assert_eq!(get(&stale).status, 200);
    }
    assert_never_stopped(cluster.node(0));
    std::fs::remove_file(other).unwrap();
    for keys in refused {
        eventually("room for a delete", || delete(keys));
    }
}

#[test]
fn expiries_wait_before_they_fill_a_volume_that_has_no_room_for_a_merge() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let end = Instant::now() + Duration::from_secs(20);
    let left = || end.saturating_duration_since(Instant::now()).as_secs();
    let put = |key: &String| json!({"put": {"key": key, "value": "", "ttl_seconds": left().max(1)}});
    let mut accepted = 0;
    while accepted < 45 && left() > 5 {
        accepted += u32::from(for_each(&cluster, &random_keys(150, 3900), put));
    }
    disk.leave_mib(50);
    let (mut count, mut changed_at) = (None, end);
    let keys =
        || get(&cluster.url(0, "/v1/kv?prefix=&count_only=true&consistency=stale")).body["count"].as_u64();
    wait_for(
        "the last expiry that fits",
        Deadline::seconds(2 * PATIENCE_SECONDS),
        || {
            assert!(cluster.node(0).is_running(), "{}", cluster.node(0).output_tail());
            let present = keys();
            if std::mem::replace(&mut count, present) != present {
                changed_at = changed_at.max(Instant::now());
            }
            let is_quiet = changed_at.elapsed() > Duration::from_secs(3);
            is_quiet.then_some(()).ok_or(format!("{count:?} keys"))
        },
    );
    assert_never_stopped(cluster.node(0));
    disk.resize(LARGE_MIB);
    wait_for("all expiries", Deadline::seconds(PATIENCE_SECONDS), || {
        let present = keys();
        (present == Some(0))
            .then_some(())
            .ok_or(format!("{present:?} keys"))
    });
}

/// Puts keys that all expire at `end`. Returns whether the volume has become full.
fn put_long_keys_until(cluster: &Cluster, end: Deadline) -> bool {
    let put =
        |key: &String| json!({"put": {"key": key, "value": "", "ttl_seconds": end.left().as_secs().max(1)}});
    let mut was_full = false;
    // Refused puts are repeated, because history gives way.
    while !end.has_passed() {
        was_full |= !for_each(cluster, &random_keys(300, 3000), put);
    }
    was_full
}

#[test]
fn a_volume_that_is_full_of_long_keys_outlasts_their_expiry_and_a_crash() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let Some(_disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    // The keys of a slow machine need a longer life to fill the volume.
    let is_filled_in = |seconds| put_long_keys_until(&cluster, Deadline::seconds(seconds));
    assert!(
        [20, 60, 180].into_iter().any(is_filled_in),
        "the volume is not full"
    );
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    wait_for("the space", Deadline::seconds(2 * PATIENCE_SECONDS), || {
        assert_never_stopped(cluster.node(0));
        let bytes = cluster.node(0).metric("raftkv_base_bytes").ok_or(0.0)?;
        (bytes < 2e7).then_some(()).ok_or(bytes)
    });
}

#[test]
fn one_delete_takes_up_to_64_mib_of_keys() {
    let cluster = crate::start_nodes_with(1, &["--request-timeout-ms", "60000"]);
    let keys = Vec::from_iter((0..(64 << 20) / 4000 + 1).map(|number| format!("{number:04000}")));
    keys.chunks(250)
        .for_each(|keys| assert!(for_each(&cluster, keys, put_empty)));
    let delete_all = || delete(&cluster.url(0, "/v1/kv?prefix=0"));
    assert_eq!(delete_all().code(), Some("too_large"));
    assert!(for_each(
        &cluster,
        &keys[..1],
        |key| json!({"delete": {"key": key}})
    ));
    assert_eq!(delete_all().body["deleted"], keys.len() - 1);
}

/// Each value file has keys of all five folders, so a delete frees its space only through a copy of the other values.
#[test]
fn a_delete_beside_a_backup_does_not_fill_a_low_disk() {
    let Some((cluster, disk)) = node_with_reserve() else {
        return;
    };
    let (node, value) = (cluster.node(0), incompressible(100_000));
    let put = |key: &str| put_patiently(node, key, &value, Deadline::seconds(2));
    let kvctl = cluster.kvctl();
    let flush = || assert!(kvctl.output(&["backup", "-"], b"").status.success());
    let keys = (0..).take_while(|number| put(&format!("{}/{number}", number % 5)).is_ok());
    assert!(keys.count() > 300);
    block_on(async {
        let client = Client::builder().endpoints(cluster.endpoints()).build();
        let mut backup = client.expect("a client").backup().await.expect("a backup");
        // It is not read further for now, like that of a slow client.
        backup.next().await.expect("its first part");
        let free_mib = disk.free_mib();
        for folder in 0..3 {
            let reply = delete(&cluster.url(0, &format!("/v1/kv?prefix={folder}/")));
            assert_eq!(reply.status, 200, "{}", reply.body);
            // Each flush wakes the thread that would copy the values.
            for _ in 0..10 {
                assert_eq!(
                    cluster.node(0).http().delete("none").expect("an answer").status,
                    200
                );
                flush();
                assert!(
                    disk.free_mib() + 8 >= free_mib,
                    "{} of {free_mib} MiB",
                    disk.free_mib()
                );
            }
        }
        while backup.next().await.expect("the backup goes on").is_some() {}
    });
    wait_for("the space", Deadline::seconds(PATIENCE_SECONDS), || put("again"));
}
