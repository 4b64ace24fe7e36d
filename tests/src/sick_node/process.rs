//! The process of a client, and the lines that it prints.

use std::fmt::Write;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use raftkv_harness::{Deadline, wait_for};
use rustix::process::{Pid, Signal, kill_process_group};

use super::clients::Column;

/// Time for the start of a client on a busy machine.
const START_SECONDS: u64 = 90;

/// The folder with a program for each client, from the root of the repository.
const PROGRAMS: &str = "tests/sick-node/columns";

/// A line of a client. A call has a label such as `#write-7`, or an empty one if the client makes one call at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Call(String),
    Ok(String),
    Failed(String, String),
    Retry,
    Event(usize),
    Quiet,
    /// The name of a stream that has ended for good, and the message.
    Ended(String, String),
    Lost(String),
    /// Anything else, which breaks the contract.
    Unknown(String),
}

impl Line {
    pub(super) fn parse(line: &str) -> Line {
        let split = |text: &str| {
            let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
            (word.to_owned(), rest.to_owned())
        };
        let (word, text) = split(line);
        let (first, rest) = split(&text);
        match (&*word, text.parse()) {
            ("call", _) => Line::Call(text),
            ("ok", _) => Line::Ok(text),
            ("failed", _) if first.starts_with('#') => Line::Failed(first, rest),
            ("failed", _) => Line::Failed(String::new(), text),
            ("retry", _) => Line::Retry,
            ("event", Ok(tick)) => Line::Event(tick),
            ("quiet", _) => Line::Quiet,
            ("ended", _) => Line::Ended(first, rest),
            ("lost", _) => Line::Lost(text),
            _ => Line::Unknown(line.to_owned()),
        }
    }
}

/// The ports that a client gets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Addresses<'a> {
    pub(super) http: &'a [u16],
    /// Without these, a native client gets the HTTP ports.
    pub(super) native: &'a [u16],
    /// Like `http`, but only the first one accepts connections while the clients start.
    pub(super) staged: &'a [u16],
}

/// A running client. It is killed when it is dropped.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) column: Column,
    process: Child,
    errors: PathBuf,
    lines: Arc<Mutex<Vec<(Instant, Line)>>>,
}

impl Running {
    pub(super) fn start(column: Column, addresses: Addresses<'_>, directory: &Path) -> Running {
        let listed = |scheme: &str, ports: &[u16]| {
            Vec::from_iter(ports.iter().map(|port| format!("{scheme}127.0.0.1:{port}"))).join(",")
        };
        let native = match addresses.native {
            [] => listed("http://", addresses.http),
            ports => listed("", ports),
        };
        let errors = directory.join(format!("{column}.log"));
        let process = Command::new(Path::new(PROGRAMS).join(column.client.to_string()))
            .env("ENDPOINTS", listed("http://", addresses.http))
            .env("STAGED_ENDPOINTS", listed("http://", addresses.staged))
            .env("NATIVE_ENDPOINTS", native)
            .env("NAME", column.to_string())
            .env("TMPDIR", directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&errors).expect("a file"))
            .process_group(0)
            .spawn();
        let mut process = process.unwrap_or_else(|error| panic!("starting {column}: {error}"));
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let lines: Arc<Mutex<Vec<_>>> = Arc::default();
        let shared = lines.clone();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let mut lines = shared.lock().unwrap_or_else(PoisonError::into_inner);
                lines.push((Instant::now(), Line::parse(&line)));
            }
        });
        Running {
            column,
            process,
            errors,
            lines,
        }
    }

    /// The lines so far, each with the time of its arrival.
    pub(super) fn lines(&self) -> Vec<(Instant, Line)> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Writes the lines to a file, each with its seconds since `begun`.
    pub(super) fn save_lines(&self, file: &Path, begun: Instant) {
        let mut text = String::new();
        for (at, line) in self.lines().iter().filter(|(at, _)| *at >= begun) {
            let _ = writeln!(text, "{:.2} {line:?}", (*at - begun).as_secs_f64());
        }
        fs::write(file, text).expect("the directory is writable");
    }

    /// Waits until the client has its lock, has completed a call, and gets events.
    pub(super) fn wait_until_working(&self) {
        wait_for(&self.column.to_string(), Deadline::seconds(START_SECONDS), || {
            let lines = Vec::from_iter(self.lines().into_iter().map(|(_, line)| line));
            let has_event = lines.iter().any(|line| matches!(line, Line::Event(_)));
            let has_answer = lines.iter().any(|line| matches!(line, Line::Ok(_)));
            match has_answer && (has_event || !self.column.client.watches()) {
                true => Ok(()),
                false => Err(format!(
                    "{:?} {}",
                    lines.last(),
                    fs::read_to_string(&self.errors).unwrap_or_default()
                )),
            }
        });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
    }
}
