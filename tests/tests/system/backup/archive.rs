//! `kvctl archive` with a directory and real servers. tests/archive/s3.sh covers a real S3 server.

mod buckets;
mod encrypted;
mod full_volume;
mod later_users;
mod leases;
mod logged;
mod mistakes;
mod mock;
mod slow_link;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufReader;
use std::process::Command;
use std::time::Duration;

use raftkv_client::{Client, KeySpan, KeyValue, Lifetime, Operation, PermissionKind, Revision, Transaction};
use raftkv_harness::{
    Binaries, Cluster, Deadline, Kvctl, Node, NodeFlags, PATIENCE, PortBlock, Printed, RunningKvctl,
    eventually, ok, restore, wait_for,
};
use raftkv_protocol::archive::{StatePart, StateReader};
use serde_json::Value;

use crate::client::{client, run};
use crate::start_nodes;
use encrypted::Key;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const HOUR: Duration = Duration::from_secs(3600);

/// An archive in the directory of a cluster.
struct Archive {
    kvctl: Kvctl,
    url: String,
    /// Path of the extracts.
    file: String,
    /// `None`: the archive is clear.
    key: Option<Key>,
}

impl Archive {
    fn of(cluster: &Cluster) -> Archive {
        let path = |name: &str| cluster.directory().join(name).display().to_string();
        Archive {
            kvctl: cluster.kvctl(),
            url: path("archive"),
            file: path("extract"),
            key: None,
        }
    }

    /// Runs a command that reads the archive, with its key.
    fn read(&self, command: &str, flags: &[&str]) -> Printed {
        let key = Vec::from_iter(self.key.iter().map(|key| key.secret.as_str()));
        self.kvctl
            .run(&[&["archive", command, &self.url], flags, &key].concat())
    }

    fn start(&self, flags: &[&str]) -> RunningKvctl {
        let line = [
            "archive",
            "run",
            &self.url,
            "--interval",
            "50ms",
            "--timeout",
            "60s",
        ];
        let key = Vec::from_iter(self.key.iter().map(|key| key.public.as_str()));
        self.kvctl.start(&[&line, flags, &key].concat())
    }

    /// Waits until the archive can restore a revision, and returns its status.
    fn wait_for(&self, revision: Revision) -> Value {
        wait_for("the archive has the revision", Deadline::after(PATIENCE), || {
            let printed = self.kvctl.run(&["archive", "status", &self.url, "-o", "json"]);
            let status: Value = serde_json::from_str(&printed.stdout).unwrap_or_default();
            match status["restorable"][0]["to"]["revision"].as_u64() >= Some(revision.0) {
                true => Ok(status),
                false => Err(format!("{printed:?}")),
            }
        })
    }

    fn extract(&self, flags: &[&str]) {
        ok(self.read("extract", &[&[self.file.as_str()], flags].concat()));
    }

    fn keys_at(&self, revision: Revision) -> Outcome<Vec<KeyValue>> {
        self.extract(&["--revision", &revision.to_string()]);
        let (mut reader, mut keys) = (
            StateReader::open(BufReader::new(File::open(&self.file)?))?,
            Vec::new(),
        );
        while let StatePart::Records(records) = reader.read()? {
            keys.extend(records.into_iter().map(|state| KeyValue {
                key: state.key,
                record: state.record,
            }));
        }
        Ok(keys)
    }

    /// Starts a new cluster from the last extract.
    fn restore(&self, cluster: &Cluster, ports: &PortBlock) -> Outcome<Node> {
        ok(restore(
            cluster.directory(),
            &self.file,
            &["--id", "r1", "--data-dir", "restored"],
        ));
        let (native_port, http_port) = (ports.port(0), ports.port(1));
        let arguments = format!(
            "--id r1 --listen 127.0.0.1:{native_port} --http 127.0.0.1:{http_port} --data-dir restored \
             --log-segment-mib 1"
        );
        let flags = NodeFlags {
            name: "r1".to_owned(),
            arguments: arguments.split(' ').map(str::to_owned).collect(),
            http_port,
            native_port,
        };
        let mut node = Node::new(flags, cluster.directory());
        node.start();
        node.wait_until_ready(Deadline::after(PATIENCE));
        Ok(node)
    }
}

async fn all_keys(client: &Client) -> Outcome<(Revision, Vec<KeyValue>)> {
    let (mut listing, mut keys) = (client.prefix("").stream(), Vec::new());
    while let Some(kv) = listing.next().await {
        keys.push(kv?);
    }
    Ok((listing.at().ok_or("no revision")?, keys))
}

