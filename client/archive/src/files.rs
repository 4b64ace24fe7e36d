//! Reads and checks the files of an archive, with bounded memory.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::join_all;
use raftkv_protocol::archive::StateRecord;
use raftkv_tls::encryption::SecretKeys;

use super::catalog::{FOREIGN, MISSING, WITHHELD, listed};
use super::clock::Setback;
use super::error::{ArchiveError, damaged, failed, lock_in, refused};
use super::format::{
    self, Claim, Folder, Header, Identity, Name, SEAL_BYTES, Segment, TRAILER_BYTES, TRUNCATED, Trailer,
};
use super::sealing::{Place, Refusal};
use super::storage::{Listed, PART_BYTES, Storage};

/// Maximum number of segments that are requested at the same time. Most are small.
const SEGMENTS_AT_ONCE: usize = 32;

async fn read(storage: &impl Storage, name: Name, range: Range<u64>) -> Result<Bytes, ArchiveError> {
    if range.is_empty() {
        return Err(damaged(name)(TRUNCATED));
    }
    storage
        .read(name, range)
        .await
        .map_err(|error| match error.kind() {
            ErrorKind::NotFound => damaged(name)(MISSING),
            ErrorKind::PermissionDenied => damaged(name)(WITHHELD),
            ErrorKind::InvalidData => damaged(name)("the storage fails to read it"),
            _ => failed("read", name)(error),
        })
}

/// The content of `archive.json`; `None` if it does not exist.
pub(crate) async fn read_identity(storage: &impl Storage) -> Result<Option<Claim>, ArchiveError> {
    let bytes = match storage.read(Name::Identity, 0..4096).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(failed("read", Name::Identity))?,
    };
    match Identity::decode(&bytes) {
        Some(Identity::Of(claim)) => Ok(Some(claim)),
        Some(Identity::Newer) => Err(ArchiveError::NewerFormat),
        None => Err(damaged(Name::Identity)(
            "its content is invalid; delete it, and kvctl archive run writes it",
        )),
    }
}

pub(crate) async fn read_header(storage: &impl Storage, file: Listed) -> Result<Header, ArchiveError> {
    let name = Folder::Changes.file(file.number);
    let mut start = read(storage, name, 0..file.size_bytes.min(format::HEADER_BYTES)).await?;
    Header::decode(&mut start, file.number).map_err(damaged(name))
}

pub(crate) async fn read_trailer(storage: &impl Storage, file: Listed) -> Result<Trailer, ArchiveError> {
    let name = Folder::Full.file(file.number);
    let end = read(
        storage,
        name,
        file.size_bytes.saturating_sub(SEAL_BYTES + TRAILER_BYTES)..file.size_bytes,
    )
    .await?;
    Trailer::decode(end, (file.number, file.size_bytes)).map_err(damaged(name))
}

pub(crate) async fn read_setbacks(
    storage: &impl Storage,
    file: Listed,
) -> Result<Vec<Setback>, ArchiveError> {
    let name = Folder::Clock.file(file.number);
    format::decode_setbacks(read(storage, name, 0..file.size_bytes).await?).map_err(damaged(name))
}

/// Checks the checksums of a full backup, and of the segments without which it restores nothing. That needs no key.
pub(crate) async fn check_restorable(storage: &impl Storage, backup: Trailer) -> Result<(), ArchiveError> {
    let keys = SecretKeys::default();
    for number in backup.number.. {
        let files = listed(storage, Folder::Changes, number..number + 1).await?;
        let missing = || damaged(Folder::Changes.file(number))(MISSING);
        let header = read_header(storage, *files.first().ok_or_else(missing)?).await?;
        if (header.source, header.span) != (backup.source, backup.span)
            || number == backup.number && header.seal != backup.seal
        {
            return Err(damaged(Folder::Full.file(backup.number))(FOREIGN));
        }
        if let Some(read) = Segments::new(storage, &files, &keys).next().await
            && lock_in(&read).is_none()
        {
            read?;
        }
        if header.through.revision >= backup.revision {
            break;
        }
    }
    let mut records = Records::new(storage, backup, &keys);
    loop {
        let read = records.next().await;
        if lock_in(&read).is_none() && read?.is_none() {
            return Ok(());
        }
    }
}

/// Reader of segments in order. It continues after a damaged one.
pub(crate) struct Segments<'a, S> {
    storage: &'a S,
    keys: &'a SecretKeys,
    files: &'a [Listed],
    fetched: VecDeque<(Listed, Result<Bytes, ArchiveError>)>,
    last: Option<Header>,
    /// Size of the files that were returned.
    pub(crate) read_bytes: u64,
}

