//! Recovery of a log: reads and checks everything, truncates a torn tail, and refuses damage.
//!
//! 1. Read the headers of all segments. They must have one owner and consecutive numbers, and each segment
//!    must begin where the previous one ends.
//! 2. Read the batches in order. In all segments except the last, each batch must be valid, because the next
//!    header proves that it was synced.
//! 3. Evaluate the first invalid batch of the last segment. If anything readable after it, or `log.made`, proves that it was
//!    synced, the log is damaged. Otherwise it was never acknowledged, and the log ends before it, even if
//!    valid batches follow (R41). A crash never shortens a file, so a last segment below its original size is
//!    damaged too (R98).
//! 4. Begin a new segment, whose header contains the end of the log. So the truncated batches can never
//!    become valid later.
//! 5. Copy valid batches without a proof of their sync into the first blocks of the new segment. After a
//!    crash of the process they may exist only in the page cache (R36), and after a failed sync the kernel
//!    may regard them as clean although they are not on disk.
//! 6. Free the unused space of the previous segment, because frequent restarts would otherwise fill the disk.
//!
//! Steps 1 to 3 are the survey, which only reads. After a crash in any step the next recovery has the same result:
//! no synced byte is written again, and the new segment appears completely or not at all.

use std::collections::VecDeque;

use raftkv_protocol::{ClusterVersion, NodeId};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{Entry, EntryId, HardState, Index, Term};

use super::append::{FIRST_SEGMENT, Log, raise_version, refuse_existing};
use super::batch::BatchBuffer;
use super::error::{LogError, io_error};
use super::format::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, BadHeader, BatchHeader, FORMAT_VERSION, Follows, Origin, SECTOR_BYTES,
    SEGMENT_HEADER_BYTES, SegmentHeader,
};
use super::index::SharedIndex;
use super::lead::Lead;
use super::made;
use super::names::{self, FileKind};
use super::replay::Replay;
use super::segment;
use super::spare::SparePool;
use super::window::Window;
use super::writer::Patience;
use super::{LogConfig, LogOwner};
use crate::disk::{Disk, DiskFile};

/// Result of recovery.
pub struct Recovered<D: Disk> {
    /// The log, ready for appends.
    pub log: Log<D>,
    /// Owner of the log.
    pub owner: LogOwner,
    /// The last hard state.
    pub hard_state: HardState,
    /// Id of the entry before the first readable one, or of the bootstrap entry if nothing was compacted.
    pub base: EntryId,
    /// Terms of the entries after `base`: the first index of each term.
    pub term_runs: Vec<(Index, Term)>,
    /// The last entry.
    pub last: EntryId,
    /// All configuration entries in the log, including the bootstrap entry, in ascending order.
    pub configurations: Vec<Entry>,
    /// The first entry of each higher log time, in ascending order: the newest one up to the commit index of
    /// the hard state, and all after it.
    pub log_times: Vec<(Index, u64)>,
    /// Unacknowledged tail that was truncated, for a log line.
    pub torn_tail: Option<TornTail>,
}

/// An unacknowledged tail that recovery has truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// Name of the file.
    pub file: String,
    /// Offset of the first truncated byte.
    pub offset: u64,
}

impl<D: Disk> Log<D> {
    /// Opens and recovers the log; `None` if there is none (the node is not bootstrapped). All recovered
    /// entries are durable on return.
    ///
    /// # Errors
    /// [`LogError::Damaged`], [`LogError::Lost`], [`LogError::NewestLost`], [`LogError::Foreign`],
    /// [`LogError::NewerFormat`]: the node must not start, and no evidence was modified. Or an error of the
    /// disk.
    pub fn open(disk: D, config: LogConfig, node: NodeId) -> Result<Option<Recovered<D>>, LogError> {
        Log::survey(disk, config, node)?
            .map(SurveyedLog::open)
            .transpose()
    }

    /// Makes every check of [`Log::open`], and changes no file.
    ///
    /// # Errors
    /// Those of [`Log::open`].
    pub fn survey(disk: D, config: LogConfig, node: NodeId) -> Result<Option<SurveyedLog<D>>, LogError> {
        let (mut segments, void) = read_headers(&disk, node)?;
        made::check(&disk, segments.last().map(|newest| newest.header.number))?;
        let Some(oldest) = segments.first() else {
            return made::check_identity(&disk, node).map(|()| None);
        };
        let mut replay = Replay::new(&oldest.header);
        for pair in segments.windows(2) {
            replay_sealed(&disk, &mut replay, &pair[0], &pair[1])?;
        }
        let numbers = segments.iter().map(|segment| segment.header.number).collect();
        let newest = segments.pop().expect("the oldest one exists");
        let (lead, tail) = replay_newest(&disk, &mut replay, &newest)?;
        let Some(last) = replay.outline.last() else {
            return Err(newest.damaged(SEGMENT_HEADER_BYTES as u64, "the bootstrap entry is missing"));
        };
        Ok(Some(SurveyedLog {
            disk,
            config,
            replay,
            last,
            numbers,
            void,
            newest,
            lead,
            tail,
        }))
    }

