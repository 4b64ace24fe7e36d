//! The memtables: the active one, and the immutable ones that are not flushed yet or still used for reads.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_raft::simulation::mutant;

use super::layer::Layer;
use super::memtable::{Hash, Held, KeyHasher, LikelyPlace, Memtable};
use crate::base::Row;
use crate::records::checkpoint::Checkpoint;
use crate::records::record::{MemtableNumber, Stored};
use crate::tables::ChangedTables;
use crate::tables::once::cached_responses::{CachedResponse, ChangedCachedResponses};

/// Maximum number of flushed memtables that stay in memory for reads. Each read visits all of them, so their number
/// needs a limit beside their bytes: a quiet node flushes a tiny one every five minutes.
const MAX_FLUSHED: u64 = 4;

/// An immutable memtable, together with everything else that its flush writes.
#[derive(Debug)]
pub struct ImmutableMemtable {
    memtable: Memtable,
    layer: Arc<Layer>,
    checkpoint: Checkpoint,
    tables: ChangedTables,
}

impl ImmutableMemtable {
    /// Number of the memtable.
    #[must_use]
    pub fn number(&self) -> MemtableNumber {
        self.memtable.number()
    }

    /// Checkpoint, written together with the records.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Approximate memory use, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.memtable.size_bytes() + self.tables.size_bytes
    }

    /// Part of the memory that belongs to leases, sessions and idempotency keys, in bytes.
    fn table_bytes(&self) -> u64 {
        self.tables.size_bytes
    }

    /// Rows of leases, sessions and idempotency keys, ascending.
    pub(crate) fn table_rows(&self) -> impl Iterator<Item = Row> {
        self.tables.rows()
    }

    pub(crate) fn cached_responses(&self) -> &ChangedCachedResponses {
        &self.tables.cached_responses
    }

    pub(crate) fn layer(&self) -> &Layer {
        &self.layer
    }
}

/// All memtables.
///
/// # Invariants
/// * Numbers ascend without gaps from the front of `immutable` to `active`; `dropped` is the number before
///   them.
/// * `immutable_bytes` and `immutable_bulk_bytes` are sums over `immutable`. Each batch asks for them many times.
/// * `flushed >= dropped`: a memtable is dropped only after its flush.
#[derive(Debug)]
pub(crate) struct Memtables {
    hasher: KeyHasher,
    active: Memtable,
    /// Immutable memtables, oldest first.
    immutable: VecDeque<Arc<ImmutableMemtable>>,
    immutable_bytes: u64,
    immutable_bulk_bytes: u64,
    /// The last memtable flushed to the LSM store.
    flushed: Option<MemtableNumber>,
    /// The last memtable dropped from memory.
    dropped: Option<MemtableNumber>,
}

impl Memtables {
    /// Creates an active memtable on top of an LSM store that contains everything up to `flushed`.
    pub(crate) fn over(flushed: Option<MemtableNumber>) -> Memtables {
        let first = flushed.map_or(MemtableNumber(1), MemtableNumber::next);
        let hasher = KeyHasher::default();
        Memtables {
            active: Memtable::with_capacity(first, 0, hasher.clone()),
            hasher,
            immutable: VecDeque::new(),
            immutable_bytes: 0,
            immutable_bulk_bytes: 0,
            flushed,
            dropped: flushed,
        }
    }

    pub(crate) fn active(&self) -> &Memtable {
        &self.active
    }

    pub(crate) fn active_mut(&mut self) -> &mut Memtable {
        &mut self.active
    }

    pub(crate) fn flushed(&self) -> Option<MemtableNumber> {
        self.flushed
    }

    pub(crate) fn dropped(&self) -> Option<MemtableNumber> {
        self.dropped
    }

    /// The newest state of a key in any memtable.
    pub(crate) fn find(&self, key: &[u8]) -> Option<&Held> {
        self.active.get(key).or_else(|| self.find_immutable(key))
    }

    /// The newest state of a key in the immutable memtables.
    pub(crate) fn find_immutable(&self, key: &[u8]) -> Option<&Held> {
        self.immutable
            .iter()
            .rev()
            .find_map(|immutable| immutable.memtable.get(key))
    }

    /// The newest cached response of an idempotency key in the immutable memtables.
    pub(crate) fn find_cached_response(&self, key: &[u8]) -> Option<&CachedResponse> {
        let mut newest_first = self.immutable.iter().rev();
        newest_first.find_map(|immutable| immutable.cached_responses().get(key))
    }

    pub(super) fn hash(&self, key: &[u8]) -> Hash {
        self.hasher.hash(key)
    }

