//! Leases: keys attached to a lease are deleted when the lease ends.
//!
//! Memory holds all leases and, in packed form, all attachments of keys. The attachments are always exact, because each write
//! of a key sets or clears its lease. Ending a lease therefore needs no lookup of its keys' records.

mod attached;
mod commands;
mod packed_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftkv_protocol::{ArchivedLease, LEASES_PER_PAGE, LeaseId, LeasePage, Owner};
use raftkv_raft::simulation::{mark, mutant, planted};

use self::attached::{Attached, Slot};
pub(crate) use self::packed_keys::PackedKeys;
use super::shares::Shares;
use super::{ChangedRows, SHORT_KEY, Table};
use crate::base::Row;
use crate::records::key::Key;
use crate::records::rows;

const FORMAT_VERSION: u8 = 1;
/// The format of a lease with a caller, from cluster version 4 on.
const WITH_CALLER: u8 = 2;

/// Approximate memory use of a lease changed since the last freeze, in bytes: its id, and the nodes that the
/// table no longer shares with the previous memtable's copy.
const CHANGED_BYTES: u64 = 128;

/// A lease without its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredLease {
    /// Time to live without renewal, in milliseconds.
    pub(crate) ttl_ms: u64,
    /// Log time at which the lease expires, in microseconds.
    pub(crate) deadline_us: u64,
    /// The client that has granted the lease, if its entry named one.
    pub(crate) caller: Option<Owner>,
}

/// The time to live of a lease, and the log time from which it counts.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimes {
    /// The time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The log time of the last renewal, in microseconds.
    pub renewed_us: u64,
}

impl StoredLease {
    /// `None`: an import has shortened the lease, so that it begins before the log.
    pub(crate) fn times(self) -> Option<LeaseTimes> {
        let (ttl_ms, renewed_us) = (self.ttl_ms, self.deadline_us.checked_sub(self.ttl_ms * 1000)?);
        Some(LeaseTimes { ttl_ms, renewed_us })
    }

    /// The client that the lease with this id is charged to.
    pub(super) fn holder(self, id: LeaseId) -> Option<Owner> {
        self.caller.or(Owner::of_lease(id))
    }

    /// Encodes the value of the lease's row: version, time to live, deadline, and the first id of the caller, if
    /// there is one; little-endian.
    pub(crate) fn encode(self) -> Bytes {
        let mut out = BytesMut::with_capacity(25);
        out.put_u8(self.caller.map_or(FORMAT_VERSION, |_| WITH_CALLER));
        out.put_u64_le(self.ttl_ms);
        out.put_u64_le(self.deadline_us);
        if let Some(caller) = self.caller {
            out.put_u64_le(caller.id(0));
        }
        out.freeze()
    }

    /// Decodes the value of a lease's row.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub(crate) fn decode(mut bytes: &[u8]) -> Result<StoredLease, &'static str> {
        let has_caller = match (bytes.try_get_u8().ok(), bytes.len()) {
            (Some(FORMAT_VERSION), 16) => false,
            (Some(WITH_CALLER), 24) => true,
            (None | Some(FORMAT_VERSION | WITH_CALLER), _) => return Err("a lease has a wrong length"),
            _ => return Err("a lease has an unknown format version"),
        };
        let (ttl_ms, deadline_us) = (bytes.get_u64_le(), bytes.get_u64_le());
        let caller = has_caller
            .then(|| Owner::of_lease(LeaseId(bytes.get_u64_le())).ok_or("a lease has an invalid caller"));
        Ok(StoredLease {
            ttl_ms,
            deadline_us,
            caller: caller.transpose()?,
        })
    }
}

/// Persistent map, so that a flush can read a copy taken in constant time.
pub(crate) type LeaseMap = imbl::OrdMap<LeaseId, StoredLease>;

/// The first leases from `from` on, for an archive.
pub(crate) fn page_of(leases: &LeaseMap, from: std::ops::Bound<LeaseId>) -> LeasePage {
    let mut rest = leases.range((from, std::ops::Bound::Unbounded));
    let archived = |(id, lease): (&LeaseId, &StoredLease)| ArchivedLease {
        id: *id,
        ttl_ms: lease.ttl_ms,
        caller: lease.caller,
    };
    LeasePage {
        leases: rest.by_ref().take(LEASES_PER_PAGE).map(archived).collect(),
        has_more: rest.next().is_some(),
    }
}

