//! The file to restore, and its hash, by which nodes recognise that they were restored from the same one.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use raftkv_protocol::shell_word;
use raftkv_tls::encryption::{SecretKeys, Unlocked};

/// The clear content of a file, and the hash of all that was read from it.
pub(super) struct Hashed {
    content: Unlocked<BufReader<File>>,
    /// The file itself, if it is clear and no pipe.
    seekable: Option<File>,
    hash: Context,
}

impl Read for Hashed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.content.read(buffer)?;
        self.hash.update(&buffer[..length]);
        Ok(length)
    }
}

/// Opens a backup; `-` is standard input.
pub(super) fn open(path: &Path, key_files: &[PathBuf]) -> io::Result<BufReader<Hashed>> {
    let keys = SecretKeys::read(key_files).map_err(io::Error::other)?;
    let file = match path == Path::new("-") {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let file = file.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => io::Error::other(format!(
            "{error}; pass the backup of another user on standard input: `restore - < FILE`"
        )),
        io::ErrorKind::NotFound if path.starts_with("s3:") => no_file("a bucket", path),
        _ => error,
    })?;
    if file.metadata()?.is_dir() {
        return Err(no_file("a directory", path));
    }
    let content = keys.unlock(BufReader::new(file.try_clone()?))?;
    let seekable = (file.metadata()?.is_file() && !content.is_encrypted()).then_some(file);
    let hash = Context::new(&SHA256);
    Ok(BufReader::new(Hashed {
        content,
        seekable,
        hash,
    }))
}

fn no_file(what: &str, path: &Path) -> io::Error {
    io::Error::other(format!(
        "it is {what}, not a file. If it holds an archive, run `kvctl archive extract {} FILE`, and restore that file",
        shell_word(path)
    ))
}

/// Reads the rest of the input. Returns the hash of all of it.
pub(super) fn hash(input: &mut BufReader<Hashed>) -> io::Result<u64> {
    io::copy(input, &mut io::sink())?;
    let hash = input.get_ref().hash.clone().finish();
    let first = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    Ok(u64::from_le_bytes(*first))
}

/// The whole input as a file that can be read in any order, and its hash. A pipe or an encrypted file is copied to
/// a temporary file without a name.
pub(super) fn seekable(mut input: BufReader<Hashed>) -> io::Result<(File, u64)> {
    if let Some(file) = input.get_mut().seekable.take() {
        return Ok((file, hash(&mut input)?));
    }
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut input, &mut copy)?;
    Ok((copy, hash(&mut input)?))
}
