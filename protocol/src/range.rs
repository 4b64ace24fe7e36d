//! Range reads, page by page, from one consistent state.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Consistency, ErrorCode, Failure, HistoryEpoch, KeySpan, KeyValue, Limits, ReadBasis, Revision, Shape,
    UsageEntry,
};

/// Maximum size of the keys and values in one page, in bytes, whatever the request allows.
pub const MAX_PAGE_BYTES: u32 = 1 << 20;

/// Maximum number of keys that one page counts or returns.
pub const MAX_PAGE_KEYS: u32 = 1 << 17;

/// Request for a page of a key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// Range of keys to read.
    pub span: KeySpan,
    /// Order of the keys.
    pub order: Order,
    /// Parts of each record to return.
    pub shape: Shape,
    /// State to read: the latest or a historical one.
    pub at: At,
    /// Maximum number of keys in this page; `None`: as many as fit.
    pub limit: Option<u32>,
    /// Maximum size of the keys and values in this page, in bytes, capped at [`MAX_PAGE_BYTES`]. A page
    /// always contains at least one key.
    pub max_bytes: u32,
    /// Consistency of the read. Ignored if `at` names a revision or if the request continues an earlier page.
    pub consistency: Consistency,
    /// The [`Cursor`] of the previous page, to continue after it. All other fields except the limits must be
    /// the same.
    pub cursor: Option<Bytes>,
    /// Also report the remaining time to live of each key. The kind of the request carries it on the wire.
    #[serde(skip)]
    pub with_lifetimes: bool,
    /// Instead of records, return the sums of the keys and folders below a prefix of this length. The kind of the
    /// request carries it on the wire.
    #[serde(skip)]
    pub usage_below: Option<u32>,
}

impl RangeRequest {
    /// Reads all of `span` at the latest state, as much as fits in a page.
    #[must_use]
    pub fn new(span: KeySpan) -> RangeRequest {
        RangeRequest {
            span,
            order: Order::Ascending,
            shape: Shape::Records,
            at: At::Latest,
            limit: None,
            max_bytes: MAX_PAGE_BYTES,
            consistency: Consistency::Linearizable,
            cursor: None,
            with_lifetimes: false,
            usage_below: None,
        }
    }

    /// Checks the request against the limits.
    ///
    /// # Errors
    /// `too_large` if a bound is too long; `bad_request` for a limit of 0, revision 0 or an invalid cursor.
    pub fn check(&self, limits: &Limits) -> Result<(), Failure> {
        self.span.check(limits)?;
        if self.limit == Some(0) {
            return Err(Failure::new(
                ErrorCode::BadRequest,
                "the limit is 0; it must be at least 1",
            ));
        }
        let cursor = self.cursor()?;
        let at = cursor.map(|cursor| At::Revision(cursor.at));
        if [Some(self.at), at].contains(&Some(At::Revision(Revision(0)))) {
            return Err(Failure::new(
                ErrorCode::BadRequest,
                "there is no revision 0: an empty store has revision 1",
            ));
        }
        Ok(())
    }

    /// The decoded cursor.
    ///
    /// # Errors
    /// `bad_request` if the cursor is invalid.
    pub fn cursor(&self) -> Result<Option<Cursor>, Failure> {
        self.cursor
            .as_ref()
            .map(|cursor| Cursor::decode(cursor))
            .transpose()
    }
}

/// Order of the keys in a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Order {
    /// Lowest key first.
    #[default]
    Ascending,
    /// Highest key first.
    Descending,
}

/// State that a read returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum At {
    /// The latest state.
    #[default]
    Latest,
    /// The state right after this revision. A revision that this node has not reached is first confirmed with
    /// the leader, or refused; the read does not wait for it.
    Revision(Revision),
    /// The state of this long ago, in log time.
    Ago {
        /// Age of the state, in milliseconds.
        ago_ms: u64,
    },
}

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
    /// Wall-clock time of the state, in microseconds since 1970, if the request named a time and the cluster
    /// has recorded it. Not on the wire.
    #[serde(skip)]
    pub as_of_us: Option<u64>,
    /// Remaining time to live of each key of `kvs` in milliseconds, if the request asked for it. `None`: the key has no time to live of
    /// its own. Follows the page on the wire.
    #[serde(skip)]
    pub remaining_ms: Option<Vec<Option<u64>>>,
    /// Sums of the keys that this page covers, if the request asked for them. Follows the page on the wire.
    #[serde(skip)]
    pub usage: Option<Box<[UsageEntry]>>,
}

/// Position where the next page begins. Opaque to clients: the format may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Revision of the state that all pages show.
    pub at: Revision,
    /// History epoch of the revision.
    pub epoch: HistoryEpoch,
    /// Last key of the previous page.
    pub last: Bytes,
}

impl Cursor {
    const VERSION: u8 = 1;

    /// Encodes the cursor for clients.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        postcard::to_extend(self, vec![Cursor::VERSION])
            .expect("plain data always encodes")
            .into()
    }

    /// Decodes a cursor.
    ///
    /// # Errors
    /// `bad_request` if the cursor is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Cursor, Failure> {
        let refused = || Failure::new(ErrorCode::BadRequest, "invalid cursor: not returned by any page");
        let (version, rest) = bytes.split_first().ok_or_else(refused)?;
        if *version != Cursor::VERSION {
            return Err(refused());
        }
        match postcard::take_from_bytes(rest) {
            Ok((cursor, [])) => Ok(cursor),
            Ok(_) | Err(_) => Err(refused()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_as_of_revision_0_is_refused_however_it_is_named() {
        let all = || RangeRequest::new(KeySpan::prefix(b""));
        let at = |revision| RangeRequest {
            at: At::Revision(Revision(revision)),
            ..all()
        };
        let continued = |revision| {
            let cursor = Cursor {
                at: Revision(revision),
                epoch: HistoryEpoch(1),
                last: Bytes::from_static(b"k"),
            };
            RangeRequest {
                cursor: Some(cursor.encode()),
                ..all()
            }
        };
        let limits = Limits::default();
        for request in [at(0), continued(0)] {
            let failure = request.check(&limits).expect_err("there is no revision 0");
            assert_eq!(failure.code, ErrorCode::BadRequest, "{request:?}");
        }
        for request in [all(), at(1), continued(1)] {
            assert_eq!(request.check(&limits), Ok(()), "{request:?}");
        }
    }
}
