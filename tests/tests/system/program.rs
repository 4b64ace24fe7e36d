//! A [`Node`] outside of a cluster, which a shell starts.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;

use raftkv_harness::{Binaries, Exit, Node, NodeFlags, PortBlock};
use tempfile::TempDir;

/// A node with its ports and its directory.
pub(crate) struct Program {
    node: Node,
    pub(crate) native: SocketAddr,
    pub(crate) http: SocketAddr,
    before: String,
    dir: TempDir,
    _ports: PortBlock,
}

impl Program {
    /// Starts the server with these flags and those for ports and data. The shell runs `before` first, such
    /// as `ulimit -n 300`.
    pub(crate) fn start(before: &str, flags: &[&str]) -> Program {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ports = PortBlock::take().expect("free ports");
        let [native, http] = [0, 1].map(|place| SocketAddr::from(([127, 0, 0, 1], ports.port(place))));
        let own = format!("-id n1 -listen {native} -http {http} -data-dir data");
        let flags = NodeFlags {
            name: "n1".to_owned(),
            arguments: own
                .split(' ')
                .chain(flags.iter().copied())
                .map(str::to_owned)
                .collect(),
            http_port: http.port(),
            native_port: native.port(),
        };
        let mut program = Program {
            node: Node::new(flags, dir.path()),
            native,
            http,
            before: before.to_owned(),
            dir,
            _ports: ports,
        };
        program.start_again();
        program
    }

    /// Starts the server again after its end, with the same data. Returns the log up to the line with the
    /// ports.
    pub(crate) fn start_again(&mut self) -> String {
        // An ignored SIGHUP is inherited from a test run under `nohup`, and a shell cannot reset it.
        let mut shell = Command::new("env");
        shell.args(["--default-signal=HUP", "sh"]);
        shell.args(["-c", &format!("{}; exec \"$0\" \"$@\"", self.before)]);
        shell.arg(&Binaries::get().server);
        self.node.start_with(shell);
        self.node.log_until("starting")
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Stops the server gracefully. Returns its exit code.
    pub(crate) fn stop(&mut self) -> Option<i32> {
        match self.node.stop() {
            Exit::Code(code) => Some(code),
            Exit::Signal(_) => None,
        }
    }
}

impl Deref for Program {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl DerefMut for Program {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.node
    }
}

/// Sends signals to a process immediately after each other, such as `TERM INT`.
pub(crate) fn send(signals: &str, process: u32) {
    let kills: Vec<_> = signals
        .split(' ')
        .map(|signal| format!("kill -{signal} {process}"))
        .collect();
    // `kill` is built into the shell, so all signals are sent at the same moment.
    let sent = Command::new("sh").args(["-c", &kills.join(" && ")]).status();
    assert!(sent.expect("a shell").success());
}
