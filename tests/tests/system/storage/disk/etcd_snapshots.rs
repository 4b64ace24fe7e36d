//! etcd's `Snapshot` on a disk that has little space for its sorted copy.

use raftkv_harness::{Cluster, Links, agent, eventually, incompressible};
use serde_json::Value;

use super::{WITH_RESERVE, mount};

/// gRPC's `ResourceExhausted`. Clients repeat the call without end after `Unavailable`.
const RESOURCE_EXHAUSTED: u64 = 8;

/// Takes a snapshot, and returns the code and the text of its error.
fn snapshot(cluster: &Cluster) -> Result<(), (Option<u64>, String)> {
    let answer = agent()
        .post(cluster.url(0, "/v3/maintenance/snapshot"))
        .send("{}");
    let text = answer
        .expect("an answer")
        .body_mut()
        .with_config()
        .read_to_string();
    let text = text.expect("text");
    let last: Value = serde_json::from_str(text.lines().last().expect("a line")).expect("JSON");
    match last["result"].is_object() {
        true => Ok(()),
        false => Err((
            last["error"]["code"].as_u64().or(last["code"].as_u64()),
            last.to_string(),
        )),
    }
}

#[test]
fn a_snapshot_works_on_a_low_disk_if_its_copy_fits_and_otherwise_names_the_cause() {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &WITH_RESERVE);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    for number in 0..12 {
        let (key, value) = (format!("k{number}"), incompressible(1 << 20));
        eventually("a put", || cluster.set(0, &key, &value).status == 200);
    }
    assert_eq!(snapshot(&cluster), Ok(()));
    let is_low = || cluster.node(0).metric("raftkv_disk_is_low") == Some(1.0);
    let assert_refused = || {
        // A failure must not leave its backup open, of which a node has only a few.
        for _ in 0..5 {
            let (code, text) = snapshot(&cluster).expect_err("the copy does not fit");
            assert_eq!(code, Some(RESOURCE_EXHAUSTED), "{text}");
            assert!(
                text.contains("MiB are free") && text.contains("kvctl backup"),
                "{text}"
            );
        }
    };

    // The reserve is 48 MiB.
    disk.leave_mib(44);
    eventually("the disk is low", is_low);
    assert_eq!(snapshot(&cluster), Ok(()));
    eventually("the log and the history have given way", || {
        disk.leave_mib(16);
        snapshot(&cluster).is_err()
    });
    let backups = |result: &str| {
        cluster
            .node(0)
            .metric(&format!("raftkv_backups_total{{result=\"{result}\"}}"))
    };
    let complete = backups("complete");
    assert_refused();
    assert_eq!(
        backups("complete"),
        complete,
        "the alerts would take a failure for a backup"
    );
    assert!(backups("incomplete") >= Some(5.0));
    assert!(cluster.node(0).output().contains("cannot prepare a snapshot"));
}
