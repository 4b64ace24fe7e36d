//! The deprecated [`Node`], used as another program would.

#![allow(deprecated)]

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::{Consistency, RepairKind, RepairStep, Request, Response, Revision};
use raftkv_raft::{Fetch, FetchPurpose, Index, Time};

use super::steps::{Cluster, Moves, address, config, found, get, put};
use raftkv_core::internal::{Output, access};
use raftkv_core::log::LogDamage;
use raftkv_core::replica::{DamageRecord, Effect, Event, Hop, Node, Token, WarningKind};
use raftkv_core::store::StoreNumber;

/// Three nodes whose driver knows only the released events and effects. Its disks forget everything.
struct Embedded {
    nodes: Vec<Node>,
    now: Time,
    events: VecDeque<(usize, Event)>,
}

impl Embedded {
    /// Lets a millisecond pass, and returns an answer.
    fn step(&mut self) -> Option<Response> {
        self.now = self.now.after(Duration::from_millis(1));
        for (to, event) in self.events.drain(..) {
            self.nodes[to].handle(self.now, event);
        }
        let (mut answer, mut effects) = (None, Vec::new());
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.poll(self.now, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Send { to, message } => {
                        let to = (0..3).find(|other| address(other + 1) == to).unwrap();
                        self.events.push_back((to, Event::Peer(message)));
                    }
                    Effect::CreateLog { .. } => self.events.push_back((at, Event::LogCreated)),
                    Effect::Write(write) => self.events.push_back((at, Event::Persisted(write.number))),
                    Effect::Answer { response, .. } => answer = Some(response),
                    _ => {}
                }
            }
        }
        answer
    }

    fn call(&mut self, at: usize, token: Token, request: Request) -> Response {
        let (hop, deadline) = (Hop::First, self.now.after(Duration::from_secs(5)));
        self.events.push_back((
            at,
            Event::Request {
                token,
                request,
                hop,
                deadline,
            },
        ));
        (0..6_000)
            .find_map(|_| self.step())
            .expect("each request is answered")
    }
}

#[test]
fn three_nodes_found_a_cluster_and_replicate_a_write() {
    let new = |number| Node::new(config(number, &[1, 2, 3]), None, number as u64, Time(0)).unwrap();
    let mut site = Embedded {
        nodes: (1..=3).map(new).collect(),
        now: Time(0),
        events: VecDeque::new(),
    };
    while !site.nodes.iter().all(|node| node.status(site.now).ready) {
        assert!(site.step().is_none() && site.now < Time(30_000_000));
    }
    let leads = |node: &Node| node.raft().is_some_and(|raft| raft.leader() == Some(raft.id()));
    let leader = site.nodes.iter().position(leads).unwrap();
    site.call(leader, Token(1), put("key", "value")).outcome.unwrap();
    let read = site.call((leader + 1) % 3, Token(2), get("key", Consistency::Linearizable));
    assert_eq!(found(&read).unwrap().value, "value");
}

fn repair(node: &Node, kind: RepairKind) -> (RepairStep, String) {
    let repair = node.repairs().into_iter().find(|repair| repair.kind == kind);
    repair
        .map(|repair| (repair.step, repair.cause))
        .expect("such a repair")
}

fn log_damage(through: Index) -> LogDamage {
    access::log_damage("a bad segment", through)
}

/// Calls the released interface of a machine's replica, whose last poll has left these outputs.
fn as_released(cluster: &mut Cluster, machine: usize, outputs: Vec<Output>, call: impl FnOnce(&mut Node)) {
    let now = cluster.now;
    cluster.lend(machine, |replica| {
        let mut node = access::adapter(replica, outputs, now);
        call(&mut node);
        access::replica(node)
    });
}

