//! The active segment, and the creation of the next one.

use std::io::ErrorKind;

use raftkv_raft::simulation::planted;

use super::error::{LogError, io_error};
use super::format::{BLOCK_BYTES, Origin};
use super::lead::Lead;
use super::names;
use super::spare::{MADE_IN_A_HURRY_BYTES, Spare, SparePool, zero_filled};
use crate::disk::{Disk, DiskFile};

/// An open segment.
#[derive(Debug)]
pub(super) struct Segment<F> {
    pub(super) number: u64,
    pub(super) name: String,
    pub(super) file: F,
    /// Offset of the next batch.
    pub(super) end: u64,
    pub(super) size_bytes: u64,
}

impl<F: DiskFile> Segment<F> {
    pub(super) fn has_free_space_for(&self, bytes: u64) -> bool {
        self.end + bytes <= self.size_bytes
    }
}

/// Begins a segment with `lead` and space for a batch of `batch_bytes`. Uses a spare if one is ready,
/// otherwise a new file of normally `usual_bytes`. Lead and name are durable on return. If that file does not
/// fit, `wait` returns whether to try again.
pub(super) fn begin<D: Disk>(
    disk: &D,
    spares: &SparePool<D>,
    lead: &mut Lead,
    (usual_bytes, batch_bytes): (u64, u64),
    wait: &mut dyn FnMut() -> bool,
) -> Result<Segment<D::File>, LogError> {
    lead.fill_block();
    let number = lead.header().number;
    let sizes = SegmentSizes {
        usual_bytes,
        needed_bytes: lead.end() + batch_bytes,
    };
    // A crash before the rename leaves a spare with the new lead, and the next start assigns the same number
    // again. That start overwrites the first block. Longer leads, which only recovery writes, go into a new
    // file instead, which the next start removes.
    let spare = match lead.end() <= BLOCK_BYTES {
        true => spares.take(sizes.needed_bytes),
        false => None,
    };
    let (unfinished, origin, file, size_bytes) = match spare {
        Some(Spare {
            name,
            origin,
            size_bytes,
        }) => {
            let file = disk.open(&name).map_err(io_error("opening", &name))?;
            (name, origin, file, size_bytes)
        }
        None => loop {
            let name = names::unfinished_segment(number);
            let usual_bytes = usual_bytes.min(spares.max_new_bytes()?);
            let size_bytes = SegmentSizes { usual_bytes, ..sizes }.in_a_hurry();
            match zero_filled(disk, &name, size_bytes) {
                Err(error) if error.is_full() && remove_unfinished(disk, &name) && wait() => {}
                file => break (name, Origin::ZeroFilled, file?, size_bytes),
            }
        },
    };
    write_lead(&file, &unfinished, lead.finish(origin, size_bytes))?;
    let name = publish(disk, &unfinished, number)?;
    Ok(Segment {
        number,
        name,
        file,
        end: lead.end(),
        size_bytes,
    })
}

/// Returns whether the file is gone.
fn remove_unfinished(disk: &impl Disk, name: &str) -> bool {
    disk.remove(name)
        .err()
        .is_none_or(|error| error.kind() == ErrorKind::NotFound)
}

fn write_lead(file: &impl DiskFile, name: &str, lead: &[u8]) -> Result<(), LogError> {
    file.write_all_at(lead, 0).map_err(io_error("writing", name))?;
    planted!("X10_lead_not_synced" => return Ok(()));
    file.sync_data().map_err(io_error("syncing", name))
}

/// Durably renames a finished file to its segment's name. All segments are created here.
pub(super) fn publish<D: Disk>(disk: &D, unfinished: &str, number: u64) -> Result<String, LogError> {
    let name = names::segment(number);
    disk.rename(unfinished, &name)
        .map_err(io_error("renaming", unfinished))?;
    planted!("X10_segment_name_not_synced" => return Ok(name));
    disk.sync_directory()
        .map_err(io_error("syncing the directory of", &name))?;
    Ok(name)
}

/// Sizes that determine the length of a new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentSizes {
    pub(super) usual_bytes: u64,
    /// Size of the header and the first batches, in bytes.
    pub(super) needed_bytes: u64,
}

impl SegmentSizes {
    /// Size of a segment that a write is waiting for.
    pub(super) fn in_a_hurry(self) -> u64 {
        self.usual_bytes
            .min(MADE_IN_A_HURRY_BYTES)
            .max(self.needed_bytes.next_multiple_of(BLOCK_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_for_a_segment_gets_a_small_one() {
        let size = |usual_bytes, needed_bytes| {
            let sizes = SegmentSizes {
                usual_bytes,
                needed_bytes,
            };
            sizes.in_a_hurry()
        };
        assert_eq!(size(64 << 20, 100), 4 << 20);
        assert_eq!(size(1 << 20, 100), 1 << 20, "no larger than the usual ones");
        assert_eq!(size(64 << 20, 5 << 20), 5 << 20, "but for a large batch");
        assert_eq!(size(4096, 5000), 8192);
    }
}
