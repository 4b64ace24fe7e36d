//! Spare segment files, prepared in advance. Appends need not wait for the writing of zeros, and a file with
//! allocated and written blocks syncs nearly twice as fast as a growing one.

use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftkv_raft::simulation::planted;

use super::LogConfig;
use super::error::{LogError, io_error};
use super::format::{BLOCK_BYTES, Origin};
use super::names::{self, FileKind};
use crate::disk::{AlignedBuffer, Disk, DiskFile};

/// Size of the pieces in which a spare is written and synced, in bytes. It limits the delay of other syncs on
/// the same disk.
const PIECE_BYTES: u64 = 256 << 10;

/// Maximum size of a segment created while a write waits for it, unless its first batch is larger. Filling
/// this size takes some milliseconds, a normal segment half a second. Meanwhile a spare is prepared.
pub(super) const MADE_IN_A_HURRY_BYTES: u64 = 4 << 20;

/// A new file takes at most this fraction of the free space. A full disk would fail the writes of other threads too.
const OF_FREE_SPACE: u64 = 4;

/// Spare segments of one log. All clones share one pool: another thread can call [`SparePool::prepare`] while
/// the log's thread appends.
#[derive(Clone, Debug)]
pub struct SparePool<D: Disk> {
    disk: D,
    config: LogConfig,
    spares: Arc<Mutex<Spares>>,
}

#[derive(Debug, Default)]
struct Spares {
    ready: Vec<Spare>,
    next_number: u64,
    /// Size of the largest segment or spare so far, in bytes.
    largest_bytes: u64,
    /// Free space of the active segment.
    room: Room,
}

/// Free part of a file's size.
#[derive(Clone, Copy, Debug, Default)]
struct Room {
    left: u64,
    of: u64,
}

impl Room {
    /// Is the free fraction smaller than that of `other`?
    fn is_scarcer_than(self, other: Room) -> bool {
        u128::from(self.left) * u128::from(other.of) < u128::from(other.left) * u128::from(self.of)
    }
}

/// A synced file that can become a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spare {
    pub(super) name: String,
    pub(super) origin: Origin,
    pub(super) size_bytes: u64,
}

impl<D: Disk> SparePool<D> {
    /// Creates a pool with the spares on disk. Removes incomplete files, unreadable ones, and those with another size.
    pub(super) fn open(disk: D, config: LogConfig) -> Result<SparePool<D>, LogError> {
        let mut spares = Spares::default();
        for name in disk.list().map_err(io_error("listing", "the data directory"))? {
            match names::kind(&name) {
                Some(FileKind::Unfinished) => disk.remove(&name).map_err(io_error("removing", &name))?,
                Some(FileKind::Spare(number)) => {
                    spares.next_number = spares.next_number.max(number + 1);
                    planted!("unreadable_spare_ends_the_start" => measured(&disk, &name)?);
                    let size_bytes = config.segment_size_bytes;
                    if measured(&disk, &name).ok() == Some(size_bytes) {
                        // The file may contain zeros, but that is not checked.
                        let origin = Origin::Recycled;
                        spares.ready.push(Spare {
                            name,
                            origin,
                            size_bytes,
                        });
                    } else {
                        disk.remove(&name).map_err(io_error("removing", &name))?;
                    }
                }
                Some(FileKind::Segment(_)) => {
                    // The survey has read the segments that the log needs.
                    spares.largest_bytes = spares.largest_bytes.max(measured(&disk, &name).unwrap_or(0));
                }
                None => {}
            }
        }
        spares.ready.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(SparePool {
            disk,
            config,
            spares: Arc::new(Mutex::new(spares)),
        })
    }

