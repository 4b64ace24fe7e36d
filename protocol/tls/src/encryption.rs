//! Encrypted backups, in the format of [age](https://age-encryption.org/v1) and with the keys of `age-keygen`.
//!
//! No message repeats a key, because a user may have given a secret one by mistake.

// The crate prefers post-quantum keys, but `age-keygen` creates the others by default.
#![allow(deprecated)]

mod sink;

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, Chain, Cursor, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, pq, x25519};
use aws_lc_rs::digest::{SHA256, digest};
use thiserror::Error;

pub use self::sink::Sink;
use crate::text::follow_mark;

const MAGIC: &[u8] = b"age-encryption.org/";
const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
const SECRET_PREFIX: &str = "AGE-SECRET-KEY-";
/// A placeholder for a public key. It has no secret key, and `age` panics on it.
const ZERO_KEY: &str = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z";
/// Maximum size of a key file, in bytes.
const LONGEST_KEY_FILE: u64 = 1 << 20;

/// An unusable argument of `--encrypt-to` or `--key-file`.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct KeyError(String);

/// Reason why an encrypted file is not opened. It is the cause of an [`io::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Locked {
    /// No key was given.
    #[error("it is encrypted: name the file with its secret key in --key-file")]
    NoKey,
    /// The file is for other keys.
    #[error("it is encrypted to another key: add the file with that secret key in --key-file")]
    OtherKey,
    /// The file is for a passphrase, or is in age's text form.
    #[error("it is encrypted with a passphrase or in text form: decrypt it with `age --decrypt`")]
    Unsupported,
}

impl Locked {
    /// The reason, if this is the error of a file that was not opened.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Locked> {
        error.get_ref()?.downcast_ref().copied()
    }
}

/// The keys to which files are encrypted. Each one alone opens them.
pub struct PublicKeys {
    keys: Vec<Box<dyn age::Recipient + Send + Sync>>,
    id: u64,
}

impl PublicKeys {
    /// Parses the arguments of `--encrypt-to`; `None` if there are none.
    ///
    /// # Errors
    /// If one is no public key, or only some of them are post-quantum keys.
    pub fn parse(arguments: &[String]) -> Result<Option<PublicKeys>, KeyError> {
        let mut texts: Vec<&str> = Vec::new();
        let mut keys: Vec<Box<dyn age::Recipient + Send + Sync>> = Vec::new();
        let mut post_quantum = 0;
        for (number, text) in (1..).zip(arguments.iter().map(|text| text.trim())) {
            if texts.contains(&text) {
                continue;
            } else if let Ok(key) = text.parse::<pq::Recipient>() {
                post_quantum += 1;
                keys.push(Box::new(key));
            } else if let Ok(key) = text.parse::<x25519::Recipient>()
                && text != ZERO_KEY
            {
                keys.push(Box::new(key));
            } else {
                return Err(no_public_key(text, (number, arguments.len())));
            }
            texts.push(text);
        }
        if post_quantum > 0 && post_quantum < keys.len() {
            let problem = "--encrypt-to has post-quantum keys (age1pq1...) and others, which would undo their \
                           protection: use only one kind";
            return Err(KeyError(problem.to_owned()));
        }
        texts.sort_unstable();
        let hash = digest(&SHA256, texts.join(" ").as_bytes());
        let id = u64::from_le_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
        Ok((!keys.is_empty()).then_some(PublicKeys { keys, id }))
    }

    /// A number that identifies the set of keys, and does not reveal them.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Begins an encrypted file.
    ///
    /// # Errors
    /// If `output` fails.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<Encrypting<W>> {
        let encryptor = Encryptor::with_recipients(self.keys.iter().map(|key| &**key as _));
        encryptor
            .map_err(io::Error::other)?
            .wrap_output(output)
            .map(Encrypting)
    }
}

fn no_public_key(text: &str, (number, count): (usize, usize)) -> KeyError {
    let flag = match count {
        1 => "--encrypt-to".to_owned(),
        _ => format!("--encrypt-to number {number}"),
    };
    let problem = match text {
        _ if is_secret(text) => "has a secret key, which the history of the shell may have kept",
        "" => "is empty",
        _ if Path::new(text).is_file() => "names a file",
        _ if text.starts_with("age1") => "is mistyped, or is a key of a plugin",
        _ => "is no key of age-keygen",
    };
    KeyError(format!(
        "{flag} {problem}: give the public key age1..., which `age-keygen -y KEY_FILE` prints"
    ))
}

fn is_secret(text: &str) -> bool {
    text.to_ascii_uppercase().contains(SECRET_PREFIX)
}

/// The keys with which files are opened. The default has none.
#[derive(Default)]
pub struct SecretKeys(Vec<Box<dyn age::Identity + Send + Sync>>);

impl SecretKeys {
    /// Reads the arguments of `--key-file`. A file has one key in each line, and comments after `#`.
    ///
    /// # Errors
    /// If a file cannot be read, has no key, or has another line.
    pub fn read(files: &[PathBuf]) -> Result<SecretKeys, KeyError> {
        let mut keys = SecretKeys::default();
        for path in files {
            if is_secret(&path.to_string_lossy()) {
                let problem = "--key-file has a secret key, which the history of the shell may have kept: give the \
                               name of its file";
                return Err(KeyError(problem.to_owned()));
            }
            let mut content = Vec::new();
            File::open(path)
                .and_then(|file| file.take(LONGEST_KEY_FILE + 1).read_to_end(&mut content))
                .map_err(|error| format!("cannot be read: {error}"))
                .and_then(|_| keys.add(&content))
                .map_err(|problem| KeyError(format!("--key-file {} {problem}", path.display())))?;
        }
        Ok(keys)
    }

