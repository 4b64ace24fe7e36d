//! Tests of the builder, and of the restore of a state file through it.

use raftkv_log::disk::SimulatedDisk;
use raftkv_protocol::archive::{Source, StatePart, StateReader, StateRecord, StateSummary};
use raftkv_protocol::{ClusterId, ClusterVersion, HistoryEpoch, LeaseId, Member, NodeId, NodeName, Record};

use super::*;
use crate::base::{BaseView, TwinBase, VALUES};
use crate::snapshot::{BackupError, load_state};
use crate::{Lineage, Value, WallTime, checkpoint_in, record_in, tables_in};

type Twin = Builder<TwinBase, SimulatedDisk>;

fn builder() -> Twin {
    Builder::new(TwinBase::new(), SimulatedDisk::new(1), StoreNumber::FIRST)
}

fn rows_of(builder: &Twin) -> Vec<(Bytes, Bytes)> {
    let rows = builder.base.view().unwrap().range(&[], None);
    rows.map(Result::unwrap).collect()
}

fn keys_of(builder: &Twin) -> Vec<Bytes> {
    rows_of(builder).into_iter().map(|(key, _)| key).collect()
}

/// Appends a part with these keys, and values of this length.
fn append(builder: &mut Twin, keys: &[&'static str], bytes: usize) -> Result<(), Failure> {
    let value = Bytes::from(vec![0; bytes]);
    builder.append(keys.iter().map(|key| Ok((Bytes::from(*key), value.clone()))))
}

fn record(deadline_us: Option<u64>, lease: Option<LeaseId>) -> Stored {
    Stored {
        value: "value".into(),
        mod_revision: Revision(3),
        lineage: Lineage::Known {
            create_revision: Revision(2),
            version: 4,
        },
        deadline_us,
        lease,
    }
}

#[test]
fn a_batch_ends_with_the_row_that_fills_it() {
    for (missing, ingests) in [(1, 0), (0, 1)] {
        let mut builder = builder();
        let value = vec![0; BATCH_BYTES - 2 * (1 + ROW_OVERHEAD_BYTES) - missing];
        builder.set(b"a", Some(&value)).unwrap();
        builder.set(b"b", None).unwrap();
        assert_eq!(builder.base.ingests(), ingests);
        builder.set(b"c", Some(b"")).unwrap();
        assert_eq!(builder.base.ingests(), 1);
        builder.ingest().unwrap();
        assert_eq!(builder.base.ingests(), 1 + ingests, "an empty batch is skipped");
        assert_eq!(keys_of(&builder), ["a", "c"]);
    }
}

#[test]
fn a_batch_of_parts_ends_with_the_part_that_fills_it() {
    let mut builder = builder();
    append(&mut builder, &["a"], BATCH_BYTES - 2).unwrap();
    assert_eq!(builder.base.ingests(), 0);
    append(&mut builder, &["b", "c"], 0).unwrap();
    append(&mut builder, &["d"], 0).unwrap();
    assert_eq!(builder.base.ingests(), 1);
    assert_eq!(keys_of(&builder), ["a", "b", "c"]);
}

#[test]
fn parts_with_keys_out_of_order_are_refused() {
    for keys in [["a", "d"], ["b", "d"], ["d", "c"], ["d", "d"]] {
        let mut builder = builder();
        append(&mut builder, &["b"], 1).unwrap();
        let appended = append(&mut builder, &keys, 1);
        assert!(
            matches!(appended, Err(Failure::Broken("the rows are not in order"))),
            "{keys:?}"
        );
        assert_eq!(builder.base.ingests(), 0);
    }
}

#[test]
fn the_last_change_of_a_row_counts_in_any_order_of_keys() {
    let (mut builder, mut rng) = (builder(), fastrand::Rng::with_seed(1));
    let mut model = std::collections::BTreeMap::new();
    for number in 1..=1000_u32 {
        let key = Bytes::from(vec![rows::AUTH, rng.u8(..50)]);
        let value = rng.bool().then(|| Bytes::from(number.to_string()));
        builder.set(&key, value.as_deref()).unwrap();
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
        if number.is_multiple_of(250) {
            builder.ingest().unwrap();
            assert_eq!(rows_of(&builder), Vec::from_iter(model.clone()));
        }
    }
}

#[test]
fn hints_come_and_go_with_their_records() {
    let mut builder = builder();
    let records = [
        (b"a", record(Some(7), None)),
        (b"b", record(None, Some(LeaseId(9)))),
        (b"c", record(None, None)),
    ];
    for (key, record) in &records {
        builder.put(key.as_slice(), record).unwrap();
    }
    builder.ingest().unwrap();
    let hints = [
        (Bytes::from_static(b"\x02\0\0\0\0\0\0\0\x07a"), Bytes::new()),
        (Bytes::from_static(b"\x05\0\0\0\0\0\0\0\x09b"), Bytes::new()),
    ];
    assert_eq!(rows_of(&builder)[records.len()..], hints);
    let view = builder.base.view().unwrap();
    for (key, record) in records {
        assert_eq!(record_in(&view, key).unwrap().as_ref(), Some(&record));
        builder.delete(key, &record.into()).unwrap();
    }
    builder.ingest().unwrap();
    assert!(rows_of(&builder).is_empty());
}

#[test]
fn hints_fill_batches_of_their_own() {
    let (mut builder, record) = (builder(), record(Some(7), Some(LeaseId(9))));
    builder.put(&vec![b'k'; BATCH_BYTES / 2], &record).unwrap();
    let spaces: Vec<u8> = keys_of(&builder).iter().map(|key| key[0]).collect();
    assert_eq!(spaces, [rows::DEADLINES, rows::ATTACHED]);
}

#[test]
fn a_large_value_is_put_into_its_record_and_deleted_wherever_it_is() {
    let (mut builder, large) = (
        builder(),
        record(None, None).map(|_| Bytes::from(vec![7; 100_000])),
    );
    builder.put(b"a", &large).unwrap();
    let apart = record(None, None).map(|_| Value::Apart(ValueRef { number: 5, bytes: 3 }));
    let mut row = Vec::new();
    apart.encode(&mut row);
    builder.set(b"\x01b", Some(&row)).unwrap();
    for number in [5, 6] {
        builder.set(&value_key(number), Some(b"row")).unwrap();
    }
    builder.ingest().unwrap();
    let values = builder.base.view().unwrap().range(&[VALUES], None);
    assert_eq!(values.count(), 2);
    builder.delete(b"b", &apart).unwrap();
    builder.ingest().unwrap();
    assert_eq!(keys_of(&builder), [&b"\x01a"[..], &value_key(6)[..]]);
    assert_eq!(
        record_in(&builder.base.view().unwrap(), b"a").unwrap(),
        Some(large)
    );
}

#[test]
fn no_batch_takes_the_space_that_must_stay_free() {
    for (room, fits) in [(33, false), (34, true)] {
        let mut builder = builder();
        builder.floor_bytes = Some(1000);
        builder.disk.limit_free_bytes(Some(1000 + room));
        builder.set(b"a", Some(b"b")).unwrap();
        let is_full = matches!(builder.ingest(), Err(StoreError::BaseFull { .. }));
        assert_eq!((is_full, builder.base.ingests()), (!fits, u64::from(fits)));
    }
}

#[test]
fn no_crash_leaves_the_flush_metadata_without_all_rows() {
    let metadata = first_metadata("members".into());
    for steps in 0.. {
        let mut builder = builder();
        builder.put(b"a", &record(Some(7), None)).unwrap();
        builder.base.crash_after(steps);
        let is_committed = builder.commit(&metadata).is_ok();
        let found = checkpoint_in(&builder.base.view().unwrap()).unwrap();
        assert_eq!(found.as_ref(), is_committed.then_some(&metadata));
        if is_committed {
            assert!(steps > 3);
            assert_eq!(rows_of(&builder).len(), 3);
            return;
        }
    }
}

/// Loads a state file in which the key `a` has a deadline, and `b` has lease 9.
fn load(lease: u64, users: Vec<(Bytes, Bytes)>) -> Result<TwinBase, BackupError> {
    let state = |key: &'static str, deadline_us, lease| StateRecord {
        key: key.into(),
        record: Record {
            value: "value".into(),
            create_revision: Revision(2),
            mod_revision: Revision(3),
            version: 4,
            lease,
        },
        deadline_us,
    };
    let records = vec![state("a", Some(7), None), state("b", None, Some(LeaseId(9)))];
    let summary = StateSummary {
        source: Source {
            cluster: ClusterId(8),
            epoch: HistoryEpoch(1),
        },
        revision: Revision(10),
        log_time_us: 5,
        cluster_version: ClusterVersion::V1,
        last_id: 12,
        users,
        items: 3,
    };
    let file = [
        StatePart::header(),
        StatePart::Records(records).encode(),
        StatePart::Leases(vec![(LeaseId(lease), 2)]).encode(),
        summary.encode_at(300),
    ]
    .concat();
    let member = Member {
        name: NodeName("n1".into()),
        identity: NodeId(1),
        address: "n1:1".into(),
        http: None,
        voter: true,
    };
    let (base, disk) = (TwinBase::new(), SimulatedDisk::new(1));
    load_state(StateReader::open(&file[..]).unwrap(), (&base, &disk), member)?;
    Ok(base)
}

