//! Tables whose checksum in the list is wrong, as after a short write (R120).

use std::ops::ControlFlow;

use super::super::list;
use super::*;

/// A store with one table. Its index is larger than the engine's buffer if the keys are long.
fn written(directory: &Path, key_bytes: usize, value: &'static str) {
    let rows = (0..100).map(|number| Row {
        key: format!("\u{1}{number:0key_bytes$}").into(),
        value: Some(value.into()),
    });
    let base = LsmBase::open(directory, &BaseConfig::default()).unwrap();
    base.ingest(&mut rows.map(Ok)).unwrap();
}

/// Makes the store look as if an earlier release had written it, with a short write.
fn falsify_checksum(directory: &Path) {
    let version = list::version_on_disk(directory).unwrap().unwrap();
    let checksum = list::levels_of(directory, version).unwrap()[0][0][0].checksum;
    let path = directory.join(format!("v{version}"));
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes
        .windows(16)
        .position(|found| found == checksum.to_le_bytes());
    bytes[at.unwrap()] ^= 1;
    fs::write(directory.join(list::CURRENT), list::naming(version, &bytes)).unwrap();
    fs::write(path, bytes).unwrap();
    drop(fs::remove_dir_all(directory.join("checksums")));
}

/// Overwrites the first block of the table with a valid one of the same size.
fn misplace(directory: &Path, other: &Path, block: usize) {
    let (path, source) = (
        directory.join("tables/0"),
        fs::read(other.join("tables/0")).unwrap(),
    );
    let size = 1 + source[1..]
        .windows(4)
        .position(|found| found == b"LSM\x03")
        .unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[..size].copy_from_slice(&source[block * size..][..size]);
    fs::write(path, bytes).unwrap();
}

fn is_damaged(directory: &Path) -> bool {
    LsmBase::verify(directory).is_err_and(|error| error.is_damage())
}

#[test]
fn an_intact_table_with_a_wrong_checksum_is_used_only_if_a_short_write_explains_that() {
    for (key_bytes, is_explained) in [(4000, true), (8, false)] {
        let directory = tempfile::tempdir().unwrap();
        written(directory.path(), key_bytes, "old");
        falsify_checksum(directory.path());
        assert_eq!(is_damaged(directory.path()), !is_explained);
        if is_explained {
            let base = LsmBase::open(directory.path(), &BaseConfig::default()).unwrap();
            base.compact_all().unwrap();
            assert_eq!(base.view().unwrap().range(&[], None).count(), 100);
        }
    }
}

#[test]
fn a_block_in_the_wrong_place_is_no_short_write() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    written(own.path(), 4000, "old");
    written(other.path(), 4000, "new");
    let intact = fs::read(own.path().join("tables/0")).unwrap();
    // Only a note shows a block that has the same keys.
    misplace(own.path(), other.path(), 0);
    assert!(is_damaged(own.path()), "a new table has a note");
    fs::write(own.path().join("tables/0"), &intact).unwrap();
    falsify_checksum(own.path());
    misplace(own.path(), other.path(), 1);
    assert!(is_damaged(own.path()), "the index has other keys");
    fs::write(own.path().join("tables/0"), &intact).unwrap();
    let base = LsmBase::open(own.path(), &BaseConfig::default()).unwrap();
    base.check_tables(&mut |_| ControlFlow::Continue(())).unwrap();
    misplace(own.path(), other.path(), 0);
    assert!(is_damaged(own.path()), "an old table gets a note");
}
