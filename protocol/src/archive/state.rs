//! State files: the state of a store at one revision, without history.
//!
//! ```text
//! "raftkvST", version u8
//! length u32, CRC-32C u32, part     each `StatePart` in postcard: records, then leases, then the summary
//! ...
//! ```
//! The time of the state follows the summary within its block. Release 0.3 does not write it, and ignores it.
//! Likewise the callers of leases follow them within their block, which 0.5 and older ignore.

use std::io::{self, Read};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Source;
use crate::backup_file::{LONGEST_PART_BYTES, TOO_LONG, cut_off, expect_end, invalid};
use crate::block::{BlockError, BlockFormat, HEADER_BYTES};
use crate::{ArchivedLease, ClusterVersion, LeaseId, Owner, Record, Revision};

/// First bytes of a state file.
pub const STATE_MAGIC: &[u8; 8] = b"raftkvST";
const VERSION: u8 = 1;
const BLOCKS: BlockFormat = BlockFormat::counting_checksum(LONGEST_PART_BYTES);

/// A key with its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRecord {
    /// The key.
    pub key: Bytes,
    /// The record.
    pub record: Record,
    /// Log time at which the key expires, in microseconds.
    pub deadline_us: Option<u64>,
}

/// The last part of a state file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSummary {
    /// The history that the state belongs to.
    pub source: Source,
    /// Revision of the state.
    pub revision: Revision,
    /// Log time of the state, in microseconds.
    pub log_time_us: u64,
    /// The cluster version.
    pub cluster_version: ClusterVersion,
    /// See [`Present::last_id`](super::Present::last_id).
    pub last_id: u64,
    /// The rows of users, roles and tokens, ascending.
    pub users: Vec<(Bytes, Bytes)>,
    /// Number of records and leases in the parts before.
    pub items: u64,
}

/// A part of a state file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatePart {
    /// The next records in key order.
    Records(Vec<StateRecord>),
    /// The next leases, with their times to live in milliseconds.
    Leases(Vec<(LeaseId, u64)>),
    /// The end.
    Summary(StateSummary),
}

impl StatePart {
    /// The bytes before the first part.
    #[must_use]
    pub fn header() -> Vec<u8> {
        [&STATE_MAGIC[..], &[VERSION]].concat()
    }

    /// Encodes the part with its length and checksum.
    ///
    /// # Panics
    /// If it has 4 GiB or more.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        block_of(self)
    }

    /// Encodes a [`StatePart::Leases`] with their callers.
    #[must_use]
    pub fn encode_leases(leases: &[ArchivedLease]) -> Vec<u8> {
        let (leases, callers) = ArchivedLease::split(leases);
        block_of(&(StatePart::Leases(leases), callers))
    }
}

impl StateSummary {
    /// Encodes the last part, with the time of the state in microseconds since 1970.
    ///
    /// # Panics
    /// If it has 4 GiB or more.
    #[must_use]
    pub fn encode_at(self, time_us: u64) -> Vec<u8> {
        block_of(&(StatePart::Summary(self), time_us))
    }
}

fn block_of(content: &impl Serialize) -> Vec<u8> {
    let mut part = postcard::to_extend(content, vec![0; HEADER_BYTES]).expect("plain data always encodes");
    let (header, data) = part.split_at_mut(HEADER_BYTES);
    header.copy_from_slice(&BLOCKS.header(data).expect("a part is far below 4 GiB"));
    part
}

/// Reader of a state file. It checks the checksums, the order of the keys, and that no part is missing.
#[derive(Debug)]
pub struct StateReader<R> {
    file: R,
    last_key: Bytes,
    items: u64,
    time_us: Option<u64>,
    callers: Vec<Option<Owner>>,
}

