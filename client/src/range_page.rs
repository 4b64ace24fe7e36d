//! The page that programs receive. They can name all its fields, so it does not grow with the protocol's page.

use bytes::Bytes;
use raftkv_protocol::{KeyValue, ReadBasis, Revision};
use serde::{Deserialize, Serialize};

/// A page of a key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangePage {
    /// Revision of the state that the page shows. All pages of one read have the same.
    pub at: Revision,
    /// Records in the requested order; empty if only a count was requested.
    pub kvs: Vec<KeyValue>,
    /// Number of keys that this page covers. The sum over all pages is the number of keys in the range.
    pub count: u64,
    /// Cursor for the next page; `None`: this was the last one.
    pub cursor: Option<Bytes>,
    /// Basis on which the read was served, if not simply "linearizable".
    pub basis: Option<ReadBasis>,
}

impl From<raftkv_protocol::RangePage> for RangePage {
    fn from(page: raftkv_protocol::RangePage) -> RangePage {
        RangePage {
            at: page.at,
            kvs: page.kvs,
            count: page.count,
            cursor: page.cursor,
            basis: page.basis,
        }
    }
}
