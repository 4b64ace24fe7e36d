//! Tests of a whole server in an environment that does not respond.
#![cfg(debug_assertions)]

use std::time::{Duration, Instant};

use raftkv_log::disk::hang::Hang;

use crate::testing::TestServer;

const PATIENCE: Duration = Duration::from_secs(20);

fn agent() -> ureq::Agent {
    let config = ureq::Agent::config_builder().timeout_global(Some(PATIENCE));
    config.build().into()
}

#[test]
fn a_node_serves_while_its_file_system_does_not_tell_its_room() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data_dir = directory.path().join("data");
    let hang = Hang::of(&data_dir);
    let server = TestServer::start(&data_dir, "--http 127.0.0.1:0", |_| {}).expect("starts");
    let url = |path: &str| format!("http://{}{path}", server.http_address().expect("serves HTTP"));
    let until = Instant::now() + PATIENCE;
    while agent().get(url("/readyz")).call().is_err() {
        assert!(Instant::now() < until, "the node is not ready");
        std::thread::sleep(Duration::from_millis(5));
    }
    let body = r#"{"key":"a","value":"1"}"#;
    agent().post(url("/set")).send(body).expect("the write is taken");
    drop(hang);
    server.stop().expect("stops");
}
