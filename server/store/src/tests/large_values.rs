//! Costs of large values that must not grow with the store: compressions, reads and merges.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use raftkv_protocol::{Condition, KeySpan, MAX_PAGE_BYTES, Order, Shape, key_after};

use super::rig::{Applier, delete, put};
use super::values::{flush, thread_bytes};
use crate::base::{Base, BaseConfig, BaseView, Collection, CompactionStep, LsmBase, Row, VALUES};
use crate::compression::COMPRESSIONS;
use crate::{PageAt, PageParams, StoreError, read_page};

fn applier() -> Applier {
    let mut applier = Applier::with_memtables(0);
    applier.raise_version();
    applier
}

fn text(number: usize) -> Vec<u8> {
    format!("line {number:04}\n").repeat(100).into()
}

fn random(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::Rng::with_seed(1).fill(&mut value);
    value
}

#[test]
fn history_and_flush_compress_a_value_once() {
    let mut applier = applier();
    let before = COMPRESSIONS.get();
    for number in 0..60 {
        let ttl_ms = (number % 3 == 0).then_some(1000);
        applier.apply(
            0,
            &put(&[number as u8 % 50], &text(number), Condition::Always, ttl_ms),
        );
    }
    flush(&mut applier);
    assert_eq!(COMPRESSIONS.get() - before, 60);
    assert!(applier.base().size_bytes() < 50 * 300);
    for number in 10..60 {
        assert_eq!(applier.get(&[number as u8 % 50]).unwrap().value, text(number));
    }
}

#[test]
fn the_pages_of_a_past_revision_do_not_read_each_later_memtable() {
    const KEYS: u8 = 200;
    const MEMTABLES: u8 = 20;
    for direction in [Order::Ascending, Order::Descending] {
        let mut applier = applier();
        for key in 0..KEYS {
            applier.apply(0, &put(&[key], b"old value", Condition::Always, None));
        }
        flush(&mut applier);
        let at = PageAt::Revision(applier.store.revision());
        for memtable in 0..MEMTABLES {
            applier.apply(0, &put(&[memtable * 5], b"new value", Condition::Always, None));
            applier.apply(0, &delete(&[100 + memtable * 5], Condition::Always));
            flush(&mut applier);
        }
        let mut wanted = PageParams {
            range: KeySpan::all(),
            direction,
            shape: Shape::Records,
            max_keys: 2,
            max_bytes: MAX_PAGE_BYTES,
            at,
        };
        // A single read of each file for each page would be 2,000.
        applier.disk().fail_read_after(20 * u64::from(MEMTABLES));
        let mut listed = BTreeMap::new();
        loop {
            let page = read_page(&applier.hold(), applier.history(), &wanted).unwrap();
            listed.extend(page.kvs.into_iter().map(|kv| (kv.key[0], kv.record.value)));
            match (page.last, direction) {
                (Some(last), Order::Ascending) => wanted.range.from = key_after(&last),
                (Some(last), Order::Descending) => wanted.range.to = Some(last),
                (None, _) => break,
            }
        }
        assert!(
            listed
                .into_iter()
                .eq((0..KEYS).map(|key| (key, Bytes::from("old value"))))
        );
    }
}

fn open(directory: &tempfile::TempDir, table_size_bytes: u64) -> Result<LsmBase, StoreError> {
    let config = BaseConfig {
        block_cache_bytes: 0,
        table_size_bytes,
        compaction_reserve_bytes: 0,
        ..BaseConfig::default()
    };
    LsmBase::open(directory.path(), &config)
}

fn value_key(number: u16) -> Bytes {
    [&[VALUES][..], &number.to_be_bytes()].concat().into()
}

fn ingest(base: &LsmBase, keys: impl IntoIterator<Item = Bytes>, value_bytes: usize) {
    let value = Some(Bytes::from(random(value_bytes)));
    let row = |key| {
        Ok(Row {
            key,
            value: value.clone(),
        })
    };
    base.ingest(&mut keys.into_iter().map(row)).unwrap();
}

#[test]
fn a_start_does_not_read_each_value_file_and_finds_a_truncated_one() {
    let directory = tempfile::tempdir().unwrap();
    ingest(&open(&directory, 200).unwrap(), (0..200).map(value_key), 100);
    let before = thread_bytes("syscr");
    drop(open(&directory, 200).unwrap());
    let reads = thread_bytes("syscr") - before;
    assert!(reads < 200, "{reads}");
    let oldest = directory.path().join("values/0");
    let is_named = || matches!(open(&directory, 200), Err(StoreError::Damaged { file, .. }) if file.ends_with("values/0"));
    std::fs::write(&oldest, [0; 123]).unwrap();
    assert!(is_named());
    std::fs::remove_file(&oldest).unwrap();
    assert!(is_named());
}

#[test]
fn a_collection_reads_the_pointers_once_if_its_files_overlap() {
    let directory = tempfile::tempdir().unwrap();
    let base = open(&directory, 1 << 20).unwrap();
    ingest(&base, (100..5000).map(value_key), 20);
    for number in 0..16 {
        ingest(&base, [number, 6000 + number].map(value_key), 20);
    }
    base.compact_all().unwrap();
    let tables_bytes = base.size_bytes() - base.value_bytes().0;
    let before = thread_bytes("rchar");
    let collected = base.collect_values(&|_| ControlFlow::Continue(()));
    let read_bytes = thread_bytes("rchar") - before;
    assert_eq!(collected.unwrap(), Collection::Done);
    assert!(read_bytes < 2 * tables_bytes, "{read_bytes} of {tables_bytes}");
    assert_eq!(base.view().unwrap().range(&[VALUES], None).count(), 4932);
}

/// As with 2 million values and the default settings, the tree is a little smaller than the usual level 1.
#[test]
fn merges_of_small_flushes_do_not_rewrite_a_tree_of_pointers() {
    let directory = tempfile::tempdir().unwrap();
    let base = open(&directory, 256 << 10).unwrap();
    let record_key = |number: u16| Bytes::from([&[1][..], &number.to_be_bytes()].concat());
    ingest(&base, (0..4000).map(record_key), 200);
    ingest(&base, (0..8).map(value_key), 1 << 20);
    while base.compact_step().unwrap() == CompactionStep::Done {}
    let tables_bytes = base.size_bytes() - base.value_bytes().0;
    let mut written_bytes = 0;
    for flush in 0..48 {
        ingest(&base, [flush, 3999 - flush].map(record_key), 200);
        let before = thread_bytes("wchar");
        while base.compact_step().unwrap() == CompactionStep::Done {}
        // The first merge may still create the levels.
        written_bytes += u64::from(flush >= 12) * (thread_bytes("wchar") - before);
    }
    assert!(
        written_bytes < tables_bytes / 2,
        "{written_bytes} for {tables_bytes}"
    );
}
