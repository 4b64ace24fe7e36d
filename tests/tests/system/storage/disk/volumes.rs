//! Three nodes with the default settings on ext4. One, two or all volumes fill, first with the cluster's own data and then with
//! another program's. A watch, a lease and an archiver run meanwhile, and no command but deletes helps the cluster.
//!
//! These tests take minutes. `VOLUME_MIB` sets the size, by default 256.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, Deadline, HttpClient, Links, Reply, incompressible, ok, skip, wait_for};
use raftkv_tests::pace::SetAtEnd;
use raftkv_tests::small_disk::SmallDisk;
use serde_json::json;

const VALUE_BYTES: usize = 256 << 10;
const LEASE_SECONDS: u64 = 8;

/// Time for which the other program keeps its space. It is longer than the lease.
const TAKEN_FOR: Duration = Duration::from_secs(LEASE_SECONDS + 4);

fn volume_mib() -> u32 {
    std::env::var("VOLUME_MIB").map_or(256, |mib| mib.parse().expect("a number"))
}

fn deadline() -> Deadline {
    Deadline::seconds(300)
}

/// Repeats a call at all nodes until one accepts it, or answers `no_space`.
fn call(cluster: &Cluster, send: impl Fn(&HttpClient) -> Result<Reply, ureq::Error>) -> Reply {
    wait_for("an outcome", deadline(), || {
        let mut last = None;
        for node in cluster.nodes() {
            assert!(node.is_running(), "{}", node.output_tail());
            match send(node.http()) {
                Ok(reply) if reply.status == 200 || reply.code() == Some("no_space") => return Ok(reply),
                other => last = Some(other),
            }
        }
        Err(format!("{last:?}"))
    })
}

fn wait_until_normal(cluster: &Cluster) {
    wait_for("all nodes are normal", deadline(), || {
        let is_low = |node: &&raftkv_harness::Node| node.metric("raftkv_disk_is_low") != Some(0.0);
        match cluster.nodes().iter().find(is_low) {
            Some(node) => Err(node.output_tail()),
            None => cluster.nodes().iter().try_for_each(raftkv_harness::Node::ready),
        }
    });
}

fn back_up(cluster: &Cluster) {
    let file = cluster.directory().join("backup").to_string_lossy().into_owned();
    ok(cluster.kvctl().run(&["backup", &file, "--timeout", "60s"]));
    std::fs::remove_file(file).expect("the backup");
}

/// Overwrites a 20th of the volume, until a whole volume is written.
fn overwrite(cluster: &Cluster, value: &str) {
    let writes = ((volume_mib() as usize) << 20) / VALUE_BYTES;
    for number in 0..writes {
        let reply = call(cluster, |http| {
            http.set(&format!("own/{}", number % (writes / 20)), value)
        });
        assert_eq!(reply.status, 200, "overwrite {number}: {}", reply.body);
    }
}

