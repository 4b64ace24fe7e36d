//! Tests that the format does not change, and that contradictions despite valid checksums are refused.

use raftkv_raft::EntryId;

use super::model::*;
use crate::batch::BatchBuffer;
use crate::disk::{DurableImage, SimulatedDisk};
use crate::format::{BATCH_HEADER_BYTES, BatchHeader, Follows, Origin, SegmentHeader};
use crate::outline::Outline;
use crate::replay::Replay;

/// File of commit 57e2480: its batches begin at every multiple of 512.
const RECORDS_2: &[u8] = include_bytes!("records_2.raftlog");
/// The same entries again, with each batch in blocks of its own.
const BLOCKS: &[u8] = include_bytes!("blocks.raftlog");

/// A segment with each kind of record.
fn golden_log() -> (SimulatedDisk, Model) {
    let disk = SimulatedDisk::new(1);
    let mut model = Model::new();
    let mut log = create(&disk);
    log.append(&[model.commands(2, 70), model.conflict(3)]).unwrap();
    log.sync().unwrap();
    let next = configuration(id(2, 4));
    log.append(&[model.write(hard_state(2, 3), None, vec![next])])
        .unwrap();
    log.mark().unwrap();
    (disk, model)
}

#[test]
fn the_newest_version_is_written_as_ever() {
    let (disk, _) = golden_log();
    let image = disk.durable_image();
    let written = &image.files["0000000000000001.raftlog"];
    let mut used = written[..BLOCKS.len()].to_vec();
    // The size of the file stands where the stored log has zeros, which its readers ignore.
    let header = SegmentHeader::decode(used[..512].try_into().unwrap()).unwrap();
    assert_eq!(used[64..72], (written.len() as u64).to_le_bytes());
    used[..512].copy_from_slice(
        &SegmentHeader {
            file_bytes: 0,
            ..header
        }
        .encode(),
    );
    let differs = used.iter().zip(BLOCKS).position(|(now, then)| now != then);
    assert_eq!(differs, None, "first differing byte");
    assert!(written[BLOCKS.len()..].iter().all(|byte| *byte == 0));
}

#[test]
fn every_version_is_read_for_ever() {
    for golden in [RECORDS_2, BLOCKS] {
        let mut bytes = golden.to_vec();
        bytes.resize(16 << 10, 0);
        let files = [("0000000000000001.raftlog".to_owned(), bytes)].into();
        let disk = SimulatedDisk::with_image(1, DurableImage { files });
        expect(&open(&disk), &golden_log().1);
    }
}

/// Replays a log of one entry, followed by a batch with one more entry and this hard state.
fn replayed(last: EntryId, entry: EntryId, term: u64, commit: u64) -> Result<(), String> {
    let segment = SegmentHeader {
        number: 1,
        owner: OWNER,
        origin: Origin::ZeroFilled,
        file_bytes: 0,
        first_batch: 5,
        synced_through: 4,
        chain: 9,
        base: last,
        last_before: Some(last),
        hard_state: hard_state(last.term.0, last.index.get()),
        follows: Follows::Former,
    };
    let mut model = Model::new();
    let write = model.write(hard_state(term, commit), None, vec![command(entry, 8)]);
    let mut buffer = BatchBuffer::default();
    let before = EntryId {
        index: entry.index.previous().unwrap(),
        ..entry
    };
    buffer.fill(
        512,
        std::slice::from_ref(&write),
        &mut Outline::new(before, Some(before)),
    );
    let header = BatchHeader {
        segment: 1,
        number: 5,
        synced_through: 4,
        body_bytes: 0,
        records: 0,
        chain: 0,
        hard_state: hard_state(term, commit),
        announced: None,
    };
    let (bytes, _) = buffer.seal(&header, segment.chain);
    let header = BatchHeader::decode(bytes).unwrap();
    assert!(header.is_intact(bytes, segment.chain) && !header.is_intact(bytes, 8));
    assert!(bytes.len() > BATCH_HEADER_BYTES);
    Replay::new(&segment).take(1, 512, &header, bytes)
}

#[test]
fn p04_a_log_that_contradicts_itself_is_refused() {
    replayed(id(3, 10), id(3, 11), 3, 10).unwrap();
    replayed(id(3, 10), id(5, 11), 6, 11).unwrap();
    let refusals = [
        (replayed(id(3, 10), id(3, 11), 3, 12), "after the last entry"),
        (replayed(id(3, 10), id(4, 11), 3, 10), "a record is missing"),
        (replayed(id(3, 10), id(3, 12), 3, 10), "follows entry"),
        (replayed(id(3, 10), id(2, 11), 3, 10), "follows entry"),
        (replayed(id(3, 10), id(3, 11), 2, 10), "the term decreases"),
    ];
    for (refused, why) in refusals {
        let what = refused.unwrap_err();
        assert!(what.contains(why), "{what} should say {why}");
    }
}
