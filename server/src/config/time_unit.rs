//! Parsers of flags that are times: a number in the unit of the flag, or a duration such as `24h`.

use std::ops::RangeInclusive;
use std::time::Duration;

use raftkv_protocol::parse_duration;

pub(super) fn seconds(text: &str) -> Result<u64, String> {
    count(text, Duration::from_secs(1), "seconds")
}

pub(super) fn hours(text: &str) -> Result<u64, String> {
    count(text, Duration::from_secs(3600), "hours")
}

pub(super) fn milliseconds(allowed: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| match count(text, Duration::from_millis(1), "milliseconds")? {
        count if allowed.contains(&count) => Ok(count),
        count => Err(format!("{count} is not in {allowed:?}")),
    }
}

fn count(text: &str, unit: Duration, units: &str) -> Result<u64, String> {
    let of_duration = || {
        let (time, unit) = (parse_duration(text).ok()?.as_nanos(), unit.as_nanos());
        u64::try_from(time / unit)
            .ok()
            .filter(|_| time.is_multiple_of(unit))
    };
    let count = text.parse().ok().or_else(of_duration);
    count.ok_or_else(|| format!("expected whole {units}, as a number or with a unit such as 30s or 24h"))
}
