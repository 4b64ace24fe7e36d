//! Single server process.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{Binaries, Deadline, HttpClient, Kvctl, PATIENCE, Status, agent, metric, wait_for};

/// Maximum time between a signal that ends a process and its end.
const END_TIMEOUT: Duration = Duration::from_secs(30);

/// The variable of `--threads`.
const THREADS: &str = "RAFTKV_THREADS";

/// Number of output lines that a failing test prints for each node.
const SHOWN_LINES: usize = 40;

/// Command line of a node.
#[derive(Clone, Debug)]
pub struct NodeFlags {
    /// Name, also used for the log file.
    pub name: String,
    /// Complete list of arguments.
    pub arguments: Vec<String>,
    /// HTTP port of 127.0.0.1 in the flags.
    pub http_port: u16,
    /// Native port of 127.0.0.1 in the flags.
    pub native_port: u16,
}

/// End of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Regular exit with this code.
    Code(i32),
    /// End by a signal.
    Signal(i32),
}

impl From<ExitStatus> for Exit {
    fn from(status: ExitStatus) -> Exit {
        match status.code() {
            Some(code) => Exit::Code(code),
            None => Exit::Signal(status.signal().unwrap_or(0)),
        }
    }
}

/// Server process, or a node that is not running. Killed when dropped.
#[derive(Debug)]
pub struct Node {
    flags: NodeFlags,
    directory: PathBuf,
    process: Option<RefCell<Child>>,
    http: HttpClient,
    /// Length of the output that [`Node::log_until`] has returned.
    read_bytes: usize,
}

impl Node {
    /// Returns a node that is not started yet. `directory` is its working directory, and also holds its
    /// output.
    #[must_use]
    pub fn new(flags: NodeFlags, directory: &Path) -> Node {
        Node {
            http: HttpClient::patient(flags.http_port, None),
            directory: directory.to_owned(),
            process: None,
            read_bytes: 0,
            flags,
        }
    }

    /// Starts the process. It may not listen yet when this call returns.
    ///
    /// The second node of a cluster has one HTTP thread and all others have eight, so that one run tests both kinds
    /// on any machine. The variable `RAFTKV_THREADS` sets the number for all.
    ///
    /// # Panics
    /// Panics if the process already runs or cannot be started.
    pub fn start(&mut self) {
        let mut command = Command::new(&Binaries::get().server);
        if std::env::var_os(THREADS).is_none() {
            command.env(THREADS, if self.name().ends_with('2') { "1" } else { "8" });
        }
        self.start_with(command);
    }

    /// Like [`Node::start`], with the program and the environment of `command`.
    ///
    /// # Panics
    /// Panics if the process already runs or cannot be started.
    pub fn start_with(&mut self, mut command: Command) {
        assert!(!self.is_running(), "{} already runs", self.name());
        let output = self.open_output();
        let errors = output.try_clone().expect("a second handle of an open file");
        let child = command
            .args(&self.flags.arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            // A separate process group keeps Ctrl-C at the test's terminal from ending the node before its
            // output was printed.
            .process_group(0)
            .spawn();
        self.process = Some(RefCell::new(
            child.unwrap_or_else(|error| panic!("starting the server: {error}")),
        ));
    }

    /// Sends `SIGKILL`, and waits until the process has ended.
    pub fn kill9(&mut self) {
        if let Some(child) = self.process.take() {
            let mut child = child.into_inner();
            // The process may have ended already.
            let _ = child.kill();
            child.wait().expect("a child can be waited for");
        }
    }

    /// Sends `SIGTERM`, and returns how the process ended.
    ///
    /// # Panics
    /// Panics if the process does not run or does not end.
    pub fn stop(&mut self) -> Exit {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    /// Waits until the process ends without a signal.
    ///
    /// # Panics
    /// Panics if the process was not started or does not end.
    pub fn wait_for_exit(&mut self) -> Exit {
        let name = self.name();
        let child = self
            .process
            .as_ref()
            .unwrap_or_else(|| panic!("{name} does not run"));
        let deadline = Deadline::after(END_TIMEOUT);
        let status = wait_for(&format!("the end of {name}"), deadline, || {
            child
                .borrow_mut()
                .try_wait()
                .ok()
                .flatten()
                .ok_or("it still runs")
        });
        self.process = None;
        status.into()
    }

    /// Sends `SIGSTOP`, and waits until the process is paused. Its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        // The other threads run on until the one that has received the signal gets a processor.
        let tasks = format!("/proc/{}/task", self.process_id().unwrap_or_default());
        let is_stopped = |task: fs::DirEntry| {
            fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| stat.contains(") T "))
        };
        wait_for("the pause", Deadline::after(PATIENCE), || {
            let mut threads = fs::read_dir(&tasks).into_iter().flatten().flatten();
            let has_begun = threads.any(is_stopped) || !self.is_running();
            has_begun.then_some(()).ok_or("all threads run")
        });
    }

