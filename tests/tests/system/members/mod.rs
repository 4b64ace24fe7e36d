//! Tests of changes of members: real processes are added, removed and restarted under a light load, without
//! any failed request.

mod addresses;
mod http;
mod identity;
mod moves;
mod promises;
mod rejoin;
mod set;
mod settings;
mod sites;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftkv_client::{Client, Consistency, ReadBasis};
use raftkv_harness::{Deadline, Exit, Kvctl, Node, NodeFlags, PortBlock, ok, wait_for};
use raftkv_tests::ledger::{self, Ledger, LoadPlan, assert_all_keys};
use raftkv_tests::workload::{self, Keys, Mix, NativeInterface, Workload, assert_linearizable};

/// Timeout in seconds for operations that take less than a second on an idle machine.
const GENEROUS: u64 = 60;

/// Maximum duration of a request. It includes an election on a machine with other load.
const LONGEST: Duration = Duration::from_secs(2);

/// Returns node `number` (from 1) with additional flags.
fn node(number: usize, ports: &PortBlock, more: &[String], directory: &Path) -> Node {
    node_at(number, number, ports, more, directory)
}

/// Returns node `number` with the ports of another place.
fn node_at(number: usize, place: usize, ports: &PortBlock, more: &[String], directory: &Path) -> Node {
    let (native, http) = (ports.port(2 * place - 2), ports.port(2 * place - 1));
    let name = format!("n{number}");
    let own = [
        "--id",
        &name,
        "--listen",
        &format!("127.0.0.1:{native}"),
        "--http",
        &format!("127.0.0.1:{http}"),
    ];
    let arguments = own.into_iter().map(str::to_owned).chain(more.iter().cloned());
    let flags = NodeFlags {
        arguments: arguments.collect(),
        name,
        http_port: http,
        native_port: native,
    };
    Node::new(flags, directory)
}

/// Waits until these nodes are the voters, and there are no other members.
fn wait_for_voters(at: &Node, expected: &[&str]) {
    let ports = [at.native_port()];
    wait_for(
        &format!("the voters {expected:?}"),
        Deadline::seconds(GENEROUS),
        || {
            let printed = Kvctl::new(&ports).run(&["member", "list", "--output", "json"]);
            let document: serde_json::Value =
                serde_json::from_str(&printed.stdout).map_err(|error| error.to_string())?;
            let members = document["members"].as_array().cloned().unwrap_or_default();
            let are_voters = members.iter().all(|member| member["voter"] == true);
            let names: Vec<_> = members
                .iter()
                .filter_map(|member| member["id"].as_str())
                .collect();
            match are_voters && names == expected {
                true => Ok(()),
                false => Err(printed.stdout),
            }
        },
    );
}

/// Result of the load.
#[derive(Debug, Default)]
struct Seen {
    written: usize,
    longest: Duration,
    failures: Vec<String>,
}

/// Load that writes new keys, and reads back each of them and an older one, until it is stopped.
struct Load {
    client: Client,
    is_over: Arc<AtomicBool>,
    written: Arc<AtomicUsize>,
    thread: JoinHandle<Seen>,
}

impl Load {
    fn start(nodes: &[&Node]) -> Load {
        let endpoints = nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.native_port()));
        let client = Client::builder().endpoints(endpoints).build().expect("a client");
        let (is_over, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let thread = std::thread::spawn({
            let (client, is_over, written) = (client.clone(), is_over.clone(), written.clone());
            move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                let runtime = runtime.expect("a runtime");
                runtime.block_on(run(client, is_over, written))
            }
        });
        Load {
            client,
            is_over,
            written,
            thread,
        }
    }

    /// Waits until `more` further writes succeeded.
    #[track_caller]
    fn wait_for_writes(&self, more: usize) {
        let wanted = self.written.load(Ordering::Relaxed) + more;
        wait_for("further writes", Deadline::seconds(GENEROUS), || {
            match self.written.load(Ordering::Relaxed) {
                now if now >= wanted => Ok(()),
                now => Err(format!("{now} of {wanted}")),
            }
        });
    }

    /// Waits until the client has learnt this address of a member.
    #[track_caller]
    fn wait_until_it_knows(&self, address: &String) {
        wait_for(
            "the client to learn an address",
            Deadline::seconds(GENEROUS),
            || {
                let known = self.client.known_addresses();
                known.contains(address).then_some(()).ok_or(format!("{known:?}"))
            },
        );
    }

    fn end(self) -> Seen {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().expect("the load does not panic")
    }
}