#[test]
fn a_state_file_becomes_records_tables_and_flush_metadata() {
    let view = load(9, Vec::new()).unwrap().view().unwrap();
    assert_eq!(record_in(&view, b"a").unwrap(), Some(record(Some(7), None)));
    assert_eq!(
        record_in(&view, b"b").unwrap(),
        Some(record(None, Some(LeaseId(9))))
    );
    let tables = tables_in(&view).unwrap();
    assert_eq!(Vec::from_iter(tables.leases()), [(LeaseId(9), 2, 2005)]);
    assert_eq!((tables.deadlines().count(), tables.attached().count()), (1, 1));
    let metadata = checkpoint_in(&view).unwrap().unwrap();
    let numbers = (metadata.revision, metadata.oldest_kept, metadata.names_from);
    assert_eq!(numbers, (Revision(10), Revision(10), 12));
    assert_eq!((metadata.applied.index.get(), metadata.log_time_us), (2, 5));
    let (log_time_us, wall_us) = (5, 300);
    assert_eq!(metadata.wall_times, [WallTime { log_time_us, wall_us }]);
}

#[test]
fn a_state_file_with_a_missing_lease_or_a_foreign_row_is_refused() {
    let foreign = vec![(rows::record_row(b"c"), Bytes::new())];
    for (loaded, reason) in [
        (load(8, Vec::new()), "the lease of a key is missing"),
        (load(9, foreign), "a row of the users is invalid"),
    ] {
        let Err(BackupError::File(error)) = loaded else {
            panic!("expected: {reason}");
        };
        assert!(error.to_string().contains(reason), "{error}");
    }
}
