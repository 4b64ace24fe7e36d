//! A node is open to a network only if its operator has said so. Nodes that listen beyond loopback run in a network
//! namespace of their own.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use raftkv_harness::{
    Binaries, Certificates, Deadline, Exit, Node, NodeFlags, PATIENCE, Printed, TLS_FLAGS, ok, skip, wait_for,
};
use tempfile::TempDir;

const WITHOUT_TLS: &str = "without TLS, other machines could read and change all data";
const WITHOUT_USERS: &str = "the cluster has no users, so other machines could read and change all data";
const SWITCH: &str = "--trusted-network (RAFTKV_TRUSTED_NETWORK=true)";
const READY: &str = "ready: this node serves requests";

const OPTIONAL: &str = "--tls-client-certificates=optional";
const AS_NODE: &str = "--tls-cert certificates/node.pem --tls-key certificates/node.key";
const AS_ROOT: &str = "--user root:secret";

/// A working directory with certificates and an access file.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let certificates = Certificates::make(&directory.path().join("certificates"));
    certificates.issue(&["node", "node", "--host", "127.0.0.1,192.0.2.1", "--renew"]);
    fs::write(directory.path().join("access"), "client admin\n").expect("a file");
    directory
}

fn run(mut command: Command, directory: &Path, line: &str) -> Printed {
    let command = command.args(line.split_whitespace()).current_dir(directory);
    command.output().expect("it runs").into()
}

/// A network with only a loopback interface, which also has the address 192.0.2.1.
struct Network {
    /// Keeps the namespace until its input is closed.
    holder: Child,
    directory: TempDir,
}

impl Network {
    fn new() -> Option<Network> {
        let script = "ip link set lo up && ip address add 192.0.2.1/32 dev lo && echo up && exec cat";
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-c", script]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let network = holder.ok().map(|holder| Network {
            holder,
            directory: directory(),
        });
        let is_up = |network: &mut Network| {
            let output = BufReader::new(network.holder.stdout.take().expect("a pipe"));
            output.lines().next().is_some()
        };
        let network = network.and_then(|mut network| is_up(&mut network).then_some(network));
        if network.is_none() {
            skip("network namespaces or iproute2 are not available");
        }
        network
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--user", "--net", "--preserve-credentials", "--target"]);
        command.arg(self.holder.id().to_string()).arg(program);
        command
    }

    /// Starts node `number` at 192.0.2.1.
    fn start(&self, number: u16, flags: &str) -> Node {
        let (name, native_port, http_port) = (format!("n{number}"), 7000 + number, 8000 + number);
        let line = format!(
            "--id {name} --listen 0.0.0.0:{native_port} --advertise 127.0.0.1:{native_port} \
             --http 192.0.2.1:{http_port} --log-segment-mib 1 {flags}"
        );
        let flags = NodeFlags {
            name,
            arguments: line.split_whitespace().map(str::to_owned).collect(),
            http_port,
            native_port,
        };
        // The new process has a log of its own.
        let _ = fs::remove_file(self.directory.path().join(format!("{}.log", flags.name)));
        let mut node = Node::new(flags, self.directory.path());
        node.start_with(self.command(&Binaries::get().server));
        node
    }

    fn start_with_tls(&self, number: u16, flags: &str) -> Node {
        self.start(number, &format!("{} {flags}", TLS_FLAGS.join(" ")))
    }

    /// Starts one of three members.
    fn start_member(&self, number: u16, flags: &str) -> Node {
        let peers = "--peers n1=127.0.0.1:7001,n2=127.0.0.1:7002,n3=127.0.0.1:7003";
        self.start_with_tls(number, &format!("{peers} {flags}"))
    }

    fn kvctl(&self, line: &str) -> Printed {
        run(self.command(&Binaries::get().kvctl), self.directory.path(), line)
    }

    fn curl(&self, line: &str) -> Printed {
        run(
            self.command(Path::new("curl")),
            self.directory.path(),
            &format!("-sS --noproxy * {line}"),
        )
    }

    /// Runs `kvctl` with TLS at one node.
    fn kvctl_at(&self, number: u16, line: &str) -> Printed {
        let endpoint = 7000 + number;
        self.kvctl(&format!(
            "--endpoints 127.0.0.1:{endpoint} --tls-ca certificates/ca.pem {line}"
        ))
    }

    fn enable_users(&self, kvctl: impl Fn(&str) -> Printed) {
        fs::write(self.directory.path().join("password"), "secret\n").expect("a file");
        ok(kvctl("user add root --role root --new-password-file password"));
        ok(kvctl("auth enable"));
    }

    /// Asserts that a node refuses a stranger, and says why.
    #[track_caller]
    fn assert_closed(&self, number: u16) {
        wait_for("the reason", Deadline::after(PATIENCE), || {
            let probe = self.curl(&format!(
                "--cacert certificates/ca.pem https://192.0.2.1:{}/readyz",
                8000 + number
            ));
            probe
                .stdout
                .contains(WITHOUT_USERS)
                .then_some(())
                .ok_or(format!("{probe:?}"))
        });
        // The tunnel of the HTTP port leads only to this node.
        let at = format!(
            "--endpoints https://192.0.2.1:{} --tls-ca certificates/ca.pem",
            8000 + number
        );
        for line in ["get key", "set key stranger", "user list", "member remove n1"] {
            let printed = self.kvctl(&format!("{at} --timeout 1s {line}"));
            let is_refused =
                printed.code != Some(0) && printed.stderr.contains("this node serves no clients");
            assert!(is_refused, "{line}: {printed:?}");
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.holder.wait();
    }
}

