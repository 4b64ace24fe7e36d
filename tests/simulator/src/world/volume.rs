//! The space of a machine's disk. The disk has one size, and the node shares it with another program. What the node
//! measures, and which of its writes fail, both follow from that.

use raftkv_log::disk::SimulatedDisk;
use raftkv_replica::{Input, Measurement};

use super::{Machine, ProcessId, World};

/// The size of a disk that no node can fill with its own data.
const LARGE_BYTES: u64 = 1 << 40;

/// The size of a disk, and the part of it that the other program has taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Volume {
    size_bytes: u64,
    taken_bytes: u64,
}

impl Volume {
    /// Gives a new disk its size; `None`: it is large. A large disk counts its files only once another program fills
    /// it, because counting takes time at each write.
    pub(super) fn of(disk: &SimulatedDisk, size_bytes: Option<u64>) -> Volume {
        if let Some(size_bytes) = size_bytes {
            disk.set_volume(size_bytes, 0);
        }
        Volume {
            size_bytes: size_bytes.unwrap_or(LARGE_BYTES),
            taken_bytes: 0,
        }
    }
}

impl Machine {
    fn change_volume(&mut self, size_bytes: u64, taken_bytes: u64) {
        self.volume = Volume {
            size_bytes,
            taken_bytes,
        };
        self.disk.set_volume(size_bytes, taken_bytes);
    }

    /// The other program takes or returns space, so that this much is free if the node's own files allow it.
    pub(super) fn leave_free(&mut self, free_bytes: u64) {
        self.change_volume(self.volume.size_bytes, 0);
        let taken_bytes = self.disk.room_bytes().saturating_sub(free_bytes);
        self.change_volume(self.volume.size_bytes, taken_bytes);
    }

    /// An operator removes the files of the other program, and enlarges a small disk.
    pub(super) fn make_room(&mut self) {
        if self.volume.taken_bytes > 0 || self.volume.size_bytes < LARGE_BYTES {
            self.change_volume(LARGE_BYTES, 0);
        }
    }

    pub(super) fn measure(&self) -> Measurement {
        Measurement {
            volume_bytes: self.volume.size_bytes,
            ..Measurement::of_free(self.disk.room_bytes())
        }
    }
}

impl World {
    pub(super) fn measure_space(&mut self, id: ProcessId) {
        self.handle(id, Input::FreeSpace(self.machines[id.slot].measure()));
    }
}
