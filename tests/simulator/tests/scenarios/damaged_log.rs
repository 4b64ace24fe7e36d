//! A damaged segment of the log, which a node finds while it reads entries for a follower.

use raftkv_log::LogDamage;
use raftkv_protocol::RepairKind;
use raftkv_raft::{Fetch, FetchPurpose, Index};
use raftkv_replica::{Handled, Input};

use super::steps::{Cluster, Moves};

#[test]
fn damage_is_repairable_only_in_applied_entries() {
    let mut cluster = Cluster::ready(3);
    let now = cluster.now;
    let node = cluster.node_mut(0);
    let (id, last) = node.raft().map(|raft| (raft.id(), raft.last().index)).unwrap();
    let mut report = |through| {
        let fetch = Fetch {
            purpose: FetchPurpose::Peer(id),
            from: Index::FIRST,
            to: last,
            max_bytes: 1,
        };
        let damage = LogDamage::new("a bad segment".to_owned(), through);
        node.handle(now, Input::FetchDamaged { fetch, damage })
    };
    assert_eq!(report(last.next()), Handled::Unrepairable);
    assert_eq!(report(Index::FIRST), Handled::Accepted);
    assert!(
        node.info()
            .repairs
            .iter()
            .any(|repair| repair.kind == RepairKind::History)
    );
}
