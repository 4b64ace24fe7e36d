//! Value files: their space returns, views keep them, and damage is found.

use std::ops::ControlFlow;
use std::sync::Mutex;

use super::*;

const VALUE_BYTES: usize = 4096;

fn config() -> BaseConfig {
    BaseConfig {
        table_size_bytes: 8 << 20,
        ..tiny()
    }
}

fn value_key(number: u16) -> Bytes {
    [&[VALUES][..], &number.to_be_bytes()].concat().into()
}

fn random(number: u16) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(number.into()).fill(&mut value);
    value.into()
}

fn write(base: &LsmBase, numbers: impl Iterator<Item = u16>, value: impl Fn(u16) -> Option<Bytes>) {
    changes(
        base,
        &numbers.map(|number| (value_key(number), value(number))).collect(),
    )
    .unwrap();
}

fn expected(numbers: impl Iterator<Item = u16>) -> BTreeMap<Bytes, Bytes> {
    numbers
        .map(|number| (value_key(number), random(number)))
        .collect()
}

/// Size of the value files, in values.
fn on_disk(directory: &Path) -> usize {
    let files = fs::read_dir(directory.join("values")).unwrap();
    let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    bytes as usize / VALUE_BYTES
}

#[test]
fn the_space_of_deleted_values_returns_when_no_view_needs_them() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &config()).unwrap();
    write(&base, 0..400, |number| Some(random(number)));
    assert!(base.size_bytes() > 400 * VALUE_BYTES as u64);
    let old = base.view().unwrap();
    write(&base, (0..400).filter(|number| number % 4 > 0), |_| None);
    assert_eq!(collect(&base).unwrap(), Collection::Done);
    assert_eq!(collect(&base).unwrap(), Collection::NotDue);
    assert_eq!(on_disk(directory.path()), 500);
    let seen: BTreeMap<_, _> = old.range(b"", None).map(Result::unwrap).collect();
    assert!(seen == expected(0..400));
    drop(old);
    assert!(base.let_go().unwrap());
    assert_eq!(on_disk(directory.path()), 100);
    assert!(state_of(&base) == expected((0..400).step_by(4)));
    write(&base, 0..400, |_| None);
    assert_eq!((on_disk(directory.path()), base.value_bytes()), (0, (0, 0)));
}

#[test]
fn files_that_a_view_holds_are_not_copied_into_the_reserve() {
    let directory = tempfile::tempdir().unwrap();
    let config = BaseConfig {
        compaction_reserve_bytes: u64::MAX,
        ..config()
    };
    let base = LsmBase::open(directory.path(), &config).unwrap();
    write(&base, 0..400, |number| Some(random(number)));
    let backup = base.view().unwrap();
    write(&base, (0..400).filter(|number| number % 4 > 0), |_| None);
    assert_eq!(collect(&base).unwrap(), Collection::Postponed);
    assert_eq!(on_disk(directory.path()), 400);
    drop(backup);
    assert_eq!(collect(&base).unwrap(), Collection::Done);
    assert_eq!(on_disk(directory.path()), 100);
}

#[test]
fn changes_during_a_collection_take_precedence_over_its_copies() {
    // Replaces some of the values that are being copied, or deletes all of them.
    for deleted in [0..0, 0..1000] {
        let directory = tempfile::tempdir().unwrap();
        let base = LsmBase::open(directory.path(), &config()).unwrap();
        write(&base, 0..1000, |number| {
            Some(random(number + u16::from(number < 10)))
        });
        write(&base, 300..1000, |_| None);
        let once = Mutex::new(Some((base.clone(), deleted.clone())));
        let meanwhile = move |_| {
            let (base, deleted) = once.lock().unwrap().take().expect("one mebibyte is copied");
            write(&base, 0..10, |number| Some(random(number)));
            write(&base, deleted, |_| None);
            ControlFlow::Continue(())
        };
        assert_eq!(base.collect_values(&meanwhile).unwrap(), Collection::Done);
        assert!(base.let_go().unwrap());
        let left = (0..300).filter(|number| !deleted.contains(number));
        assert_eq!(base.value_bytes().1 as usize, left.clone().count() * VALUE_BYTES);
        assert_eq!(
            on_disk(directory.path()),
            if deleted.is_empty() { 310 } else { 0 }
        );
        drop(base);
        let base = LsmBase::open(directory.path(), &config()).unwrap();
        assert!(state_of(&base) == expected(left));
    }
}

#[test]
fn unfinished_files_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &config()).unwrap();
    write(&base, 0..1000, |number| Some(random(number)));
    write(&base, 300..1000, |_| None);
    let ended = base.collect_values(&|_| ControlFlow::Break(()));
    assert_eq!(
        (ended.unwrap(), on_disk(directory.path())),
        (Collection::Postponed, 1000)
    );
    let rows = expected(1000..1300).into_iter();
    let rows = rows.map(|(key, value)| {
        Ok(Row {
            key,
            value: Some(value),
        })
    });
    assert!(base.ingest(&mut rows.chain([Err(StoreError::Stopped)])).is_err());
    assert_eq!(on_disk(directory.path()), 1000);
    assert!(state_of(&base) == expected(0..300));
}

#[test]
fn text_is_compressed_and_small_files_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &config()).unwrap();
    let text = |number| Bytes::from(format!("line {number}\n").repeat(1000));
    for number in 0..16 {
        write(&base, number..=number, |number| Some(text(number)));
    }
    assert_eq!(collect(&base).unwrap(), Collection::Done);
    assert_eq!(fs::read_dir(directory.path().join("values")).unwrap().count(), 1);
    assert_eq!(on_disk(directory.path()), 0);
    assert!(state_of(&base).into_values().eq((0..16).map(text)));
}

#[test]
fn a_damaged_or_missing_file_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &config()).unwrap();
    write(&base, 0..300, |number| Some(random(number)));
    let file = directory.path().join("values/0");
    let bytes = fs::read(&file).unwrap();
    let is_named = |result: Result<(), StoreError>, name: &str| matches!(result, Err(StoreError::Damaged { file, .. }) if file.ends_with(name));
    let check = || base.check_files(&mut |_| ControlFlow::Continue(()));
    check().unwrap();
    for at in [9, 100, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 4;
        fs::write(&file, damaged).unwrap();
        assert!(is_named(check(), "values/0"), "byte {at}");
    }
    assert!(is_named(
        base.view().unwrap().get(&value_key(299)).map(drop),
        "values/0"
    ));
    drop(base);
    let open = || LsmBase::open(directory.path(), &config()).map(drop);
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    assert!(is_named(open(), "values/0"));
    fs::remove_file(&file).unwrap();
    assert!(is_named(open(), "values/0"));
    fs::write(&file, &bytes).unwrap();
    fs::remove_file(directory.path().join("current")).unwrap();
    assert!(is_named(open(), "current") && file.exists());
}

#[test]
fn small_tables_wait_longer_for_their_merge_into_a_large_tree() {
    let directory = tempfile::tempdir().unwrap();
    let base = LsmBase::open(directory.path(), &config()).unwrap();
    write(&base, 0..10_000, |_| Some(Bytes::from("value")));
    base.compact_all().unwrap();
    for tables in 1..=12 {
        write(&base, 5..6, |number| Some(random(number)));
        while base.compact_step().unwrap() == CompactionStep::Done {}
        assert_eq!(base.waiting_tables(), tables % 12);
    }
}
