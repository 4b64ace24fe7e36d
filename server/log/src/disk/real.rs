//! A directory of the file system, locked by one process at a time. Each method makes one or two system
//! calls.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::StatVfs;
use thiserror::Error;

use super::aligned::is_aligned;
use super::{Anchor, Disk, DiskFile, Folders, Operation, crash, hang};
use crate::system;

/// File that a server locks while it uses the directory. It contains the process id, for the error message of
/// a second server, and `RUNNING`; after a graceful shutdown it is empty. Version 0.1.0 writes only the
/// process id.
pub const LOCK_FILE: &str = "LOCK";

/// Follows the process id while a node runs, until its graceful shutdown.
const RUNNING: &str = "running";

/// Errors of opening a data directory.
#[derive(Debug, Error)]
pub enum DataDirectoryError {
    /// Another server uses the directory.
    #[error("the data directory {} is in use by another server{}: stop that server, or choose another --data-dir", path.display(), holder(.process))]
    Locked {
        /// Path of the directory.
        path: PathBuf,
        /// Process id in the lock file; empty if it is unknown.
        process: String,
    },
    /// The file system returned an error.
    #[error("{action} {} failed: {source}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// Path of the file or directory.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
}

fn holder(process: &str) -> String {
    if process.is_empty() {
        String::new()
    } else {
        format!(" (process {process})")
    }
}

/// A data directory. Clones share it; the lock is released when the last clone is dropped or the process
/// ends.
#[derive(Clone, Debug)]
pub struct RealDisk {
    directory: Arc<Directory>,
}

#[derive(Debug)]
struct Directory {
    anchor: Anchor,
    /// The locked file, which the folders of a directory share.
    lock: Arc<File>,
    /// The locked directory itself. Its lock stays when somebody deletes the file.
    locked_root: Arc<File>,
    /// Did the last process that used the directory end without a graceful shutdown?
    was_cut_short: bool,
}

impl RealDisk {
    /// Opens and locks the directory. Creates it durably if it does not exist, with its parents.
    ///
    /// # Errors
    /// When another process uses the directory, or it can not be created, read or written.
    pub fn open(path: &Path) -> Result<RealDisk, DataDirectoryError> {
        let failed = |action| {
            move |source| DataDirectoryError::Io {
                action,
                path: path.to_owned(),
                source,
            }
        };
        create_durably(path).map_err(failed("creating the data directory"))?;
        let anchor = Anchor::open(path).map_err(failed("opening the data directory"))?;
        let locked_root = anchor.handle.try_clone();
        let locked_root = locked_root.map_err(failed("opening the data directory"))?;
        // Some file systems lock no directories. There, and against releases up to 0.5, only the file protects.
        if matches!(locked_root.try_lock(), Err(TryLockError::WouldBlock)) {
            let holder = fs::read_to_string(path.join(LOCK_FILE)).unwrap_or_default();
            return Err(DataDirectoryError::Locked {
                path: path.to_owned(),
                process: holder.split_whitespace().next().unwrap_or_default().to_owned(),
            });
        }
        let (lock, was_cut_short) = lock(path)?;
        Ok(RealDisk {
            directory: Arc::new(Directory {
                anchor,
                lock: Arc::new(lock),
                locked_root: Arc::new(locked_root),
                was_cut_short,
            }),
        })
    }

    /// Records that a node runs on this directory. Returns whether the previous one was killed or failed.
    pub fn note_start(&self) -> bool {
        let process = std::process::id();
        // Errors are ignored, because only a log line depends on it.
        let _ = (&*self.directory.lock).rewind();
        let _ = writeln!(&*self.directory.lock, "{process} {RUNNING}");
        self.directory.was_cut_short
    }

    /// Records the graceful shutdown for the next start.
    pub fn note_graceful_stop(&self) {
        let _ = self.directory.lock.set_len(0);
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.directory.anchor.path
    }

    /// Checks that the path still leads to the locked directory.
    pub fn check_place(&self) -> Result<(), DataDirectoryError> {
        self.directory
            .anchor
            .check()
            .map_err(|source| DataDirectoryError::Io {
                action: "using the data directory",
                path: self.path().to_owned(),
                source,
            })
    }

    fn path_of(&self, name: &str) -> io::Result<PathBuf> {
        self.directory.anchor.check()?;
        Ok(self.path().join(name))
    }
}

