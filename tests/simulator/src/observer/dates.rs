//! Checks of the times and authors that clients are told (I64).
//!
//! A leader stamps an entry at the moment when the observer first sees it. Log time never runs faster than the fastest
//! clock, and a node that has applied the entry knows at least that time. That bounds every time in an answer, whatever
//! has failed in between.

use raftkv_protocol::{Author, Change, Command, decode_command};
use raftkv_raft::EntryKind;

use super::{Observer, ProposalId, Undecided};
use crate::queue::Micros;
use crate::world::starts::WORLD_BEGINS_US;

/// The error of a time of day. A leader records its clock when that is off by 0.1 s, and history dates the changes of
/// 0.1 s together.
const TOLERANCE_US: Micros = 201_000;

/// The error of the simulated clocks over several terms, and of a time in whole milliseconds.
const ROUNDING_US: Micros = 1_100;

impl Undecided {
    /// Returns whether the entry got its log time when it first appeared. Promises, trims and notes of an archive can get
    /// theirs before the poll that writes them.
    pub(super) fn shows_its_time(&self) -> bool {
        self.entry.kind == EntryKind::Command
            && !matches!(
                decode_command(&self.entry.payload),
                Ok(Command::RenewLeases { .. } | Command::KeepHistoryFrom { .. } | Command::Admin(_))
            )
    }
}

impl Observer {
    /// Records the author of a write.
    pub(crate) fn author_named(&mut self, proposal: ProposalId, author: Option<&Author>) {
        self.authors.insert(proposal, author.cloned());
    }

    /// Returns the committed entry that has made a revision.
    fn maker_of(&self, revision: u64) -> Option<&Undecided> {
        let index = *self.model.indices_at(revision).start();
        self.decided_entries
            .get(index as usize - 1)
            .filter(|_| revision > 1)
    }

    /// Returns the time at which a revision was made, if all clocks have been true so far and no recovery has shifted it.
    fn made_at(&self, revision: u64) -> Option<Micros> {
        let clocks = &self.timekeeping;
        let is_known =
            self.leaps.is_empty() && !clocks.may_be_fast(0, self.now) && !clocks.may_be_slow(0, self.now);
        let maker = self.maker_of(revision)?;
        (is_known && maker.shows_its_time()).then_some(maker.since)
    }

    fn tolerance_us(&self) -> Micros {
        TOLERANCE_US + 2 * self.timekeeping.drift_us(self.now)
    }

    /// Returns the least time until a deadline that a node can report now, if it has applied the entry at `index`.
    pub(super) fn min_remaining_ms(&self, deadline_us: u64, index: u64) -> u64 {
        let mut applied = self.decided_entries.iter().take(index as usize).rev();
        let last = applied.find(|decided| decided.shows_its_time());
        let is_timed =
            |last: &&Undecided| self.leaps.is_empty() && !self.timekeeping.may_be_fast(last.since, self.now);
        last.filter(is_timed).map_or(0, |last| {
            let passed_us = self.now - last.since;
            let latest_us = last.entry.stamp.log_time_us + passed_us + self.timekeeping.drift_us(passed_us);
            deadline_us.saturating_sub(latest_us + ROUNDING_US) / 1000
        })
    }

    /// Checks the remaining time of a key's record at revision `at`, from a node that has applied revision `applied`.
    pub(super) fn check_remaining(
        &self,
        key: &[u8],
        (at, applied): (u64, u64),
        remaining_ms: Option<u64>,
    ) -> Result<(), String> {
        let possible = self.model.deadline_at(key, at).map(|deadline_us| {
            let index = *self.model.indices_at(applied).start();
            let max_ms = deadline_us.saturating_sub(self.model.log_time_of(applied)) / 1000;
            self.min_remaining_ms(deadline_us, index)..=max_ms
        });
        match (&possible, remaining_ms) {
            (None, None) => Ok(()),
            (Some(possible), Some(remaining_ms)) if possible.contains(&remaining_ms) => Ok(()),
            _ => Err(format!(
                "{} as of revision {at} has {possible:?} ms left",
                key.escape_ascii()
            )),
        }
    }

    /// Checks that a revision was the latest one `ago_ms` ago. The read has begun after revision `floor` was made.
    pub(super) fn check_age(&self, revision: u64, ago_ms: u64, floor: u64) -> Result<(), String> {
        let (ago_us, tolerance_us) = (ago_ms * 1000, self.tolerance_us());
        let made_us = self.made_at(revision);
        let replaced_us = self.made_at(revision + 1).filter(|_| revision < floor);
        let is_too_new = made_us.is_some_and(|made_us| made_us + ago_us > self.now + tolerance_us);
        let is_too_old = (replaced_us.zip(self.made_at(floor)))
            .is_some_and(|(replaced_us, begun_us)| replaced_us + ago_us + tolerance_us < begun_us);
        match is_too_new || is_too_old {
            true => Err(format!(
                "revision {revision} was the latest one from {made_us:?} to {replaced_us:?} us"
            )),
            false => Ok(()),
        }
    }

    /// Checks the time and the author of a change. History has neither for a change before its oldest revision.
    pub(super) fn check_origin(&self, change: &Change) -> Result<(), String> {
        let revision = change.revision.0;
        if let Some((made_us, time_us)) = self.made_at(revision).zip(change.time_us)
            && time_us.abs_diff(WORLD_BEGINS_US + made_us) > self.tolerance_us()
        {
            return Err(format!("revision {revision} was made at {made_us} us"));
        }
        let Some(Undecided { entry, .. }) = self.maker_of(revision) else {
            return Ok(());
        };
        let proposal = ProposalId::of(&entry.payload, &entry.stamp);
        let mut results = self.model.done(proposal).iter();
        // What expires before the command of an entry has no author.
        let is_of_command =
            results.any(|done| done.index == entry.id.index.get() && done.revision_before < revision);
        let expected = match self.authors.get(&proposal) {
            _ if !is_of_command => None,
            Some(author) => author.as_ref().map(Author::name),
            None => return Ok(()),
        };
        let is_trimmed = change.author.is_none() && revision <= self.oldest_kept_anywhere();
        match change.author.as_deref() == expected || is_trimmed {
            true => Ok(()),
            false => Err(format!("the author of revision {revision} is {expected:?}")),
        }
    }
}
