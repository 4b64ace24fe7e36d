//! Durations and times as text, for command lines and the HTTP API.

use std::time::Duration;

use thiserror::Error;
use time::OffsetDateTime;

/// Reason why a text was refused. The message continues a sentence that begins with the text or its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DurationError {
    /// The text does not consist of numbers with units.
    #[error("is not a duration: give a number and a unit (ms, s, m, h or d), such as 500ms, 1.5s or 1h30m")]
    Invalid,
    /// The milliseconds do not fit into 64 bits.
    #[error("is too long: give a shorter duration")]
    TooLong,
}

/// Parses a sum of decimal numbers with units, such as `500ms`, `1.5s`, `1h30m` or `7d`.
///
/// # Errors
/// If the text has another form, or its milliseconds do not fit into 64 bits.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut total) = (text, Duration::ZERO);
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        total = total.saturating_add(term(number, unit).ok_or(DurationError::Invalid)?);
        if total > Duration::from_millis(u64::MAX) {
            return Err(DurationError::TooLong);
        }
        if tail.is_empty() {
            return Ok(total);
        }
        rest = tail;
    }
}

/// Multiplies a number by its unit. The product saturates, and is exact for whole numbers.
fn term(number: &str, unit: &str) -> Option<Duration> {
    let unit_ms: u32 = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    if let Ok(whole) = number.parse() {
        return Some(Duration::from_millis(whole).saturating_mul(unit_ms));
    }
    let seconds = number.parse::<f64>().ok()? * f64::from(unit_ms) / 1000.0;
    Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

/// Formats a duration in its largest unit and the next one, rounded down, such as `45s`, `1h30m` or `7d`.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let ((large, large_unit), (small, small_unit)) = match seconds {
        0..60 => return format!("{seconds}s"),
        60..3_600 => ((60, 'm'), (1, 's')),
        3_600..86_400 => ((3_600, 'h'), (60, 'm')),
        86_400.. => ((86_400, 'd'), (3_600, 'h')),
    };
    match seconds % large / small {
        0 => format!("{}{large_unit}", seconds / large),
        rest => format!("{}{large_unit}{rest}{small_unit}", seconds / large),
    }
}

/// Formats a time as in RFC 3339, with milliseconds. Times after the year 9999 become its last moment.
#[must_use]
pub fn format_utc(since_1970_us: u64) -> String {
    const END_OF_9999_US: u64 = 253_402_300_799_999_999;
    let time = OffsetDateTime::UNIX_EPOCH + Duration::from_micros(since_1970_us.min(END_OF_9999_US));
    let (hour, minute, second, ms) = time.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", time.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_sum_of_numbers_with_units() {
        for (text, ms) in [
            ("0s", 0),
            ("500ms", 500),
            ("0.3s", 300),
            (".5s", 500),
            ("2.s", 2_000),
            ("1h30m", 5_400_000),
            ("1.5s1m1m", 121_500),
            ("7d", 604_800_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse_duration("0.25ms"), Ok(Duration::from_micros(250)));
        for text in [
            "", "2", "s", ".s", "-1s", "2 s", "2y", "1h30", "1.2.3s", "1e3s", "1\u{e9}",
        ] {
            assert_eq!(parse_duration(text), Err(DurationError::Invalid), "{text}");
        }
        for text in [
            "18446744073709551615d",
            "18446744073709551615ms1ms",
            "9999999999999999999999h",
        ] {
            assert_eq!(parse_duration(text), Err(DurationError::TooLong), "{text}");
        }
    }

    #[test]
    fn a_duration_is_written_in_at_most_two_units_and_rounded_down() {
        assert_eq!(
            [0, 59, 60, 3_599, 3_659, 5_400, 86_399, 604_800, 608_461]
                .map(|seconds| format_duration(Duration::from_secs(seconds))),
            ["0s", "59s", "1m", "59m59s", "1h", "1h30m", "23h59m", "7d", "7d1h"]
        );
    }

    #[test]
    fn times_are_written_as_in_rfc_3339() {
        assert_eq!(format_utc(7_999), "1970-01-01T00:00:00.007Z");
        assert_eq!(format_utc(951_782_400_000_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(format_utc(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
