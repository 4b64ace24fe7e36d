//! History of one memtable: events that wait to be written, events in the file, the sealed file, and the
//! before-images.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use bytes::Bytes;
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::mark;

use super::buffer::EventBlock;
use super::cache::Cache;
use super::compressing::{CompressedValues, compressed};
use super::file::{Blocks, Scan, Sealed, Segment, stride_before};
use super::format::{EVENT_STRIDE_BYTES, Entry, HEADER_BYTES, Span, Stride};
use super::index::{Pointer, Runs};
use super::names::{Content, FileId};
use super::pending::PendingIndex;
use super::search::{Bounds, Indexed, Located, Part};
use super::stream::Stream;
use crate::compression::Compressor;
use crate::{MemtableNumber, StoreError, StoreNumber};

/// Maximum size of one write, in bytes. Limits the memory needed for writing.
const WRITE_BYTES: usize = 4 << 20;

/// A block in the file, whose values may be compressed.
struct Placed {
    offset: u64,
    /// Size of the block while it was pending, in bytes.
    pending_bytes: u64,
    block: Arc<EventBlock>,
}

/// The events of a memtable that can still receive more.
#[derive(Debug)]
struct Open<F> {
    /// Blocks in the file; `None` before the file exists.
    written: Option<Blocks<F>>,
    /// Writer of the file, as of the last successful write. Created by the first one.
    stream: Option<Stream<F>>,
    strides: Vec<Stride>,
    runs: Arc<Runs>,
    /// Blocks that are not in the file yet, in order.
    pending: VecDeque<Arc<EventBlock>>,
    /// End of the last pending block, if none of them shrinks.
    end: u64,
    events: u64,
    span: Span,
}

impl<F> Open<F> {
    /// Returns whether a pending block begins at or before this revision.
    fn has_pending_by(&self, revision: Revision) -> bool {
        self.pending
            .front()
            .is_some_and(|block| block.header.first <= revision)
    }
}

#[derive(Debug)]
enum Events<F> {
    Open(Box<Open<F>>),
    Sealed(Arc<Sealed<F>>),
}

/// History of one memtable. Stays readable while a reader holds it, even after it was trimmed.
#[derive(Debug)]
pub(super) struct MemtableHistory<F> {
    pub(super) store: StoreNumber,
    pub(super) number: MemtableNumber,
    events: RwLock<Events<F>>,
    images: OnceLock<Arc<Sealed<F>>>,
    compressed: Mutex<CompressedValues>,
    /// Locked before `events`, if both are needed.
    pending_index: Mutex<Arc<PendingIndex>>,
}

impl<F: DiskFile> MemtableHistory<F> {
    /// Creates the history of a new memtable that begins after the revisions in `before`.
    pub(super) fn new(store: StoreNumber, number: MemtableNumber, before: Span) -> MemtableHistory<F> {
        let open = Open {
            written: None,
            stream: None,
            strides: Vec::new(),
            runs: Arc::default(),
            pending: VecDeque::new(),
            end: HEADER_BYTES as u64,
            events: 0,
            span: Span {
                before: before.last,
                last: before.last,
                first_log_time_us: before.last_log_time_us,
                last_log_time_us: before.last_log_time_us,
            },
        };
        MemtableHistory {
            store,
            number,
            events: RwLock::new(Events::Open(Box::new(open))),
            images: OnceLock::new(),
            compressed: Mutex::default(),
            pending_index: Mutex::default(),
        }
    }

    /// Creates the history of a flushed memtable from its files.
    pub(super) fn flushed(events: Sealed<F>, images: Sealed<F>) -> MemtableHistory<F> {
        MemtableHistory {
            store: events.blocks.id.store,
            number: events.blocks.id.memtable,
            events: RwLock::new(Events::Sealed(Arc::new(events))),
            images: OnceLock::from(Arc::new(images)),
            compressed: Mutex::default(),
            pending_index: Mutex::default(),
        }
    }

