//! A late message of a former node at a member's address lets no empty node found a second cluster (R169).

use std::time::Duration;

use raftkv_protocol::{NodeId, PeerMessage};
use raftkv_replica::BOOTSTRAP_WAIT;

use super::steps::{Cluster, Moves, WHILE, has, list, site, wait_for, write};

/// The first node has lost its disk, and starts without peers. It has heard calls of the second one, but reaches nobody.
fn with_wiped_node() -> Cluster {
    let mut cluster = site(3, 0, 1);
    write(&mut cluster, 0, "old");
    cluster.wipe(0);
    cluster.set_cuts(vec![[0, 1], [0, 2], [2, 0]]);
    cluster.run_for(WHILE);
    list(&mut cluster, 0, &[]);
    cluster.start_with(0, |start| start.settings.bootstrap_wait = BOOTSTRAP_WAIT);
    cluster.run_for(Duration::from_millis(250));
    cluster
}

/// Delivers the introduction of an empty node that once ran at the address of the second one.
fn deliver_late_message(cluster: &mut Cluster) {
    let mut former = cluster.settings(1).introduction.clone();
    former.identity = NodeId(7);
    cluster.inject(0, PeerMessage::Introduce(former));
}

#[test]
fn r169_a_former_identity_does_not_hide_a_member_that_calls() {
    let mut cluster = with_wiped_node();
    // The first message displaces the member. Each later one arrives while the member counts again.
    for _ in 0..3 {
        deliver_late_message(&mut cluster);
        cluster.run_for(Duration::from_secs(3));
        assert!(!cluster.is_initialized(0));
    }
    cluster.set_cuts(Vec::new());
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "old"));
}

#[test]
fn r169_a_member_that_has_fallen_silent_holds_up_nobody() {
    let mut cluster = with_wiped_node();
    cluster.isolate(0);
    deliver_late_message(&mut cluster);
    cluster.run_for(Duration::from_secs(4));
    assert!(!cluster.is_initialized(0));
    cluster.run_for(Duration::from_secs(2));
    assert!(cluster.is_initialized(0));
}
