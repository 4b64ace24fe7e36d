//! The size of a snapshot, which its first part announces.
//!
//! The size follows the fields of the part's header (`backup_file/part.rs`), as a u64 LE. Builds that do not
//! know it ignore it, and send none.

use bytes::{Buf, BufMut, Bytes};

use super::part::{Head, decode};

/// Offset of the header in a part, after the checksum and the length of the header.
const HEAD_AT: usize = 8;

/// Splits a part into its header and its data.
fn split(part: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = part.get(4..HEAD_AT)?.get_u32_le();
    part[HEAD_AT..].split_at_checked(length as usize)
}

/// Adds the size of the snapshot on disk to an encoded part.
pub(super) fn announcing(part: &[u8], size_bytes: u64) -> Bytes {
    let (head, body) = split(part).expect("the part was encoded just now");
    let size = size_bytes.to_le_bytes();
    let mut part = vec![0; 4];
    part.put_u32_le(u32::try_from(head.len() + size.len()).expect("a header is short"));
    [head, &size, body].iter().for_each(|piece| part.put_slice(piece));
    let checksum = crc32c::crc32c(&part[4..]);
    part[..4].copy_from_slice(&checksum.to_le_bytes());
    part.into()
}

/// Size of the snapshot on the disk of its sender; `None` if this part does not announce it, or is damaged.
pub fn announced_bytes(part: &Bytes) -> Option<u64> {
    let (_, rest) = postcard::take_from_bytes::<Head>(split(part)?.0).ok()?;
    let size = rest.first_chunk()?;
    decode(part.clone()).map(|_| u64::from_le_bytes(*size))
}
