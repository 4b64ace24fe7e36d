//! Named tokens that clients still use shortly before their expiry.
//!
//! Every client can read the status and the metrics, so those have only a number and a time. The log names the tokens.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use raftkv_tls::token::{Expiry, TokenHash};

use super::caller::Proof;
use super::{AccessFile, Login, Users};
use crate::logging::{BoundedLines, excerpt};

/// Time before its expiry from which a token is announced. The alert of certificates has the same.
const NOTICE: Duration = Duration::from_secs(14 * 86_400);

/// Time after its last use for which a token counts as in use. It covers a daily job.
const IN_USE: Duration = Duration::from_secs(25 * 3600);

static LINES: BoundedLines = BoundedLines::new("tokens that expire soon");

/// The last use at this node of each token that expires soon.
#[derive(Debug, Default)]
pub(super) struct Uses(Mutex<BTreeMap<TokenHash, (Expiry, SystemTime)>>);

/// The tokens in use that expire soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiring {
    count: usize,
    pub(crate) first: Expiry,
}

impl Uses {
    /// Notes the use of a token. Returns whether it is announced from now on.
    fn note(&self, hash: TokenHash, expiry: Expiry, now: SystemTime) -> bool {
        if expiry.time() > now + NOTICE {
            return false;
        }
        let is_new = self.lock().insert(hash, (expiry, now)).is_none();
        if is_new {
            self.summary(now, |_, _| true);
        }
        is_new
    }

    /// Forgets the tokens that have ended or are no longer used, and describes the others.
    fn summary(&self, now: SystemTime, exists: impl Fn(&TokenHash, Expiry) -> bool) -> Option<Expiring> {
        let mut uses = self.lock();
        uses.retain(|hash, (expiry, used)| {
            now < expiry.time() && now < *used + IN_USE && exists(hash, *expiry)
        });
        let first = uses
            .values()
            .map(|(expiry, _)| *expiry)
            .min_by_key(|expiry| expiry.time())?;
        let count = uses.len();
        Some(Expiring { count, first })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TokenHash, (Expiry, SystemTime)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Users {
    /// The tokens of the cluster, or else of the `file`, that are in use at this node and expire soon.
    pub(crate) fn expiring(&self, file: Option<&AccessFile>) -> Option<Expiring> {
        let (applied, access) = (self.applied(), file.map(AccessFile::access));
        self.token_uses
            .summary(SystemTime::now(), |hash, expiry| match &access {
                _ if applied.state().is_enabled() => applied.state().token(&hash.to_bytes()).is_some(),
                Some(access) => access
                    .tokens
                    .get(hash)
                    .is_some_and(|holder| holder.expires == Some(expiry)),
                None => false,
            })
    }
}

impl Login {
    /// Notes that the client has sent a request, or keeps a stream open.
    pub(super) fn note_use(&self) {
        let (Some(Proof::Named(hash)), users) = (self.proof(), &self.caller().users) else {
            return;
        };
        if let Some(expiry) = self.expires()
            && users.token_uses.note(*hash, expiry, SystemTime::now())
            && LINES.admits(self.name())
        {
            let applied = users.applied();
            let token = applied.state().token(&hash.to_bytes());
            tracing::warn!(
                caller = self.name().map(excerpt),
                token = token.map(|token| excerpt(&token.name)),
                %expiry,
                "a token in use expires soon: give its client a new one, and revoke it"
            );
        }
    }
}

impl fmt::Display for Expiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => write!(f, "a token in use expires at {}", self.first)?,
            count => write!(
                f,
                "a token in use expires at {}, the first of {count}",
                self.first
            )?,
        }
        f.write_str(": give its client a new one, and revoke it. The log of this node names it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_announced_while_it_is_used_valid_and_near_its_end() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400);
        let (uses, hash, first) = (Uses::default(), TokenHash::of(b"a"), Expiry::at(day(20)).unwrap());
        let announced = |now| uses.summary(now, |_, _| true);
        assert!(!uses.note(hash, first, day(5)));
        assert_eq!(announced(day(6)), None);
        assert!(uses.note(hash, first, day(7)) && !uses.note(hash, first, day(8)));
        assert!(uses.note(TokenHash::of(b"b"), Expiry::at(day(21)).unwrap(), day(8)));
        assert_eq!(announced(day(9)), Some(Expiring { count: 2, first }));
        assert_eq!(announced(day(10)), None, "no longer used");
        uses.note(hash, first, day(19));
        assert_eq!(announced(day(20)), None, "expired");
    }
}
