//! Reads and checks the keys in a file of `kvctl backup` or `kvctl archive extract`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use raftkv_protocol::Revision;
use raftkv_protocol::archive::{STATE_MAGIC, StatePart, StateReader, StateRecord};
use raftkv_protocol::backup_file::{RecordReader, Title, expect_end, invalid, read_part};
use raftkv_tls::encryption::{Locked, SecretKeys};

use super::error::ArchiveError;
use super::observer::{Observer, Work};

/// The moment of a state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AsOf {
    pub(crate) revision: Revision,
    /// The clock to which the deadlines of its keys refer, in microseconds.
    pub(crate) log_time_us: u64,
}

/// Passes each record to `take`, in no particular order.
pub(crate) fn read(
    path: &Path,
    keys: &SecretKeys,
    observer: &dyn Observer,
    mut take: impl FnMut(StateRecord) -> Result<(), ArchiveError>,
) -> Result<AsOf, ArchiveError> {
    let unreadable = |source| ArchiveError::UnreadableFile {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(unreadable)?;
    let bar = observer.progress(Work::Task("reading", file.metadata().map_err(unreadable)?.len()));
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
        (Some(error), _) => error,
        (None, Some(reason)) => ArchiveError::LockedFile { path, reason },
        (None, None) => ArchiveError::DamagedFile { path, source },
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
    let mut reader = RecordReader::default();
    while !reader.is_complete() {
        let records = reader.read(read_part(&mut file)?).map_err(invalid)?;
        records.into_iter().try_for_each(&mut take)?;
    }
    expect_end(&mut file)?;
    Ok(AsOf {
        revision: reader.revision().map_err(invalid)?,
        log_time_us: reader.log_time_us().map_err(invalid)?,
    })
}
