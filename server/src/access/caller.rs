//! The client of a connection, and the rules that identify it: the users of the cluster while authentication is
//! enabled, otherwise the file of `--access`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raftkv_protocol::{AuthError, Failure, Guard, Password, RuleSource, Secret};
use raftkv_store::AuthState;
use raftkv_store::client::Client;
use raftkv_tls::token::{Expiry, TokenHash};

use super::login_token::LoginToken;
use super::passwords::Attempt;
use super::users::Applied;
use super::{Access, Basis, Credentials, Grants, Login, LoginError, Users, audit, login_expiry};

/// The facts of one connection, with the rules of its node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) credentials: Credentials,
    pub(crate) users: Arc<Users>,
    pub(crate) address: Option<IpAddr>,
    /// True if the certificate identifies a node also while authentication is enabled.
    pub(crate) is_node_among_users: bool,
}

/// A token that a client has sent.
#[derive(Clone, Debug)]
pub(super) enum Proof {
    Named(TokenHash),
    Login(LoginToken),
    /// A token that was refused. Its client has only the rights of all clients.
    Refused,
}

impl Proof {
    pub(super) fn of(token: &[u8]) -> Proof {
        LoginToken::parse(token).map_or_else(|| Proof::Named(TokenHash::of(token)), Proof::Login)
    }
}

/// The permissions of a client, if there are rules, and their end.
pub(super) type Found = (Option<Arc<Grants>>, Option<Expiry>);

impl Caller {
    /// The rules that decide at present.
    pub(crate) fn rules(&self) -> RuleSource {
        match (self.users.is_enabled(), self.credentials.has_rules()) {
            (true, _) => RuleSource::Users,
            (false, true) => RuleSource::File,
            (false, false) => RuleSource::None,
        }
    }

    /// Returns whether a client can identify itself without a certificate.
    pub(crate) fn has_tokens(&self) -> bool {
        self.users.is_enabled() || self.credentials.has_tokens()
    }

    /// Returns whether the token has the form of a login token, or is a named token of the cluster.
    pub(crate) fn is_token_of_cluster(&self, token: &[u8]) -> bool {
        match Proof::of(token) {
            Proof::Login(_) => true,
            Proof::Refused => false,
            Proof::Named(hash) => self.users.applied().state().token(&hash.to_bytes()).is_some(),
        }
    }

    /// Identifies the client like [`Credentials::log_in`], by the rules that this node has applied.
    pub(crate) fn log_in(&self, token: Option<&[u8]>) -> Result<Login, LoginError> {
        let login = Login::new(self.clone(), token.map(Proof::of))?;
        login.use_token()?;
        audit::login(&login);
        Ok(login)
    }

    /// The client of a stream that begins although its token was refused. [`Login::use_token`] fails for it.
    pub(crate) fn with_refused_token(&self) -> Result<Login, LoginError> {
        Login::new(self.clone(), Some(Proof::Refused))
    }

    /// Counts a call whose token was refused.
    pub(crate) fn note_refused(&self) {
        self.users.load.refused(&Client::new(None, self.address));
    }

    /// Describes a refused token.
    pub(crate) fn explain(&self, error: LoginError) -> String {
        match error {
            LoginError::Unknown if self.users.is_enabled() => {
                "the token is unknown, has expired or was revoked: log in again, or ask an administrator \
                 for a new token"
                    .to_owned()
            }
            _ => error.to_string(),
        }
    }

    /// Exchanges a password for a token, by the rules that this node has applied. A named token of the user counts
    /// as a password, and is returned.
    ///
    /// # Errors
    /// If too many logins from this address have failed.
    pub(crate) async fn exchange(
        &self,
        name: &str,
        password: &[u8],
    ) -> Result<Result<Secret, AuthError>, Failure> {
        self.users.key_renewal.settled().await;
        let applied = self.users.applied();
        let state = applied.state();
        if !state.is_enabled() && !self.credentials.has_rules() {
            return Ok(Err(AuthError::NotEnabled));
        }
        let hash = TokenHash::of(password);
        if !state.is_enabled() || state.token(&hash.to_bytes()).is_some() {
            return Ok(match Login::new(self.clone(), Some(Proof::Named(hash))) {
                Ok(login) if login.name() == Some(name) => {
                    Ok(Secret(String::from_utf8_lossy(password).into()))
                }
                Ok(_) | Err(_) => Err(AuthError::LoginFailed),
            });
        }
        let is_right = self.knows_password(state, name, password).await?;
        // The token belongs to the password that was checked, also if that has been replaced meanwhile.
        let issued = self.users.login_expiry.time_of_login(login_expiry::now());
        let token = is_right.then(|| LoginToken::issue(state, name, issued)).flatten();
        Ok(token.ok_or(match state.user(name).map(|user| &user.password) {
            Some(Password::Never) => AuthError::NoPassword,
            _ => AuthError::LoginFailed,
        }))
    }

