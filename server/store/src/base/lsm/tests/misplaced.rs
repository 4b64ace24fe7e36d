//! A seeded search on real files: valid bytes from another position, file or node never pass for the state (R101).

use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;

use raftkv_log::disk::SimulatedDisk;
use raftkv_protocol::Revision;
use raftkv_raft::{EntryId, Index, Term};

use super::damage::files_below;
use super::*;
use crate::history::History;
use crate::snapshot::{Position, Source, positions_of};
use crate::survey::verify_state;
use crate::{Checkpoint, MemtableNumber, StoreNumber, rewrite_checkpoint};

const SEEDS: u64 = 60;

/// A store whose three ingestions have the same layout, and each of which hides the one before. Other nodes have other
/// values.
fn written(directory: &Path, node: u8) -> LsmBase {
    let base = LsmBase::open(directory, &small_tables()).unwrap();
    for round in 0..3 {
        let row = |key: [u8; 2], bytes| Row {
            key: key.to_vec().into(),
            value: Some([node, round, key[1]].repeat(bytes).into()),
        };
        let records = (0..60).map(|number| row([1, number], 10));
        let values = (0..4).map(|number| row([VALUES, 4 * round + number], 200));
        base.ingest(&mut records.chain(values).map(Ok)).unwrap();
    }
    let checkpoint = Checkpoint {
        memtable: MemtableNumber(1),
        applied: EntryId {
            term: Term(1),
            index: Index::FIRST,
        },
        revision: Revision(2),
        log_time_us: 0,
        effects: 0,
        oldest_kept: Revision(1),
        configurations: Vec::new(),
        bootstrap: None,
        names_from: 0,
        wall_times: Vec::new(),
        authors: None,
    };
    rewrite_checkpoint(&base, &checkpoint).unwrap();
    base
}

/// Overwrites a part of a table or value file with valid bytes, like a misdirected write. Returns the file if that has
/// changed it.
fn misplace(rng: &mut fastrand::Rng, own: &Path, peer: &Path) -> Option<std::path::PathBuf> {
    let folder = if rng.u8(..4) == 0 { "values" } else { "tables" };
    let name = |rng: &mut fastrand::Rng| format!("{folder}/{}", rng.u8(..3));
    let (target, root) = (own.join(name(rng)), [own, peer][rng.usize(..2)]);
    let (before, source) = (
        fs::read(&target).unwrap(),
        fs::read(root.join(name(rng))).unwrap(),
    );
    // The blocks of a table begin with this mark, and the values of a file after its header.
    let is_border = |at: &usize| *at == 0 || *at == source.len() || source[*at..].starts_with(b"LSM\x03");
    let borders: Vec<usize> = match folder {
        "tables" => (0..=source.len()).filter(is_border).collect(),
        _ => vec![0, 24, source.len()],
    };
    let first = rng.usize(..borders.len() - 1);
    let moved = &source[borders[first]..borders[rng.usize(first + 1..borders.len())]];
    let place = borders[if rng.u8(..4) == 0 {
        rng.usize(..=first)
    } else {
        first
    }];
    let file = fs::OpenOptions::new().write(true).open(&target).unwrap();
    file.write_all_at(moved, place as u64).unwrap();
    (fs::read(&target).unwrap() != before).then_some(target)
}

/// The parts of a snapshot up to the first error.
fn sent(base: &LsmBase) -> Vec<Bytes> {
    let history = History::open(SimulatedDisk::new(0), StoreNumber::FIRST, None, Revision(1)).unwrap();
    let Ok(source) = Source::open(base, &history) else {
        return Vec::new();
    };
    let mut source = source.unwrap().with_parts_of(500);
    let (mut parts, mut position) = (Vec::new(), Position::Rows { after: Vec::new() });
    while position != Position::End
        && let Ok(part) = source.part(&position)
    {
        let part = part.unwrap();
        position = positions_of(&part).unwrap().1;
        parts.push(part);
    }
    parts
}

/// Returns the first seed at which wrong rows are read after a start, are sent, or get new checksums.
fn search() -> Option<(u64, &'static str)> {
    let parent = tempfile::tempdir().unwrap();
    let (original, peer) = (parent.path().join("original"), parent.path().join("peer"));
    drop(written(&peer, 2));
    let intact = written(&original, 1);
    let (rows, parts) = (state_of(&intact), sent(&intact));
    let is_right_or_refused = |base: Result<LsmBase, StoreError>| {
        let read = base.and_then(|base| {
            base.view()?
                .range(b"", None)
                .collect::<Result<BTreeMap<_, _>, _>>()
        });
        read.map_or_else(|error| error.is_damage(), |read| read == rows)
    };
    (0..SEEDS).find_map(|seed| {
        let own = parent.path().join(seed.to_string());
        for file in files_below(&original) {
            let copy = own.join(file.strip_prefix(&original).unwrap());
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(file, copy).unwrap();
        }
        let open = || LsmBase::open(&own, &small_tables());
        let running = open().unwrap();
        // An earlier verification must not count.
        verify_state(&running.view().unwrap()).unwrap();
        let file = misplace(&mut fastrand::Rng::with_seed(seed), &own, &peer)?;
        let is_table = file.parent().unwrap().ends_with("tables");
        let found = running.check_tables(&mut |_| ControlFlow::Continue(()));
        let failure = if !parts.starts_with(&sent(&running)) {
            "a snapshot has wrong rows"
        } else if is_table != found.is_err_and(|error| error.damage().contains(file.to_str().unwrap())) {
            "the check of the tables is wrong"
        } else if !is_right_or_refused(open()) {
            "a read after a start has wrong rows"
        } else if LsmBase::verify(&own).is_ok() {
            "the state passes its checks"
        } else if compacts(&running, seed) && is_table {
            "a compaction has merged the table"
        } else {
            return None;
        };
        Some((seed, failure))
    })
}

/// Returns whether a merge of all tables succeeds.
fn compacts(base: &LsmBase, seed: u64) -> bool {
    match seed % 2 {
        0 => base.compact_all().is_ok(),
        _ => base.compact_step().is_ok(),
    }
}

#[test]
fn valid_bytes_from_another_place_are_neither_read_after_a_start_nor_sent_nor_merged() {
    assert_eq!(search(), None);
}
