//! A simple implementation of the layers above history.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Order, Revision};

use crate::history::{Known, Layers};
use crate::{LazyRecord, Lineage, MemtableNumber, Slot, StoreError, Stored};

/// State of a key in a memtable, and the revision of the memtable's first change of the key.
#[derive(Clone, Debug)]
pub(super) struct Changed {
    pub(super) first: Revision,
    pub(super) slot: Slot,
}

#[derive(Clone, Debug)]
pub(super) struct PlainMemtable {
    pub(super) number: MemtableNumber,
    pub(super) changed: BTreeMap<Bytes, Changed>,
}

/// The unflushed memtables, oldest first and the active one last, and the LSM store.
#[derive(Clone, Debug)]
pub(super) struct PlainLayers {
    pub(super) memtables: Vec<PlainMemtable>,
    pub(super) base: BTreeMap<Bytes, Stored>,
}

impl PlainLayers {
    pub(super) fn active(&mut self) -> &mut PlainMemtable {
        self.memtables.last_mut().unwrap()
    }

    /// Resolved state of a key below position `at` in the list of memtables.
    pub(super) fn beneath(&self, key: &[u8], at: usize) -> Option<Slot> {
        for (place, memtable) in self.memtables[..at].iter().enumerate().rev() {
            if let Some(changed) = memtable.changed.get(key) {
                return Some(self.resolved(key, changed.slot.clone(), place));
            }
        }
        self.base.get(key).cloned().map(Slot::Live)
    }

    fn resolved(&self, key: &[u8], slot: Slot, place: usize) -> Slot {
        match slot {
            Slot::Live(mut stored) => {
                if let Lineage::Over { .. } = stored.lineage {
                    let beneath = self.beneath(key, place);
                    stored.lineage = stored.lineage.over(beneath.as_ref().and_then(Slot::live));
                }
                Slot::Live(stored)
            }
            Slot::Deleted(revision) => Slot::Deleted(revision),
        }
    }
}

impl Layers for PlainLayers {
    fn newest(&self, key: &[u8]) -> Result<Option<Slot>, StoreError> {
        Ok(self.beneath(key, self.memtables.len()))
    }

    fn newest_at_or_below(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError> {
        let slots = self.memtables.iter().rev().filter_map(|g| g.changed.get(key));
        let mut known = slots.map(|changed| changed.slot.clone());
        let found = known.find(|slot| slot.mod_revision() <= at);
        let base = self.base.get(key).filter(|stored| stored.mod_revision <= at);
        Ok(found.or_else(|| base.cloned().map(Slot::Live)))
    }

    fn load(&self, _: &[u8], record: LazyRecord) -> Result<Stored, StoreError> {
        Ok(record.into_inline().expect("these layers store no value apart"))
    }

    fn known_at(
        &self,
        range: &KeySpan,
        at: Revision,
        direction: Order,
    ) -> Box<dyn Iterator<Item = Result<(Bytes, Known), StoreError>> + '_> {
        let changed = self.memtables.iter().flat_map(|g| g.changed.keys());
        let keys: BTreeSet<Bytes> = changed.chain(self.base.keys()).cloned().collect();
        let mut keys: Vec<Bytes> = keys.into_iter().filter(|key| range.contains(key)).collect();
        if direction == Order::Descending {
            keys.reverse();
        }
        let known = move |key: Bytes| {
            let first_later = self.memtables.iter().position(|memtable| {
                let changed = memtable.changed.get(&key);
                changed.is_some_and(|changed| changed.first > at)
            });
            let state = self.beneath(&key, first_later.unwrap_or(self.memtables.len()));
            let known = match state {
                Some(slot) if slot.mod_revision() > at => Known::Unknown,
                Some(Slot::Live(stored)) => Known::from(Some(stored)),
                Some(Slot::Deleted(_)) | None => Known::Absent,
            };
            Ok((key, known))
        };
        Box::new(keys.into_iter().map(known))
    }
}
