//! Reads a directory as the source of a sync.

use std::fs::{self, File, FileType};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_protocol::MAX_VALUE_BYTES;

use super::error::SyncError;
use super::source::{Coverage, Exemption, Source};
use crate::output::file_names;

/// The link that a Kubernetes volume and `kvctl watch --into` replace to switch all files.
const DATA: &str = "..data";

const GIT: &str = ".git";

struct Walk {
    /// The source, without links in its path.
    root: PathBuf,
    /// The folders that are being read, likewise. A link to one of them would never end.
    open: Vec<PathBuf>,
    source: Source,
}

/// Reads all files. The key of each is the prefix and its path.
pub(super) fn read(path: &Path, prefix: &Bytes) -> Result<Source, SyncError> {
    let root = path.canonicalize().map_err(failed(path))?;
    let state = || fs::read_link(root.join(DATA)).ok();
    let before = state();
    let mut walk = Walk {
        root: root.clone(),
        open: Vec::new(),
        source: Source::new(prefix.clone(), Coverage::Files),
    };
    walk.folder(&root, prefix)?;
    match state() == before {
        true => Ok(walk.source),
        false => Err(failed(path)(io::Error::other(
            "it was replaced while it was read",
        ))),
    }
}

impl Walk {
    fn folder(&mut self, folder: &Path, prefix: &[u8]) -> Result<(), SyncError> {
        self.open.push(folder.to_owned());
        for entry in fs::read_dir(folder).map_err(failed(folder))? {
            let entry = entry.map_err(failed(folder))?;
            let (name, path) = (entry.file_name(), entry.path());
            let key = [prefix, name.as_encoded_bytes()].concat();
            match name.as_encoded_bytes() {
                // These belong to git and to the volume, so nobody expects them as keys.
                [b'.', b'.', ..] => {}
                _ if name == GIT => {}
                [b'.', ..] => drop(self.source.values.insert(key.into(), Err(Exemption::Hidden))),
                _ => self.entry(&path, entry.file_type().map_err(failed(&path))?, key)?,
            }
        }
        self.open.pop();
        Ok(())
    }

    fn entry(&mut self, path: &Path, kind: FileType, key: Vec<u8>) -> Result<(), SyncError> {
        let refused = |reason| Err(failed(path)(io::Error::other(reason)));
        if let Some(reason) = file_names::obstacle(&key[self.source.prefix.len()..]) {
            refused(reason)
        } else if kind.is_symlink() {
            let (target, kind) = self.follow(path).map_err(failed(path))?;
            self.entry(&target, kind, key)
        } else if kind.is_dir() {
            self.folder(path, &[&key[..], b"/"].concat())
        } else if kind.is_file() {
            let value = content(path).map_err(failed(path))?;
            self.source.values.insert(key.into(), Ok(value));
            Ok(())
        } else {
            refused("it is neither a regular file nor a folder")
        }
    }

    /// Returns the target of a link. One that leaves the source could publish any secret of the machine, and the
    /// settings of git often have a token.
    fn follow(&self, link: &Path) -> io::Result<(PathBuf, FileType)> {
        let target = link.canonicalize()?;
        let reason = match target.strip_prefix(&self.root) {
            Err(_) => "it is a link that leaves the source",
            Ok(inside) if inside.iter().any(|name| name == GIT) => "it is a link into .git",
            Ok(_) if self.open.contains(&target) => "it is a link to a folder that contains it",
            Ok(_) => return fs::metadata(&target).map(|metadata| (target, metadata.file_type())),
        };
        Err(io::Error::other(reason))
    }
}

fn content(path: &Path) -> io::Result<Bytes> {
    let mut value = Vec::new();
    File::open(path)?
        .take(MAX_VALUE_BYTES as u64 + 1)
        .read_to_end(&mut value)?;
    match value.len() <= MAX_VALUE_BYTES {
        true => Ok(value.into()),
        false => Err(io::Error::other(format!(
            "no value can have more than {MAX_VALUE_BYTES} bytes"
        ))),
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> SyncError {
    move |source| SyncError::File {
        path: path.to_owned(),
        source,
    }
}
