//! Identification of clients by certificate or token.

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raftkv_protocol::{Failure, Limits, Request};
use raftkv_tls::token::{Expiry, TokenHash};
use thiserror::Error;

use super::{Access, AccessFile, Grants};

/// Longest wait for an expiry without a look at the wall clock, which can jump.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);

/// The facts of one connection that identify its client. The default has no access rules.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// Access rules of the node; `None`: every client may do everything.
    pub rules: Option<Arc<AccessFile>>,
    /// Certificate that the client has presented.
    pub certificate: Option<Certificate>,
    /// True if the connection uses TLS or the loopback interface. Other connections can not carry tokens.
    pub is_private: bool,
}

/// Holder of a verified certificate.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// Common name in the certificate.
    pub name: Option<Arc<str>>,
    /// True if the certificate identifies a node. It is an administrator unless the access file lists its name.
    pub is_node: bool,
}

/// Reason why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LoginError {
    /// The file has no line for the token.
    #[error(
        "the token is unknown or was revoked: the file of --access on this node needs the line that `kvctl token \
         create` printed"
    )]
    Unknown,
    /// The token has expired.
    #[error("the token expired at {0}: create a new one with `kvctl token create`")]
    Expired(Expiry),
    /// The token has crossed a network without encryption. It was not checked.
    #[error(
        "tokens are accepted only over TLS or from a loopback address: connect with TLS, and replace this \
         token, because others may have read it"
    )]
    NotPrivate,
}

/// A client with its permissions at the time of [`Credentials::log_in`].
#[derive(Clone, Debug)]
pub struct Login {
    credentials: Credentials,
    token: Option<TokenHash>,
    grants: Option<Arc<Grants>>,
    expires: Option<Expiry>,
}

impl Credentials {
    /// Returns whether the node has access rules.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.rules.is_some()
    }

    /// Returns whether the access rules contain tokens.
    #[must_use]
    pub fn has_tokens(&self) -> bool {
        self.rules
            .as_ref()
            .is_some_and(|rules| !rules.access().tokens.is_empty())
    }

    /// Identifies the client by its token, or else by its certificate. Without access rules the token is
    /// ignored.
    ///
    /// # Errors
    /// If the token is not valid. The certificate does not replace it then.
    pub fn log_in(&self, token: Option<&[u8]>) -> Result<Login, LoginError> {
        let mut login = Login {
            credentials: self.clone(),
            token: None,
            grants: None,
            expires: None,
        };
        if let Some(rules) = &self.rules {
            login.token = token.map(TokenHash::of);
            let (grants, expires) = login.look_up(&rules.access())?;
            (login.grants, login.expires) = (Some(grants), expires);
        }
        Ok(login)
    }
}

impl Login {
    /// Permissions of the client; `None`: the node has no access rules.
    #[must_use]
    pub fn grants(&self) -> Option<&Arc<Grants>> {
        self.grants.as_ref()
    }

    /// Name of the client; `None`: it is anonymous.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self.token {
            Some(_) => Some(&self.grants.as_ref()?.name),
            None => self.credentials.certificate.as_ref()?.name.as_deref(),
        }
    }

    /// Credentials of the client's connection.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns whether a token identifies the client.
    #[must_use]
    pub fn is_by_token(&self) -> bool {
        self.token.is_some()
    }

    /// Expiry of the client's token.
    #[must_use]
    pub fn expires(&self) -> Option<Expiry> {
        self.expires
    }

    /// Checks a request like [`Grants::admit`].
    ///
    /// # Errors
    /// `permission_denied`, with the missing permission.
    pub fn admit(&self, request: Request, limits: &Limits) -> Result<Request, Failure> {
        match &self.grants {
            Some(grants) => grants.admit(request, limits),
            None => Ok(request),
        }
    }

    /// Waits until the token is revoked or expires, or the permissions differ from those at the login.
    pub async fn ended(self) {
        let (Some(rules), Some(granted)) = (&self.credentials.rules, &self.grants) else {
            return pending().await;
        };
        let mut changes = rules.subscribe();
        loop {
            let access = Arc::clone(&changes.borrow_and_update());
            let expires = match self.look_up(&access) {
                Ok((grants, expires)) if grants == *granted => expires,
                _ => return,
            };
            tokio::select! {
                // `rules` owns the sender, so the channel stays open.
                _ = changes.changed() => {}
                () = next_clock_check(expires) => {}
            }
        }
    }

    /// Returns the client's permissions under these rules, and their end.
    fn look_up(&self, access: &Access) -> Result<(Arc<Grants>, Option<Expiry>), LoginError> {
        let Some(hash) = &self.token else {
            let grants = match &self.credentials.certificate {
                Some(certificate) if certificate.is_node && !access.lists(self.name()) => {
                    Arc::new(Grants::of_a_node())
                }
                _ => access.of(self.name()),
            };
            return Ok((grants, None));
        };
        if !self.credentials.is_private {
            return Err(LoginError::NotPrivate);
        }
        let holder = access.tokens.get(hash).ok_or(LoginError::Unknown)?;
        match holder.expires {
            Some(expiry) if expiry.time() <= SystemTime::now() => Err(LoginError::Expired(expiry)),
            expires => Ok((access.of(Some(&holder.name)), expires)),
        }
    }
}

async fn next_clock_check(expires: Option<Expiry>) {
    let Some(expiry) = expires else {
        return pending().await;
    };
    let left = expiry
        .time()
        .duration_since(SystemTime::now())
        .unwrap_or_default();
    tokio::time::sleep(left.min(CLOCK_INTERVAL)).await;
}

#[cfg(test)]
mod tests;
