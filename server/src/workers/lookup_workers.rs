//! Threads that read records which are not in memory.
//!
//! One thread reads a whole lookup while the records come from the page cache, because that is cheaper than waking
//! others. While reads wait for the disk, a lookup is split into parts that are read in parallel from one view.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_replica::{Input, LookupNumber};
use raftkv_store::base::{Base, BaseView};
use raftkv_store::{BaseRecords, LOOKUP_BYTES, ScanFound, ScanParams, StoreError};

use super::pool::{Pool, Queue};
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent, Undelivered};
use crate::sync::Mutex;

/// Maximum number of parallel reads. It follows the queues of disks, not the number of cores.
const MAX_THREADS: usize = 32;

/// Time for one key from which its read counts as a read from the disk.
const SLOW_READ: Duration = Duration::from_micros(80);

/// Number of slow reads in a row from which lookups are split. A single one can come from the scheduler.
const SLOW_READS_TO_SPLIT: u32 = 3;

/// Size up to which the values of a lookup do not count as undelivered. The state of its calls takes about as much.
const UNCOUNTED_BYTES_A_KEY: usize = 4 << 10;

enum LookupJob<V> {
    Whole {
        lookup: LookupNumber,
        keys: Vec<Bytes>,
        ranges: Option<Box<ScanParams>>,
    },
    Part(Arc<Split<V>>, usize),
}

/// A lookup that is read in parts.
struct Split<V> {
    lookup: LookupNumber,
    view: V,
    keys: Vec<Bytes>,
    keys_per_part: usize,
    found: Mutex<Vec<Option<BaseRecords>>>,
}

impl<V> Split<V> {
    /// Adds the result of a part. Returns that of the whole lookup if no part is missing.
    fn add(&self, part: usize, found: BaseRecords) -> Option<BaseRecords> {
        let mut parts = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        parts[part] = Some(found);
        if parts.iter().any(Option::is_none) {
            return None;
        }
        parts.drain(..).flatten().reduce(|mut whole, part| {
            whole.records.extend(part.records);
            whole
        })
    }
}

/// Queue of the threads, which end when this is dropped.
pub(super) struct LookupWorkers<V>(Pool<LookupJob<V>>, Arc<Undelivered>);

impl<V> Drop for LookupWorkers<V> {
    fn drop(&mut self) {
        self.1.close();
    }
}

impl<V: BaseView> LookupWorkers<V> {
    pub(super) fn start(
        base: impl Base<View = V>,
        event_queue: &EventQueue,
    ) -> Result<(LookupWorkers<V>, JoinHandle<()>), ServerError> {
        let reader = Reader {
            base,
            slow_reads: AtomicU32::new(0),
        };
        let undelivered = Undelivered::new();
        let of_threads = Arc::clone(&undelivered);
        let (pool, thread) = Pool::start(
            "lookup",
            MAX_THREADS,
            event_queue,
            move |job, queue, event_queue| {
                of_threads.wait_for_room();
                let Some((lookup, found)) = reader.work(job, queue)? else {
                    return Ok(());
                };
                let records = found.records.iter().filter_map(|(_, record)| record.as_ref());
                // The ranges of a transaction can have about as many values as a lookup of keys.
                let of_ranges = matches!(
                    found.ranges,
                    Some(
                        ScanFound::Ranges(_)
                            | ScanFound::CachedResponses(_)
                            | ScanFound::Outlines(_, Some(_))
                    )
                );
                let bytes = records.map(|record| record.value.len()).sum::<usize>()
                    + usize::from(of_ranges) * LOOKUP_BYTES;
                let is_large = bytes > found.records.len() * UNCOUNTED_BYTES_A_KEY;
                let input = Input::LookedUp { lookup, found };
                event_queue.send(match is_large {
                    true => LoopEvent::LargeInput(input, of_threads.add(bytes)),
                    false => LoopEvent::Input(input),
                });
                Ok(())
            },
        )?;
        Ok((LookupWorkers(pool, undelivered), thread))
    }

    pub(super) fn look_up(&self, lookup: LookupNumber, keys: Vec<Bytes>, ranges: Option<Box<ScanParams>>) {
        self.0.push(LookupJob::Whole { lookup, keys, ranges });
    }
}

struct Reader<B> {
    base: B,
    /// Rises with each slow read and falls with each fast one, within twice [`SLOW_READS_TO_SPLIT`].
    slow_reads: AtomicU32,
}

impl<B: Base> Reader<B> {
    /// Returns the result of the lookup if this job has completed it.
    fn work(
        &self,
        job: LookupJob<B::View>,
        queue: &Queue<LookupJob<B::View>>,
    ) -> Result<Option<(LookupNumber, BaseRecords)>, StoreError> {
        let (split, part, ranges) = match job {
            LookupJob::Part(split, part) => (split, part, None),
            LookupJob::Whole { lookup, keys, ranges } => {
                let view = self.base.view()?;
                if keys.len() < 2 || self.slow_reads.load(Ordering::Relaxed) < SLOW_READS_TO_SPLIT {
                    return Ok(Some((lookup, self.read(&view, &keys, ranges, LOOKUP_BYTES)?)));
                }
                let keys_per_part = keys.len().div_ceil(MAX_THREADS);
                let parts = keys.len().div_ceil(keys_per_part);
                let split = Arc::new(Split {
                    lookup,
                    view,
                    keys,
                    keys_per_part,
                    found: Mutex::new(vec![None; parts]),
                });
                (1..parts).for_each(|part| queue.push(LookupJob::Part(Arc::clone(&split), part)));
                (split, 0, ranges)
            }
        };
        let keys = split.keys.chunks(split.keys_per_part).nth(part);
        // A view has a position of its own, so each thread uses a clone.
        let room_bytes = LOOKUP_BYTES / split.keys.len().div_ceil(split.keys_per_part);
        let found = self.read(
            &split.view.clone(),
            keys.expect("each part has keys"),
            ranges,
            room_bytes,
        )?;
        Ok(split.add(part, found).map(|found| (split.lookup, found)))
    }

