//! The format of backup files, for the server that writes and restores them and for programs that only read them.
//!
//! ```text
//! length u32, header    magic "raftkvBK", cluster version u32, term u64 and index u64 of the last entry,
//!                       CRC-32C of these
//! length u32, part      the parts of the snapshot in order; each has its own checksum (`part.rs`)
//! ...
//! ```
//! All numbers are little-endian. The last part is marked as such, so that a truncated file is detected.

mod part;
mod records;
pub mod rows;

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::ClusterVersion;
pub use part::{Content, Head, Position, decode, encode, positions_of, put_row, take_row};
pub use records::RecordReader;

const MAGIC: &[u8; 8] = b"raftkvBK";
const TITLE_BYTES: usize = 32;
/// Maximum length of a part. A part ends with the row that fills it, and no row comes close to this size.
pub(crate) const LONGEST_PART_BYTES: u32 = 1 << 30;
pub(crate) const TOO_LONG: &str = "it is not a backup of raftkv, or damaged";

/// The header of a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Title {
    /// Cluster version that defines the format of the records. A build that does not know it refuses the file.
    pub version: ClusterVersion,
    /// Term of the last log entry in the state.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
}

impl Title {
    /// The header for a state of this cluster version.
    ///
    /// Versions 3 to 7 have the records of version 2, so `kvctl` 0.3 can verify and archive their backups. A server
    /// finds the version of the state in the checkpoint, and refuses one that it does not know.
    #[must_use]
    pub fn of_state(version: ClusterVersion, term: u64, index: u64) -> Title {
        let version = match version {
            ClusterVersion(3..=7) => ClusterVersion::V2,
            other => other,
        };
        Title { version, term, index }
    }

    /// Encodes the first piece of a file, without its length.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut title = BytesMut::with_capacity(TITLE_BYTES);
        title.put_slice(MAGIC);
        title.put_u32_le(self.version.0.into());
        title.put_u64_le(self.term);
        title.put_u64_le(self.index);
        let checksum = crc32c::crc32c(&title);
        title.put_u32_le(checksum);
        title.freeze()
    }

    /// Decodes the first piece of a file.
    ///
    /// # Errors
    /// The reason, if it is not the header of a backup of a known version.
    pub fn decode(mut title: &[u8]) -> Result<Title, &'static str> {
        if title.len() < TITLE_BYTES || title[..8] != *MAGIC {
            return Err("it is not a backup of raftkv");
        }
        if crc32c::crc32c(&title[..TITLE_BYTES - 4]) != (&title[TITLE_BYTES - 4..]).get_u32_le() {
            return Err("its header is damaged");
        }
        title.advance(MAGIC.len());
        let version = u8::try_from(title.get_u32_le()).ok().map(ClusterVersion);
        Ok(Title {
            version: version
                .filter(|version| version.is_known())
                .ok_or("a newer version of raftkv wrote it")?,
            term: title.get_u64_le(),
            index: title.get_u64_le(),
        })
    }

    /// Reads the header at the start of a file.
    ///
    /// # Errors
    /// If the file cannot be read. `InvalidData` with the reason if it is not a backup of a known version.
    pub fn read(file: &mut impl Read) -> io::Result<Title> {
        Title::decode(&read_piece(file, TITLE_BYTES as u32)?).map_err(invalid)
    }
}

/// Reads the next part of a file. Does not verify its checksum.
///
/// # Errors
/// If the file cannot be read. `InvalidData` if it is truncated.
pub fn read_part(file: &mut impl Read) -> io::Result<Bytes> {
    read_piece(file, LONGEST_PART_BYTES)
}

/// Checks that nothing follows the last part.
///
/// # Errors
/// If the file cannot be read. `InvalidData` if it continues.
pub fn expect_end(file: &mut impl Read) -> io::Result<()> {
    match file.read_exact(&mut [0]) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        Err(error) => Err(error),
        Ok(()) => Err(invalid("extra data follows the end of the backup")),
    }
}

fn read_piece(file: &mut impl Read, max: u32) -> io::Result<Bytes> {
    let mut length = [0; 4];
    file.read_exact(&mut length).map_err(cut_off)?;
    let length = u32::from_le_bytes(length);
    if length > max {
        return Err(invalid(TOO_LONG));
    }
    // Memory grows with the data read, not with the announced length.
    let mut piece = Vec::new();
    file.take(length.into()).read_to_end(&mut piece)?;
    if piece.len() < length as usize {
        return Err(cut_off(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(piece.into())
}

pub(crate) fn cut_off(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid("it is truncated"),
        _ => error,
    }
}

/// The error for a file that is not a complete backup.
#[must_use]
pub fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
