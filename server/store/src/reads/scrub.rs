//! Scrubs: hashes of the stored records in a key range, as of one log entry, for comparison between replicas
//! (R47).
//!
//! The chained hash of effects shows whether replicas applied the same changes. It cannot detect records that
//! one replica lost or damaged later: in a flush, a compaction, a snapshot, or on the disk. A scrub therefore
//! hashes the stored records themselves, one chunk of the key space at a time.
//!
//! The hash covers the content of each record: key, value, creation revision, last revision, version, lease
//! and deadline. It does not depend on how a replica stores the record, for example in which memtable, or
//! with a resolved or unresolved lineage. The end of the range is part of the hash, so that equal hashes
//! cover the same keys.
//!
//! Not covered: leases, sessions and idempotency keys, because a difference changes the hash of effects as soon
//! as it changes what a command does; history, because it is not part of the state; and the indexes of
//! deadlines and lease attachments.

use bytes::Bytes;
use raftkv_raft::simulation::mark;

use super::state::{MemoryView, Overtaken, State};
use crate::base::{Base, BaseView};
use crate::effects::EffectsHash;
use crate::error::StoreError;
use crate::records::reading::checkpoint_in;
use crate::records::record::{Lineage, MemtableNumber, Stored};
use crate::records::rows;

/// Number of a scrub on this node; never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScrubNumber(pub u64);

/// Records to hash for an entry; equal on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubParams {
    /// First key; empty: start with the first stored key.
    pub from: Bytes,
    /// Maximum number of keys; at least one.
    pub max_keys: u32,
    /// Maximum size of the keys and values, in bytes. A single larger record is still hashed.
    pub max_bytes: u32,
}

/// Request to hash records as of one entry.
#[derive(Clone, Debug)]
pub struct ScrubJob {
    /// Number of the scrub.
    pub scrub: ScrubNumber,
    /// Snapshot view of the memtables as of the entry.
    pub memory: Box<MemoryView>,
    /// The last flushed memtable at that time.
    pub flushed: Option<MemtableNumber>,
    /// Records to hash.
    pub wanted: ScrubParams,
}

/// The snapshot view to read and the records to hash, or an error if the state of the entry is no longer
/// available.
pub type OpenedScrub<V> = Result<(State<V>, ScrubParams), Overtaken>;

/// Result of a scrub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    /// Hash of all records and of the end of the range.
    pub hash: u64,
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys and values, in bytes.
    pub bytes: u64,
    /// First key after the hashed ones; `None`: there is none.
    pub next: Option<Bytes>,
}

impl ScrubJob {
    /// Opens the snapshot view.
    ///
    /// # Errors
    /// If the LSM store fails. The inner result is an error if the LSM store already contains newer
    /// memtables, so that the state of the entry is no longer available.
    pub fn open<B: Base>(self, base: &B) -> Result<OpenedScrub<B::View>, StoreError> {
        let view = base.view()?;
        let flushed = checkpoint_in(&view)?.map(|checkpoint| checkpoint.memtable);
        if flushed > self.flushed {
            mark("scrub read across a flush");
        }
        let state = self.memory.over(view)?;
        Ok(state.map(|state| (state, self.wanted)))
    }
}

impl ScrubParams {
    /// Reads and hashes the records.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn read<V: BaseView>(&self, state: &State<V>) -> Result<Scrubbed, StoreError> {
        let mut hash = EffectsHash::EMPTY;
        let (mut keys, mut bytes) = (0, 0_u64);
        let mut next = None;
        for found in state.range(&self.from, None) {
            let (key, stored) = found?;
            let size = (key.len() + stored.value.len()) as u64;
            let is_full = keys >= u64::from(self.max_keys) || bytes + size > u64::from(self.max_bytes);
            if is_full && keys > 0 {
                next = Some(key);
                break;
            }
            add_record(&mut hash, &key, &stored);
            (keys, bytes) = (keys + 1, bytes + size);
        }
        // Otherwise a block in the wrong place would look like a difference between the replicas (R101).
        let view = state.base_view();
        if self.from.is_empty() {
            view.doubt_tables();
        }
        let last = next.as_deref().map(rows::record_row);
        let last = last.as_deref().unwrap_or(rows::RECORDS_END);
        view.verify_tables(&rows::record_row(&self.from), Some(last))?;
        hash.add(keys, u64::from(next.is_some()));
        hash.add_bytes(next.as_deref().unwrap_or_default());
        Ok(Scrubbed {
            hash: hash.value(),
            keys,
            bytes,
            next,
        })
    }
}

fn add_record(hash: &mut EffectsHash, key: &[u8], stored: &Stored) {
    let Lineage::Known {
        create_revision,
        version,
    } = stored.lineage
    else {
        unreachable!("a snapshot view resolves the lineage");
    };
    hash.add_bytes(key);
    hash.add_bytes(&stored.value);
    hash.add(stored.mod_revision.0, create_revision.0);
    // Two flags distinguish a missing deadline or lease from the number 0.
    let extras = u64::from(stored.deadline_us.is_some()) | u64::from(stored.lease.is_some()) << 1;
    hash.add(version, extras);
    hash.add(
        stored.deadline_us.unwrap_or(0),
        stored.lease.map_or(0, |lease| lease.0),
    );
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{LeaseId, Revision};

    use super::*;

    fn record() -> Stored {
        Stored {
            value: Bytes::from_static(b"value"),
            mod_revision: Revision(7),
            lineage: Lineage::Known {
                create_revision: Revision(3),
                version: 2,
            },
            deadline_us: None,
            lease: None,
        }
    }

    fn hash_of(key: &[u8], stored: &Stored) -> u64 {
        let mut hash = EffectsHash::EMPTY;
        add_record(&mut hash, key, stored);
        hash.value()
    }

    #[test]
    fn each_part_of_a_record_counts() {
        let lineage = |create_revision, version| Lineage::Known {
            create_revision: Revision(create_revision),
            version,
        };
        let others = [
            Stored {
                value: Bytes::from_static(b"Value"),
                ..record()
            },
            Stored {
                mod_revision: Revision(8),
                ..record()
            },
            Stored {
                lineage: lineage(4, 2),
                ..record()
            },
            Stored {
                lineage: lineage(3, 3),
                ..record()
            },
            Stored {
                deadline_us: Some(0),
                ..record()
            },
            Stored {
                deadline_us: Some(9),
                ..record()
            },
            Stored {
                lease: Some(LeaseId(9)),
                ..record()
            },
        ];
        let mut hashes: Vec<u64> = others.iter().map(|other| hash_of(b"key", other)).collect();
        hashes.extend([hash_of(b"key", &record()), hash_of(b"kez", &record())]);
        let count = hashes.len();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), count);
    }
}
