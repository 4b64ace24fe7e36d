//! The most that each kind of data may take of the disk.
//!
//! | data | its maximum follows | because |
//! |---|---|---|
//! | history, stored answers | the size of the leader's volume | They are trimmed through the log, for all nodes. The free space of one node must not decide that (R130). |
//! | memtables, the unflushed log, before-images | this node's free space | A lower maximum only makes this node flush earlier. |
//! | one delete, one lease | the leader's free space | A committed one must fit. |

use super::Space;

/// History may take this fraction of the volume, and each kind of stored answers the second one.
const HISTORY_OF_VOLUME: u64 = 4;
const ANSWERS_OF_VOLUME: u64 = 32;

/// While a majority is low, each of them may take this fraction of the reserve, and so may one delete.
const OF_RESERVE_WHILE_LOW: u64 = 16;

/// Stored answers may always take this space, so that the retries of the calls in progress stay safe.
const MIN_ANSWER_BYTES: u64 = 1 << 20;

/// Space that the delete of a range may take as long as a merge can free it, and the space that suffices for any delete within the rules.
pub(crate) const MIN_DELETED_BYTES: u64 = 256 << 10;
const MAX_DELETED_BYTES: u64 = 1 << 30;

/// The fraction of the reserve that a delete leaves free. Its size is an estimate, and it must not reach the floor.
const LEFT_BY_A_DELETE: u64 = 2;

/// Memtables may take this fraction of the space beyond the reserve, and at least this fraction of the reserve, or these bytes.
const MEMTABLES_OF_SPARE: u64 = 4;
const MIN_MEMTABLES_OF_RESERVE: u64 = 8;
const MIN_MEMTABLES_BYTES: u64 = 4 << 20;

/// Without space for merges, memtables may take this fraction of the floor. Their flush can need five times their size, and
/// then still fits when the node has stopped storing entries.
const LAST_MEMTABLES_OF_MIN_FREE: u64 = 5;

/// The before-images of one memtable may take this fraction of the free space beyond the reserve; at least
/// and at most these fractions of the reserve itself.
const IMAGES_OF_FREE: u64 = 4;
const MIN_IMAGES_OF_RESERVE: u64 = 32;
const MAX_IMAGES_OF_RESERVE: u64 = 4;

/// Disk space that the delete of some keys takes until the next merge: for its events, its tombstones and their index.
pub(crate) fn deleted_bytes((count, key_bytes): (u64, u64)) -> u64 {
    45 * count + key_bytes * 5 / 2
}

impl Space {
    /// The fraction `1 / parts` of the volume, or less while a majority is low.
    fn budget_bytes(&self, parts: u64) -> u64 {
        let usual = self.volume_bytes / parts;
        match self.voters.is_majority_low() {
            true => usual.min(self.facts.reserve_bytes / OF_RESERVE_WHILE_LOW),
            false => usual,
        }
    }

    /// Maximum size of history, whatever its flags allow.
    pub(crate) fn max_history_bytes(&self) -> u64 {
        self.budget_bytes(HISTORY_OF_VOLUME)
    }

    /// Maximum size of one kind of stored answers.
    pub(crate) fn max_answer_bytes(&self) -> u64 {
        self.budget_bytes(ANSWERS_OF_VOLUME).max(MIN_ANSWER_BYTES)
    }

    /// Only another program leaves too little for that. Deletes then take space, and free none.
    fn has_space_for_merges(&self) -> bool {
        self.facts.free_bytes >= self.facts.merge_bytes
    }

    /// Maximum size of the memtables, and of the log since the last flush. No measurement shows the space that their rows
    /// and the merges of those will need.
    pub(crate) fn max_memtables_bytes(&self) -> u64 {
        let reserve_bytes = self.facts.reserve_bytes;
        if !self.has_space_for_merges() || self.flush_waits() {
            return (self.facts.min_free_bytes() / LAST_MEMTABLES_OF_MIN_FREE).max(MIN_DELETED_BYTES);
        }
        let min = (reserve_bytes / MIN_MEMTABLES_OF_RESERVE).max(MIN_MEMTABLES_BYTES);
        min.max(self.spare_bytes().saturating_sub(reserve_bytes) / MEMTABLES_OF_SPARE)
    }

    /// The free space after the events and the rows of a memtable of this size are written.
    fn free_after(&self, memtable_bytes: u64) -> u64 {
        let coming_bytes = self.spent_bytes.max(2 * memtable_bytes);
        self.facts.free_bytes.saturating_sub(coming_bytes)
    }

    /// Maximum size of the before-images of deletes in one memtable; `None`: there is no reserve, and thus no
    /// limit.
    pub(crate) fn images_bytes(&self) -> Option<u64> {
        let reserve_bytes = self.facts.reserve_bytes;
        let beyond = self.facts.free_bytes.saturating_sub(reserve_bytes) / IMAGES_OF_FREE;
        let min = reserve_bytes / MIN_IMAGES_OF_RESERVE;
        let max = reserve_bytes / MAX_IMAGES_OF_RESERVE;
        (reserve_bytes > 0).then(|| beyond.clamp(min, max))
    }

    /// Maximum size of all before-images of a memtable, beyond which they are not written: the free space beyond the
    /// reserve, but at least twice the limit for deletes plus one record that exceeds it. A low node needs the space of a larger
    /// delete at once, also if the others keep their history, so it then writes none.
    pub(crate) fn max_image_bytes(
        &self,
        (memtable_bytes, deleted_bytes): (u64, u64),
        largest_record_bytes: u64,
    ) -> Option<u64> {
        let beyond = self
            .free_after(memtable_bytes)
            .saturating_sub(self.facts.reserve_bytes);
        let max = beyond.max(2 * self.images_bytes()? + largest_record_bytes);
        Some(if self.is_low() && deleted_bytes > max {
            0
        } else {
            max
        })
    }

