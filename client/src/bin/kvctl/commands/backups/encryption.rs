//! The flags for encrypted backups and archives.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::error::{Error, ErrorKind};
use clap::{Arg, Args, Command};
use raftkv_tls::encryption::{KeyError, PublicKeys, SecretKeys};

use crate::outcome::{CommandError, Exit};

/// `--encrypt-to`
#[derive(Args, Debug)]
pub(crate) struct EncryptTo {
    /// Encrypt to this public key of age-keygen (age1...). Can be repeated: each of the keys alone decrypts
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = PublicKey)]
    encrypt_to: Vec<String>,
}

impl EncryptTo {
    pub(super) fn keys(&self) -> Result<Option<PublicKeys>, CommandError> {
        PublicKeys::parse(&self.encrypt_to).map_err(usage)
    }

    /// The keys as they were typed.
    pub(super) fn texts(&self) -> &[String] {
        &self.encrypt_to
    }
}

/// Checks a key with the command line, so `--encrypt-to=KEY -h` tests it without a cluster. The chart relies on that.
#[derive(Clone)]
struct PublicKey;

impl TypedValueParser for PublicKey {
    type Value = String;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<String, Error> {
        let text = value.to_string_lossy().into_owned();
        let Err(error) = PublicKeys::parse(std::slice::from_ref(&text)) else {
            return Ok(text);
        };
        // The usual error of clap has the value, which can be a secret key. Those contain hyphens.
        let is_public = text.starts_with("age1") && text.chars().all(char::is_alphanumeric);
        let shown = if is_public {
            format!("{text}: ")
        } else {
            String::new()
        };
        Err(Error::raw(ErrorKind::ValueValidation, format!("{shown}{error}")))
    }
}

/// `--key-file`
#[derive(Args, Debug)]
pub(crate) struct KeyFiles {
    /// File of age-keygen with the secret key for encrypted files. Can be repeated
    #[arg(long, value_name = "KEY_FILE")]
    key_file: Vec<PathBuf>,
}

impl KeyFiles {
    pub(super) fn keys(&self) -> Result<SecretKeys, CommandError> {
        SecretKeys::read(&self.key_file).map_err(usage)
    }

    pub(super) fn paths(&self) -> &[PathBuf] {
        &self.key_file
    }
}

fn usage(error: KeyError) -> CommandError {
    let (error, exit) = (Box::new(error), Exit::Usage);
    CommandError::Specific { error, exit }
}
