//! Tests of the program itself: its output and its exit status.

mod exposure;
mod few_files;
mod first_minute;
mod product;
mod service;
mod settings_input;
mod surroundings;

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use crate::program::{Program, send};
use raftkv_harness::{Binaries, Exit, agent, eventually, get, metric, post};

fn server(arguments: &[&str]) -> Command {
    let mut command = Command::new(&Binaries::get().server);
    command.args(arguments).stdin(Stdio::null());
    command
}

fn ended(arguments: &[&str]) -> (Option<i32>, String) {
    let Output { status, stderr, .. } = server(arguments).output().expect("runs");
    (status.code(), String::from_utf8(stderr).expect("text"))
}

/// Waits for a line of the log.
fn wait_for_line(child: &mut Child, text: &str) {
    let log = child.stderr.as_mut().expect("piped");
    let found = BufReader::new(log)
        .lines()
        .map_while(Result::ok)
        .any(|line| line.contains(text));
    assert!(found, "the log ended without {text:?}");
}

#[test]
fn a_wrong_command_line_is_one_sentence_and_status_2() {
    for (arguments, expected) in [
        (&[][..], "--id is missing"),
        (&["-id", "alpha"], "add --listen"),
        (&["-id", "no spaces"], "name"),
        (&["-id", "node1", "-peers", "beta"], "write beta=HOST:PORT"),
        (&["-id", "node1", "-http", "nonsense"], "HOST:PORT"),
        (&["-id", "node1", "-request-timeout-ms", "soon"], "soon"),
        (&["-id", "node1", "--no-such-flag"], "--no-such-flag"),
    ] {
        let (code, said) = ended(arguments);
        assert_eq!(code, Some(2), "{arguments:?}: {said}");
        assert!(said.contains(expected), "{arguments:?}: {said}");
        assert!(!said.contains("panicked"), "{said}");
    }
}

#[test]
fn help_has_examples_and_ends_well() {
    let output = server(&["-help"]).output().expect("runs");
    assert_eq!(output.status.code(), Some(0));
    let help = String::from_utf8(output.stdout).expect("text");
    assert!(
        help.contains("server --id node1 --http :8080 --peers node2,node3"),
        "{help}"
    );
}

#[test]
fn a_taken_port_is_one_sentence_and_status_1() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("loopback");
    let taken = taken.local_addr().expect("bound").to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("text");
    let free = "127.0.0.1:0";
    for (listen, http, flag) in [(&*taken, free, "--listen"), (free, &taken, "--http")] {
        let (code, said) = ended(&["-id", "n1", "-listen", listen, "-http", http, "-data-dir", dir]);
        assert_eq!(code, Some(1), "{said}");
        assert!(said.contains(&taken) && said.contains(flag), "{said}");
    }
}

/// Finds the paths in `directory`, including itself, that other users may read.
fn open_to_others(directory: &Path, found: &mut Vec<PathBuf>) {
    let is_open = |path: &Path| path.metadata().expect("it is there").permissions().mode() & 0o077 != 0;
    found.extend(is_open(directory).then(|| directory.to_owned()));
    for entry in std::fs::read_dir(directory).expect("readable").flatten() {
        let path = entry.path();
        match path.is_dir() {
            true => open_to_others(&path, found),
            false => found.extend(is_open(&path).then_some(path)),
        }
    }
}

#[test]
fn a_new_data_directory_is_its_users_alone() {
    let mut server = Program::start("true", &[]);
    server.log_until("this node is the leader");
    assert_eq!(server.stop(), Some(0));
    let mut found = Vec::new();
    open_to_others(&server.data_dir(), &mut found);
    assert!(found.is_empty(), "others may read {found:?}");
}

#[test]
fn a_data_directory_belongs_to_one_server_and_one_name() {
    let mut first = Program::start("true", &[]);
    first.log_until("ready: this node serves");
    let dir = first.data_dir();
    let dir = dir.to_str().expect("text");
    let start = |id| ended(&["-id", id, "-listen", "127.0.0.1:0", "-data-dir", dir]);
    let (code, said) = start("n1");
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains(dir), "{said}");
    assert_eq!(
        get(&first.url("/readyz")).status,
        200,
        "the first one keeps serving"
    );
    assert_eq!(first.stop(), Some(0));
    let (code, said) = start("other");
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("n1") && said.contains("other"), "{said}");
}

