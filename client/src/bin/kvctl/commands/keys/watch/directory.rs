//! The directory of `kvctl watch --into`. It has the form of a Kubernetes volume:
//!
//! ```text
//! ..raftkv-57-Xq3f1b/       the files of one state, which never change
//! ..data -> ..raftkv-57-Xq3f1b
//! app.conf -> ..data/app.conf
//! ```
//! One rename of `..data` switches all files. The link of a new name is created before the switch, and that of a
//! deleted name is removed after it. Such a link leads nowhere meanwhile, so its file does not exist for a reader.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_client::Revision;
use rustix::io::Errno;

use super::layout::{Layout, first_name, folders_of};
use crate::output::as_argument;
use crate::system;

/// The link to the present state.
const DATA: &str = "..data";

/// Start of the names of all states, and of what a crash has left unfinished.
const OWN: &str = "..raftkv-";

/// Number of new files above which one sync of the file system is quicker than one of each file.
const MAX_SINGLE_SYNCS: usize = 100;

/// A directory in which no other watch writes.
pub(super) struct Directory {
    path: PathBuf,
    /// The open directory, which holds the lock until this process ends.
    locked: File,
    file_mode: u32,
    /// The last state that this process has published.
    published: Option<Layout>,
}

/// The names in the directory.
#[derive(Default)]
struct Entries {
    /// Links into `..data`.
    links: BTreeSet<Vec<u8>>,
    own: Vec<OsString>,
    foreign: BTreeSet<Vec<u8>>,
}