async fn run(client: Client, is_over: Arc<AtomicBool>, written: Arc<AtomicUsize>) -> Seen {
    let mut seen = Seen::default();
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        let key = format!("k{}", seen.written);
        if let Err(error) = client.set(key.clone(), key.clone()).await {
            seen.failures.push(format!("set {key}: {error}"));
        }
        let older = format!("k{}", seen.written / 2);
        let stale = client
            .get(key.clone())
            .consistency(Consistency::Stale)
            .with_basis()
            .await;
        if !matches!(stale, Ok((_, Some(ReadBasis::Local { .. })))) {
            seen.failures.push(format!("stale get {key}: {stale:?}"));
        }
        for key in [key, older] {
            match client.get(key.clone()).await {
                Ok(Some(record)) if record.value == key => {}
                other => seen.failures.push(format!("get {key}: {other:?}")),
            }
        }
        seen.longest = seen.longest.max(began.elapsed());
        seen.written += 1;
        written.store(seen.written, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    seen
}

fn assert_unharmed(seen: &Seen, nodes: &[&Node]) {
    assert_eq!(seen.failures, Vec::<String>::new(), "of {} writes", seen.written);
    assert!(seen.written > 50, "{} writes", seen.written);
    assert!(seen.longest < LONGEST, "a request took {:?}", seen.longest);
    for (node, n) in nodes
        .iter()
        .flat_map(|node| (0..seen.written).map(move |n| (node, n)))
    {
        if n % 7 != 0 {
            continue;
        }
        let got = node.http().get(format!("k{n}")).expect("an answer");
        assert_eq!(got.status, 200, "k{n} at {}: {}", node.name(), got.body);
    }
}

/// Starts a cluster with one node, which admits further members.
fn one_node(ports: &PortBlock, directory: &Path) -> Node {
    let mut alone = node(1, ports, &["--peers".to_owned(), "n1".to_owned()], directory);
    alone.start();
    alone.wait_until_ready(Deadline::seconds(GENEROUS));
    alone
}

/// Starts node `number`, which joins through the first node and becomes a voter.
fn newcomer(number: usize, ports: &PortBlock, first: &Node, directory: &Path) -> Node {
    let more = ["--join".to_owned(), format!("127.0.0.1:{}", ports.port(0))];
    let mut newcomer = node(number, ports, &more, directory);
    newcomer.start();
    ok(first.kvctl().run(&["member", "add", &format!("n{number}")]));
    newcomer.wait_until_ready(Deadline::seconds(GENEROUS));
    let names: Vec<String> = (1..=number).map(|number| format!("n{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    wait_for_voters(first, &names);
    newcomer
}

#[test]
fn one_node_becomes_three_and_five_and_three_others_under_load() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = vec![one_node(&ports, directory.path())];
    let load = Load::start(&[&nodes[0]]);
    for number in 2..=5 {
        nodes.push(newcomer(number, &ports, &nodes[0], directory.path()));
        load.wait_for_writes(20);
    }
    // The first removed node is the leader, which transfers leadership before its removal.
    let others = [&nodes[2], &nodes[3], &nodes[4]];
    ok(Kvctl::of(others).run(&["member", "remove", "n1"]));
    wait_for_voters(&nodes[2], &["n2", "n3", "n4", "n5"]);
    ok(Kvctl::of(others).run(&["member", "remove", "n2"]));
    wait_for_voters(&nodes[2], &["n3", "n4", "n5"]);
    load.wait_for_writes(20);
    let seen = load.end();
    assert_unharmed(&seen, &others);
    for gone in &nodes[..2] {
        wait_for(
            "the removed node to report its removal",
            Deadline::seconds(GENEROUS),
            || match gone.ready() {
                Err(reason) if reason.contains("removed") => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
    nodes[..2]
        .iter_mut()
        .for_each(|gone| assert_eq!(gone.stop(), Exit::Code(0)));
    assert_eq!(nodes[3].http().set("after", "v").expect("an answer").status, 200);
}

/// Starts three nodes that list each other as peers.
fn three_nodes(ports: &PortBlock, directory: &Path) -> Vec<Node> {
    let peers: Vec<String> = (1..=3)
        .map(|number| format!("n{number}=127.0.0.1:{}", ports.port(2 * number - 2)))
        .collect();
    let more = ["--peers".to_owned(), peers.join(",")];
    let mut nodes: Vec<Node> = (1..=3)
        .map(|number| node(number, ports, &more, directory))
        .collect();
    nodes.iter_mut().for_each(Node::start);
    for node in &nodes {
        node.wait_until_ready(Deadline::seconds(GENEROUS));
    }
    nodes
}

#[test]
fn rolling_restart_fails_no_request() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    let load = Load::start(&nodes.iter().collect::<Vec<_>>());
    load.wait_for_writes(20);
    for node in &mut nodes {
        assert_eq!(node.stop(), Exit::Code(0));
        node.start();
        node.wait_until_ready(Deadline::seconds(GENEROUS));
    }
    load.wait_for_writes(20);
    let seen = load.end();
    assert_unharmed(&seen, &nodes.iter().collect::<Vec<_>>());
}

/// Returns the name and the native address of each member.
fn members(at: &Node) -> Result<Vec<[String; 2]>, String> {
    let printed = at.kvctl().run(&["member", "list", "--output", "json"]);
    let document: serde_json::Value =
        serde_json::from_str(&printed.stdout).map_err(|error| error.to_string())?;
    let members = document["members"].as_array().cloned().unwrap_or_default();
    let text = |member: &serde_json::Value, field: &str| member[field].as_str().unwrap_or("none").to_owned();
    let fields = |member| ["id", "address"].map(|field| text(member, field));
    Ok(members.iter().map(fields).collect())
}

/// Waits until every node reports these members.
fn wait_for_members(nodes: &[Node], expected: &[[String; 2]]) {
    for node in nodes {
        wait_for("the new addresses", Deadline::seconds(GENEROUS), || {
            let members = members(node)?;
            match members == expected {
                true => Ok(()),
                false => Err(format!("{} reports {members:?}", node.name())),
            }
        });
    }
}

/// Moves all three nodes, one after the other. In the end no node has the address that the clients and the
/// flags of the others contain. The identities stay: a node with a new identity would not be a member, and
/// not ready before it was admitted.
#[test]
fn all_nodes_move_to_other_addresses_under_load_and_clients_find_them() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    let load = Load::start(&nodes.iter().collect::<Vec<_>>());
    load.wait_for_writes(20);
    let mut expected = members(&nodes[0]).expect("the members");
    for number in 1..=3 {
        assert_eq!(nodes[number - 1].stop(), Exit::Code(0));
        // The flags of the other nodes keep the addresses of the bootstrap. The addresses in the log take
        // precedence.
        let others = (1..=3).filter(|other| *other != number);
        let peers: Vec<String> = others
            .map(|other| format!("n{other}=127.0.0.1:{}", ports.port(2 * other - 2)))
            .collect();
        let more = ["--peers".to_owned(), peers.join(",")];
        nodes[number - 1] = node_at(number, number + 3, &ports, &more, directory.path());
        nodes[number - 1].start();
        nodes[number - 1].wait_until_ready(Deadline::seconds(GENEROUS));
        expected[number - 1][1] = format!("127.0.0.1:{}", nodes[number - 1].native_port());
        wait_for_members(&nodes, &expected);
        // The client updates its list of members once a second, and a fast machine could move all nodes in less.
        load.wait_until_it_knows(&expected[number - 1][1]);
        load.wait_for_writes(20);
    }
    wait_for_voters(&nodes[0], &["n1", "n2", "n3"]);
    let seen = load.end();
    assert_unharmed(&seen, &nodes.iter().collect::<Vec<_>>());
}

/// Starts clients of the native library that send all kinds of operations on few keys, and record their
/// answers. Each client gets one endpoint: the first client the first node, and so on.
fn recorded_load(nodes: &[Node]) -> Workload {
    let ports: Vec<u16> = nodes.iter().map(Node::native_port).collect();
    let plan = workload::Plan {
        clients: 3,
        keys: Keys::Shared(4),
        mix: Mix::EVERYTHING,
        value_bytes: 0,
        seed: 5,
    };
    Workload::start(plan, |client| {
        let given = ports[client.0 as usize % ports.len()];
        vec![Box::new(NativeInterface::new(&[given], LONGEST))]
    })
}

/// Replaces a node whose disk was lost. It restarts with an empty disk, joins through another node, and takes
/// its old place.
fn lose_disk_and_replace(nodes: &mut [Node], number: usize, ports: &PortBlock, directory: &Path) {
    let name = format!("n{number}");
    // The node is stopped, not killed. A killed leader may leave the outcome of a write unknown, which this
    // test does not allow.
    assert_eq!(nodes[number - 1].stop(), Exit::Code(0));
    std::fs::remove_dir_all(directory.join("data").join(&name)).expect("the disk is lost");
    let other = number % 3 + 1;
    let join_at = format!("127.0.0.1:{}", ports.port(2 * other - 2));
    nodes[number - 1] = node(number, ports, &["--join".to_owned(), join_at], directory);
    nodes[number - 1].start();
    ok(nodes[other - 1].kvctl().run(&["member", "replace", &name]));
    let anew = &nodes[number - 1];
    anew.wait_until_ready(Deadline::seconds(GENEROUS));
    wait_for("the node to become a voter", Deadline::seconds(GENEROUS), || {
        let status = anew.http().status()?;
        match status.role.as_str() {
            "follower" | "leader" => Ok(()),
            _ => Err(format!("{status:?}")),
        }
    });
    for node in nodes {
        wait_for_voters(node, &["n1", "n2", "n3"]);
    }
}

#[test]
fn each_original_node_loses_its_disk_once_and_nothing_acknowledged_is_lost() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = vec![one_node(&ports, directory.path())];
    // Each client got a single endpoint, and that node is replaced during the load. These clients were
    // started when it was the only node.
    let load = Load::start(&[&nodes[0]]);
    let plan = LoadPlan {
        writers: 4,
        keys_each: 16,
        value_bytes: 256,
        round: 1,
    };
    let written = ledger::Load::start(plan, &[nodes[0].native_port()], LONGEST);
    for number in 2..=3 {
        nodes.push(newcomer(number, &ports, &nodes[0], directory.path()));
    }
    let recorded = recorded_load(&nodes);
    for number in 1..=3 {
        load.wait_for_writes(20);
        recorded.wait_for_answers(100, Deadline::seconds(GENEROUS));
        written.wait_for_answers(100, Deadline::seconds(GENEROUS));
        lose_disk_and_replace(&mut nodes, number, &ports, directory.path());
    }
    load.wait_for_writes(20);
    recorded.wait_for_answers(100, Deadline::seconds(GENEROUS));
    written.wait_for_answers(100, Deadline::seconds(GENEROUS));
    let mut known = Ledger::default();
    written.finish_into(&mut known);
    known.assert_revisions_differ();
    assert_linearizable(&recorded.finish().history());
    let seen = load.end();
    wait_until_level(&nodes);
    assert_unharmed(&seen, &nodes.iter().collect::<Vec<_>>());
    for node in &nodes {
        assert_all_keys(node, &known);
    }
}

/// Waits until every node has applied all entries that any node has committed.
fn wait_until_level(nodes: &[Node]) {
    wait_for("all nodes to catch up", Deadline::seconds(GENEROUS), || {
        let statuses: Result<Vec<_>, String> = nodes.iter().map(|node| node.http().status()).collect();
        let statuses = statuses?;
        let committed = statuses.iter().map(|status| status.commit_index).max();
        match statuses
            .iter()
            .all(|status| Some(status.applied_index) == committed)
        {
            true => Ok(()),
            false => Err(format!("{statuses:?}")),
        }
    });
}
