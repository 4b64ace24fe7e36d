//! Disk space for writes. Puts are refused before the disk is full, so that deletes, flushes and compactions
//! always have enough (R104).
//!
//! | free space | the node |
//! |---|---|
//! | below the reserve | refuses puts as a leader, and reports to the members (`peers/rooms.rs`) |
//! | below half of it | stores only puts that wait for it (`storage/appends.rs`) |
//! | below an eighth | stores no puts |
//!
//! Only a merge frees the space of deleted rows. What merges need beyond an eighth of the reserve is added to each of these
//! limits. If no merge fits, deletes only take space. The leader then keeps the last quarter by accepting no write at all.
//!
//! These limits rest on estimates, and another program can take the space. A flush that finds the disk full waits, and the
//! disk counts as exhausted meanwhile.

use std::time::Duration;

use raftkv_raft::Time;

/// Free space on the disk of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskStatistics {
    /// Result of the last measurement; `None` before the first one.
    pub free_bytes: Option<u64>,
    /// Free space below which puts are refused.
    pub reserve_bytes: u64,
    /// Whether puts are refused at present.
    pub is_low: bool,
}

/// The refusal of all writes.
pub(crate) const EXHAUSTED: &str = "the disk has no room to flush or merge the tables, so even deletes would fill it; nothing \
    was changed, and nothing expires. Reads still work. Free disk space, or enlarge the volume";

/// Free space before the first measurement.
const UNKNOWN: u64 = u64::MAX;

/// Maximum number of bytes on disk for each written byte until the next measurement: in log, history event,
/// LSM store and before-image.
const WRITTEN_FOR_EACH: u64 = 4;

/// Space that the delete of a range may always take, and the space that suffices for any delete within the rules.
pub(crate) const LEAST_DELETED_BYTES: u64 = 256 << 10;
const MOST_DELETED_BYTES: u64 = 1 << 30;

/// The fraction of the reserve that an exhausted disk keeps for starts and elections, whose entries also expire keys.
const LAST_OF_RESERVE: u64 = 4;

/// The fraction of the reserve that one delete may take while no majority has room.
const DELETED_OF_RESERVE: u64 = 16;

/// Longest pause of a flush that has found the disk full. Each attempt fills the disk for a moment.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Without room for merges, memtables may take this fraction of the reserve. A merge that fails leaves a quarter of it, and
/// their flush needs half of that.
const LAST_MEMTABLES_OF_RESERVE: u64 = 40;

/// Disk space that the delete of some keys takes until the next merge: for its events, its tombstones and their index.
pub(crate) fn deleted_bytes((count, key_bytes): (u64, u64)) -> u64 {
    45 * count + key_bytes * 5 / 2
}

/// Estimate for the flush of a memtable with long keys. A key with a time to live or a lease has two rows.
fn flushed_bytes(memtable_bytes: u64) -> u64 {
    2 * deleted_bytes((0, memtable_bytes))
}

/// The before-images of one memtable may take this fraction of the free space beyond the reserve; at least
/// and at most these fractions of the reserve itself.
const IMAGES_OF_FREE: u64 = 4;
const LEAST_IMAGES_OF_RESERVE: u64 = 32;
const MOST_IMAGES_OF_RESERVE: u64 = 4;

/// History leaves this fraction of its possible space to data and to merges of tables.
const LEFT_BY_HISTORY: u64 = 4;

/// Stored answers may take this fraction of the space that they share with history, and at least this fraction of the
/// reserve, or these bytes.
const ANSWERS_OF_POSSIBLE: u64 = 4;
const LEAST_ANSWERS_OF_RESERVE: u64 = 16;
const LEAST_ANSWER_BYTES: u64 = 1 << 20;

/// Memtables may take this fraction of the space beyond the reserve, and at least this fraction of the reserve, or these bytes.
const MEMTABLES_OF_SPARE: u64 = 4;
const LEAST_MEMTABLES_OF_RESERVE: u64 = 8;
const LEAST_MEMTABLES_BYTES: u64 = 4 << 20;

/// Time for which a put waits while history and the log give way.
pub(crate) const RECLAIM_TIME: Duration = Duration::from_millis(500);

/// A disk that was nearly full has recovered at this multiple of the reserve, or with the next put.
const RECOVERED_RESERVES: u64 = 4;

/// Time for which silent voters and full ones must have prevented puts before history is given up. So a restart
/// beside one full disk costs no history.
const SILENCE_TOLERATED: Duration = Duration::from_secs(60);

