//! The sender's side of a snapshot.

use bytes::{Bytes, BytesMut};
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::{Revision, key_after};
use raftkv_raft::EntryId;
use raftkv_raft::simulation::{mark, planted};

use super::PART_BYTES;
use super::part::{Content, Head, Position, encode, put_row};
use super::size::announcing;
use crate::base::{Base, BaseView};
use crate::history::{History, HistoryFile};
use crate::tables::compactions::Compactions;
use crate::values::{OmittedValues, freed_at};
use crate::{Checkpoint, StoreError, checkpoint_in};

/// Number of history files for each memtable.
const FILES_OF_MEMTABLE: u32 = 2;

/// A fixed version of the LSM store and the history files up to it. Ingests, compactions and trims continue
/// in the meantime; the disk space of this version is freed when the value is dropped.
///
/// A damaged history file stops neither the node nor the snapshot. The snapshot then omits the history of
/// this memtable and all older ones, and the receiver has a shorter history. For this reason the newest files
/// are sent first.
///
/// From cluster version 5 on, a snapshot has no value that a trim has made unreadable (R121). Each snapshot omits the
/// oldest retained change, if that ends a memtable, in two cases: a client has compacted history there, or the values
/// that it replaced are freed (`values/`). Older builds would take those for damage.
pub struct Source<V, F> {
    view: V,
    /// Before-images and events of each memtable, newest first.
    files: Vec<HistoryFile<F>>,
    /// Number of `files` with changes that are sent.
    complete: u32,
    /// The large values that only omitted changes need.
    omitted: OmittedValues,
    /// Number of `files` that were completely verified.
    verified: u32,
    /// The first damaged file.
    damaged: Option<u32>,
    damage: Option<StoreError>,
    checkpoint: Checkpoint,
    /// Size of the LSM store and of `files` on disk, in bytes.
    size_bytes: u64,
    part_bytes: usize,
}

