//! Two nodes that have flushed at different entries: the rows that one takes from the other are exactly its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use raftkv_protocol::{Command, Condition, Revision};

use super::rig::{Applier, delete, put};
use super::values::flush;
use crate::disk::{SimulatedDisk, SimulatedFile};
use crate::store::base::{Base, BaseConfig, BaseView, LsmBase, LsmView, ReadableBase, TwinBase};
use crate::store::records::rows;
use crate::store::salvage::{Flushed, Lacks, Readable, rebuild};
use crate::store::snapshot::Builder;
use crate::store::{FlushMetadata, StoreNumber, Stored, flush_metadata_in, record_in};

const SEEDS: u64 = 60;

/// A node whose files are read without the engine.
struct Damaged {
    applier: Applier<LsmBase>,
    metadata: FlushMetadata,
    records: BTreeMap<Bytes, Stored>,
    base: ReadableBase,
}

fn records_in(view: &impl BaseView) -> BTreeMap<Bytes, Stored> {
    let keys = view.range(&[rows::RECORDS], Some(rows::RECORDS_END));
    let keys = keys.map(|row| rows::key_of_row(&row.unwrap().0));
    keys.map(|key| (key.clone(), record_in(view, &key).unwrap().unwrap()))
        .collect()
}

impl Damaged {
    /// Applies some of the writes of `seed`, with flushes and trims of its own. Then flips bits in its files.
    fn new(directory: &Path, seed: u64, flips: usize, random: &mut fastrand::Rng) -> Damaged {
        let config = BaseConfig {
            block_size_bytes: 128,
            compaction_reserve_bytes: 0,
            ..BaseConfig::default()
        };
        let mut applier = Applier::over(LsmBase::open(directory, &config).unwrap(), 0);
        applier.raise_version();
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
        flush(&mut applier);
        let view = applier.base().view().unwrap();
        let (metadata, records) = (flush_metadata_in(&view).unwrap().unwrap(), records_in(&view));
        for _ in 0..flips {
            let folder = directory.join(["tables", "values"][random.usize(..2)]);
            let mut files = Vec::from_iter(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
            files.sort();
            let path = random.choice(files).unwrap();
            let mut bytes = fs::read(&path).unwrap();
            // The records are in the first part of a table.
            let at = random.usize(..bytes.len() / 3);
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
        Damaged {
            base: ReadableBase::survey(directory).unwrap(),
            applier,
            metadata,
            records,
        }
    }

    fn flushed(&self, has_history: bool) -> Flushed<'_, LsmView, SimulatedFile> {
        Flushed {
            base: Readable::Unopened(&self.base),
            history: has_history.then(|| self.applier.history().view()),
            metadata: &self.metadata,
        }
    }
}

#[test]
fn rows_from_an_earlier_or_later_flush_give_the_exact_state_or_none() {
    // The number of mended states whose source was earlier and later.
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
        let (at_first, mut from) = (lacks.count(), Bytes::new());
        while let Some(wanted) = lacks.wanted(&own.metadata, &from) {
            let found = theirs.read(&wanted).unwrap();
            assert!(found.next > from, "seed {seed}");
            lacks.take(&ours, &found);
            from = found.next;
        }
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
