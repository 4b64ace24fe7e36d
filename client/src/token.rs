//! The token that a client sends in the handshake of each connection.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use raftkv_protocol::{ErrorCode, Failure, Reason, RejectionCode};
use raftkv_tls::text;
use raftkv_tls::token::{MAX_TOKEN_BYTES, Token, TokenError};

use crate::connection::ConnectionError;
use crate::error::Error;

/// Environment variables with a token, and with the path of a token file.
pub(crate) const TOKEN_VARIABLE: &str = "KVCTL_TOKEN";
pub(crate) const TOKEN_FILE_VARIABLE: &str = "KVCTL_TOKEN_FILE";

/// Maximum number of bytes that are read from a token file: the longest token with some white space.
const READ_BYTES: u64 = 4 * MAX_TOKEN_BYTES as u64;

/// Reports whether a new token in the token file would end this failure. Work that has begun then keeps trying.
pub(crate) fn awaits_new_token(failure: &Failure) -> bool {
    Reason::of(failure) == Some(Reason::TokenFromFile)
}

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
    /// True if a refusal was logged, and no connection has been opened since.
    is_refused: AtomicBool,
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
            is_refused: AtomicBool::new(false),
        })
    }

    /// Returns the connection that `open` makes with the current token.
    pub(crate) async fn connect<T, F>(&self, open: impl Fn(Option<Token>) -> F) -> Result<T, ConnectionError>
    where
        F: Future<Output = Result<T, ConnectionError>>,
    {
        let token = self.current();
        let mut outcome = open(Some(token.clone())).await;
        // A call that was made after the file got a new token can have joined an attempt with the former one.
        if matches!(outcome, Err(ConnectionError::Rejected { .. }))
            && self.current().secret() != token.secret()
        {
            outcome = open(Some(self.current())).await;
        }
        match (&mut outcome, &self.file) {
            (Ok(_), _) => self.is_refused.store(false, Ordering::Relaxed),
            (Err(ConnectionError::Rejected { rejection, .. }), Some(file))
                if rejection.code == RejectionCode::Authentication =>
            {
                if !self.is_refused.swap(true, Ordering::Relaxed) {
                    tracing::warn!(file = %file.display(), cause = %rejection.message, "the token is refused");
                }
                rejection.message.push_str(Reason::TokenFromFile.text());
            }
            (Err(_), _) => {}
        }
        outcome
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
    text::decode(&bytes)?.parse().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{Address, Rejection};

    use super::*;

    #[tokio::test]
    async fn a_token_that_is_replaced_during_a_handshake_is_no_refusal() {
        let directory = tempfile::tempdir().expect("a directory");
        let (file, [old, new]) = (
            directory.path().join("token"),
            [(); 2].map(|()| Token::generate().expect("random")),
        );
        std::fs::write(&file, old.secret()).expect("a file");
        let source = TokenSource::open(TokenSetting::File(file.clone())).expect("a token");
        let open = |token: Option<Token>| {
            std::fs::write(&file, new.secret()).expect("a file");
            std::future::ready(match token.is_some_and(|token| token.secret() == new.secret()) {
                true => Ok(()),
                false => Err(ConnectionError::Rejected {
                    address: Address::from("127.0.0.1:1"),
                    rejection: Rejection {
                        code: RejectionCode::Authentication,
                        message: "the token was revoked".to_owned(),
                    },
                }),
            })
        };
        assert!(source.connect(open).await.is_ok());
    }
}