#[test]
fn the_end_of_its_input_stops_a_child_gracefully() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("text");
    let arguments = [
        "-id",
        "n1",
        "-listen",
        "127.0.0.1:0",
        "-data-dir",
        dir,
        "--stop-with-input",
    ];
    let mut child = server(&arguments)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("runs");
    wait_for_line(&mut child, "this node is the leader");
    drop(child.stdin.take());
    assert_eq!(child.wait().expect("ends").code(), Some(0));
}

#[test]
fn a_start_is_logged_before_the_data_is_read() {
    let mut server = Program::start("true", &[]);
    server.log_until("this node is the leader");
    assert_eq!(server.stop(), Some(0));
    let dir = server.data_dir();
    let list = dir.join("base-0001/current");
    let mut bytes = std::fs::read(&list).expect("the LSM store has a list of tables");
    bytes[10] ^= 1;
    std::fs::write(&list, bytes).expect("it can be written");
    let dir = dir.to_str().expect("text");
    let (code, said) = ended(&["-id", "n1", "-listen", "127.0.0.1:0", "-data-dir", dir]);
    assert_eq!(code, Some(1), "{said}");
    let place = |text: &str| {
        said.find(text)
            .unwrap_or_else(|| panic!("{text:?} is not in {said}"))
    };
    assert!(place("starting") < place("is damaged"), "{said}");
    assert!(said.contains("kvctl member replace"), "{said}");
}

#[test]
fn the_log_says_why_other_nodes_do_not_answer() {
    for (flags, waits_for) in [
        (["-peers", "n2=127.0.0.1:1"], "waiting for peers"),
        (["-join", "127.0.0.1:1"], "waiting for an answer from 127.0.0.1:1"),
    ] {
        let mut server = Program::start("true", &flags);
        let said = server.log_until("Connection refused");
        let line = said.lines().last().expect("a line");
        assert!(line.contains(waits_for), "{line}");
    }
}

#[test]
fn signals_stop_gracefully_also_if_they_are_sent_twice_and_without_a_leader() {
    for signals in ["TERM", "HUP", "TERM TERM", "TERM INT"] {
        let mut server = Program::start("true", &[]);
        server.log_until("this node is the leader");
        send(signals, server.process_id().expect("it runs"));
        server.log_until("stopped");
        assert_eq!(server.wait_for_exit(), Exit::Code(0), "{signals}");
    }
    let mut alone = Program::start("true", &["-peers", "n2=127.0.0.1:1,n3=127.0.0.1:2"]);
    assert_eq!(get(&alone.url("/readyz")).status, 503);
    assert_eq!(alone.stop(), Some(0));
}

#[test]
fn nohup_keeps_a_server_when_its_terminal_is_closed() {
    let mut server = Program::start("trap '' HUP", &[]);
    server.log_until("this node is the leader");
    send("HUP", server.process_id().expect("it runs"));
    eventually("it still serves", || get(&server.url("/readyz")).status == 200);
    send("TERM", server.process_id().expect("it runs"));
    assert!(server.log_until("stopped").contains("SIGTERM"));
}

#[test]
fn a_log_reader_that_stands_still_stops_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let line =
        "-id n1 -listen 127.0.0.1:0 -http 127.0.0.1:0 -log-format json -log-level debug --stop-with-input";
    let mut command = server(&Vec::from_iter(line.split(' ')));
    let command = command
        .current_dir(&dir)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("runs");
    let mut log = BufReader::new(child.stderr.take().expect("piped")).lines();
    let mut line_with = |text: &str| -> serde_json::Value {
        let line = log
            .by_ref()
            .map_while(Result::ok)
            .find(|line| line.contains(text));
        serde_json::from_str(&line.expect(text)).expect("JSON")
    };
    let ports = line_with("starting");
    let [native, http] = ["listen", "http"].map(|field| ports[field].as_str().expect("an address"));
    let dropped = || {
        let metrics = agent()
            .get(format!("http://{http}/metrics"))
            .call()
            .expect("an answer");
        let metrics = metrics.into_body().read_to_string().expect("text");
        metric(&metrics, "raftkv_dropped_log_lines_total").expect("the metric")
    };
    eventually("more is logged than the pipe and the buffer hold", || {
        for _ in 0..100 {
            // Each request causes a line at debug level.
            let mut stranger = TcpStream::connect(native).expect("it listens");
            stranger.write_all(b"neither HTTP nor raftkv").expect("sent");
        }
        dropped() > 0.0
    });
    let set = post(&format!("http://{http}/set"), r#"{"key":"a","value":"1"}"#);
    assert_eq!(set.status, 200);
    let last = line_with("log lines were dropped");
    assert!(last["lines"].as_u64() > Some(0), "{last}");
    assert_eq!(last["node"], "n1");
    child.kill().expect("it runs");
    child.wait().expect("ends");
}

