//! A survey finds what a start would find, names the file, and changes nothing.

use std::path::PathBuf;

use super::damage::{ROUNDS_THERE, base_in, files_below};
use super::*;
use crate::base::{Found, ReadableBase};
use crate::survey::Surveyed;

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let with_content = |file: PathBuf| (file.clone(), fs::read(file).unwrap());
    files_below(directory).into_iter().map(with_content).collect()
}

/// All rows, as a survey reads them; `None`: it finds no valid list.
fn surveyed_rows(directory: &Path) -> Result<Option<BTreeMap<Bytes, Bytes>>, StoreError> {
    let before = contents(directory);
    let found = LsmBase::read_unopened(directory, |view| view.range(b"", None).collect());
    assert!(contents(directory) == before, "the survey has changed a file");
    Ok(match found? {
        Found::Store(rows) => Some(rows),
        Found::Nothing | Found::Unlisted => None,
    })
}

#[test]
fn a_survey_tells_a_missing_store_from_an_empty_and_an_unreadable_one() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("base");
    assert!(matches!(LsmBase::survey(&directory), Ok(Surveyed::NoStore)));
    assert!(!directory.exists());
    // Unlike a denied directory, a loop of links also stops root.
    std::os::unix::fs::symlink(&directory, &directory).unwrap();
    let unreadable = LsmBase::survey(&directory).unwrap_err();
    assert!(matches!(unreadable, StoreError::Io { .. }) && !unreadable.is_damage());
    fs::remove_file(&directory).unwrap();
    let base = LsmBase::open(&directory, &tiny()).unwrap();
    assert!(matches!(LsmBase::survey(&directory), Ok(Surveyed::Empty)));
    base.ingest(&mut rows_of(1).take(10).map(Ok)).unwrap();
    drop(base);
    fs::remove_file(directory.join("current")).unwrap();
    let before = contents(&directory);
    let found = LsmBase::survey(&directory);
    assert!(matches!(found, Ok(Surveyed::TablesWithoutList)), "{found:?}");
    assert!(LsmBase::open(&directory, &tiny()).is_err());
    assert!(contents(&directory) == before);
}

#[test]
fn a_survey_reads_the_state_and_names_each_missing_or_cut_file() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    base_in(directory);
    drop(LsmBase::open(directory, &small_tables()).unwrap());
    let files = contents(directory);
    for leftover in ["tables/999", "tables/.nfs0001", "values/999", ".tmp1"] {
        fs::write(directory.join(leftover), "unfinished").unwrap();
    }
    assert!(surveyed_rows(directory).unwrap() == Some(state_after(ROUNDS_THERE)));
    for (file, bytes) in files {
        for length in [None, Some(0), Some(bytes.len() - 1)] {
            match length {
                Some(length) => fs::write(&file, &bytes[..length]).unwrap(),
                None => fs::remove_file(&file).unwrap(),
            }
            match surveyed_rows(directory) {
                Err(StoreError::Damaged { file: named, .. }) => assert_eq!(Path::new(&named), file),
                Ok(None) => assert!(length.is_none() && file.ends_with("current")),
                // The loss of a note is no damage (R120).
                Ok(Some(rows)) if file.parent().unwrap().ends_with("checksums") => {
                    assert!(rows == state_after(ROUNDS_THERE));
                }
                other => panic!("{} of {length:?} bytes: {:?}", file.display(), other.err()),
            }
        }
        fs::write(&file, bytes).unwrap();
    }
}

#[test]
fn an_older_copy_of_the_list_deletes_no_newer_file() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let base = LsmBase::open(directory, &tiny()).unwrap();
    ingest_round(&base, 1).unwrap();
    let older = contents(directory);
    ingest_round(&base, 2).unwrap();
    ingest_round(&base, 3).unwrap();
    drop(base);
    for (file, bytes) in older {
        fs::write(file, bytes).unwrap();
    }
    let before = contents(directory);
    let opened = LsmBase::open(directory, &tiny()).map(drop);
    for refused in [opened, surveyed_rows(directory).map(drop)] {
        let damage = refused.unwrap_err().damage();
        assert!(damage.contains("current is damaged") && damage.contains("older copy"));
    }
    assert!(contents(directory) == before);
    let salvaged = ReadableBase::survey(directory).unwrap().row(&[3]).unwrap();
    assert_eq!(salvaged.value, Some("3".into()));
}
