//! Checkpoint: everything besides the records that a restart needs. Each flush writes it to the LSM
//! store.
//!
//! # Format
//! ```text
//! version        1 or 2, one byte
//! FlushMetadata  the fields without `skip`, in postcard
//! 0, 0           two bytes
//! names_from     version 2 only
//! wall_times     missing if there are none and nothing follows; commit 57e2480 ignores them
//! authors        missing if there are none; commit 57e2480 ignores them
//! ```
//! The first version is written while `names_from` is 0. A released struct never changes: new fields are
//! skipped, follow at the end, and need a new cluster version.

use bytes::Bytes;
use raftkv_log::membership::cluster_version_in;
use raftkv_protocol::{ClusterVersion, Revision};
use raftkv_raft::EntryId;
use serde::{Deserialize, Serialize};

use super::authors::BatchAuthors;
use super::record::MemtableNumber;
use super::wall_clock::WallTime;
use crate::rules::Rules;

/// LSM key of the checkpoint, which is a single row.
pub(crate) const ROW_KEY: &[u8] = raftkv_protocol::backup_file::rows::METADATA_ROW;
const FORMAT_VERSION: u8 = 1;
const FORMAT_VERSION_2: u8 = 2;

/// State of the store as of the last entry in a flushed memtable. Written in the same atomic ingest as the
/// memtable's records (R45).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The flushed memtable.
    pub memtable: MemtableNumber,
    /// The last log entry included in the state.
    #[serde(with = "entry_id")]
    pub applied: EntryId,
    /// Revision of the store.
    pub revision: Revision,
    /// Log time of the state, in microseconds.
    pub log_time_us: u64,
    /// Chained hash of all effects.
    pub effects: u64,
    /// The oldest readable revision.
    pub oldest_kept: Revision,
    /// Configuration entries that the log may have dropped: one from before the start of the log, and the
    /// last two up to `applied`. Ascending. Releases before 0.8 stored all in between too.
    pub configurations: Vec<StoredConfiguration>,
    /// The bootstrap entry, for nodes that join later.
    pub bootstrap: Option<StoredConfiguration>,
    /// Offset added to an entry's index to create the ids of leases and sessions. A recovery increases it, so
    /// that ids stay unique.
    #[serde(skip)]
    pub names_from: u64,
    /// Wall-clock times that leaders recorded, oldest first.
    #[serde(skip)]
    pub wall_times: Vec<WallTime>,
    /// Authors of the entries after `applied`, if the memtable ends within a batch with named clients.
    #[serde(skip)]
    pub authors: Option<BatchAuthors>,
}

/// A configuration entry of the log in encoded form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredConfiguration {
    /// Term and index of the entry.
    #[serde(with = "entry_id")]
    pub id: EntryId,
    /// The encoded membership.
    pub payload: Bytes,
}