#[test]
fn the_log_reports_what_runs_and_how_the_last_run_ended() {
    const KILLED: &str = "without a graceful shutdown";
    let mut server = Program::start("true", &["-cache-mib", "7"]);
    assert!(
        !server.log_until("ready: this node serves").contains(KILLED),
        "it is new"
    );
    server.kill9();
    let said = server.start_again();
    assert!(
        said.contains(concat!("version=\"", env!("CARGO_PKG_VERSION"), "\"")),
        "{said}"
    );
    assert!(said.contains("-cache-mib 7"), "{said}");
    assert!(server.log_until("ready: this node serves").contains(KILLED));
    server.stop();
    server.start_again();
    assert!(!server.log_until("ready: this node serves").contains(KILLED));
}

#[test]
fn the_log_reports_who_read_a_backup() {
    let mut server = Program::start("true", &[]);
    eventually("it is ready", || get(&server.url("/readyz")).status == 200);
    assert_eq!(
        post(&server.url("/set"), r#"{"key":"a","value":"1"}"#).status,
        200
    );
    let backup = agent().get(server.url("/v1/backup")).call().expect("an answer");
    assert!(backup.into_body().read_to_vec().expect("all of it").len() > 100);
    let said = server.log_until("the client has read the complete backup");
    assert!(
        said.contains(r#""begin backup" caller="" address="127.0.0.1""#),
        "{said}"
    );
    let metrics = server.metrics();
    assert!(
        metrics.contains("\nraftkv_backups_total{result=\"complete\"} 1\n"),
        "{metrics}"
    );
    assert!(
        metrics.contains("\nraftkv_last_backup_timestamp_seconds "),
        "{metrics}"
    );
}

#[test]
fn a_fatal_error_is_json_where_the_log_is() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("loopback");
    let address = taken.local_addr().expect("bound").to_string();
    let (code, said) = ended(&["-id", "node1", "-listen", &address, "-log-format", "json"]);
    assert_eq!(code, Some(1), "{said}");
    let last: serde_json::Value = serde_json::from_str(said.lines().last().expect("a line")).expect("JSON");
    assert_eq!(last["level"], "ERROR");
    assert!(last["message"].as_str().expect("text").contains(&address));
}

#[test]
fn a_log_that_nobody_reads_any_more_stops_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("text");
    for format in ["text", "json"] {
        let arguments = ["-id", "n1", "-listen", "127.0.0.1:0", "-data-dir", dir];
        let mut child = server(&arguments)
            .args(["-log-format", format])
            .stderr(Stdio::piped())
            .spawn()
            .expect("runs");
        wait_for_line(&mut child, "this node is the leader");
        drop(child.stderr.take());
        // From here on it logs into a pipe without a reader: the start and the end of its shutdown.
        send("TERM", child.id());
        assert_eq!(child.wait().expect("ends").code(), Some(0), "{format}");
    }
}

const PANICS: &str = "RAFTKV_TEST_PANICS";

/// Tests the setup of `main` in a separate process, because no request can cause a panic of the server.
#[test]
fn a_panic_of_any_thread_ends_the_process() {
    if std::env::var_os(PANICS).is_some() {
        raftkv_server::testing::end_process_on_panic();
        let panicked = std::thread::spawn(|| panic!("a planted panic")).join();
        // Only reached if a panic ends nothing but its thread.
        std::process::exit(i32::from(panicked.is_ok()));
    }
    let output = Command::new(std::env::current_exe().expect("this test"))
        .args([
            "--exact",
            "process::a_panic_of_any_thread_ends_the_process",
            "--nocapture",
        ])
        .env(PANICS, "1")
        // On a busy machine a backtrace can take longer than the process waits for its last words.
        .env("RUST_BACKTRACE", "0")
        .output()
        .expect("runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.signal().is_some(), "{}: {said}", output.status);
    assert!(
        said.contains("a planted panic") && said.contains("start it again"),
        "{said}"
    );
}