    fn read<T>(&self, ask: impl FnOnce(&Events<F>) -> T) -> T {
        // No holder of the lock can panic halfway through a change.
        ask(&self.events.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Events<F>) -> T) -> T {
        change(&mut self.events.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// The compressed values of the written events. The flush takes them.
    pub(super) fn compressed_values(&self) -> MutexGuard<'_, CompressedValues> {
        self.compressed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pending_index(&self) -> MutexGuard<'_, Arc<PendingIndex>> {
        self.pending_index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn file_id(&self, content: Content) -> FileId {
        FileId {
            store: self.store,
            memtable: self.number,
            content,
        }
    }

    pub(super) fn span(&self) -> Span {
        self.read(|events| match events {
            Events::Open(open) => open.span,
            Events::Sealed(sealed) => sealed.footer.span,
        })
    }

    /// Returns whether the before-images were dropped.
    pub(super) fn is_given_up(&self) -> bool {
        self.images()
            .is_some_and(|images| images.footer.span != self.span())
    }

    pub(super) fn events(&self) -> u64 {
        self.read(|events| match events {
            Events::Open(open) => open.events,
            Events::Sealed(sealed) => sealed.footer.entries,
        })
    }

    /// End revision of a memtable without events; `None` if it has events. Equal to the end of the previous
    /// one, or higher if a recovery created a gap in the revisions.
    pub(super) fn ends_without_events(&self) -> Option<Revision> {
        // Reads both under one lock, because the first event can arrive at any time.
        let (events, span) = self.read(|events| match events {
            Events::Open(open) => (open.events, open.span),
            Events::Sealed(sealed) => (sealed.footer.entries, sealed.footer.span),
        });
        (events == 0).then_some(span.last)
    }

    /// Size of the events file, including pending blocks, in bytes.
    pub(super) fn event_bytes(&self) -> u64 {
        self.read(|events| match events {
            Events::Open(open) => open.end,
            Events::Sealed(sealed) => sealed.footer.file_bytes(),
        })
    }

    pub(super) fn image_bytes(&self) -> u64 {
        let footer = self.images.get().map(|images| images.footer);
        footer.map_or(0, |footer| footer.file_bytes() + footer.apart_bytes)
    }

    pub(super) fn sealed(&self) -> Option<Arc<Sealed<F>>> {
        self.read(|events| match events {
            Events::Open(_) => None,
            Events::Sealed(sealed) => Some(Arc::clone(sealed)),
        })
    }

    pub(super) fn images(&self) -> Option<&Arc<Sealed<F>>> {
        self.images.get()
    }

    pub(super) fn set_images(&self, images: Sealed<F>) {
        let set = self.images.set(Arc::new(images));
        assert!(
            set.is_ok(),
            "the before-images of memtable {} are finished only once",
            self.number.0
        );
    }

    /// Adds the events of the next batch.
    pub(super) fn push(&self, block: EventBlock) {
        self.change(|events| {
            let Events::Open(open) = events else {
                panic!("memtable {} is sealed and cannot receive events", self.number.0);
            };
            let (first, last) = block.revisions();
            assert_eq!(
                first.0,
                open.span.last.0 + 1,
                "a batch of events from {first} after {}: revisions must be contiguous",
                open.span.last
            );
            if open.events == 0 {
                open.span.first_log_time_us = block.header.log_time_us;
            }
            open.span.last = last;
            open.span.last_log_time_us = block.header.log_time_us;
            open.events += block.count();
            open.end += block.size_bytes();
            assert!(
                open.end <= u64::from(u32::MAX),
                "memtable {} has 4 GiB of events and should have been frozen earlier",
                self.number.0
            );
            open.pending.push_back(Arc::new(block));
        });
    }

    /// Ends the memtable's revisions at `to`, although no events exist up to it.
    pub(super) fn leap(&self, to: Revision) {
        self.change(|events| {
            let Events::Open(open) = events else {
                panic!("memtable {} is sealed and cannot skip revisions", self.number.0);
            };
            assert!(open.span.last <= to, "revisions never decrease");
            open.span.last = to;
        });
    }

    /// Writes the pending blocks, in one write if they are small enough. Calls `written` with the size of
    /// each write.
    pub(super) fn write_pending<D: Disk<File = F>>(
        &self,
        disk: &D,
        written: &mut dyn FnMut(u64),
    ) -> Result<(), StoreError> {
        let mut compressor = Compressor::default();
        while let Some(batch) = self.next_write() {
            let mut stream = self.take_stream(disk)?;
            let size_bytes: u64 = batch.iter().map(|block| block.size_bytes()).sum();
            stream.reserve(size_bytes as usize);
            let place = |block: Arc<EventBlock>| {
                let placed = Placed {
                    offset: stream.end(),
                    pending_bytes: block.size_bytes(),
                    block: compressed(&block, &mut compressor, &mut self.compressed_values())
                        .map_or(block, Arc::new),
                };
                stream.push(&placed.block.bytes);
                placed
            };
            let batch: Vec<Placed> = batch.into_iter().map(place).collect();
            stream.write()?;
            self.note_written(stream, &batch);
            written(size_bytes);
        }
        Ok(())
    }

    fn take_stream<D: Disk<File = F>>(&self, disk: &D) -> Result<Stream<F>, StoreError> {
        let stream = self.change(|events| match events {
            Events::Open(open) => open.stream.as_mut().map(Stream::take),
            Events::Sealed(_) => panic!("a sealed memtable has nothing to write"),
        });
        stream.map_or_else(|| Stream::create(disk, self.file_id(Content::Events)), Ok)
    }

    fn next_write(&self) -> Option<Vec<Arc<EventBlock>>> {
        self.read(|events| {
            let Events::Open(open) = events else { return None };
            let mut bytes = 0;
            let fits = |block: &&Arc<EventBlock>| {
                let fits = bytes < WRITE_BYTES;
                bytes += block.bytes.len();
                fits
            };
            let batch: Vec<_> = open.pending.iter().take_while(fits).cloned().collect();
            (!batch.is_empty()).then_some(batch)
        })
    }

    /// Updates the index after a write. Only the writing thread changes `runs` and `strides`, so it can build
    /// new ones without blocking readers.
    fn note_written(&self, stream: Stream<F>, batch: &[Placed]) {
        let pointers: Vec<Pointer> = batch
            .iter()
            .flat_map(|placed| {
                let moved = |pointer: &Pointer| pointer.moved(placed.offset);
                placed.block.pointers.iter().map(moved)
            })
            .collect();
        let mut runs = self.read(|events| match events {
            Events::Open(open) => Runs::clone(&open.runs),
            Events::Sealed(_) => panic!("a sealed memtable has nothing to write"),
        });
        runs.add(pointers);
        self.change(|events| {
            let Events::Open(open) = events else {
                panic!("only the writer seals a memtable");
            };
            open.runs = Arc::new(runs);
            open.written = Some(stream.blocks());
            open.stream = Some(stream);
            for placed in batch {
                open.end = open.end + placed.block.size_bytes() - placed.pending_bytes;
                let last = open
                    .strides
                    .last()
                    .map_or(HEADER_BYTES as u64, |stride| stride.offset);
                if placed.offset >= last + EVENT_STRIDE_BYTES {
                    open.strides.push(Stride {
                        first: placed.block.header.first,
                        offset: placed.offset,
                    });
                }
            }
            open.pending.drain(..batch.len());
        });
        *self.pending_index() = Arc::default();
    }

    /// Adds index and footer durably. All events must be written; no more can be added.
    pub(super) fn seal<D: Disk<File = F>>(&self, disk: &D) -> Result<(), StoreError> {
        let stream = self.take_stream(disk)?;
        let (strides, runs, span) = self.read(|events| match events {
            Events::Open(open) => {
                assert!(open.pending.is_empty(), "pending events are written first");
                (open.strides.clone(), open.runs.clone(), open.span)
            }
            Events::Sealed(_) => panic!("memtable {} is sealed only once", self.number.0),
        });
        let sealed = Sealed::finish(disk, stream, strides, &runs.all(), (span, 0))?;
        self.change(|events| *events = Events::Sealed(Arc::new(sealed)));
        mark("history: generation sealed");
        Ok(())
    }

    /// The newest event of `key` after one revision up to another one.
    pub(super) fn newest(
        &self,
        key: &[u8],
        (after, mut through): (Revision, Revision),
        cache: &Cache,
    ) -> Result<Option<Entry>, StoreError> {
        while let Some(Located { part, bounds, before }) = self.locate((after, through), cache) {
            if let Some(entry) = part.newest(key, &bounds)? {
                return Ok(Some(entry));
            }
            through = before;
        }
        Ok(None)
    }

    /// The part with the newest events after one revision up to another one; `None` if the memtable has none. It can be
    /// read without a lock.
    pub(super) fn locate<'c>(
        &self,
        revisions @ (after, through): (Revision, Revision),
        cache: &'c Cache,
    ) -> Option<Located<'c, F>> {
        let in_file = |part, strides: &[Stride], span: Span| {
            (after.max(span.before) < through).then(|| Located {
                part,
                bounds: Bounds::of(strides, revisions),
                before: span.before,
            })
        };
        loop {
            let located = self.read(|events| match events {
                Events::Sealed(sealed) => {
                    let part = Part::Sealed(Arc::clone(sealed), cache);
                    Some(in_file(part, &sealed.strides, sealed.footer.span))
                }
                Events::Open(open) if after < through && open.has_pending_by(through) => None,
                Events::Open(open) => Some(open.written.clone().and_then(|blocks| {
                    let part = Part::Written(blocks, Arc::clone(&open.runs));
                    in_file(part, &open.strides, open.span)
                })),
            });
            if let Some(located) = located.or_else(|| self.locate_pending(revisions).map(Some)) {
                return located;
            }
        }
    }

