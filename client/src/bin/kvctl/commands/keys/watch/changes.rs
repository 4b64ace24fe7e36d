//! The changes for which `kvctl watch` runs its command. The command sees no marks, so it cannot discard an earlier
//! snapshot. A later snapshot is therefore turned into its differences from what the command has seen.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_client::{KeyValue, Revision, WatchEvent, WatchItem};

/// A put, or a delete if it has no value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) revision: Revision,
    pub(super) value: Option<Bytes>,
}

/// The keys that exist as far as the command knows.
#[derive(Default)]
pub(super) struct Changes {
    /// Each key with the revision of its value. `None` in a watch without snapshots, which need not remember them.
    known: Option<BTreeMap<Bytes, Revision>>,
    /// Keys that the present snapshot has not listed yet.
    unlisted: BTreeMap<Bytes, Revision>,
}

impl Changes {
    /// Returns the changes that an item of the watch brings.
    pub(super) fn of(&mut self, item: WatchItem) -> Vec<Change> {
        match item {
            WatchItem::SnapshotBegin => {
                self.unlisted.append(self.known.get_or_insert_default());
                Vec::new()
            }
            WatchItem::Current(kv) => {
                let is_new = self.unlisted.remove(&kv.key) != Some(kv.record.mod_revision);
                let put = self.put(kv);
                Vec::from_iter(is_new.then_some(put))
            }
            WatchItem::SnapshotEnd(revision) => {
                let deleted = std::mem::take(&mut self.unlisted).into_keys();
                deleted.map(|key| self.delete(key, revision)).collect()
            }
            WatchItem::Change(WatchEvent::Put { kv, .. }) => vec![self.put(kv)],
            WatchItem::Change(WatchEvent::Delete { key, revision, .. }) => vec![self.delete(key, revision)],
            WatchItem::Gap | WatchItem::Progress(_) => Vec::new(),
        }
    }

    fn put(&mut self, KeyValue { key, record }: KeyValue) -> Change {
        if let Some(known) = &mut self.known {
            // The received key keeps a whole read buffer in memory.
            known.insert(Bytes::copy_from_slice(&key), record.mod_revision);
        }
        Change {
            key,
            revision: record.mod_revision,
            value: Some(record.value),
        }
    }

    fn delete(&mut self, key: Bytes, revision: Revision) -> Change {
        if let Some(known) = &mut self.known {
            known.remove(&key);
        }
        Change {
            key,
            revision,
            value: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_client::Record;

    use super::*;

    fn current(key: &'static str, revision: u64) -> WatchItem {
        let record = Record {
            value: "v".into(),
            create_revision: Revision(1),
            mod_revision: Revision(revision),
            version: 1,
            lease: None,
        };
        let key = key.into();
        WatchItem::Current(KeyValue { key, record })
    }

    #[test]
    fn a_snapshot_that_breaks_off_neither_repeats_nor_loses_a_change() {
        let (begin, end) = (
            || WatchItem::SnapshotBegin,
            |at| WatchItem::SnapshotEnd(Revision(at)),
        );
        let items = [
            vec![begin(), current("a", 2), current("b", 3), current("c", 4), end(4)],
            vec![begin(), current("a", 5), current("aa", 6)],
            vec![begin(), current("a", 5), current("c", 4), end(9)],
            vec![begin(), current("a", 5), current("c", 4), end(10)],
        ];
        let mut changes = Changes::default();
        let seen = items.into_iter().flatten().flat_map(|item| changes.of(item));
        let seen = seen.map(|change| {
            let sign = if change.value.is_some() { '+' } else { '-' };
            format!("{sign}{}@{}", change.key.escape_ascii(), change.revision)
        });
        assert_eq!(
            Vec::from_iter(seen).join(" "),
            "+a@2 +b@3 +c@4 +a@5 +aa@6 -aa@9 -b@9"
        );
    }
}