    fn add(&mut self, content: &[u8]) -> Result<(), String> {
        const ADVICE: &str = "give the file that `age-keygen -o FILE` has written";
        if content.starts_with(MAGIC) || content.starts_with(ARMOR) {
            return Err(
                "is encrypted itself: use --key-file <(age --decrypt FILE) for a protected key".to_owned(),
            );
        } else if content.len() as u64 > LONGEST_KEY_FILE {
            return Err(format!("is larger than 1 MiB: {ADVICE}"));
        }
        let content = follow_mark(content).map_err(|error| format!("cannot be read: {error}"))?;
        let (text, before) = (String::from_utf8_lossy(&content), self.0.len());
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if let Ok(key) = line.parse::<x25519::Identity>() {
                self.0.push(Box::new(key));
            } else if let Ok(key) = line.parse::<pq::Identity>() {
                self.0.push(Box::new(key));
            } else if line.starts_with("age1") {
                return Err(format!("has a public key in line {number}: {ADVICE}"));
            } else if !line.is_empty() && !line.starts_with('#') {
                return Err(format!("has no valid secret key in line {number}: {ADVICE}"));
            }
        }
        match self.0.len() > before {
            true => Ok(()),
            false => Err(format!("has no secret key: {ADVICE}")),
        }
    }

    /// Creates a pair of keys that ends with the process, for temporary files.
    #[must_use]
    pub fn temporary() -> (PublicKeys, SecretKeys) {
        let secret = x25519::Identity::generate();
        let public = PublicKeys::parse(&[secret.to_public().to_string()]);
        let public = public.ok().flatten().expect("a new key is valid");
        (public, SecretKeys(vec![Box::new(secret)]))
    }

    /// Returns whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Opens a file that may be encrypted.
    ///
    /// # Errors
    /// If `input` fails, with [`Locked`] if no key opens it, and `InvalidData` if its header is damaged.
    pub fn unlock<R: BufRead>(&self, mut input: R) -> io::Result<Unlocked<R>> {
        // A pipe can deliver the first bytes in pieces.
        let mut start = Vec::new();
        input.by_ref().take(ARMOR.len() as u64).read_to_end(&mut start)?;
        let (is_armored, is_encrypted) = (start == ARMOR, start.starts_with(MAGIC));
        let input = Cursor::new(start).chain(input);
        if is_armored {
            return Err(io::Error::other(Locked::Unsupported));
        } else if !is_encrypted {
            return Ok(Unlocked(Content::Clear(input)));
        }
        let refused = |error| match error {
            DecryptError::NoMatchingKeys if self.is_empty() => io::Error::other(Locked::NoKey),
            DecryptError::NoMatchingKeys => io::Error::other(Locked::OtherKey),
            DecryptError::Io(error) => explained(error),
            _ => explained(ErrorKind::InvalidData.into()),
        };
        let file = Decryptor::new_buffered(input).map_err(refused)?;
        if file.is_scrypt() {
            return Err(io::Error::other(Locked::Unsupported));
        }
        let content = file.decrypt(self.0.iter().map(|key| &**key as _));
        Ok(Unlocked(Content::Encrypted(Box::new(content.map_err(refused)?))))
    }
}

/// Describes damage. Readers would take `UnexpectedEof` for the regular end of a file.
fn explained(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => io::Error::new(
            ErrorKind::InvalidData,
            "its encrypted content is damaged or truncated",
        ),
        _ => error,
    }
}

/// Writer of an encrypted file. Readers refuse the file unless [`Encrypting::finish`] has ended it.
pub struct Encrypting<W>(StreamWriter<W>);

impl<W: Write> Encrypting<W> {
    /// Writes the end of the file, and returns the output.
    ///
    /// # Errors
    /// If the output fails.
    pub fn finish(self) -> io::Result<W> {
        self.0.finish()
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Reader of the clear content of a file. A changed or truncated encrypted file ends with `InvalidData`.
pub struct Unlocked<R>(Content<Chain<Cursor<Vec<u8>>, R>>);

enum Content<R> {
    Clear(R),
    Encrypted(Box<StreamReader<R>>),
}

impl<R> Unlocked<R> {
    /// Returns whether the file is encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(self.0, Content::Encrypted(_))
    }
}

impl<R: Read> Read for Unlocked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Content::Clear(content) => content.read(buffer),
            Content::Encrypted(content) => content.read(buffer).map_err(explained),
        }
    }
}

impl fmt::Debug for PublicKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKeys({})", self.keys.len())
    }
}

impl fmt::Debug for SecretKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKeys({})", self.0.len())
    }
}

impl<W> fmt::Debug for Encrypting<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Encrypting(..)")
    }
}

impl<R> fmt::Debug for Unlocked<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unlocked(..)")
    }
}

#[cfg(test)]
mod tests;
