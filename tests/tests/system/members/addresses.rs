//! Tests of members with host names that lead to the wrong node, or to a closed port. Each server has a mount
//! namespace, in which the file `hosts` of the test is the only source of names.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;

use raftkv_harness::{
    Binaries, Certificates, Deadline, Node, NodeFlags, PATIENCE, PortBlock, TLS_FLAGS, eventually, skip,
    wait_for,
};
use tempfile::TempDir;

/// The last bytes of the loopback addresses of four machines.
const A: u8 = 11;
const B: u8 = 12;
const C: u8 = 13;
const D: u8 = 14;

const HOSTS: [&str; 3] = ["n1.raftkv.test", "n2.raftkv.test", "n3.raftkv.test"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Security {
    Plain,
    /// One certificate covers all names, so TLS cannot tell the nodes apart.
    Tls,
}

/// Three members with host names. All machines use the same native port.
struct Site {
    members: Vec<Node>,
    security: Security,
    ports: PortBlock,
    directory: TempDir,
}

impl Site {
    /// Returns a site whose members do not run yet; `None`: the test is skipped.
    fn prepare(security: Security) -> Option<Site> {
        let site = Site {
            members: Vec::new(),
            security,
            ports: PortBlock::take().expect("ports"),
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        site.write("nsswitch.conf", "hosts: files\n");
        site.resolve([&[A], &[B], &[C]]);
        let can_mount = site.with_names().arg("true").status();
        if !can_mount.is_ok_and(|status| status.success()) {
            skip("no file can be mounted here");
            return None;
        }
        if security == Security::Tls {
            let certificates = Certificates::make(&site.directory.path().join("certificates"));
            certificates.issue(&["node", "all", "--host", &HOSTS.join(",")]);
        }
        Some(site)
    }

    /// Returns a site with ready members at `A`, `B` and `C`.
    fn start(security: Security) -> Option<Site> {
        let mut site = Site::prepare(security)?;
        site.restart_at([A, B, C]);
        site.wait_until_ready();
        Some(site)
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path().join(file), text).expect("a file");
    }

    /// Sets the machines to which the name of each member resolves.
    fn resolve(&self, machines: [&[u8]; 3]) {
        let lines = HOSTS.iter().zip(machines).flat_map(|(host, machines)| {
            let line = move |machine| format!("127.0.0.{machine} {host}\n");
            machines.iter().map(line)
        });
        self.write("hosts", &lines.collect::<String>());
    }

    fn with_names(&self) -> Command {
        let script =
            r#"mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && exec "$@""#;
        let mut command = Command::new("unshare");
        command
            .current_dir(self.directory.path())
            .env("RESOLV_MULTI", "on");
        command.args(["--mount", "sh", "-c", script, "sh"]);
        command
    }

    fn socket(&self, machine: u8) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, machine), self.ports.port(0))
    }

    fn address(&self, member: usize) -> String {
        format!("{}:{}", HOSTS[member], self.ports.port(0))
    }

    /// Starts node `number` (from 0) on a machine.
    fn run(&self, number: usize, machine: u8, mut arguments: Vec<String>) -> Node {
        let (name, http_port) = (format!("n{}", number + 1), self.ports.port(number + 1));
        arguments.extend([
            format!("--id={name}"),
            format!("--listen={}", self.socket(machine)),
            format!("--http=http://127.0.0.1:{http_port}"),
            "--log-segment-mib=1".to_owned(),
        ]);
        if self.security == Security::Tls {
            arguments.extend(TLS_FLAGS.map(|flag| flag.replace("node.", "all.")));
        }
        let native_port = self.ports.port(0);
        let flags = NodeFlags {
            name,
            arguments,
            http_port,
            native_port,
        };
        let mut node = Node::new(flags, self.directory.path());
        let mut command = self.with_names();
        command.arg(&Binaries::get().server);
        node.start_with(command);
        node
    }

    fn run_member(&self, member: usize, machine: u8) -> Node {
        let peers = [0, 1, 2].map(|peer| format!("n{}={}", peer + 1, self.address(peer)));
        let advertise = format!("--advertise={}", self.address(member));
        self.run(
            member,
            machine,
            vec![advertise, format!("--peers={}", peers.join(","))],
        )
    }

    fn restart_at(&mut self, machines: [u8; 3]) {
        self.members.clear();
        self.members = (0..3)
            .map(|member| self.run_member(member, machines[member]))
            .collect();
    }

    /// Waits until a machine has accepted this number of connections at its native port.
    fn wait_for_connections(&self, machine: u8, count: usize) {
        let socket = self.socket(machine);
        let local = format!(
            "{:08X}:{:04X}",
            u32::from_ne_bytes(socket.ip().octets()),
            socket.port()
        );
        let is_established = |line: &&str| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            fields[1] == local && fields[3] == "01"
        };
        eventually("connections to the wrong node", || {
            let table = std::fs::read_to_string("/proc/net/tcp").expect("the sockets of this machine");
            table.lines().filter(is_established).count() >= count
        });
    }

    #[track_caller]
    fn wait_until_ready(&self) {
        let deadline = Deadline::after(2 * PATIENCE);
        self.members
            .iter()
            .for_each(|member| member.wait_until_ready(deadline));
    }

    /// Writes through each member, so that two of them forward.
    #[track_caller]
    fn write_at_each(&self) {
        for member in &self.members {
            wait_for("a write", Deadline::after(PATIENCE), || {
                match member.http().set("k", "v") {
                    Ok(reply) if reply.status == 200 => Ok(()),
                    other => Err(format!("{}: {other:?}", member.name())),
                }
            });
        }
    }
}

