//! Reads of history: the changes of one key, and the differences between two revisions.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{At, Consistency, ErrorCode, Failure, HistoryEpoch, KeySpan, Limits, Record, Revision};

/// Maximum number of changes or differences in one page.
pub const MAX_PAGE_CHANGES: u32 = 1000;

/// Request for a page of history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRequest {
    /// Content of the page.
    pub subject: HistorySubject,
    /// Newest revision to include; `None`: the latest one.
    pub to: Option<Revision>,
    /// Maximum number of items in this page, capped at [`MAX_PAGE_CHANGES`].
    pub limit: u32,
    /// Consistency with which the latest revision is determined.
    pub consistency: Consistency,
    /// The [`HistoryCursor`] of the previous page. Its revisions replace those of the request.
    pub cursor: Option<Bytes>,
}

/// Content of a page of history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistorySubject {
    /// The changes of this key, in a [`HistoryPage`].
    Key(Bytes),
    /// The keys that differ from an older state, in a [`DiffPage`].
    Diff {
        /// Range of keys to compare.
        span: KeySpan,
        /// The older state.
        from: At,
    },
    /// All changes of a range, in a [`DiffPage`] whose `from` is the oldest readable revision. Each has the record
    /// that it replaced. The newest revision comes first, and its keys ascend.
    Changes(KeySpan),
}

impl HistoryRequest {
    /// Requests a full first page, up to the latest revision.
    #[must_use]
    pub fn new(subject: HistorySubject) -> HistoryRequest {
        HistoryRequest {
            subject,
            to: None,
            limit: MAX_PAGE_CHANGES,
            consistency: Consistency::Linearizable,
            cursor: None,
        }
    }

    /// Checks the request against the limits.
    ///
    /// # Errors
    /// `too_large` if a key is too long; `bad_request` for an empty key, a limit of 0, revision 0, revisions in
    /// the wrong order or an invalid cursor.
    pub fn check(&self, limits: &Limits) -> Result<(), Failure> {
        let from = match &self.subject {
            HistorySubject::Key(key) => limits.check_key(key).map(|()| At::Latest)?,
            HistorySubject::Diff { span, from } => span.check(limits).map(|()| *from)?,
            HistorySubject::Changes(span) => span.check(limits).map(|()| At::Latest)?,
        };
        let (from, to) = match self.cursor()? {
            Some(cursor) => (At::Revision(cursor.from), Some(cursor.to)),
            None => (from, self.to),
        };
        let problem = match (from, to) {
            _ if self.limit == 0 => "the limit is 0; it must be at least 1".to_owned(),
            (At::Revision(Revision(0)), _) | (_, Some(Revision(0))) => {
                "there is no revision 0: an empty store has revision 1".to_owned()
            }
            (At::Revision(from), Some(to)) if from > to => {
                format!("the older revision ({from}) is above the newer one ({to}); exchange them")
            }
            _ => return Ok(()),
        };
        Err(Failure::new(ErrorCode::BadRequest, problem))
    }

    /// The decoded cursor.
    ///
    /// # Errors
    /// `bad_request` if the cursor is invalid.
    pub fn cursor(&self) -> Result<Option<HistoryCursor>, Failure> {
        let Some(bytes) = &self.cursor else {
            return Ok(None);
        };
        match postcard::take_from_bytes(bytes) {
            Ok(((HistoryCursor::FORMAT, cursor), [])) => Ok(Some(cursor)),
            Ok(_) | Err(_) => Err(Failure::new(
                ErrorCode::BadRequest,
                "invalid cursor: not returned by any page of history",
            )),
        }
    }
}

/// Position where the next page of history begins. Opaque to clients: the format may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCursor {
    /// History epoch of the revisions.
    pub epoch: HistoryEpoch,
    /// Older revision of a diff.
    pub from: Revision,
    /// Newest revision that the next page includes.
    pub to: Revision,
    /// First key of the next page of a diff, or of the changes of a range at revision `to`.
    pub key: Bytes,
}

impl HistoryCursor {
    /// First byte of the encoding. It differs from that of a listing's cursor.
    const FORMAT: u8 = 2;

    /// Encodes the cursor for clients.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let encoded = postcard::to_allocvec(&(HistoryCursor::FORMAT, self));
        encoded.expect("plain data always encodes").into()
    }
}

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Revision of the change.
    pub revision: Revision,
    /// The new record; `None`: the key was deleted or has expired.
    pub record: Option<Record>,
    /// Time until the record's own time to live ends, in milliseconds; 0 if it has passed. The deletion in a
    /// [`Difference`] has 0 if the time to live of `before` had passed by then, which tells an expiry from a client's delete.
    pub remaining_ms: Option<u64>,
    /// Time of the change by the leader's clock, in microseconds since 1970, up to 0.1 s late. `None`: the
    /// change is older than history, or no leader had recorded its clock.
    pub time_us: Option<u64>,
    /// Name of the client that made the change; `None`: no name was recorded, or the key has expired.
    pub author: Option<String>,
}

impl Change {
    /// Time of the change; see [`Change::time_us`].
    #[must_use]
    pub fn time(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(self.time_us?))
    }
}

/// A page of the changes of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// The changes, newest first. The last page ends with the record that the key had at `oldest`, if any.
    pub changes: Vec<Change>,
    /// The oldest readable revision.
    pub oldest: Revision,
    /// Cursor for the next page; `None`: this was the last one.
    pub cursor: Option<Bytes>,
}

/// A key that differs between two revisions: in its existence, value, lease or time to live. A renewal of the
/// time to live is no difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The key.
    pub key: Bytes,
    /// Record at the older revision; `None`: the key did not exist.
    pub before: Option<Record>,
    /// Time until the time to live of `before` ends, in milliseconds; 0 if it has passed.
    pub before_remaining_ms: Option<u64>,
    /// Last change of the key up to the newer revision.
    pub change: Change,
}

/// A page of the differences between two revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffPage {
    /// The older revision, which is the same in all pages.
    pub from: Revision,
    /// The newer revision, which is the same in all pages.
    pub to: Revision,
    /// The differences in key order. A page can be empty although more pages follow.
    pub differences: Vec<Difference>,
    /// Cursor for the next page; `None`: this was the last one.
    pub cursor: Option<Bytes>,
}
