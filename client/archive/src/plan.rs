//! Decisions about the files of an archive: which points they restore, which of them an extract reads, and which can
//! be deleted.

use std::fmt;
use std::ops::Range;

use raftkv_protocol::{Revision, format_utc};

use super::clock::Setback;
use super::format::{Header, Name, Trailer};
use super::storage::{ALL, PAGE_FILES};

/// A restorable state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The last revision in the state.
    pub revision: Revision,
    /// Time in microseconds since 1970.
    pub time_us: u64,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (revision {})", format_utc(self.time_us), self.revision)
    }
}

/// A place at which the clock has passed a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass {
    /// Time in microseconds since 1970.
    pub(crate) time_us: u64,
    pub(crate) revision: Revision,
    /// The number of the first segment that ends after the place.
    pub(crate) later: u64,
}

/// A requested state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last restorable state.
    Newest,
    /// The state right after this revision.
    Revision(Revision),
    /// The state at this time, in microseconds since 1970.
    Time(u64),
    /// The state at a time whose place is known. Times need not ascend, so only a place can select files.
    Pass(Pass),
}

impl Target {
    /// Returns whether the target is the state of this backup or a later one.
    pub(crate) fn is_from(self, backup: &Trailer) -> bool {
        match self {
            Target::Newest => true,
            Target::Revision(revision) => revision >= backup.revision,
            Target::Time(time_us) => time_us >= backup.time_us,
            // The time of a backup is rounded down, so it can precede the last change in it.
            Target::Pass(pass) => {
                pass.later > backup.number && pass.revision >= backup.revision
                    || pass.time_us == backup.time_us
            }
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Newest => f.write_str("the newest state"),
            Target::Revision(revision) => write!(f, "revision {revision}"),
            Target::Time(time_us) | Target::Pass(Pass { time_us, .. }) => {
                write!(f, "the state of {}", format_utc(*time_us))
            }
        }
    }
}

impl Trailer {
    pub(crate) fn point(&self) -> Point {
        Point {
            revision: self.revision,
            time_us: self.time_us,
        }
    }
}

/// A full backup, and the last of the segments that follow it without a gap or an unusable file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) backup: Trailer,
    pub(crate) last: Header,
}

impl Chain {
    /// `None` if the segments end before the revision of the backup.
    pub(crate) fn new(mut backup: Trailer, last: Header, setbacks: &[Setback]) -> Option<Chain> {
        let numbers = backup.number + 1..=last.number;
        if !setbacks
            .iter()
            .any(|setback| numbers.contains(&setback.0.segment))
        {
            // The segment that gave the backup its time can be lost.
            backup.time_us = backup.time_us.min(last.time_us);
        }
        (last.through.revision >= backup.revision).then_some(Chain { backup, last })
    }

    pub(crate) fn end(&self) -> Point {
        Point {
            revision: self.last.through.revision,
            time_us: self.last.time_us,
        }
    }

    /// `newest` is the highest number of any file.
    fn reaches(&self, target: Target, newest: u64) -> bool {
        match target {
            Target::Newest => self.last.number == newest,
            Target::Revision(revision) => revision <= self.end().revision,
            Target::Time(time_us) => time_us <= self.end().time_us,
            Target::Pass(pass) => pass.revision <= self.end().revision && pass.later <= self.last.number + 1,
        }
    }
}

/// The first and last point of each restorable interval. Gaps and unusable files lie between them.
pub(crate) fn intervals(chains: &[Chain]) -> Vec<(Point, Point)> {
    let groups = chains.chunk_by(|one, next| one.last.number == next.last.number);
    groups
        .map(|group| (group[0].backup.point(), group[0].end()))
        .collect()
}

/// The part of an archive whose segments are listed. A month can have a million of them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    All,
    /// From the last full backup before the target on.
    From(Target),
    /// Like [`Scope::From`], for a reader that needs nothing after the target.
    Around(Target),
}

impl Scope {
    /// The numbers of the segments.
    pub(crate) fn numbers(self, backups: &[Trailer], setbacks: &[Setback]) -> Range<u64> {
        let (Scope::From(target) | Scope::Around(target)) = self else {
            return ALL;
        };
        let Some(first) = last_before(target, backups, setbacks) else {
            return ALL;
        };
        // The first segments of the next backup can still precede the target, so the one after that is the end.
        let end = backups
            .iter()
            .filter(|backup| backup.number > first.number)
            .nth(1);
        let is_in_order = setbacks.is_empty() && backups.is_sorted_by_key(|backup| backup.time_us);
        let end = end.filter(|_| is_in_order && matches!(self, Scope::Around(_)));
        first.number..end.map_or(ALL.end, |backup| backup.number)
    }
}

