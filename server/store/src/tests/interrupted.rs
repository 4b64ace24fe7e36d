//! Trims within a flush or within the start of a snapshot, and starts without history.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};

use raftkv_log::disk::{Disk, SimulatedDisk};
use raftkv_protocol::{Command, Condition, KeySpan, Revision};

use super::rig::{Applier, put};
use crate::base::{Base, Row, TwinBase, TwinView};
use crate::history::{History, HistoryError, Past};
use crate::snapshot::{Receiver, Source, Taken};
use crate::{Checkpoint, StoreError, StoreNumber, checkpoint_in, flush_memtable};

/// A store with this number of flushed memtables. Each has two puts, so the first ends at revision 3.
fn with_flushes(count: u8) -> Applier {
    let mut applier = Applier::with_memtables(0);
    applier.raise_version();
    for number in 0..count {
        put_two(&mut applier, number);
        applier.freeze();
        applier.flush_memtable();
    }
    applier
}

fn put_two(applier: &mut Applier, number: u8) {
    for key in [b"a", b"b"] {
        applier.apply(0, &put(key, &vec![number; 300_000], Condition::Always, None));
    }
}

fn flushed(applier: &Applier) -> Checkpoint {
    let view = applier.base().view().unwrap();
    checkpoint_in(&view).unwrap().unwrap()
}

/// The durable files of a store, except those whose names have one of these endings.
fn without(applier: &Applier, endings: &[&str]) -> SimulatedDisk {
    let mut image = applier.disk().durable_image();
    let is_missing = |name: &String| endings.iter().any(|ending| name.ends_with(ending));
    image.files.retain(|name, _| !is_missing(name));
    SimulatedDisk::with_image(1, image)
}

#[test]
fn a_trim_within_a_flush_keeps_the_files_that_a_start_needs() {
    // Without space for before-images, the flush itself raises the oldest revision.
    for (max_image_bytes, oldest) in [(None, Revision(5)), (Some(0), Revision(1))] {
        let mut applier = with_flushes(1);
        put_two(&mut applier, 1);
        applier.apply(0, &Command::KeepHistoryFrom { oldest });
        let immutable = applier.store.freeze(flushed(&applier).configurations, None);
        let history = applier.history();
        history.seal(immutable.number()).unwrap();
        let images = history.image_writer(immutable.number(), max_image_bytes);
        let mut trims_after_the_images = 0;
        let mut trim_and_crash = |_| {
            trims_after_the_images += u32::from(history.statistics().memtables[1].is_flushed);
            history.trim(oldest).unwrap();
            let through = Some(flushed(&applier).memtable);
            let started = History::open(without(&applier, &[]), StoreNumber::FIRST, through, Revision(1));
            assert_eq!(started.unwrap().oldest_kept(), Revision(1));
        };
        flush_memtable(&immutable, applier.base(), images.unwrap(), &mut trim_and_crash).unwrap();
        assert!(trims_after_the_images > 0);
        history.trim(oldest).unwrap();
        let left = ["0001-0000000000000002.events", "0001-0000000000000002.images"];
        assert_eq!(applier.disk().list().unwrap(), left);
    }
}

#[test]
fn a_start_without_history_begins_it_at_the_flushed_revision_after_any_crash() {
    let applier = with_flushes(2);
    let metadata = flushed(&applier);
    let start =
        |disk: &SimulatedDisk| History::open_or_repair(disk.clone(), StoreNumber::FIRST, Some(&metadata));
    assert_eq!(start(&without(&applier, &[])).unwrap().1, None);
    for missing in [&["events", "images"][..], &["events", "1.images"]] {
        assert_eq!(start(&without(&applier, missing)).unwrap().1, Some(Revision(5)));
        for operations in 0.. {
            let disk = without(&applier, missing);
            disk.crash_after(operations);
            let is_complete = start(&disk).is_ok();
            disk.heal();
            disk.power_lost();
            let (history, lost_before) = start(&disk).unwrap();
            assert_eq!(disk.list().unwrap().len(), 2);
            let past = Past::new(&history, applier.hold(), Revision(5));
            assert_eq!(past.record_at(b"a", Revision(5)).unwrap(), applier.get(b"a"));
            assert!(matches!(
                past.record_at(b"a", Revision(4)),
                Err(HistoryError::Compacted {
                    oldest_kept: Revision(5)
                })
            ));
            assert!(matches!(
                history.view().events(Revision(5), Revision(5), KeySpan::all()),
                Err(HistoryError::Compacted {
                    oldest_kept: Revision(6)
                })
            ));
            if is_complete {
                assert_eq!(lost_before, None);
                break;
            }
        }
    }
}

#[test]
fn a_start_refuses_a_gap_in_history_and_changes_nothing() {
    let applier = with_flushes(2);
    for missing in [
        &["2.events"][..],
        &["2.events", "2.images"],
        &["events"],
        &["images"],
    ] {
        let disk = without(&applier, missing);
        let before = disk.durable_image();
        let started = History::open_or_repair(disk.clone(), StoreNumber::FIRST, Some(&flushed(&applier)));
        assert!(matches!(started, Err(StoreError::Damaged { .. })), "{missing:?}");
        assert!(disk.durable_image() == before, "{missing:?}");
    }
}

/// An LSM store whose first view is an older one, as for a thread that was suspended after it took the view.
#[derive(Clone)]
struct Suspended(TwinBase, Arc<Mutex<Option<TwinView>>>);

impl Base for Suspended {
    type View = TwinView;

    fn view(&self) -> Result<TwinView, StoreError> {
        self.1.lock().unwrap().take().map_or_else(|| self.0.view(), Ok)
    }

    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
        self.0.ingest(rows)
    }

    fn lock_for_update(&self) -> MutexGuard<'_, ()> {
        self.0.lock_for_update()
    }

    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }

    fn check_files(&self, read: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.0.check_files(read)
    }
}

#[test]
fn a_snapshot_is_complete_if_a_flush_and_a_trim_overtake_its_start() {
    let mut applier = with_flushes(1);
    let older = Arc::new(Mutex::new(applier.base().view().ok()));
    put_two(&mut applier, 1);
    applier.freeze();
    applier.flush_memtable();
    applier.history().trim(Revision(5)).unwrap();
    let base = Suspended(applier.base().clone(), older);
    let mut source = Source::open(&base, applier.history()).unwrap().unwrap();
    let disk = SimulatedDisk::new(2);
    let mut receiver = Receiver::begin(TwinBase::new(), disk, StoreNumber(2), source.last()).unwrap();
    loop {
        let part = source.part(receiver.expected()).unwrap().unwrap();
        match receiver.take(part).unwrap() {
            Taken::Next(_) => {}
            Taken::Whole(received) => return assert_eq!(received.checkpoint.revision, Revision(5)),
            Taken::Broken(what) => panic!("{what}"),
        }
    }
}