impl Folders for RealDisk {
    fn folder(&self, name: &str) -> io::Result<RealDisk> {
        Operation::Inspect.run(|| {
            Ok(RealDisk {
                directory: Arc::new(Directory {
                    anchor: Anchor::open(&self.path_of(name)?)?,
                    lock: self.directory.lock.clone(),
                    locked_root: self.directory.locked_root.clone(),
                    was_cut_short: self.directory.was_cut_short,
                }),
            })
        })
    }

    fn create_folder(&self, name: &str) -> io::Result<RealDisk> {
        Operation::Write.run(|| {
            crash::call()?;
            match create_private_directory(&self.path_of(name)?) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                Ok(()) | Err(_) => self.sync_directory()?,
            }
            self.folder(name)
        })
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            let path = self.path_of(name)?;
            match fs::symlink_metadata(&path) {
                Ok(found) if found.is_dir() => fs::remove_dir_all(path),
                Ok(_) => fs::remove_file(path),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            }
        })
    }
}

/// Only the user of the process may read a node's data, whatever the umask of an embedding program is.
const PRIVATE_FILE: u32 = 0o600;
const PRIVATE_DIRECTORY: u32 = 0o700;

/// Creates a directory that other users cannot enter. That also protects the files which the LSM engine creates in it.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(PRIVATE_DIRECTORY).create(path)
}

/// Creates `path` and all missing parents. Each new entry requires a sync of the directory that contains it
/// (R36).
fn create_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    };
    create_durably(parent)?;
    match create_private_directory(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    File::open(parent)?.sync_all().map_err(name_missing_sync)
}

/// Explains the errors by which a file system says that it cannot sync a directory.
fn name_missing_sync(error: io::Error) -> io::Error {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match error.kind() {
        kind @ (InvalidInput | PermissionDenied | Unsupported) => io::Error::new(
            kind,
            format!(
                "the file system cannot sync a directory, so a crash could lose files: use another one ({error})"
            ),
        ),
        _ => error,
    }
}

/// Locks the directory. Also returns whether the last process ended without a graceful shutdown.
fn lock(directory: &Path) -> Result<(File, bool), DataDirectoryError> {
    let path = directory.join(LOCK_FILE);
    let failed = |action| {
        let path = path.clone();
        move |source| DataDirectoryError::Io { action, path, source }
    };
    let options = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .mode(PRIVATE_FILE)
        .truncate(false)
        .open(&path);
    let mut file = options.map_err(failed("opening"))?;
    let locked = file.try_lock();
    let mut holder = String::new();
    // The content only matters for messages, so a lock file that can not be read counts as empty.
    let _ = file.read_to_string(&mut holder);
    let (process, state) = holder.trim().split_once(' ').unwrap_or((holder.trim(), ""));
    match locked {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(DataDirectoryError::Locked {
                path: directory.to_owned(),
                process: process.to_owned(),
            });
        }
        Err(TryLockError::Error(source)) => return Err(failed("locking")(source)),
    }
    let mut write_process = || -> io::Result<()> {
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{}", std::process::id())
    };
    write_process().map_err(failed("writing"))?;
    Ok((file, state == RUNNING))
}

