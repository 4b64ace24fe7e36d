//! Damaged segments that can be cut, because the LSM store has all their entries.
//!
//! This is an ordinary cut (R48): the header of the next segment has the hard state, so the node forgets no vote, and
//! no entry that its state lacks. The newest segment is never cut.

use std::collections::VecDeque;
use std::io::ErrorKind;

use raftkv_protocol::NodeId;
use raftkv_raft::Index;
use raftkv_raft::simulation::{mark, mutant};

use super::append::Log;
use super::error::{LogError, io_error};
use super::made;
use super::names::{self, FileKind};
use super::reader::LogReader;
use super::recovery::{replay_newest, replay_sealed, segment_numbers, take_headers};
use super::replay::Replay;
use crate::disk::Disk;

/// Damage in a segment that is no longer written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDamage {
    /// The damage, with the name of its file.
    pub cause: String,
    /// The segment is gone after a cut of the entries up to this one.
    pub through: Index,
}

#[cfg(feature = "simulation")]
impl LogDamage {
    /// Lets the simulator report damage that it has made up.
    #[must_use]
    pub fn new(cause: String, through: Index) -> LogDamage {
        LogDamage { cause, through }
    }
}

impl<D: Disk> LogReader<D> {
    /// Locates the damage that has caused a read error; `None`: it is no damage, or no later segment has entries.
    #[must_use]
    pub fn damage(&self, error: &LogError) -> Option<LogDamage> {
        let is_lost = |kind| matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::NotFound);
        let file = match error {
            LogError::Damaged { file, .. } => file,
            LogError::Io { file, source, .. } if is_lost(source.kind()) => file,
            _ => return None,
        };
        let FileKind::Segment(number) = names::kind(file)? else {
            return None;
        };
        let through = self
            .index
            .read(|index| index.first_from(number + 1))?
            .previous()?;
        let cause = error.reason();
        Some(LogDamage { cause, through })
    }
}

impl<D: Disk> Log<D> {
    /// Durably removes the segments through the newest damaged or missing one, if the rest is intact and has all
    /// entries after `flushed`. For a log that [`Log::open`] has refused as damaged. Returns the damage, or `None` if
    /// nothing was changed.
    ///
    /// # Errors
    /// Those of [`Log::open`] for the segments that would remain.
    pub fn cut_damaged(disk: &D, node: NodeId, flushed: Index) -> Result<Option<LogDamage>, LogError> {
        Log::cut_damaged_by(disk, node, flushed, |name| disk.remove(name))
    }

    /// Like [`Log::cut_damaged`], with another way to remove a file.
    pub fn cut_damaged_by(
        disk: &D,
        node: NodeId,
        flushed: Index,
        remove: impl Fn(&str) -> std::io::Result<()>,
    ) -> Result<Option<LogDamage>, LogError> {
        let Some((damage, numbers)) = Log::find_cut(disk, node, flushed)? else {
            return Ok(None);
        };
        for number in numbers {
            let name = names::segment(number);
            remove(&name).map_err(io_error("removing", &name))?;
            disk.sync_directory()
                .map_err(io_error("syncing the directory of", &name))?;
        }
        mark("log: damaged segment cut at a start");
        Ok(Some(damage))
    }

    /// Returns whether [`Log::cut_damaged`] would cut something, and changes no file.
    ///
    /// # Errors
    /// Those of [`Log::cut_damaged`], except for damage and missing files: no cut cures those of the newest segment.
    pub fn can_cut_damaged(disk: &D, node: NodeId, flushed: Index) -> Result<bool, LogError> {
        match Log::find_cut(disk, node, flushed) {
            Err(LogError::Damaged { .. } | LogError::Lost { .. } | LogError::NewestLost { .. }) => Ok(false),
            found => found.map(|cut| cut.is_some()),
        }
    }

    /// The damage that a cut would remove, and the numbers of the segments to remove.
    fn find_cut(disk: &D, node: NodeId, flushed: Index) -> Result<Option<(LogDamage, Vec<u64>)>, LogError> {
        let mut numbers = segment_numbers(disk)?;
        made::check(disk, numbers.last().copied())?;
        let mut segments = VecDeque::new();
        let mut damage = damage_of(take_headers(disk, node, &mut numbers.clone(), &mut segments))?;
        let segments = Vec::from(segments);
        let (Some(mut first), Some(newest)) = (segments.first(), segments.last()) else {
            return Ok(None);
        };
        let mut replay = Replay::new(&first.header);
        for pair in segments.windows(2) {
            if let Some(found) = damage_of(replay_sealed(disk, &mut replay, &pair[0], &pair[1]))? {
                (damage, first) = (Some(found), &pair[1]);
                replay = Replay::new(&first.header);
            }
        }
        replay_newest(disk, &mut replay, newest)?;
        let through = replay.outline.base().index;
        let is_covered = through <= flushed || mutant("damaged_log_cut_above_the_flush");
        numbers.retain(|number| *number < first.header.number);
        let cause = damage.filter(|_| is_covered);
        Ok(cause.map(|cause| (LogDamage { cause, through }, numbers)))
    }
}

/// The description of the damage, if that is the result.
fn damage_of(result: Result<(), LogError>) -> Result<Option<String>, LogError> {
    match result {
        Err(error @ LogError::Damaged { .. }) => Ok(Some(error.reason())),
        other => other.map(|()| None),
    }
}
