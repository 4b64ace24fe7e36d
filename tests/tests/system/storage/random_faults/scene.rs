//! Three nodes with users and TLS, their service manager, and the writes that they have acknowledged.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use raftkv_client::Client;
use raftkv_harness::{Binaries, Certificates, Cluster, Deadline, Links, Node, ok};
use raftkv_tests::ledger::{Ledger, Load, LoadPlan};
use tempfile::TempDir;

use super::fault::Content;
use super::reader::{Reader, check_all_keys};
use super::variable;

pub(super) const NODES: [usize; 3] = [0, 1, 2];

/// Limits at which the load causes about one flush each second.
const FLAGS: &str =
    "--overlay-mib 1 --cache-mib 1 --log-segment-mib 1 --log-tail-mib 2 --disk-reserve-mib 16";
const VALUE_BYTES: usize = 20_000;
const WRITER_PAUSE: Duration = Duration::from_millis(25);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between the looks at the nodes, each of which costs a handshake.
const LOOK_EVERY: Duration = Duration::from_millis(30);

/// Number of times that a node may end in one wait.
const MAX_ENDS: u32 = 3;

/// What all clusters of a test share.
pub(super) struct Tools {
    directory: TempDir,
    certificates: Certificates,
}

impl Tools {
    pub(super) fn make() -> Tools {
        let directory = tempfile::tempdir().expect("a directory");
        let certificates = Certificates::make(&directory.path().join("certificates"));
        certificates.issue(&["client", "root"]);
        let source = directory.path().join("unreadable.c");
        fs::write(&source, include_str!("unreadable.c")).expect("a file");
        let compiled = Command::new("cc")
            .args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
            .args([&source.with_extension("so"), &source])
            .status();
        assert!(compiled.expect("a C compiler").success());
        Tools {
            directory,
            certificates,
        }
    }

    /// The flags of a node, apart from its name, addresses and directory.
    pub(super) fn flags(&self) -> Vec<String> {
        let flags = FLAGS.split(' ').map(str::to_owned);
        flags.chain(self.certificates.flags(Some("node"))).collect()
    }

    /// Starts a node for which the modes of files count, also if the test runs as root.
    pub(super) fn start(&self, node: &mut Node) {
        let mut command = Command::new("setpriv");
        if rustix::process::geteuid().is_root() {
            command.arg("--bounding-set=-dac_override,-dac_read_search");
        }
        command.arg(&Binaries::get().server).env("RAFTKV_THREADS", "1");
        command.env("LD_PRELOAD", self.directory.path().join("unreadable.so"));
        node.start_with(command);
    }

    /// Asks `/readyz`. The outer error means that the node does not answer.
    pub(super) fn readiness(&self, node: &Node) -> Result<Result<(), String>, String> {
        let (status, body) = self
            .certificates
            .https(Some("root"), node.http_port(), "GET /readyz", "")?;
        Ok(status.contains(" 200").then_some(()).ok_or(body))
    }

    fn client(&self, name: &str, ports: &[u16]) -> Client {
        let builder = Client::builder().endpoints(ports.iter().map(|port| format!("127.0.0.1:{port}")));
        let builder = builder.tls(self.certificates.files(Some(name)));
        builder.timeout(REQUEST_TIMEOUT).build().expect("a client")
    }
}

fn patience() -> Deadline {
    Deadline::seconds(variable("FILE_FAULT_PATIENCE").unwrap_or(60))
}

/// Like `wait_for` of the harness, with fewer looks.
pub(super) fn wait(what: &str, mut look: impl FnMut() -> Result<(), String>) {
    let deadline = patience();
    while let Err(seen) = look() {
        assert!(!deadline.has_passed(), "no {what}: {seen}");
        std::thread::sleep(LOOK_EVERY);
    }
}

pub(super) struct Scene<'a> {
    pub(super) tools: &'a Tools,
    pub(super) cluster: Cluster,
    /// Number of repairs or rejoins that each node may have needed.
    pub(super) repairs: [u32; 3],
    /// An earlier copy of each directory.
    pub(super) older: [Content; 3],
    ledger: Ledger,
    loads: u64,
    load: Option<Load>,
    reader: Option<Reader>,
}

