//! An input that can be read several times, so that all of it is checked before the first write.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

use raftkv_tls::encryption::SecretKeys;
use tempfile::SpooledTempFile;

use super::objects::{self, Object, Unreadable};

/// Size up to which the copy of a pipe stays in memory, in bytes.
const MEMORY_BYTES: usize = 8 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// A file or a pipe, with the keys that decrypt it.
pub(super) struct Input {
    bytes: Bytes,
    keys: SecretKeys,
}

enum Bytes {
    File(File),
    /// `copy` has all that was read from the pipe so far. An encrypted input stays encrypted there.
    Pipe {
        copy: SpooledTempFile,
        rest: Box<dyn Read + Send>,
    },
}

impl Input {
    pub(super) fn open(path: &Path, keys: SecretKeys) -> io::Result<Input> {
        let file = File::open(path)?;
        Ok(match file.metadata()?.is_file() {
            true => Input {
                bytes: Bytes::File(file),
                keys,
            },
            false => Input::of_pipe(file, keys),
        })
    }

    pub(super) fn of_pipe(pipe: impl Read + Send + 'static, keys: SecretKeys) -> Input {
        let bytes = Bytes::Pipe {
            copy: SpooledTempFile::new(MEMORY_BYTES),
            rest: Box::new(pipe),
        };
        Input { bytes, keys }
    }

    /// Passes each object from the start of the input to `take`, until that returns false.
    pub(super) fn read(&mut self, take: impl FnMut(Object) -> bool) -> Result<(), Unreadable> {
        match &mut self.bytes {
            Bytes::File(file) => file.rewind()?,
            Bytes::Pipe { copy, .. } => copy.rewind()?,
        }
        let bytes = BufReader::with_capacity(BUFFER_BYTES, &mut self.bytes);
        objects::read(self.keys.unlock(bytes)?, take)
    }
}

impl Read for Bytes {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (copy, rest) = match self {
            Bytes::File(file) => return file.read(buffer),
            Bytes::Pipe { copy, rest } => (copy, rest),
        };
        let copied = copy.read(buffer)?;
        if copied > 0 || buffer.is_empty() {
            return Ok(copied);
        }
        let length = rest.read(buffer)?;
        if length == 0 {
            // A terminal would wait for more input in each pass.
            *rest = Box::new(io::empty());
        }
        copy.write_all(&buffer[..length]).map_err(|error| {
            io::Error::other(format!(
                "cannot keep a copy of it in {}: {error}; set TMPDIR, or import a file, which needs no copy",
                std::env::temp_dir().display()
            ))
        })?;
        Ok(length)
    }
}
