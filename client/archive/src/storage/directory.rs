//! An archive in a directory. A file is written in the folder `unfinished`, synced, and then gets its name.

use std::cell::Cell;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tempfile::NamedTempFile;

use super::volume::{Volume, volume_of};
use super::{Listed, PAGE_FILES, Storage, Upload, is_full};
use crate::format::{Folder, Name, number_in};

const UNFINISHED: &str = "unfinished";

/// Free space that exceeds each write by far, in bytes.
const MUCH_FREE_BYTES: u64 = 64 << 20;

/// The directory. Only its owner can read new files, because they contain the stored data.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    /// The file system on which the folders were last seen.
    device: Cell<Option<u64>>,
}

impl Directory {
    pub(crate) fn new(root: PathBuf) -> Directory {
        let device = Cell::new(None);
        Directory { root, device }
    }

    fn path(&self, name: Name) -> PathBuf {
        self.root.join(name.to_string())
    }
}

/// Creates the missing folders, and returns their file system. Lost ones are only created on the `known` file system,
/// so nothing is written below the mount point of a missing disk.
fn create_folders(root: &Path, known: Option<u64>) -> io::Result<u64> {
    let folders = [
        Folder::Changes.name(),
        Folder::Full.name(),
        Folder::Clock.name(),
        UNFINISHED,
    ];
    let folders = folders.map(|name| root.join(name));
    if known.is_some() && folders.iter().all(|folder| folder.is_dir()) {
        return device(root);
    }
    if known.is_some() && known != root.ancestors().find_map(|path| device(path).ok()) {
        return Err(io::Error::other(
            "their file system is missing: mount it, or restart the archiver to use the present one",
        ));
    }
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    for folder in folders {
        builder.recursive(true).create(folder)?;
    }
    sync_directory(root)?;
    // The archiver may lack the right to open the parent, which it then has not changed.
    sync_directory(&root.join("..")).or_else(|error| unless(ErrorKind::PermissionDenied, error))?;
    device(root)
}

#[cfg(unix)]
fn device(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|metadata| std::os::unix::fs::MetadataExt::dev(&metadata))
}

#[cfg(not(unix))]
fn device(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|_| 0)
}

impl Storage for Directory {
    type Upload = Unfinished;

    /// No other call creates a folder.
    async fn prepare(&self) -> io::Result<()> {
        let (root, known) = (self.root.clone(), self.device.get());
        self.device
            .set(Some(blocking(move || create_folders(&root, known)).await?));
        Ok(())
    }

    async fn tidy(&self) -> io::Result<()> {
        let folder = self.root.join(UNFINISHED);
        blocking(move || fs::read_dir(folder)?.try_for_each(|entry| remove(&entry?.path()))).await
    }

    async fn free_inodes(&self) -> Option<u64> {
        let root = self.root.clone();
        blocking(move || Ok(volume_of(&root))).await.ok()??.free_inodes
    }

    async fn create(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        let mut file = self.upload(name).await?;
        file.push(bytes).await?;
        file.complete().await
    }

    async fn replace(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        let mut unfinished = self.upload(name).await?;
        unfinished.push(bytes).await?;
        let (file, path) = (unfinished.take()?, unfinished.path);
        blocking(move || {
            file.persist(&path)?;
            sync_directory(path.parent().unwrap_or(&path))
        })
        .await
    }

    async fn upload(&self, name: Name) -> io::Result<Unfinished> {
        let folder = self.root.join(UNFINISHED);
        let file =
            blocking(move || NamedTempFile::new_in(&folder).map_err(|error| explain_full(&folder, error)))
                .await?;
        Ok(Unfinished {
            file: Some(file),
            path: self.path(name),
        })
    }