impl<'a, S: Storage> Segments<'a, S> {
    pub(crate) fn new(storage: &'a S, files: &'a [Listed], keys: &'a SecretKeys) -> Segments<'a, S> {
        Segments {
            storage,
            keys,
            files,
            fetched: VecDeque::new(),
            last: None,
            read_bytes: 0,
        }
    }

    pub(crate) async fn next(&mut self) -> Option<Result<Segment, ArchiveError>> {
        if self.fetched.is_empty() {
            self.fetch().await;
        }
        let (file, bytes) = self.fetched.pop_front()?;
        self.read_bytes += file.size_bytes;
        let name = Folder::Changes.file(file.number);
        Some(bytes.and_then(|bytes| self.check(bytes, file.number).map_err(refused(name))))
    }

    fn check(&mut self, mut bytes: Bytes, number: u64) -> Result<Segment, Refusal> {
        let header = Header::decode(&mut bytes, number)?;
        if let Some(last) = self.last.filter(|last| last.number + 1 == number) {
            header.check_after(&last)?;
        }
        let segment = Segment::decode(header, bytes, self.keys);
        if !matches!(segment, Err(Refusal::Damaged(_))) {
            self.last = Some(header);
        }
        segment
    }

    async fn fetch(&mut self) {
        let mut bytes = 0;
        let has_room = |file: &&Listed| {
            let before = bytes;
            bytes += file.size_bytes;
            before < PART_BYTES as u64
        };
        let count = self
            .files
            .iter()
            .take(SEGMENTS_AT_ONCE)
            .take_while(has_room)
            .count();
        let (now, later) = self.files.split_at(count);
        let get = |file: &Listed| {
            read(
                self.storage,
                Folder::Changes.file(file.number),
                0..file.size_bytes,
            )
        };
        self.fetched = now
            .iter()
            .copied()
            .zip(join_all(now.iter().map(get)).await)
            .collect();
        self.files = later;
    }
}

/// Reader of the records of a full backup.
pub(crate) struct Records<'a, S> {
    storage: &'a S,
    keys: &'a SecretKeys,
    /// The trailer as it is stored.
    backup: Trailer,
    /// The fetched bytes before `read_bytes` that were not used yet.
    buffer: Bytes,
    pub(crate) read_bytes: u64,
}

impl<'a, S: Storage> Records<'a, S> {
    pub(crate) fn new(storage: &'a S, backup: Trailer, keys: &'a SecretKeys) -> Records<'a, S> {
        Records {
            storage,
            keys,
            backup,
            buffer: Bytes::new(),
            read_bytes: 0,
        }
    }

    /// The records of the next block; `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<StateRecord>>, ArchiveError> {
        let (backup, name) = (self.backup, Folder::Full.file(self.backup.number));
        let damaged = damaged(name);
        if self.read_bytes == 0 {
            self.fill(format::START_BYTES).await?;
            format::take_backup_start(&mut self.buffer, &backup).map_err(&damaged)?;
        }
        let offset = self.offset();
        if offset == backup.end_of_blocks() {
            // An encrypted backup has blocks, because the last one proves its end.
            let is_cut = backup.seal.is_some() && offset == format::START_BYTES as u64;
            return if is_cut { Err(damaged(TRUNCATED)) } else { Ok(None) };
        }
        self.fill(format::BLOCK_BYTES).await?;
        self.fill(format::block_size(&self.buffer).map_err(&damaged)?)
            .await?;
        let block = format::take_block(&mut self.buffer).map_err(damaged)?;
        let place = Place::Records(backup.seal, backup.number, offset);
        let records = match backup.seal.map(|_| self.keys) {
            Some(keys) if self.offset() == backup.end_of_blocks() => {
                Place::end(&backup, offset).open(&block, keys).map(|_| None)
            }
            keys => format::records_in(block, (place, keys)).map(Some),
        };
        records.map_err(refused(name))
    }

    /// The offset of the next block.
    fn offset(&self) -> u64 {
        self.read_bytes - self.buffer.len() as u64
    }

    /// Fetches bytes until the buffer has this many, or the file ends.
    async fn fill(&mut self, wanted: usize) -> Result<(), ArchiveError> {
        if self.buffer.len() >= wanted {
            return Ok(());
        }
        let end = self.read_bytes + (wanted - self.buffer.len()).max(PART_BYTES / 2) as u64;
        let range = self.read_bytes..end.min(self.backup.end_of_blocks());
        let more = read(self.storage, Folder::Full.file(self.backup.number), range).await?;
        self.read_bytes += more.len() as u64;
        self.buffer = [&self.buffer[..], &more[..]].concat().into();
        Ok(())
    }
}
