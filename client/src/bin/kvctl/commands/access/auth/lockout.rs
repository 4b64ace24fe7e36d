//! The guard of changes after which no administrator can log in.

use std::time::SystemTime;

use clap::Args;
use raftkv_client::{Auth, AuthFailure, Error, LoginMethod, RuleSource, TokenInfo, UserInfo};
use raftkv_protocol::ROOT;

use super::format;
use crate::input::confirm;
use crate::outcome::CommandError;

/// The end of a way to log in that does not expire.
const NEVER: u64 = u64::MAX;

/// A change that can lock out the administrators.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change<'a> {
    Enable,
    RemovePassword(&'a str),
    /// The user is deleted, or loses the role `root`.
    Dismiss(&'a str),
    RevokeToken(&'a str),
}

/// The flag of the commands that make a [`Change`].
#[derive(Args, Debug)]
pub(crate) struct Lockout {
    /// Confirm the change even if no administrator can log in afterwards
    #[arg(long)]
    force: bool,
}

impl Lockout {
    /// Guards the change, unless the flag has confirmed it.
    pub(crate) async fn check(&self, auth: &Auth, change: Change<'_>) -> Result<(), CommandError> {
        match self.force {
            true => Ok(()),
            false => change.confirm(auth).await,
        }
    }
}

impl Change<'_> {
    /// Asks or refuses if the change takes the last lasting way in which an administrator can log in.
    pub(super) async fn confirm(self, auth: &Auth) -> Result<(), CommandError> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        match Logins::read(auth).await {
            Ok(logins) => logins
                .doubt(self, now)
                .map_or(Ok(()), |doubt| confirm::doubtful_change(&doubt)),
            // The change itself is refused too, with a message that fits it.
            Err(AuthFailure::Request(Error::Rejected(_))) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The ways in which clients can log in.
#[derive(Clone, Debug)]
struct Logins {
    is_enabled: bool,
    users: Vec<UserInfo>,
    tokens: Vec<TokenInfo>,
    /// The name that this client's certificate proves. Other certificates are unknown to the cluster.
    certified: Option<String>,
}

impl Logins {
    async fn read(auth: &Auth) -> Result<Logins, AuthFailure> {
        // These two calls wait for a lagging node, so they come first.
        let (users, tokens) = (auth.users().await?, auth.tokens().await?);
        let identity = auth.whoami().await?;
        Ok(Logins {
            is_enabled: identity.rules == RuleSource::Users,
            users,
            tokens,
            certified: identity
                .name
                .filter(|_| identity.method == LoginMethod::Certificate),
        })
    }

    fn administrators(&self) -> impl Iterator<Item = &UserInfo> {
        let is_administrator = |user: &&UserInfo| user.roles.iter().any(|role| role == ROOT);
        self.users.iter().filter(is_administrator)
    }

    /// The time until which an administrator can log in, in seconds since 1970; at least `now`.
    fn end(&self, now: u64) -> u64 {
        let of_user = |user: &UserInfo| {
            if user.has_password || self.certified.as_ref() == Some(&user.name) {
                return Some(NEVER);
            }
            let own = self.tokens.iter().filter(|token| token.user == user.name);
            own.map(|token| token.expires.unwrap_or(NEVER)).max()
        };
        self.administrators().filter_map(of_user).fold(now, u64::max)
    }

    /// Describes the lockout that the change would cause.
    fn doubt(mut self, change: Change<'_>, now: u64) -> Option<String> {
        let before = if self.is_enabled { self.end(now) } else { NEVER };
        match change {
            Change::Enable => self.is_enabled = true,
            Change::RemovePassword(name) => {
                self.users.iter_mut().find(|user| user.name == name)?.has_password = false;
            }
            Change::Dismiss(name) => self.users.retain(|user| user.name != name),
            Change::RevokeToken(name) => self.tokens.retain(|token| token.name != name),
        }
        // The cluster refuses a change after which root is no administrator.
        let is_possible = self.administrators().any(|user| user.name == ROOT);
        let after = self.end(now);
        if !self.is_enabled || !is_possible || after >= before {
            return None;
        }
        let when = match after > now {
            true => format!("from {} on, when the last token expires,", format::time(after)),
            false => "after this change".to_owned(),
        };
        Some(format!(
            "{when} no administrator has a password or a token, so only a client certificate could still manage \
             the cluster (`kvctl user passwd root` sets a password)"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1000;

    /// `users`: names, with `+` for the role root and `*` for a password. Each token has the name of its user.
    fn logins(is_enabled: bool, users: &str, tokens: &[(&str, Option<u64>)]) -> Logins {
        let user = |word: &str| {
            let mut user = UserInfo::default();
            user.name = word.trim_end_matches(['+', '*']).to_owned();
            user.roles.extend(word.contains('+').then(|| ROOT.to_owned()));
            user.has_password = word.contains('*');
            user
        };
        let token = |(name, expires): &(&str, Option<u64>)| {
            let mut token = TokenInfo::default();
            (token.name, token.user, token.expires) = ((*name).to_owned(), (*name).to_owned(), *expires);
            token
        };
        Logins {
            is_enabled,
            users: users.split(' ').map(user).collect(),
            tokens: tokens.iter().map(token).collect(),
            certified: None,
        }
    }

    #[test]
    fn enabling_needs_an_administrator_with_a_lasting_login() {
        let doubt = |users, tokens| logins(false, users, tokens).doubt(Change::Enable, NOW);
        assert_eq!(doubt("root+*", &[]), None);
        assert_eq!(doubt("root+ ops+*", &[]), None);
        assert_eq!(doubt("root+", &[("root", None)]), None);
        assert_eq!(doubt("root ops+", &[]), None, "the cluster refuses it");
        let at_once = doubt("root+ app*", &[("app", None), ("root", Some(NOW))]);
        assert!(at_once.unwrap().starts_with("after this change"));
        let later = doubt("root+", &[("root", Some(3600))]);
        assert!(later.unwrap().starts_with("from 1970-01-01T01:00:00Z"));
        for (name, is_doubtful) in [("root", false), ("app", true)] {
            let mut logins = logins(false, "root+ app", &[]);
            logins.certified = Some(name.to_owned());
            assert_eq!(logins.doubt(Change::Enable, NOW).is_some(), is_doubtful);
        }
    }

    #[test]
    fn only_the_removal_of_the_last_login_is_doubtful() {
        let token = [("root", None)];
        for (users, tokens, change, is_doubtful) in [
            ("root+*", &[][..], Change::RemovePassword("root"), true),
            ("root+*", &token, Change::RemovePassword("root"), false),
            ("root+*", &[], Change::RemovePassword("nobody"), false),
            ("root+", &token, Change::RevokeToken("root"), true),
            ("root+*", &token, Change::RevokeToken("root"), false),
            ("root+ ops+*", &[], Change::Dismiss("ops"), true),
            ("root+* ops+*", &[], Change::Dismiss("ops"), false),
            ("root+*", &[], Change::Dismiss("root"), false),
            ("root+ app*", &[], Change::Dismiss("app"), false),
        ] {
            let doubt = |is_enabled| logins(is_enabled, users, tokens).doubt(change, NOW);
            assert_eq!(doubt(true).is_some(), is_doubtful, "{users}: {change:?}");
            assert_eq!(doubt(false), None);
        }
    }
}
