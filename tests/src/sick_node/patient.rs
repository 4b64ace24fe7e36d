//! Brings one node of a cluster into the state of a row, and keeps it there.

mod passing;

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use bytes::Bytes;
use raftkv_harness::{
    DataFiles, Deadline, HttpClient, Node, NodeFlags, PortBlock, incompressible, ok, restore, wait_for,
};
use raftkv_store::base::{Base, BaseConfig, BaseView, LsmBase, Row as StoredRow};
use serde_json::{Value, json};

use super::Fault;
use super::balancer::PROBE_TIMEOUT;
use crate::hanging_syncs::HangingSyncs;
use crate::outages::{NODES, Program, Store, Victim};
use crate::small_disk::SmallDisk;

/// With these flags a few large values cut the log, so that an empty node needs a snapshot.
const SHORT_LOG: [&str; 6] = [
    "--log-segment-mib",
    "1",
    "--log-tail-mib",
    "1",
    "--disk-reserve-mib",
    "16",
];
const LARGE_VALUES: usize = 16;
const LARGE_BYTES: usize = 250_000;

/// The size of a volume that fills up, and its free space then.
const VOLUME_MIB: u32 = 96;
const LEFT_MIB: u64 = 5;

/// The thread that stores a received state. While it hangs, neither a repair nor a rejoin ends.
const RECEIVING_THREAD: &str = "snapshot in";

/// A cluster, and the node of it that falls sick.
#[derive(Debug)]
pub struct Patient {
    fault: Fault,
    node: usize,
    /// Holds the syncs of etcd, which calls the kernel without the C library.
    tracers: Vec<Child>,
    /// The peer that a restored node waits for.
    spare: Option<(Node, PortBlock)>,
    syncs: HangingSyncs,
    disk: Option<SmallDisk>,
    store: Store,
}

impl Patient {
    /// Starts a cluster, and prepares one of its nodes. All nodes are ready afterwards.
    ///
    /// # Panics
    /// Panics if the cluster does not start.
    #[must_use]
    pub fn admit(program: Program, (fault, victim): (Fault, Victim), parent: &Path) -> Patient {
        let flags = match program {
            Program::Raftkv(_) => &SHORT_LOG[..],
            Program::Etcd(_) => &[],
        };
        let store = Store::start_with(program, parent, flags);
        let mut patient = Patient {
            fault,
            node: (store.wait_for_leader() + 1) % NODES,
            tracers: Vec::new(),
            spare: None,
            disk: None,
            syncs: HangingSyncs::new(store.directory(), "patient"),
            store,
        };
        if patient.is_raftkv() {
            patient.prepare();
        }
        for node in &patient.store.nodes {
            node.wait_until_ready(deadline());
        }
        match victim {
            Victim::Leader => patient.make_leader(patient.node),
            // The preparation can have caused an election.
            Victim::Follower => patient.make_leader(patient.neighbour(2)),
        }
        patient
    }

    /// The HTTP ports and the native ports of all nodes. The first of each belongs to the patient.
    #[must_use]
    pub fn ports(&self) -> (Vec<u16>, Vec<u16>) {
        let nodes = (0..NODES).map(|distance| &self.store.nodes[self.neighbour(distance)]);
        nodes.map(|node| (node.http_port(), node.native_port())).unzip()
    }

    pub(super) fn directory(&self) -> &Path {
        self.store.directory()
    }

    /// Begins the state, and returns the time from which the node knows it.
    ///
    /// # Panics
    /// Panics if the node does not report the state.
    pub fn fall_sick(&mut self) -> Instant {
        let begun = Instant::now();
        self.begin();
        if self.fault.symptom().is_none() {
            return begun + self.fault.doubt();
        }
        wait_for("the state of the row", deadline(), || self.is_sick());
        Instant::now() + self.fault.doubt()
    }

    /// Begins the fault, and does not wait for its effect.
    pub(super) fn begin(&mut self) {
        match self.fault {
            Fault::Killed | Fault::RestartFarBehind => self.own_mut().kill9(),
            Fault::NoQuorum => self.kill(1..NODES),
            Fault::PowerCut => self.kill(0..NODES),
            Fault::RestartCutOff => {
                self.own_mut().kill9();
                self.store.network.isolate(self.node);
                self.store.start_node(self.node);
            }
            Fault::RollingRestart => {}
            Fault::Stopping => drop(self.own_mut().stop()),
            Fault::Frozen => self.own().pause(),
            Fault::CutOff => self.store.network.isolate(self.node),
            Fault::Fenced => self.call_other(
                "/v3/cluster/member/remove",
                &json!({"ID": self.member_id(self.node)}),
            ),
            Fault::Diverged if self.is_raftkv() => self.call_other("/v1/scrub", &json!({})),
            // etcd's own comparison of hashes raises this alarm.
            Fault::Diverged => {
                let alarm =
                    json!({"action": "ACTIVATE", "memberID": self.member_id(self.node), "alarm": "CORRUPT"});
                self.call_other("/v3/maintenance/alarm", &alarm);
            }
            Fault::HangingDisk | Fault::AllDisksHanging if self.is_raftkv() => {
                self.syncs.hold();
                if self.fault == Fault::HangingDisk {
                    // An idle node would not notice it.
                    self.call_other("/set", &json!({"key": "k", "value": "v"}));
                }
            }
            Fault::HangingDisk => self.trace(self.node),
            Fault::AllDisksHanging => (0..NODES).for_each(|node| self.trace(node)),
            Fault::FullDisk => {
                self.disk.as_ref().expect("it is mounted").leave_mib(LEFT_MIB);
                // An idle node would only be low.
                self.call_other("/set", &json!({"key": "k", "value": "v"}));
            }
            Fault::Damaged => self.damage(),
            Fault::Rejoining => self.lose_disk(),
            Fault::Restoring => self.restore(),
        }
    }