async fn write_randomly(client: &Client, rng: &mut fastrand::Rng) -> Outcome {
    let folder = format!("{}/", rng.u8(..3));
    let mut put = |number: u8| {
        // Values of both sizes, because the store keeps large ones apart.
        let value = vec![rng.u8(..); [5, 3000][rng.usize(..2)]];
        Operation::put(format!("{folder}{}", number * 2 + rng.u8(..2)), value)
    };
    let (one, other) = (put(0), put(1));
    let operations = match rng.u8(..8) {
        0 => vec![Operation::delete(KeySpan::prefix(folder.as_bytes()))],
        1 => vec![one.lease(client.grant_lease(HOUR).await?.id)],
        2 => vec![one.ttl(HOUR), Operation::increment("count", 1)],
        3 | 4 => vec![one, other],
        _ => {
            client.set(format!("{folder}0"), "blind").await?;
            return Ok(());
        }
    };
    client.transact(Transaction::new().then(operations)).await?;
    Ok(())
}

#[test]
fn extracts_equal_the_cluster_after_kills_an_outage_and_a_leader_change() -> Outcome {
    extracts_equal_the_cluster(None)
}

fn extracts_equal_the_cluster(key: Option<Key>) -> Outcome {
    let seed = std::env::var("ARCHIVE_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let (mut cluster, mut rng) = (start_nodes(3), fastrand::Rng::with_seed(seed));
    let (client, archive) = (
        client(&cluster),
        Archive {
            key,
            ..Archive::of(&cluster)
        },
    );
    // During the outage this link leads nowhere.
    let disk = cluster.directory().join("disk");
    fs::create_dir(&disk)?;
    std::os::unix::fs::symlink(&disk, &archive.url)?;
    let flags = ["--full-every", "500ms"];
    let mut archiver = archive.start(&flags);
    archive.wait_for(Revision(1));
    let (away, mut model) = (cluster.directory().join("away"), BTreeMap::new());
    run(async {
        for round in 0..6 {
            for _ in 0..12 {
                write_randomly(&client, &mut rng).await?;
                model.extend([all_keys(&client).await?]);
            }
            match round {
                0 | 4 => {
                    drop(std::mem::replace(&mut archiver, archive.start(&flags)));
                    archive.wait_for(client.status().await?.revision);
                }
                1 => {
                    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
                    cluster.node_mut(leader).kill9();
                }
                2 => fs::rename(&disk, &away)?,
                3 => fs::rename(&away, &disk)?,
                _ => {}
            }
        }
        Outcome::Ok(())
    })?;
    let (newest, keys) = model.pop_last().ok_or("no state")?;
    archive.wait_for(newest);
    drop(archiver);
    assert!(!ok(archive.read("verify", &[])).contains("gap"));
    for (revision, keys) in rng.choose_multiple(&model, 8) {
        assert_eq!(&archive.keys_at(*revision)?, keys, "revision {revision}");
    }

    archive.extract(&[]);
    let ports = PortBlock::take()?;
    let mut node = archive.restore(&cluster, &ports)?;
    let endpoint = format!("127.0.0.1:{}", node.native_port());
    let restored = Client::builder()
        .endpoints([endpoint])
        .timeout(PATIENCE)
        .build()?;
    run(async {
        let (revision, found) = all_keys(&restored).await?;
        assert_eq!((revision > newest, found), (true, keys));
        restored.set("new", "1").await?;
        let state = all_keys(&restored).await?;
        node.kill9();
        node.start();
        assert_eq!(all_keys(&restored).await?, state);
        Ok(())
    })
}

#[test]
fn a_restore_has_the_leases_times_to_live_and_users() -> Outcome {
    restore_has_the_tables(None)
}

fn restore_has_the_tables(key: Option<Key>) -> Outcome {
    let cluster = start_nodes(1);
    let archive = Archive {
        key,
        ..Archive::of(&cluster)
    };
    let login = |user: &str, port: u16| {
        let builder = Client::builder().endpoints([format!("127.0.0.1:{port}")]);
        builder.password(user, user).timeout(PATIENCE).build()
    };
    let root = login("root", cluster.native_ports()[0])?;
    let password = cluster.directory().join("password");
    fs::write(&password, "root")?;
    let as_root = [
        "--user",
        "root",
        "--password-file",
        password.to_str().ok_or("a path")?,
    ];
    let archiver = archive.start(&as_root);
    archive.wait_for(Revision(1));
    let (used, unused) = run(async {
        let auth = root.auth();
        auth.add_role("app").await?;
        auth.grant_permission("app", PermissionKind::ReadWrite, &KeySpan::prefix(b"app/"))
            .await?;
        for (user, role) in [("root", "root"), ("alice", "app")] {
            auth.add_user(user, Some(user)).await?;
            auth.grant_role(user, role).await?;
        }
        auth.enable().await?;
        let used = root.grant_lease(HOUR).await?.id;
        let alice = login("alice", cluster.native_ports()[0])?;
        alice.set("app/timed", "1").ttl(HOUR).await?;
        root.set("leased", "2").lease(used).await?;
        Outcome::Ok((used, root.grant_lease(2 * HOUR).await?.id))
    })?;
    archiver.terminate();
    ok(archiver.wait(Deadline::after(PATIENCE)));
    let log = ok(archive.read("log", &["--prefix", "app/", "--since", "1h"]));
    let fields: Vec<_> = log.split('\t').collect();
    assert_eq!(
        (fields[0], &fields[2..]),
        ("2", &["alice", "put", "app/timed", "1\n"][..])
    );

    archive.extract(&[]);
    let ports = PortBlock::take()?;
    let node = archive.restore(&cluster, &ports)?;
    let (root, alice) = (
        login("root", node.native_port())?,
        login("alice", node.native_port())?,
    );
    run(async {
        assert!(alice.get("leased").await.is_err());
        let mut listing = alice.prefix("app/").with_lifetimes().stream();
        let (_, lifetime) = listing.next_with_lifetime().await.ok_or("no key")??;
        assert!(
            matches!(lifetime, Lifetime::Remaining(left) if left < HOUR && left > HOUR / 2),
            "{lifetime:?}"
        );
        assert_eq!(
            root.lease(unused).await?.map(|lease| lease.ttl_ms),
            Some(7_200_000)
        );
        assert!(![used, unused].contains(&root.grant_lease(HOUR).await?.id));
        assert_eq!(root.revoke_lease(used).await?, 1);
        Outcome::Ok(())
    })?;
    let restored = node.kvctl();
    for (flags, code, text) in [
        (&as_root[..], 4, "needs a new URL"),
        (&[], 2, "for administrators"),
    ] {
        let refused = restored.run(&[&["archive", "run", &archive.url], flags].concat());
        assert!(
            refused.code == Some(code) && refused.stderr.contains(text),
            "{refused:?}"
        );
    }
    Ok(())
}

fn lag_seconds(cluster: &Cluster, node: usize) -> Option<f64> {
    cluster.node(node).metric("raftkv_archive_lag_seconds")
}

#[test]
fn a_deleted_folder_is_repaired_from_a_time_and_each_node_shows_the_lag() -> Outcome {
    let cluster = start_nodes(2);
    let archive = Archive::of(&cluster);
    let kvctl = |line: &[&str]| archive.kvctl.run(line);
    assert_eq!(lag_seconds(&cluster, 0), None);
    assert_eq!(kvctl(&["archive", "status", &archive.url]).code, Some(2));
    ok(kvctl(&["set", "a/1", "one"]));
    let archiver = archive.start(&[]);
    ok(kvctl(&["set", "a/2", &"large".repeat(200)]));
    ok(kvctl(&["set", "b", "other"]));
    let before = ok(kvctl(&["get", "--prefix", "a/"]));
    let first = archive.wait_for(Revision(4))["restorable"][0]["to"]["time"].clone();
    // Times are whole milliseconds, so only that of a later segment is certainly after the last change.
    let time = wait_for("a later segment", Deadline::after(PATIENCE), || {
        let time = archive.wait_for(Revision(4))["restorable"][0]["to"]["time"].clone();
        time.as_str()
            .filter(|_| time != first)
            .map(str::to_owned)
            .ok_or("none yet")
    });
    ok(kvctl(&["delete", "--prefix", "a/"]));
    archive.wait_for(Revision(5));
    eventually("each node has a report", || {
        (0..2).all(|node| lag_seconds(&cluster, node).is_some())
    });
    drop(archiver);
    let lag = lag_seconds(&cluster, 0).ok_or("no lag")?;
    eventually("the lag grows", || lag_seconds(&cluster, 0) > Some(lag + 0.1));

    // Only a change of the table takes a revision, so the cluster has remembered its archive.
    let forgotten = ok(kvctl(&["archive", "forget", "--output", "json"]));
    let forgotten: serde_json::Value = serde_json::from_str(&forgotten)?;
    assert_eq!(forgotten["auth_revision"], 3);

    archive.extract(&["--at", &time, "--prefix", "a/"]);
    ok(kvctl(&["import", &archive.file]));
    assert_eq!(ok(kvctl(&["get", "--prefix", "a/"])), before);
    let late = kvctl(&["archive", "extract", &archive.url, "-", "--revision", "6"]);
    assert!(
        late.code == Some(4) && late.stderr.contains("(revision 5): use --at"),
        "{late:?}"
    );

    let verify = || kvctl(&["archive", "verify", &archive.file]);
    for (line, content) in [
        (
            &["archive", "extract", &archive.url, &archive.file][..],
            "1 key at revision 5",
        ),
        (&["backup", &archive.file], "3 keys at revision"),
    ] {
        ok(kvctl(line));
        assert!(ok(verify()).contains(content));
        let mut file = fs::read(&archive.file)?;
        *file.last_mut().ok_or("no byte")? ^= 1;
        fs::write(&archive.file, file)?;
        assert_eq!(verify().code, Some(4));
    }
    Ok(())
}