    /// Row of the newest key with this hash.
    pub(super) fn likely_place(&self, hash: Hash) -> Option<LikelyPlace<'_>> {
        let immutable = self.immutable.iter().rev().map(|immutable| &immutable.memtable);
        let mut memtables = std::iter::once(&self.active).chain(immutable);
        memtables.find_map(|memtable| memtable.likely_place(hash))
    }

    /// Current state of a key. `base` is its state in a version of the LSM store that contains at least all
    /// dropped memtables. That version may also contain memtables that are still in memory; their slots are
    /// then skipped.
    pub(crate) fn resolved(&self, key: &[u8], base: Option<Stored>) -> Option<Stored> {
        let immutable = self.immutable.iter().map(|immutable| &immutable.memtable);
        let layers = immutable.chain([&self.active]);
        let slots = layers.filter_map(|memtable| memtable.get(key));
        slots.fold(base, |beneath, held| held.slot.on_top_of(beneath))
    }

    /// Makes the active memtable immutable, so that it can be flushed, and starts a new one.
    pub(crate) fn freeze(&mut self, checkpoint: Checkpoint, tables: ChangedTables) -> Arc<ImmutableMemtable> {
        // Reserves index space for as many keys as in the last memtable. If fewer arrive, the cost is small
        // compared with growing the index.
        let number = self.active.number().next();
        let next = Memtable::with_capacity(number, self.active.len(), self.hasher.clone());
        let immutable = Arc::new(ImmutableMemtable {
            layer: Arc::new(self.active.last_layer()),
            memtable: std::mem::replace(&mut self.active, next),
            checkpoint,
            tables,
        });
        self.immutable_bytes += immutable.size_bytes();
        self.immutable_bulk_bytes += immutable.memtable.bulk_bytes();
        self.immutable.push_back(immutable.clone());
        immutable
    }

    /// Records that all memtables up to `number` were flushed.
    pub(crate) fn flushed_up_to(&mut self, number: MemtableNumber) {
        assert!(
            self.flushed < Some(number) && number < self.active.number(),
            "memtable {number:?} was flushed after {:?}, {:?} is active",
            self.flushed,
            self.active.number()
        );
        self.flushed = Some(number);
    }

    /// Drops flushed memtables, oldest first, while they are too many or all memtables use more than `limit_bytes`.
    /// Returns them, because freeing a large one takes time that the caller may want to spend elsewhere.
    pub(crate) fn release(&mut self, limit_bytes: u64) -> Vec<Arc<ImmutableMemtable>> {
        let mut released = Vec::new();
        while self.exceed(limit_bytes) || mutant("memtable_dropped_before_its_flush") {
            let Some(oldest) = self.immutable.front() else {
                break;
            };
            if self.flushed < Some(oldest.number()) && !mutant("memtable_dropped_before_its_flush") {
                break;
            }
            self.dropped = Some(oldest.number());
            self.immutable_bytes -= oldest.size_bytes();
            self.immutable_bulk_bytes -= oldest.memtable.bulk_bytes();
            released.extend(self.immutable.pop_front());
        }
        released
    }

    fn exceed(&self, limit_bytes: u64) -> bool {
        let count = |last: Option<MemtableNumber>| last.map_or(0, |number| number.0);
        let are_too_many = count(self.flushed) > count(self.dropped) + MAX_FLUSHED;
        self.size_bytes() > limit_bytes || (are_too_many && !mutant("small_memtables_pile_up"))
    }

    /// Number of immutable memtables that are not flushed yet, including the one being flushed.
    pub(crate) fn pending_flushes(&self) -> usize {
        let immutable = self.immutable.iter();
        let pending = immutable.filter(|immutable| self.flushed < Some(immutable.number()));
        pending.count()
    }

    /// Approximate memory use of all memtables, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.immutable_bytes + self.active.size_bytes()
    }

    /// Part of the memory that is the bulk of large values, in bytes.
    pub(crate) fn bulk_bytes(&self) -> u64 {
        self.immutable_bulk_bytes + self.active.bulk_bytes()
    }

    /// Part of the memory that belongs to leases, sessions and idempotency keys, in bytes.
    pub(crate) fn table_bytes(&self) -> u64 {
        self.immutable
            .iter()
            .map(|immutable| immutable.table_bytes())
            .sum()
    }

    /// Snapshots of all memtables, newest first; takes constant time for each.
    pub(crate) fn layers(&self) -> Vec<Arc<Layer>> {
        let immutable = self
            .immutable
            .iter()
            .rev()
            .map(|immutable| immutable.layer.clone());
        std::iter::once(Arc::new(self.active.layer()))
            .chain(immutable)
            .collect()
    }
}