    async fn read(&self, name: Name, range: Range<u64>) -> io::Result<Bytes> {
        let path = self.path(name);
        // Allocated here: the memory of each blocking thread would be freed into an arena of its own.
        let mut bytes = Vec::with_capacity((range.end - range.start).min(32 << 20) as usize);
        blocking(move || {
            let mut file = File::open(path)?;
            file.seek(SeekFrom::Start(range.start))?;
            file.take(range.end - range.start).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
        .await
        .map_err(mark_corruption)
    }

    async fn list(&self, folder: Folder, numbers: Range<u64>) -> io::Result<Vec<Listed>> {
        let directory = self.clone();
        blocking(move || {
            // A folder can have millions of files, so a few numbers are looked up by their names.
            let numbers = match numbers.end.saturating_sub(numbers.start) <= PAGE_FILES {
                true => numbers.collect(),
                false => numbers_in(&directory.root.join(folder.name()), &numbers)?,
            };
            let mut files = Vec::new();
            for number in numbers {
                match fs::metadata(directory.path(folder.file(number))).map(|metadata| metadata.len()) {
                    Ok(size_bytes) => files.push(Listed { number, size_bytes }),
                    Err(error) => unless(ErrorKind::NotFound, error)?,
                }
            }
            Ok(files)
        })
        .await
    }

    async fn delete(&self, folder: Folder, numbers: Vec<u64>) -> io::Result<()> {
        let directory = self.clone();
        blocking(move || {
            for number in numbers {
                remove(&directory.path(folder.file(number)))?;
            }
            sync_directory(&directory.root.join(folder.name()))
        })
        .await
    }
}

/// The numbers of a folder's files within a range, ascending.
fn numbers_in(folder: &Path, range: &Range<u64>) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(numbers),
        entries => entries?,
    };
    for entry in entries {
        let number = entry?.file_name().to_str().and_then(number_in);
        numbers.extend(number.filter(|number| range.contains(number)));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// A file without its name. It is removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Unfinished {
    /// `None` after a failure.
    file: Option<NamedTempFile>,
    path: PathBuf,
}

impl Unfinished {
    fn take(&mut self) -> io::Result<NamedTempFile> {
        self.file
            .take()
            .ok_or_else(|| io::Error::other("an earlier write has failed"))
    }
}

impl Upload for Unfinished {
    async fn push(&mut self, part: Bytes) -> io::Result<()> {
        let mut file = self.take()?;
        let written = blocking(move || {
            let written = file.write_all(&part).and_then(|()| file.as_file().sync_data());
            written.map_err(|error| explain_full(file.path(), error))?;
            Ok(file)
        });
        self.file = Some(written.await?);
        Ok(())
    }

    async fn complete(&mut self) -> io::Result<()> {
        let (file, path) = (self.take()?, self.path.clone());
        blocking(move || {
            let ability = "rename a file without replacing another one, or create hard links";
            let named = file
                .persist_noclobber(&path)
                .map_err(|error| name_missing(ability, error.error));
            // An earlier attempt can have failed between these two steps, so an existing name is synced too.
            sync_directory(path.parent().unwrap_or(&path))?;
            named.map(drop)
        })
        .await
    }

    async fn abort(self) {}
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    // The box limits the types of tasks, each of which is compiled again.
    let work: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

fn unless(harmless: ErrorKind, error: io::Error) -> io::Result<()> {
    match error.kind() == harmless {
        true => Ok(()),
        false => Err(error),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| unless(ErrorKind::NotFound, error))
}

/// Explains a lack of space on a volume that has much of it.
fn explain_full(path: &Path, error: io::Error) -> io::Error {
    match is_full(&error).then(|| volume_of(path)).flatten() {
        Some(Volume { free_bytes, .. }) if free_bytes >= MUCH_FREE_BYTES => {
            let problem = format!(
                "{error}, although the volume has {} MiB free: check its inodes (df -i), quotas and thin pool",
                free_bytes >> 20
            );
            io::Error::new(error.kind(), problem)
        }
        _ => error,
    }
}

/// Gives one kind to the errors by which a disk or a file system reports damage.
fn mark_corruption(error: io::Error) -> io::Error {
    // EIO, and EBADMSG and EUCLEAN of Linux.
    match cfg!(unix) && matches!(error.raw_os_error(), Some(5 | 74 | 117)) {
        true => io::Error::new(ErrorKind::InvalidData, error),
        false => error,
    }
}

/// Explains the errors by which a file system says that it lacks an ability.
fn name_missing(ability: &str, error: io::Error) -> io::Error {
    // EPERM. A missing permission is EACCES, which has the same kind.
    let is_missing = error.raw_os_error() == Some(1) && cfg!(unix);
    match is_missing || matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) {
        true => {
            let problem =
                format!("the file system cannot {ability} ({error}): keep the archive on another one");
            io::Error::new(error.kind(), problem)
        }
        false => error,
    }
}

/// Only Unix can open a directory to sync it.
fn sync_directory(path: &Path) -> io::Result<()> {
    match cfg!(unix) {
        true => File::open(path)?
            .sync_all()
            .map_err(|error| name_missing("sync a directory", error)),
        false => Ok(()),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_missing_ability_of_the_file_system_is_named() {
        let error = sync_directory(Path::new("/proc")).unwrap_err().to_string();
        assert!(
            error.starts_with("the file system cannot sync a directory"),
            "{error}"
        );
        let is_named = |code| {
            name_missing("link", io::Error::from_raw_os_error(code))
                .to_string()
                .contains("cannot link")
        };
        // EPERM, EACCES, EEXIST.
        assert_eq!([1, 13, 17].map(is_named), [true, false, false]);
    }

    #[test]
    fn lost_folders_are_created_only_on_their_file_system() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("disk/archive");
        let known = create_folders(&root, None).unwrap();
        fs::remove_dir_all(parent.path().join("disk")).unwrap();
        let error = create_folders(&root, Some(known + 1)).unwrap_err();
        assert!(
            error.to_string().contains("mount it") && !root.exists(),
            "{error}"
        );
        assert_eq!(create_folders(&root, Some(known)).unwrap(), known);
        assert!(root.join(UNFINISHED).is_dir());
        // A disk can get another number when it is mounted again.
        assert_eq!(create_folders(&root, Some(known + 1)).unwrap(), known);
    }
}
