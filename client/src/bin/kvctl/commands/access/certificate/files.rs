//! Reading and replacing the files of certificates.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use raftkv_tls::mint::Minted;

use crate::outcome::CommandError;

/// The mode of all files except keys.
pub(super) const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;

/// Paths of a certificate and of its private key.
pub(super) struct Pair {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl Pair {
    pub(super) fn of(directory: &Path, name: &str) -> Pair {
        Pair {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}.key")),
        }
    }

    /// One of the two files that exists.
    pub(super) fn existing(&self) -> Option<PathBuf> {
        [&self.certificate, &self.key]
            .into_iter()
            .find(|path| exists(path))
            .cloned()
    }

    pub(super) fn read(&self) -> Result<Minted, CommandError> {
        Ok(Minted {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
        })
    }

    /// Writes the key first: a new key beside the old certificate is not mistaken for a renewed certificate.
    pub(super) fn write(&self, minted: &Minted) -> Result<(), CommandError> {
        replace(&self.key, &minted.key, SECRET)?;
        replace(&self.certificate, &minted.certificate, PUBLIC)
    }
}

/// A dangling link counts too: it may lead to a key on a volume that is not mounted.
pub(super) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(super) fn read(path: &Path) -> Result<String, CommandError> {
    let text = std::fs::read(path).and_then(|bytes| Ok(raftkv_tls::text::decode(&bytes)?));
    text.map_err(|source| CommandError::ReadLines {
        path: path.to_owned(),
        source,
    })
}

/// Replaces a file atomically and durably: a concurrent reader sees the old content or the new.
pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CommandError> {
    let write = || -> io::Result<()> {
        let directory = path.parent().unwrap_or(Path::new("."));
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|source| CommandError::WriteFile {
        path: path.to_owned(),
        source,
    })
}