    /// Lets the held syncs of raftkv continue, which ends a hang, a repair or a rejoin.
    pub fn resume_disk(&self) {
        self.syncs.release();
    }

    /// Checks that the state has lasted.
    pub(super) fn assert_is_sick(&self) {
        let probed = HttpClient::new(self.own().http_port(), PROBE_TIMEOUT).get_path("/readyz");
        // A node that is too slow for a probe is not ready either.
        if let Ok(reply) = probed {
            let symptom = self
                .fault
                .symptom()
                .filter(|_| self.is_raftkv())
                .unwrap_or_default();
            let is_sick = reply.status != 200 && reply.body.to_string().contains(symptom);
            assert!(is_sick, "the node has left its state: {}", reply.body);
        }
    }

    fn is_sick(&self) -> Result<(), String> {
        let probed = HttpClient::new(self.own().http_port(), PROBE_TIMEOUT).get_path("/readyz");
        match (probed, self.fault.symptom().filter(|_| self.is_raftkv())) {
            (Ok(reply), _) if reply.status == 200 => Err("it is ready".to_owned()),
            (_, None) => Ok(()),
            (Ok(reply), Some(symptom)) if reply.body.to_string().contains(symptom) => Ok(()),
            (other, Some(_)) => Err(format!("{:?}", other.map(|reply| reply.body))),
        }
    }

    /// Restarts a node of raftkv with the files and the flags that its row needs.
    fn prepare(&mut self) {
        match self.fault {
            Fault::AllDisksHanging => return self.restart_all_with_switch(),
            Fault::Restoring => return self.back_up(self.node),
            Fault::FullDisk => return self.move_to_small_disk(),
            Fault::Damaged | Fault::Diverged | Fault::Rejoining => self.fill(),
            // Otherwise a removed node starts again without its log, and is as in the row of a rejoin.
            Fault::Fenced => self.own_mut().add_flags(&["--repair", "off"]),
            Fault::HangingDisk => {}
            _ => return,
        }
        self.own_mut().stop();
        if self.fault == Fault::Diverged {
            self.falsify_record();
        }
        let thread = if self.fault == Fault::HangingDisk {
            ""
        } else {
            RECEIVING_THREAD
        };
        let server = self.syncs.server(thread);
        self.own_mut().start_with(server);
    }

    fn restart_all_with_switch(&mut self) {
        self.kill(0..NODES);
        for node in &mut self.store.nodes {
            node.start_with(self.syncs.server(""));
        }
    }

    fn move_to_small_disk(&mut self) {
        self.own_mut().stop();
        let (directory, former) = (self.data_directory(self.node), self.directory().join("former"));
        fs::rename(&directory, &former).expect("the node has data");
        self.disk =
            Some(SmallDisk::in_memory(&directory, VOLUME_MIB).expect("this row needs the right to mount"));
        let copied = Command::new("cp")
            .arg("-a")
            .arg(former.join("."))
            .arg(directory)
            .status();
        assert!(copied.is_ok_and(|status| status.success()), "the data fit");
        self.own_mut().start();
    }

    /// Writes keys, and waits until each node has them in its tables and no longer in its log.
    fn fill(&self) {
        let values = incompressible(LARGE_VALUES * LARGE_BYTES);
        self.call_other("/set", &json!({"key": "small", "value": "value"}));
        for number in 0..LARGE_VALUES {
            let value = &values[number * LARGE_BYTES..][..LARGE_BYTES];
            self.call_other("/set", &json!({"key": format!("large{number}"), "value": value}));
        }
        for node in 0..NODES {
            // A backup begins with a flush.
            self.back_up(node);
            wait_for("a cut of the log", deadline(), || {
                let segments = DataFiles::of(&self.data_directory(node)).segments;
                (segments[0] > 1).then_some(()).ok_or(format!("{segments:?}"))
            });
        }
    }

    fn back_up(&self, node: usize) {
        let file = self.backup_file(node);
        let arguments = ["backup", file.to_str().expect("a text"), "--timeout", "60s"];
        ok(self.store.nodes[node].kvctl().run(&arguments));
    }