impl Directory {
    /// Locks the directory, and creates it if it is missing.
    pub(super) fn open(path: &Path, file_mode: u32) -> io::Result<Directory> {
        if !path.is_dir() {
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            // Anyone may pass through it, because a later watch can have a wider mode.
            create_folder(path, folder_mode(file_mode) | 0o011)?;
        }
        let locked = File::open(path)?;
        locked.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another kvctl watch writes into this directory"),
            TryLockError::Error(error) => error,
        })?;
        let directory = Directory {
            path: path.to_owned(),
            locked,
            file_mode,
            published: None,
        };
        directory.present_state().map(|_| directory)
    }

    /// The paths that the last state lacks, with the reasons.
    pub(super) fn left_out(&self) -> BTreeSet<(Bytes, &'static str)> {
        let left_out = self.published.iter().flat_map(|layout| &layout.left_out);
        left_out.map(|(path, reason)| (path.clone(), *reason)).collect()
    }

    /// Switches to the files with these paths and values, unless they are the published ones. Returns whether it did.
    pub(super) fn publish(
        &mut self,
        values: impl Iterator<Item = (Bytes, Bytes)>,
        revision: Revision,
    ) -> io::Result<bool> {
        let (entries, previous) = (self.entries()?, self.present_state()?);
        let mut layout = Layout::of(values, &entries.foreign);
        let mut is_new = !self.has_published(&layout);
        if is_new {
            let name = format!("{OWN}{revision}-");
            let state = tempfile::Builder::new().prefix(&name).tempdir_in(&self.path)?;
            self.fill(state.path(), previous.as_deref(), &mut layout)?;
            // The file system may have refused the only new file.
            is_new = !self.has_published(&layout);
            if is_new {
                self.switch(&state.keep(), &layout, &entries.links)?;
                // A reader may still be in the previous state, so that stays until the next switch.
                let mut outdated = entries.own.iter().filter(|name| previous.as_ref() != Some(*name));
                outdated.try_for_each(|name| self.remove(name))?;
            }
        }
        self.published = Some(layout);
        Ok(is_new)
    }

    fn has_published(&self, layout: &Layout) -> bool {
        self.published
            .as_ref()
            .is_some_and(|published| published.files == layout.files)
    }

    /// The name of the state to which `..data` leads.
    fn present_state(&self) -> io::Result<Option<OsString>> {
        match fs::read_link(self.path.join(DATA)).map(PathBuf::into_os_string) {
            Ok(name) if name.as_encoded_bytes().starts_with(OWN.as_bytes()) => Ok(Some(name)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) if error.kind() != ErrorKind::InvalidInput => Err(error),
            Ok(_) | Err(_) => Err(io::Error::other(
                "its ..data belongs to another program; choose another directory",
            )),
        }
    }

    fn entries(&self) -> io::Result<Entries> {
        let mut entries = Entries::default();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            if name.as_encoded_bytes().starts_with(OWN.as_bytes()) {
                entries.own.push(name);
            } else if fs::read_link(self.path.join(&name)).is_ok_and(|to| to == Path::new(DATA).join(&name)) {
                entries.links.insert(name.into_vec());
            } else {
                entries.foreign.insert(name.into_vec());
            }
        }
        Ok(entries)
    }

    /// Writes and syncs the files of a new state. Those that the `previous` state has too become hard links.
    fn fill(&self, state: &Path, previous: Option<&OsStr>, layout: &mut Layout) -> io::Result<()> {
        set_folder_mode(state, folder_mode(self.file_mode))?;
        let previous = previous
            .map(|name| self.path.join(name))
            .zip(self.published.as_ref());
        let (mut folders, mut written, mut refused) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (path, value) in &layout.files {
            let mut place = || -> io::Result<()> {
                for folder in folders_of(path) {
                    if !folders.contains(folder) {
                        create_folder(&state.join(as_argument(folder)), folder_mode(self.file_mode))?;
                        folders.insert(folder);
                    }
                }
                let file = state.join(as_argument(path));
                let same = previous
                    .as_ref()
                    .filter(|(_, old)| old.files.get(path) == Some(value));
                if same.is_none_or(|(old, _)| fs::hard_link(old.join(as_argument(path)), &file).is_err()) {
                    create_file(&file, value, self.file_mode)?;
                    written.push(file);
                }
                Ok(())
            };
            match place() {
                Err(error) if is_about_the_name(&error) => refused.push(path.clone()),
                placed => placed?,
            }
        }
        let folders = folders.into_iter().map(|folder| state.join(as_argument(folder)));
        self.sync(written, folders.chain([state.to_owned()]))?;
        for path in refused {
            layout.leave_out(path, "the file system refuses its path");
        }
        Ok(())
    }

    fn sync(&self, files: Vec<PathBuf>, folders: impl Iterator<Item = PathBuf>) -> io::Result<()> {
        if files.len() > MAX_SINGLE_SYNCS
            && let Some(synced) = system::sync_volume(&self.locked)
        {
            return synced;
        }
        files
            .into_iter()
            .chain(folders)
            .try_for_each(|path| File::open(path)?.sync_all())
    }

    /// Makes a complete state the present one. The directory has these `links` so far.
    fn switch(&self, state: &Path, layout: &Layout, links: &BTreeSet<Vec<u8>>) -> io::Result<()> {
        let names = BTreeSet::from_iter(layout.files.keys().map(|path| first_name(path)));
        for name in names.iter().filter(|name| !links.contains(**name)) {
            let name = as_argument(name);
            symlink(Path::new(DATA).join(name), self.path.join(name))?;
        }
        let next = state.with_added_extension("link");
        symlink(state.file_name().unwrap_or_default(), &next)?;
        // After a power cut, the rename must not be there without the state and its links.
        self.locked.sync_all()?;
        fs::rename(next, self.path.join(DATA))?;
        self.locked.sync_all()?;
        let mut deleted = links.iter().filter(|name| !names.contains(&name[..]));
        deleted.try_for_each(|name| fs::remove_file(self.path.join(as_argument(name))))
    }

    /// Removes an old state. It first loses its name, so that no reader finds a part of it there.
    fn remove(&self, name: &OsStr) -> io::Result<()> {
        let path = self.path.join(name);
        let removed = path.with_added_extension("old");
        fs::rename(path, &removed)?;
        fs::remove_dir_all(removed)
    }
}

/// Whoever may read the files may also enter their folders.
fn folder_mode(file_mode: u32) -> u32 {
    let readers = file_mode & 0o044;
    0o700 | readers | readers >> 2
}

/// Creates a folder whose mode does not depend on the umask.
fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)?;
    set_folder_mode(path, mode)
}

/// Keeps an inherited set-group-ID bit, which gives the folder's group to its files.
fn set_folder_mode(path: &Path, mode: u32) -> io::Result<()> {
    let inherited = path.metadata()?.permissions().mode() & 0o2000;
    fs::set_permissions(path, Permissions::from_mode(mode | inherited))
}

/// Creates a file whose mode does not depend on the umask.
fn create_file(path: &Path, value: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(value)?;
    file.set_permissions(Permissions::from_mode(mode))
}

/// Returns whether a path is too long, has the wrong encoding, or equals another one on a file system that ignores case.
fn is_about_the_name(error: &io::Error) -> bool {
    let of_names = [Errno::NAMETOOLONG, Errno::ILSEQ, Errno::EXIST];
    Errno::from_io_error(error).is_some_and(|errno| of_names.contains(&errno))
}
