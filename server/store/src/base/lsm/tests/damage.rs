//! Damaged files: each one is either rejected or has no effect. Reads never return wrong data, and no file is
//! deleted.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use super::*;

/// Number of bits to flip in each file; `all` flips every bit.
const FLIPS: &str = "RAFTKV_TEST_BASE_FLIPS";
pub(super) const ROUNDS_THERE: u64 = 7;

/// All files below `directory`.
pub(super) fn files_below(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| match path.is_dir() {
        true => files_below(&path),
        false => BTreeSet::from([path]),
    });
    files.collect()
}

/// Creates a store with several levels and tables, and with overwritten and deleted rows.
pub(super) fn base_in(directory: &Path) {
    let base = LsmBase::open(directory, &small_tables()).unwrap();
    for round in 1..=ROUNDS_THERE {
        ingest_round(&base, round).unwrap();
        if round % 3 == 0 {
            while base.compact_step().unwrap() == CompactionStep::Done {}
        }
    }
    assert_eq!(collect(&base).unwrap(), Collection::Done);
    assert!(base.waiting_tables() > 0 && base.table_count() > 1);
}

/// Opens the store and reads all rows by scan, lookup and walk.
fn read_all(directory: &Path, expected: &BTreeMap<Bytes, Bytes>) -> Result<(), StoreError> {
    let view = LsmBase::open(directory, &small_tables())?.view()?;
    let state = view.range(b"", None).collect::<Result<BTreeMap<_, _>, _>>()?;
    assert!(state == *expected, "a scan returns other rows");
    for number in 0..KEYS {
        let key = Bytes::from(format!("\u{1}{number:08}"));
        assert_eq!(view.get(&key)?.as_ref(), expected.get(&key), "a lookup");
    }
    let mut compare = |key: Bytes, value: Option<Bytes>| {
        assert_eq!(value.as_ref(), expected.get(&key), "a walk");
        Ok(())
    };
    view.get_ascending(
        &mut (0..KEYS).map(|number| format!("\u{1}{number:08}").into()),
        &mut compare,
    )
}

#[test]
fn a_flipped_bit_in_any_file_changes_no_row_and_removes_no_file() {
    let flips = env::var(FLIPS).unwrap_or_else(|_| "6".to_owned());
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("base");
    base_in(&directory);
    let (expected, files) = (state_after(ROUNDS_THERE), files_below(&directory));
    let mut chance = fastrand::Rng::with_seed(1);
    let (mut refused, mut harmless) = (0, 0);
    // A table with the right checksum needs no note.
    for file in files
        .iter()
        .filter(|file| !file.parent().unwrap().ends_with("checksums"))
    {
        let bytes = fs::read(file).unwrap();
        let bits = bytes.len() * 8;
        let is_list = file.parent() == Some(&*directory);
        // Includes every bit of the lists, which are small and essential, and of the last bytes of each
        // table, which name its sections.
        let end = bits.saturating_sub(8 * 400);
        let chosen: Vec<usize> = match flips.parse::<usize>() {
            Ok(count) if is_list => (0..count * 10).map(|_| chance.usize(..bits)).collect(),
            Ok(count) => (0..count)
                .flat_map(|_| [chance.usize(..bits), chance.usize(end..bits)])
                .collect(),
            Err(_) => (0..bits).collect(),
        };
        for bit in chosen {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(file, &damaged).unwrap();
            let read = catch_unwind(AssertUnwindSafe(|| read_all(&directory, &expected)));
            let place = format!("bit {bit} of {}", file.display());
            let read = read.unwrap_or_else(|_| panic!("a panic for {place}"));
            assert_eq!(files_below(&directory), files, "{place}: {read:?}");
            assert!(
                !is_list || matches!(read, Err(StoreError::Damaged { .. })),
                "{place}: {read:?}"
            );
            match read {
                Ok(()) => harmless += 1,
                Err(_) => refused += 1,
            }
        }
        fs::write(file, &bytes).unwrap();
    }
    read_all(&directory, &expected).unwrap();
    assert!(
        refused > 10 * harmless,
        "{refused} rejected, {harmless} without effect"
    );
}

#[test]
fn a_list_of_tables_that_rots_is_found_while_the_base_is_open() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &tiny()).unwrap();
    ingest_round(&base, 1).unwrap();
    let mut bytes_read = 0;
    let mut read = |bytes| {
        bytes_read += bytes;
        std::ops::ControlFlow::Continue(())
    };
    base.check_files(&mut read).unwrap();
    assert!(bytes_read > 25, "{bytes_read}");
    let lists = files_below(directory.path());
    let list = lists
        .iter()
        .find(|path| path.file_name().unwrap().to_string_lossy().starts_with('v'));
    let mut bytes = fs::read(list.unwrap()).unwrap();
    bytes[20] ^= 1;
    fs::write(list.unwrap(), bytes).unwrap();
    let found = base.check_files(&mut |_| std::ops::ControlFlow::Continue(()));
    assert!(matches!(found, Err(StoreError::Damaged { .. })), "{found:?}");
}

#[test]
fn leftovers_of_file_systems_are_removed_and_other_files_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let tables = directory.path().join("tables");
    ingest_round(&LsmBase::open(directory.path(), &tiny()).unwrap(), 1).unwrap();
    let files = files_below(directory.path());
    for leftover in [".nfs000000000000a3f500000001", ".fuse_hidden0000000200000001"] {
        fs::write(tables.join(leftover), "a removed table").unwrap();
    }
    let base = LsmBase::open(directory.path(), &tiny()).unwrap();
    assert_eq!(state_of(&base), state_after(1));
    drop(base);
    assert_eq!(files_below(directory.path()), files);
    fs::write(tables.join("notes.txt"), "of an operator").unwrap();
    fs::write(tables.join("999"), "an unfinished table").unwrap();
    let refused = LsmBase::open(directory.path(), &tiny()).map(|_| ()).unwrap_err();
    assert!(refused.to_string().contains("tables/notes.txt"), "{refused}");
    assert!(tables.join("999").exists(), "nothing was changed");
    fs::remove_file(tables.join("notes.txt")).unwrap();
    fs::create_dir(tables.join("7777")).unwrap();
    let refused = LsmBase::open(directory.path(), &tiny()).map(|_| ()).unwrap_err();
    assert!(refused.to_string().contains("tables/7777"), "{refused}");
}

/// A second process continues on the same files. This simulates an engine that fails after its new list has
/// taken effect.
#[test]
fn nothing_is_removed_while_the_list_on_disk_is_newer_than_the_tree() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &tiny()).unwrap();
    ingest_round(&base, 1).unwrap();
    ingest_round(&LsmBase::open(directory.path(), &tiny()).unwrap(), 2).unwrap();
    let files = files_below(directory.path());
    let given_up = base.ingest(&mut rows_of(3).take(10).map(Ok).chain([Err(StoreError::Stopped)]));
    assert!(matches!(given_up, Err(StoreError::Engine { .. })), "{given_up:?}");
    assert!(files_below(directory.path()).is_superset(&files));
    let refused = [
        ingest_round(&base, 3),
        base.compact_step().map(|_| ()),
        base.compact_all(),
    ];
    for refused in refused {
        assert!(matches!(refused, Err(StoreError::Stopped)), "{refused:?}");
    }
    assert!(files_below(directory.path()).is_superset(&files));
    drop(base);
    let base = LsmBase::open(directory.path(), &tiny()).unwrap();
    assert_eq!(state_of(&base), state_after(2));
}