/// Time for which a leader still gives up history after the voters have room again, unless a put comes first.
const VOTERS_RECOVER_FOR: Duration = Duration::from_secs(60);

/// The reason why a leader finds no quorum with room.
#[derive(Clone, Debug)]
pub(crate) struct Lack {
    /// Names of the voters whose disks are nearly full.
    pub(crate) names: String,
    /// Whether the others would be a quorum if all of them answered and followed the log.
    pub(crate) is_due_to_silence: bool,
}

impl Lack {
    /// Names the voters for whose disks puts are refused, and the cure.
    pub(crate) fn explanation(&self) -> String {
        let start = match self.is_due_to_silence {
            true => ", or start the voters that do not answer, and repair those that lag",
            false => "",
        };
        format!(
            "puts are refused, because no majority of the voters has room for them. Nearly full disks: {}. Reads \
             and deletes still work. Free disk space there or delete keys{start}",
            self.names
        )
    }
}

/// The disks of the voters, as their leader sees them.
#[derive(Clone, Debug, Default)]
struct Voters {
    /// The present lack, and its start.
    lack: Option<(Lack, Time)>,
    need_history_given_up: bool,
    recovering_until: Option<Time>,
}

/// Free space, as far as the acceptance of writes is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Room {
    Enough,
    /// A write did not fit. The next measurement decides whether the disk is nearly full.
    Doubtful,
    /// Less than the reserve, and not clearly more again yet.
    Low,
}

/// A flush that has found the disk full.
#[derive(Clone, Copy, Debug)]
struct Postponed {
    /// Time of its first failure.
    since: Time,
    /// Time of its next attempt, unless space appears; `None`: that attempt has begun.
    until: Option<Time>,
    /// The free space before its last attempt.
    free_bytes: u64,
}

/// The space for puts, in bytes of their commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoomForPuts {
    /// Size of the puts that fit at present.
    pub(crate) free_bytes: u64,
    /// Maximum size of a put that waits for space. Larger ones are refused.
    pub(crate) most_waiting_bytes: u64,
}

/// A put that has found too little room, even without the writes since the last measurement.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    bytes: u64,
    since: Time,
}

/// Free space and reserve.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    room: Room,
    is_measured: bool,
    free_bytes: u64,
    /// Maximum space that the writes accepted since the last measurement may have used.
    spent_bytes: u64,
    shortage: Option<Shortage>,
    /// Like `spent_bytes`, for the entries of a leader that this node has stored.
    appended_bytes: u64,
    /// Space for recent deletes of ranges. They take it only with their flush, so each measurement forgets half of it.
    deleting_bytes: u64,
    reserve_bytes: u64,
    /// Space that merges need beyond their part of the reserve.
    merge_bytes: u64,
    postponed: Option<Postponed>,
    /// Time until which the disk of another member counts as nearly full.
    member_low_until: Time,
    is_recovering: bool,
    voters: Voters,
}

impl Space {
    /// Creates the state before the first measurement.
    pub(crate) fn new(reserve_bytes: u64) -> Space {
        Space {
            room: Room::Enough,
            is_measured: false,
            free_bytes: UNKNOWN,
            spent_bytes: 0,
            shortage: None,
            appended_bytes: 0,
            deleting_bytes: 0,
            reserve_bytes,
            merge_bytes: 0,
            postponed: None,
            member_low_until: Time(0),
            is_recovering: false,
            voters: Voters::default(),
        }
    }

    /// Notes the space that merges need as of the next measurement.
    pub(crate) fn keep_for_merges(&mut self, bytes: u64) {
        self.merge_bytes = bytes.saturating_sub(self.reserve_bytes / 8) * u64::from(self.reserve_bytes > 0);
    }