impl<V: BaseView, F: DiskFile> Source<V, F> {
    /// Takes a snapshot of the LSM store and history; `None` before the first flush.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn open<B: Base<View = V>, D: Disk<File = F>>(
        base: &B,
        history: &History<D>,
    ) -> Result<Option<Source<V, F>>, StoreError> {
        let view = base.view()?;
        let Some(checkpoint) = checkpoint_in(&view)? else {
            return Ok(None);
        };
        view.doubt_tables();
        // Taken after the view of the LSM store, so that the matching history files exist.
        let history_view = history.view();
        let mut files = history_view.files(checkpoint.memtable);
        // A flush between the two views, perhaps with a trim, has deleted the files of this version.
        if !history_view.has_flushed(checkpoint.memtable)
            && checkpoint_in(&base.view()?)?.as_ref() != Some(&checkpoint)
        {
            return Source::open(base, history);
        }
        files.reverse();
        let compacted = Compactions::stored_in(&view)?.floor();
        let ends_memtable =
            compacted > Revision(1) && files.iter().any(|file| file.last_revision() == compacted);
        let last_omitted = freed_at(&view)?.max(ends_memtable.then_some(compacted));
        let first_change = Revision(last_omitted.map_or(0, |last| last.0 + 1)).max(checkpoint.oldest_kept);
        let complete = files.partition_point(|file| file.last_revision() >= first_change);
        Ok(Some(Source {
            size_bytes: base.size_bytes() + files.iter().map(HistoryFile::size_bytes).sum::<u64>(),
            omitted: OmittedValues::before(&view, first_change)?,
            view,
            files,
            complete: u32::try_from(complete).unwrap_or(u32::MAX),
            verified: 0,
            damaged: None,
            damage: None,
            checkpoint,
            part_bytes: PART_BYTES,
        }))
    }

    /// Checkpoint of the snapshot.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Sets a smaller size of parts, for simulations.
    #[must_use]
    pub fn with_parts_of(mut self, bytes: usize) -> Source<V, F> {
        self.part_bytes = bytes.max(1);
        self
    }

    /// The last log entry included in the snapshot.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.checkpoint.applied
    }

    /// Takes the error about a damaged history file, if any. The snapshot omits history up to this file.
    pub fn take_damage(&mut self) -> Option<StoreError> {
        self.damage.take()
    }

    /// The part at `position`; `None` if the position is invalid for this snapshot, or can no longer be read.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn part(&mut self, position: &Position) -> Result<Option<Bytes>, StoreError> {
        match position {
            Position::Rows { after } => self.rows(after).map(Some),
            Position::File { number, offset } => self.piece(*number, *offset),
            Position::End => Ok(Some(encode(
                &Head {
                    position: Position::End,
                    next: Position::End,
                    content: Content::Nothing,
                },
                &[],
            ))),
        }
    }

    /// Like [`Source::part`], but gives up the damaged parts of `history`, the history of this snapshot. A damaged
    /// value among them ends the snapshot; the next one lacks it.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn part_repairing<D: Disk>(
        &mut self,
        position: &Position,
        history: &History<D>,
    ) -> Result<Option<Bytes>, StoreError> {
        let part = self.part(position);
        let give_up = |error: &StoreError| history.give_up(error, &self.view);
        // The node may have dropped the file since, and kept the older history that this snapshot now omits.
        let omitted = self
            .damaged
            .map(|number| self.files[number as usize].last_revision());
        self.damage
            .take_if(|error| give_up(error).is_some_and(|oldest_kept| Some(oldest_kept) >= omitted));
        part.or_else(|error| give_up(&error).map(|_| None).ok_or(error))
    }

    fn verify_tables(&self, first: &[u8], last: Option<&[u8]>) -> Result<(), StoreError> {
        planted!("table_not_verified_in_a_snapshot" => return Ok(()));
        self.view.verify_tables(first, last)
    }

    fn rows(&self, after: &[u8]) -> Result<Bytes, StoreError> {
        let from = match after.is_empty() {
            true => Bytes::new(),
            false => key_after(after),
        };
        let mut body = BytesMut::new();
        let (mut last, mut highest) = (None, from.clone());
        for row in self.view.range(&from, None) {
            let (key, value) = row?;
            if let Some((key, value)) = self.omitted.filter(key.clone(), value)? {
                put_row(&mut body, &key, &value);
            }
            last = Some(key.to_vec());
            // Keys from a block in the wrong place need not ascend.
            highest = highest.max(key);
            if body.len() >= self.part_bytes {
                break;
            }
        }
        let is_full = body.len() >= self.part_bytes;
        self.verify_tables(&from, is_full.then_some(&highest[..]))?;
        let next = match last {
            Some(after) if is_full => Position::Rows { after },
            Some(_) | None => self.file_or_end(0),
        };
        let head = Head {
            position: Position::Rows {
                after: after.to_vec(),
            },
            next,
            content: Content::Rows,
        };
        let part = encode(&head, &body);
        Ok(match after.is_empty() {
            true => announcing(&part, self.size_bytes),
            false => part,
        })
    }

    fn piece(&mut self, number: u32, offset: u64) -> Result<Option<Bytes>, StoreError> {
        if number as usize >= self.files.len() {
            return Ok(None);
        }
        if offset == 0 && number < self.complete {
            self.verify_memtable_of(number);
        }
        let memtable = number - number % FILES_OF_MEMTABLE;
        let is_left_out = self.damaged.unwrap_or(self.complete) <= memtable;
        let head = |next, content| Head {
            position: Position::File { number, offset },
            next,
            content,
        };
        // Empty files in place of damaged ones keep the loss local, if the receiver becomes the leader.
        if is_left_out && memtable > self.damaged.unwrap_or(0) {
            return Ok(Some(encode(&head(Position::End, Content::Nothing), &[])));
        }
        let file = &self.files[number as usize];
        // The newest memtable's files prove at startup that history is complete, so they are always sent, if
        // necessary as empty files.
        let emptied = is_left_out.then(|| file.emptied());
        let size_bytes = emptied
            .as_ref()
            .map_or(file.size_bytes(), |bytes| bytes.len() as u64);
        if offset >= size_bytes {
            return Ok(None);
        }
        let length = (size_bytes - offset).min(self.part_bytes as u64);
        let mut body = vec![0; usize::try_from(length).unwrap_or(PART_BYTES)];
        match emptied {
            Some(bytes) => body.copy_from_slice(&bytes[offset as usize..][..length as usize]),
            None => {
                let read = match self.checkpoint.rules().erases_history {
                    true => file.read_kept(offset, &mut body, self.checkpoint.oldest_kept),
                    false => file.read(offset, &mut body),
                };
                if let Err(error) = read {
                    // The file was valid when it was verified, and its first chunks are already sent; only a
                    // new snapshot can omit it.
                    self.damage = Some(error);
                    return Ok(None);
                }
            }
        }
        let next = if offset + length < size_bytes {
            Position::File {
                number,
                offset: offset + length,
            }
        } else {
            self.file_or_end(number + 1)
        };
        let name = file.name();
        let content = Content::Piece { name, size_bytes };
        Ok(Some(encode(&head(next, content), &body)))
    }

    /// Verifies both files of a memtable before the first chunk of either is sent, because one is useless
    /// without the other.
    fn verify_memtable_of(&mut self, number: u32) {
        while self.verified <= number && self.damaged.is_none() {
            let memtable = self.files.iter().skip(self.verified as usize);
            let mut files = memtable.take(FILES_OF_MEMTABLE as usize);
            match files.try_for_each(HistoryFile::verify) {
                Ok(()) => self.verified += FILES_OF_MEMTABLE,
                Err(error) => {
                    mark("snapshot: goes without damaged history");
                    self.damaged = Some(self.verified);
                    self.damage = Some(error);
                }
            }
        }
    }

    fn file_or_end(&self, number: u32) -> Position {
        if (number as usize) < self.files.len() {
            Position::File { number, offset: 0 }
        } else {
            Position::End
        }
    }
}

impl<V, F> std::fmt::Debug for Source<V, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source")
            .field("last", &self.checkpoint.applied)
            .field("files", &self.files.len())
            .finish_non_exhaustive()
    }
}