    /// Returns whether this is the password of a user. Each call counts as an attempt to log in.
    pub(super) async fn knows_password(
        &self,
        state: &AuthState,
        name: &str,
        password: &[u8],
    ) -> Result<bool, Failure> {
        let logging_in = self.users.load.logging_in(self.address);
        let is_right = self
            .users
            .passwords
            .check(self.attempt(state, name, password))
            .await?;
        logging_in.end(is_right);
        Ok(is_right)
    }

    fn attempt<'a>(&self, state: &'a AuthState, name: &'a str, password: &'a [u8]) -> Attempt<'a> {
        Attempt {
            from: self.address,
            name,
            password,
            hash: match state.user(name).map(|user| &user.password) {
                Some(Password::Hash(hash)) => Some(hash),
                _ => None,
            },
        }
    }

    /// Common name in the certificate of the client.
    pub(super) fn certified_name(&self) -> Option<&str> {
        self.credentials.certificate.as_ref()?.name.as_deref()
    }

    /// Returns the client's permissions among these users, or else in the present file.
    pub(super) fn look_up(
        &self,
        applied: Option<&Applied>,
        proof: Option<&Proof>,
    ) -> Result<Found, LoginError> {
        let (grants, expires) = match (applied, &self.credentials.rules) {
            (Some(applied), _) => self.among_users(applied, proof)?,
            (None, Some(file)) => self.in_file(&file.access(), proof)?,
            (None, None) => return Ok((None, None)),
        };
        match expires {
            Some(expiry) if expiry.time() <= SystemTime::now() => Err(match proof {
                // The cure is another login, and not a new token from an administrator.
                Some(Proof::Login(_)) => LoginError::Unknown,
                _ => LoginError::Expired(expiry),
            }),
            _ => Ok((Some(grants), expires)),
        }
    }

    fn among_users(
        &self,
        applied: &Applied,
        proof: Option<&Proof>,
    ) -> Result<(Arc<Grants>, Option<Expiry>), LoginError> {
        let (state, name) = (applied.state(), self.certified_name());
        let hash = match proof {
            None if self.is_node_among_users && name.and_then(|name| state.user(name)).is_none() => {
                let basis = Basis::Users(Guard::Node);
                return Ok((
                    Arc::new(Grants {
                        basis,
                        ..Grants::of_a_node()
                    }),
                    None,
                ));
            }
            None => return Ok((applied.grants(name, None), None)),
            Some(Proof::Refused) => return Ok((applied.grants(None, None), None)),
            Some(Proof::Login(token)) => {
                let (name, end) = token.user(state).ok_or(LoginError::Unknown)?;
                return Ok((applied.grants(Some(name), None), end.and_then(expiry_at)));
            }
            Some(Proof::Named(hash)) => hash.to_bytes(),
        };
        let token = state.token(&hash).ok_or(LoginError::Unknown)?;
        let expires = token.expires.and_then(expiry_at);
        Ok((applied.grants(Some(&token.user), Some(hash)), expires))
    }

    fn in_file(
        &self,
        access: &Access,
        proof: Option<&Proof>,
    ) -> Result<(Arc<Grants>, Option<Expiry>), LoginError> {
        let name = self.certified_name();
        let is_node = self
            .credentials
            .certificate
            .as_ref()
            .is_some_and(|certificate| certificate.is_node);
        match proof {
            None if is_node && !access.lists(name) => Ok((Arc::new(Grants::of_a_node()), None)),
            None => Ok((access.of(name), None)),
            Some(Proof::Refused) => Ok((access.of(None), None)),
            Some(Proof::Login(_)) => Err(LoginError::Unknown),
            Some(Proof::Named(hash)) => {
                let holder = access.tokens.get(hash).ok_or(LoginError::Unknown)?;
                Ok((access.of(Some(&holder.name)), holder.expires))
            }
        }
    }
}

/// Converts seconds since 1970. A time beyond the year 9999 is no expiry.
pub(super) fn expiry_at(seconds: u64) -> Option<Expiry> {
    Expiry::at(SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?).ok()
}
