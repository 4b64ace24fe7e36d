//! A node with a damaged state keeps voting, fetches the state from another member, and serves again.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use raftkv_harness::{Cluster, Deadline, Links, incompressible, ok, wait_for};

/// Timeout in seconds for operations that take a second on an idle machine.
const GENEROUS: u64 = 120;

/// Flags that soon cut the first entry, with the member list, from the log.
pub(super) const SHORT_LOG: &str = "--log-segment-mib 1 --log-tail-mib 1 --disk-reserve-mib 16";

pub(super) const LARGE_KEYS: usize = 16;
pub(super) const LARGE_BYTES: usize = 250_000;
const SMALL: &str = "a value in a table";

/// Three nodes whose keys are all flushed.
pub(super) struct Scene {
    pub(super) cluster: Cluster,
    values: String,
}

impl Scene {
    /// Writes the keys and stops the nodes.
    pub(super) fn stopped(has_users: bool) -> Scene {
        Scene::stopped_after(has_users, |_| {})
    }

    /// Likewise, after some writes that the log no longer has.
    pub(super) fn stopped_after(has_users: bool, write: impl FnOnce(&Scene)) -> Scene {
        Scene::stopped_with(SHORT_LOG, has_users, write)
    }

    pub(super) fn stopped_with(flags: &str, has_users: bool, write: impl FnOnce(&Scene)) -> Scene {
        let flags: Vec<&str> = flags.split(' ').collect();
        let mut scene = Scene {
            cluster: Cluster::prepare_with(3, Links::Direct, &flags),
            values: incompressible(LARGE_KEYS * LARGE_BYTES),
        };
        scene.cluster.start_all();
        scene.cluster.wait_until_ready();
        if has_users {
            scene.cluster.enable_users();
        }
        write(&scene);
        scene.put("small", SMALL);
        for number in 0..LARGE_KEYS {
            scene.put(&format!("large{number}"), scene.large(number));
        }
        for node in 0..3 {
            scene.flush(node);
            wait_for("a cut of the log", deadline(), || {
                let segments = scene.cluster.data_files(node).segments;
                (segments[0] > 1).then_some(()).ok_or(format!("{segments:?}"))
            });
        }
        scene.cluster.kill9_all();
        scene
    }

    pub(super) fn large(&self, number: usize) -> &str {
        &self.values[number * LARGE_BYTES..][..LARGE_BYTES]
    }

    /// Writes through any node that serves.
    pub(super) fn put(&self, key: &str, value: &str) {
        wait_for("a write", deadline(), || {
            let mut replies = self
                .cluster
                .nodes()
                .iter()
                .map(|node| node.http().set(key, value));
            let is_written = replies.any(|reply| reply.is_ok_and(|reply| reply.status == 200));
            is_written.then_some(()).ok_or("no node has accepted it")
        });
    }

    /// A backup begins with a flush.
    pub(super) fn flush(&self, node: usize) {
        let file = self.cluster.directory().join(format!("backup{node}"));
        let mut arguments = vec!["backup", file.to_str().expect("a text"), "--timeout", "60s"];
        let token = self.cluster.directory().join("token");
        if let Some(text) = self.cluster.token() {
            fs::write(&token, text).expect("the directory is writable");
            arguments.extend(["--token-file", token.to_str().expect("a text")]);
        }
        ok(self.cluster.node(node).kvctl().run(&arguments));
        fs::remove_file(&file).expect("the backup exists");
    }

    /// Directory of the newest LSM store.
    pub(super) fn base(&self, node: usize) -> PathBuf {
        let newest = *self.cluster.data_files(node).stores.last().expect("a store");
        self.cluster
            .data_directory(node)
            .join(format!("base-{newest:04}"))
    }

    pub(super) fn damage_value(&self, node: usize, number: usize) -> PathBuf {
        flip(&self.base(node).join("values"), &self.large(number)[1000..1030])
    }

    /// The words with which a node names a damaged file.
    fn damage_in(&self, file: &Path) -> String {
        let name = file
            .strip_prefix(self.cluster.directory())
            .expect("a file of the cluster");
        format!("{} is damaged", name.display())
    }

    /// Reads a key until the node serves it. Each answer before that must be an error that clients retry.
    #[track_caller]
    pub(super) fn read(&self, node: usize, key: &str) -> Option<String> {
        wait_for("a read", deadline(), || {
            let node = self.cluster.node(node);
            assert!(node.is_running(), "{}", node.output_tail());
            let reply = node.http().get(key).map_err(|error| error.to_string())?;
            match reply.status {
                200 => Ok(reply.body["value"].as_str().map(str::to_owned)),
                404 => Ok(None),
                503 => Err(reply.body.to_string()),
                other => panic!("{other}: {}", reply.body),
            }
        })
    }

    /// Checks the large values from `first` on.
    #[track_caller]
    pub(super) fn assert_serves(&self, node: usize, first: usize) {
        for number in first..LARGE_KEYS {
            let value = self.read(node, &format!("large{number}"));
            assert!(value.as_deref() == Some(self.large(number)), "value {number}");
        }
        assert_eq!(self.read(node, "small").as_deref(), Some(SMALL));
    }