    /// Like [`MemtableHistory::locate`], for the pending blocks. `None`: they have just been written.
    fn locate_pending<'c>(&self, revisions @ (_, through): (Revision, Revision)) -> Option<Located<'c, F>> {
        let mut index = self.pending_index();
        let missing = self.read(|events| match events {
            Events::Open(open) if open.has_pending_by(through) => index.missing(&open.pending, through),
            Events::Open(_) | Events::Sealed(_) => None,
        });
        let Some(missing) = missing else {
            *index = Arc::default();
            return None;
        };
        if !missing.is_empty() {
            Arc::make_mut(&mut index).extend(missing);
        }
        Some(Located {
            bounds: Bounds::of(index.strides(), revisions),
            before: Revision(index.strides()[0].first.0 - 1),
            part: Part::Pending(Arc::clone(&index)),
        })
    }

    /// The segment with a revision of this memtable.
    pub(super) fn segment_of(&self, revision: Revision) -> Segment<F> {
        let revisions = |span: Span| (Revision(span.before.0 + 1), span.last);
        self.read(|events| match events {
            Events::Sealed(sealed) => {
                let all = revisions(sealed.footer.span);
                Segment::of_file(&sealed.blocks, &sealed.strides, all, revision)
            }
            Events::Open(open) if open.has_pending_by(revision) => {
                let begun = open
                    .pending
                    .partition_point(|block| block.header.first <= revision);
                let block = &open.pending[begun - 1];
                Segment {
                    revisions: block.revisions(),
                    scan: Scan::memory(block.bytes.clone()),
                }
            }
            Events::Open(open) => {
                let (first, last) = revisions(open.span);
                let next = open.pending.front();
                let written = (first, next.map_or(last, |next| Revision(next.header.first.0 - 1)));
                match &open.written {
                    Some(blocks) => Segment::of_file(blocks, &open.strides, written, revision),
                    None => Segment {
                        revisions: written,
                        scan: Scan::memory(Bytes::new()),
                    },
                }
            }
        })
    }

