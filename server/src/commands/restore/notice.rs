//! The notice about the users and tokens of a restored state. Some of them may have been removed since.

use std::fmt;

use raftkv_node::startup::base_directory;
use raftkv_protocol::format_utc;
use raftkv_store::base::{Base, LsmBase};
use raftkv_store::{StoreError, StoreNumber, checkpoint_in, tables_in};

use crate::startup::StorageSettings;

/// Maximum number of users, and of tokens, that are named.
const MAX_NAMES: usize = 20;

const ADVICE: &str = "\
Users that were deleted and tokens that were revoked after that time are back, with the passwords and roles of that \
time, unless `kvctl archive extract` has applied those revocations. Repeat the others in the new cluster before \
clients can reach it:
  kvctl token revoke NAME
  kvctl user delete NAME
  kvctl user passwd NAME
  kvctl user revoke NAME ROLE";

/// The time and the users of a state.
#[derive(Debug, Default)]
pub(super) struct Notice {
    /// Time in microseconds since 1970. Snapshots of etcd and some files of older releases have none.
    time_us: Option<u64>,
    is_enabled: bool,
    users: Vec<String>,
    tokens: Vec<String>,
}

impl Notice {
    /// Reads the state in a restored data directory.
    pub(super) fn read(config: &StorageSettings) -> Result<Notice, StoreError> {
        let base = LsmBase::open(
            &config.data_dir.join(base_directory(StoreNumber::FIRST)),
            &config.base,
        )?;
        let view = base.view()?;
        let (metadata, tables) = (checkpoint_in(&view)?, tables_in(&view)?);
        let (auth, shown) = (tables.auth(), |name: &str| name.escape_debug().to_string());
        let tokens = auth
            .tokens()
            .map(|token| format!("{} (of {})", shown(&token.name), shown(&token.user)));
        Ok(Notice {
            time_us: metadata.and_then(|state| Some(state.wall_times.last()?.wall_at(state.log_time_us))),
            is_enabled: auth.is_enabled(),
            users: auth.users().map(|(name, _)| shown(name)).collect(),
            tokens: tokens.collect(),
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.time_us {
            Some(time_us) => write!(f, "The state is that of {}.", format_utc(time_us))?,
            None => f.write_str(
                "The state is that of the time when the file was made, which it does not record.",
            )?,
        }
        let switch = if self.is_enabled { "enabled" } else { "disabled" };
        if self.users.is_empty() {
            return write!(f, " It has no users, and authentication by users is {switch}.");
        }
        writeln!(f, " Authentication by users is {switch}.")?;
        for (kind, names) in [("user", &self.users), ("token", &self.tokens)] {
            let (named, others) = names.split_at(names.len().min(MAX_NAMES));
            match others.len() {
                _ if named.is_empty() => writeln!(f, "  {kind}s: none")?,
                0 => writeln!(f, "  {kind}s: {}", named.join(", "))?,
                more => writeln!(
                    f,
                    "  {kind}s: {}, and {more} more in `kvctl {kind} list`",
                    named.join(", ")
                )?,
            }
        }
        f.write_str(ADVICE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_are_bounded_and_a_state_without_users_gets_no_advice() {
        let notice = Notice {
            time_us: Some(86_400_000_000),
            users: (1..=1000).map(|number| format!("u{number}")).collect(),
            ..Notice::default()
        };
        let text = notice.to_string();
        assert!(
            text.starts_with("The state is that of 1970-01-02T00:00:00"),
            "{text}"
        );
        assert!(
            text.contains("u20, and 980 more in `kvctl user list`\n  tokens: none\n"),
            "{text}"
        );
        let empty = Notice::default().to_string();
        assert!(
            empty.contains("does not record") && !empty.contains("kvctl"),
            "{empty}"
        );
    }
}
