//! Reads and checks the keys in a file of `kvctl backup` or `kvctl archive extract`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_protocol::archive::{STATE_MAGIC, StatePart, StateReader, StateRecord};
use raftkv_protocol::backup_file::rows::METADATA_ROW;
use raftkv_protocol::backup_file::{
    Content, RecordReader, Title, decode, expect_end, invalid, read_part, take_row,
};
use raftkv_tls::encryption::{Locked, SecretKeys};

use super::error::ArchiveError;
use crate::outcome::Trouble;
use crate::output::progress;

/// The moment of a state.
#[derive(Clone, Copy, Debug)]
pub(super) struct AsOf {
    pub(super) revision: Revision,
    /// The clock to which the deadlines of its keys refer, in microseconds.
    pub(super) log_time_us: u64,
}

/// Passes each record to `take`, in no particular order.
pub(super) fn read(
    path: &Path,
    keys: &SecretKeys,
    mut take: impl FnMut(StateRecord) -> Result<(), Trouble>,
) -> Result<AsOf, Trouble> {
    let unreadable = |source| Trouble::ReadLines {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(unreadable)?;
    let bar = progress::task("reading", file.metadata().map_err(unreadable)?.len());
    let mut refusal = None;
    let take = |record| {
        refusal = take(record).err();
        refusal
            .as_ref()
            .map_or(Ok(()), |_| Err(io::ErrorKind::Interrupted.into()))
    };
    let read = keys
        .unlock(BufReader::new(bar.wrap_read(file)))
        .and_then(|content| {
            let mut file = BufReader::new(content);
            match file.fill_buf()?.starts_with(STATE_MAGIC) {
                true => read_state(file, take),
                false => read_backup(file, take),
            }
        });
    bar.finish_and_clear();
    let path = path.to_owned();
    read.map_err(|source| match (refusal, Locked::of(&source)) {
        (Some(trouble), _) => trouble,
        (None, Some(reason)) => ArchiveError::LockedFile { path, reason }.into(),
        (None, None) => ArchiveError::DamagedFile { path, source }.into(),
    })
}

fn read_state(file: impl Read, mut take: impl FnMut(StateRecord) -> io::Result<()>) -> io::Result<AsOf> {
    let mut reader = StateReader::open(file)?;
    loop {
        match reader.read()? {
            StatePart::Records(records) => records.into_iter().try_for_each(&mut take)?,
            StatePart::Leases(_) => {}
            StatePart::Summary(summary) => {
                return Ok(AsOf {
                    revision: summary.revision,
                    log_time_us: summary.log_time_us,
                });
            }
        }
    }
}

fn read_backup(mut file: impl Read, mut take: impl FnMut(StateRecord) -> io::Result<()>) -> io::Result<AsOf> {
    Title::read(&mut file)?;
    let (mut reader, mut log_time_us) = (RecordReader::default(), None);
    while !reader.is_complete() {
        let part = read_part(&mut file)?;
        reader
            .read(part.clone())
            .map_err(invalid)?
            .into_iter()
            .try_for_each(&mut take)?;
        log_time_us = log_time_us.or_else(|| log_time_in(part));
    }
    expect_end(&mut file)?;
    Ok(AsOf {
        revision: reader.revision().map_err(invalid)?,
        log_time_us: log_time_us.ok_or_else(|| invalid("its metadata has no time"))?,
    })
}

/// Returns the log time, if the part has the metadata. It follows the format, the memtable, a term, an index and the
/// revision there.
fn log_time_in(part: Bytes) -> Option<u64> {
    let (_, mut rows) = decode(part).filter(|(head, _)| head.content == Content::Rows)?;
    let (_, metadata) = std::iter::from_fn(|| take_row(&mut rows)).find(|(key, _)| key == METADATA_ROW)?;
    let ((_, _, log_time_us), _) = postcard::take_from_bytes::<(u8, [u64; 4], u64)>(&metadata).ok()?;
    Some(log_time_us)
}