/// Puts new keys until a lasting refusal, or until the only small node is full. Returns their number.
fn fill(cluster: &Cluster, value: &str, filled: usize) -> usize {
    let (mut keys, mut accepted_at) = (0, Instant::now());
    let is_full = || {
        cluster
            .node(0)
            .ready()
            .is_err_and(|reason| reason.contains("keeps voting"))
    };
    while accepted_at.elapsed() < Duration::from_secs(10) && (filled > 1 || !is_full()) {
        match call(cluster, |http| http.set(&format!("new/{keys}"), value)).status {
            200 => (keys, accepted_at) = (keys + 1, Instant::now()),
            _ => {
                assert!(filled > 1, "one disk has cost the others a put");
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }
    keys
}

/// Renews the lease three times a second, as a client with all endpoints does.
fn renew(nodes: &[HttpClient], id: &str, is_over: &AtomicBool) {
    while !is_over.load(Ordering::Relaxed) {
        let renew = |node: &HttpClient| node.post(&format!("/v1/leases/{id}/renew"), b"");
        nodes
            .iter()
            .any(|node| renew(node).is_ok_and(|reply| reply.status == 200));
        std::thread::sleep(Duration::from_millis(330));
    }
}

fn fill_volumes(filled: usize) {
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &[]);
    let mount = |node| SmallDisk::ext4(&cluster.data_directory(node), volume_mib());
    let disks = match (0..3).map(mount).collect::<Result<Vec<_>, _>>() {
        Ok(disks) => disks,
        Err(reason) => return skip(format!("no ext4 can be mounted here ({reason})")),
    };
    cluster.start_all();
    cluster.wait_until_ready();
    let grant = json!({"ttl_seconds": LEASE_SECONDS}).to_string();
    let lease = call(&cluster, |http| http.post("/v1/leases", grant.as_bytes())).body["id"].clone();
    let leased = json!({"then": [{"put": {"key": "leased", "value": "v", "lease": lease}}]}).to_string();
    let begun = call(&cluster, |http| http.post("/v1/txn", leased.as_bytes())).revision();
    let (nodes, is_over) = (
        Vec::from_iter(cluster.nodes().iter().map(|node| node.http().clone())),
        AtomicBool::new(false),
    );
    let archive = cluster.directory().join("archive").to_string_lossy().into_owned();
    let archiver = cluster.kvctl().start(&["archive", "run", &archive]);
    let from = begun.expect("a revision").to_string();
    let watch = cluster
        .kvctl()
        .start(&["watch", "signal", "--from-revision", &from]);
    let signal = |text: &str| {
        assert_eq!(
            call(&cluster, |http| http.set("signal", text)).status,
            200,
            "{text}"
        );
        while !watch.line(deadline()).contains(text) {}
    };
    std::thread::scope(|scope| {
        scope.spawn(|| renew(&nodes, lease.as_str().expect("an id"), &is_over));
        let _ending = SetAtEnd(&is_over);
        let value = incompressible(VALUE_BYTES);
        overwrite(&cluster, &value);
        signal("overwritten");

        // These volumes fill first, because an eighth of them is taken already.
        for disk in &disks[..filled % 3] {
            disk.leave_mib(disk.free_mib() - u64::from(volume_mib()) / 8);
        }
        let keys = fill(&cluster, &value, filled);
        println!(
            "{filled} volumes of {} MiB are filled by {} MiB",
            volume_mib(),
            (keys * VALUE_BYTES) >> 20
        );
        back_up(&cluster);
        for key in (0..keys).map(|number| format!("new/{number}")) {
            let deleted = call(&cluster, |http| http.delete(&key));
            assert_eq!(deleted.status, 200, "{key}: {}", deleted.body);
        }
        wait_until_normal(&cluster);
        signal("emptied");

        let taken = Vec::from_iter(disks[..filled].iter().map(|disk| disk.leave_mib(0)));
        let end = Instant::now() + TAKEN_FOR;
        while Instant::now() < end {
            disks[..filled].iter().for_each(|disk| drop(disk.leave_mib(0)));
            if filled == 1 {
                signal(&format!("one disk is full at {:?}", Instant::now()));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        if filled == 1 {
            back_up(&cluster);
        }
        taken
            .iter()
            .for_each(|path| std::fs::remove_file(path).expect("the file"));
        wait_until_normal(&cluster);
        signal("freed");
        for node in 0..3 {
            assert_eq!(cluster.get(node, "leased").status, 200, "the lease has ended");
            assert!(cluster.get(node, "own/0").body["value"] == value);
        }
    });
    let last = cluster
        .get(0, "signal")
        .revision()
        .expect("a revision")
        .to_string();
    let extract = cluster.directory().join("extract").to_string_lossy().into_owned();
    wait_for("the archive has the last write", deadline(), || {
        let printed = cluster
            .kvctl()
            .run(&["archive", "extract", &archive, &extract, "--revision", &last]);
        (printed.code == Some(0)).then_some(()).ok_or(printed.stderr)
    });
    archiver.interrupt(deadline());
    watch.interrupt(deadline());
}

#[test]
#[ignore = "it takes minutes"]
fn one_volume_fills() {
    fill_volumes(1);
}

#[test]
#[ignore = "it takes minutes"]
fn two_volumes_fill() {
    fill_volumes(2);
}

#[test]
#[ignore = "it takes minutes"]
fn all_volumes_fill() {
    fill_volumes(3);
}
