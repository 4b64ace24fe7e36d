//! Creates the certificates of etcd's `--auto-tls` and `--peer-auto-tls`.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use raftkv_log::disk::DataDirectoryError;
use raftkv_tls::mint;

use crate::config::SelfSigned;

/// Creates the files, unless both exist. Clients may have a copy of the certificate, so it stays after its expiry.
pub(super) fn provide(files: &SelfSigned) -> Result<(), DataDirectoryError> {
    if files.certificate.exists() && files.key.exists() {
        return Ok(());
    }
    create(files).map_err(|source| DataDirectoryError::Io {
        action: "creating the self-signed certificate",
        path: files.certificate.clone(),
        source,
    })?;
    tracing::info!(file = %files.certificate.display(), "created a self-signed certificate");
    Ok(())
}

fn create(files: &SelfSigned) -> io::Result<()> {
    let minted = mint::self_signed(&files.hosts, files.lifetime).map_err(io::Error::other)?;
    // After a crash, a former certificate must not be left beside the new key.
    if files.certificate.exists() {
        std::fs::remove_file(&files.certificate)?;
    }
    replace(&files.key, &minted.key)?;
    replace(&files.certificate, &minted.certificate)
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    std::fs::create_dir_all(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}