    /// Checks those values, and that the node has replaced its first store.
    #[track_caller]
    fn assert_repaired(&self, node: usize, first: usize) {
        self.assert_serves(node, first);
        wait_for("the removal of the damaged store", deadline(), || {
            match self.cluster.data_files(node).stores[..] {
                [only] if only > 1 => Ok(()),
                ref stores => Err(format!("{stores:?}")),
            }
        });
    }

    /// Waits until the node refuses requests because of damage.
    #[track_caller]
    fn wait_until_damaged(&self, node: usize) {
        wait_for("a report of damage", deadline(), || {
            match self.cluster.node(node).ready() {
                Err(reason) if reason.contains("is damaged") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    #[track_caller]
    fn wait_for_mark(&self, node: usize) {
        let mark = self.cluster.data_directory(node).join("repairs");
        wait_for("the mark", deadline(), || fs::metadata(&mark));
    }
}

pub(super) fn deadline() -> Deadline {
    Deadline::seconds(GENEROUS)
}

/// Removes the history of the stopped nodes, which has second copies of recent values.
pub(super) fn remove_history(cluster: &Cluster) {
    let files = (0..3).flat_map(|node| fs::read_dir(cluster.data_directory(node)).expect("a directory"));
    for path in files.flatten().map(|file| file.path()) {
        if path
            .extension()
            .is_some_and(|ending| ending == "events" || ending == "images")
        {
            fs::remove_file(path).expect("the file exists");
        }
    }
}

/// Flips a bit of `text` in the files of a folder. Returns the file.
pub(super) fn flip(folder: &Path, text: &str) -> PathBuf {
    let mut found = fs::read_dir(folder).expect("a folder").filter_map(|file| {
        let path = file.ok()?.path();
        let bytes = fs::read(&path).ok()?;
        let at = bytes
            .windows(text.len())
            .position(|part| part == text.as_bytes())?;
        Some((path, bytes, at))
    });
    let (path, mut bytes, at) = found.next().expect("a file has the text");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("the file is writable");
    path
}

#[test]
fn two_nodes_with_one_damaged_value_each_recover_while_the_cluster_commits() {
    let mut scene = Scene::stopped(true);
    let files = [scene.damage_value(1, 0), scene.damage_value(2, 1)];
    scene.cluster.start_all();
    scene.cluster.wait_until_ready();
    for key in ["large0", "large1"] {
        wait_for("the delete", deadline(), || {
            let reply = scene
                .cluster
                .node(0)
                .http()
                .delete(key)
                .map_err(|error| error.to_string())?;
            [200, 404]
                .contains(&reply.status)
                .then_some(())
                .ok_or(reply.body.to_string())
        });
        scene.put("after", key);
    }
    for (node, file) in [1, 2].into_iter().zip(files) {
        scene.assert_serves(node, 2);
        assert_eq!(scene.read(node, "large0"), None);
        assert_eq!(scene.read(node, "after").as_deref(), Some("large1"));
        let output = scene.cluster.node(node).output();
        assert!(output.contains(&scene.damage_in(&file)), "{output}");
    }
}

#[test]
fn a_leader_with_a_damaged_table_and_a_node_whose_watch_meets_damage_recover() {
    let mut scene = Scene::stopped(false);
    let table = flip(&scene.base(0).join("tables"), SMALL);
    scene.cluster.start_all();
    scene.cluster.wait_until_ready();
    let first = scene.cluster.node(0).name();
    wait_for("the first node to lead", deadline(), || {
        let printed = scene.cluster.kvctl().run(&["member", "transfer-leader", first]);
        (scene.cluster.leader() == Ok(0))
            .then_some(())
            .ok_or(printed.stderr)
    });
    // Without a member that sends the state, the table stays until it is named.
    [1, 2]
        .into_iter()
        .for_each(|node| scene.cluster.node(node).pause());
    drop(
        scene
            .cluster
            .node(0)
            .http()
            .get_path("/v1/kv/small?consistency=stale"),
    );
    let named = scene.damage_in(&table);
    scene.cluster.node_mut(0).log_until(&named);
    [1, 2]
        .into_iter()
        .for_each(|node| scene.cluster.node(node).resume());
    scene.put("after", "the damage");
    scene.assert_repaired(0, 0);

    scene.cluster.node_mut(1).kill9();
    scene.damage_value(1, 3);
    scene.cluster.start_node(1);
    scene.cluster.wait_until_ready();
    watch_until(&scene, 1, "is damaged");
    scene.assert_serves(1, 0);
    watch_until(&scene, 1, "large3");
}

/// Watches the state of a key until a line contains `text`.
#[track_caller]
fn watch_until(scene: &Scene, node: usize, text: &str) {
    let address = ("127.0.0.1", scene.cluster.node(node).http_port());
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream
        .set_read_timeout(Some(deadline().left()))
        .expect("a timeout");
    let request = "GET /v1/watch?key=large3&snapshot=true HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("it is open");
    let mut lines = BufReader::new(stream)
        .split(b'\n')
        .map(|line| line.expect("a line"));
    let has_text = |line: Vec<u8>| String::from_utf8_lossy(&line).contains(text);
    assert!(lines.any(has_text), "the stream has ended without {text:?}");
}

#[test]
fn two_nodes_that_cannot_open_their_states_vote_and_survive_kills_during_the_repair() {
    let mut scene = Scene::stopped(false);
    remove_history(&scene.cluster);
    fs::remove_dir_all(scene.base(1).join("values")).expect("the store has values");
    fs::write(scene.cluster.data_directory(2).join("store.current"), "damaged").expect("it is writable");
    for _ in 0..2 {
        for node in [1, 2] {
            scene.cluster.start_node(node);
            scene.wait_until_damaged(node);
            scene.wait_for_mark(node);
        }
        wait_for("a leader", deadline(), || {
            let status = scene.cluster.node(1).http().status()?;
            status.leader.ok_or("none is known".to_owned())
        });
        assert_eq!(scene.cluster.get(1, "small").code(), Some("no_leader"));
        [1, 2]
            .into_iter()
            .for_each(|node| scene.cluster.node_mut(node).kill9());
    }
    scene.cluster.start_all();
    // The store that receives the copy follows the damaged one and the empty one in its place.
    wait_for("the first part", deadline(), || {
        let stores = scene.cluster.data_files(1).stores;
        (stores.last() > Some(&2))
            .then_some(())
            .ok_or(format!("{stores:?}"))
    });
    scene.cluster.node_mut(1).kill9();
    scene.put("after", "the kill");
    scene.cluster.start_node(1);
    for node in [1, 2] {
        scene.assert_repaired(node, 0);
        scene.cluster.node_mut(node).kill9();
        scene.cluster.start_node(node);
        assert_eq!(scene.read(node, "after").as_deref(), Some("the kill"));
    }
}

#[test]
fn three_nodes_that_have_lost_the_same_value_stay_up_and_keep_their_files() {
    let mut scene = Scene::stopped(false);
    remove_history(&scene.cluster);
    let files = [0, 1, 2].map(|node| scene.damage_value(node, 0));
    scene.cluster.start_all();
    scene.cluster.wait_until_ready();
    // The others meet their damage when they send their states.
    drop(scene.cluster.node(0).http().get("large0"));
    for (node, file) in files.iter().enumerate() {
        scene.wait_until_damaged(node);
        scene.wait_for_mark(node);
        assert!(file.exists());
    }
    // The mark alone keeps the node from serving.
    scene.cluster.node_mut(0).kill9();
    scene.cluster.start_node(0);
    wait_for("the advice", deadline(), || match scene.cluster.node(0).ready() {
        Err(reason) if reason.contains("--salvage") && reason.contains("damaged too") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(scene.cluster.get(0, "small").code(), Some("no_leader"));
    assert!(files.iter().all(|file| file.exists()));
    scene
        .cluster
        .node_mut(0)
        .log_until(r#"what this node lacks: key "large0""#);
}

#[test]
fn the_status_with_a_token_shows_a_node_that_cannot_check_it() {
    let mut scene = Scene::stopped(true);
    remove_history(&scene.cluster);
    fs::remove_dir_all(scene.base(0).join("values")).expect("the store has values");
    scene.cluster.start_node(0);
    scene.wait_until_damaged(0);
    let token = scene.cluster.token().expect("a token");
    let status = scene.cluster.node(0).kvctl().run(&["status", "--token", token]);
    let line = status.stdout.lines().find(|line| line.starts_with("n1 "));
    assert!(
        line.is_some_and(|line| line.contains("not ready") && line.contains("is damaged")),
        "{status:?}"
    );
}

#[test]
fn the_fourth_damage_of_a_day_is_left_to_the_operator() {
    let mut scene = Scene::stopped(false);
    scene.cluster.start_all();
    let is_advice =
        |reason: &str| reason.contains("3 times within a day") && reason.contains("member replace");
    let mut repairs = 0;
    // A snapshot can bring the values inside its tables. Until they have moved out, the removal does no damage.
    for _ in 0..20 {
        scene.cluster.node_mut(2).kill9();
        let base = scene.base(2);
        let _ = fs::remove_dir_all(base.join("values"));
        scene.cluster.start_node(2);
        let is_ready = wait_for("an outcome", deadline(), || match scene.cluster.node(2).ready() {
            Err(reason) if is_advice(&reason) => Ok(false),
            other => other.map(|()| true),
        });
        if !is_ready {
            break;
        }
        scene.assert_repaired(2, LARGE_KEYS - 1);
        repairs += u32::from(scene.base(2) != base);
    }
    assert_eq!(repairs, 3);
    assert!(
        scene
            .cluster
            .node(2)
            .ready()
            .is_err_and(|reason| is_advice(&reason))
    );
    // The node still counts for the majority.
    scene.cluster.node_mut(1).kill9();
    scene.put("after", "the limit");
    assert_eq!(scene.cluster.get(2, "after").code(), Some("no_leader"));
}
