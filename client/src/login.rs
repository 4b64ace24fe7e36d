//! Login by password. The password is exchanged for a token, which all connections of the client then use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftkv_protocol::{
    Answer, AuthAnswer, AuthError, AuthRequest, ErrorCode, Rejection, RejectionCode, Request, Response,
    Secret,
};
use raftkv_tls::token::{TOKEN_PREFIX, Token};

use crate::connection::{Connection, ConnectionError};
use crate::token::TokenSource;

/// The secret with which a client identifies itself.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    Token(Arc<TokenSource>),
    Password(Arc<PasswordLogin>),
}

/// Reason why there is no connection for requests.
#[derive(Debug)]
pub(crate) enum NotOpened {
    Failed(ConnectionError),
    /// The server cannot check a password at present. This answer applies to all requests that wait.
    Busy(Box<Response>),
}

impl From<ConnectionError> for NotOpened {
    fn from(error: ConnectionError) -> NotOpened {
        NotOpened::Failed(error)
    }
}

/// A user with a password, and the token of the last login.
#[derive(Debug)]
pub(crate) struct PasswordLogin {
    user: String,
    password: Mutex<Secret>,
    token: Mutex<Option<Token>>,
}

impl PasswordLogin {
    pub(crate) fn new(user: String, password: String) -> PasswordLogin {
        PasswordLogin {
            user,
            password: Mutex::new(Secret(password)),
            token: Mutex::new(None),
        }
    }

    /// Returns a connection with the rights of the user. `open` connects with the given token.
    pub(crate) async fn connect<F>(&self, open: impl Fn(Option<Token>) -> F) -> Result<Connection, NotOpened>
    where
        F: Future<Output = Result<Connection, ConnectionError>>,
    {
        let known = self.token().clone();
        if known.is_some() {
            match open(known).await {
                Err(error) if error.token_refusal().is_some() => {}
                outcome => return Ok(outcome?),
            }
        }
        let mut anonymous = open(None).await?;
        let token = self.log_in(&mut anonymous).await?;
        self.token().clone_from(&token);
        match token {
            Some(_) => Ok(open(token).await?),
            None => Ok(anonymous),
        }
    }

    fn token(&self) -> MutexGuard<'_, Option<Token>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn password(&self) -> MutexGuard<'_, Secret> {
        self.password.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the user's new password for further logins. A named token in the place of the password stays valid.
    pub(crate) fn replace_password(&self, new: Secret) {
        let mut password = self.password();
        if !password.0.starts_with(TOKEN_PREFIX) {
            *password = new;
            *self.token() = None;
        }
    }

    /// Returns the token of the user; `None` if the server does not ask for one.
    async fn log_in(&self, connection: &mut Connection) -> Result<Option<Token>, NotOpened> {
        let address = connection.address().clone();
        let refused = |reason: &str| {
            let rejection = Rejection {
                code: RejectionCode::Authentication,
                message: format!("cannot log in as {:?}: {reason}", self.user),
            };
            let address = address.clone();
            NotOpened::Failed(ConnectionError::Rejected { address, rejection })
        };
        let request = Request::Auth(Box::new(AuthRequest::Login {
            name: self.user.clone(),
            password: self.password().clone(),
        }));
        let answered = connection.exchange(&request).await?;
        let mut response = answered.map_err(|failure| refused(&failure.message))?;
        match &mut response.outcome {
            Ok(Answer::Auth(answer)) => match &**answer {
                AuthAnswer::LoginToken(Secret(text)) => text
                    .parse()
                    .map(Some)
                    .map_err(|_| refused("the server sent an invalid token")),
                AuthAnswer::Refused(AuthError::NotEnabled) => Ok(None),
                AuthAnswer::Refused(error) => Err(refused(&error.to_string())),
                _ => Err(refused("the server sent no token")),
            },
            Ok(_) => Err(refused("the server sent no token")),
            Err(failure) => match failure.code {
                ErrorCode::Overloaded
                | ErrorCode::NoLeader
                | ErrorCode::NotLeader
                | ErrorCode::NotServing => Err(NotOpened::Busy(Box::new(response))),
                // The waiting writes were not sent, so their outcome is known.
                ErrorCode::OutcomeUnknown => {
                    failure.code = ErrorCode::NoLeader;
                    Err(NotOpened::Busy(Box::new(response)))
                }
                _ => Err(refused(&failure.message)),
            },
        }
    }
}
