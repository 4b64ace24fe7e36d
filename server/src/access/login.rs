//! Identification of clients by certificate or token.

mod expiry;
mod streams;

use std::sync::Arc;

use raftkv_node::rights::Rights;
use raftkv_protocol::{Failure, Limits, Request, RuleSource};
use raftkv_store::client::Client;
use raftkv_tls::token::Expiry;
use thiserror::Error;

use super::caller::Proof;
use super::limiter::{Limiter, Meter};
use super::{AccessFile, Basis, Caller, Grants};

/// The facts of one connection that identify its client. The default has no access rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    /// Access rules of the node; `None`: every client may do everything.
    pub(crate) rules: Option<Arc<AccessFile>>,
    /// Certificate that the client has presented.
    pub(crate) certificate: Option<Certificate>,
}

/// Holder of a verified certificate.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    /// Common name in the certificate.
    pub(crate) name: Option<Arc<str>>,
    /// True if the certificate identifies a node. It is an administrator unless the access file lists its name.
    pub(crate) is_node: bool,
}

/// Reason why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum LoginError {
    /// The file has no line for the token.
    #[error(
        "the token is unknown or was revoked: the file of --access on this node needs the line that `kvctl token \
         for-access-file` printed"
    )]
    Unknown,
    /// The token has expired.
    #[error("the token expired at {0}: ask an administrator for a new one")]
    Expired(Expiry),
}

/// A client with its permissions at the time of [`Credentials::log_in`].
#[derive(Clone, Debug)]
pub(crate) struct Login {
    caller: Caller,
    /// The token that the client has sent. Without rules it is ignored.
    token: Option<Proof>,
    /// [`Users::generation`](super::Users::generation) under which the permissions were looked up.
    generation: u64,
    /// Whether the node had caught up with a leader then.
    had_caught_up: bool,
    grants: Option<Arc<Grants>>,
    expires: Option<Expiry>,
    /// [`Login::name`], shared with the requests of the client.
    user: Option<Arc<str>>,
    /// The rate limits at the time of the login; `None`: there were none.
    limiter: Option<Arc<Limiter>>,
}

impl Credentials {
    /// Returns whether the node has access rules.
    #[must_use]
    pub(crate) fn has_rules(&self) -> bool {
        self.rules.is_some()
    }

    /// Returns whether the access rules contain tokens.
    #[must_use]
    pub(crate) fn has_tokens(&self) -> bool {
        self.rules
            .as_ref()
            .is_some_and(|rules| !rules.access().tokens.is_empty())
    }
}

impl Login {
    pub(super) fn new(caller: Caller, token: Option<Proof>) -> Result<Login, LoginError> {
        let (applied, generation, had_caught_up, limiter) = caller.users.deciding();
        let (grants, expires) = caller.look_up(applied.as_deref(), token.as_ref())?;
        let mut login = Login {
            caller,
            token,
            generation,
            had_caught_up,
            grants,
            expires,
            user: None,
            limiter,
        };
        login.user = login.name().map(Arc::from);
        Ok(login)
    }

    /// The same client under the present rules.
    pub(crate) fn renewed(&self) -> Result<Login, LoginError> {
        let login = Login::new(self.caller.clone(), self.token.clone())?;
        // A node that did not know the users yet has not checked the expiry.
        if self.is_by_password() && self.rules() != RuleSource::Users {
            login.use_token()?;
        }
        Ok(login)
    }

    /// Returns whether a change of the users has ended this login, or changed its permissions.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_of_former_users() && !self.renewed().is_ok_and(|login| login.grants == self.grants)
    }

    /// Returns whether rules decide about this client, or a starting node may still find some.
    pub(crate) fn may_have_rules(&self) -> bool {
        self.grants.is_some() || !self.had_caught_up
    }

    /// The same login with all rights, for requests that the node makes on behalf of the client.
    pub(crate) fn unrestricted(&self) -> Login {
        let unrestricted = |grants: &Arc<Grants>| {
            Arc::new(Grants {
                rights: Rights::unlimited(),
                basis: grants.basis.clone(),
                ..Grants::nothing()
            })
        };
        Login {
            grants: self.grants.as_ref().map(unrestricted),
            ..self.clone()
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The rules under which the client has logged in.
    pub(crate) fn rules(&self) -> RuleSource {
        match self.grants.as_ref().map(|grants| &grants.basis) {
            None => RuleSource::None,
            Some(Basis::File(_)) => RuleSource::File,
            Some(Basis::Users(_)) => RuleSource::Users,
        }
    }

    pub(super) fn proof(&self) -> Option<&Proof> {
        self.token.as_ref()
    }

    pub(super) fn is_by_password(&self) -> bool {
        matches!(self.token, Some(Proof::Login(_)))
    }

    /// Permissions of the client; `None`: the node has no access rules.
    #[must_use]
    pub(crate) fn grants(&self) -> Option<&Arc<Grants>> {
        self.grants.as_ref()
    }

    /// Name of the client; `None`: it is anonymous.
    #[must_use]
    pub(crate) fn name(&self) -> Option<&str> {
        match self.is_by_token() {
            true => Some(&self.grants.as_ref()?.name),
            false => self.caller.certified_name(),
        }
    }

    /// The client as the sender of requests.
    pub(crate) fn client(&self) -> Client {
        let mut client = Client::new(self.user.clone(), self.caller.address);
        client.is_administrator = self
            .grants
            .as_ref()
            .is_some_and(|grants| grants.is_administrator());
        client
    }

    /// The meter for a new call of the client; `None`: the cluster has no rate limits.
    #[inline]
    pub(crate) fn meter(&self) -> Option<Arc<Meter>> {
        let limiter = self.limiter.as_ref()?;
        Some(limiter.meter(self.client(), Arc::clone(&self.caller.users)))
    }

    /// Credentials of the client's connection.
    #[must_use]
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.caller.credentials
    }

    /// Returns whether a token identifies the client.
    #[must_use]
    pub(crate) fn is_by_token(&self) -> bool {
        self.token.is_some() && self.grants.is_some()
    }

    /// Expiry of the client's token.
    #[must_use]
    pub(crate) fn expires(&self) -> Option<Expiry> {
        let ends = [self.expires, self.expiry_of_login()];
        ends.into_iter().flatten().min_by_key(|end| end.time())
    }

    /// Checks a request like [`Grants::admit`].
    ///
    /// # Errors
    /// `permission_denied`, with the missing permission.
    pub(crate) fn admit(&self, request: Request, limits: &Limits) -> Result<Request, Failure> {
        match &self.grants {
            Some(grants) => grants.admit(request, limits),
            None => Ok(request),
        }
    }
}

#[cfg(test)]
mod tests;