    /// Changes a record through the storage engine, so that all checksums stay valid.
    fn falsify_record(&self) {
        let base = self.data_directory(self.node).join("base-0001");
        let base = LsmBase::open(&base, &BaseConfig::default()).expect("the node has stopped");
        let key = Bytes::from_static(b"\x01small");
        let value = base.view().expect("a view").get(&key).expect("a read");
        let value = value.expect("the record is flushed");
        let value = Some([&value[..value.len() - 1], b"?"].concat().into());
        let changed = base.ingest(&mut std::iter::once(Ok(StoredRow { key, value })));
        changed.expect("the record is changed");
    }

    /// Overwrites the first block of each table, and lets a scrub find that. The node then needs a copy of the whole state.
    fn damage(&self) {
        self.syncs.hold();
        let folder = self.data_directory(self.node).join("base-0001/tables");
        for table in fs::read_dir(folder).expect("a folder").flatten() {
            let file = fs::File::options().write(true).open(table.path());
            let written = file.and_then(|file| file.write_all_at(&[0xff; 16], 40));
            written.expect("the table is writable");
        }
        self.call_other("/v1/scrub", &json!({}));
    }

    fn lose_disk(&mut self) {
        self.wipe();
        self.syncs.hold();
        let server = self.syncs.server(RECEIVING_THREAD);
        self.own_mut().start_with(server);
    }

    /// Starts the node from a backup, with one empty peer that never creates its log. The former members are kept away,
    /// because two clusters that meet are another state.
    fn restore(&mut self) {
        self.store.network.isolate(self.node);
        self.wipe();
        let (name, ports) = (
            self.own().name().to_owned(),
            PortBlock::take().expect("free ports"),
        );
        ok(restore(
            self.directory(),
            self.backup_file(self.node),
            &["--id", &name],
        ));
        let (spare_port, own_port) = (ports.port(0), self.own().native_port());
        let line = format!("--id spare --listen 127.0.0.1:{spare_port} --peers {name}=127.0.0.1:{own_port}");
        let flags = NodeFlags {
            name: "spare".to_owned(),
            arguments: line.split(' ').map(str::to_owned).collect(),
            http_port: ports.port(1),
            native_port: spare_port,
        };
        let mut spare = Node::new(flags, self.directory());
        self.syncs.hold();
        spare.start_with(self.syncs.server("log"));
        self.spare = Some((spare, ports));
        let own = self.own_mut();
        own.remove_flag("--advertise");
        own.remove_flag("--peers");
        own.add_flags(&["--peers", &format!("spare=127.0.0.1:{spare_port}")]);
        own.start();
    }

    fn wipe(&mut self) {
        self.own_mut().kill9();
        fs::remove_dir_all(self.data_directory(self.node)).expect("the node has data");
    }

    fn trace(&mut self, node: usize) {
        let process = self.store.nodes[node].process_id().expect("it runs").to_string();
        let tracer = Command::new("strace")
            .args(["-f", "-qq", "-p", &process, "-e", "trace=fsync,fdatasync"])
            .args(["-e", "inject=fsync,fdatasync:delay_enter=600s"])
            .stderr(Stdio::null())
            .spawn();
        self.tracers.push(tracer.expect("strace is installed"));
    }

    fn end_tracers(&mut self) {
        for mut tracer in self.tracers.drain(..) {
            // It may have ended with its process.
            let _ = tracer.kill();
            let _ = tracer.wait();
        }
    }

    fn make_leader(&self, node: usize) {
        let target = json!({"targetID": self.member_id(node)}).to_string();
        wait_for("the chosen node to lead", deadline(), || {
            let leader = self.store.wait_for_leader();
            if leader == node {
                return Ok(());
            }
            let http = self.store.nodes[leader].http();
            let moved = http.post("/v3/maintenance/transfer-leadership", target.as_bytes());
            Err(format!("{moved:?}"))
        });
    }

    /// Repeats a call to a healthy node until it succeeds.
    fn call_other(&self, path: &str, body: &Value) {
        let other = self.store.nodes[self.neighbour(1)].http();
        wait_for(path, deadline(), || {
            match other.post(path, body.to_string().as_bytes()) {
                Ok(reply) if reply.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn member_id(&self, node: usize) -> Value {
        let status = wait_for("a status", deadline(), || self.store.status(node).ok_or("none"));
        status.body["header"]["member_id"].clone()
    }

    /// The node that comes so many places after the patient.
    fn neighbour(&self, distance: usize) -> usize {
        (self.node + distance) % NODES
    }

    pub(super) fn is_raftkv(&self) -> bool {
        matches!(self.store.program, Program::Raftkv(_))
    }

    fn own(&self) -> &Node {
        &self.store.nodes[self.node]
    }

    fn own_mut(&mut self) -> &mut Node {
        &mut self.store.nodes[self.node]
    }

    fn data_directory(&self, node: usize) -> PathBuf {
        self.directory().join("data").join(self.store.nodes[node].name())
    }

    fn backup_file(&self, node: usize) -> PathBuf {
        self.directory().join(format!("backup{node}"))
    }
}

impl Drop for Patient {
    fn drop(&mut self) {
        self.end_tracers();
    }
}

fn deadline() -> Deadline {
    Deadline::seconds(60)
}
