//! Entries of the simulated directory in two versions: as processes see them, and as stored durably.

use std::collections::BTreeMap;
use std::io;

use fastrand::Rng;

/// Id of a simulated file, independent of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InodeId(pub(super) usize);

#[derive(Clone, Debug)]
enum Change {
    Create(String, InodeId),
    Rename(String, String),
    Remove(String),
}

pub(super) type Names = BTreeMap<String, InodeId>;

#[derive(Debug, Default)]
pub(super) struct Directory {
    cached: Names,
    durable: Names,
    /// Changes that lead from `durable` to `cached`, in order.
    unsynced: Vec<Change>,
}

impl Directory {
    pub(super) fn durable_with(names: Names) -> Directory {
        Directory {
            cached: names.clone(),
            durable: names,
            unsynced: Vec::new(),
        }
    }

    pub(super) fn cached(&self) -> &Names {
        &self.cached
    }

    pub(super) fn durable(&self) -> &Names {
        &self.durable
    }

    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Does the file have a name, or can it have one after a power loss?
    pub(super) fn reaches(&self, inode: InodeId) -> bool {
        let created = |change: &Change| matches!(change, Change::Create(_, id) if *id == inode);
        let mut named = self.cached.values().chain(self.durable.values());
        named.any(|id| *id == inode) || self.unsynced.iter().any(created)
    }

    pub(super) fn find(&self, name: &str) -> io::Result<InodeId> {
        self.cached
            .get(name)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The file with this path, or the files in the folder with it.
    pub(super) fn paths_at(&self, path: &str) -> Vec<String> {
        paths_at(&self.cached, path)
    }

    pub(super) fn create(&mut self, name: &str, inode: InodeId) -> io::Result<()> {
        if self.cached.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.change(Change::Create(name.to_owned(), inode));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        if paths_at(&self.cached, from).is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.change(Change::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<InodeId> {
        let inode = self.find(name)?;
        self.change(Change::Remove(name.to_owned()));
        Ok(inode)
    }

    pub(super) fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            apply(&mut self.durable, &change);
        }
    }

    /// Makes some of the first unsynced changes durable; the others stay unsynced.
    pub(super) fn sync_some(&mut self, rng: &mut Rng) {
        let kept = rng.usize(..=self.unsynced.len());
        for change in self.unsynced.drain(..kept) {
            apply(&mut self.durable, &change);
        }
    }

    /// Returns to the durable entries after a power loss. A journalling file system keeps a prefix of the
    /// unsynced changes.
    pub(super) fn lose_power(&mut self, kept: KeptChanges, rng: &mut Rng) {
        match kept {
            KeptChanges::None => {}
            KeptChanges::SomePrefix => self.sync_some(rng),
            KeptChanges::All => self.sync(),
        }
        self.unsynced.clear();
        self.cached.clone_from(&self.durable);
    }

    fn change(&mut self, change: Change) {
        apply(&mut self.cached, &change);
        self.unsynced.push(change);
    }
}

/// Unsynced creations, renames and removals that survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeptChanges {
    None,
    SomePrefix,
    All,
}

fn paths_at(names: &Names, path: &str) -> Vec<String> {
    let is_there = |name: &&String| {
        name.strip_prefix(path)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    names.keys().filter(is_there).cloned().collect()
}

fn apply(names: &mut Names, change: &Change) {
    match change {
        Change::Create(name, inode) => {
            names.insert(name.clone(), *inode);
        }
        Change::Rename(from, to) => {
            for path in paths_at(names, from) {
                let inode = names.remove(&path).expect("it was listed");
                names.insert(format!("{to}{}", &path[from.len()..]), inode);
            }
        }
        Change::Remove(name) => {
            names.remove(name);
        }
    }
}
