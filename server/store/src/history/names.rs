//! Names of history files.

use crate::{MemtableNumber, StoreNumber};

/// Content of a history file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Content {
    Events,
    Images,
}

impl Content {
    fn ending(self) -> &'static str {
        match self {
            Content::Events => "events",
            Content::Images => "images",
        }
    }
}

/// Identifies a history file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId {
    pub(super) store: StoreNumber,
    pub(super) memtable: MemtableNumber,
    pub(super) content: Content,
}

impl FileId {
    pub(super) fn name(self) -> String {
        let FileId {
            store,
            memtable,
            content,
        } = self;
        format!("{:04}-{:016}.{}", store.0, memtable.0, content.ending())
    }

    /// Parses a file name. `None` for any name that [`FileId::name`] does not produce.
    pub(super) fn parse(name: &str) -> Option<FileId> {
        let (stem, ending) = name.split_once('.')?;
        let content = [Content::Events, Content::Images]
            .into_iter()
            .find(|content| content.ending() == ending)?;
        let (store, memtable) = stem.split_once('-')?;
        let id = FileId {
            store: StoreNumber(store.parse().ok()?),
            memtable: MemtableNumber(memtable.parse().ok()?),
            content,
        };
        (id.name() == name).then_some(id)
    }
}

/// The store that a history file belongs to; `None` for other files. A store's files must be deleted by the
/// code that drops the store, because history handles only its own store.
#[must_use]
pub fn store_of(name: &str) -> Option<StoreNumber> {
    FileId::parse(name).map(|id| id.store)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back_and_others_left_alone() {
        for content in [Content::Events, Content::Images] {
            let id = FileId {
                store: StoreNumber(3),
                memtable: MemtableNumber(77),
                content,
            };
            assert_eq!(FileId::parse(&id.name()), Some(id));
        }
        assert_eq!(store_of("0001-0000000000000002.events"), Some(StoreNumber(1)));
        for name in [
            "0000000000000001.raftlog",
            "1-2.events",
            "0001-0000000000000002.event",
            "0001-+000000000000002.events",
            "0001-0000000000000002.events.old",
            "",
        ] {
            assert_eq!(store_of(name), None, "{name}");
        }
    }
}