    /// Creates the log of a new identity that keeps the flushed state of a former one: it begins after `applied`, in
    /// the term of that entry and without a vote. `version` is the cluster version of the state. Durable on return; a
    /// crash before leaves either no log or the whole of it.
    ///
    /// # Errors
    /// When there is a log already (`AlreadyExists`), or the disk fails.
    pub fn create_after(
        disk: D,
        config: LogConfig,
        owner: LogOwner,
        applied: EntryId,
        version: ClusterVersion,
    ) -> Result<Recovered<D>, LogError> {
        refuse_existing(&disk)?;
        raise_version(&disk, version)?;
        let header = SegmentHeader {
            number: FIRST_SEGMENT,
            owner,
            origin: Origin::ZeroFilled,
            file_bytes: 0,
            first_batch: 1,
            synced_through: 0,
            chain: 0,
            base: applied,
            last_before: Some(applied),
            hard_state: HardState {
                term: applied.term,
                vote: None,
                commit: applied.index,
            },
            follows: Follows::Nothing,
        };
        let replay = Replay::new(&header);
        Log::go_on(disk, config, replay, &mut Lead::new(header), Vec::new())
    }

    /// Begins the segment of `lead`, the first one after `segments`.
    fn go_on(
        disk: D,
        config: LogConfig,
        replay: Replay,
        lead: &mut Lead,
        mut segments: Vec<u64>,
    ) -> Result<Recovered<D>, LogError> {
        let owner = lead.header().owner;
        let spares = SparePool::open(disk.clone(), config)?;
        let active = segment::begin(&disk, &spares, lead, (config.segment_size_bytes, 0), &mut || {
            false
        })?;
        let made = Some(made::note(&disk, active.number)?);
        made::note_in_identity(&disk, owner.node)?;
        segments.push(active.number);
        let last_batch = lead.next_batch() - 1;
        let log = Log {
            disk,
            config,
            owner,
            spares,
            active,
            made,
            segments,
            outline: replay.outline,
            hard_state: replay.hard_state,
            next_batch: lead.next_batch(),
            synced: last_batch,
            proven: last_batch,
            last_content: last_batch,
            last_promise: last_batch,
            chain: lead.chain(),
            index: SharedIndex::new(replay.index),
            buffer: BatchBuffer::default(),
            is_stopped: false,
            patience: Patience::default(),
        };
        Ok(Recovered {
            owner,
            hard_state: log.hard_state,
            base: log.base(),
            term_runs: log.outline.term_runs().to_vec(),
            last: log.last(),
            configurations: replay.configurations,
            log_times: replay.log_times.into(),
            torn_tail: None,
            log,
        })
    }
}

/// A log that has passed all checks, and whose files are unchanged.
pub struct SurveyedLog<D: Disk> {
    disk: D,
    config: LogConfig,
    replay: Replay,
    last: EntryId,
    /// Numbers of the valid segments, and of those before a restart of the log.
    numbers: Vec<u64>,
    void: Vec<u64>,
    newest: FoundSegment,
    lead: Lead,
    tail: Tail,
}

impl<D: Disk> SurveyedLog<D> {
    /// Owner of the log.
    #[must_use]
    pub fn owner(&self) -> LogOwner {
        self.newest.header.owner
    }

    /// See [`Recovered::base`].
    #[must_use]
    pub fn base(&self) -> EntryId {
        self.replay.outline.base()
    }

    /// The last entry.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// Term, vote and commit index.
    pub fn hard_state(&self) -> HardState {
        self.replay.hard_state
    }

    /// See [`Recovered::term_runs`].
    pub fn term_runs(&self) -> Vec<(Index, Term)> {
        self.replay.outline.term_runs().to_vec()
    }

    /// See [`Recovered::configurations`].
    #[must_use]
    pub fn configurations(&self) -> &[Entry] {
        &self.replay.configurations
    }

