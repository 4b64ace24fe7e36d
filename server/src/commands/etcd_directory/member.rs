//! The directory `member`, and that of `--wal-dir`.
//!
//! Files move only into a subdirectory of their own directory, which may be a mount point.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use super::steps;

const DATABASE: &str = "db";

/// The subdirectory with the files of etcd.
const IMPORTED: &str = "imported";

/// The target of the link in the place of etcd's database. It is a directory, so etcd cannot open it and a job that
/// copies it fails, while a start script finds that it exists and is not empty. Earlier releases know the link by this
/// text, and left it dangling.
const PLACEHOLDER: &str = "raftkv-has-no-database-here/use-etcdctl-snapshot-save";

/// The file that keeps [`PLACEHOLDER`] and the directory of etcd's log from being empty.
const NOTE: &str = "README.txt";

/// The name of a mark has its number between these parts.
const MARK: (&str, &str) = ("raftkv-", ".txt");

/// The content of the mark and of each [`NOTE`].
const EXPLANATION: &str = "\
raftkv runs in this data directory, and keeps its data in the subdirectory `raftkv`.
A copy of `member` is no backup: use `etcdctl snapshot save`.
If `member` is deleted, the next start is that of an empty node.
The subdirectories `imported` have the last files of etcd. They can be deleted.
";

/// The kind of the file `member/snap/db`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Missing,
    Link,
    Other,
}

/// The directories of etcd.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) path: PathBuf,
    snap: PathBuf,
    pub(super) wal: PathBuf,
}

impl Member {
    pub(super) fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Member {
        let path = data_dir.join("member");
        Member {
            snap: path.join("snap"),
            wal: wal_dir.map_or_else(|| path.join("wal"), Path::to_owned),
            path,
        }
    }

    pub(super) fn database(&self) -> io::Result<Kind> {
        let path = self.snap.join(DATABASE);
        Ok(match steps::exists(&path)? {
            false => Kind::Missing,
            true if fs::read_link(&path).is_ok_and(|target| target == Path::new(PLACEHOLDER)) => Kind::Link,
            // A copy has followed the link, as those of `scp -r` do.
            true if path.join(NOTE).is_file() => Kind::Link,
            true => Kind::Other,
        })
    }

    /// A file that was meant to replace the database. `cp` and `mv` put it into the directory behind the link.
    pub(super) fn misplaced_file(&self) -> io::Result<Option<PathBuf>> {
        let placeholder = self.snap.join(PLACEHOLDER);
        let other = steps::names(&placeholder)?.into_iter().find(|name| name != NOTE);
        Ok(other.map(|name| placeholder.join(name)))
    }

    pub(super) fn log_files(&self) -> io::Result<Vec<String>> {
        names_ending(&self.wal, &[".wal"])
    }

    pub(super) fn marks(&self) -> io::Result<Vec<u64>> {
        let number = |name: &String| {
            let digits = name.strip_prefix(MARK.0)?.strip_suffix(MARK.1)?;
            u64::from_str_radix(digits, 16).ok()
        };
        Ok(steps::names(&self.snap)?.iter().filter_map(number).collect())
    }

    /// Returns whether `member` can disappear apart from this directory, because they are on different volumes.
    pub(super) fn is_apart_from(&self, own: &Path) -> io::Result<bool> {
        let device = fs::metadata(own).map_err(steps::at(own))?.dev();
        for path in self.snap.ancestors().take(3) {
            if steps::exists(path)? && !fs::metadata(path).is_ok_and(|found| found.dev() == device) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the directory this mark and no other, and takes the files of etcd out of use. `imported` is the database
    /// whose data the node has. The steps can be repeated after a crash.
    pub(super) fn take_out_of_use(&self, mark: u64, imported: Option<&File>) -> io::Result<()> {
        let (database, kind) = (self.snap.join(DATABASE), self.database()?);
        if kind == Kind::Other && !imported.is_some_and(|file| is_same_file(file, &database)) {
            return Err(steps::at(&database)(io::Error::other(
                "it has appeared since the start",
            )));
        }
        steps::create_directory(&self.snap)?;
        self.set_mark(mark)?;
        fill(&self.snap.join(PLACEHOLDER))?;
        if kind != Kind::Link {
            // A file system without links fails here, before etcd's files change.
            let link = self.snap.join("raftkv.link");
            steps::remove(&link)?;
            steps::change(&link, |link| symlink(PLACEHOLDER, link))?;
            if kind == Kind::Other {
                self.keep_earlier_import()?;
                keep(&self.snap, &[DATABASE.to_owned()])?;
            }
            steps::rename(&link, &database)?;
        }
        keep(&self.snap, &names_ending(&self.snap, &[".snap", ".snap.db"])?)?;
        keep(&self.wal, &self.log_files()?)?;
        fill(&self.wal)
    }

    fn set_mark(&self, mark: u64) -> io::Result<()> {
        let path = |mark: u64| self.snap.join(format!("{}{mark:016x}{}", MARK.0, MARK.1));
        let marks = self.marks()?;
        if !marks.contains(&mark) {
            steps::change(&path(mark), |path| fs::write(path, EXPLANATION))?;
        }
        let mut others = marks.into_iter().filter(|other| *other != mark);
        others.try_for_each(|other| steps::remove(&path(other)))
    }

    /// Keeps the files of two imports apart.
    fn keep_earlier_import(&self) -> io::Result<()> {
        for imported in [self.snap.join(IMPORTED), self.wal.join(IMPORTED)] {
            if !steps::names(&imported)?.is_empty() {
                steps::move_aside(&imported)?;
            }
        }
        Ok(())
    }
}

/// Makes a directory exist and have content, which is how start scripts recognise a member with data.
fn fill(directory: &Path) -> io::Result<()> {
    steps::create_directory(directory)?;
    match steps::exists(&directory.join(NOTE))? {
        true => Ok(()),
        false => steps::change(&directory.join(NOTE), |path| fs::write(path, EXPLANATION)),
    }
}

fn is_same_file(file: &File, path: &Path) -> bool {
    let id = |found: io::Result<fs::Metadata>| found.ok().map(|found| (found.dev(), found.ino()));
    id(file.metadata()).is_some_and(|own| Some(own) == id(fs::metadata(path)))
}

fn names_ending(directory: &Path, endings: &[&str]) -> io::Result<Vec<String>> {
    let mut names = steps::names(directory)?;
    names.retain(|name| endings.iter().any(|ending| name.ends_with(ending)));
    Ok(names)
}

/// Moves files into the subdirectory [`IMPORTED`]. It overwrites none.
fn keep(directory: &Path, names: &[String]) -> io::Result<()> {
    let imported = directory.join(IMPORTED);
    for name in names {
        if steps::exists(&imported.join(name))? {
            steps::move_aside(&imported)?;
        }
        steps::create_directory(&imported)?;
        steps::rename(&directory.join(name), &imported.join(name))?;
    }
    Ok(())
}
