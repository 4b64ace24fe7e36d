//! Login by password. The password is exchanged for a token, which all connections of the client then use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftkv_protocol::{
    Answer, AuthAnswer, AuthError, AuthRequest, ErrorCode, Rejection, RejectionCode, Request, RequestId,
    Response, Secret,
};
use raftkv_tls::token::{TOKEN_PREFIX, Token};
use tokio::time::timeout;

use crate::connection::{Connection, ConnectionError};
use crate::token::TokenSource;

/// Maximum duration of a login. It can wait for a leader, and for the password checks of other clients.
const LOGIN_TIME: Duration = Duration::from_secs(10);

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
        let password = self.password().clone();
        if password.0.starts_with(TOKEN_PREFIX) && !connection.is_private() {
            return Err(refused(
                "the password is a token, which is sent only with TLS (--tls-ca) or to a loopback address",
            ));
        }
        let request = Request::Auth(Box::new(AuthRequest::Login {
            name: self.user.clone(),
            password,
        }));
        connection
            .enqueue(RequestId(1), LOGIN_TIME, &request)
            .map_err(|failure| refused(&failure.message))?;
        let Ok(response) = timeout(LOGIN_TIME, next_response(connection)).await else {
            let after = LOGIN_TIME;
            return Err(ConnectionError::Silent { address, after }.into());
        };
        let mut response = response?;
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

async fn next_response(connection: &mut Connection) -> Result<Response, ConnectionError> {
    loop {
        connection.drive().await?;
        if let Some((_, response)) = connection.next_response()? {
            return Ok(response);
        }
    }
}
