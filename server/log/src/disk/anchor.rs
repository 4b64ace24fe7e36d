//! An open directory with its path. Files are changed by path, so that path must still lead to the directory: a volume
//! that is mounted late, or a directory that is exchanged, would otherwise receive the files of another node (R95).

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// An open directory.
#[derive(Debug)]
pub struct Anchor {
    /// The path at which it was opened.
    pub path: PathBuf,
    /// Its descriptor, which follows it if it is moved.
    pub handle: File,
}

impl Anchor {
    /// Opens a directory that exists.
    pub fn open(path: &Path) -> io::Result<Anchor> {
        Ok(Anchor {
            path: path.to_owned(),
            handle: File::open(path)?,
        })
    }

    /// Fails if the path is known to lead elsewhere. Other errors are left to the operation that follows.
    pub fn check(&self) -> io::Result<()> {
        let has_moved = match (fs::metadata(&self.path), self.handle.metadata()) {
            (Ok(there), Ok(own)) => (there.dev(), there.ino()) != (own.dev(), own.ino()),
            (Err(error), _) => error.kind() == io::ErrorKind::NotFound,
            (Ok(_), Err(_)) => false,
        };
        match has_moved {
            false => Ok(()),
            true => Err(io::Error::other(
                "the path no longer leads to the directory that this node has opened: it was moved or deleted, or a \
                 volume was mounted there. Start the node again when the right directory is in place",
            )),
        }
    }
}