    /// Last revision of the last batch with a log time of at most `log_time_us`; `None` if all batches are
    /// later. A memtable without events counts as one batch.
    pub(super) fn newest_by(&self, log_time_us: u64) -> Result<Option<Revision>, StoreError> {
        // The last batch needs no file, which may be damaged.
        let span = self.span();
        if span.last_log_time_us <= log_time_us {
            return Ok(Some(span.last));
        }
        let (pending, file) = self.read(|events| match events {
            Events::Sealed(sealed) => {
                let strides = sealed.strides.clone();
                (None, Some((sealed.blocks.clone(), strides)))
            }
            Events::Open(open) => {
                let headers = open.pending.iter().rev().map(|block| block.header);
                let mut by_then = headers.filter(|header| header.log_time_us <= log_time_us);
                let file = open.written.clone().map(|blocks| (blocks, open.strides.clone()));
                (by_then.next().map(|header| header.last), file)
            }
        });
        match (pending, file) {
            (Some(newest), _) => Ok(Some(newest)),
            (None, Some((blocks, strides))) => blocks.newest_by(&strides, log_time_us),
            (None, None) => Ok(None),
        }
    }

    /// Scans of the blocks that can contain events from revision `from` on, in order.
    pub(super) fn scans(&self, from: Revision) -> VecDeque<Scan<F>> {
        self.read(|events| match events {
            Events::Sealed(sealed) => {
                let at = stride_before(&sealed.strides, from);
                [Scan::file(sealed.blocks.clone(), at, sealed.blocks.end)].into()
            }
            Events::Open(open) => {
                let file = open.written.clone().map(|blocks| {
                    let end = blocks.end;
                    Scan::file(blocks, stride_before(&open.strides, from), end)
                });
                let pending = open.pending.iter();
                let memory = pending.map(|block| Scan::memory(block.bytes.clone()));
                file.into_iter().chain(memory).collect()
            }
        })
    }
}
