//! Settings, files and directories as operators supply them, and the advice that they get.

use std::fs;
use std::path::Path;
use std::process::Command;

use raftkv_harness::{Binaries, agent, eventually, get};
use tempfile::TempDir;

use crate::{start_nodes, start_nodes_with};

/// Flags of a node that ends at once, because it has no input.
const NODE: &str = "--id n1 --listen 127.0.0.1:0 --log-segment-mib 1 --stop-with-input";

/// A directory in which the server is `./raftkv`.
fn installation() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    std::os::unix::fs::symlink(&Binaries::get().server, directory.path().join("raftkv")).expect("a link");
    directory
}

/// Runs a line of the shell, checks its exit code and a part of its output, and returns the output.
#[track_caller]
fn assert_runs(directory: &TempDir, line: &str, code: i32, expected: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", line])
        .current_dir(directory)
        .output()
        .expect("a shell");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{line}: {}: {text}",
        output.status
    );
    text
}

fn write(directory: &Path, name: &str, content: impl AsRef<[u8]>) {
    let (new, path) = (directory.join("new"), directory.join(name));
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(&new, content)
        .and_then(|()| fs::rename(new, path))
        .expect("a file");
}

fn download(url: &str) -> Vec<u8> {
    agent()
        .get(url)
        .call()
        .expect("an answer")
        .body_mut()
        .read_to_vec()
        .expect("a body")
}

fn backup() -> Vec<u8> {
    let cluster = start_nodes(1);
    cluster.set(0, "key", "value");
    download(&cluster.url(0, "/v1/backup"))
}

#[test]
fn no_command_uses_a_directory_of_etcd() {
    let backup = backup();
    for file in [
        "member/snap/db",
        "member/wal/0-0.wal",
        "snap/db",
        "default/member/snap/db",
        "0-0.wal",
    ] {
        let directory = installation();
        let data = directory.path().join("etcd");
        write(&data, file, "");
        write(directory.path(), "backup", &backup);
        for command in [NODE, "recover --new-cluster", "restore backup --id n1", "dev"] {
            assert_runs(
                &directory,
                &format!("./raftkv {command} --data-dir etcd"),
                1,
                "import it with `raftkv etcd`",
            );
            assert_eq!(fs::read_dir(&data).expect("a directory").count(), 1);
        }
    }
}

#[test]
fn own_data_beside_that_of_etcd_opens_with_a_warning() {
    let mut cluster = start_nodes(1);
    cluster.set(0, "key", "value");
    cluster.stop(0);
    write(&cluster.data_directory(0), "member/snap/db", "");
    cluster.start_node(0);
    cluster.wait_until_ready();
    assert_eq!(cluster.get(0, "key").status, 200);
    eventually("the warning", || {
        cluster.node(0).output().contains("holds data of etcd")
    });
    cluster
        .node(0)
        .wait_for_warning("etcd_data", "holds data of etcd");
}

#[test]
fn a_restore_reads_standard_input_and_names_a_cut_snapshot_of_etcd() {
    let directory = installation();
    write(
        directory.path(),
        "etcd.db",
        [&[0; 16][..], b"\xed\xda\x0c\xed\x02\0\0\0"].concat(),
    );
    assert_runs(
        &directory,
        "./raftkv restore etcd.db --id n1",
        1,
        "it ends within a page",
    );
    write(directory.path(), "backup", backup());
    assert_runs(
        &directory,
        "cat backup | ./raftkv restore - --id n1",
        0,
        "only member",
    );
}

#[test]
fn advice_has_the_installed_name() {
    assert_runs(&installation(), "./raftkv", 2, "`raftkv --id node1");
}

#[test]
fn a_variable_that_would_leave_the_node_open_prevents_the_start() {
    let directory = installation();
    for (variables, code, expected) in [
        ("ETCD_CLIENT_CERT_AUTH=true", 2, "only with --tls-ca"),
        ("ETCD_ROOT_PASSWORD=hidden", 2, "kvctl auth setup"),
        (
            "ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:1",
            2,
            "needs --tls-cert",
        ),
        ("RAFTKV_ACESS=hidden", 2, "to RAFTKV_ACCESS"),
        (
            "ETCD_AUTO_TLS=false ETCD_KEY_FILE= ETCD_NAME=a RAFTKV_OWN=1",
            0,
            "RAFTKV_OWN",
        ),
    ] {
        for command in [NODE, "config --check --id n1"] {
            let text = assert_runs(
                &directory,
                &format!("{variables} ./raftkv {command}"),
                code,
                expected,
            );
            assert!(!text.contains("hidden"), "{text}");
        }
    }
}

