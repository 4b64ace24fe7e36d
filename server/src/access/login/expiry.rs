//! The expiry of a login by password. It refuses further requests, and ends no stream.

use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use raftkv_protocol::RuleSource;
use raftkv_tls::token::Expiry;

use super::super::caller::expiry_at;
use super::super::login_expiry::now;
use super::super::login_token::LoginToken;
use super::streams::{CLOCK_INTERVAL, next_clock_check};
use super::{Login, LoginError, Proof};

impl Login {
    /// The token of a login by password, if it identifies the client.
    fn login_token(&self) -> Option<&LoginToken> {
        match &self.token {
            Some(Proof::Login(token)) if self.caller.users.is_enabled() => Some(token),
            _ => None,
        }
    }

    /// Checks that the token is good for a further request, and restarts its idle time.
    pub(crate) fn use_token(&self) -> Result<(), LoginError> {
        self.note_use();
        let expiry = &self.caller.users.login_expiry;
        let is_valid = match &self.token {
            Some(Proof::Refused) => self.caller.rules() == RuleSource::None,
            _ => self
                .login_token()
                .is_none_or(|token| expiry.admit(token.stamp(), now)),
        };
        is_valid.then_some(()).ok_or(LoginError::Unknown)
    }

    /// The time at which the token of a login by password expires, unless it is used before.
    pub(super) fn expiry_of_login(&self) -> Option<Expiry> {
        let end = self.caller.users.login_expiry.end(self.login_token()?.stamp())?;
        expiry_at(end)
    }

    /// Waits until the token of a login by password has expired.
    pub(crate) async fn expired(self) {
        if !self.is_by_password() || !self.caller.users.login_expiry.is_set() {
            return pending().await;
        }
        loop {
            match self.expiry_of_login() {
                Some(expiry) if expiry.time() <= UNIX_EPOCH + Duration::from_secs(now()) => return,
                Some(expiry) => next_clock_check(Some(expiry)).await,
                None => tokio::time::sleep(CLOCK_INTERVAL).await,
            }
        }
    }
}
