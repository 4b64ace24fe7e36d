//! The lines of successful logins. Over HTTP each request is a login, so repetitions have no line.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time after which all logins count as new again.
const PERIOD: Duration = Duration::from_secs(3600);

/// Maximum number of remembered logins. A further one begins the next period.
const MAX_LOGINS: usize = 100_000;

/// The logins that have a line in the present period.
#[derive(Debug, Default)]
pub(crate) struct KnownLogins(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    end: Option<Instant>,
    /// Hashes with a random key, so that a client cannot hide behind another.
    logins: HashSet<u64>,
}

impl KnownLogins {
    /// Returns whether a login gets a line now. One for which there is no room stays new.
    pub(super) fn admit(&self, now: Instant, login: impl Hash, has_room: impl FnOnce() -> bool) -> bool {
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if period.end.is_none_or(|end| now >= end) || period.logins.len() >= MAX_LOGINS {
            period.end = Some(now + PERIOD);
            period.logins.clear();
        }
        let hash = period.logins.hasher().hash_one(login);
        !period.logins.contains(&hash) && has_room() && period.logins.insert(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_has_one_line_in_a_period_as_soon_as_there_is_room() {
        let (start, known) = (Instant::now(), KnownLogins::default());
        let admitted = [
            (start, "a", false),
            (start, "a", true),
            (start + PERIOD / 2, "a", true),
            (start + PERIOD / 2, "b", true),
            (start + PERIOD, "a", true),
        ];
        assert_eq!(
            admitted.map(|(now, login, has_room)| known.admit(now, login, || has_room)),
            [false, true, false, true, true]
        );
    }
}
