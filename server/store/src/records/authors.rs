//! Authors of log entries.
//!
//! If a batch of writes has named clients, the leader puts [`Command::Authors`](raftkv_protocol::Command::Authors)
//! before it. Authors have no effect on the state or its hash.
//!
//! Cluster version 1 lacks this command. There the authors are the payload of a no-op entry: the byte 1, then
//! [`Authors`] in postcard.

use std::collections::BTreeMap;

use raftkv_protocol::CheckedCommand;
use raftkv_raft::{Entry, EntryId};
use serde::{Deserialize, Serialize};

use super::checkpoint::entry_id;

const FORMAT_VERSION: u8 = 1;

/// Authors of consecutive entries. A released struct never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Authors {
    /// The distinct names.
    names: Vec<String>,
    /// For each entry, the position of its author in `names`.
    entries: Vec<Option<usize>>,
}

/// Authors of the entries that follow their announcement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchAuthors {
    #[serde(with = "entry_id")]
    announcement: EntryId,
    authors: Authors,
}

impl Authors {
    fn of<'a>(authors: impl Iterator<Item = Option<&'a str>>) -> Authors {
        let (mut names, mut positions) = (Vec::new(), BTreeMap::new());
        let mut position = |name: &'a str| {
            *positions.entry(name).or_insert_with(|| {
                names.push(name.to_owned());
                names.len() - 1
            })
        };
        let entries = authors.map(|author| author.map(&mut position)).collect();
        Authors { names, entries }
    }
}

impl BatchAuthors {
    /// The command before entries with these authors.
    pub fn command<'a>(authors: impl Iterator<Item = Option<&'a str>>) -> CheckedCommand {
        let Authors { names, entries } = Authors::of(authors);
        CheckedCommand::authors(names, entries)
    }

    /// The authors in the command of the entry `id`.
    pub(crate) fn after(id: EntryId, names: Vec<String>, entries: Vec<Option<usize>>) -> BatchAuthors {
        BatchAuthors {
            announcement: id,
            authors: Authors { names, entries },
        }
    }

    /// Payload of the no-op entry before entries with these authors, at cluster version 1.
    #[cfg(test)]
    pub(crate) fn payload<'a>(authors: impl Iterator<Item = Option<&'a str>>) -> bytes::Bytes {
        let encoded = postcard::to_allocvec(&(FORMAT_VERSION, Authors::of(authors)));
        encoded.expect("plain data always encodes").into()
    }

    /// The authors in a no-op entry; `None` if it has no payload of this version.
    pub(crate) fn announced_by(noop: &Entry) -> Option<BatchAuthors> {
        let authors = postcard::from_bytes(noop.payload.strip_prefix(&[FORMAT_VERSION])?).ok()?;
        Some(BatchAuthors {
            announcement: noop.id,
            authors,
        })
    }

    /// Position of an entry in the batch. Entries with which a later leader has replaced the end of the batch
    /// have another term.
    fn position(&self, entry: EntryId) -> Option<usize> {
        let position = entry.index.get().checked_sub(self.announcement.index.get() + 1)?;
        let is_within = entry.term == self.announcement.term && position < self.authors.entries.len() as u64;
        is_within.then_some(position as usize)
    }

    /// Returns whether an entry of the batch can follow `entry`.
    pub(crate) fn continues_after(&self, entry: EntryId) -> bool {
        let index = entry.index.next();
        self.position(EntryId { index, ..entry }).is_some()
    }

    /// Author of an entry, if it belongs to the batch and has one.
    pub(crate) fn of(&self, entry: EntryId) -> Option<&str> {
        let name = self.authors.entries[self.position(entry)?]?;
        self.authors.names.get(name).map(String::as_str)
    }
}
