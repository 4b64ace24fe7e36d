//! The file format of bbolt: pages that form one B+ tree for each bucket.
//!
//! ```text
//! page      id u64, kind u16, number of elements u16, number of further pages u32, elements, keys and values
//! leaf      flags u32, offset of the key from the element u32, key size u32, value size u32
//! branch    offset of the key u32, key size u32, page u64
//! bucket    the value of a leaf element: root page u64, sequence u64; with root 0 a leaf page follows
//! meta      pages 0 and 1: magic, version, page size, flags (u32 each); root page, sequence, free list,
//!           number of pages, transaction, FNV-1a of these fields (u64 each)
//! ```
//! All numbers are little-endian. Only the meta pages have a checksum.

mod read;
mod write;

use bytes::{Buf, BufMut};

pub(crate) use read::{Reader, Rows};
pub(crate) use write::{Layout, Writer};

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;

/// Flag of a leaf element whose value is a bucket.
const IS_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const NO_FREE_LIST: u64 = u64::MAX;

/// Returns whether a file begins like a database or a snapshot of etcd.
#[must_use]
pub fn is_database(beginning: &[u8]) -> bool {
    let rest = beginning.get(HEADER_BYTES..);
    rest.is_some_and(|rest| rest.starts_with(&MAGIC.to_le_bytes()))
}

/// Content of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Meta {
    page_bytes: u32,
    /// Root page of the tree of buckets.
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    const BYTES: usize = 64;

    fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(Meta::BYTES);
        for field in [MAGIC, VERSION, self.page_bytes, 0] {
            out.put_u32_le(field);
        }
        for field in [self.root, 0, NO_FREE_LIST, self.pages, self.transaction] {
            out.put_u64_le(field);
        }
        out.put_u64_le(fnv_1a(&out));
        out
    }

    /// `None`: the bytes are no meta page, or one that was written in part.
    fn decode(bytes: &[u8; Meta::BYTES]) -> Option<Meta> {
        let mut fields = &bytes[..];
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| fields.get_u32_le());
        let [root, _sequence, _free_list, pages, transaction, checksum] =
            [(); 6].map(|()| fields.get_u64_le());
        let is_valid = (magic, version) == (MAGIC, VERSION)
            && checksum == fnv_1a(&bytes[..Meta::BYTES - 8])
            && page_bytes as usize >= HEADER_BYTES + Meta::BYTES;
        is_valid.then_some(Meta {
            page_bytes,
            root,
            pages,
            transaction,
        })
    }
}

fn fnv_1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
