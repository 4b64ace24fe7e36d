//! Header fields with the revision and time of the state that was read.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use raftkv_protocol::{RangePage, Revision, format_utc};

/// Revision and time of a state that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadState {
    revision: Revision,
    /// The requested time of day, in microseconds since 1970.
    as_of_us: Option<u64>,
}

impl ReadState {
    pub(super) fn of(page: &RangePage) -> ReadState {
        ReadState {
            revision: page.at,
            as_of_us: page.as_of_us,
        }
    }

    pub(super) fn add_to(self, fields: &mut HeaderMap) {
        fields.insert(
            HeaderName::from_static("raftkv-read-revision"),
            HeaderValue::from(self.revision.0),
        );
        if let Some(as_of_us) = self.as_of_us {
            let text = HeaderValue::try_from(format_utc(as_of_us)).expect("digits are a header value");
            fields.insert(HeaderName::from_static("raftkv-read-time"), text);
        }
    }
}