#[test]
fn a_node_needs_no_working_directory() {
    let directory = installation();
    write(directory.path(), "backup", backup());
    for command in ["restore $home/backup --id n1", NODE] {
        let line = format!(
            "home=$PWD; mkdir gone; cd gone; rmdir ../gone; $home/raftkv {command} --data-dir $home/data"
        );
        assert_runs(&directory, &line, 0, "");
    }
}

#[test]
fn an_empty_variable_is_unset_unless_that_removes_a_protection() {
    for (variables, code, expected) in [
        (
            "RAFTKV_PEERS=node2 RAFTKV_JOIN= RAFTKV_TLS_CA= RAFTKV_CONFIG=",
            0,
            "RAFTKV_JOIN is empty and counts as not set",
        ),
        ("RAFTKV_PEERS=", 2, "peers is empty"),
        ("RAFTKV_JOIN=", 2, "join is empty"),
        (
            "RAFTKV_TLS_CERT=a RAFTKV_TLS_KEY=b RAFTKV_TLS_CA=",
            2,
            "tls-ca is empty",
        ),
        ("RAFTKV_DATA_DIR=", 2, "data-dir is empty"),
    ] {
        assert_runs(
            &installation(),
            &format!("{variables} ./raftkv config --check --id n1"),
            code,
            expected,
        );
    }
}

#[test]
fn mistakes_in_files_are_named() {
    let directory = installation();
    for (flag, content, code, expected) in [
        ("config", &b"history-seconds = '24h'"[..], 0, "are valid"),
        ("config", b"history-seconds = '1500ms'", 2, "whole seconds"),
        (
            "config",
            b"election-timeout-ms = '1h'",
            2,
            "is not in 300..=60000",
        ),
        ("config", b"cache-mib = '1GiB'", 2, "without a unit"),
        ("config", b"tls-node-names = ['a', 'b']", 2, "--tls-ca"),
        (
            "config",
            b"http = ['http://:1']\ntls-cert = 'c'\ntls-key = 'k'\ntls-ca = 'a'\ntls-peers = 'off'",
            2,
            "--tls-ca would check no certificate",
        ),
        ("config", b"i\0d\0", 2, "UTF-16"),
        ("config", b"\xff\xfe#\0\r\0\n\0", 0, "are valid"),
        ("access", b"\xff\xfea\0 \0a\0d\0m\0i\0n\0\r\0\n\0", 0, "are valid"),
        ("config", b"# m\xfcde", 2, "not UTF-8"),
        ("config", b"# a\rcache-mib = 1\r", 2, "CR alone"),
        ("access", b"a admin\rb admin\r", 1, "CR alone"),
        ("access", b"a read write app/\n", 0, "line 1 of the access file"),
    ] {
        write(directory.path(), "file", content);
        assert_runs(
            &directory,
            &format!("./raftkv config --check --id n1 --{flag} file"),
            code,
            expected,
        );
    }
}

#[test]
fn problems_of_the_access_file_show_in_status_and_metrics_until_they_are_fixed() {
    let directory = installation();
    let path = directory.path().join("access");
    write(directory.path(), "access", "alice read app/,shared/\n");
    let cluster = start_nodes_with(1, &["--access", path.to_str().expect("UTF-8")]);
    let warnings = || get(&cluster.url(0, "/status")).body["warnings"].clone();
    let assert_shown = |warning: &str, failed: u8, doubtful: u8| {
        eventually(warning, || warnings().to_string().contains(warning));
        let metrics = cluster.node(0).metrics();
        assert!(metrics.contains(&format!("\nraftkv_access_reload_failed {failed}\n")));
        assert!(metrics.contains(&format!("\nraftkv_access_doubtful_lines {doubtful}\n")));
    };
    assert_shown("line 1 of the access file has a comma", 0, 1);
    write(directory.path(), "access", "ops admin\nbob rw app/\n");
    assert_shown("line 2 of the access file is invalid", 1, 1);
    fs::remove_file(&path).expect("removed");
    assert_shown("can not be read", 1, 1);
    write(directory.path(), "access", "alice read app/%2Cshared/\n");
    assert_shown("[]", 0, 0);
}
