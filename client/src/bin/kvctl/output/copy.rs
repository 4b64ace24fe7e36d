//! Destinations of backups and exports: standard output, a device, or a file that replaces an earlier one
//! only when it is complete.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use raftkv_tls::encryption::{PublicKeys, Sink};
use tempfile::TempPath;

use crate::outcome::CommandError;

/// Copy that is being written.
pub(crate) struct Copy<'a> {
    /// `None`: standard output.
    path: Option<&'a Path>,
    sink: Sink<Destination>,
}

enum Destination {
    Output(io::Stdout),
    /// Device or pipe, which a rename would replace.
    Special(File),
    /// Temporary file beside the destination; removed when it is dropped unfinished. If the system allows it, the
    /// file has no name, so that it also disappears when the process is killed.
    File(File, Option<TempPath>),
}

impl Copy<'_> {
    /// Opens the destination `path`; `-` or `None` means standard output.
    pub(crate) fn open(path: Option<&Path>) -> Result<Copy<'_>, CommandError> {
        Copy::encrypted(path, None)
    }

    /// Like [`Copy::open`]. With `keys` the copy is a file of `age`.
    pub(crate) fn encrypted<'a>(
        path: Option<&'a Path>,
        keys: Option<&PublicKeys>,
    ) -> Result<Copy<'a>, CommandError> {
        let path = path.filter(|path| path.as_os_str() != "-");
        let sink = Destination::open(path).and_then(|destination| Sink::new(destination, keys));
        let sink = sink.map_err(write_error(path))?;
        Ok(Copy { path, sink })
    }

    /// Writes all of `bytes`. A closed pipe is an error, because the copy is incomplete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        self.sink.write_all(bytes).map_err(write_error(self.path))
    }

    /// Completes the copy. A file is synced and then renamed to its final name.
    pub(crate) fn finish(self) -> Result<(), CommandError> {
        let finished = self
            .sink
            .finish()
            .and_then(|destination| match (destination, self.path) {
                (Destination::File(file, name), Some(path)) => replace(path, &file, name),
                (mut other, _) => other.flush(),
            });
        finished.map_err(write_error(self.path))
    }
}

impl Destination {
    fn open(path: Option<&Path>) -> io::Result<Destination> {
        let Some(path) = path else {
            return Ok(Destination::Output(io::stdout()));
        };
        if std::fs::metadata(path).is_ok_and(|there| !there.is_file() && !there.is_dir()) {
            return File::options().write(true).open(path).map(Destination::Special);
        }
        // The temporary file is readable by its owner only, because it contains the stored data.
        if let Some(file) = crate::system::create_nameless(directory_of(path)) {
            return Ok(Destination::File(file, None));
        }
        let (file, name) = beside(path, |builder| builder.tempfile_in(directory_of(path)))?.into_parts();
        Ok(Destination::File(file, Some(name)))
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Destination::Output(output) => output.write(bytes),
            Destination::Special(file) | Destination::File(file, _) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Destination::Output(output) => output.flush(),
            Destination::Special(file) | Destination::File(file, _) => file.flush(),
        }
    }
}

/// Calls `create` with the pattern of temporary names for `path`.
fn beside<T>(path: &Path, create: impl FnOnce(&tempfile::Builder<'_, '_>) -> T) -> T {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".");
    create(tempfile::Builder::new().prefix(&name).suffix(".unfinished"))
}

fn replace(path: &Path, file: &File, name: Option<TempPath>) -> io::Result<()> {
    file.sync_all()?;
    let link = |name: &Path| crate::system::link_nameless(file, name);
    let name = match name {
        Some(name) => name,
        None => beside(path, |builder| builder.make_in(directory_of(path), link))?.into_temp_path(),
    };
    name.persist(path)?;
    // Only Unix can open a directory to sync it.
    #[cfg(unix)]
    File::open(directory_of(path))?.sync_all()?;
    Ok(())
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn write_error(path: Option<&Path>) -> impl FnOnce(io::Error) -> CommandError {
    move |source| match path.map(Path::to_owned) {
        Some(path) => CommandError::WriteFile { path, source },
        None => CommandError::Copy(source),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_replaced_when_the_copy_is_complete_and_is_its_owners_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("monday");
        std::fs::write(&path, "the last good copy").expect("room");
        let copy = |content: &[u8]| {
            let mut copy = Copy::open(Some(&path)).expect("it can be made");
            copy.push(content).expect("room");
            copy
        };
        drop(copy(b"half of"));
        assert_eq!(std::fs::read(&path).expect("a file"), b"the last good copy");
        copy(b"everything").finish().expect("room");
        assert_eq!(std::fs::read(&path).expect("a file"), b"everything");
        let mode = std::fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let files = std::fs::read_dir(directory.path()).expect("a directory").count();
        assert_eq!(files, 1, "nothing unfinished is left");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_kill_would_leave_no_file() {
        let directory = tempfile::tempdir_in("/dev/shm").expect("a directory");
        let path = directory.path().join("monday");
        let mut copy = Copy::open(Some(&path)).expect("it can be made");
        copy.push(&vec![1; 100_000]).expect("room");
        assert_eq!(
            std::fs::read_dir(directory.path()).expect("a directory").count(),
            0
        );
    }
}
