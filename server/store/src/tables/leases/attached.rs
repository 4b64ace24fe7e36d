//! The lease of each key. A key names its lease by a short number, because the id would take half of its memory.

use raftkv_protocol::LeaseId;

use super::PackedKeys;

/// A number that stands for a lease while keys have it. It is local to this process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot(u32);

#[derive(Clone, Debug, Default)]
pub(super) struct Attached {
    keys: PackedKeys<4>,
    /// The lease of each slot, and the number of its keys.
    slots: Vec<(LeaseId, usize)>,
    free: Vec<Slot>,
}

impl Attached {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Number and total length of the keys.
    pub(super) fn size(&self) -> (u64, u64) {
        (self.keys.len() as u64, self.keys.key_bytes())
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<LeaseId> {
        let slot = u32::from_le_bytes(self.keys.get(key)?);
        Some(self.slots[slot as usize].0)
    }

    /// Takes a slot for the first key of a lease. It becomes free with the removal of the last one.
    pub(super) fn open(&mut self, id: LeaseId) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((id, 0));
            Slot(u32::try_from(self.slots.len() - 1).expect("memory holds fewer than 2^32 leases"))
        });
        self.slots[slot.0 as usize] = (id, 0);
        slot
    }

    /// Adds a key that has no lease.
    pub(super) fn insert(&mut self, key: &[u8], slot: Slot) {
        self.keys.insert(key, slot.0.to_le_bytes());
        self.slots[slot.0 as usize].1 += 1;
    }

    /// Takes the keys of all leases at once, while there are none yet.
    pub(super) fn fill<'k>(&mut self, sets: impl Iterator<Item = (&'k PackedKeys, Slot)>) {
        assert!(self.is_empty(), "only a restore fills the keys");
        let sets = Vec::from_iter(sets.map(|(keys, slot)| {
            self.slots[slot.0 as usize].1 = keys.len();
            (keys, slot.0.to_le_bytes())
        }));
        self.keys = PackedKeys::union(&sets);
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<LeaseId> {
        let slot = u32::from_le_bytes(self.keys.remove(key)?);
        let (id, count) = &mut self.slots[slot as usize];
        *count -= 1;
        if *count == 0 {
            self.free.push(Slot(slot));
        }
        Some(*id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_passes_to_another_lease_only_after_its_last_key() {
        let mut attached = Attached::default();
        let first = attached.open(LeaseId(7));
        attached.insert(b"a", first);
        attached.insert(b"b", first);
        assert_eq!(attached.remove(b"a"), Some(LeaseId(7)));
        let second = attached.open(LeaseId(8));
        attached.insert(b"c", second);
        assert_eq!(attached.remove(b"b"), Some(LeaseId(7)));
        let third = attached.open(LeaseId(9));
        attached.insert(b"a", third);
        let leases = [b"a", b"b", b"c"].map(|key| attached.get(key));
        assert_eq!(leases, [Some(LeaseId(9)), None, Some(LeaseId(8))]);
        assert_eq!(attached.slots.len(), 2);
    }
}