    /// The space for the [`deleted_bytes`] of one revision, beside a memtable of this size; `None`: any delete fits. A
    /// committed one that does not fit would keep the node at the floor.
    pub(crate) fn max_deleted_bytes(&self, memtable_bytes: u64) -> Option<u64> {
        let reserve_bytes = self.facts.reserve_bytes;
        let after_deletes = self.facts.free_bytes.saturating_sub(self.deleting_bytes);
        let free_bytes = self.free_after(memtable_bytes).min(after_deletes);
        let mut max = free_bytes.saturating_sub(reserve_bytes / LEFT_BY_A_DELETE);
        if self.voters.lack().is_some_and(|lack| lack.has_other_node) {
            max = max.min(reserve_bytes / OF_RESERVE_WHILE_LOW);
        }
        let min = u64::from(self.has_space_for_merges()) * MIN_DELETED_BYTES;
        (reserve_bytes > 0 && max < MAX_DELETED_BYTES).then_some(max.max(min))
    }

    pub(crate) fn note_delete(&mut self, bytes: u64) {
        self.deleting_bytes += bytes;
    }

    /// The same for the keys of one lease, which have a second row. Nothing can refuse its end, and the disk can be low then.
    pub(crate) fn max_leased_bytes(&self) -> u64 {
        (self.facts.reserve_bytes.max(self.facts.free_bytes / 8) / 3).max(MIN_DELETED_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::Time;

    use super::super::tests::measure;
    use super::super::{Fit, Lack};
    use super::*;
    use crate::io::measurement::Measurement;

    fn lack(is_due_to_silence: bool) -> Option<Lack> {
        Some(Lack {
            names: "n2, n3".to_owned(),
            has_other_node: true,
            is_due_to_silence,
        })
    }

    #[test]
    fn history_and_answers_follow_the_volume_and_the_majority_but_not_the_free_space() {
        let mut space = Space::new(32 << 20);
        let mut budgets_mib = |free_mib: u64, second: u64, lack| {
            let now = Time(second * 1_000_000);
            let measurement = Measurement {
                volume_bytes: 256 << 20,
                ..Measurement::of_free(free_mib << 20)
            };
            space.measured(now, measurement);
            space.voters.follow(now, lack);
            [space.max_history_bytes(), space.max_answer_bytes()].map(|bytes| bytes >> 20)
        };
        assert_eq!(budgets_mib(250, 0, None), [64, 8]);
        assert_eq!(budgets_mib(0, 0, None), [64, 8]);
        assert_eq!(budgets_mib(250, 0, lack(false)), [2, 2]);
        assert_eq!(budgets_mib(250, 1, None), [64, 8]);
        assert_eq!(budgets_mib(250, 2, lack(true)), [64, 8]);
        assert_eq!(budgets_mib(250, 61, lack(true)), [64, 8]);
        assert_eq!(budgets_mib(250, 62, lack(true)), [2, 2]);
    }

    #[test]
    fn a_delete_stays_small_while_no_majority_has_room() {
        let mut space = Space::new(32 << 20);
        measure(&mut space, 100 << 20);
        assert_eq!(space.max_deleted_bytes(1 << 20), Some(82 << 20));
        measure(&mut space, 10 << 30);
        assert_eq!(space.max_deleted_bytes(0), None);
        space.voters.follow(Time(0), lack(false));
        assert_eq!(space.max_deleted_bytes(0), Some(2 << 20));
    }

    #[test]
    fn memtables_shrink_with_the_free_space_and_further_without_space_for_merges() {
        let mut space = Space::new(80 << 20);
        let mut max_mib = |free_mib: u64, merge_mib: u64| {
            let measurement = Measurement {
                merge_bytes: merge_mib << 20,
                ..Measurement::of_free(free_mib << 20)
            };
            space.measured(Time(0), measurement);
            space.max_memtables_bytes() >> 20
        };
        assert_eq!([max_mib(480, 0), max_mib(50, 0), max_mib(50, 61)], [100, 10, 2]);
    }

    #[test]
    fn images_may_take_less_the_less_room_there_is() {
        let mut space = Space::new(3200);
        let mut images = |free_bytes| {
            measure(&mut space, free_bytes);
            space.images_bytes()
        };
        assert_eq!(images(1 << 40), Some(800));
        assert_eq!(images(3200 + 2000), Some(500));
        assert_eq!(images(3201), Some(100));
        assert_eq!(images(10), Some(100));
        assert_eq!(Space::new(0).images_bytes(), None);
    }

    #[test]
    fn images_are_given_up_before_they_take_the_reserve() {
        let mut space = Space::new(3200);
        let max = |space: &Space| space.max_image_bytes((0, 0), 7);
        assert_eq!(max(&space), Some(u64::MAX - 3200), "nothing is known yet");
        for (beyond, expected) in [(210, 210), (10, 207), (5000, 5000)] {
            measure(&mut space, 3200 + beyond);
            assert_eq!(max(&space), Some(expected));
        }
        assert_eq!(space.take(500), Fit::Yes);
        assert_eq!(max(&space), Some(3000), "each byte may become four");
        assert_eq!(max(&Space::new(0)), None);
    }
}