/// All leases and their keys.
///
/// # Invariants
/// * `due` has each lease of `table` once, by its deadline; `owned` counts the leases of each holder, and
///   `owned_bytes` the memory of their keys.
/// * `attached` and `keys` contain the same pairs, only with leases in `table`; no set in `keys` is empty. The
///   keys of an ended lease stay in `attached` until the same entry deletes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    table: LeaseMap,
    pub(super) owned: Shares,
    pub(super) owned_bytes: Shares,
    /// Sum of [`KeySet::memory_bytes`].
    attached_bytes: usize,
    due: BTreeSet<(u64, LeaseId)>,
    keys: BTreeMap<LeaseId, KeySet>,
    attached: Attached,
    /// The result of [`Leases::attachments`], until the next change.
    listed: OnceLock<Vec<(LeaseId, Key)>>,
    /// Leases granted, renewed or ended since the last freeze.
    changed: BTreeSet<LeaseId>,
    /// The attached key that was restored last.
    last_restored: Vec<u8>,
}

/// The keys of a lease.
#[derive(Clone, Debug)]
struct KeySet {
    keys: PackedKeys,
    slot: Slot,
    holder: Option<Owner>,
}

impl KeySet {
    /// Approximate memory of the keys, here and in `attached`, in bytes. It is equal on all nodes, and a rule of cluster
    /// version 5 limits it.
    fn memory_bytes(&self) -> usize {
        (2 * self.keys.distinct_bytes() + self.keys.key_bytes() / 32) as usize + 16 * self.keys.len()
    }
}

/// Leases changed while a memtable was active, with their state when it was frozen.
#[derive(Clone, Debug, Default)]
struct ChangedLeases {
    table: LeaseMap,
    changed: BTreeSet<LeaseId>,
}

impl ChangedRows for ChangedLeases {
    /// Rows of the changed leases, ascending; built on demand.
    fn rows(&self) -> Box<dyn Iterator<Item = Row> + '_> {
        Box::new(self.changed.iter().map(|id| Row {
            key: rows::lease_row(*id),
            value: self.table.get(id).map(|lease| lease.encode()),
        }))
    }
}

impl Leases {
    /// Attached keys, ascending by lease. They are unpacked for the caller.
    pub(super) fn attachments(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        let of = |id: &LeaseId| std::iter::repeat(*id).zip(self.keys_from(*id, &[]));
        let listed = self
            .listed
            .get_or_init(|| self.keys.keys().flat_map(of).collect());
        listed.iter().map(|(id, key)| (*id, key))
    }

    /// A copy of the leases without their keys. It takes constant time.
    pub(crate) fn copy(&self) -> LeaseMap {
        self.table.clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.table.len()
    }

    pub(super) fn count_of(&self, owner: Option<Owner>) -> usize {
        self.owned.of(owner)
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&StoredLease> {
        looks::at_one();
        self.table.get(&id)
    }

    /// Leases with an id above `id`, ascending.
    pub(crate) fn after(&self, id: LeaseId) -> impl Iterator<Item = (LeaseId, StoredLease)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let after = self.table.range((Excluded(id), Unbounded));
        after
            .map(|(id, lease)| (*id, *lease))
            .inspect(|_| looks::at_one())
    }

