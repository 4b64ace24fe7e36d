//! The place of an archive: a directory or a bucket.

mod authorities;
mod bucket;
mod directory;
mod place;
mod transport;
mod volume;

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;

use super::error::ArchiveError;
use super::format::{Folder, Name};
pub(crate) use bucket::Bucket;
pub(crate) use directory::Directory;
pub(crate) use place::Place;

/// Size of each part of an upload except the last, in bytes. S3 allows 10,000 parts.
pub(crate) const PART_BYTES: usize = if cfg!(test) { 300 } else { 16 << 20 };

/// Number of files that one request lists. S3 returns up to 1,000.
pub(crate) const PAGE_FILES: u64 = if cfg!(test) { 30 } else { 999 };

/// The numbers of all files.
pub(crate) const ALL: Range<u64> = 1..u64::MAX;

/// A file in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub(crate) number: u64,
    pub(crate) size_bytes: u64,
}

/// Files that appear completely and durably, or not at all. A call that fails may have had its effect.
pub(crate) trait Storage {
    type Upload: Upload;

    /// Prepares the location for its first files, also after it was emptied.
    async fn prepare(&self) -> io::Result<()> {
        Ok(())
    }

    /// Removes the unfinished files of earlier archivers.
    async fn tidy(&self) -> io::Result<()> {
        Ok(())
    }

    /// The number of further files that can be created; `None`: there is no such limit, or it is unknown.
    async fn free_inodes(&self) -> Option<u64> {
        None
    }

    /// Creates a file; `AlreadyExists` if the name is taken.
    async fn create(&self, name: Name, bytes: Bytes) -> io::Result<()>;

    /// Creates or replaces a file.
    async fn replace(&self, name: Name, bytes: Bytes) -> io::Result<()>;

    /// Begins a file that is written in parts.
    async fn upload(&self, name: Name) -> io::Result<Self::Upload>;

    /// Reads a range that is not empty, or its part up to the end of the file; `NotFound` if there is no such file.
    /// `PermissionDenied` and `InvalidData` mean that the storage answers, but refuses or fails to give this file.
    async fn read(&self, name: Name, range: Range<u64>) -> io::Result<Bytes>;

    /// Lists the files with these numbers, ascending.
    async fn list(&self, folder: Folder, numbers: Range<u64>) -> io::Result<Vec<Listed>>;

    /// Deletes files, if they exist.
    async fn delete(&self, folder: Folder, numbers: Vec<u64>) -> io::Result<()>;
}

/// Returns whether a volume is full, or a quota is used up.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// A file that is being written.
pub(crate) trait Upload {
    async fn push(&mut self, part: Bytes) -> io::Result<()>;

    /// Makes the file visible.
    async fn complete(&mut self) -> io::Result<()>;

    /// Frees the parts of a file that will not be completed.
    async fn abort(self);
}

/// The meaning of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A path of this machine.
    Directory(PathBuf),
    /// The files below a prefix in a bucket of S3.
    Bucket {
        /// The name of the bucket.
        bucket: String,
        /// The start of the names of the files.
        prefix: String,
    },
}

impl Location {
    /// Parses a path, `file:///PATH` or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    /// If the text is none of these.
    pub fn parse(url: &str) -> Result<Location, ArchiveError> {
        match url.split_once("://") {
            None if !url.is_empty() => Ok(Location::Directory(url.into())),
            Some(("file", path)) if path.starts_with('/') => Ok(Location::Directory(path.into())),
            Some(("s3", rest)) if !rest.is_empty() && !rest.starts_with('/') => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let (bucket, prefix) = (bucket.to_owned(), prefix.to_owned());
                Ok(Location::Bucket { bucket, prefix })
            }
            _ => Err(ArchiveError::Location(
                "give a directory, file:///PATH or s3://BUCKET/PREFIX; the address of an S3 server belongs in \
                 AWS_ENDPOINT_URL"
                    .to_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_directory_or_a_bucket() {
        let directory = |path: &str| Location::Directory(path.into());
        let bucket = |bucket: &str, prefix: &str| Location::Bucket {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        };
        for (url, location) in [
            ("a/b", directory("a/b")),
            ("file:///a/b", directory("/a/b")),
            ("s3://b", bucket("b", "")),
            ("s3://b/c/d", bucket("b", "c/d")),
        ] {
            assert_eq!(Location::parse(url).expect(url), location);
        }
        for url in ["", "s3://", "s3:///a", "file://a", "gs://b", "https://host/b"] {
            assert!(Location::parse(url).is_err(), "{url}");
        }
    }
}
