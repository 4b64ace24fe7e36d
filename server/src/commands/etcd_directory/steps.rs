//! File operations outside of the node's own directory. Each is durable on return, and its error names the path.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Adds the path to an error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Turns the error about a missing file into `None`. Any other error says nothing about its existence.
pub(super) fn optional<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Returns whether the name is in use, also by a broken link.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    Ok(optional(fs::symlink_metadata(path)).map_err(at(path))?.is_some())
}

/// The names in a directory, in order. A missing directory has none.
pub(super) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = optional(fs::read_dir(directory)).map_err(at(directory))?;
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let names: io::Result<Vec<_>> = entries.into_iter().flatten().map(name).collect();
    let mut names = names.map_err(at(directory))?;
    names.sort();
    Ok(names)
}

/// Creates, replaces or removes the entry `path`, and syncs its directory.
pub(super) fn change(path: &Path, act: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    #[cfg(all(test, debug_assertions))]
    raftkv_log::disk::crash::call()?;
    act(path).and_then(|()| sync_parent(path)).map_err(at(path))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Creates a directory and its parents, as far as they are missing.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() || path.as_os_str().is_empty() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_directory)?;
    change(path, |path| fs::create_dir(path))
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match exists(path)? {
        true => change(path, |path| fs::remove_file(path)),
        false => Ok(()),
    }
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    change(from, |from| fs::rename(from, to).and_then(|()| sync_parent(to)))
}

/// Renames a directory to the first free name `PATH.old.NUMBER`, and returns that.
pub(super) fn move_aside(path: &Path) -> io::Result<PathBuf> {
    let mut number = 1_u64;
    loop {
        let aside = path.with_extension(format!("old.{number}"));
        if !exists(&aside)? {
            return rename(path, &aside).map(|()| aside);
        }
        number += 1;
    }
}