#[track_caller]
fn assert_refuses(mut node: Node, cause: &str) {
    node.log_until(cause);
    assert_eq!(node.wait_for_exit(), Exit::Code(2));
    let log = node.output();
    assert!(log.contains(SWITCH) && !log.contains(READY), "{log}");
}

#[track_caller]
fn ready(mut node: Node) -> Node {
    node.log_until(READY);
    node
}

#[test]
fn the_check_of_the_settings_refuses_each_open_address_unless_the_network_is_trusted() {
    let directory = directory();
    let server = || Command::new(&Binaries::get().server);
    let tls = TLS_FLAGS.join(" ");
    fs::write(directory.path().join("trusted.toml"), "trusted-network = true").expect("a file");
    for (flags, refusal) in [
        (
            "--http localhost:80,[::ffff:127.0.0.2]:81 --probes [::]:82".to_owned(),
            None,
        ),
        ("--listen 192.0.2.1:1".to_owned(), Some(WITHOUT_TLS)),
        ("--listen 127.0.0.1:1,192.0.2.1:2".to_owned(), Some(WITHOUT_TLS)),
        ("--http [::]:80 --access access".to_owned(), Some(WITHOUT_TLS)),
        (
            "--listen 192.0.2.1:1 --access access".to_owned(),
            Some("act as a node"),
        ),
        (format!("{tls} --http :80,http://192.0.2.1:81"), Some(WITHOUT_TLS)),
        (
            format!("{tls} --listen 192.0.2.1:1 --tls-peers off"),
            Some(WITHOUT_TLS),
        ),
        (format!("{AS_NODE} --http :80"), Some(WITHOUT_USERS)),
        (
            format!("{tls} --listen 192.0.2.1:1 {OPTIONAL}"),
            Some(WITHOUT_USERS),
        ),
        (format!("{tls} --listen 192.0.2.1:1 --http :80,http://:81"), None),
        (format!("{tls} --http :80 {OPTIONAL} --access access"), None),
        (format!("{tls} --http :80 {OPTIONAL} --join 127.0.0.1:1"), None),
    ] {
        let check = |command, more| {
            run(
                command,
                directory.path(),
                &format!("config --check {more} -id n1 {flags}"),
            )
        };
        let printed = check(server(), "");
        let Some(cause) = refusal else {
            assert_eq!(
                ok(printed).contains("only if its cluster has users"),
                flags.contains("--join")
            );
            continue;
        };
        let has_both_ways = printed.stderr.contains(SWITCH) && printed.stderr.contains("--tls-ca");
        assert!(
            printed.code == Some(2) && printed.stderr.contains(cause) && has_both_ways,
            "{flags}: {printed:?}"
        );
        let mut with_variable = server();
        with_variable.env("RAFTKV_TRUSTED_NETWORK", "true");
        ok(check(with_variable, ""));
        ok(check(server(), "-trusted-network"));
        ok(check(server(), "--config trusted.toml"));
        assert_eq!(
            check(server(), "--config trusted.toml --trusted-network=false").code,
            Some(2)
        );
    }
}

#[test]
fn the_image_prints_the_command_of_the_manual() {
    let image = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/image/raftkv.toml");
    let mut server = Command::new(&Binaries::get().server);
    let printed = Printed::from(
        server
            .args(["config", "--check", "--config", image])
            .output()
            .expect("it runs"),
    );
    let command = printed.stderr.lines().find(|line| line.contains("docker run"));
    let (command, _) = command
        .and_then(|line| line.trim().rsplit_once(' '))
        .expect("a command");
    assert!(
        command.contains("RAFTKV_TRUSTED_NETWORK=true -p 127.0.0.1:"),
        "{command}"
    );
    assert!(
        include_str!("../../../../docs/start/install.md").contains(command),
        "{command}"
    );
}

