//! Nodes move to other machines with the real `rsync`, and the machines that they leave behind get power again. The steps
//! are those of docs/operations/members.md.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_harness::{
    Deadline, Exit, HttpClient, Kvctl, Node, PortBlock, ok, recover, resume, skip, wait_for,
};
use tempfile::TempDir;

use super::{GENEROUS, members, node_at, wait_for_voters};

/// Number of machines that have ports.
const PLACES: usize = 7;

/// A node on its own machine.
struct Machine {
    node: Node,
    number: usize,
    place: usize,
    data: PathBuf,
}

/// The members, the machines that they have left, and the keys of all acknowledged writes.
struct Site {
    members: Vec<Machine>,
    former: Vec<Machine>,
    keys: Vec<String>,
    disks: usize,
    ports: PortBlock,
    directory: TempDir,
}

fn wait_for_reason(node: &Node, expected: &str) {
    wait_for(expected, Deadline::seconds(GENEROUS), || match node.ready() {
        Err(why) if why.contains(expected) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Waits until the node says that it is fenced, and has stored that.
fn wait_until_fenced(machine: &Machine) {
    wait_for_reason(&machine.node, "this node is fenced");
    raftkv_harness::eventually("the fence is stored", || machine.data.join("stopped").exists());
}

fn wait_until_ready(node: &Node) {
    node.wait_until_ready(Deadline::seconds(GENEROUS));
}

fn rsync(from: &Machine, to: &Machine) {
    std::fs::create_dir_all(&to.data).expect("a directory");
    let mut command = Command::new("rsync");
    command
        .args(["-a", "--delete"])
        .arg(from.data.join(""))
        .arg(&to.data);
    // 24: files of the running node have vanished.
    assert!(matches!(
        command.status().expect("rsync runs").code(),
        Some(0 | 24)
    ));
}

fn switch_off(machine: &mut Machine) {
    if machine.node.is_running() {
        machine.node.kill9();
    }
}

impl Site {
    /// `None`: the test cannot run.
    fn start(size: usize) -> Option<Site> {
        if Command::new("rsync").arg("--version").output().is_err() {
            skip("rsync is missing");
            return None;
        }
        let mut site = Site {
            members: Vec::new(),
            former: Vec::new(),
            keys: Vec::new(),
            disks: 0,
            ports: PortBlock::take().expect("ports"),
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        let peers =
            (1..=size).map(|number| format!("n{number}=127.0.0.1:{}", site.ports.port(2 * number - 2)));
        let flags = ["--peers".to_owned(), peers.collect::<Vec<_>>().join(",")];
        for number in 1..=size {
            let mut machine = site.new_machine(number, &flags);
            machine.node.start();
            site.members.push(machine);
        }
        site.members
            .iter()
            .for_each(|member| wait_until_ready(&member.node));
        Some(site)
    }

    /// A machine with an empty disk. It takes the ports of the oldest former one if no others are free.
    fn new_machine(&mut self, number: usize, flags: &[String]) -> Machine {
        let is_free = |place: &usize| {
            self.members
                .iter()
                .chain(&self.former)
                .all(|machine| machine.place != *place)
        };
        let place = (1..=PLACES)
            .find(is_free)
            .unwrap_or_else(|| self.former.remove(0).place);
        self.disks += 1;
        let home = self.directory.path().join(format!("disk{}", self.disks));
        std::fs::create_dir(&home).expect("a directory");
        let (node, data) = (
            node_at(number, place, &self.ports, flags, &home),
            home.join(format!("data/n{number}")),
        );
        Machine {
            node,
            number,
            place,
            data,
        }
    }

    /// Runs `step` while a client writes to each member in turn.
    fn under_load(&mut self, step: impl FnOnce(&mut Site)) {
        let client = |member: &Machine| HttpClient::new(member.node.http_port(), Duration::from_secs(2));
        let clients: Vec<_> = self.members.iter().map(client).collect();
        let (is_over, first) = (AtomicBool::new(false), self.keys.len());
        let write = || {
            let turns = clients
                .iter()
                .cycle()
                .zip(0..)
                .take_while(|_| !is_over.load(Ordering::Relaxed));
            let acknowledged = turns.filter_map(|(client, number)| {
                // This limits the load.
                std::thread::sleep(Duration::from_millis(5));
                let key = format!("key{first}-{number}");
                client
                    .set(&key, "v")
                    .is_ok_and(|reply| reply.status == 200)
                    .then_some(key)
            });
            acknowledged.collect::<Vec<_>>()
        };
        std::thread::scope(|scope| {
            let writer = scope.spawn(write);
            let stepped = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| step(self)));
            is_over.store(true, Ordering::Relaxed);
            self.keys
                .extend(writer.join().expect("the client does not panic"));
            stepped.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
    }

    fn write(&mut self, member: usize) {
        let key = format!("single{}", self.keys.len());
        wait_for("a write", Deadline::seconds(GENEROUS), || {
            match self.members[member].node.http().set(&key, "v") {
                Ok(reply) if reply.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        self.keys.push(key);
    }

    fn assert_all_keys(&self) {
        self.members
            .iter()
            .for_each(|member| wait_until_ready(&member.node));
        let listed = ok(Kvctl::of(self.members.iter().map(|member| &member.node)).run(&["ls"]));
        let listed: std::collections::HashSet<_> = listed.lines().collect();
        let lost: Vec<_> = self
            .keys
            .iter()
            .filter(|key| !listed.contains(key.as_str()))
            .collect();
        assert!(
            lost.is_empty(),
            "{} of {} keys are lost: {lost:?}",
            lost.len(),
            self.keys.len()
        );
    }

    fn move_member(&mut self, member: usize) {
        let mut new = self.new_machine(self.members[member].number, &[]);
        self.write(member);
        rsync(&self.members[member], &new);
        self.write(member);
        assert_eq!(self.members[member].node.stop(), Exit::Code(0));
        rsync(&self.members[member], &new);
        new.node.start();
        let (name, address) = (
            new.node.name().to_owned(),
            format!("127.0.0.1:{}", new.node.native_port()),
        );
        self.former
            .push(std::mem::replace(&mut self.members[member], new));
        for Machine { node, .. } in &self.members {
            wait_until_ready(node);
            wait_for("the new address", Deadline::seconds(GENEROUS), || {
                let listed = members(node)?;
                let is_stored = listed
                    .iter()
                    .any(|row| row.contains(&address) && row.contains(&name));
                is_stored.then_some(()).ok_or(format!("{listed:?}"))
            });
        }
    }

    /// Gives a member an empty machine at another address.
    fn replace_member(&mut self, member: usize, verb: &str) {
        let other = &self.members[(member + 1) % self.members.len()].node;
        let flags = ["--join".to_owned(), format!("127.0.0.1:{}", other.native_port())];
        let kvctl = other.kvctl();
        switch_off(&mut self.members[member]);
        let mut new = self.new_machine(self.members[member].number, &flags);
        new.node.start();
        // A replaced machine asks for a place under the same name.
        let namesakes = self
            .former
            .iter_mut()
            .filter(|former| former.number == new.number);
        namesakes.for_each(switch_off);
        // Until the leader hears the new machine, the command can succeed for an earlier replacement.
        wait_for_reason(&new.node, "run: kvctl member");
        wait_for("the change", Deadline::seconds(GENEROUS), || {
            match kvctl.run(&["member", verb, new.node.name()]) {
                printed if printed.code == Some(0) => Ok(()),
                printed => Err(printed.stderr),
            }
        });
        wait_until_ready(&new.node);
        self.former
            .push(std::mem::replace(&mut self.members[member], new));
    }

    /// Loses all three members, and makes a new cluster of the last. The others get new machines.
    fn recover_last(&mut self) {
        self.write(2);
        self.members
            .iter_mut()
            .chain(&mut self.former)
            .for_each(switch_off);
        let printed = ok(recover(&self.members[2].data, &["--new-cluster"]));
        assert!(printed.contains("It is a superseding cluster"), "{printed}");
        self.members[2].node.remove_flag("--peers");
        self.members[2].node.remove_flag("--join");
        self.members[2].node.add_flags(&["--peers", "n3"]);
        self.members[2].node.start();
        self.write(2);
        self.replace_member(1, "add");
        self.replace_member(0, "add");
        wait_for_voters(&self.members[2].node, &["n1", "n2", "n3"]);
    }

    /// Cuts the power of all machines, and gives it back in a random order, also to former ones.
    fn fail_power(&mut self, rng: &mut fastrand::Rng) {
        self.members
            .iter_mut()
            .chain(&mut self.former)
            .for_each(switch_off);
        let former = self.former.iter_mut().filter(|_| rng.u8(..4) > 0);
        let mut all: Vec<_> = former.chain(&mut self.members).collect();
        rng.shuffle(&mut all);
        all.into_iter().for_each(|machine| machine.node.start());
    }
}

#[test]
fn two_passes_of_rsync_copy_all_keys_of_a_single_node() {
    let Some(mut site) = Site::start(1) else { return };
    for _ in 0..3 {
        site.move_member(0);
        site.assert_all_keys();
    }
}

#[test]
fn an_earlier_copy_of_the_log_is_refused() {
    let Some(mut site) = Site::start(1) else { return };
    site.write(0);
    let earlier = site.new_machine(1, &[]);
    rsync(&site.members[0], &earlier);
    site.write(0);
    let member = &mut site.members[0];
    assert_eq!(member.node.stop(), Exit::Code(0));
    for entry in std::fs::read_dir(&earlier.data).expect("the copy").flatten() {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "raftlog")
        {
            std::fs::copy(entry.path(), member.data.join(entry.file_name())).expect("a segment");
        }
    }
    member.node.start();
    assert_ne!(member.node.wait_for_exit(), Exit::Code(0));
    assert!(
        member
            .node
            .output()
            .contains("if this is a copy, it is incomplete")
    );
}

#[test]
fn a_damaged_identity_is_made_again_from_the_log() {
    let Some(mut site) = Site::start(1) else { return };
    site.write(0);
    let member = &mut site.members[0];
    assert_eq!(member.node.stop(), Exit::Code(0));
    let file = member.data.join("identity");
    let intact = std::fs::read(&file).expect("an identity");
    let mut damaged = intact.clone();
    damaged[14] ^= 1;
    std::fs::write(&file, damaged).expect("a file");
    member.node.start();
    site.assert_all_keys();
    assert_eq!(std::fs::read(&file).expect("an identity"), intact);
}

#[test]
fn the_former_machine_of_a_moved_node_loses_no_write_with_a_lagging_member() {
    let Some(mut site) = Site::start(3) else { return };
    site.move_member(2);
    assert_eq!(site.members[1].node.stop(), Exit::Code(0));
    site.write(0);
    site.members.iter_mut().for_each(switch_off);
    site.members[1].node.start();
    site.former[0].node.start();
    wait_for_reason(&site.former[0].node, "n3 has moved to");
    wait_until_fenced(&site.former[0]);
    let refused = resume(&site.former[0].data);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("kvctl member replace"),
        "{refused:?}"
    );
    for member in [0, 2] {
        site.members[member].node.start();
    }
    site.assert_all_keys();
    site.members[0]
        .node
        .wait_for_warning("copied_directory", "stop it");
}

#[test]
fn a_dead_majority_that_returns_is_fenced_until_it_is_resumed() {
    let Some(mut site) = Site::start(3) else { return };
    site.recover_last();
    site.former.iter_mut().for_each(|former| former.node.start());
    site.former.iter().for_each(wait_until_fenced);
    let status = site.former[0].node.kvctl().run(&["status"]);
    let line = status
        .stdout
        .lines()
        .find(|line| line.contains("this node is fenced"));
    assert!(
        line.is_some_and(|line| line.contains("fenced voter")),
        "{status:?}"
    );
    assert!(!status.stderr.contains("raftkv recover"), "{status:?}");

    // The cause is still there.
    ok(resume(&site.former[0].data));
    wait_until_fenced(&site.former[0]);
    site.write(0);
    site.assert_all_keys();

    // One node runs when it is resumed, and the other does not. Both have been fenced across a restart.
    site.members.iter_mut().for_each(switch_off);
    for former in &mut site.former {
        assert_eq!(former.node.stop(), Exit::Code(0));
        former.node.start();
        wait_for_reason(&former.node, "`raftkv resume --data-dir DIR`");
    }
    assert_eq!(site.former[1].node.stop(), Exit::Code(0));
    for former in &site.former {
        assert!(ok(resume(&former.data)).contains("is no longer fenced"));
    }
    site.former[1].node.start();
    site.former
        .iter()
        .for_each(|former| wait_until_ready(&former.node));
    assert!(ok(resume(&site.former[0].data)).contains("is not fenced"));
    let refused = resume(site.directory.path());
    assert!(
        refused.stderr.contains("not the data directory of a node"),
        "{refused:?}"
    );
}

#[test]
fn a_machine_that_another_cluster_still_lists_is_added_and_both_serve() {
    let Some(mut site) = Site::start(3) else { return };
    let mut production = site.new_machine(9, &["--peers".to_owned(), "n9".to_owned()]);
    production.node.start();
    wait_until_ready(&production.node);
    let reused = &mut site.members[2];
    switch_off(reused);
    std::fs::remove_dir_all(&reused.data).expect("its directory");
    reused.node.remove_flag("--peers");
    reused
        .node
        .add_flags(&["--join", &format!("127.0.0.1:{}", production.node.native_port())]);
    reused.node.start();
    wait_for_reason(&reused.node, "kvctl member add n3");
    ok(production
        .node
        .kvctl()
        .run(&["member", "add", "n3", "--timeout", "60s"]));
    reused
        .node
        .wait_for_warning("other_cluster", "remove n3 from that cluster");
    site.members[0]
        .node
        .wait_for_warning("other_cluster", "remove the member n3");
    wait_for_voters(&production.node, &["n3", "n9"]);
    site.write(2);
    site.write(0);

    // Without a leader, a client of the first cluster tries all addresses that it lists.
    switch_off(&mut site.members[1]);
    wait_for_reason(&site.members[0].node, "no leader is known");
    let refused = site.members[0]
        .node
        .kvctl()
        .run(&["set", "stray", "v", "--timeout", "8s"]);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert_eq!(
        production.node.http().get("stray").expect("an answer").status,
        404
    );
}

#[test]
fn a_drill_at_the_address_of_a_member_stops_nothing() {
    let Some(mut site) = Site::start(3) else { return };
    site.write(2);
    let drill = &mut site.members[2];
    assert_eq!(drill.node.stop(), Exit::Code(0));
    let printed = ok(recover(&drill.data, &["--new-cluster", "--drill"]));
    assert!(printed.contains("It is an independent cluster"), "{printed}");
    drill.node.remove_flag("--peers");
    drill.node.start();
    site.write(2);
    for member in 0..2 {
        site.members[member].node.wait_for_warning("other_cluster", "n3");
        site.write(member);
    }
}

#[test]
fn a_rolled_back_founder_is_fenced_and_the_others_keep_all_writes() {
    let Some(mut site) = Site::start(1) else { return };
    site.write(0);
    let older = site.new_machine(1, &[]);
    assert_eq!(site.members[0].node.stop(), Exit::Code(0));
    rsync(&site.members[0], &older);
    site.members[0].node.start();
    for number in 2..=3 {
        let flags = [
            "--join".to_owned(),
            format!("127.0.0.1:{}", site.members[0].node.native_port()),
        ];
        let mut new = site.new_machine(number, &flags);
        new.node.start();
        wait_for_reason(&new.node, "run: kvctl member");
        ok(site.members[0]
            .node
            .kvctl()
            .run(&["member", "add", new.node.name(), "--timeout", "60s"]));
        wait_until_ready(&new.node);
        site.members.push(new);
    }
    site.write(1);

    // The copy elects itself while the others cannot answer.
    let mut founder = site.members.remove(0);
    switch_off(&mut founder);
    site.write(0);
    site.members.iter().for_each(|member| member.node.pause());
    std::fs::remove_dir_all(&founder.data).expect("its directory");
    rsync(&older, &founder);
    founder.node.start();
    wait_until_ready(&founder.node);
    site.members.iter().for_each(|member| member.node.resume());
    wait_until_fenced(&founder);
    site.members[0]
        .node
        .wait_for_warning("lost_writes", "n1 still has");
    site.write(1);
    site.assert_all_keys();
}

#[test]
fn a_removed_node_names_a_member_instead_of_a_recovery() {
    let Some(site) = Site::start(3) else { return };
    let removed = &site.members[0].node;
    ok(site.members[1].node.kvctl().run(&["member", "remove", "n1"]));
    wait_for_reason(removed, "kvctl member add n1 --endpoints");
    let refusal = format!(
        "{:?}",
        removed.kvctl().run(&["member", "add", "n1", "--timeout", "2s"])
    );
    assert!(!refusal.contains("recover"), "{refusal}");
    let advice = removed.ready().expect_err("it was removed");
    let (_, endpoint) = advice.split_once("--endpoints ").expect("an endpoint");
    let endpoint: String = endpoint
        .chars()
        .take_while(|c| c.is_ascii_digit() || ".:".contains(*c))
        .collect();
    let port = endpoint
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok())
        .expect("a port");
    ok(Kvctl::new(&[port]).run(&["member", "add", "n1"]));
    wait_until_ready(removed);
}

#[test]
fn random_moves_replacements_and_recoveries_lose_no_write() {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("a number"))
    };
    let mut rng = fastrand::Rng::with_seed(number("MOVE_SEED").unwrap_or(1));
    let Some(mut site) = Site::start(3) else { return };
    for round in 0..number("MOVE_ROUNDS").unwrap_or(3) {
        let (member, step) = (rng.usize(..3), rng.u8(..6));
        println!("round {round}: step {step} with member {member}");
        match step {
            0..3 => site.under_load(|site| site.move_member(member)),
            3 | 4 => site.under_load(|site| site.replace_member(member, "replace")),
            _ => site.recover_last(),
        }
        wait_for_voters(&site.members[member].node, &["n1", "n2", "n3"]);
        // A dead majority can accept writes until it hears its successor, but its clients are not these.
        site.under_load(|site| {
            site.fail_power(&mut rng);
            site.write(member);
        });
        site.assert_all_keys();
    }
}

/// It may be a copy from the time before its cluster grew.
#[test]
fn a_single_node_uses_no_earlier_term_after_a_restart() {
    let mut cluster = crate::start_nodes_with(1, &[]);
    let seconds = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    assert!(cluster.node(0).status().term >= 10 * seconds);
}
