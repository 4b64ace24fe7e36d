//! The methods of the released [`Node`] that stand for inputs and outputs, used as another program would.

use std::time::Duration;

use raftkv_protocol::{RepairKind, RepairStep, Revision};
use raftkv_raft::{Fetch, FetchPurpose, Index, Time};

use super::cluster::{Cluster, put};
use crate::log::LogDamage;
use crate::replica::{DamageRecord, Node, WarningKind};
use crate::store::StoreNumber;
use crate::store::history::HistoryRepair;

fn repair(node: &Node, kind: RepairKind) -> (RepairStep, String) {
    let repair = node.repairs().into_iter().find(|repair| repair.kind == kind);
    repair
        .map(|repair| (repair.step, repair.cause))
        .expect("such a repair")
}

fn log_damage(through: Index) -> LogDamage {
    let cause = "a bad segment".to_owned();
    LogDamage { cause, through }
}

#[test]
fn a_repair_of_the_state_gives_its_record_and_its_switch_once() {
    let mut cluster = Cluster::ready(1);
    let damaged = cluster.follower();
    cluster.call(0, put("key", "value")).outcome.unwrap();
    let node = cluster.node_mut(damaged);
    assert!(node.state_damaged("a bad file") && node.is_state_damaged());
    node.describe_damage("a bad block".to_owned());
    cluster.settle(damaged);
    let node = cluster.node_mut(damaged);
    let record = node.take_damage_record().expect("a record");
    assert_eq!(
        (record.store, &*record.cause),
        (Some(StoreNumber::FIRST), "a bad block")
    );
    assert_eq!((node.take_damage_record(), node.take_switch()), (None, None));

    cluster.run_for(Duration::from_secs(5));
    let now = cluster.now;
    let node = cluster.node_mut(damaged);
    let store = node.take_switch().expect("a fetched store");
    assert_eq!(node.take_switch(), None);
    node.state_switched(now);
    assert_eq!(
        (node.store_number(), node.is_state_damaged()),
        (Some(store), false)
    );
}

#[test]
fn a_record_of_damage_counts_unless_repairs_are_off() {
    let mut cluster = Cluster::ready(2);
    let follower = cluster.follower();
    for may_repair in [false, true] {
        cluster.kill(follower);
        cluster.start_with(follower, |node| {
            node.set_repair(may_repair);
            node.set_damage_record(DamageRecord {
                store: Some(StoreNumber::FIRST),
                ..DamageRecord::default()
            });
        });
        let node = cluster.node_mut(follower);
        assert_eq!(
            (node.may_repair(), node.is_state_damaged()),
            (may_repair, may_repair)
        );
        assert_eq!(node.state_damaged("a bad file"), may_repair);
    }
}

#[test]
fn damage_in_the_log_is_accepted_only_for_applied_entries() {
    let mut cluster = Cluster::ready(3);
    let node = cluster.node_mut(0);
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
    let mut cluster = Cluster::ready(4);
    cluster.kill(0);
    cluster.start_with(0, |node| {
        node.log_given_up(&log_damage(Index::FIRST));
        node.history_given_up("a bad event", Revision(7));
    });
    let node = cluster.node_mut(0);
    let (step, cause) = repair(node, RepairKind::History);
    assert_eq!(step, RepairStep::Done);
    assert!(
        cause.starts_with("a bad segment") && cause.ends_with("revision 7"),
        "{cause}"
    );

    for (is_done, step) in [(false, RepairStep::Waiting), (true, RepairStep::Done)] {
        node.history_repair(&HistoryRepair {
            cause: "a bad image".to_owned(),
            oldest_kept: Revision(9),
            is_done,
            needs_flush: false,
            has_value: false,
        });
        let expected = "a bad image; this node gives up its history before revision 9";
        assert_eq!(repair(node, RepairKind::History), (step, expected.to_owned()));
    }
}

#[test]
fn a_warning_lasts_until_its_time() {
    let mut cluster = Cluster::ready(5);
    let until = cluster.now.after(Duration::from_secs(1));
    let (node, warning) = (cluster.node_mut(0), WarningKind::EtcdData.warning("old files"));
    node.warn(warning.clone(), until);
    assert_eq!(node.warnings(Time(until.0 - 1)), [warning]);
    assert_eq!(node.warnings(until), []);
}
