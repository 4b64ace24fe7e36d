//! Encoding of the parts of a snapshot and of positions in it.
//!
//! ```text
//! offset  size
//!      0     4  CRC-32C of the rest
//!      4     4  length of the header
//!      8     .  header, in postcard
//!      .     .  rows: length of the key u32, length of the value u32, key, value; or a chunk of a file
//! ```
//! All numbers are little-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// Position in a snapshot. A transfer starts at `Position::START`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// The next part contains rows.
    Rows {
        /// Key of the last row before the part; empty: start with the first row.
        #[serde(with = "serde_bytes")]
        after: Vec<u8>,
    },
    /// The next part contains data of a history file.
    File {
        /// Number of the file, in the order of the source.
        number: u32,
        /// Offset in the file.
        offset: u64,
    },
    /// The snapshot is complete.
    End,
}

impl Position {
    /// Start of every transfer.
    pub const START: Position = Position::Rows { after: Vec::new() };

    /// Encodes the position.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let encoded = postcard::to_allocvec(self);
        encoded.expect("plain data always encodes").into()
    }

    /// Decodes a position; `None` if the bytes are invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Position> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Header of a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Position of this part.
    pub position: Position,
    /// Position of the next part.
    pub next: Position,
    /// Kind of the data after the header.
    pub content: Content,
}

/// Kind of the data in a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// Rows of the LSM store, ascending.
    Rows,
    /// A chunk of a history file.
    Piece {
        /// Name of the file.
        name: String,
        /// Size of the whole file.
        size_bytes: u64,
    },
    /// No data.
    Nothing,
}

/// Encodes a part.
#[must_use]
pub fn encode(head: &Head, body: &[u8]) -> Bytes {
    let head = postcard::to_allocvec(head).expect("plain data always encodes");
    let mut part = BytesMut::with_capacity(8 + head.len() + body.len());
    part.put_u32_le(0);
    part.put_u32_le(u32::try_from(head.len()).expect("a header is short"));
    part.put_slice(&head);
    part.put_slice(body);
    let checksum = crc32c::crc32c(&part[4..]);
    part[..4].copy_from_slice(&checksum.to_le_bytes());
    part.freeze()
}

/// Decodes a part; `None` if it is damaged.
#[must_use]
pub fn decode(mut part: Bytes) -> Option<(Head, Bytes)> {
    if part.len() < 8 || part.get_u32_le() != crc32c::crc32c(&part) {
        return None;
    }
    let length = part.get_u32_le() as usize;
    if length > part.len() {
        return None;
    }
    let head = part.split_to(length);
    Some((postcard::from_bytes(&head).ok()?, part))
}

/// Positions of an undamaged part and of the next one. Does not verify the checksum.
#[must_use]
pub fn positions_of(part: &[u8]) -> Option<(Position, Position)> {
    let length = (&part.get(4..8)?[..]).get_u32_le() as usize;
    let (head, _) = postcard::take_from_bytes::<Head>(part.get(8..)?.get(..length)?).ok()?;
    Some((head.position, head.next))
}

/// Appends a row to the data of a part.
pub fn put_row(body: &mut BytesMut, key: &[u8], value: &[u8]) {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("rows are far below 4 GiB");
    body.put_u32_le(length(key));
    body.put_u32_le(length(value));
    body.put_slice(key);
    body.put_slice(value);
}

/// The next row; `None` at the end of the data, or if the rest is not a valid row.
#[must_use]
pub fn take_row(body: &mut Bytes) -> Option<(Bytes, Bytes)> {
    if body.len() < 8 {
        return None;
    }
    let (key, value) = (body.get_u32_le() as usize, body.get_u32_le() as usize);
    if body.len() < key.checked_add(value)? {
        return None;
    }
    Some((body.split_to(key), body.split_to(value)))
}