    /// Keys attached to a lease from a key on, ascending.
    pub(crate) fn keys_from(&self, id: LeaseId, from: &[u8]) -> impl Iterator<Item = Key> + use<'_> {
        let keys = self.keys.get(&id).map(|set| set.keys.keys_from(from));
        keys.into_iter().flatten()
    }

    pub(crate) fn key_count(&self, id: LeaseId) -> usize {
        self.keys.get(&id).map_or(0, |set| set.keys.len())
    }

    /// Total length of the keys of a lease.
    pub(super) fn key_bytes(&self, id: LeaseId) -> u64 {
        self.keys.get(&id).map_or(0, |set| set.keys.key_bytes())
    }

    /// Number and total length of the keys of a lease; `None`: of all leases.
    pub(crate) fn size_of(&self, id: Option<LeaseId>) -> (u64, u64) {
        match id {
            Some(id) => (self.key_count(id) as u64, self.key_bytes(id)),
            None => self.attached.size(),
        }
    }

    /// The lease that a key is attached to.
    pub(crate) fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.attached.get(key)
    }

    /// Grants a lease, or changes the times of an existing one. Its caller must stay the same.
    pub(super) fn set(&mut self, id: LeaseId, lease: StoredLease) {
        looks::at_one();
        if let Some(old) = self.table.insert(id, lease) {
            self.due.remove(&(old.deadline_us, id));
            mark("lease renewed");
            planted!("X19_renewal_of_a_lease_not_stored" => { self.due.insert((lease.deadline_us, id)); return });
        } else {
            self.owned.add(lease.holder(id), 1);
        }
        self.due.insert((lease.deadline_us, id));
        self.changed.insert(id);
    }

    /// Ends a lease and returns the keys that were attached to it, ascending. The caller deletes them.
    pub(crate) fn end(&mut self, id: LeaseId) -> PackedKeys {
        looks::at_one();
        if let Some(lease) = self.table.remove(&id) {
            self.due.remove(&(lease.deadline_us, id));
            self.owned.remove(lease.holder(id), 1);
        }
        self.changed.insert(id);
        let Some(set) = self.keys.remove(&id) else {
            return PackedKeys::default();
        };
        self.charge(set.holder, set.memory_bytes(), 0);
        set.keys
    }

    /// Approximate memory of all attached keys, in bytes.
    pub(super) fn attached_bytes(&self) -> u64 {
        self.attached_bytes as u64
    }

    /// Notes a change of the keys of a lease, with their memory.
    fn charge(&mut self, holder: Option<Owner>, before: usize, after: usize) {
        self.attached_bytes = self.attached_bytes + after - before;
        self.owned_bytes.add(holder, after.saturating_sub(before));
        self.owned_bytes.remove(holder, before.saturating_sub(after));
        self.listed.take();
    }

    /// Attaches a key that has no lease, as part of a write of the key.
    pub(crate) fn attach(&mut self, key: &[u8], id: LeaseId) {
        let slot = self.add_to_set(id, |keys| keys.insert(key, []));
        self.attached.insert(key, slot);
    }

    /// Lets `add` add a key to those of a lease, and charges its memory.
    fn add_to_set(&mut self, id: LeaseId, add: impl FnOnce(&mut PackedKeys)) -> Slot {
        let set = self.keys.entry(id).or_insert_with(|| KeySet {
            holder: self.table.get(&id).and_then(|lease| lease.holder(id)),
            keys: PackedKeys::default(),
            slot: self.attached.open(id),
        });
        let before = set.memory_bytes();
        add(&mut set.keys);
        let (holder, slot, after) = (set.holder, set.slot, set.memory_bytes());
        self.charge(holder, before, after);
        slot
    }

    /// Builds the index of the attached keys after the last stored row. The rows are sorted by lease, so one merge
    /// is much faster than a search for each key.
    pub(super) fn finish_restore(&mut self) {
        self.attached
            .fill(self.keys.values().map(|set| (&set.keys, set.slot)));
    }

    /// Detaches a key from its lease, before a write or delete of the key. Takes constant time while no key
    /// is attached to any lease.
    pub(crate) fn detach(&mut self, key: &[u8]) {
        if self.attached.is_empty() || mutant("key_stays_on_its_former_lease") {
            return;
        }
        let Some(id) = self.attached.remove(key) else {
            return;
        };
        if let Some(set) = self.keys.get_mut(&id) {
            let before = set.memory_bytes();
            set.keys.remove(key);
            let (holder, after) = (set.holder, set.memory_bytes());
            if set.keys.is_empty() {
                self.keys.remove(&id);
            }
            self.charge(holder, before, after);
        }
    }

    /// The earliest deadline and its lease.
    pub(crate) fn first_due(&self) -> Option<(u64, LeaseId)> {
        looks::at_one();
        self.due.first().copied()
    }
}