    /// Sends `SIGCONT`: the process resumes.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Returns whether the process exists, running or paused.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let runs = |child: &RefCell<Child>| matches!(child.borrow_mut().try_wait(), Ok(None));
        self.process.as_ref().is_some_and(runs)
    }

    /// Removes a flag and its value from the command line, for the next start.
    pub fn remove_flag(&mut self, name: &str) {
        let arguments = &mut self.flags.arguments;
        if let Some(place) = arguments.iter().position(|argument| argument == name) {
            arguments.drain(place..place + 2);
        }
    }

    /// Adds to the command line, for the next start.
    pub fn add_flags(&mut self, flags: &[&str]) {
        self.flags
            .arguments
            .extend(flags.iter().map(|flag| (*flag).to_owned()));
    }

    /// Makes the client of [`Node::http`] send this token.
    pub(crate) fn use_token(&mut self, token: Option<&str>) {
        self.http = HttpClient::patient(self.flags.http_port, token);
    }

    /// Returns the name of the node.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.flags.name
    }

    /// Returns the process id while the process runs.
    #[must_use]
    pub fn process_id(&self) -> Option<u32> {
        self.process.as_ref().map(|child| child.borrow().id())
    }

    /// Returns a client of the node's HTTP API.
    #[must_use]
    pub fn http(&self) -> &HttpClient {
        &self.http
    }

    /// Returns a URL of the node's HTTP API.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.http_port())
    }

    /// Returns a `kvctl` with this node as its only endpoint.
    #[must_use]
    pub fn kvctl(&self) -> Kvctl {
        Kvctl::new(&[self.native_port()])
    }

    /// Returns the status. Unlike [`HttpClient::status`], it waits for a node that is slow to answer.
    ///
    /// # Panics
    /// Panics if no answer arrives.
    #[must_use]
    #[track_caller]
    pub fn status(&self) -> Status {
        wait_for("a status", Deadline::after(PATIENCE), || self.http.status())
    }

    /// Returns the text of `/metrics`.
    ///
    /// # Panics
    /// Panics if no answer arrives.
    #[must_use]
    pub fn metrics(&self) -> String {
        let answer = agent().get(self.url("/metrics")).call().expect("an answer");
        answer.into_body().read_to_string().expect("text")
    }

    /// Returns the current value of a series, which is a name with all its labels.
    ///
    /// # Panics
    /// Panics if no answer arrives.
    #[must_use]
    pub fn metric(&self, series: &str) -> Option<f64> {
        metric(&self.metrics(), series)
    }

    /// Returns the HTTP port.
    #[must_use]
    pub fn http_port(&self) -> u16 {
        self.flags.http_port
    }

    /// Returns the native port of the process itself, not that of its proxy.
    #[must_use]
    pub fn native_port(&self) -> u16 {
        self.flags.native_port
    }

    /// Returns the output of all starts.
    #[must_use]
    pub fn output(&self) -> String {
        let bytes = fs::read(self.output_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits for a line with this text. Returns the output up to the end of this line, from the end of the last call.
    ///
    /// # Panics
    /// Panics if the process ends without such a line, or does not write it in time.
    #[track_caller]
    pub fn log_until(&mut self, text: &str) -> String {
        let said = wait_for(text, Deadline::after(PATIENCE), || {
            let is_running = self.is_running();
            let mut said = self.output().split_off(self.read_bytes);
            let line_end = said.find(text).and_then(|at| Some(at + said[at..].find('\n')?));
            assert!(line_end.is_some() || is_running, "the log ended without {text:?}");
            said.truncate(line_end.ok_or("no such line")? + 1);
            Ok::<_, &str>(said)
        });
        self.read_bytes += said.len();
        said
    }

    /// Returns the end of the output, for a failing test.
    #[must_use]
    pub fn output_tail(&self) -> String {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        let mut text = format!(
            "--- {}, last lines of {}\n",
            self.name(),
            self.output_path().display()
        );
        for line in &lines[lines.len().saturating_sub(SHOWN_LINES)..] {
            let _ = writeln!(text, "{line}");
        }
        text
    }

    /// Waits until the status has a warning with this text, and the metrics count one of this kind.
    ///
    /// # Panics
    /// Panics if that does not happen in time.
    #[track_caller]
    pub fn wait_for_warning(&self, kind: &str, text: &str) {
        let get = |path: &str| {
            let answer = agent().get(self.url(path)).call();
            answer
                .and_then(|mut answer| answer.body_mut().read_to_string())
                .unwrap_or_default()
        };
        let metric = format!("raftkv_warnings{{kind=\"{kind}\"}} 1");
        wait_for("a warning", Deadline::after(PATIENCE), || {
            let status = get("/status");
            (status.contains(text) && get("/metrics").contains(&metric))
                .then_some(())
                .ok_or(status)
        });
    }

    /// Checks whether `/readyz` reports the node as ready.
    ///
    /// # Errors
    /// Returns the reported state if the node is not ready, or an error if it does not answer.
    pub fn ready(&self) -> Result<(), String> {
        match self.http.get_path("/readyz") {
            Ok(reply) if reply.status == 200 => Ok(()),
            Ok(reply) => Err(format!("{} answers {} {}", self.name(), reply.status, reply.body)),
            Err(error) => Err(format!("{} does not answer: {error}", self.name())),
        }
    }

    /// Waits until the node is ready.
    ///
    /// # Panics
    /// Panics if the node is not ready before the deadline, or if its process ended.
    #[track_caller]
    pub fn wait_until_ready(&self, deadline: Deadline) {
        wait_for("a ready node", deadline, || {
            self.ready().inspect_err(|_| self.assert_running())
        });
    }

    pub(crate) fn assert_running(&self) {
        assert!(self.is_running(), "{} ended; its output is below", self.name());
    }

    fn signal(&self, signal: Signal) {
        let child = self
            .process
            .as_ref()
            .unwrap_or_else(|| panic!("{} does not run", self.name()));
        let pid = Pid::from_child(&child.borrow());
        kill_process(pid, signal).unwrap_or_else(|error| panic!("signal to {}: {error}", self.name()));
    }

    fn output_path(&self) -> PathBuf {
        self.directory.join(format!("{}.log", self.name()))
    }

    fn open_output(&self) -> File {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.output_path());
        file.unwrap_or_else(|error| panic!("opening {}: {error}", self.output_path().display()))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.output_tail());
        }
        self.kill9();
    }
}