impl<R: Read> StateReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the file cannot be read. `InvalidData` with the reason if it is not a state file of a known version.
    pub fn open(mut file: R) -> io::Result<StateReader<R>> {
        let mut header = Vec::new();
        let length = STATE_MAGIC.len() as u64 + 1;
        file.by_ref().take(length).read_to_end(&mut header)?;
        match header.strip_prefix(STATE_MAGIC) {
            Some([VERSION]) => Ok(StateReader {
                file,
                last_key: Bytes::new(),
                items: 0,
                time_us: None,
                callers: Vec::new(),
            }),
            Some([_]) => Err(invalid("a newer version of raftkv wrote it")),
            _ => Err(invalid("it is not a backup of raftkv")),
        }
    }

    /// The time of the state in microseconds since 1970, once the summary is read; `None`: the file has none.
    pub fn time_us(&self) -> Option<u64> {
        self.time_us
    }

    /// Takes the callers of the last [`StatePart::Leases`].
    pub fn take_callers(&mut self) -> Vec<Option<Owner>> {
        std::mem::take(&mut self.callers)
    }

    /// Reads the next part. [`StatePart::Summary`] is the last one.
    ///
    /// # Errors
    /// If the file cannot be read. `InvalidData` with the reason if it is damaged or incomplete.
    pub fn read(&mut self) -> io::Result<StatePart> {
        let data = match BLOCKS.read(&mut self.file).map_err(cut_off)? {
            Err(BlockError::TooLong) => return Err(invalid(TOO_LONG)),
            data => data.ok(),
        };
        let part = data
            .as_ref()
            .and_then(|data| postcard::take_from_bytes(data).ok());
        let (part, rest) = part.ok_or_else(|| invalid("a part is damaged"))?;
        match &part {
            StatePart::Records(records) => {
                for StateRecord { key, .. } in records {
                    if *key <= self.last_key {
                        return Err(invalid("the keys are not in order"));
                    }
                    self.last_key = key.clone();
                }
                self.items += records.len() as u64;
            }
            StatePart::Leases(leases) => {
                self.items += leases.len() as u64;
                self.callers = postcard::from_bytes(rest).unwrap_or_default();
            }
            StatePart::Summary(summary) if summary.items != self.items => {
                return Err(invalid("a part is missing"));
            }
            StatePart::Summary(summary) if !summary.cluster_version.is_known() => {
                return Err(invalid("a newer version of raftkv wrote it"));
            }
            StatePart::Summary(_) => {
                self.time_us = postcard::from_bytes(rest).ok();
                expect_end(&mut self.file)?;
            }
        }
        Ok(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterId, HistoryEpoch};

    fn parts() -> Vec<StatePart> {
        let record = StateRecord {
            key: "k".into(),
            record: Record {
                value: "v".into(),
                create_revision: Revision(2),
                mod_revision: Revision(3),
                version: 4,
                lease: Some(LeaseId(5)),
            },
            deadline_us: Some(6),
        };
        let summary = StateSummary {
            source: Source {
                cluster: ClusterId(8),
                epoch: HistoryEpoch(9),
            },
            revision: Revision(10),
            log_time_us: 11,
            cluster_version: ClusterVersion::V2,
            last_id: 12,
            users: vec![("u".into(), "w".into())],
            items: 2,
        };
        vec![
            StatePart::Records(vec![record]),
            StatePart::Leases(vec![(LeaseId(5), 7)]),
            StatePart::Summary(summary),
        ]
    }

    fn file(parts: &[StatePart]) -> Vec<u8> {
        let parts = parts.iter().flat_map(StatePart::encode);
        StatePart::header().into_iter().chain(parts).collect()
    }

    fn read(file: &[u8]) -> io::Result<Vec<StatePart>> {
        let (mut reader, mut parts) = (StateReader::open(file)?, Vec::new());
        while !matches!(parts.last(), Some(StatePart::Summary(_))) {
            parts.push(reader.read()?);
        }
        Ok(parts)
    }

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let bodies: Vec<_> = parts().iter().map(|part| part.encode()[8..].to_vec()).collect();
        let golden: [&[u8]; 3] = [
            &[0, 1, 1, b'k', 1, b'v', 2, 3, 4, 1, 5, 1, 6],
            &[1, 1, 5, 7],
            &[2, 8, 9, 10, 11, 2, 12, 1, 1, b'u', 1, b'w', 2],
        ];
        assert_eq!(bodies, golden);
        assert_eq!(
            parts()[1].encode()[..4],
            [8, 0, 0, 0],
            "the length counts the checksum"
        );
        assert_eq!(read(&file(&parts())).expect("intact"), parts());
    }

    #[test]
    fn the_time_follows_the_bytes_that_older_programs_read() {
        let parts = parts();
        let StatePart::Summary(summary) = parts[2].clone() else {
            panic!("expected the summary")
        };
        let timed = summary.encode_at(300);
        assert_eq!(timed[8..], [&parts[2].encode()[8..], &[0xac, 2]].concat());
        for (last, time_us) in [(timed, Some(300)), (parts[2].encode(), None)] {
            let file = [file(&parts[..2]), last].concat();
            let mut reader = StateReader::open(&file[..]).expect("intact");
            assert!(parts.iter().all(|part| reader.read().expect("intact") == *part));
            assert_eq!(reader.time_us(), time_us);
        }
    }

    #[test]
    fn the_callers_follow_the_bytes_that_older_programs_read() {
        let (parts, callers) = (parts(), vec![Some(Owner::of("alice"))]);
        let owned = StatePart::encode_leases(&ArchivedLease::joined(vec![(LeaseId(5), 7)], callers.clone()));
        for (leases, callers) in [(owned, callers), (parts[1].encode(), Vec::new())] {
            let file = [file(&parts[..1]), leases, parts[2].encode()].concat();
            let mut reader = StateReader::open(&file[..]).expect("intact");
            assert!(parts.iter().all(|part| reader.read().expect("intact") == *part));
            assert_eq!(reader.take_callers(), callers);
        }
    }

    #[test]
    fn each_damage_is_detected() {
        let whole = file(&parts());
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            assert!(read(&damaged).is_err(), "byte {at}");
            assert!(read(&whole[..at]).is_err(), "{at} bytes");
        }
        assert!(read(&file(&parts()[1..])).is_err());
        assert!(read(&[&whole[..], &[0]].concat()).is_err());
    }
}