/// Starts each member at the address of its neighbour, and corrects the names when they have connected.
fn start_with_exchanged_addresses(mut site: Site) {
    site.restart_at([B, C, A]);
    for machine in [A, B, C] {
        site.wait_for_connections(machine, 1);
    }
    site.resolve([&[B], &[C], &[A]]);
    site.wait_until_ready();
    site.write_at_each();
}

#[test]
fn members_that_exchange_their_addresses_find_each_other() {
    if let Some(site) = Site::start(Security::Plain) {
        start_with_exchanged_addresses(site);
    }
}

#[test]
fn members_with_one_certificate_that_exchange_their_addresses_find_each_other() {
    if let Some(site) = Site::start(Security::Tls) {
        start_with_exchanged_addresses(site);
    }
}

#[test]
fn a_cluster_forms_although_its_names_were_wrong_at_first() {
    if let Some(site) = Site::prepare(Security::Plain) {
        start_with_exchanged_addresses(site);
    }
}

#[test]
fn a_member_returns_although_another_cluster_has_its_former_address() {
    let Some(mut site) = Site::start(Security::Plain) else {
        return;
    };
    site.members[2].kill9();
    let stranger = site.run(3, C, Vec::new());
    stranger.wait_until_ready(Deadline::after(PATIENCE));
    site.wait_for_connections(C, 2);
    site.members[2] = site.run_member(2, D);
    site.resolve([&[A], &[B], &[D]]);
    site.wait_until_ready();
    site.write_at_each();
    assert_eq!(stranger.http().get("k").expect("an answer").status, 404);
}

#[test]
fn each_kind_of_connection_finds_the_member_among_the_addresses_of_its_name() {
    let Some(mut site) = Site::start(Security::Tls) else {
        return;
    };
    // The members stay connected, so only forwarded writes and surveys meet the wrong nodes.
    site.resolve([&[B, C, A], &[C, A, B], &[A, B, C]]);
    site.write_at_each();
    for member in &site.members {
        wait_for("the status of all members", Deadline::after(PATIENCE), || {
            let survey = member.http().get_path("/v1/cluster").expect("an answer").body;
            let report = |number: usize| &survey["members"][number];
            match (0..3).find(|number| report(*number)["status"]["id"] != report(*number)["id"]) {
                None if report(2)["id"].is_string() => Ok(()),
                number => Err(report(number.unwrap_or_default())["error"].clone()),
            }
        });
    }
    site.restart_at([A, B, C]);
    site.wait_until_ready();
    site.write_at_each();
}

fn member_behind_a_closed_port_names_its_address(security: Security) {
    let Some(mut site) = Site::start(security) else {
        return;
    };
    site.members[2].kill9();
    site.members[2] = site.run_member(2, D);
    let explanation = format!("n1 and n2 cannot reach this node at {}", site.address(2));
    wait_for("the cause in /readyz", Deadline::after(PATIENCE), || {
        match site.members[2].ready() {
            Err(reason) if reason.contains("503") && reason.contains(&explanation) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let status = |member: usize| {
        let reply = site.members[member].http().get_path("/status");
        reply.expect("an answer").body.to_string()
    };
    assert!(status(2).contains(&explanation), "{}", status(2));
    assert!(site.members[2].output().contains(&explanation));
    for other in &site.members[..2] {
        assert!(!other.output().contains("cannot reach this node"));
    }

    site.resolve([&[A], &[B], &[D]]);
    site.wait_until_ready();
    eventually("the end of the remark", || {
        let ready = site.members[2].http().get_path("/readyz").expect("an answer");
        !ready.body.to_string().contains("cannot reach")
    });
}

#[test]
fn a_member_behind_a_closed_port_names_its_address() {
    member_behind_a_closed_port_names_its_address(Security::Plain);
}

#[test]
fn a_member_with_tls_behind_a_closed_port_names_its_address() {
    member_behind_a_closed_port_names_its_address(Security::Tls);
}