    /// Prepares spares up to the configured number and returns how many were created. This is slow, so call
    /// it on a thread of its own. It calls `rest` whenever the spare is filled further than the log needs at
    /// that time, to leave the disk to the log, and stops if `rest` requests it.
    ///
    /// # Errors
    /// When the disk fails. The log is not affected: without a spare it creates a segment itself.
    pub fn prepare(&self, rest: &mut dyn FnMut() -> ControlFlow<()>) -> Result<usize, LogError> {
        let mut made = 0;
        while self.spares().ready.len() < self.config.spare_segments {
            let size_bytes = self.next_size_bytes();
            if size_bytes > self.max_new_bytes()? {
                break;
            }
            let number = self.take_number();
            let (unfinished, name) = (names::unfinished_spare(number), names::spare(number));
            let filled = self.fill_in_pieces(&unfinished, size_bytes, rest);
            if !matches!(filled, Ok(ControlFlow::Continue(()))) {
                // On a full disk an incomplete spare would take space needed for data.
                let _ = self.disk.remove(&unfinished);
                return filled.map(|_| made);
            }
            self.disk
                .rename(&unfinished, &name)
                .map_err(io_error("renaming", &unfinished))?;
            let mut spares = self.spares();
            spares.largest_bytes = spares.largest_bytes.max(size_bytes);
            spares.ready.push(Spare {
                name,
                origin: Origin::ZeroFilled,
                size_bytes,
            });
            made += 1;
        }
        Ok(made)
    }

