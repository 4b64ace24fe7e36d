//! Decides which state belongs to a time, from the places at which the clocks of the leaders have passed it.
//!
//! A time has the state at which a clock showed it. If clocks showed it at different revisions, it is refused. If none
//! did, it has the state at which the clock skipped it, as in an outage, unless a setback contradicts that outage.

use std::collections::BTreeSet;
use std::fmt;

use raftkv_protocol::{Revision, format_utc};

use super::clock::{Clock, Interval, Setback, origin_us};
use super::format::Segment;
use super::plan::Pass;

/// The places at which the clock has passed one time.
#[derive(Debug, Default)]
pub(crate) struct Passes {
    time_us: u64,
    shown: Vec<Pass>,
    skipped: Vec<Interval>,
    /// True if the clock has also passed the time in a gap, or in an unusable file.
    pub(crate) is_partial: bool,
    setbacks: Vec<Setback>,
}

impl Passes {
    pub(crate) fn new(time_us: u64, recorded: &[Setback]) -> Passes {
        Passes {
            time_us,
            setbacks: recorded.to_vec(),
            ..Passes::default()
        }
    }

    /// Takes the next segment of `clock`. Returns whether only a recorded setback can lead to a further pass.
    pub(crate) fn take(&mut self, clock: &mut Clock, segment: &Segment) -> bool {
        let (time_us, header) = (self.time_us, segment.header);
        let mut is_archived = clock.leads_to(&header);
        for interval in clock.take(segment) {
            self.setbacks.extend(interval.setback());
            let (is_shown, is_crossed) = (interval.shows(time_us), interval.crosses(time_us));
            if !std::mem::replace(&mut is_archived, true) {
                self.is_partial |= is_shown || is_crossed;
            } else if is_shown {
                self.shown.push(self.pass(interval.revision, interval.segment));
            } else if is_crossed {
                self.skipped.push(interval);
            }
        }
        let Some(last) = clock.last() else { return false };
        if last.time_us == time_us && segment.body.sample.is_some() {
            self.shown
                .push(self.pass(header.through.revision, header.number + 1));
            return true;
        }
        // A clock that has jumped forward by mistake can return until the right one reaches the time.
        let can_return =
            |skip: &Interval| origin_us(skip.from) + i128::from(last.log_time_us) <= time_us.into();
        last.time_us > time_us && !self.skipped.last().is_some_and(can_return)
    }

    fn pass(&self, revision: Revision, later: u64) -> Pass {
        let time_us = self.time_us;
        Pass {
            time_us,
            revision,
            later,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.shown.len() + self.skipped.len()
    }

    /// Returns whether the clock has shown the time, and nothing else was found.
    pub(crate) fn is_plain(&self) -> bool {
        !self.shown.is_empty() && self.skipped.is_empty() && !self.is_partial
    }

    pub(crate) fn is_only_skipped(&self) -> bool {
        self.shown.is_empty() && !self.skipped.is_empty()
    }

    /// Returns whether the clock of another time shows that this jump was no outage around the time.
    fn is_contradicted(&self, skip: &Interval) -> bool {
        let by = |other, at: u64| origin_us(other) + i128::from(at);
        self.setbacks.iter().any(
            |Setback(other)| match other.to.log_time_us < skip.to.log_time_us {
                true => by(other.from, skip.from.log_time_us) > self.time_us.into(),
                false => by(other.to, skip.to.log_time_us) <= self.time_us.into(),
            },
        )
    }

    /// The place of the state, with a warning if the clock has jumped across the time.
    pub(crate) fn decide(&self) -> Result<(Pass, Option<String>), Unclear> {
        let skipped = self
            .skipped
            .iter()
            .map(|skip| self.pass(skip.revision, skip.segment));
        let passes = match self.shown.is_empty() {
            true => Vec::from_iter(skipped),
            false => self.shown.clone(),
        };
        let revisions = BTreeSet::from_iter(passes.iter().map(|pass| pass.revision));
        let refused = |reason| Unclear {
            time_us: self.time_us,
            reason,
            revisions: revisions.clone(),
        };
        let pass = *passes
            .first()
            .ok_or_else(|| refused("has not shown this time in a usable file"))?;
        if revisions.len() > 1 || self.is_partial {
            return Err(refused("was set back, and has passed this time more than once"));
        }
        let warning = match self.skipped.first().filter(|_| self.shown.is_empty()) {
            Some(skip) if self.is_contradicted(skip) => {
                return Err(refused("has skipped this time, and was wrong before or after that"));
            }
            Some(skip) => Some(format!(
                "the leader's clock skipped from {} to {}. The extract has the state before that, which is right if \
                 the cluster had no leader meanwhile. If a clock was set, use --revision",
                format_utc(skip.from.time_us),
                format_utc(skip.to.time_us)
            )),
            None => self.setbacks.iter().find(|setback| setback.covers(self.time_us)).map(|setback| {
                format!("the leader's clock {setback}. The extract has the only state at which it showed the time")
            }),
        };
        Ok((pass, warning))
    }
}

/// A time that has no certain state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unclear {
    time_us: u64,
    reason: &'static str,
    /// The revisions at which the clock has passed it.
    pub(crate) revisions: BTreeSet<Revision>,
}

impl fmt::Display for Unclear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (time, reason) = (format_utc(self.time_us), self.reason);
        write!(
            f,
            "the state of {time} cannot be restored: the leader's clock {reason}"
        )?;
        if !self.revisions.is_empty() {
            let revisions = Vec::from_iter(self.revisions.iter().map(Revision::to_string));
            write!(f, " (at revision {})", revisions.join(" and "))?;
        }
        f.write_str("; find the revision with kvctl archive log, and use --revision")
    }
}
