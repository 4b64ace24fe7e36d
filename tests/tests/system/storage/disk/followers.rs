//! Followers whose disks are smaller than that of the leader.

use raftkv_harness::{Cluster, Deadline, Links, eventually, get, incompressible, post, wait_for};
use serde_json::json;

use super::{LARGE_MIB, PATIENCE_SECONDS, SmallDisk, WITH_RESERVE, mount};

const RESERVE_MIB: u64 = 16;
const VALUE_BYTES: usize = 256 << 10;

/// Three nodes, of which those in `small` have this space. The first one has plenty, and leads.
fn start(small: &[usize], left_mib: u64) -> Option<(Cluster, Vec<SmallDisk>)> {
    let reserve = RESERVE_MIB.to_string();
    let flags = [&WITH_RESERVE[..8], &["--disk-reserve-mib", &reserve]].concat();
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &flags);
    let mount_at = |node: &usize| mount(&cluster.data_directory(*node));
    let disks: Vec<_> = small.iter().map(mount_at).collect::<Option<_>>()?;
    cluster.start_all();
    cluster.wait_until_ready();
    wait_for("the leader", Deadline::seconds(PATIENCE_SECONDS), || {
        let printed = cluster.kvctl().run(&["member", "transfer-leader", "n1"]);
        (printed.code == Some(0)).then_some(()).ok_or(printed.stderr)
    });
    for disk in &disks {
        disk.leave_mib(left_mib);
    }
    Some((cluster, disks))
}

/// Sends a put to the first node. Returns the message if it is refused for lack of space.
fn put(cluster: &Cluster, number: usize, value: &str) -> Result<(), String> {
    wait_for("an answer", Deadline::seconds(PATIENCE_SECONDS), || {
        assert_all_run(cluster);
        match cluster.node(0).http().set(&format!("key{number}"), value) {
            Ok(reply) if reply.status == 200 => Ok(Ok(())),
            Ok(reply) if reply.code() == Some("no_space") => Ok(Err(reply.body.to_string())),
            other => Err(format!("{other:?}")),
        }
    })
}

#[track_caller]
fn assert_all_run(cluster: &Cluster) {
    for node in cluster.nodes() {
        assert!(node.is_running(), "{}", node.output_tail());
    }
}

#[test]
fn each_member_lists_all_alarms_and_fails_its_probe_while_puts_are_refused() {
    let Some((cluster, _disks)) = start(&[1, 2], RESERVE_MIB / 2) else {
        return;
    };
    let call = |node, path| post(&cluster.url(node, path), "{}").body;
    let alarm = |node| {
        let member = &call(node, "/v3/maintenance/status")["header"]["member_id"];
        json!({"memberID": member, "alarm": "NOSPACE"})
    };
    let expected = [1, 2].map(alarm);
    for node in 0..3 {
        eventually("both alarms", || {
            let listed = call(node, "/v3/maintenance/alarm");
            let alarms = listed["alarms"].as_array().map_or(&[][..], Vec::as_slice);
            alarms.len() == 2 && expected.iter().all(|alarm| alarms.contains(alarm))
        });
        let health = get(&cluster.url(node, "/health"));
        assert!(
            health.status == 503 && health.body["reason"] == "ALARM NOSPACE",
            "{health:?}"
        );
    }
}

#[test]
fn puts_are_refused_when_a_majority_has_no_room_and_deletes_bring_the_cluster_back() {
    let Some((cluster, disks)) = start(&[1, 2], 2 * RESERVE_MIB) else {
        return;
    };
    let (value, mut keys) = (incompressible(VALUE_BYTES), 0);
    let refusal = loop {
        match put(&cluster, keys, &value) {
            Ok(()) => keys += 1,
            Err(refusal) => break refusal,
        }
    };
    assert!(
        refusal.contains("no majority of the voters has enough free space"),
        "{refusal}"
    );
    assert!(keys >= 10 && disks.iter().all(|disk| disk.free_mib() >= RESERVE_MIB / 8));
    for number in 0..keys {
        wait_for("a delete", Deadline::seconds(PATIENCE_SECONDS), || {
            let reply = cluster
                .node(0)
                .http()
                .delete(format!("key{number}"))
                .expect("an answer");
            assert_ne!(reply.code(), Some("no_space"));
            (reply.status == 200).then_some(()).ok_or(reply.body)
        });
    }
    wait_for("room", Deadline::seconds(PATIENCE_SECONDS), || {
        put(&cluster, 0, &value)
    });
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
}

#[test]
fn a_learner_without_room_stays_a_learner_across_restarts() {
    let mut cluster = Cluster::start_to_grow();
    let learner = cluster.prepare_joining(0);
    cluster
        .node_mut(learner)
        .add_flags(&["--disk-reserve-mib", "1048576"]);
    cluster.start_node(learner);
    let (kvctl, name) = (cluster.node(0).kvctl(), cluster.node(learner).name().to_owned());
    wait_for("the addition", Deadline::seconds(PATIENCE_SECONDS), || {
        let printed = kvctl.run(&["member", "add", &name]);
        (printed.code == Some(0)).then_some(()).ok_or(printed.stderr)
    });
    for restarted in [0, learner, 0] {
        cluster.node_mut(restarted).kill9();
        cluster.start_node(restarted);
        wait_for("the refusal", Deadline::seconds(PATIENCE_SECONDS), || {
            let printed = kvctl.run(&["member", "promote", &name]);
            let is_refused = printed.stderr.contains(&format!("the disk of {name}"));
            is_refused.then_some(()).ok_or(printed.stderr)
        });
    }
    assert_eq!(put(&cluster, 0, "value"), Ok(()));
}

#[test]
fn one_follower_without_room_waits_while_the_others_continue() {
    let Some((cluster, disks)) = start(&[2], RESERVE_MIB + 2) else {
        return;
    };
    let (value, keys) = (incompressible(VALUE_BYTES), 5 * RESERVE_MIB as usize);
    for number in 0..keys {
        wait_for("a put", Deadline::seconds(PATIENCE_SECONDS), || {
            put(&cluster, number, &value)
        });
    }
    wait_for(
        "the reason",
        Deadline::seconds(PATIENCE_SECONDS),
        || match cluster.node(2).ready() {
            Err(reason) if reason.contains("Free disk space") => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    assert!(disks[0].free_mib() >= RESERVE_MIB / 8);
    disks[0].resize(LARGE_MIB);
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    assert!(cluster.get(2, &format!("key{}", keys - 1)).body["value"] == value);
}

#[test]
fn the_oldest_former_files_are_removed_below_the_reserve() {
    let Some((cluster, disks)) = start(&[2], 4 * RESERVE_MIB) else {
        return;
    };
    let [older, newer] = ["damaged.1", "damaged.2"].map(|name| disks[0].path.join(name));
    for (folder, mib) in [(&older, 2 * RESERVE_MIB), (&newer, 1)] {
        std::fs::create_dir(folder).expect("a folder");
        std::fs::write(folder.join("cause.txt"), "a test").expect("a file");
        std::fs::write(folder.join("table"), vec![1; (mib << 20) as usize]).expect("a file");
    }
    let filling = vec![1; (RESERVE_MIB + 4) as usize * (1 << 20)];
    std::fs::write(disks[0].path.join("filling"), filling).expect("a file");
    wait_for("the removal", Deadline::seconds(PATIENCE_SECONDS), || {
        (!older.exists()).then_some(()).ok_or("it exists")
    });
    assert!(newer.exists());
    assert_all_run(&cluster);
}
