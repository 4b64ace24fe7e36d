//! Sorts the records of a full backup and the later changes by key in bounded memory, and combines those of each key.
//!
//! Changes collect in memory, and then become a sorted run in a temporary file. [`RUNS_AT_ONCE`] runs of one level are
//! merged into one of the next level, which limits open files and frees the space of overwritten values. A merge has
//! only one value in memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_protocol::archive::{ArchivedChange, StateRecord};
use raftkv_protocol::{LeaseId, Record, Revision};
use raftkv_tls::encryption::{PublicKeys, SecretKeys, Sink, Unlocked};
use serde::{Deserialize, Serialize};

/// Memory for unsorted changes, in bytes. This and the next limit are lower in tests, which have few changes.
const MEMORY_BYTES: usize = if cfg!(test) { 1500 } else { 48 << 20 };
const RUNS_AT_ONCE: usize = if cfg!(test) { 3 } else { 64 };
/// Upper bound of the memory for a key in addition to its bytes and its value.
const KEY_BYTES: usize = 320;
const BUFFER_BYTES: usize = 64 << 10;

/// A record without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Put {
    revision: Revision,
    create_revision: Revision,
    version: u64,
    /// True if these two count only the puts since an unknown state, which may have had the key.
    is_relative: bool,
    deadline_us: Option<u64>,
    lease: Option<LeaseId>,
}

/// The effect of `older` and then `newer`; `None` is a delete.
fn combined(older: Option<Put>, newer: Option<Put>) -> Option<Put> {
    newer.map(|newer| match older.filter(|_| newer.is_relative) {
        Some(older) => Put {
            create_revision: older.create_revision,
            version: older.version + newer.version,
            is_relative: older.is_relative,
            ..newer
        },
        None => Put {
            is_relative: false,
            ..newer
        },
    })
}

/// The effect of consecutive changes of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) key: Bytes,
    put: Option<Put>,
    value: Bytes,
}

impl From<StateRecord> for Effect {
    fn from(state: StateRecord) -> Effect {
        let put = Put {
            revision: state.record.mod_revision,
            create_revision: state.record.create_revision,
            version: state.record.version,
            is_relative: false,
            deadline_us: state.deadline_us,
            lease: state.record.lease,
        };
        Effect {
            key: state.key,
            put: Some(put),
            value: state.record.value,
        }
    }
}

impl From<ArchivedChange> for Effect {
    fn from(change: ArchivedChange) -> Effect {
        let put = change.put.as_ref().map(|put| {
            let (create_revision, version) = put.lineage.unwrap_or((change.revision, 1));
            Put {
                revision: change.revision,
                create_revision,
                version,
                is_relative: put.lineage.is_none(),
                deadline_us: put.deadline_us,
                lease: put.lease,
            }
        });
        Effect {
            key: change.key,
            put,
            value: change.put.map(|put| put.value).unwrap_or_default(),
        }
    }
}

impl Effect {
    /// The record after all changes of the key.
    pub(crate) fn into_record(self) -> Option<StateRecord> {
        let put = self.put?;
        let record = Record {
            value: self.value,
            create_revision: put.create_revision,
            mod_revision: put.revision,
            version: put.version,
            lease: put.lease,
        };
        Some(StateRecord {
            key: self.key,
            record,
            deadline_us: put.deadline_us,
        })
    }
}

/// The changes so far. The temporary files have no names, so they disappear with the process.
#[derive(Debug)]
pub(crate) struct Sorter {
    directory: PathBuf,
    /// The keys of the runs, if those are encrypted. They exist only in memory.
    public: Option<PublicKeys>,
    secret: SecretKeys,
    memory: BTreeMap<Bytes, (Option<Put>, Bytes)>,
    memory_bytes: usize,
    /// The runs with their levels, oldest first. Levels do not rise.
    runs: Vec<(u32, File)>,
}

impl Sorter {
    pub(crate) fn new(directory: &Path, encrypts: bool) -> Sorter {
        let (public, secret) = encrypts.then(SecretKeys::temporary).unzip();
        Sorter {
            public,
            secret: secret.unwrap_or_default(),
            directory: directory.to_owned(),
            memory: BTreeMap::new(),
            memory_bytes: 0,
            runs: Vec::new(),
        }
    }

    /// Adds a record of the full backup, or after those the next change.
    pub(crate) fn push(&mut self, effect: Effect) -> io::Result<()> {
        let Effect { key, put, value } = effect;
        self.memory_bytes += value.len();
        match self.memory.get_mut(&key) {
            Some(older) => {
                self.memory_bytes -= older.1.len();
                *older = (combined(older.0, put), value);
            }
            None => {
                self.memory_bytes += KEY_BYTES + key.len();
                self.memory.insert(key, (put, value));
            }
        }
        match self.memory_bytes >= MEMORY_BYTES {
            true => self.spill(),
            false => Ok(()),
        }
    }

