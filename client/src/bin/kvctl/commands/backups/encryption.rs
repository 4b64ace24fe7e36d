//! The flags for encrypted backups and archives.

use std::path::PathBuf;

use clap::Args;
use raftkv_tls::encryption::{KeyError, PublicKeys, SecretKeys};

use crate::outcome::{Exit, Trouble};

/// `--encrypt-to`. It is parsed after the command line, whose errors would print a secret key.
#[derive(Args, Debug)]
pub(crate) struct EncryptTo {
    /// Encrypt to this public key of age-keygen (age1...). Can be repeated: each of the keys alone decrypts
    #[arg(long, value_name = "PUBLIC_KEY")]
    encrypt_to: Vec<String>,
}

impl EncryptTo {
    pub(super) fn keys(&self) -> Result<Option<PublicKeys>, Trouble> {
        PublicKeys::parse(&self.encrypt_to).map_err(usage)
    }

    /// The keys as they were typed. They can be secret unless [`EncryptTo::keys`] has accepted them.
    pub(super) fn texts(&self) -> &[String] {
        &self.encrypt_to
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
    pub(super) fn keys(&self) -> Result<SecretKeys, Trouble> {
        SecretKeys::read(&self.key_file).map_err(usage)
    }
}

fn usage(error: KeyError) -> Trouble {
    let (error, exit) = (Box::new(error), Exit::Usage);
    Trouble::Specific { error, exit }
}
