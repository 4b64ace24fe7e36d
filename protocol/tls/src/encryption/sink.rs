//! Output that is encrypted only if the user has given keys.

use std::io::{self, BufWriter, Write};

use super::{Encrypting, PublicKeys};

/// A buffered writer that may encrypt.
pub enum Sink<W: Write> {
    /// Without keys.
    Clear(BufWriter<W>),
    /// With keys.
    Encrypted(Box<Encrypting<W>>),
}

impl<W: Write> Sink<W> {
    /// Encrypts to `keys`, if there are any.
    ///
    /// # Errors
    /// If the header cannot be written.
    pub fn new(output: W, keys: Option<&PublicKeys>) -> io::Result<Sink<W>> {
        Ok(match keys {
            Some(keys) => Sink::Encrypted(Box::new(keys.encrypt(output)?)),
            None => Sink::Clear(BufWriter::with_capacity(64 << 10, output)),
        })
    }

    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// Those of the output.
    pub fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Sink::Clear(output) => output.write_all(bytes),
            Sink::Encrypted(output) => output.write_all(bytes),
        }
    }

    /// Writes the rest, and returns the output.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Sink::Clear(output) => output.into_inner().map_err(io::IntoInnerError::into_error),
            Sink::Encrypted(output) => output.finish(),
        }
    }
}
