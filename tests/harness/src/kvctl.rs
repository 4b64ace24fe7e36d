//! Runs of the command line client.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;

use rustix::process::{Pid, Signal, kill_process};

use super::{Binaries, Deadline, Node, wait_for};

/// Runs `kvctl` against these endpoints.
#[derive(Clone, Debug)]
pub struct Kvctl {
    endpoints: String,
}

/// Output and exit code of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Printed {
    /// Exit code.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl From<Output> for Printed {
    fn from(output: Output) -> Printed {
        Printed {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Returns the standard output of a successful run.
///
/// # Panics
/// Panics if the run failed.
#[track_caller]
pub fn ok(printed: Printed) -> String {
    assert_eq!(printed.code, Some(0), "{printed:?}");
    printed.stdout
}

impl Kvctl {
    /// Returns a client of these native ports of 127.0.0.1.
    #[must_use]
    pub fn new(native_ports: &[u16]) -> Kvctl {
        let endpoints: Vec<String> = native_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        Kvctl {
            endpoints: endpoints.join(","),
        }
    }

    /// Returns a client of these nodes.
    #[must_use]
    pub fn of<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Kvctl {
        Kvctl::new(&Vec::from_iter(nodes.into_iter().map(Node::native_port)))
    }

    /// Runs `kvctl` with an empty standard input.
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> Printed {
        self.run_with_input(arguments, b"")
    }

    /// Runs `kvctl` with this standard input.
    #[must_use]
    pub fn run_with_input(&self, arguments: &[&str], input: &[u8]) -> Printed {
        self.output(arguments, input).into()
    }

    /// Runs `kvctl` with this standard input, and returns its output as bytes.
    ///
    /// # Panics
    /// Panics if `kvctl` cannot be run.
    #[must_use]
    pub fn output(&self, arguments: &[&str], input: &[u8]) -> Output {
        let child = self.command(arguments).stdin(Stdio::piped()).spawn();
        let mut child = child.expect("kvctl can be started");
        if let Some(mut stdin) = child.stdin.take() {
            // A kvctl that does not read its input may have ended already.
            let _ = stdin.write_all(input);
        }
        child.wait_with_output().expect("a child can be waited for")
    }

    /// Returns the command of a run, whose standard output and error are pipes.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&Binaries::get().kvctl);
        command
            .args(arguments)
            .env("KVCTL_ENDPOINTS", &self.endpoints)
            // The program that kvctl runs may call kvctl itself.
            .env("KVCTL", &Binaries::get().kvctl)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Starts a `kvctl` that runs until it is stopped.
    ///
    /// # Panics
    /// Panics if `kvctl` cannot be started.
    #[must_use]
    pub fn start(&self, arguments: &[&str]) -> RunningKvctl {
        let child = self.command(arguments).stdin(Stdio::null()).spawn();
        let mut child = child.expect("kvctl can be started");
        let stdout = child.stdout.take().expect("it is piped");
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        RunningKvctl { child, lines }
    }
}

/// Running `kvctl`, killed when dropped.
#[derive(Debug)]
pub struct RunningKvctl {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl RunningKvctl {
    /// Waits for the next line on standard output.
    ///
    /// # Panics
    /// Panics if no line arrives before the deadline.
    #[track_caller]
    pub fn line(&self, deadline: Deadline) -> String {
        let line = self.lines.recv_timeout(deadline.left());
        line.unwrap_or_else(|error| panic!("no line from kvctl before the deadline: {error}"))
    }

    /// Interrupts the process like Ctrl-C. Returns its exit code and the lines that were not read yet.
    ///
    /// # Panics
    /// Panics if the process does not end before the deadline.
    #[track_caller]
    pub fn interrupt(self, deadline: Deadline) -> Printed {
        self.signal(Signal::INT);
        self.wait(deadline)
    }

    /// Pauses the process, as if it got no processor time.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Asks the process to end (`SIGTERM`).
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Waits for the end of the process. Returns its exit code and the lines that were not read yet.
    ///
    /// # Panics
    /// Panics if the process does not end before the deadline.
    #[track_caller]
    pub fn wait(mut self, deadline: Deadline) -> Printed {
        let status = wait_for("the end of kvctl", deadline, || {
            self.child.try_wait().ok().flatten().ok_or("it still runs")
        });
        let mut stderr = String::new();
        if let Some(mut errors) = self.child.stderr.take() {
            errors.read_to_string(&mut stderr).expect("a text");
        }
        Printed {
            code: status.code(),
            stdout: self.lines.iter().map(|line| line + "\n").collect(),
            stderr,
        }
    }
}

impl Drop for RunningKvctl {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