    /// Checks that the log has not lost entries of the flushed state, which ends at `applied` (R98). A flush waits
    /// for the log, so only an announced snapshot can be ahead of it; [`Recovered::after`] completes that
    /// installation. A state that ends before [`SurveyedLog::base`] passes, because the log is not at fault.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if the log lacks that entry.
    pub fn check_against(&self, applied: Option<EntryId>) -> Result<(), LogError> {
        let Some(applied) = applied.filter(|applied| applied.index >= self.base().index) else {
            return Ok(());
        };
        let is_held = self.replay.outline.entry_id(applied.index) == Some(applied);
        if is_held || self.replay.announced == Some(applied.index) {
            return Ok(());
        }
        let what = format!(
            "the log ends with entry {} and lacks entry {applied}, which this node has applied",
            self.last
        );
        Err(self.newest.damaged(self.tail.end, what))
    }

    /// Makes the log ready for appends, without reading it again. The files must be as the survey has found them.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(mut self) -> Result<Recovered<D>, LogError> {
        let recovered = Log::go_on(self.disk, self.config, self.replay, &mut self.lead, self.numbers)?;
        give_back(&recovered.log.disk, &self.newest, &self.tail)?;
        recovered.log.give_up(&self.void)?;
        Ok(Recovered {
            torn_tail: self.tail.torn,
            ..recovered
        })
    }
}

/// A segment on disk with a valid header.
pub(super) struct FoundSegment {
    name: String,
    pub(super) header: SegmentHeader,
}

impl FoundSegment {
    fn damaged(&self, offset: u64, what: impl Into<String>) -> LogError {
        mark("log: damage refused");
        LogError::Damaged {
            file: self.name.clone(),
            offset,
            what: what.into(),
        }
    }
}

/// All valid segments, oldest first, with owner and order checked; and the numbers of void ones before a
/// restart of the log.
fn read_headers<D: Disk>(disk: &D, node: NodeId) -> Result<(Vec<FoundSegment>, Vec<u64>), LogError> {
    let (mut numbers, mut segments) = (segment_numbers(disk)?, VecDeque::new());
    take_headers(disk, node, &mut numbers, &mut segments)?;
    Ok((segments.into(), numbers))
}

