//! The key of login tokens stays out of all files that clients get.

use std::fs;
use std::path::Path;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use raftkv_harness::{Deadline, Node, PATIENCE, agent, eventually, ok};
use raftkv_protocol::LOGIN_TOKEN_PREFIX;
use serde_json::{Value, json};

use crate::start_nodes;

/// The answer to an HTTP request with this token.
fn download(node: &Node, token: &str, path: &str, body: Option<Value>) -> (u16, Vec<u8>) {
    let (url, bearer) = (node.url(path), format!("Bearer {token}"));
    let response = match body {
        None => agent().get(url).header("authorization", bearer).call(),
        Some(body) if token.is_empty() => agent().post(url).send(body.to_string()),
        Some(body) => agent()
            .post(url)
            .header("authorization", token)
            .send(body.to_string()),
    };
    let mut response = response.expect("an answer");
    (
        response.status().as_u16(),
        response.body_mut().read_to_vec().expect("a body"),
    )
}

pub(crate) fn log_in(node: &Node, name: &str, password: &str) -> String {
    let request = json!({ "name": name, "password": password });
    let (_, answer) = download(node, "", "/v3/auth/authenticate", Some(request));
    let answer: Value = serde_json::from_slice(&answer).expect("JSON");
    answer["token"]
        .as_str()
        .unwrap_or_else(|| panic!("{answer}"))
        .to_owned()
}

pub(crate) fn is_valid(node: &Node, token: &str) -> bool {
    download(node, token, "/v1/whoami", None).0 == 200
}

/// Makes a new token for `name` with a key in `file`. The user's real `token` only shows which bytes are the key.
pub(crate) fn forge(file: &[u8], name: &str, token: &str) -> Option<String> {
    let real = URL_SAFE_NO_PAD
        .decode(&token[LOGIN_TOKEN_PREFIX.len()..])
        .expect("base64");
    let issued = u32::from_be_bytes(real[4..8].try_into().expect("four bytes"));
    let sign = |key: &[u8], since: u64, issued: u32| {
        let time = (u128::MAX << 32 | u128::from(issued)).to_be_bytes();
        let time = if issued == 0 { &[] } else { &time[..] };
        let message = [time, &since.to_be_bytes(), name.as_bytes()].concat();
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &message);
        [&real[..4], &issued.to_be_bytes(), signature.as_ref()].concat()
    };
    // A stored key follows the byte that marks it as present. `since` is the auth revision of the password.
    let keys = file.windows(33).filter_map(|bytes| bytes.strip_prefix(&[1]));
    let mut guesses = keys.flat_map(|key| (2..10).map(move |since| (key, since)));
    let (key, since) = guesses.find(|(key, since)| sign(key, *since, issued) == real)?;
    let forged = sign(key, since, issued.saturating_sub(1));
    Some(format!("{LOGIN_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(forged)))
}

/// The content of the LSM store in a data directory.
pub(crate) fn stored(path: &Path) -> Vec<u8> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| stored(&entry.path()))
            .collect(),
        Err(_) if path.to_string_lossy().contains("/base-") => fs::read(path).unwrap_or_default(),
        Err(_) => Vec::new(),
    }
}

pub(super) fn etcd_snapshot(node: &Node, token: &str) -> Vec<u8> {
    let (_, answers) = download(node, token, "/v3/maintenance/snapshot", Some(json!({})));
    let blob = |answer: Result<Value, _>| {
        let blob = answer.expect("JSON")["result"]["blob"].take();
        STANDARD.decode(blob.as_str().expect("a blob")).expect("base64")
    };
    let answers = serde_json::Deserializer::from_slice(&answers).into_iter();
    answers.flat_map(blob).collect()
}

#[test]
fn no_file_of_a_client_makes_a_token_before_or_after_a_restore() {
    let mut cluster = start_nodes(1);
    let (kvctl, node) = (cluster.kvctl(), cluster.node(0));
    ok(kvctl.run_with_input(&["user", "add", "root", "--role", "root"], b"secret\n"));
    ok(kvctl.run(&["set", "k", "v"]));
    ok(kvctl.run(&["auth", "enable"]));
    let token = log_in(node, "root", "secret");
    let as_root = format!("--token={token}");
    let output = |line: &[&str]| {
        let output = kvctl.output(&[line, &[&as_root]].concat(), b"");
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let archive = cluster.directory().join("archive").display().to_string();
    let archiver = kvctl.start(&["archive", "run", &archive, "--interval=50ms", &as_root]);
    eventually("a full backup", || {
        kvctl.run(&["archive", "status", &archive]).code == Some(0)
    });
    drop(archiver);
    let files = [
        ("backup", output(&["backup", "-"])),
        ("extract", output(&["archive", "extract", &archive, "-"])),
        ("stale backup", output(&["backup", "-", "--stale"])),
        ("HTTP backup", download(node, &token, "/v1/backup", None).1),
        ("snapshot of etcd", etcd_snapshot(node, &token)),
        ("export", output(&["export"])),
    ];
    let by_disk = forge(&stored(&cluster.data_directory(0)), "root", &token);
    assert!(is_valid(node, &by_disk.expect("the node itself has the key")));
    let is_leak = |file: &[u8]| forge(file, "root", &token).is_some_and(|forged| is_valid(node, &forged));
    let leaks = files.iter().filter(|(_, file)| file.is_empty() || is_leak(file));
    assert_eq!(Vec::from_iter(leaks.map(|(name, _)| *name)), [""; 0]);

    for (name, file) in &files[..2] {
        fs::write(cluster.directory().join(name), file).expect("room");
        cluster.restore(0, name);
        cluster.node_mut(0).start();
        let node = cluster.node(0);
        node.wait_until_ready(Deadline::after(PATIENCE));
        let new = log_in(node, "root", "secret");
        assert!(is_valid(node, &new) && !is_valid(node, &token), "{name}");
        assert_eq!(forge(file, "root", &new), None, "{name}");
    }
}
