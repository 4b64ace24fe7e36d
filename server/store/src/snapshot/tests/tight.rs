//! Snapshots for a disk without free space for a second copy.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_log::disk::{Disk, SimulatedDisk};
use raftkv_protocol::Condition;

use crate::base::{Base, BaseConfig, BaseView, LsmBase, Row, TwinBase, VALUES};
use crate::records::rows;
use crate::snapshot::{
    Intake, NO_FREE_SPACE, Position, Received, Stores, Taken, TwinStores, announced_bytes, part,
};
use crate::tests::rig::{Applier, delete, put};
use crate::{StoreError, StoreNumber, Stored, record_in};

/// A reserve just above the free space of a simulated disk, which leaves room for a difference only.
const BEYOND_THE_DISK: u64 = (1 << 40) + 1;

/// Real stores in a directory, with the current one.
struct RealStores(LsmBase, PathBuf);

impl Stores for RealStores {
    type Base = LsmBase;

    fn create(&self, _: StoreNumber) -> Result<LsmBase, StoreError> {
        LsmBase::open(&self.1, &BaseConfig::default())
    }

    fn fork(&self, _: StoreNumber) -> Result<LsmBase, StoreError> {
        self.0.fork(&self.1, &BaseConfig::default())
    }

    fn remove(&self, _: StoreNumber) {
        let _ = std::fs::remove_dir_all(&self.1);
    }
}

type Outcome<B> = Result<Box<Received<B, SimulatedDisk>>, &'static str>;

/// Sends the snapshot of `from`. Each part passes through `relay`.
fn transfer<S: Stores>(
    from: &Applier<impl Base>,
    (stores, disk): (&S, &SimulatedDisk),
    reserve_bytes: u64,
    mut relay: impl FnMut(Bytes) -> Bytes,
) -> Outcome<S::Base> {
    let mut source = from.source().with_parts_of(100);
    let mut intake = Intake::new(disk.clone(), StoreNumber(2), source.last(), reserve_bytes);
    let mut position = Position::START;
    loop {
        let part = relay(source.part(&position).unwrap().unwrap());
        match intake.take(stores, &part).unwrap() {
            Taken::Next(next) => position = next,
            Taken::Whole(received) => return Ok(received),
            Taken::Broken(what) => return Err(what),
        }
    }
}

/// Receives the snapshot of `from` as a difference from `current`.
pub(crate) fn difference(from: &Applier, current: &TwinBase) -> Box<Received<TwinBase, SimulatedDisk>> {
    let disk = SimulatedDisk::new(2);
    let stores = TwinStores {
        current: current.clone(),
        disk: disk.clone(),
    };
    transfer(from, (&stores, &disk), BEYOND_THE_DISK, |part| part).unwrap()
}

/// The part as a release sends it, without the size of the snapshot.
fn unannounced(part: Bytes) -> Bytes {
    let (head, body) = part::decode(part).unwrap();
    part::encode(&head, &body)
}

fn records(base: &impl Base) -> Vec<(Bytes, Stored)> {
    let view = base.view().unwrap();
    let keys = view.range(&[rows::RECORDS], Some(rows::RECORDS_END));
    let keys = keys.map(|row| rows::key_of_row(&row.unwrap().0));
    keys.map(|key| (key.clone(), record_in(&view, &key).unwrap().unwrap()))
        .collect()
}

/// Writes 1000 random bytes, which depend on `round`, to each key. Then flushes.
fn write<B: Base>(applier: &mut Applier<B>, keys: impl Iterator<Item = u8>, round: u64) {
    for key in keys {
        let mut value = [0; 1000];
        fastrand::Rng::with_seed(round << 8 | u64::from(key)).fill(&mut value);
        applier.apply(0, &put(&[key], &value, Condition::Always, None));
    }
    applier.freeze();
    applier.flush_memtable();
}

/// A follower with 100 KB, and a leader that has changed a tenth since. Their values have different numbers.
fn pair<B: Base>(base: B) -> (Applier<B>, Applier) {
    let (mut follower, mut leader) = (Applier::over(base, 0), Applier::with_memtables(0));
    follower.raise_version();
    leader.raise_version();
    write(&mut follower, (0..100).rev(), 0);
    write(&mut leader, (50..100).rev(), 0);
    write(&mut leader, (0..50).rev(), 0);
    leader.apply(0, &delete(&[7], Condition::Always));
    write(&mut leader, 95..105, 1);
    (follower, leader)
}