    /// The effects, in key order.
    pub(crate) fn finish(mut self) -> io::Result<Merged> {
        if !self.memory.is_empty() {
            self.spill()?;
        }
        Merged::of(self.runs, &self.secret)
    }

    fn spill(&mut self) -> io::Result<()> {
        self.memory_bytes = 0;
        let effects = std::mem::take(&mut self.memory).into_iter();
        let effects = effects.map(|(key, (put, value))| Ok(Effect { key, put, value }));
        let mut level = 0;
        self.runs.push((level, self.write_run(effects)?));
        while let Some(first) = self.runs.len().checked_sub(RUNS_AT_ONCE)
            && self.runs[first].0 == level
        {
            let merged = Merged::of(self.runs.split_off(first), &self.secret)?;
            level += 1;
            self.runs.push((level, self.write_run(merged)?));
        }
        Ok(())
    }

    /// Writes each effect as the length of its [`Head`], the head and the value.
    fn write_run(&self, effects: impl Iterator<Item = io::Result<Effect>>) -> io::Result<File> {
        let mut run = Sink::new(tempfile::tempfile_in(&self.directory)?, self.public.as_ref())?;
        for effect in effects {
            let Effect { key, put, value } = effect?;
            let head: Head = (key, put, value.len() as u32);
            let head = postcard::to_allocvec(&head).expect("plain data always encodes");
            run.write_all(&(head.len() as u32).to_le_bytes())?;
            run.write_all(&head)?;
            run.write_all(&value)?;
        }
        let mut run = run.finish()?;
        run.rewind().map(|()| run)
    }
}

/// Key, record and length of the value of an effect in a run.
type Head = (Bytes, Option<Put>, u32);

/// Reader of a run.
type Run = BufReader<Unlocked<BufReader<File>>>;

/// Iterator over the effects of several runs, in key order.
#[derive(Debug)]
pub(crate) struct Merged {
    /// The runs, oldest first, each with the rest of its last head. The value is read next.
    runs: Vec<(Run, Option<Put>, u32)>,
    /// The next key of each run, with the position of the run.
    keys: BinaryHeap<Reverse<(Bytes, usize)>>,
}

impl Merged {
    fn of(runs: Vec<(u32, File)>, keys: &SecretKeys) -> io::Result<Merged> {
        let open = |(_, file)| {
            let content = keys.unlock(BufReader::new(file))?;
            Ok((BufReader::with_capacity(BUFFER_BYTES, content), None, 0))
        };
        let mut merged = Merged {
            runs: runs.into_iter().map(open).collect::<io::Result<_>>()?,
            keys: BinaryHeap::new(),
        };
        (0..merged.runs.len()).try_for_each(|run| merged.read_head(run))?;
        Ok(merged)
    }

    fn read_head(&mut self, run: usize) -> io::Result<()> {
        let (file, put, value_bytes) = &mut self.runs[run];
        if file.fill_buf()?.is_empty() {
            return Ok(());
        }
        let mut length = [0; 4];
        file.read_exact(&mut length)?;
        let head = read_bytes(file, u32::from_le_bytes(length))?;
        let key;
        (key, *put, *value_bytes) =
            postcard::from_bytes::<Head>(&head).map_err(|_| io::ErrorKind::InvalidData)?;
        self.keys.push(Reverse((key, run)));
        Ok(())
    }

    fn key(&self) -> Option<&Bytes> {
        self.keys.peek().map(|Reverse((key, _))| key)
    }

    fn advance(&mut self) -> io::Result<Option<Effect>> {
        let mut older = None;
        while let Some(Reverse((key, run))) = self.keys.pop() {
            let is_last = self.key() != Some(&key);
            let (file, put, value_bytes) = &mut self.runs[run];
            let put = older.map_or(*put, |older| combined(older, *put));
            if is_last {
                let value = read_bytes(file, *value_bytes)?;
                return self.read_head(run).map(|()| Some(Effect { key, put, value }));
            }
            io::copy(&mut file.by_ref().take((*value_bytes).into()), &mut io::sink())?;
            self.read_head(run)?;
            older = Some(put);
        }
        Ok(None)
    }
}

impl Iterator for Merged {
    type Item = io::Result<Effect>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

fn read_bytes(file: &mut impl Read, length: u32) -> io::Result<Bytes> {
    let mut bytes = vec![0; length as usize];
    file.read_exact(&mut bytes).map(|()| bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runs_of_a_secret_state_have_no_clear_data() {
        for encrypts in [false, true] {
            let mut sorter = Sorter::new(&std::env::temp_dir(), encrypts);
            let (key, value) = ("hidden key".into(), vec![0; MEMORY_BYTES].into());
            sorter
                .push(Effect {
                    key,
                    put: None,
                    value,
                })
                .unwrap();
            let mut run = Vec::new();
            sorter.runs[0].1.read_to_end(&mut run).unwrap();
            assert_eq!(String::from_utf8_lossy(&run).contains("hidden key"), !encrypts);
        }
    }
}