    /// The free space that merges do not need.
    fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.merge_bytes)
    }

    /// Stores a measurement. Puts are accepted again only when the free space is clearly above the reserve:
    /// otherwise each new file would change the decision.
    pub(crate) fn measured(&mut self, free_bytes: u64) {
        (self.is_measured, self.free_bytes) = (true, free_bytes);
        (self.spent_bytes, self.appended_bytes) = (0, 0);
        self.deleting_bytes /= 2;
        self.room = match self.room {
            _ if self.flush_waits() => Room::Low,
            Room::Enough if self.spare_bytes() < self.reserve_bytes => Room::Low,
            Room::Doubtful | Room::Low if free_bytes < self.enough_bytes() => Room::Low,
            Room::Enough | Room::Doubtful | Room::Low => Room::Enough,
        };
        self.is_recovering &= self.spare_bytes() < self.reserve_bytes.saturating_mul(RECOVERED_RESERVES);
        self.is_recovering |= self.is_low();
    }

    /// Returns whether history is given up for space. That outlasts the refusal of puts: an operator who deletes keys
    /// on a full disk wants their space, and history would keep all large values after the first few.
    pub(crate) fn is_recovering(&self) -> bool {
        self.is_recovering || self.voters.recovering_until.is_some()
    }

    /// Returns whether a leader trims all history after each write, for its own disk or for those of the voters.
    pub(crate) fn gives_up_history(&self) -> bool {
        self.is_low() || self.voters.need_history_given_up
    }

    /// Stores whether this node leads voters of which too few have room.
    pub(crate) fn follow_voters(&mut self, now: Time, lack: Option<Lack>) {
        let voters = &mut self.voters;
        let since = voters.lack.as_ref().map_or(now, |(_, since)| *since);
        let is_certain = |lack: &Lack| !lack.is_due_to_silence || now.since(since) >= SILENCE_TOLERATED;
        voters.need_history_given_up = lack.as_ref().is_some_and(is_certain);
        voters.recovering_until = match voters.need_history_given_up {
            true => Some(now.after(VOTERS_RECOVER_FOR)),
            false => voters.recovering_until.filter(|until| now < *until),
        };
        voters.lack = lack.map(|lack| (lack, since));
    }

    /// Names the voters for whose disks this leader refuses puts, and the cure.
    pub(crate) fn lack_of_voters(&self) -> Option<String> {
        self.voters.lack.as_ref().map(|(lack, _)| lack.explanation())
    }

    /// Records that a put was accepted.
    pub(crate) fn note_put(&mut self) {
        self.is_recovering = false;
        self.voters.recovering_until = None;
    }

    /// Free space from which a nearly full disk has room again.
    pub(crate) fn enough_bytes(&self) -> u64 {
        self.merge_bytes + self.reserve_bytes + self.reserve_bytes / 4
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.is_measured
    }

    pub(crate) fn is_low(&self) -> bool {
        self.room == Room::Low
    }

    /// Records that another member has reported a nearly full disk.
    pub(crate) fn note_low_member(&mut self, until: Time) {
        self.member_low_until = until;
    }

    pub(crate) fn is_low_anywhere(&self, now: Time) -> bool {
        self.is_low() || now < self.member_low_until
    }

    /// Space for data that can give way and has `bytes` now. Puts are far from being refused at that size.
    fn possible_bytes(&self, bytes: u64) -> u64 {
        let possible = self.spare_bytes().saturating_add(bytes);
        possible.saturating_sub(self.reserve_bytes.saturating_mul(2))
    }

    /// Maximum size of history, if it has `history_bytes` now (R130). Up to half of the reserve stays until puts are
    /// about to be refused, so that a delete on a tight disk can be undone.
    pub(crate) fn most_history_bytes(&self, history_bytes: u64) -> u64 {
        let possible = self.possible_bytes(history_bytes);
        let before_refusals = self.spare_bytes().saturating_add(history_bytes);
        let before_refusals = before_refusals.saturating_sub(self.reserve_bytes + self.reserve_bytes / 8);
        (possible - possible / LEFT_BY_HISTORY).max(before_refusals.min(self.reserve_bytes / 2))
    }

    /// Maximum size of one kind of stored answers, if they and history have `bytes` now. History gives way to them.
    pub(crate) fn most_answer_bytes(&self, bytes: u64) -> u64 {
        let least = (self.reserve_bytes / LEAST_ANSWERS_OF_RESERVE).max(LEAST_ANSWER_BYTES);
        match self.gives_up_history() {
            true => least,
            false => least.max(self.possible_bytes(bytes) / ANSWERS_OF_POSSIBLE),
        }
    }

    /// Maximum size of the memtables. No measurement shows the space that their rows and the merges of those will need.
    pub(crate) fn most_memtables_bytes(&self) -> u64 {
        let least = (self.reserve_bytes / LEAST_MEMTABLES_OF_RESERVE).max(LEAST_MEMTABLES_BYTES);
        if self.lacks_room_for_merges() {
            return (self.reserve_bytes / LAST_MEMTABLES_OF_RESERVE).max(LEAST_DELETED_BYTES);
        }
        least.max(self.spare_bytes().saturating_sub(self.reserve_bytes) / MEMTABLES_OF_SPARE)
    }

    pub(crate) fn statistics(&self) -> DiskStatistics {
        DiskStatistics {
            free_bytes: (self.free_bytes != UNKNOWN).then_some(self.free_bytes),
            reserve_bytes: self.reserve_bytes + self.merge_bytes,
            is_low: self.is_low(),
        }
    }

    /// Maximum size of the before-images of deletes in one memtable; `None`: there is no reserve, and thus no
    /// limit.
    pub(crate) fn images_bytes(&self) -> Option<u64> {
        let beyond = self.free_bytes.saturating_sub(self.reserve_bytes) / IMAGES_OF_FREE;
        let least = self.reserve_bytes / LEAST_IMAGES_OF_RESERVE;
        let most = self.reserve_bytes / MOST_IMAGES_OF_RESERVE;
        (self.reserve_bytes > 0).then(|| beyond.clamp(least, most))
    }

    /// Maximum size of all before-images of one memtable, beyond which they are not written: the free space
    /// beyond the reserve, but at least twice the limit for deletes plus one record that exceeds it.
    fn most_image_bytes(&self, largest_record_bytes: u64) -> Option<u64> {
        let free_bytes = self.free_bytes.saturating_sub(self.spent_bytes);
        let of_deletes = self.images_bytes()?;
        Some((2 * of_deletes + largest_record_bytes).max(free_bytes.saturating_sub(self.reserve_bytes)))
    }

    /// Like [`Space::most_image_bytes`], for a memtable that deletes values of `deleted_bytes`. A nearly full disk
    /// needs the space of a large delete at once, also if the leader has room and keeps its history.
    pub(crate) fn most_image_bytes_after(
        &self,
        deleted_bytes: u64,
        largest_record_bytes: u64,
    ) -> Option<u64> {
        let most = self.most_image_bytes(largest_record_bytes)?;
        Some(if self.is_low() && deleted_bytes > most {
            0
        } else {
            most
        })
    }

    /// The room for the [`deleted_bytes`] of one revision; `None`: any delete fits. A committed one that does not fit would
    /// stop the node at each start.
    pub(crate) fn most_deleted_bytes(&self) -> Option<u64> {
        let room = self
            .free_bytes
            .saturating_sub(self.spent_bytes.max(self.deleting_bytes) + self.reserve_bytes / LAST_OF_RESERVE);
        // Reports do not say how much a nearly full voter has left.
        let room = match self.voters.lack {
            Some(_) => room.min(self.reserve_bytes / DELETED_OF_RESERVE),
            None => room,
        };
        (self.reserve_bytes > 0 && room < MOST_DELETED_BYTES).then_some(room.max(LEAST_DELETED_BYTES))
    }

    /// The same for the keys of one lease, which have a second row. Nothing can refuse its end, and the disk can be full then.
    pub(crate) fn most_leased_bytes(&self) -> u64 {
        (self.reserve_bytes.max(self.free_bytes / 8) / 3).max(LEAST_DELETED_BYTES)
    }

    /// Returns whether the tables are too large to be merged on this disk, or not even a flush fits. Only another program, or a release without the
    /// reserve for merges, leaves so little for long.
    pub(crate) fn lacks_room_for_merges(&self) -> bool {
        self.free_bytes < self.merge_bytes || self.flush_waits()
    }

    /// The space for the end of a lease and for the last entries.
    fn last_bytes(&self, leased_keys: (u64, u64)) -> u64 {
        deleted_bytes(leased_keys).min(self.most_leased_bytes()) + self.reserve_bytes / LAST_OF_RESERVE
    }

    /// Returns whether no further entry fits until an operator frees space.
    pub(crate) fn is_exhausted(&self, leased_keys: (u64, u64)) -> bool {
        self.lacks(self.last_bytes(leased_keys))
    }

    /// Returns whether the disk can be exhausted when the accepted writes and the memtables are flushed.
    pub(crate) fn may_be_exhausted(&self, unflushed_bytes: u64, leased_keys: (u64, u64)) -> bool {
        self.lacks(self.spent_bytes + flushed_bytes(unflushed_bytes) + self.last_bytes(leased_keys))
    }

    /// Returns whether `bytes` do not fit, and no merge can change that.
    fn lacks(&self, bytes: u64) -> bool {
        self.flush_waits() || self.free_bytes < self.merge_bytes.min(bytes)
    }

    /// Notes that a step of the flush has found the disk full. The pause grows with the time for which it has waited.
    pub(crate) fn postpone_flush(&mut self, now: Time) {
        let since = self.postponed.map_or(now, |postponed| postponed.since);
        self.postponed = Some(Postponed {
            since,
            until: Some(now.after(now.since(since).min(LONGEST_PAUSE))),
            free_bytes: self.free_bytes,
        });
    }

    /// Ends that pause if it is over, or if the last measurement has found a quarter more space.
    pub(crate) fn admit_flush_if_due(&mut self, now: Time) {
        if let Some(postponed) = &mut self.postponed {
            let has_grown = self.free_bytes - self.free_bytes / 5 > postponed.free_bytes;
            postponed.until.take_if(|until| has_grown || *until <= now);
        }
    }

    /// Returns whether the next step of a flush may begin.
    pub(crate) fn may_flush(&self) -> bool {
        self.postponed.is_none_or(|postponed| postponed.until.is_none())
    }

    /// Returns whether a flush has found the disk full, and has not ended since.
    pub(crate) fn flush_waits(&self) -> bool {
        self.postponed.is_some()
    }

    /// Notes that the flush is complete, or not needed any more.
    pub(crate) fn end_flush(&mut self) {
        self.postponed = None;
    }

    /// Counts a write or a flush on a disk without room, until the next measurement.
    pub(crate) fn note_unmeasured(&mut self, bytes: u64) {
        self.spent_bytes += bytes * WRITTEN_FOR_EACH;
    }

    pub(crate) fn note_delete(&mut self, bytes: u64) {
        self.deleting_bytes += bytes;
    }

    /// The space after the events and the rows of a memtable are written.
    pub(crate) fn after_memtable(&self, bytes: u64) -> Space {
        Space {
            spent_bytes: self.spent_bytes.max(2 * bytes),
            ..self.clone()
        }
    }

    /// The space for which puts take turns; `None`: all are refused at once.
    pub(crate) fn room_to_share(&self, now: Time) -> Option<RoomForPuts> {
        let waits = self
            .shortage
            .is_none_or(|shortage| now.since(shortage.since) < RECLAIM_TIME);
        let measured_bytes = self.room_for_puts(0);
        (waits || measured_bytes.is_some()).then_some(RoomForPuts {
            free_bytes: self.room_for_puts(self.spent_bytes).unwrap_or(0),
            most_waiting_bytes: measured_bytes.filter(|_| !waits).unwrap_or(u64::MAX),
        })
    }

    /// Notes that a put of this size waits for space.
    pub(crate) fn note_waiting(&mut self, now: Time, bytes: u64) {
        if self.room_for_puts(0) < Some(bytes) {
            self.shortage.get_or_insert(Shortage { bytes, since: now });
        }
    }

    /// Ends a shortage if its put fits. While smaller puts are accepted, a shortage also expires, because those puts add
    /// history that can be trimmed.
    pub(crate) fn review_shortage(&mut self, now: Time) {
        if let Some(room_bytes) = self.room_for_puts(0) {
            self.shortage.take_if(|shortage| {
                shortage.bytes <= room_bytes || now.since(shortage.since) >= 2 * RECLAIM_TIME
            });
        }
    }

    /// The space that a put lacks on this disk, unless that is nearly full. History and the log give way to it (R130).
    pub(crate) fn missing_bytes(&self) -> Option<u64> {
        let shortage = self.shortage.filter(|_| !self.is_low())?;
        let bytes = shortage.bytes.saturating_sub(self.own_room(0));
        (bytes > 0).then_some(bytes * WRITTEN_FOR_EACH)
    }

    /// Returns whether this disk is nearly full, or a put waits for space on it.
    pub(crate) fn is_short(&self) -> bool {
        self.is_low() || self.missing_bytes().is_some()
    }

    /// The size of the puts that leave the reserve free after `spent_bytes`.
    fn own_room(&self, spent_bytes: u64) -> u64 {
        let bytes = match self.reserve_bytes {
            0 => UNKNOWN,
            reserve_bytes => self.spare_bytes().saturating_sub(spent_bytes + reserve_bytes),
        };
        bytes / WRITTEN_FOR_EACH
    }

    /// Like [`Space::own_room`]; `None`: no put is accepted.
    fn room_for_puts(&self, spent_bytes: u64) -> Option<u64> {
        (!self.is_low() && self.voters.lack.is_none()).then(|| self.own_room(spent_bytes))
    }

    /// Returns whether there is space for a write of this size, and counts it if so: between two
    /// measurements a fast disk can take more than the reserve.
    pub(crate) fn takes(&mut self, bytes: u64) -> bool {
        let Some(room_bytes) = self.room_for_puts(self.spent_bytes) else {
            return false;
        };
        if bytes > room_bytes {
            self.room = Room::Doubtful;
            return false;
        }
        self.spent_bytes += bytes * WRITTEN_FOR_EACH;
        true
    }

    /// Returns whether entries of this size leave the fraction `1 / kept` of the reserve free.
    pub(crate) fn can_append(&self, bytes: u64, kept: u64) -> bool {
        let used = self.appended_bytes.saturating_add(bytes);
        let free_bytes = self
            .spare_bytes()
            .saturating_sub(used.saturating_mul(WRITTEN_FOR_EACH));
        free_bytes >= self.reserve_bytes / kept
    }

    /// Counts entries of the leader until the next measurement.
    pub(crate) fn note_appended(&mut self, bytes: u64) {
        self.appended_bytes = self.appended_bytes.saturating_add(bytes);
    }

    /// Error message for refused puts.
    pub(crate) fn explanation(&self) -> String {
        if self.is_exhausted((0, 0)) {
            return EXHAUSTED.to_owned();
        }
        if let Some(lack) = self.lack_of_voters() {
            return lack + "; nothing was written";
        }
        let condition = match self.room {
            Room::Low => format!(
                "puts are accepted again from {} MiB on",
                self.enough_bytes() >> 20
            ),
            Room::Enough | Room::Doubtful => {
                format!("puts need {WRITTEN_FOR_EACH} times their size beyond the reserve")
            }
        };
        format!(
            "the disk has {} MiB left, and {} MiB are kept in reserve; nothing was written. Reads and \
             deletes still work. Free disk space or delete keys: {condition}",
            self.free_bytes.saturating_sub(self.spent_bytes) >> 20,
            self.statistics().reserve_bytes >> 20,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_large_put_names_no_limit_that_is_already_met() {
        let mut space = Space::new(4 << 20);
        space.measured(6 << 20);
        assert!(!space.takes(1 << 20));
        assert!(
            space
                .explanation()
                .ends_with("puts need 4 times their size beyond the reserve")
        );
        space.measured(3 << 20);
        assert!(space.explanation().ends_with("accepted again from 5 MiB on"));
    }

    #[test]
    fn puts_are_refused_below_the_reserve_and_taken_again_clearly_above_it() {
        let mut space = Space::new(1000);
        assert!(!space.is_low());
        for (free_bytes, is_low) in [
            (1000, false),
            (999, true),
            (1249, true),
            (1250, false),
            (1000, false),
        ] {
            space.measured(free_bytes);
            assert_eq!(space.is_low(), is_low, "{free_bytes} bytes are free");
        }
    }

    #[test]
    fn puts_and_history_leave_the_space_for_merges_to_deletes() {
        let mut space = Space::new(32 << 20);
        let mut with_tables = |mib: u64| {
            space.keep_for_merges(mib << 20);
            space.measured(100 << 20);
            let (reserve, history) = (space.statistics().reserve_bytes, space.most_history_bytes(0));
            (
                space.is_low(),
                [reserve, history, space.most_deleted_bytes().unwrap()].map(|bytes| bytes >> 20),
            )
        };
        assert_eq!(with_tables(4), (false, [32, 27, 92]));
        assert_eq!(with_tables(64), (false, [92, 4, 92]));
        assert_eq!(with_tables(73), (true, [101, 0, 92]));
    }

    #[test]
    fn only_a_disk_without_room_for_merges_is_exhausted_and_it_keeps_the_space_for_accepted_work() {
        let mut space = Space::new(32 << 20);
        space.measured(1 << 20);
        assert!(
            !space.may_be_exhausted(1 << 20, (0, 0)),
            "deletes free their space"
        );
        space.keep_for_merges(40 << 20);
        space.measured(18 << 20);
        assert_eq!(space.most_memtables_bytes(), (32 << 20) / 40);
        assert!(!space.may_be_exhausted(2 << 20, (0, 0)));
        assert!(space.may_be_exhausted(3 << 20, (0, 0)));
        assert!(space.may_be_exhausted(2 << 20, (1, 1)));
        assert!(!space.is_exhausted((1, 1)), "the flush decides");
        space.note_unmeasured(1);
        assert!(space.may_be_exhausted(2 << 20, (0, 0)));
    }

    #[test]
    fn a_flush_that_finds_the_disk_full_pauses_ever_longer_until_space_appears() {
        let at = |seconds| Time(0).after(Duration::from_secs(seconds));
        let mut space = Space::new(0);
        space.measured(1000);
        let mut attempts = Vec::new();
        for second in 0..100 {
            space.measured(if second < 97 { 1000 } else { 1300 });
            space.admit_flush_if_due(at(second));
            if space.may_flush() {
                attempts.push(second);
                space.postpone_flush(at(second));
            }
        }
        assert_eq!(attempts, [0, 1, 2, 4, 8, 16, 32, 62, 92, 97]);
        assert!(space.is_low() && space.is_exhausted((0, 0)));
        assert_eq!(space.explanation(), EXHAUSTED);
        space.end_flush();
        space.measured(1300);
        assert!(space.may_flush() && !space.is_low() && !space.is_exhausted((0, 0)));
    }

    #[test]
    fn a_delete_stays_small_while_no_majority_has_room() {
        let mut space = Space::new(32 << 20);
        space.measured(10 << 30);
        assert_eq!(space.most_deleted_bytes(), None);
        let lack = Lack {
            names: "n2, n3".to_owned(),
            is_due_to_silence: false,
        };
        space.follow_voters(Time(0), Some(lack));
        assert_eq!(space.most_deleted_bytes(), Some(2 << 20));
    }

    #[test]
    fn history_leaves_twice_the_reserve_and_a_quarter_of_the_rest() {
        let mut space = Space::new(100);
        space.measured(700);
        assert_eq!(space.most_history_bytes(300), 600);
        space.measured(120);
        assert_eq!([100, 10].map(|bytes| space.most_history_bytes(bytes)), [50, 18]);
        space.note_low_member(Time(5));
        assert_eq!([4, 5].map(|now| space.is_low_anywhere(Time(now))), [true, false]);
    }

    #[test]
    fn answers_take_a_quarter_of_what_is_possible_and_a_sixteenth_of_the_reserve_on_a_full_disk() {
        let mut space = Space::new(32 << 20);
        let mut most_mib = |free_mib: u64, held_mib: u64| {
            space.measured(free_mib << 20);
            space.most_answer_bytes(held_mib << 20) >> 20
        };
        assert_eq!(
            [
                most_mib(224, 0),
                most_mib(124, 100),
                most_mib(64, 0),
                most_mib(31, 900)
            ],
            [40, 40, 2, 2]
        );
    }

    #[test]
    fn images_may_take_less_the_less_room_there_is() {
        let mut space = Space::new(3200);
        let mut images = |free_bytes| {
            space.measured(free_bytes);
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
        assert_eq!(
            space.most_image_bytes(7),
            Some(u64::MAX - 3200),
            "nothing is known yet"
        );
        let mut most = |free_bytes| {
            space.measured(free_bytes);
            space.most_image_bytes(7)
        };
        assert_eq!(most(3200 + 5000), Some(5000));
        assert_eq!(most(3200 + 210), Some(210));
        assert_eq!(most(3200 + 10), Some(207));
        space.measured(3200 + 5000);
        assert!(space.takes(500));
        assert_eq!(space.most_image_bytes(7), Some(3000), "each byte may become four");
        assert_eq!(Space::new(0).most_image_bytes(7), None);
    }

    #[test]
    fn what_was_admitted_counts_until_the_disk_is_measured_again() {
        let mut space = Space::new(1000);
        assert!(space.takes(1 << 40), "nothing is known yet");
        space.measured(1800);
        assert!(space.takes(150));
        assert!(!space.takes(51), "600 of 800 bytes are spent");
        assert!(space.takes(50), "a smaller write still fits");
        assert!(!space.takes(1));
        assert!(!space.is_low(), "only a measurement decides");
        space.measured(1250);
        assert!(space.takes(50));
        assert!(!space.takes(50));
        space.measured(1249);
        assert!(
            space.is_low(),
            "after a refusal, the free space must clearly exceed the reserve"
        );
        space.measured(999);
        assert!(!space.takes(0));
    }
}