impl<'a> Scene<'a> {
    pub(super) fn start(tools: &'a Tools) -> Scene<'a> {
        let flags = tools.flags();
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let mut scene = Scene {
            tools,
            cluster: Cluster::prepare_with(NODES.len(), Links::Direct, &flags),
            repairs: [0; 3],
            older: Default::default(),
            ledger: Ledger::default(),
            loads: 0,
            load: None,
            reader: None,
        };
        NODES.into_iter().for_each(|node| scene.start_node(node));
        scene.wait_until_ready(&[]);
        for line in ["user add root --no-password --role root", "auth enable"] {
            let line: Vec<_> = line.split(' ').chain(["--timeout", "60s"]).collect();
            ok(tools
                .certificates
                .kvctl(&scene.cluster.native_ports(), Some("root"), &line));
        }
        scene.start_writers(Duration::ZERO);
        wait("flush", || {
            let has_tables = |node| scene.cluster.data_files(node).tables.0 > 0;
            let is_flushed = NODES.into_iter().all(has_tables);
            is_flushed.then_some(()).ok_or("a node has no table".to_owned())
        });
        scene.end_load();
        scene.older = NODES.map(|node| scene.copy(node));
        scene
    }

    pub(super) fn directory(&self, node: usize) -> PathBuf {
        self.cluster.data_directory(node)
    }

    pub(super) fn start_node(&mut self, node: usize) {
        self.tools.start(self.cluster.node_mut(node));
    }

    /// Pauses or resumes a node, if it runs.
    pub(super) fn set_paused(&self, node: usize, is_paused: bool) {
        match self.cluster.node(node) {
            node if !node.is_running() => {}
            node if is_paused => node.pause(),
            node => node.resume(),
        }
    }

    /// Copies a directory at one moment, like the snapshot of a volume.
    pub(super) fn copy(&self, node: usize) -> Content {
        self.set_paused(node, true);
        let content = Content::of(&self.directory(node));
        self.set_paused(node, false);
        content
    }

    fn start_writers(&mut self, pause: Duration) {
        self.loads += 1;
        let plan = LoadPlan {
            writers: 2,
            keys_each: 5,
            value_bytes: VALUE_BYTES,
            round: self.loads,
        };
        let client = self.tools.client("root", &self.cluster.native_ports());
        self.load = Some(Load::start_with(plan, client, pause));
    }

    /// Starts the writers, and readers at these nodes.
    pub(super) fn start_load(&mut self, victims: &[usize]) {
        self.start_writers(WRITER_PAUSE);
        let clients = |name| {
            let ports = victims.iter().map(|node| self.cluster.node(*node).native_port());
            ports.map(|port| self.tools.client(name, &[port])).collect()
        };
        self.reader = Some(Reader::start(clients("root"), clients("client"), &self.ledger));
    }

    pub(super) fn wait_for_writes(&self, count: u64) {
        let load = self.load.as_ref().expect("a load");
        load.wait_for_answers(count, patience());
    }

    fn end_load(&mut self) {
        if let Some(load) = self.load.take() {
            load.finish_into(&mut self.ledger);
        }
        if let Some(reader) = self.reader.take() {
            reader.finish();
        }
    }

    /// Waits until a check passes, and restarts the victims that end meanwhile. No other node may end.
    fn supervise(&mut self, what: &str, victims: &[usize], check: impl Fn(&Scene<'_>) -> Result<(), String>) {
        let mut ends = [0; 3];
        wait(what, || {
            for node in NODES {
                if !self.cluster.node(node).is_running() {
                    let output = self.cluster.node(node).output();
                    let last = output.lines().last().unwrap_or_default();
                    ends[node] += 1;
                    assert!(victims.contains(&node), "an unharmed node ends: {last}");
                    assert!(ends[node] <= MAX_ENDS, "each start ends: {last}");
                    self.start_node(node);
                }
            }
            check(self)
        });
    }

    fn all_ready(&self) -> Result<(), String> {
        self.cluster.nodes().iter().try_for_each(|node| {
            let ready = self.tools.readiness(node).and_then(|ready| ready);
            ready.map_err(|why| format!("{} {why}", node.name()))
        })
    }

    pub(super) fn wait_until_ready(&mut self, victims: &[usize]) {
        self.supervise("readiness", victims, |scene| scene.all_ready());
    }

    /// Ends a round: all nodes are ready, take writes, and have all acknowledged ones.
    pub(super) fn assert_whole(&mut self, victims: &[usize]) {
        self.wait_until_ready(victims);
        let wanted = self.load.as_ref().map(|load| load.answered() + 6);
        self.supervise("writes", victims, |scene| {
            let answered = scene.load.as_ref().map(Load::answered);
            (answered >= wanted)
                .then_some(())
                .ok_or("too few answers".to_owned())
        });
        self.end_load();
        self.supervise("complete read", victims, |scene| {
            scene.all_ready()?;
            victims.iter().try_for_each(|node| scene.read_state(*node))?;
            for port in scene.cluster.native_ports() {
                check_all_keys(&scene.tools.client("root", &[port]), &scene.ledger)?;
            }
            scene.all_ready()
        });
        for node in self.cluster.nodes() {
            assert!(!node.output().contains("panicked"), "a node has panicked");
        }
    }

    /// Reads all of a node's state by a backup, so that no damage waits for the fault of another node.
    fn read_state(&self, node: usize) -> Result<(), String> {
        let file = self.cluster.directory().join("backup");
        drop(fs::remove_file(&file));
        let (port, file) = (self.cluster.node(node).native_port(), file.to_string_lossy());
        let printed = self
            .tools
            .certificates
            .kvctl(&[port], Some("root"), &["backup", &file]);
        (printed.code == Some(0)).then_some(()).ok_or(printed.stderr)
    }

    pub(super) fn logs(&self) -> String {
        self.cluster.nodes().iter().map(Node::output_tail).collect()
    }
}

impl Drop for Scene<'_> {
    fn drop(&mut self) {
        // Only a round that has failed leaves its load running, and a further failure adds nothing.
        drop(catch_unwind(AssertUnwindSafe(|| self.end_load())));
    }
}