/// Numbers of all segment files, ascending.
pub(super) fn segment_numbers<D: Disk>(disk: &D) -> Result<Vec<u64>, LogError> {
    let files = disk.list().map_err(io_error("listing", "the data directory"))?;
    let mut numbers: Vec<u64> = files
        .iter()
        .filter_map(|name| match names::kind(name)? {
            FileKind::Segment(number) => Some(number),
            FileKind::Spare(_) | FileKind::Unfinished => None,
        })
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Moves segments from the end of `numbers` to `segments`, up to the start of the log or the first error.
pub(super) fn take_headers<D: Disk>(
    disk: &D,
    node: NodeId,
    numbers: &mut Vec<u64>,
    segments: &mut VecDeque<FoundSegment>,
) -> Result<(), LogError> {
    while let Some(number) = numbers.pop() {
        let segment = read_header(disk, number)?;
        check_owner(&segment, segments.back(), node)?;
        if let Some(next) = segments.front() {
            check_neighbours(&segment, next)?;
        }
        let begins_anew = segment.header.follows == Follows::Nothing;
        segments.push_front(segment);
        if begins_anew {
            break;
        }
    }
    Ok(())
}

fn read_header<D: Disk>(disk: &D, number: u64) -> Result<FoundSegment, LogError> {
    let name = names::segment(number);
    let file = disk.open(&name).map_err(io_error("opening", &name))?;
    let damaged = |what: String| {
        mark("log: damage refused");
        LogError::Damaged {
            file: name.clone(),
            offset: 0,
            what,
        }
    };
    if file.len().map_err(io_error("measuring", &name))? < SEGMENT_HEADER_BYTES as u64 {
        return Err(damaged("the file is shorter than a segment's header".to_owned()));
    }
    let mut bytes = [0; SEGMENT_HEADER_BYTES];
    file.read_exact_at(&mut bytes, 0)
        .map_err(io_error("reading", &name))?;
    match SegmentHeader::decode(&bytes) {
        Ok(header) if header.number == number => Ok(FoundSegment { name, header }),
        Ok(header) => Err(damaged(format!(
            "this is segment {} under the name of another one",
            header.number
        ))),
        Err(BadHeader::Damaged(what)) => Err(damaged(what.to_owned())),
        Err(BadHeader::NewerFormat(found)) => Err(LogError::NewerFormat {
            file: name,
            found,
            supported: FORMAT_VERSION,
        }),
    }
}

fn check_owner(segment: &FoundSegment, newest: Option<&FoundSegment>, node: NodeId) -> Result<(), LogError> {
    let owner = segment.header.owner;
    let is_same_cluster = newest.is_none_or(|newest| newest.header.owner.cluster == owner.cluster);
    if owner.node == node && is_same_cluster {
        return Ok(());
    }
    mark("log: foreign segment refused");
    Err(LogError::Foreign {
        file: segment.name.clone(),
        found_cluster: owner.cluster,
        found_node: owner.node,
        expected_node: node,
    })
}

fn check_neighbours(before: &FoundSegment, segment: &FoundSegment) -> Result<(), LogError> {
    if segment.header.number != before.header.number + 1 {
        let missing = names::segment(before.header.number + 1);
        let what = format!("the file is missing between {} and {}", before.name, segment.name);
        return Err(LogError::Damaged {
            file: missing,
            offset: 0,
            what,
        });
    }
    if segment.header.first_batch < before.header.first_batch {
        return Err(segment.damaged(0, "it begins before the previous segment"));
    }
    Ok(())
}

/// Expected number and chain of the next batch.
#[derive(Clone, Copy)]
struct Next {
    number: u64,
    chain_before: u32,
}

impl Replay {
    fn next(&self) -> Next {
        Next {
            number: self.next_batch,
            chain_before: self.chain,
        }
    }
}

/// Header of the next batch, if there is a valid one at `offset`.
fn next_batch<F: DiskFile>(
    window: &mut Window<'_, F>,
    segment: &SegmentHeader,
    next: Next,
    offset: u64,
) -> std::io::Result<Option<BatchHeader>> {
    let Some(header) = BatchHeader::decode(window.get(offset, BATCH_HEADER_BYTES as u64)?) else {
        return Ok(None);
    };
    let is_next = header.segment == segment.number
        && header.number == next.number
        && header.synced_through < header.number;
    if !is_next {
        return Ok(None);
    }
    let batch = window.get(offset, header.batch_bytes())?;
    Ok(header.is_intact(batch, next.chain_before).then_some(header))
}

/// Replays the batch at `offset`. Returns the offset of the next one, or `None` if it is invalid.
fn replay_batch<F: DiskFile>(
    window: &mut Window<'_, F>,
    replay: &mut Replay,
    segment: &FoundSegment,
    offset: u64,
) -> Result<Option<u64>, LogError> {
    let reading = || io_error("reading", &segment.name);
    let found = next_batch(window, &segment.header, replay.next(), offset).map_err(reading())?;
    let Some(header) = found else {
        return Ok(None);
    };
    let batch = window.get(offset, header.batch_bytes()).map_err(reading())?;
    replay
        .take(segment.header.number, offset, &header, batch)
        .map_err(|what| segment.damaged(offset, what))?;
    Ok(Some(offset + header.batch_bytes()))
}

/// Replays a segment that another one follows. All batches before the first one of that segment must be
/// valid.
pub(super) fn replay_sealed<D: Disk>(
    disk: &D,
    replay: &mut Replay,
    segment: &FoundSegment,
    next: &FoundSegment,
) -> Result<(), LogError> {
    let file = disk
        .open(&segment.name)
        .map_err(io_error("opening", &segment.name))?;
    let mut window = Window::new(&file).map_err(io_error("measuring", &segment.name))?;
    let mut offset = SEGMENT_HEADER_BYTES as u64;
    while replay.next_batch < next.header.first_batch {
        let number = replay.next_batch;
        let Some(end) = replay_batch(&mut window, replay, segment, offset)? else {
            let what = format!(
                "batch {number} can not be read, although {} follows it",
                next.name
            );
            return Err(segment.damaged(offset, what));
        };
        offset = end;
    }
    if next.header.first_batch != replay.next_batch || next.header.chain != replay.chain {
        let what = format!(
            "it does not continue after batch {} of {}",
            replay.next_batch - 1,
            segment.name
        );
        return Err(next.damaged(0, what));
    }
    replay.proven = replay.proven.max(next.header.synced_through);
    Ok(())
}

/// End of the newest segment.
pub(super) struct Tail {
    /// End of the valid batches that are not copied.
    end: u64,
    torn: Option<TornTail>,
}

/// Replays the newest segment and evaluates the first invalid batch in it. Valid batches without a proof of
/// their sync are copied to the lead of the next segment.
pub(super) fn replay_newest<D: Disk>(
    disk: &D,
    replay: &mut Replay,
    segment: &FoundSegment,
) -> Result<(Lead, Tail), LogError> {
    let reading = || io_error("reading", &segment.name);
    let file = disk
        .open(&segment.name)
        .map_err(io_error("opening", &segment.name))?;
    let mut window = Window::new(&file).map_err(io_error("measuring", &segment.name))?;
    if segment.header.is_cut_to(window.file_bytes()) {
        let what = format!(
            "the file ends there, but it was made with {} bytes",
            segment.header.file_bytes
        );
        return Err(segment.damaged(window.file_bytes(), what));
    }
    let proven = last_proven(&mut window, segment, replay).map_err(reading())?;
    let mut end = SEGMENT_HEADER_BYTES as u64;
    while replay.next_batch <= proven {
        let Some(next) = replay_batch(&mut window, replay, segment, end)? else {
            break;
        };
        end = next;
    }
    let mut lead = Lead::new(replay.header_after(&segment.header));
    let (mut offset, mut next) = (end, replay.next());
    while let Some(header) = next_batch(&mut window, &segment.header, next, offset).map_err(reading())? {
        let batch = window.get(offset, header.batch_bytes()).map_err(reading())?;
        let place = lead.end();
        let (copied, bytes) = lead.copy(&header, batch);
        replay
            .take(copied.segment, place, &copied, bytes)
            .map_err(|what| segment.damaged(offset, what))?;
        offset += header.batch_bytes();
        next = Next {
            number: header.number + 1,
            chain_before: header.chain,
        };
        mark("log: unproven tail copied");
    }
    let noted = made::noted_end(disk, segment.header.number)?;
    if noted >= next.number {
        let what = format!(
            "the log ends before batch {}, although {} proves that batch {noted} was synced; if this is a copy, it is incomplete",
            next.number,
            names::MADE
        );
        return Err(segment.damaged(offset, what));
    }
    let torn = judge_tail(&mut window, next.number, segment, offset)?;
    Ok((lead, Tail { end, torn }))
}

/// Last batch that a header of this segment proves to be synced. Only headers are read, because each one has
/// a checksum of its own.
fn last_proven<F: DiskFile>(
    window: &mut Window<'_, F>,
    segment: &FoundSegment,
    replay: &Replay,
) -> std::io::Result<u64> {
    let (mut proven, mut number, mut offset) =
        (replay.proven, replay.next_batch, SEGMENT_HEADER_BYTES as u64);
    while let Some(header) = BatchHeader::decode(window.get(offset, BATCH_HEADER_BYTES as u64)?) {
        if header.segment != segment.header.number || header.number != number {
            break;
        }
        proven = proven.max(header.synced_through);
        offset += header.batch_bytes();
        number += 1;
    }
    Ok(proven)
}

/// Decides whether the invalid data at `offset` is the regular end of the log, a torn tail, or damage.
fn judge_tail<F: DiskFile>(
    window: &mut Window<'_, F>,
    number: u64,
    segment: &FoundSegment,
    offset: u64,
) -> Result<Option<TornTail>, LogError> {
    if segment.header.synced_through >= number && !mutant("X21_cut_below_the_proven_sync_point") {
        return Err(segment.damaged(
            offset,
            format!("batch {number} can not be read, although the header proves that it was synced"),
        ));
    }
    let mut is_clean = true;
    let mut at = offset;
    while at < window.file_bytes() {
        let sector = window
            .get(at, SECTOR_BYTES)
            .map_err(io_error("reading", &segment.name))?;
        let header = BatchHeader::decode(sector).filter(|header| header.segment == segment.header.number);
        let Some(header) = header else {
            let is_zero = sector.iter().all(|byte| *byte == 0);
            is_clean &= is_zero || segment.header.origin == Origin::Recycled;
            at += SECTOR_BYTES;
            continue;
        };
        is_clean = false;
        if header.synced_through >= number && !mutant("X21_cut_below_the_proven_sync_point") {
            let proof = header.number;
            return Err(segment.damaged(
                offset,
                format!(
                    "batch {number} can not be read, although batch {proof} at byte {at} proves that it \
                     was synced"
                ),
            ));
        }
        at += header.batch_bytes();
    }
    if is_clean {
        return Ok(None);
    }
    mark("log: torn tail cut");
    Ok(Some(TornTail {
        file: segment.name.clone(),
        offset,
    }))
}

/// Truncates the unused space of the previous segment. The new end is the end of a block, because a file
/// system would rewrite a block that is cut in two.
fn give_back<D: Disk>(disk: &D, newest: &FoundSegment, tail: &Tail) -> Result<(), LogError> {
    let file = disk
        .open(&newest.name)
        .map_err(io_error("opening", &newest.name))?;
    file.shrink(tail.end.next_multiple_of(BLOCK_BYTES))
        .map_err(io_error("shortening", &newest.name))
}
