use std::collections::BTreeSet;

use raftkv_protocol::{ClusterId, HistoryEpoch};
use raftkv_raft::{EntryId, Term};

use super::*;

fn index(number: u64) -> Index {
    Index::FIRST.plus(number - 1)
}

/// A configuration whose epoch is its index, so that its content shows which one it is.
fn entry(number: u64) -> StoredConfiguration {
    let membership = Membership {
        cluster: ClusterId(7),
        epoch: HistoryEpoch(number),
        members: vec![Member {
            name: "node1".into(),
            identity: NodeId(1),
            address: "127.0.0.1:7001".into(),
            http: None,
            voter: true,
        }],
        outgoing: None,
        leaving: Vec::new(),
        held: BTreeSet::new(),
        replacing: Vec::new(),
        removed: Vec::new(),
    };
    StoredConfiguration {
        id: EntryId {
            term: Term(1),
            index: index(number),
        },
        payload: membership.encode(),
    }
}

fn members(numbers: &[u64]) -> Members {
    let known = numbers.iter().map(|number| Known::of(entry(*number)).unwrap());
    Members {
        known: known.collect(),
        bootstrap: None,
    }
}

#[test]
fn a_flush_stores_the_configuration_of_the_base_and_the_last_two() {
    let members = members(&[1, 10, 20, 30, 40, 50, 60]);
    for (applied, base, expected) in [
        (55, 15, &[10, 40, 50][..]),
        (35, 15, &[10, 20, 30]),
        (25, 15, &[10, 20]),
        (55, 50, &[50]),
    ] {
        let (stored, _) = members.to_store(index(applied), index(base));
        assert_eq!(stored, Vec::from_iter(expected.iter().copied().map(entry)));
    }
}

#[test]
fn a_fetched_state_brings_the_configuration_that_a_start_has_not_found() {
    // The log begins after entry 25, and the last flush has left out the configuration of entry 20.
    let mut members = members(&[1, 30, 40]);
    members.add_missing(&[entry(1), entry(20)]);
    assert_eq!(members.to_store(index(27), index(25)).0, [entry(20)]);
    let indices = members.configurations().into_iter().map(|(index, _)| index.get());
    assert_eq!(Vec::from_iter(indices), [1, 20, 30, 40]);
}

#[test]
fn a_configuration_out_of_use_stays_encoded_until_it_is_needed() {
    let mut members = members(&[1, 10, 20, 30, 40]);
    members.shrink_before(index(35));
    let decoded = members.known.iter().map(|known| known.decoded.get().is_some());
    assert_eq!(Vec::from_iter(decoded), [false, false, true, true, true]);
    assert_eq!(members.as_of(index(15)).epoch, HistoryEpoch(10));
}