    fn read(
        &self,
        view: &B::View,
        keys: &[Bytes],
        ranges: Option<Box<ScanParams>>,
        room_bytes: usize,
    ) -> Result<BaseRecords, StoreError> {
        let (began, has_only_keys) = (Instant::now(), ranges.is_none() && !keys.is_empty());
        let found = BaseRecords::read_within(view, keys, ranges, room_bytes)?;
        if has_only_keys {
            let is_slow = began.elapsed() > SLOW_READ.saturating_mul(keys.len() as u32);
            // An update that another thread overwrites only delays the change of the method.
            let before = self.slow_reads.load(Ordering::Relaxed);
            let after = match is_slow {
                true => (before + 1).min(2 * SLOW_READS_TO_SPLIT),
                false => before.saturating_sub(1),
            };
            self.slow_reads.store(after, Ordering::Relaxed);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Barrier;

    use super::*;
    use raftkv_store::base::{Row, RowAndTombstoneIter};

    const PARALLEL: usize = 8;

    /// An empty store on a slow disk. The read of a key that ends in `!` waits for [`PARALLEL`] such reads.
    #[derive(Clone)]
    struct SlowDisk(Arc<Barrier>);

    impl Base for SlowDisk {
        type View = SlowDisk;

        fn view(&self) -> Result<SlowDisk, StoreError> {
            Ok(self.clone())
        }

        fn ingest(&self, _: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
            unreachable!("lookups only read")
        }

        fn lock_for_update(&self) -> std::sync::MutexGuard<'_, ()> {
            unreachable!("lookups only read")
        }

        fn size_bytes(&self) -> u64 {
            0
        }

        fn check_files(&self, _: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
            Ok(())
        }
    }

    impl BaseView for SlowDisk {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
            std::thread::sleep(2 * SLOW_READ);
            if key.ends_with(b"!") {
                self.0.wait();
            }
            Ok(None)
        }

        fn range_with_tombstones(&self, _: &[u8], _: Option<&[u8]>) -> RowAndTombstoneIter {
            Box::new(std::iter::empty())
        }

        fn get_ascending(
            &self,
            keys: &mut dyn Iterator<Item = Bytes>,
            found: &mut dyn FnMut(Bytes, Option<Bytes>) -> Result<(), StoreError>,
        ) -> Result<(), StoreError> {
            for key in keys {
                found(key.clone(), self.get(&key)?)?;
            }
            Ok(())
        }
    }

    #[tokio::test]
    async fn the_keys_of_a_lookup_are_read_in_parallel_from_a_slow_disk_and_stay_in_order() {
        let event_queue = EventQueue::default();
        let disk = SlowDisk(Arc::new(Barrier::new(PARALLEL)));
        let (workers, _) = LookupWorkers::start(disk, &event_queue).expect("a thread");
        let single = (0..SLOW_READS_TO_SPLIT).map(|_| vec![Bytes::from("key")]);
        let many = (0..PARALLEL).map(|number| format!("{number}!").into()).collect();
        for (keys, number) in single.chain([many]).zip(1..) {
            workers.look_up(LookupNumber(number), keys.clone(), None);
            let mut events = Vec::new();
            while events.is_empty() {
                let waited = tokio::time::timeout(Duration::from_secs(60), event_queue.wait()).await;
                waited.expect("all keys are read at the same time");
                event_queue.take_into(&mut events);
            }
            let [LoopEvent::Input(Input::LookedUp { lookup, found })] = &events[..] else {
                panic!("one result for each lookup");
            };
            assert_eq!(*lookup, LookupNumber(number));
            assert!(found.records.iter().map(|(key, _)| key).eq(&keys));
        }
    }

    #[test]
    fn in_any_order_exactly_one_part_completes_a_lookup() {
        crate::sync::check(|| {
            let keys = ["a", "b", "c"].map(Bytes::from);
            let split = Arc::new(Split {
                lookup: LookupNumber(1),
                view: (),
                keys: keys.to_vec(),
                keys_per_part: 1,
                found: Mutex::new(vec![None; keys.len()]),
            });
            let parts = [0, 1, 2].map(|part| {
                let found = BaseRecords {
                    through: None,
                    records: vec![(keys[part].clone(), None)],
                    ranges: None,
                };
                let split = split.clone();
                shuttle::thread::spawn(move || split.add(part, found))
            });
            let whole = parts
                .into_iter()
                .filter_map(|part| part.join().expect("no panic"));
            let whole: Vec<Vec<_>> = whole.map(|found| found.records).collect();
            assert_eq!(whole, [keys.map(|key| (key, None))]);
        });
    }
}
