//! Header fields with the revision and time of the state that was read.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use raftkv_protocol::{RangePage, Revision};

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
            let text = HeaderValue::try_from(utc(as_of_us)).expect("digits are a header value");
            fields.insert(HeaderName::from_static("raftkv-read-time"), text);
        }
    }
}

/// Formats a time as in RFC 3339, with milliseconds.
pub(super) fn utc(since_1970_us: u64) -> String {
    let (seconds, ms) = (since_1970_us / 1_000_000, since_1970_us / 1000 % 1000);
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    let (year, month, day) = date(days);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Converts days since 1970-01-01 to year, month and day. The calculation begins in March, so that a leap day
/// is the last day of its year.
fn date(days: u64) -> (u64, u64, u64) {
    // Days from 0000-03-01 to 1970-01-01, and in 400 years.
    let days = days + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months + 2) / 5 + 1;
    let month = if months < 10 { months + 3 } else { months - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_written_as_in_rfc_3339() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00.007Z"),
            (951_782_400, "2000-02-29T00:00:00.007Z"),
            (951_868_800, "2000-03-01T00:00:00.007Z"),
            (1_767_225_599, "2025-12-31T23:59:59.007Z"),
            (4_107_542_400, "2100-03-01T00:00:00.007Z"),
        ] {
            assert_eq!(utc(seconds * 1_000_000 + 7_999), expected);
        }
    }
}
