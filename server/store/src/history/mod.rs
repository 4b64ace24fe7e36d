//! History: which record did a key have at an older revision, and which changes happened in which order? Used
//! for historical reads, watches and snapshots.
//!
//! The history of one memtable consists of two files (layout in `format.rs`). **Events** are appended as
//! batches are applied, and the file is sealed when the memtable is frozen. **Before-images** are written by
//! the flush: for each key that the memtable changed, the record that the LSM store had before, or the fact
//! that it had none. The state of a key at a retained revision R is
//! ```text
//! its current record, if that is not newer than R
//! else its newest event at or below R in the memtable that has R
//! else its before-image from the first memtable that changed the key only after R
//! else its state at or below R in the layers (memtables, LSM store)
//! ```
//! # Lifecycle of a memtable's history
//! ```text
//! EventBuffer::push .. take -> History::push      apply: in memory, readable immediately
//! History::write_pending                          history thread: writes all pending events at once
//! History::seal                                   frozen: remaining events, index and footer, synced
//! History::image_writer .. push .. finish         flush: synced before the ingest; dropped if too large
//! History::note_ingested                          flush: the ingest has committed
//! History::drop_empty                             flush: deletes the files of earlier memtables without events
//! History::trim                                   deletes the files of the oldest memtables
//! ```
//! # Invariants
//! - A recovery never truncates a file. If the LSM store contains the memtables up to g, the files of later
//!   ones are deleted, because the log is replayed, and those up to g are complete. Anything else is reported
//!   as damage.
//! - The revisions of the retained memtables have no gaps. Revisions that an import skips belong to the block of its
//!   first event. From cluster version 6 on, the numbers of the memtables skip those without events.
//! - The last memtable in the LSM store is not trimmed before the ingest of the next one has committed: its
//!   two files prove at a start that history is complete.
//! - A reader keeps the files that existed when it began; a trim removes only their names.
//! - After a failed write nothing more is written (R37).
//!
//! # Memory
//! - Events that wait to be written, and 2 MiB of written blocks, whose memory later batches reuse.
//! - For unflushed memtables the compressed form of their large values, up to 20 MiB each.
//! - For unsealed memtables 8 bytes for each event (the index; twice as much while it is merged).
//! - A cache of up to 24 MiB, which only readers fill.
//! - For sealed ones 4 bytes for every 511 entries, and 16 for each 64 KiB of events or 32 KiB of
//!   before-images: about 1 MiB for each GiB.
//! - An iterator over events keeps a chunk of 64 KiB, or one larger entry. A historical range read keeps 32
//!   KiB of before-images for each memtable after its revision.
//!
//! # Out of scope
//! Threads, clocks, and the decision how much to retain: the oldest readable revision is agreed through the
//! log. A node retains less only if its disk has no space for a flush or its before-images ([`ImageWriter`]),
//! or if a file is damaged ([`History::give_up`]).
//!
//! # Files
//! ```text
//! handle.rs      History: the handle shared by all threads
//! open.rs        checks and cleanup at startup
//! repair.rs      replacement of files that are missing or damaged
//! damage.rs      history that is given up because a reader has met damage
//! buffer.rs      EventBuffer: events of the batch that is being applied
//! memtable.rs    history of one memtable
//! compressing.rs compression of large values in events
//! images.rs      ImageWriter, and iteration over before-images
//! bookmarks.rs   where listings continue in a file of before-images
//! file.rs        one file: blocks, sealing, reading
//! stream.rs      sequential writes to a file
//! index.rs       index of a key's entries
//! pending.rs     index of the events that wait to be written
//! search.rs      search for the entries of a key
//! cache.rs       cache of index pages and origins
//! format.rs      file format
//! names.rs       file names
//! view.rs        HistoryView: history as of one moment, for readers
//! events.rs      all events of a range of revisions
//! changes.rs     keys changed between two revisions
//! window.rs      latest changes of a range of keys
//! origins.rs     time and author of a revision
//! past.rs        Past: historical reads of records and ranges
//! limits.rs      limits and statistics
//! shared.rs      state shared by all handles
//! transfer.rs    files sent to another node in a snapshot
//! erasing.rs     removes trimmed values from these copies
//! planted.rs     their wrong logic
//! error.rs       errors of historical reads
//! ```

mod bookmarks;
mod buffer;
mod cache;
mod changes;
mod compressing;
mod damage;
mod erasing;
mod error;
mod events;
mod file;
mod format;
mod handle;
mod images;
mod index;
mod limits;
mod memtable;
mod names;
mod open;
mod origins;
mod past;
mod pending;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod repair;
mod search;
mod shared;
mod stream;
#[cfg(test)]
mod tests;
mod transfer;
mod view;
mod window;

pub use buffer::{EventBlock, EventBuffer, MAX_REPLACED_BYTES, Replaced};
pub(super) use changes::SortedKeys;
pub(super) use compressing::CompressedValues;
pub use damage::HistoryRepair;
pub use error::HistoryError;
pub use events::{Event, Events};
pub use handle::History;
pub use images::ImageWriter;
pub use limits::{HistoryLimits, HistoryStatistics, MemtableHistoryStatistics};
pub use names::store_of;
pub use origins::Origin;
pub(super) use past::BeforeChange;
pub use past::{Known, Layers, Past, PastRange};
pub use transfer::{HistoryFile, IncomingFile};
pub use view::HistoryView;
pub(super) use window::Window;
