//! Logins that end after a few minutes unless their client renews them, as the console does.
//!
//! No node stores them. A client gets a token for its calls, and a second one that is good only for a renewal, so a
//! copy of the first cannot prolong itself. Both have the same end, and like all tokens of logins they also end with
//! the password.

use std::time::Duration;

use raftkv_protocol::Secret;
use raftkv_store::AuthState;

use super::login_expiry::now;
use super::login_token::{Kind, LoginToken};
use super::{LoginError, Users};

/// The tokens of a brief login.
#[derive(Debug)]
pub(crate) struct BriefLogin {
    pub(crate) token: Secret,
    /// `None`: the client has given a named token as its password, which has its own expiry.
    pub(crate) renewal_token: Option<Secret>,
}

impl BriefLogin {
    /// The default, and the maximum. A browser runs the timers of a background tab only once a minute, and a renewal
    /// can fail while a node restarts.
    pub(crate) const TTL: Duration = Duration::from_secs(300);

    /// New tokens for the login of `former`, if that is valid in this state.
    fn following(former: &LoginToken, state: &AuthState, end: u64) -> Result<BriefLogin, LoginError> {
        let end = end.try_into().unwrap_or(u32::MAX);
        let reissue = |kind| former.reissue(state, kind).ok_or(LoginError::Unknown);
        Ok(BriefLogin {
            token: reissue(Kind::Brief { end })?,
            renewal_token: Some(reissue(Kind::Renewal { end })?),
        })
    }
}

impl Users {
    /// Replaces the token that a password has just been exchanged for.
    pub(crate) fn shorten_login(&self, token: Secret, ttl: Duration) -> Result<BriefLogin, LoginError> {
        match LoginToken::parse(token.0.as_bytes()) {
            Some(lasting) => BriefLogin::following(&lasting, self.applied().state(), end_after(now(), ttl)),
            None => Ok(BriefLogin {
                token,
                renewal_token: None,
            }),
        }
    }

    /// Prolongs a brief login. The operator's periods still apply, and a renewal does not restart the idle time.
    pub(crate) fn renew_login(&self, renewal_token: &str, ttl: Duration) -> Result<BriefLogin, LoginError> {
        let now = now();
        let is_current = |token: &LoginToken| {
            matches!(token.kind, Kind::Renewal { end } if now < end.into())
                && self.login_expiry.end(token.stamp()).is_none_or(|end| now < end)
        };
        let token = LoginToken::parse(renewal_token.as_bytes()).filter(is_current);
        let token = token.ok_or(LoginError::Unknown)?;
        BriefLogin::following(&token, self.applied().state(), end_after(now, ttl))
    }
}

/// `now` was rounded down, so a further second keeps a login from ending early.
fn end_after(now: u64, ttl: Duration) -> u64 {
    now + 1 + ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0)
}
