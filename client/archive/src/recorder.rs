//! Decides which segments an archiver writes for the pages that it reads.

use raftkv_protocol::archive::{
    ArchivedChange, ChangeCursor, ChangePage, ChangesRequest, Digests, Moment, Present, Source,
};
use raftkv_protocol::{ArchivedLease, ClusterVersion, LeaseId, LeasePage, Revision};

use super::clock::jumps;
use super::format::{Body, Header, Sample, Segment};
use super::plan::Point;
use super::sealing::Seal;

/// Size of the changes at which a segment ends, in bytes. Lower in tests, which have few changes.
const SEGMENT_BYTES: usize = if cfg!(test) { 1000 } else { 8 << 20 };

/// The changes that are not in a segment yet, and the state of the tables in the archive. Each returned segment must
/// be stored before the next one.
#[derive(Debug)]
pub(crate) struct Recorder {
    source: Source,
    writer: u64,
    /// The id of the keys to which the segments are encrypted.
    keys: Option<u64>,
    /// Time after which an empty segment shows that nothing has changed, in microseconds.
    heartbeat_us: u64,
    number: u64,
    /// The last segment; `None`: a gap precedes the next one.
    last: Option<Header>,
    /// The place after `changes`.
    cursor: Option<ChangeCursor>,
    changes: Vec<ArchivedChange>,
    bytes: usize,
    known: Option<Known>,
    /// The last reading of the clocks in a page.
    moment: Option<Moment>,
}

/// The last sample.
#[derive(Debug)]
struct Known {
    digests: Digests,
    cluster_version: ClusterVersion,
    leases: Vec<ArchivedLease>,
}

/// The readings of the clocks in a page.
fn moments(page: &ChangePage) -> impl DoubleEndedIterator<Item = Moment> {
    let present = page.present.as_ref().map(|present| present.moment);
    page.changes.iter().map(|change| change.moment).chain(present)
}

impl Recorder {
    /// Begins with the segment `number`. It continues `last`, or else starts at the present.
    pub(crate) fn new(
        (source, writer): (Source, u64),
        (number, last): (u64, Option<Header>),
        heartbeat_us: u64,
        keys: Option<u64>,
    ) -> Recorder {
        Recorder {
            source,
            writer,
            keys,
            heartbeat_us,
            number,
            last,
            cursor: last.map(|last| last.through),
            changes: Vec::new(),
            bytes: 0,
            known: None,
            moment: None,
        }
    }

    /// The request for the next page.
    pub(crate) fn request(&self) -> ChangesRequest {
        ChangesRequest {
            after: self.cursor.map(|cursor| (self.source, cursor)),
            known: self.known.as_ref().map(|known| known.digests),
        }
    }

    /// Makes the next sample complete. Must precede the request.
    pub(crate) fn forget_tables(&mut self) {
        self.known = None;
    }

    /// The last revision that was read, and a time at which it existed, if the cluster may have restarted before this page.
    pub(crate) fn end_before_outage(&self, page: &ChangePage) -> Option<Point> {
        if self
            .moment
            .zip(moments(page).next())
            .is_some_and(|(from, to)| !jumps(from, to))
        {
            return None;
        }
        let ChangeCursor { revision, partial } = self.cursor?;
        let of_change = self.changes.last().map(|change| change.moment.time_us);
        Some(Point {
            revision: Revision(revision.0 + u64::from(partial > 0)),
            time_us: of_change.or(self.last.map(|last| last.time_us))?,
        })
    }

    /// Takes the answer to the request. Returns a segment if enough has changed, or if the page reaches the present and
    /// anything has changed or `is_demanded`.
    pub(crate) fn take(
        &mut self,
        page: ChangePage,
        leases: Option<LeasePage>,
        is_demanded: bool,
    ) -> Option<Segment> {
        self.moment = moments(&page).next_back();
        self.bytes += page.changes.iter().map(ArchivedChange::size_bytes).sum::<usize>();
        self.changes.extend(page.changes);
        self.cursor = Some(page.next);
        let Some(present) = page.present else {
            return (self.bytes >= SEGMENT_BYTES).then(|| self.cut(None)).flatten();
        };
        let is_current = |last: Header| {
            last.through == page.next && last.time_us.abs_diff(present.moment.time_us) < self.heartbeat_us
        };
        let is_same = |known: &Known| {
            (known.digests, known.cluster_version) == (present.digests, present.cluster_version)
        };
        if !is_demanded && self.last.is_some_and(is_current) && self.known.as_ref().is_some_and(is_same) {
            return None;
        }
        let sample = self.sample(present, leases.map(|all| all.leases));
        self.cut(Some(sample))
    }

    /// Continues at the present, because the cluster no longer has the next changes. Returns those before the gap.
    pub(crate) fn skip_gap(&mut self) -> Option<Segment> {
        let rest = self.cut(None);
        (self.last, self.cursor, self.known) = (None, None, None);
        rest
    }

    fn sample(&mut self, present: Present, leases: Option<Vec<ArchivedLease>>) -> Sample {
        let is_complete = self.known.is_none();
        let old = self.known.take().map_or_else(Vec::new, |known| known.leases);
        let (mut granted, mut ended) = (Vec::<ArchivedLease>::new(), Vec::new());
        if let Some(new) = &leases {
            granted.extend(new.iter().filter(|lease| old.binary_search(lease).is_err()));
            let is_gone = |id: &LeaseId| new.binary_search_by_key(id, |lease| lease.id).is_err();
            ended.extend(old.iter().map(|lease| lease.id).filter(is_gone));
        }
        self.known = Some(Known {
            digests: present.digests,
            cluster_version: present.cluster_version,
            leases: leases.unwrap_or(old),
        });
        let (granted, callers) = ArchivedLease::split(&granted);
        Sample {
            moment: present.moment,
            cluster_version: present.cluster_version,
            last_id: present.last_id,
            is_complete,
            granted,
            callers,
            ended,
            users: present.users,
        }
    }

    /// Ends the segment; `None` if it would be empty.
    fn cut(&mut self, sample: Option<Sample>) -> Option<Segment> {
        let time_us = match &sample {
            Some(sample) => sample.moment.time_us,
            // The next change can have the same time.
            None => self.changes.last()?.moment.time_us.saturating_sub(1),
        };
        let through = self.cursor?;
        let before = self.last.and_then(|last| last.seal);
        let header = Header {
            source: self.source,
            writer: self.writer,
            number: self.number,
            span: self.last.map_or(self.number, |last| last.span),
            after: self.last.map_or(through, |last| last.through),
            through,
            time_us: time_us - time_us % 1000,
            seal: self
                .keys
                .map(|keys| Seal::after(before, keys, (self.number, self.writer))),
        };
        (self.number, self.last, self.bytes) = (self.number + 1, Some(header), 0);
        let changes = std::mem::take(&mut self.changes);
        let body = Body { changes, sample };
        Some(Segment { header, body })
    }
}