#[test]
fn a_repair_of_the_state_gives_its_record_and_its_switch_once() {
    let mut cluster = Cluster::ready(1);
    let damaged = cluster.follower();
    cluster.call(0, put("key", "value")).outcome.unwrap();
    let now = cluster.now;
    cluster.withholds = Some(|output| matches!(output, Output::SwitchStore(_)));
    as_released(&mut cluster, damaged, Vec::new(), |node| {
        assert!(node.state_damaged("a bad file") && node.is_state_damaged());
        node.describe_damage("a bad block".to_owned());
        node.poll(now, &mut Vec::new());
        let record = node.take_damage_record().expect("a record");
        assert_eq!(
            (record.store, &*record.cause),
            (Some(StoreNumber::FIRST), "a bad block")
        );
        assert_eq!((node.take_damage_record(), node.take_switch()), (None, None));
    });

    cluster.run_for(Duration::from_secs(30));
    let (now, mut outputs) = (cluster.now, cluster.take_unanswered(damaged));
    outputs.retain(|output| matches!(output, Output::SwitchStore(_)));
    as_released(&mut cluster, damaged, outputs, |node| {
        node.poll(now, &mut Vec::new());
        let store = node.take_switch().expect("a fetched store");
        assert_eq!(node.take_switch(), None);
        node.state_switched(now);
        assert_eq!(
            (node.store_number(), node.is_state_damaged()),
            (Some(store), false)
        );
    });
}

#[test]
fn a_record_of_damage_counts_unless_repairs_are_off() {
    for may_repair in [false, true] {
        let mut cluster = Cluster::ready(2);
        let follower = cluster.follower();
        as_released(&mut cluster, follower, Vec::new(), |node| {
            node.set_repair(may_repair);
            let mut record = DamageRecord::default();
            record.store = Some(StoreNumber::FIRST);
            node.set_damage_record(record);
            assert_eq!(
                (node.may_repair(), node.is_state_damaged()),
                (may_repair, may_repair)
            );
            assert_eq!(node.state_damaged("a bad file"), may_repair);
        });
    }
}

/// The released interface of the first node of a new cluster.
fn first_node(seed: u64) -> (Node, Time) {
    let cluster = Cluster::ready(seed);
    let now = cluster.now;
    (access::adapter(cluster.into_replica(0), Vec::new(), now), now)
}

#[test]
fn damage_in_the_log_is_accepted_only_for_applied_entries() {
    let (node, _) = &mut first_node(3);
    let raft = node.raft().unwrap();
    let last = raft.last().index;
    let fetch = Fetch {
        purpose: FetchPurpose::Peer(raft.id()),
        from: Index::FIRST,
        to: last,
        max_bytes: 1,
    };
    assert!(!node.fetch_damaged(fetch, log_damage(last.next())));
    assert!(node.fetch_damaged(fetch, log_damage(Index::FIRST)));
    assert_eq!(repair(node, RepairKind::History).0, RepairStep::Waiting);
}

#[test]
fn losses_of_the_start_and_of_history_are_reported() {
    let (node, _) = &mut first_node(4);
    node.log_given_up(&log_damage(Index::FIRST));
    node.history_given_up("a bad event", Revision(7));
    let (step, cause) = repair(node, RepairKind::History);
    assert_eq!(step, RepairStep::Done);
    assert!(
        cause.starts_with("a bad segment") && cause.ends_with("revision 7"),
        "{cause}"
    );

    for (is_done, step) in [(false, RepairStep::Waiting), (true, RepairStep::Done)] {
        node.history_repair(&access::history_repair("a bad image", Revision(9), is_done));
        let expected = "a bad image; this node gives up its history before revision 9";
        assert_eq!(repair(node, RepairKind::History), (step, expected.to_owned()));
    }
}

#[test]
fn a_warning_lasts_until_its_time() {
    let (mut node, now) = first_node(5);
    let (until, warning) = (
        now.after(Duration::from_secs(1)),
        WarningKind::EtcdData.warning("old files"),
    );
    node.warn(warning.clone(), until);
    assert_eq!(node.warnings(Time(until.0 - 1)), [warning]);
    assert_eq!(node.warnings(until), []);
}

#[test]
fn settings_that_can_not_work_are_refused_at_the_start() {
    let mut config = config(1, &[]);
    config.raft.heartbeat_interval = Duration::ZERO;
    assert!(Node::new(config, None, 1, raftkv_raft::Time(0)).is_err());
}