impl Disk for RealDisk {
    type File = RealFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Operation::Inspect.run(|| {
            let mut names = Vec::new();
            for entry in fs::read_dir(self.path_of("")?)? {
                // The program creates no names that are not UTF-8.
                if let Ok(name) = entry?.file_name().into_string()
                    && name != LOCK_FILE
                {
                    names.push(name);
                }
            }
            Ok(names)
        })
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        Operation::Inspect.run(|| {
            let path = self.path_of(name)?;
            let file = OpenOptions::new().read(true).write(true).open(&path)?;
            Ok(RealFile::new(file, &path))
        })
    }

    fn open_to_read(&self, name: &str) -> io::Result<RealFile> {
        Operation::Inspect.run(|| {
            let file = File::open(self.path_of(name)?)?;
            Ok(RealFile { file, direct: None })
        })
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        Operation::Write.run(|| {
            crash::call()?;
            let path = self.path_of(name)?;
            let mut options = OpenOptions::new();
            let file = options
                .read(true)
                .write(true)
                .create_new(true)
                .mode(PRIVATE_FILE)
                .open(&path)?;
            Ok(RealFile::new(file, &path))
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            fs::rename(self.path_of(from)?, self.path_of(to)?)
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            fs::remove_file(self.path_of(name)?)
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        Operation::Sync.run(|| {
            crash::call()?;
            self.directory.anchor.handle.sync_all().map_err(name_missing_sync)
        })
    }

    fn free_bytes(&self) -> io::Result<u64> {
        hang::wait(self.path());
        Ok(free_bytes_of(&rustix::fs::fstatvfs(
            &self.directory.anchor.handle,
        )?))
    }

    fn volume_bytes(&self) -> io::Result<u64> {
        let statistics = rustix::fs::fstatvfs(&self.directory.anchor.handle)?;
        Ok(match statistics.f_blocks {
            0 => u64::MAX,
            blocks => blocks.saturating_mul(statistics.f_frsize),
        })
    }
}

/// Free space of a file system in bytes. A file system without blocks has no size of its own, such as a tmpfs
/// without a limit: its free space is unknown, [`u64::MAX`].
pub fn free_bytes_of(statistics: &StatVfs) -> u64 {
    match statistics.f_blocks {
        0 => u64::MAX,
        _ => statistics.f_bavail.saturating_mul(statistics.f_frsize),
    }
}

/// An open file of a data directory.
#[derive(Debug)]
pub struct RealFile {
    file: File,
    /// The same file opened for direct writes; `None`: the file system does not support them.
    direct: Option<File>,
}

/// Alignment of direct writes. A disk with larger blocks refuses them, and they go through the page cache.
const DIRECT_BLOCK_BYTES: usize = 512;

impl RealFile {
    fn new(file: File, path: &Path) -> RealFile {
        RealFile {
            file,
            direct: system::open_for_direct_writes(path),
        }
    }

    /// Writes directly to the disk. `None`: not possible for these bytes.
    fn write_directly(&self, bytes: &[u8], offset: u64) -> Option<io::Result<()>> {
        let direct = self.direct.as_ref()?;
        if !is_aligned(bytes, offset, DIRECT_BLOCK_BYTES) {
            return None;
        }
        match direct.write_all_at(bytes, offset) {
            // The disk has larger blocks.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => None,
            written => Some(written),
        }
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Operation::Inspect.run(|| Ok(self.file.metadata()?.len()))
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        Operation::Read.run(|| self.file.read_exact_at(buffer, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            self.file.write_all_at(bytes, offset)
        })
    }

    fn shrink(&self, length: u64) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            self.file.set_len(length)
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        Operation::Sync.run(|| {
            crash::call()?;
            self.file.sync_data()
        })
    }

    fn check_exists(&self) -> io::Result<()> {
        Operation::Sync.run(|| match self.file.metadata()?.nlink() {
            0 => Err(io::Error::other(
                "the file was deleted while this node was running, so no write to it would last. Stop a node before you \
                 delete its files",
            )),
            _ => Ok(()),
        })
    }

    fn write_around_cache(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        Operation::Write.run(|| {
            crash::call()?;
            // Write and sync of 32 KiB: 77 us instead of 100 to 150 through the page cache, with half of the CPU.
            if let Some(written) = self.write_directly(bytes, offset) {
                return written;
            }
            self.file.write_all_at(bytes, offset)?;
            // A later sync then has little left to do, and syncs of other files meanwhile do not wait for these pages.
            system::start_writeback(&self.file, offset, bytes.len() as u64);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::AlignedBuffer;

    #[test]
    fn a_directory_is_made_and_held_by_one() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data/node1");
        let disk = RealDisk::open(&path).unwrap();
        let refused = RealDisk::open(&path).unwrap_err();
        assert!(
            matches!(&refused, DataDirectoryError::Locked { process, .. } if *process == std::process::id().to_string())
        );
        drop(disk.clone());
        assert!(RealDisk::open(&path).is_err(), "a clone holds it still");
        drop(disk);
        RealDisk::open(&path).unwrap();
    }

    #[test]
    fn a_directory_stays_locked_without_its_lock_file() {
        let directory = tempfile::tempdir().unwrap();
        let (path, file) = (directory.path(), directory.path().join(LOCK_FILE));
        let folder = RealDisk::open(path).unwrap().create_folder("inner").unwrap();
        fs::remove_file(&file).unwrap();
        let refused = RealDisk::open(path).unwrap_err();
        assert!(matches!(refused, DataDirectoryError::Locked { .. }), "{refused}");
        assert!(!file.exists(), "a refusal changes nothing");
        drop(folder);
        RealDisk::open(path).unwrap();
    }

    #[test]
    fn a_stop_that_was_not_graceful_is_known_at_the_next_start() {
        let directory = tempfile::tempdir().unwrap();
        let open = || RealDisk::open(directory.path()).unwrap();
        drop(open());
        assert!(!open().note_start(), "no node has run yet");
        let second = open();
        assert!(second.note_start());
        second.note_graceful_stop();
        drop(second);
        assert!(!open().note_start());
        // Lock file of a server of commit 57e2480 after any kind of end.
        fs::write(directory.path().join(LOCK_FILE), "1234\n").unwrap();
        assert!(!open().note_start());
    }

    #[test]
    fn files_are_written_read_renamed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let file = disk.create("a").unwrap();
        file.write_all_at(b"hello", 3).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.len().unwrap(), 8);
        assert_eq!(disk.create("a").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        disk.rename("a", "b").unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(disk.list().unwrap(), ["b"], "the lock is not listed");
        let mut bytes = [0; 8];
        disk.open("b").unwrap().read_exact_at(&mut bytes, 0).unwrap();
        assert_eq!(&bytes, b"\0\0\0hello");
        assert_eq!(
            disk.open("b")
                .unwrap()
                .read_exact_at(&mut bytes, 1)
                .unwrap_err()
                .kind(),
            io::ErrorKind::UnexpectedEof
        );
        disk.remove("b").unwrap();
        assert!(disk.list().unwrap().is_empty());
        assert!(disk.free_bytes().unwrap() > 0);
    }

    #[test]
    fn no_file_is_changed_after_the_directory_was_exchanged() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let disk = RealDisk::open(&path).unwrap();
        disk.check_place().unwrap();
        fs::rename(&path, parent.path().join("hidden")).unwrap();
        assert!(disk.check_place().is_err());
        fs::create_dir(&path).unwrap();
        fs::write(path.join("a"), "theirs").unwrap();
        let refused = [
            disk.open("a").map(drop),
            disk.create("b").map(drop),
            disk.rename("a", "b"),
            disk.remove("a"),
            disk.remove_all("a"),
        ];
        for outcome in refused {
            assert!(outcome.unwrap_err().to_string().contains("no longer leads"));
        }
        assert_eq!(fs::read(path.join("a")).unwrap(), b"theirs");
    }

    #[test]
    fn a_file_system_without_a_size_has_unknown_room() {
        let mut statistics = rustix::fs::statvfs("/").unwrap();
        statistics.f_blocks = 0;
        statistics.f_bavail = 0;
        assert_eq!(free_bytes_of(&statistics), u64::MAX);
        statistics.f_blocks = 10;
        assert_eq!(free_bytes_of(&statistics), 0, "it is full");
    }

    #[test]
    fn what_goes_around_the_cache_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let file = disk.create("a").unwrap();
        let mut expected = vec![0; 20_000];
        file.write_all_at(&expected, 0).unwrap();
        let mut buffer = AlignedBuffer::default();
        // Sectors that share a page with cached data, whole pages, and ranges that can not be written
        // directly.
        for (round, (offset, length)) in [
            (512, 512),
            (1024, 8192),
            (4096, 4096),
            (700, 33),
            (9728, 512),
            (19_000, 4096),
        ]
        .into_iter()
        .enumerate()
        {
            buffer.clear(1 << 20);
            buffer.extend_from_slice(&vec![round as u8 + 1; length]);
            file.write_around_cache(&buffer, offset as u64).unwrap();
            expected.resize(expected.len().max(offset + length), 0);
            expected[offset..offset + length].copy_from_slice(&buffer);
            let mut read = vec![0; expected.len()];
            file.read_exact_at(&mut read, 0).unwrap();
            assert!(read == expected, "after {length} bytes at {offset}");
        }
        file.sync_data().unwrap();
        assert_eq!(file.len().unwrap(), expected.len() as u64);
    }
}
