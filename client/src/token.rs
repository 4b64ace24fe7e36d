//! The token that a client sends in the handshake of each connection.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use raftkv_protocol::{ErrorCode, Failure};
use raftkv_tls::token::{MAX_TOKEN_BYTES, Token, TokenError};

use crate::error::Error;
use crate::text_input::without_mark;

/// Environment variables with a token, and with the path of a token file.
pub(crate) const TOKEN_VARIABLE: &str = "KVCTL_TOKEN";
pub(crate) const TOKEN_FILE_VARIABLE: &str = "KVCTL_TOKEN_FILE";

/// Maximum number of bytes that are read from a token file: the longest token with some white space.
const READ_BYTES: u64 = 4 * MAX_TOKEN_BYTES as u64;

/// Configured origin of a token.
#[derive(Clone, Debug)]
pub(crate) enum TokenSetting {
    Text(Result<Token, TokenError>),
    File(PathBuf),
}

impl TokenSetting {
    /// Reads the environment variables. An empty one counts as unset.
    pub(crate) fn of_environment() -> Option<TokenSetting> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        match variable(TOKEN_VARIABLE) {
            Some(text) => Some(TokenSetting::Text(text.to_string_lossy().parse())),
            None => variable(TOKEN_FILE_VARIABLE).map(|path| TokenSetting::File(path.into())),
        }
    }
}

/// The last valid token, and the file that can replace it.
#[derive(Debug)]
pub(crate) struct TokenSource {
    last: Mutex<Token>,
    file: Option<PathBuf>,
}

impl TokenSource {
    pub(crate) fn open(setting: TokenSetting) -> Result<TokenSource, Error> {
        let invalid = |message: String| Error::Rejected(Failure::new(ErrorCode::BadRequest, message));
        let (token, file) = match setting {
            TokenSetting::Text(token) => (token.map_err(|error| invalid(error.to_string()))?, None),
            TokenSetting::File(path) => {
                let unusable =
                    |error| invalid(format!("cannot use the token file {}: {error}", path.display()));
                let token = read(&path).map_err(unusable)?;
                (token, Some(path))
            }
        };
        Ok(TokenSource {
            last: Mutex::new(token),
            file,
        })
    }

    /// Returns the token for a new connection. While the file is missing or invalid, as during its
    /// replacement, the previous token stays in use.
    pub(crate) fn current(&self) -> Token {
        let stored = self.file.as_deref().and_then(|path| read(path).ok());
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(token) = stored {
            *last = token;
        }
        last.clone()
    }
}

fn read(path: &Path) -> io::Result<Token> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other(
            "it must be a regular file, because each connection reads it again",
        ));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(READ_BYTES).read_to_end(&mut bytes)?;
    let text = without_mark(&bytes).map_err(io::Error::other)?;
    String::from_utf8_lossy(text).parse().map_err(io::Error::other)
}
