//! Two nodes that have flushed at different entries: the rows that one takes from the other are exactly its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use raftkv_log::disk::{SimulatedDisk, SimulatedFile};
use raftkv_protocol::{Command, Condition, LeaseId, Revision};

use super::rig::{Applier, delete, put};
use super::values::flush;
use crate::base::{Base, BaseConfig, BaseView, LsmBase, LsmView, ReadableBase, TwinBase};
use crate::records::rows;
use crate::salvage::{Flushed, Lacks, Readable, rebuild};
use crate::snapshot::Builder;
use crate::snapshot::digests::digests_in;
use crate::{Checkpoint, StoreNumber, Stored, checkpoint_in, record_in};

const SEEDS: u64 = 60;

/// A node whose files are read without the engine.
struct Damaged {
    applier: Applier<LsmBase>,
    metadata: Checkpoint,
    records: BTreeMap<Bytes, Stored>,
    digests: Vec<Option<u128>>,
    base: ReadableBase,
}

fn records_in(view: &impl BaseView) -> BTreeMap<Bytes, Stored> {
    let keys = view.range(&[rows::RECORDS], Some(rows::RECORDS_END));
    let keys = keys.map(|row| rows::key_of_row(&row.unwrap().0));
    keys.map(|key| (key.clone(), record_in(view, &key).unwrap().unwrap()))
        .collect()
}

fn applier_in(directory: &Path) -> Applier<LsmBase> {
    let config = BaseConfig {
        block_size_bytes: 128,
        compaction_reserve_bytes: 0,
        ..BaseConfig::default()
    };
    let mut applier = Applier::over(LsmBase::open(directory, &config).unwrap(), 0);
    applier.raise_version();
    applier
}

impl Damaged {
    /// Flushes, and then lets `damage` change the files.
    fn of(mut applier: Applier<LsmBase>, directory: &Path, damage: impl FnOnce()) -> Damaged {
        flush(&mut applier);
        let view = applier.base().view().unwrap();
        let (metadata, records) = (checkpoint_in(&view).unwrap().unwrap(), records_in(&view));
        let digests = digests_in(&view);
        damage();
        Damaged {
            base: ReadableBase::survey(directory).unwrap(),
            applier,
            metadata,
            records,
            digests,
        }
    }

    /// Applies some of the writes of `seed`, with flushes and trims of its own. Then flips bits in its files.
    fn new(directory: &Path, seed: u64, flips: usize, random: &mut fastrand::Rng) -> Damaged {
        let mut applier = applier_in(directory);
        let mut writes = fastrand::Rng::with_seed(seed);
        for _ in 0..random.usize(80..100) {
            let (key, value) = ([writes.u8(..40)], vec![writes.u8(..); writes.usize(2..6)]);
            match writes.u8(..5) {
                0 => applier.apply(0, &delete(&key, Condition::Always)),
                _ => applier.apply(0, &put(&key, &value, Condition::Always, None)),
            };
            if random.u8(..40) == 0 {
                flush(&mut applier);
            }
        }
        if random.u8(..4) == 0 {
            let oldest = Revision(applier.store.revision().0 - random.u64(..10));
            applier.apply(0, &Command::KeepHistoryFrom { oldest });
            applier.history().trim(oldest).unwrap();
        }
        let flip = |_| {
            let folder = directory.join(["tables", "values"][random.usize(..2)]);
            let mut files = Vec::from_iter(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
            files.sort();
            let path = random.choice(files).unwrap();
            let mut bytes = fs::read(&path).unwrap();
            // The records are in the first part of a table.
            let at = random.usize(..bytes.len() / 3);
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        };
        Damaged::of(applier, directory, || (0..flips).for_each(flip))
    }

    fn flushed(&self, has_history: bool) -> Flushed<'_, LsmView, SimulatedFile> {
        Flushed {
            base: Readable::Unopened(&self.base),
            history: has_history.then(|| self.applier.history().view()),
            metadata: &self.metadata,
            digests: self.digests.clone(),
        }
    }
}

fn exchange(
    lacks: &mut Lacks,
    ours: &Flushed<'_, LsmView, SimulatedFile>,
    theirs: &Flushed<'_, LsmView, SimulatedFile>,
) {
    let mut from = Bytes::new();
    while let Some(wanted) = lacks.wanted(ours, &from) {
        let found = theirs.read(&wanted).unwrap();
        assert!(found.next > from);
        lacks.take(ours, &found);
        from = found.next;
    }
}

#[test]
fn a_table_is_taken_from_an_earlier_flush_only_if_it_is_equal() {
    let grant = |id| Command::GrantLease {
        id: Some(LeaseId(id)),
        ttl_ms: 1 << 30,
    };
    for is_equal in [true, false] {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [mut later, earlier] = directories.each_ref().map(|directory| {
            let mut applier = applier_in(directory.path());
            applier.apply(0, &grant(u64::from_be_bytes(*b"the mark")));
            applier
        });
        later.apply(0, &if is_equal { Command::Tick } else { grant(7) });
        let mut own = Damaged::of(later, directories[0].path(), || {
            for file in fs::read_dir(directories[0].path().join("tables"))
                .unwrap()
                .flatten()
            {
                let mut bytes = fs::read(file.path()).unwrap();
                let place = bytes.windows(8).position(|part| part == b"the mark");
                place.into_iter().for_each(|at| bytes[at] ^= 1);
                fs::write(file.path(), bytes).unwrap();
            }
        });
        let other = Damaged::of(earlier, directories[1].path(), || {});
        let ours = own.flushed(true);
        let mut lacks = Lacks::of(&ours, None).unwrap();
        assert_eq!(
            lacks.count(),
            1,
            "the empty tables in the block have their digests"
        );
        exchange(&mut lacks, &ours, &other.flushed(true));
        assert_eq!(lacks.count(), usize::from(!is_equal));
        drop(ours);
        if is_equal {
            lacks.apply_to(&mut own.base);
            let new = TwinBase::new();
            let builder = Builder::new(new.clone(), SimulatedDisk::new(0), StoreNumber::FIRST);
            rebuild(&own.base, &own.metadata, builder).unwrap();
            assert_eq!(digests_in(&new.view().unwrap()), own.digests);
        }
    }
}

#[test]
fn rows_from_an_earlier_or_later_flush_give_the_exact_state_or_none() {
    // The number of partly repaired states whose source was earlier and later.
    let mut mended = [0, 0];
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(!seed);
        let parent = tempfile::tempdir_in("/dev/shm")
            .or_else(|_| tempfile::tempdir())
            .unwrap();
        let mut own = Damaged::new(&parent.path().join("own"), seed, 2, &mut random);
        let other = Damaged::new(&parent.path().join("other"), seed, random.usize(..2), &mut random);
        let (ours, theirs) = (own.flushed(random.u8(..4) > 0), other.flushed(random.u8(..4) > 0));
        let mut lacks = Lacks::of(&ours, None).unwrap();
        let at_first = lacks.count();
        exchange(&mut lacks, &ours, &theirs);
        if lacks.count() > 0 {
            continue;
        }
        mended[usize::from(other.metadata.revision > own.metadata.revision)] += at_first.min(1);
        drop(ours);
        lacks.apply_to(&mut own.base);
        let new = TwinBase::new();
        let builder = Builder::new(new.clone(), SimulatedDisk::new(0), StoreNumber::FIRST);
        rebuild(&own.base, &own.metadata, builder).unwrap();
        assert_eq!(records_in(&new.view().unwrap()), own.records, "seed {seed}");
    }
    assert!(mended.iter().all(|count| *count >= 5), "{mended:?}");
}
