//! Quarantine of a data directory with its reason, which must survive a restart.
//!
//! ```text
//! file `quarantine`    0  8  magic "RAFTKVQU"                    27  8  this node's hash
//!                      8  2  format version                      35  8  the majority's hash
//!                     10  1  finding: 1 effects, 2 records       43  2  n, length of the text
//!                     11  8  log index at which it was found     45  n  records: the keys, UTF-8
//!                     19  8  effects: last entry of agreement,   45 + n  4  CRC-32C of everything before
//!                            0: none is known                    (numbers are little-endian)
//! ```
//! The file is written once, for the first finding, and never removed. A damaged file is an error: its
//! existence proves the quarantine, but the reason is lost.

use raftkv_log::disk::{Disk, MAX_TEXT_BYTES, SmallFile, SmallFileError};
use raftkv_raft::Index;
use raftkv_replica::{Finding, Hashes, Quarantine};
use serde::{Deserialize, Serialize};

const FILE: SmallFile = SmallFile {
    name: "quarantine",
    temporary_name: "quarantine.new",
    magic: b"RAFTKVQU",
    version: Some(1),
    remedy: "this node stopped serving because its state differs from the other nodes'; replace it (kvctl \
             member replace NAME) with an empty one",
};

const EFFECTS: u8 = 1;
const RECORDS: u8 = 2;

/// Fields of the file; its text describes the keys.
#[derive(Serialize, Deserialize)]
struct Fields {
    finding: u8,
    #[serde(with = "postcard::fixint::le")]
    found_at: u64,
    #[serde(with = "postcard::fixint::le")]
    agreed: u64,
    #[serde(with = "postcard::fixint::le")]
    own_hash: u64,
    #[serde(with = "postcard::fixint::le")]
    majority_hash: u64,
    #[serde(with = "postcard::fixint::le")]
    text_bytes: u16,
}

/// Reason for the quarantine of the data directory; `None`: there is none.
///
/// # Errors
/// When the file can not be read.
pub fn load<D: Disk>(disk: &D) -> Result<Option<Quarantine>, SmallFileError> {
    let Some((fields, keys)) = FILE.read::<Fields>(disk)? else {
        return Ok(None);
    };
    let hashes = Hashes {
        own: fields.own_hash,
        majority: fields.majority_hash,
    };
    let agreed = Index::new(fields.agreed);
    let finding = match fields.finding {
        EFFECTS => Finding::Effects { agreed, hashes },
        RECORDS => Finding::Records { keys, hashes },
        _ => return Err(FILE.damaged("the finding is of an unknown kind")),
    };
    let found_at = Index::new(fields.found_at).ok_or_else(|| FILE.damaged("its log index is 0"))?;
    Ok(Some(Quarantine { found_at, finding }))
}

/// Durably puts the data directory into quarantine. After a crash it is in quarantine or not, never in
/// between.
///
/// # Errors
/// When the disk fails; then the quarantine may or may not be stored.
pub fn store<D: Disk>(disk: &D, quarantine: &Quarantine) -> Result<(), SmallFileError> {
    let (fields, text) = fields(quarantine);
    FILE.replace(disk, &fields, text)
}

fn fields(quarantine: &Quarantine) -> (Fields, &str) {
    let (finding, agreed, hashes, text) = match &quarantine.finding {
        Finding::Effects { agreed, hashes } => (EFFECTS, *agreed, hashes, ""),
        Finding::Records { keys, hashes } => (RECORDS, None, hashes, keys.as_str()),
    };
    let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
    let fields = Fields {
        finding,
        found_at: quarantine.found_at.get(),
        agreed: agreed.map_or(0, Index::get),
        own_hash: hashes.own,
        majority_hash: hashes.majority,
        text_bytes: text.len() as u16,
    };
    (fields, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_log::disk::SimulatedDisk;

    const HASHES: Hashes = Hashes {
        own: 0x1234_5678_9abc_def0,
        majority: 7,
    };

    fn index(number: u64) -> Index {
        Index::new(number).expect("not 0")
    }

    fn records(keys: &str) -> Quarantine {
        Quarantine {
            found_at: index(258),
            finding: Finding::Records {
                keys: keys.to_owned(),
                hashes: HASHES,
            },
        }
    }

    fn effects(agreed: Option<u64>) -> Quarantine {
        Quarantine {
            found_at: index(9),
            finding: Finding::Effects {
                agreed: agreed.map(index),
                hashes: HASHES,
            },
        }
    }

    #[test]
    fn what_was_found_is_kept_and_an_empty_directory_is_in_no_quarantine() {
        for quarantine in [
            records("from \"a\" to the last one"),
            effects(Some(8)),
            effects(None),
        ] {
            let disk = SimulatedDisk::new(1);
            assert_eq!(load(&disk).unwrap(), None);
            store(&disk, &quarantine).unwrap();
            assert_eq!(load(&disk).unwrap(), Some(quarantine));
        }
    }

    #[test]
    fn a_text_that_is_too_long_is_cut_between_characters() {
        let long = "\u{e9}".repeat(4000);
        let disk = SimulatedDisk::new(1);
        store(&disk, &records(&long)).unwrap();
        let Finding::Records { keys, .. } = load(&disk).unwrap().unwrap().finding else {
            panic!("expected records");
        };
        assert!(long.starts_with(&keys) && keys.len() >= MAX_TEXT_BYTES - 1);
    }

    #[test]
    fn the_format_of_version_1_is_fixed() {
        let mut expected = b"RAFTKVQU\x01\x00\x02\x02\x01\0\0\0\0\0\0".to_vec();
        expected.extend_from_slice(&[0; 8]);
        expected.extend_from_slice(b"\xf0\xde\xbc\x9a\x78\x56\x34\x12\x07\0\0\0\0\0\0\0\x03\x00all");
        expected.extend_from_slice(&crc32c::crc32c(&expected).to_le_bytes());
        let quarantine = records("all");
        let (fields, text) = fields(&quarantine);
        assert_eq!(FILE.encode(&fields, text), expected);
    }
}