    fn fill_in_pieces(
        &self,
        name: &str,
        size_bytes: u64,
        rest: &mut dyn FnMut() -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, LogError> {
        let file = self.disk.create(name).map_err(io_error("creating", name))?;
        let mut filled = 0;
        // Filled without pauses, the first spares reduced the puts of a new cluster from 56,000/s to
        // 16,000/s.
        while filled < size_bytes {
            let piece = filled..size_bytes.min(filled + PIECE_BYTES);
            fill(&file, piece.start, piece.end).map_err(io_error("filling", name))?;
            file.sync_data().map_err(io_error("syncing", name))?;
            filled = piece.end;
            let to_fill = Room {
                left: size_bytes - filled,
                of: size_bytes,
            };
            if !self.spares().room.is_scarcer_than(to_fill) && rest().is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Size of the next spare: in a young log, twice the largest segment so far. So the zeros written never
    /// exceed the data by much, and they disturb the writes of a new cluster only little.
    fn next_size_bytes(&self) -> u64 {
        let grown = 2 * self.spares().largest_bytes.max(MADE_IN_A_HURRY_BYTES);
        grown.min(self.config.segment_size_bytes)
    }

    /// Maximum size of a new file, in whole blocks. Without a reserve there is no limit.
    pub(super) fn max_new_bytes(&self) -> Result<u64, LogError> {
        if self.config.reserve_bytes == 0 {
            return Ok(u64::MAX);
        }
        Ok(self.free_bytes()? / OF_FREE_SPACE / BLOCK_BYTES * BLOCK_BYTES)
    }

    fn free_bytes(&self) -> Result<u64, LogError> {
        let measured = self.disk.free_bytes();
        measured.map_err(io_error("measuring", "the disk's free space"))
    }

    /// Takes a spare with space for `needed_bytes`.
    pub(super) fn take(&self, needed_bytes: u64) -> Option<Spare> {
        let mut spares = self.spares();
        let fits = spares
            .ready
            .iter()
            .rposition(|spare| spare.size_bytes >= needed_bytes);
        fits.map(|at| spares.ready.remove(at))
    }

    /// Records the free space of the active segment.
    pub(super) fn note_free_space(&self, left: u64, of: u64) {
        self.spares().room = Room { left, of };
    }

    /// Turns an unneeded segment into a spare, or removes it if there are enough spares, it is unreadable, or its
    /// size differs. Durable on return.
    pub(super) fn recycle(&self, segment: &str) -> Result<(), LogError> {
        let size_bytes = self.config.segment_size_bytes;
        let is_reusable = match measured(&self.disk, segment) {
            Err(LogError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                return Ok(());
            }
            measured => measured.ok() == Some(size_bytes),
        };
        if is_reusable && self.spares().ready.len() < self.max_kept()? {
            let name = names::spare(self.take_number());
            self.disk
                .rename(segment, &name)
                .map_err(io_error("renaming", segment))?;
            self.sync_directory()?;
            self.spares().ready.push(Spare {
                name,
                origin: Origin::Recycled,
                size_bytes,
            });
            return Ok(());
        }
        self.disk.remove(segment).map_err(io_error("removing", segment))?;
        self.sync_directory()
    }

    /// Removes surplus spares if the disk has little free space.
    pub(super) fn make_room(&self) -> Result<(), LogError> {
        let max = self.max_kept()?;
        let mut spares = self.spares();
        let too_many = spares.ready.len().saturating_sub(max);
        for spare in spares.ready.drain(..too_many) {
            self.disk
                .remove(&spare.name)
                .map_err(io_error("removing", &spare.name))?;
        }
        Ok(())
    }

    /// Maximum number of spares to keep when the log frees a segment.
    fn max_kept(&self) -> Result<usize, LogError> {
        let LogConfig {
            segment_size_bytes,
            spare_segments,
            regrowth_bytes,
            reserve_bytes,
        } = self.config;
        // Twice the prepared number: between compactions a growing log takes a spare before it frees a
        // segment. If another spare is prepared in between, a lower limit would remove the freed one each
        // time.
        let min = 2 * spare_segments;
        // Segments that are removed and filled again were a third of all writes. With 256 clients, keeping
        // them raises puts from 97,000/s to 117,000/s.
        if self.free_bytes()? < reserve_bytes.saturating_add(regrowth_bytes) {
            return Ok(min);
        }
        Ok(min + (regrowth_bytes / segment_size_bytes) as usize)
    }

    fn sync_directory(&self) -> Result<(), LogError> {
        self.disk
            .sync_directory()
            .map_err(io_error("syncing", "the data directory"))
    }

    fn take_number(&self) -> u64 {
        let mut spares = self.spares();
        spares.next_number += 1;
        spares.next_number - 1
    }

    fn spares(&self) -> MutexGuard<'_, Spares> {
        // The lock is used even after a panic: the list is always consistent.
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn measured<D: Disk>(disk: &D, name: &str) -> Result<u64, LogError> {
    let file = disk.open(name).map_err(io_error("opening", name))?;
    file.len().map_err(io_error("measuring", name))
}

/// Creates a file of zeros and syncs it, but not its name. Used while a write waits.
pub(super) fn zero_filled<D: Disk>(disk: &D, name: &str, bytes: u64) -> Result<D::File, LogError> {
    let file = disk.create(name).map_err(io_error("creating", name))?;
    fill(&file, 0, bytes).map_err(io_error("filling", name))?;
    file.sync_data().map_err(io_error("syncing", name))?;
    Ok(file)
}

/// Writes zeros from `from` to `to`; the caller syncs them.
pub(super) fn fill<F: DiskFile>(file: &F, from: u64, to: u64) -> io::Result<()> {
    let mut zeros = AlignedBuffer::default();
    zeros.resize(PIECE_BYTES.min(to - from) as usize);
    let mut at = from;
    while at < to {
        let length = (to - at).min(zeros.len() as u64);
        file.write_around_cache(&zeros[..length as usize], at)?;
        at += length;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimulatedDisk;

    #[test]
    fn spares_of_a_young_log_are_small() {
        let pool = SparePool::open(SimulatedDisk::new(1), LogConfig::default()).unwrap();
        let sizes = [0, 4, 8, 20, 32, 64, 100].map(|largest_mib| {
            pool.spares().largest_bytes = largest_mib << 20;
            pool.next_size_bytes() >> 20
        });
        assert_eq!(sizes, [8, 8, 16, 40, 64, 64, 64]);
    }
}
