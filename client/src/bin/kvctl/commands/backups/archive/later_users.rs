//! Finds the changes of users, roles and tokens after an extracted state. A restore takes them back, which revives
//! revoked tokens and old passwords.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::internal::shell_word;
use raftkv_protocol::{Password, Permission, SigningKey, StoredToken, format_utc};
use raftkv_tls::encryption::SecretKeys;
use serde::de::DeserializeOwned;

use super::files::Segments;
use super::plan::Point;
use super::storage::{Listed, Storage};
use crate::output::progress;

/// Number of segments that the search reads before it turns to older ones.
const STEP_FILES: usize = 32;

/// The rows of the table of users, as `server/store/src/store/tables/auth.rs` defines them.
#[derive(Clone, Debug, Default)]
pub(super) struct Users {
    is_enabled: bool,
    public: Vec<Permission>,
    /// The password and the roles of each user.
    users: BTreeMap<String, (Password, Vec<String>)>,
    roles: BTreeMap<String, Vec<Permission>>,
    tokens: Vec<StoredToken>,
}

/// Decodes the first fields of a row, which follow its format version.
fn fields<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    postcard::from_bytes(value.get(1..)?).ok()
}

impl Users {
    /// Decodes the rows. Those of other kinds are skipped.
    pub(super) fn of(rows: &[(Bytes, Bytes)]) -> Users {
        let mut all = Users::default();
        for (key, value) in rows {
            let name = String::from_utf8_lossy(key.get(2..).unwrap_or_default()).into_owned();
            match key.get(1) {
                Some(0) => {
                    let settings: Option<(u64, Option<SigningKey>, _)> = fields(value);
                    let (_, signing_key, public) = settings.unwrap_or_default();
                    (all.is_enabled, all.public) = (signing_key.is_some(), public);
                }
                Some(1) => {
                    let user: Option<(_, u64, _)> = fields(value);
                    all.users
                        .extend(user.map(|(password, _, roles)| (name, (password, roles))));
                }
                Some(2) => all.roles.extend(fields(value).map(|role| (name, role))),
                Some(3) => all.tokens.extend(fields::<StoredToken>(value)),
                _ => {}
            }
        }
        all.tokens.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Returns the commands that remove the access that these users have and the `later` ones lack.
    fn repairs(&self, later: &Users) -> Vec<String> {
        let has_lost = |old: &[Permission], new: &[Permission]| old.iter().any(|right| !new.contains(right));
        let kept: BTreeMap<_, _> = later
            .tokens
            .iter()
            .map(|token| (&token.name, token.hash))
            .collect();
        let revoked = self
            .tokens
            .iter()
            .filter(|token| kept.get(&token.name) != Some(&token.hash));
        let mut lines = Vec::from_iter(revoked.map(|token| command("token revoke", &[&token.name])));
        for (name, (password, roles)) in &self.users {
            let Some((later_password, later_roles)) = later.users.get(name) else {
                lines.push(command("user delete", &[name]));
                continue;
            };
            match (password, later_password) {
                (Password::Hash(old), Password::Hash(new)) if old == new => {}
                (Password::Hash(_), Password::Hash(_)) => lines.push(command("user passwd", &[name])),
                (Password::Hash(_), _) => lines.push(command("user passwd --no-password", &[name])),
                _ => {}
            }
            let lost = roles.iter().filter(|role| !later_roles.contains(role));
            lines.extend(lost.map(|role| command("user revoke", &[name, role])));
        }
        for (name, permissions) in &self.roles {
            match later.roles.get(name) {
                None => lines.push(command("role delete", &[name])),
                Some(new) if has_lost(permissions, new) => {
                    lines.push(command("role get", &[name]) + "  # its permissions were changed");
                }
                Some(_) => {}
            }
        }
        if has_lost(&self.public, &later.public) {
            lines.push("kvctl auth status  # the keys that all clients may read were changed".to_owned());
        }
        if later.is_enabled && !self.is_enabled {
            lines.push("kvctl auth setup  # authentication was enabled".to_owned());
        }
        lines
    }
}

fn command(action: &str, names: &[&String]) -> String {
    let dashes = names
        .iter()
        .any(|name| name.starts_with('-'))
        .then(|| "--".to_owned());
    let names = names.iter().map(shell_word);
    format!(
        "kvctl {action} {}",
        Vec::from_iter(dashes.into_iter().chain(names)).join(" ")
    )
}

/// The newest users of an archive.
#[derive(Debug, Default)]
struct Newest {
    /// `None`: they are those of the extracted state.
    users: Option<Users>,
    /// Time up to which they are certain, in microseconds since 1970.
    until_us: Option<u64>,
    /// True if a newer segment is missing or unusable.
    is_partial: bool,
}

/// Reads the segments from the newest back to the last that has users, or to the segment `included`.
async fn newest(storage: &impl Storage, (files, keys): (&[Listed], &SecretKeys), included: u64) -> Newest {
    let (mut newest, mut follower) = (Newest::default(), None);
    for step in files.rchunks(STEP_FILES) {
        let (mut segments, mut read) = (Segments::new(storage, step, keys), Vec::new());
        while let Some(segment) = segments.next().await {
            let segment = segment.ok();
            read.push(segment.map(|segment| {
                (
                    segment.header,
                    segment.body.sample.and_then(|sample| sample.users),
                )
            }));
        }
        if read.iter().all(Option::is_none) {
            // The storage or the key fails, and would do so for thousands of files.
            break;
        }
        for (file, segment) in step.iter().zip(read).rev() {
            let is_adjacent = follower
                .replace(file.number)
                .is_none_or(|number| number == file.number + 1);
            if !is_adjacent || segment.is_none() {
                (newest.until_us, newest.is_partial) = (None, true);
            }
            let Some((header, users)) = segment else { continue };
            newest.until_us.get_or_insert(header.time_us);
            if header.number <= included {
                return newest;
            }
            if let Some(rows) = users {
                newest.users = Some(Users::of(&rows));
                return newest;
            }
        }
    }
    Newest {
        is_partial: true,
        ..Newest::default()
    }
}

/// Prints the changes after the state with these `users`, which has the segments through `included`. The extract is
/// complete, so a failure is only a warning.
pub(super) async fn report(
    storage: &impl Storage,
    files: (&[Listed], &SecretKeys),
    (point, included): (Point, u64),
    users: &Users,
) {
    let shown = progress::activity("looking for later changes of users");
    let newest = newest(storage, files, included).await;
    shown.finish_and_clear();
    let until = format_utc(newest.until_us.unwrap_or(0).max(point.time_us));
    let repairs = newest
        .users
        .map(|later| users.repairs(&later))
        .unwrap_or_default();
    if !repairs.is_empty() {
        eprintln!(
            "kvctl: warning: a restore of this state brings back access that was removed by {until}. Remove it \
             again in the new cluster:"
        );
        repairs.iter().for_each(|line| eprintln!("  {line}"));
    } else if !users.users.is_empty() {
        eprintln!("kvctl: no user, token or password of this state was removed by {until}");
    }
    if newest.is_partial {
        eprintln!(
            "kvctl: warning: changes of users after {until} are unknown, because later files are unusable or need \
             another key"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_reaches_kvctl_as_it_is() {
        let names = ["-a b".to_owned(), "it's\n".to_owned()];
        assert_eq!(
            command("user revoke", &[&names[0], &names[1]]),
            r"kvctl user revoke -- '-a b' $'it\'s\n'"
        );
    }
}