/// The last backup before the clock has first passed the target.
pub(crate) fn last_before<'a>(
    target: Target,
    backups: &'a [Trailer],
    setbacks: &[Setback],
) -> Option<&'a Trailer> {
    let covers = |setback: &&Setback| matches!(target, Target::Time(time_us) if setback.covers(time_us));
    let end = setbacks
        .iter()
        .find(covers)
        .map_or(u64::MAX, |setback| setback.0.segment);
    backups
        .iter()
        .take_while(|backup| backup.number < end && target.is_from(backup))
        .last()
}

/// Selects the chain with the fewest changes before the target. `chains` ascend.
pub(crate) fn choose(chains: &[Chain], target: Target, newest: u64) -> Result<Chain, Box<Unusable>> {
    let is_begun = |chain: &&Chain| target.is_from(&chain.backup);
    let mut begun = chains.iter().rev().filter(is_begun);
    if let Some(chain) = begun.clone().find(|chain| chain.reaches(target, newest)) {
        return Ok(*chain);
    }
    let later = chains.iter().find(|chain| !is_begun(chain));
    Err(Box::new(Unusable {
        target,
        before: begun.next().map(Chain::end),
        after: later.map(|chain| chain.backup.point()),
        cause: None,
    }))
}

/// A target that cannot be restored, with the nearest points that can.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unusable {
    pub(crate) target: Target,
    pub(crate) before: Option<Point>,
    pub(crate) after: Option<Point>,
    /// A missing or damaged file between the two points.
    pub(crate) cause: Option<(Name, &'static str)>,
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} cannot be restored: ", self.target)?;
        match (self.cause, self.before, self.after) {
            (Some((name, reason)), ..) => write!(f, "{name} is unusable, because {reason}")?,
            (None, None, None) => f.write_str("the archive has no complete full backup yet")?,
            (None, None, Some(_)) => f.write_str("the archive begins later")?,
            (None, Some(_), Some(_)) => f.write_str("it lies in a gap of the archive")?,
            (None, Some(_), None) if self.target == Target::Newest => {
                f.write_str("no full backup follows the last gap")?;
            }
            (None, Some(_), None) => f.write_str("the archive ends earlier")?,
        }
        let advice = "use --at or --revision";
        match (self.before, self.after) {
            (Some(before), Some(after)) => write!(
                f,
                "; the nearest usable points are {before} and {after}: {advice}"
            ),
            (Some(point), None) | (None, Some(point)) => {
                write!(f, "; the nearest usable point is {point}: {advice}")
            }
            (None, None) if self.cause.is_some() => {
                write!(f, "; no other point is usable: {}", super::error::NEW_BACKUP)
            }
            (None, None) => Ok(()),
        }
    }
}

/// The part of the `needed` segments that a check lists. It begins at `next`, or again at the first one.
pub(crate) fn window(needed: Range<u64>, next: u64) -> Range<u64> {
    let start = if needed.contains(&next) {
        next
    } else {
        needed.start
    };
    start..needed.end.min(start + PAGE_FILES)
}

/// The first of the `expected` numbers that their ascending listing lacks.
pub(crate) fn first_missing(mut expected: Range<u64>, mut listed: impl Iterator<Item = u64>) -> Option<u64> {
    expected.find(|number| listed.next() != Some(*number))
}

/// The lowest number of the files that the times from `keep_from_us` on need; `None`: all of them. `backups` are the
/// usable ones, ascending.
///
/// The search ends where the clock first passed `keep_from_us`, so that a wrong early time cannot end the backups before
/// it. Times after `present_us` are wrong, and would keep all later files until they come.
pub(crate) fn first_kept(
    (backups, setbacks): (&[Trailer], &[Setback]),
    keep_from_us: u64,
    present_us: u64,
) -> Option<u64> {
    let is_kept = |time_us: u64| keep_from_us < time_us && time_us <= present_us;
    let passed = setbacks.iter().find(|setback| is_kept(setback.latest_us()));
    let end = passed.map_or(u64::MAX, |setback| setback.0.segment);
    // If even the first backup is in the future, the present itself can be wrong.
    let mut first = backups.first().filter(|first| first.time_us <= keep_from_us)?;
    for backup in backups
        .iter()
        .take_while(|backup| backup.number < end && !is_kept(backup.time_us))
    {
        if (first.time_us..=keep_from_us).contains(&backup.time_us) {
            first = backup;
        }
    }
    Some(first.number)
}
