//! The process of a client, and the lines that it prints.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use std::{fmt, thread};

use raftkv_harness::{Deadline, wait_for};
use rustix::process::{Pid, Signal, kill_process_group};

/// Time for the start of a client on a busy machine.
const START_SECONDS: u64 = 60;

/// The program of a client.
#[derive(Clone, Debug)]
pub struct Column {
    /// The name of its file.
    pub name: String,
    program: PathBuf,
}

impl Column {
    /// The programs in a directory, ordered by name.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn all_in(directory: &Path) -> io::Result<Vec<Column>> {
        let mut columns = Vec::new();
        for file in fs::read_dir(directory)? {
            let file = file?;
            columns.push(Column {
                name: file.file_name().to_string_lossy().into_owned(),
                program: std::path::absolute(file.path())?,
            });
        }
        columns.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(columns)
    }
}

/// The way from a client to the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It has the address of each node.
    AllNodes,
    /// It has only the address of the balancer.
    Balancer,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Route::AllNodes => "all nodes",
            Route::Balancer => "balancer",
        })
    }
}

/// A line of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Call,
    Ok,
    Failed(String),
    Event(usize),
    Lost(String),
    /// Anything else, which breaks the contract.
    Unknown(String),
}

impl Line {
    pub(super) fn parse(line: &str) -> Line {
        let (word, text) = line.split_once(' ').unwrap_or((line, ""));
        match (word, text.parse()) {
            ("call", _) => Line::Call,
            ("ok", _) => Line::Ok,
            ("failed", _) => Line::Failed(text.to_owned()),
            ("event", Ok(tick)) => Line::Event(tick),
            ("lost", _) => Line::Lost(text.to_owned()),
            _ => Line::Unknown(line.to_owned()),
        }
    }
}

/// A running client. It is killed when it is dropped.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) column: String,
    pub(super) route: Route,
    process: Child,
    errors: PathBuf,
    lines: Arc<Mutex<Vec<(Instant, Line)>>>,
}

impl Running {
    /// Starts a client for these HTTP ports and native ports. Without native ports it gets the URLs for both.
    pub(super) fn start(
        column: &Column,
        route: Route,
        (http, native): (&[u16], &[u16]),
        directory: &Path,
    ) -> Running {
        let listed = |scheme: &str, ports: &[u16]| {
            Vec::from_iter(ports.iter().map(|port| format!("{scheme}127.0.0.1:{port}"))).join(",")
        };
        let (name, urls) = (format!("{}-{route:?}", column.name), listed("http://", http));
        let errors = directory.join(format!("{name}.log"));
        let process = Command::new(&column.program)
            .env(
                "NATIVE_ENDPOINTS",
                if native.is_empty() {
                    urls.clone()
                } else {
                    listed("", native)
                },
            )
            .envs([("ENDPOINTS", urls), ("NAME", name)])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&errors).expect("a file"))
            .process_group(0)
            .spawn();
        let mut process = process.unwrap_or_else(|error| panic!("starting {}: {error}", column.name));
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
            column: column.name.clone(),
            route,
            process,
            errors,
            lines,
        }
    }

    /// The lines so far, each with the time of its arrival.
    pub(super) fn lines(&self) -> Vec<(Instant, Line)> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until the client has its lock, has completed a call, and gets events.
    pub(super) fn wait_until_working(&self) {
        wait_for(&self.column, Deadline::seconds(START_SECONDS), || {
            let lines = Vec::from_iter(self.lines().into_iter().map(|(_, line)| line));
            match lines.contains(&Line::Ok) && lines.iter().any(|line| matches!(line, Line::Event(_))) {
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