#[test]
fn the_free_space_decides_between_a_copy_a_difference_and_nothing() {
    const RESERVE: u64 = 20_000;
    let (follower, leader) = pair(TwinBase::new());
    let first = leader.source().part(&Position::START).unwrap().unwrap();
    assert!((200_000..300_000).contains(&announced_bytes(&first).unwrap()));
    assert_eq!(announced_bytes(&unannounced(first)), None);
    for is_announced in [true, false] {
        for (room, oldest_kept) in [(300_000, Ok(1)), (50_000, Ok(112)), (5_000, Err(NO_FREE_SPACE))] {
            let disk = SimulatedDisk::new(2);
            disk.limit_free_bytes(Some(RESERVE + room));
            let stores = TwinStores {
                current: follower.base().clone(),
                disk: disk.clone(),
            };
            let mut starts = 0;
            let outcome = transfer(&leader, (&stores, &disk), RESERVE, |part| {
                assert!(disk.free_bytes().unwrap() >= RESERVE);
                starts += u32::from(announced_bytes(&part).is_some());
                if is_announced { part } else { unannounced(part) }
            });
            assert_eq!(
                starts == 1,
                is_announced || room == 300_000,
                "the size decides at once"
            );
            let outcome =
                outcome.inspect(|received| assert_eq!(records(&received.base), records(leader.base())));
            assert_eq!(
                outcome.map(|received| received.history.oldest_kept().0),
                oldest_kept
            );
            assert_eq!(disk.list().unwrap().is_empty(), oldest_kept.is_err());
        }
    }
}

#[test]
fn a_disk_that_fills_up_at_any_part_leaves_nothing_of_the_snapshot() {
    let (follower, leader) = pair(TwinBase::new());
    for full_at in (0..).step_by(37) {
        let disk = SimulatedDisk::new(2);
        let stores = TwinStores {
            current: follower.base().clone(),
            disk: disk.clone(),
        };
        let mut parts = 0;
        let outcome = transfer(&leader, (&stores, &disk), 0, |part| {
            // Space that the partial store returns is taken too.
            disk.limit_free_bytes((parts >= full_at).then_some(0));
            parts += 1;
            part
        });
        match outcome {
            Ok(_) => return assert!(full_at > 500 && parts <= full_at),
            Err(what) => assert_eq!((what, disk.list().unwrap()), (NO_FREE_SPACE, Vec::new())),
        }
    }
}

#[test]
fn a_difference_repairs_a_value_that_differs_under_the_same_record() {
    let (follower, leader) = pair(TwinBase::new());
    let (key, value) = follower
        .base()
        .view()
        .unwrap()
        .range(&[VALUES], None)
        .next()
        .unwrap()
        .unwrap();
    let value = Some([&value[..value.len() - 4], b"rust"].concat().into());
    follower
        .base()
        .ingest(&mut std::iter::once(Ok(Row { key, value })))
        .unwrap();
    assert_ne!(records(follower.base())[0], records(leader.base())[0]);
    assert_eq!(
        records(&difference(&leader, follower.base()).base),
        records(leader.base())
    );
}

/// Size of the files below `directory` that have no second name.
fn own_bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let size = |entry: std::fs::DirEntry| match entry.metadata().unwrap() {
        file if file.is_dir() => own_bytes(&entry.path()),
        file => u64::from(file.nlink() == 1) * file.len(),
    };
    entries.map(size).sum()
}

#[test]
fn a_real_fork_takes_space_only_for_the_changes_and_outlives_its_origin() {
    let directory = tempfile::tempdir().unwrap();
    let (old, new) = (directory.path().join("old"), directory.path().join("new"));
    let open = |path| LsmBase::open(path, &BaseConfig::default()).unwrap();
    let (mut follower, leader) = pair(open(&old));
    let before = records(follower.base());
    let stores = RealStores(follower.base().clone(), new.clone());
    let received = transfer(
        &leader,
        (&stores, &SimulatedDisk::new(2)),
        BEYOND_THE_DISK,
        |part| part,
    )
    .unwrap();
    assert!((10_000..20_000).contains(&own_bytes(&new)), "{}", own_bytes(&new));
    received.base.compact_all().unwrap();
    assert_eq!(
        records(&open(&old)),
        before,
        "a crash before the switch finds the old state"
    );
    write(&mut follower, 0..100, 2);
    follower.base().compact_all().unwrap();
    drop((follower, stores, received));
    std::fs::remove_dir_all(&old).unwrap();
    assert_eq!(records(&open(&new)), records(leader.base()));
}