#[test]
fn a_node_without_tls_starts_only_in_a_trusted_network_and_accepts_tokens_there() {
    let Some(network) = Network::new() else { return };
    assert_refuses(network.start(1, ""), WITHOUT_TLS);
    assert!(!network.directory.path().join("data").exists());

    let mut node = ready(network.start(1, "--trusted-network"));
    let kvctl = |line: &str| network.kvctl(&format!("--endpoints 127.0.0.1:7001 {line}"));
    network.enable_users(kvctl);
    let token = ok(kvctl(&format!("{AS_ROOT} token issue root")));
    ok(network.curl(&format!(
        "--fail --oauth2-bearer {token} http://192.0.2.1:8001/v1/kv/key -X PUT -d value"
    )));
    let remarks = kvctl("status").stderr;
    let (age, others) = remarks.split_once('\n').expect("two lines");
    assert!(age.starts_with("history reaches back "), "{remarks}");
    assert_eq!(others, "cluster version 8 of 8\n");

    // Users do not keep a stranger from acting as a node.
    node.stop();
    assert_refuses(network.start(1, ""), WITHOUT_TLS);
}

#[test]
fn an_address_in_the_flags_of_etcd_counts_as_the_switch() {
    let Some(network) = Network::new() else { return };
    let line = "etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://192.0.2.1:2379";
    let flags = NodeFlags {
        name: "etcd".to_owned(),
        arguments: line.split(' ').map(str::to_owned).collect(),
        http_port: 2379,
        native_port: 2380,
    };
    let mut node = Node::new(flags, network.directory.path());
    node.start_with(network.command(&Binaries::get().server));
    node.log_until(READY);
    let kvctl = |line: &str| network.kvctl(&format!("--endpoints http://127.0.0.1:2379 {line}"));
    network.enable_users(kvctl);
    ok(kvctl(&format!("{AS_ROOT} auth disable")));
    ok(kvctl("set key value"));
}

#[test]
fn optional_certificates_need_users_at_a_start_and_close_a_node_that_joins_without_them() {
    let Some(network) = Network::new() else { return };
    assert_refuses(network.start_with_tls(1, OPTIONAL), WITHOUT_USERS);
    ready(network.start_with_tls(1, "")).stop();
    assert_refuses(network.start_with_tls(1, OPTIONAL), WITHOUT_USERS);

    let _first = ready(network.start_with_tls(1, "--peers n1"));
    let admin = |line: &str| network.kvctl_at(1, &format!("{AS_NODE} {line}"));
    let second = network.start_with_tls(2, &format!("{OPTIONAL} --join 127.0.0.1:7001"));
    ok(admin("member add n2"));
    let _second = ready(second);
    network.assert_closed(2);
    ok(admin("set key value"));
    network.enable_users(admin);
    assert_eq!(ok(network.kvctl_at(2, &format!("{AS_ROOT} get key"))), "value\n");
}

#[test]
fn a_cluster_with_users_always_restarts_and_keeps_them_while_a_member_needs_them() {
    let Some(network) = Network::new() else { return };
    let start = |flags: [&str; 3]| {
        [1, 2, 3].map(|number| network.start_member(number, flags[usize::from(number) - 1]))
    };
    let admin = |number, line: &str| network.kvctl_at(number, &format!("{AS_NODE} {line}"));
    let mut nodes = start([""; 3]).map(ready);
    network.enable_users(|line| admin(1, line));
    ok(admin(1, "set key value"));

    // The third node also loses its disk.
    nodes.iter_mut().for_each(Node::kill9);
    fs::remove_dir_all(network.directory.path().join("data/n3")).expect("removed");
    let [_first, _second, mut third] = start(["", "", OPTIONAL]).map(ready);
    assert_eq!(ok(network.kvctl_at(3, &format!("{AS_ROOT} get key"))), "value\n");
    for port in [8001, 8003] {
        let at = format!("--endpoints https://192.0.2.1:{port} --tls-ca certificates/ca.pem {AS_NODE}");
        let refused = network.kvctl(&format!("{at} auth disable"));
        let names_both = refused.stderr.contains("n3") && refused.stderr.contains("--trusted-network");
        assert!(refused.code == Some(2) && names_both, "{refused:?}");
    }
    let tls = "--cacert certificates/ca.pem --cert certificates/node.pem --key certificates/node.key";
    let of_etcd = network.curl(&format!("{tls} -d {{}} https://192.0.2.1:8001/v3/auth/disable"));
    assert!(ok(of_etcd).contains("change all data at n3"));
    third.kill9();
    third = ready(network.start_member(3, OPTIONAL));

    // A member that is down cannot object, and does not come back.
    third.stop();
    ok(admin(1, "auth disable"));
    assert_refuses(network.start_member(3, OPTIONAL), WITHOUT_USERS);
    ok(admin(1, "auth enable"));
    ready(network.start_member(3, OPTIONAL));
}
