//! Tests of authors, from the log to history.

use raftkv_protocol::{CheckedCommand, Condition, KeySpan, Limits, Revision};
use raftkv_raft::{Entry, EntryKind, Term};

use super::rig::{Applier, put};
use crate::base::Base;
use crate::history::Event;
use crate::{Applied, BatchAuthors, Checkpoint, checkpoint_in};

fn announce(applier: &mut Applier, authors: &[Option<&str>]) {
    let noop = applier.entry(EntryKind::Noop, 0, BatchAuthors::payload(authors.iter().copied()));
    assert_eq!(applier.apply_first(&[noop]), None);
}

fn write(applier: &mut Applier, now_ms: u64, ttl_ms: Option<u64>) -> Entry {
    let command = CheckedCommand::new(&put(b"k", b"v", Condition::Always, ttl_ms), &Limits::default());
    applier.entry(
        EntryKind::Command,
        now_ms,
        command.expect("a put").encoded().clone(),
    )
}

/// The author of each revision; `-` for none.
fn authors(applier: &Applier) -> String {
    let view = applier.history().view();
    let events = view.events(Revision(2), applier.store.revision(), KeySpan::all());
    let author = |event: Event| {
        let origin = view.origin_of(&event.key, event.revision).expect("readable");
        origin
            .expect("all is kept")
            .author
            .unwrap_or_else(|| "-".to_owned())
    };
    let events = events.expect("all is kept");
    events.map(|event| author(event.expect("readable"))).collect()
}

#[test]
fn each_event_of_a_block_has_its_own_author_and_an_expiry_has_none() {
    let mut applier = Applier::new();
    announce(&mut applier, &[Some("a"), None, Some("b"), Some("b"), Some("a")]);
    for now_ms in 0..5 {
        let entry = write(&mut applier, now_ms, (now_ms == 3).then_some(1));
        assert_ne!(applier.store.apply(&entry), Applied::Waits);
    }
    let block = applier.store.take_events().expect("events");
    let events = block.events();
    assert_eq!((events.len(), block.count()), (6, 6));
    applier.history().push(block);
    applier.put(5, "after the batch", None);
    assert_eq!(authors(&applier), "a-bb-a-");

    applier.freeze();
    applier.flush_memtable();
    applier.restart();
    assert_eq!(authors(&applier), "a-bb-a-");
    let view = applier.history().view();
    let read = view
        .events(Revision(1), Revision(7), KeySpan::all())
        .expect("all is kept");
    assert_eq!(read.collect::<Result<Vec<_>, _>>().expect("events"), events);
    for file in view.files(applier.store.memtable()) {
        file.verify().expect("the file is whole");
    }
}

#[test]
fn a_batch_outlasts_a_flush_and_a_restart_but_not_its_term() {
    let mut applier = Applier::new();
    announce(&mut applier, &[Some("a"), Some("b"), Some("c")]);
    applier.put(0, "k", None);
    applier.freeze();
    applier.flush_memtable();
    applier.restart();
    applier.put(0, "k", None);
    let mut of_next_leader = write(&mut applier, 0, None);
    of_next_leader.id.term = Term(2);
    applier.apply_first(&[of_next_leader]);
    assert_eq!(authors(&applier), "ab-");

    // Commit 57e2480 decodes the bytes that it knows and ignores the rest.
    let flushed = checkpoint_in(&applier.base().view().unwrap())
        .unwrap()
        .expect("a flush");
    let encoded = flushed.encode();
    assert_eq!(
        Checkpoint::decode(&[&encoded[..], &[0]].concat()),
        Err("the flush metadata has unknown fields")
    );
    assert!(
        encoded.starts_with(
            &Checkpoint {
                authors: None,
                ..flushed
            }
            .encode()
        )
    );
}

#[test]
fn a_member_of_57e2480_that_ignores_authors_has_the_same_hash() {
    let payload = BatchAuthors::payload([Some("x"), None, Some("x")].into_iter());
    assert_eq!(payload, &b"\x01\x01\x01x\x03\x01\0\0\x01\0"[..]);
    let hashes = [payload, "".into()].map(|payload| {
        let mut applier = Applier::new();
        let noop = applier.entry(EntryKind::Noop, 0, payload);
        applier.apply_first(&[noop]);
        applier.put(0, "k", None);
        applier.store.state_hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn authors_of_both_cluster_versions_share_a_file_and_outlast_a_restart() {
    let mut applier = Applier::new();
    announce(&mut applier, &[Some("a")]);
    applier.put(0, "k", None);
    applier.raise_version();
    let longest = "b".repeat(255);
    let command = BatchAuthors::command([Some(&*longest), None, Some("c")].into_iter());
    let entry = applier.entry(EntryKind::Command, 0, command.encoded().clone());
    applier.apply_first(&[entry]);
    applier.put(0, "k", None);
    applier.put(0, "k", None);
    applier.freeze();
    applier.flush_memtable();
    applier.restart();
    assert_eq!(applier.store.cluster_version().0, 8);
    applier.put(0, "k", None);
    assert_eq!(authors(&applier), format!("a{longest}-c"));
}