impl Table for Leases {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::LEASES, rows::ATTACHED]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        if key[0] == rows::LEASES {
            let id = LeaseId(rows::number_of_row(key).ok_or(SHORT_KEY)?);
            let lease = StoredLease::decode(value)?;
            self.due.insert((lease.deadline_us, id));
            self.owned.add(lease.holder(id), 1);
            self.table.insert(id, lease);
        } else {
            planted!("lease_comes_back_without_its_keys" => return Ok(()));
            let (id, key) = rows::attached_of_row(key).ok_or(SHORT_KEY)?;
            let mut last = std::mem::take(&mut self.last_restored);
            self.add_to_set(id, |keys| keys.push(&mut last, key.as_bytes(), []));
            self.last_restored = last;
        }
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        self.changed.len() as u64 * CHANGED_BYTES
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        Box::new(ChangedLeases {
            table: self.table.clone(),
            changed: std::mem::take(&mut self.changed),
        })
    }
}

/// Counts accesses to leases in unit tests, to verify that the work does not grow with the number of leases.
#[cfg(not(test))]
mod looks {
    #[inline(always)]
    pub(super) const fn at_one() {}
}

#[cfg(test)]
pub(crate) mod looks {
    use std::cell::Cell;

    thread_local! {
        static LOOKS: Cell<u64> = const { Cell::new(0) };
    }

    pub(super) fn at_one() {
        LOOKS.set(LOOKS.get() + 1);
    }

    /// Number of accesses on this thread since the last call.
    pub(crate) fn take() -> u64 {
        LOOKS.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let lease = StoredLease {
            ttl_ms: 0x0102,
            deadline_us: 7,
            caller: None,
        };
        let golden = [1, 2, 1, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(lease.encode()[..], golden);
        assert_eq!(StoredLease::decode(&golden), Ok(lease));
        assert!(StoredLease::decode(&golden[1..]).is_err());
        assert!(StoredLease::decode(&[2; 17]).is_err());
    }

    #[test]
    fn the_bytes_of_a_lease_with_a_caller_never_change() {
        let lease = StoredLease {
            ttl_ms: 1,
            deadline_us: 7,
            caller: Owner::of_lease(LeaseId(0x2102_0304 << 32)),
        };
        let times = [1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0];
        let golden = [&[2], &times[..], &[0, 0, 0, 0, 4, 3, 2, 0x21]].concat();
        assert_eq!(lease.encode(), golden);
        assert_eq!(StoredLease::decode(&golden), Ok(lease));
        assert!(StoredLease::decode(&[2; 25]).is_err() && StoredLease::decode(&[]).is_err());
    }

    /// The first kind of keys must take 18 bytes at most, so that a node with 10 million of them starts in 300 MiB.
    #[test]
    fn attached_keys_take_about_the_memory_that_is_charged() {
        const KEYS: u64 = 20_000;
        let numbered = |number: u64| format!("{number:0100}");
        let scattered = |number: u64| numbered(number * 7919 % KEYS);
        let random = |number: u64| format!("session/{:032x}", fastrand::Rng::with_seed(number).u128(..));
        let kinds: [(&dyn Fn(u64) -> String, u64); 3] = [(&numbered, 18), (&scattered, 24), (&random, 90)];
        for (key, max) in kinds {
            let mut leases = Leases::default();
            let counted = allocation_counter::measure(|| {
                (0..KEYS).for_each(|number| leases.attach(key(number).as_bytes(), LeaseId(number % 10)));
            });
            let (taken, charged) = (counted.bytes_current as u64, leases.attached_bytes());
            assert!(
                taken <= max * KEYS && taken < charged * 5 / 4,
                "{taken} {charged}"
            );
        }
    }

    #[test]
    fn a_key_hangs_on_one_lease_at_a_time() {
        let mut leases = Leases::default();
        let lease = StoredLease {
            ttl_ms: 1,
            deadline_us: 1,
            caller: None,
        };
        leases.set(LeaseId(1), lease);
        leases.set(LeaseId(2), lease);
        leases.attach(b"k", LeaseId(1));
        leases.detach(b"k");
        leases.attach(b"k", LeaseId(2));
        assert_eq!(
            (leases.key_count(LeaseId(1)), leases.key_count(LeaseId(2))),
            (0, 1)
        );
        assert_eq!(leases.end(LeaseId(2)).len(), 1);
        leases.detach(b"k");
        assert!(leases.attached.is_empty() && leases.keys.is_empty());
        assert_eq!(leases.first_due(), Some((1, LeaseId(1))));
    }
}