/// Encoding of an entry's id: term and index.
pub(super) mod entry_id {
    use raftkv_raft::{EntryId, Index, Term};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &EntryId, serializer: S) -> Result<S::Ok, S::Error> {
        (id.term.0, id.index.get()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<EntryId, D::Error> {
        let (term, index) = Deserialize::deserialize(deserializer)?;
        let index = Index::new(index).ok_or_else(|| D::Error::custom("an entry has index 0"))?;
        let term = Term(term);
        Ok(EntryId { term, index })
    }
}

impl Checkpoint {
    /// The cluster version of the state.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        let latest = self.configurations.last();
        latest.map_or(ClusterVersion::V1, |latest| cluster_version_in(&latest.payload))
    }

    /// The rules of that version, which this build must know.
    pub(crate) fn rules(&self) -> &'static Rules {
        Rules::of(self.cluster_version())
    }

    /// Encodes the value of the row.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let encode = || {
            let version = if self.names_from == 0 {
                FORMAT_VERSION
            } else {
                FORMAT_VERSION_2
            };
            let mut encoded = postcard::to_extend(&(self, 0_u8, 0_u8), vec![version])?;
            if self.names_from != 0 {
                encoded = postcard::to_extend(&self.names_from, encoded)?;
            }
            if !self.wall_times.is_empty() || self.authors.is_some() {
                encoded = postcard::to_extend(&self.wall_times, encoded)?;
            }
            if let Some(authors) = &self.authors {
                encoded = postcard::to_extend(authors, encoded)?;
            }
            postcard::Result::Ok(encoded)
        };
        encode().expect("numbers and bytes always encode").into()
    }

    /// Decodes the value of the row.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Checkpoint, &'static str> {
        let (version, rest) = bytes.split_first().ok_or("the flush metadata is empty")?;
        if ![FORMAT_VERSION, FORMAT_VERSION_2].contains(version) {
            return Err("the flush metadata has an unknown version");
        }
        let decode = || {
            let ((mut read, _, _), mut rest) = postcard::take_from_bytes::<(Checkpoint, u8, u8)>(rest)?;
            if *version == FORMAT_VERSION_2 {
                (read.names_from, rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                (read.wall_times, rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                let (authors, after) = postcard::take_from_bytes(rest)?;
                (read.authors, rest) = (Some(authors), after);
            }
            postcard::Result::Ok((read, rest))
        };
        match decode() {
            Ok((read, [])) => Ok(read),
            Ok(_) => Err("the flush metadata has unknown fields"),
            Err(_) => Err("the flush metadata cannot be decoded"),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::{Index, Term};

    use super::*;

    fn entry(term: u64, index: u64) -> EntryId {
        EntryId {
            term: Term(term),
            index: Index::new(index).expect("not 0"),
        }
    }

    fn checkpoint() -> Checkpoint {
        let configuration = StoredConfiguration {
            id: entry(1, 1),
            payload: Bytes::from_static(b"members"),
        };
        Checkpoint {
            memtable: MemtableNumber(3),
            applied: entry(2, 300),
            revision: Revision(290),
            log_time_us: 77,
            effects: 0x0123_4567_89ab_cdef,
            oldest_kept: Revision(12),
            configurations: vec![configuration.clone()],
            bootstrap: Some(configuration),
            names_from: 0,
            wall_times: Vec::new(),
            authors: None,
        }
    }

    fn timed(checkpoint: Checkpoint) -> Checkpoint {
        let wall_time = WallTime {
            log_time_us: 5,
            wall_us: 300,
        };
        Checkpoint {
            wall_times: vec![wall_time; 2],
            ..checkpoint
        }
    }

    fn recovered() -> Checkpoint {
        Checkpoint {
            names_from: 1 << 40,
            ..checkpoint()
        }
    }

    fn hex(checkpoint: &Checkpoint) -> String {
        let encoded = checkpoint.encode();
        encoded.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn flush_metadata_come_back_as_they_were() {
        for checkpoint in [checkpoint(), recovered(), timed(checkpoint()), timed(recovered())] {
            assert_eq!(Checkpoint::decode(&checkpoint.encode()), Ok(checkpoint));
        }
    }

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let golden = "010302ac02a2024def9bafcdf8acd191010c01010107\
                      6d656d62657273010101076d656d626572730000";
        assert_eq!(hex(&checkpoint()), golden);
    }

    #[test]
    fn the_bytes_of_version_2_never_change() {
        let golden = "020302ac02a2024def9bafcdf8acd191010c01010107\
                      6d656d62657273010101076d656d626572730000808080808020";
        assert_eq!(hex(&recovered()), golden);
    }

    /// Commit 57e2480 decodes the bytes that it knows and ignores the rest.
    #[test]
    fn times_of_day_follow_what_older_programs_read() {
        let golden = hex(&checkpoint());
        assert_eq!(hex(&timed(checkpoint())), golden + "0205ac0205ac02");
    }

    #[test]
    fn what_is_no_flush_metadata_row_is_an_error() {
        for whole in [checkpoint().encode(), recovered().encode()] {
            for length in 0..whole.len() {
                assert!(Checkpoint::decode(&whole[..length]).is_err(), "{length} bytes");
            }
        }
    }
}
