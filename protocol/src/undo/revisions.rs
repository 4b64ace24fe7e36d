//! A set of revisions, and its text.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::Serialize;

use crate::{ErrorCode, Failure, Revision};

/// A set of revisions. Its text lists single revisions and ranges, such as `7,9-12`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Revisions(
    /// The first and last revision of each range. They ascend, and neither overlap nor touch.
    Vec<(Revision, Revision)>,
);

impl Revisions {
    /// Returns whether the set has no revision.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ranges of consecutive revisions, ascending.
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = RangeInclusive<Revision>> {
        self.0.iter().map(|&(first, last)| first..=last)
    }

    /// From the lowest to the highest revision; `None` for an empty set.
    #[must_use]
    pub fn bounds(&self) -> Option<RangeInclusive<Revision>> {
        Some(self.0.first()?.0..=self.0.last()?.1)
    }
}

impl From<Revision> for Revisions {
    fn from(revision: Revision) -> Revisions {
        Revisions(vec![(revision, revision)])
    }
}

impl Extend<RangeInclusive<Revision>> for Revisions {
    fn extend<I: IntoIterator<Item = RangeInclusive<Revision>>>(&mut self, ranges: I) {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        self.0.extend(ranges.map(RangeInclusive::into_inner));
        self.0.sort();
        self.0.dedup_by(|(first, last), (_, end)| {
            let touches = first.0 <= end.0.saturating_add(1);
            if touches {
                *end = (*last).max(*end);
            }
            touches
        });
    }
}

impl Extend<Revision> for Revisions {
    fn extend<I: IntoIterator<Item = Revision>>(&mut self, revisions: I) {
        self.extend(revisions.into_iter().map(|revision| revision..=revision));
    }
}

impl FromStr for Revisions {
    type Err = Failure;

    /// Parses a list of the revisions of changes, in any order.
    fn from_str(text: &str) -> Result<Revisions, Failure> {
        let ranges: Result<Vec<_>, String> = text.split(',').map(parse_range).collect();
        let mut revisions = Revisions::default();
        revisions.extend(ranges.map_err(|problem| Failure::new(ErrorCode::BadRequest, problem))?);
        Ok(revisions)
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<Revision>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse::<u64>(), last.trim().parse::<u64>()) {
        (Ok(first @ 0..=1), Ok(_)) => Err(format!(
            "revision {first} has no changes; the first change of a store has revision 2"
        )),
        (Ok(first), Ok(last)) if first > last => Err(format!("write {first}-{last} as {last}-{first}")),
        (Ok(first), Ok(last)) => Ok(Revision(first)..=Revision(last)),
        _ => Err("give a revision, or a list of revisions such as 7,9-12".to_owned()),
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if place == 0 { "" } else { "," })?;
            if last != first {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_sorted_and_joined() {
        for (text, expected) in [
            ("7", "7"),
            ("7,9-12", "7,9-12"),
            ("12, 7,8,10-11,7-7", "7-8,10-12"),
            ("2-20,5-6,22", "2-20,22"),
            (
                "18446744073709551615,3-18446744073709551615",
                "3-18446744073709551615",
            ),
        ] {
            assert_eq!(text.parse::<Revisions>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn a_wrong_list_is_refused_with_the_fix() {
        for (text, advice) in [
            ("", "such as"),
            ("7,", "such as"),
            ("7-", "such as"),
            ("-7", "such as"),
            ("7..9", "such as"),
            ("7-8-9", "such as"),
            ("9-7", "as 7-9"),
            ("1-5", "revision 2"),
            ("0", "revision 2"),
        ] {
            let message = text.parse::<Revisions>().unwrap_err().message;
            assert!(message.contains(advice), "{text}: {message}");
        }
    }
}
