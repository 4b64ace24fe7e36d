//! Encryption of the blocks of an archive.
//!
//! The data of an encrypted block is a file of `age`. Its clear content begins with the [`Place`] of the block, which
//! the reader compares with the place where it has found it. That also covers the clear header or trailer of the file.

use std::io::{Read, Write};

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_protocol::archive::Source;
use raftkv_tls::encryption::{Locked, PublicKeys, SecretKeys};
use serde::{Deserialize, Serialize};

use super::format::Trailer;

const CHANGED: &str = "its encrypted content was changed";
const MISPLACED: &str = "its encrypted content belongs to another place";

/// The clear description of the encryption of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seal {
    /// Random number that the encrypted files of one span share. It tells two archives of a cluster apart.
    pub(crate) series: u64,
    /// See [`PublicKeys::id`].
    pub(crate) keys: u64,
    /// Number of the first segment after the last change of the keys.
    pub(crate) since: u64,
}

impl Seal {
    /// The seal of the segment `number`, which follows one with the seal `before`.
    pub(crate) fn after(before: Option<Seal>, keys: u64, (number, random): (u64, u64)) -> Seal {
        let changed = Seal {
            series: before.map_or(random, |before| before.series),
            keys,
            since: number,
        };
        before.filter(|before| before.keys == keys).unwrap_or(changed)
    }
}

/// Reason why a block is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Damaged(&'static str),
    Locked(Locked),
}

impl From<&'static str> for Refusal {
    fn from(reason: &'static str) -> Refusal {
        Refusal::Damaged(reason)
    }
}

/// The place of an encrypted block.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) enum Place<'a> {
    /// The body of the segment with this encoded header.
    Body(&'a [u8]),
    /// Records of a full backup: its seal and number, and the offset of the block.
    Records(Option<Seal>, u64, u64),
    /// The empty last block of a full backup: the same, and the rest of its trailer.
    End((Option<Seal>, u64, u64), (Source, u64, Revision, u64)),
}

impl Place<'_> {
    pub(crate) fn end(backup: &Trailer, offset: u64) -> Place<'static> {
        let facts = (backup.source, backup.span, backup.revision, backup.time_us);
        Place::End((backup.seal, backup.number, offset), facts)
    }

    fn encode(self) -> Vec<u8> {
        postcard::to_allocvec(&self).expect("plain data always encodes")
    }

    /// Encrypts the data of the block at this place.
    pub(crate) fn seal(self, data: &[u8], keys: &PublicKeys) -> Vec<u8> {
        let sealed = keys.encrypt(Vec::with_capacity(data.len())).and_then(|mut file| {
            file.write_all(&self.encode())?;
            file.write_all(data)?;
            file.finish()
        });
        sealed.expect("the keys were checked, and memory takes every write")
    }

    /// Decrypts the data of the block at this place.
    pub(crate) fn open(self, sealed: &[u8], keys: &SecretKeys) -> Result<Bytes, Refusal> {
        let mut file = keys.unlock(sealed).map_err(|error| match Locked::of(&error) {
            Some(locked @ (Locked::NoKey | Locked::OtherKey)) => Refusal::Locked(locked),
            _ => CHANGED.into(),
        })?;
        let (mut data, place) = (Vec::with_capacity(sealed.len()), self.encode());
        if !file.is_encrypted() || file.read_to_end(&mut data).is_err() {
            return Err(CHANGED.into());
        }
        match data.starts_with(&place) {
            true => Ok(Bytes::from(data).slice(place.len()..)),
            false => Err(MISPLACED.into()),
        }
    }
}
