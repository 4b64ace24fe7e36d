//! Finds the newest users of an archive, and applies their revocations to an earlier state. Otherwise a restore
//! would revive revoked tokens and old passwords.

use std::time::SystemTime;

use bytes::Bytes;
use raftkv_protocol::format_utc;
use raftkv_tls::encryption::SecretKeys;

use super::catalog::{Catalog, Problems};
use super::cut::Cut;
use super::error::ArchiveError;
use super::files::Segments;
use super::observer::{Observer, Work};
use super::storage::Storage;
use super::users::{Revocation, Users};

/// Number of segments that the search reads before it turns to older ones.
const STEP_FILES: usize = 32;

/// The newest users of an archive.
#[derive(Debug, Default)]
struct Newest {
    /// `None`: they are those of the extracted state.
    rows: Option<Vec<(Bytes, Bytes)>>,
    /// Time up to which they are certain, in microseconds since 1970.
    until_us: Option<u64>,
    /// True if a newer segment is missing or damaged.
    is_partial: bool,
}

/// Reads the segments from the newest back to the last that has users, or to the segment `included`.
async fn newest(
    storage: &impl Storage,
    (catalog, keys): (&Catalog, &SecretKeys),
    included: u64,
) -> Result<Newest, ArchiveError> {
    let (mut newest, mut expected) = (Newest::default(), catalog.newest);
    for step in catalog.segments_from(included + 1).rchunks(STEP_FILES) {
        let (mut segments, mut read) = (Segments::new(storage, step, keys), Vec::new());
        while let Some(segment) = segments.next().await {
            read.push(segment.map(|segment| {
                (
                    segment.header,
                    segment.body.sample.and_then(|sample| sample.users),
                )
            }));
        }
        for segment in read.into_iter().rev() {
            let Some((header, rows)) = Problems::default().note(segment)? else {
                continue;
            };
            if header.number != expected {
                (newest.until_us, newest.is_partial) = (None, true);
            }
            expected = header.number - 1;
            newest.until_us.get_or_insert(header.time_us);
            if rows.is_some() {
                return Ok(Newest { rows, ..newest });
            }
        }
    }
    if expected != included {
        (newest.until_us, newest.is_partial) = (None, true);
    }
    Ok(newest)
}

/// Takes from the state the access that was revoked later, and says what that is.
///
/// Damage only limits the search, with a warning. A refusal would leave `--keep-access` as the only way to restore,
/// which drops the known revocations too.
pub(crate) async fn revoke(
    storage: &impl Storage,
    files: (&Catalog, &SecretKeys),
    cut: &mut Cut,
    observer: &dyn Observer,
) -> Result<(), ArchiveError> {
    let shown = observer.progress(Work::Activity("looking for later changes of users"));
    let newest = newest(storage, files, cut.included).await.inspect_err(|_| {
        shown.suspend(|| {
            observer.say(
                "the newest files are needed to apply later revocations; --keep-access does without them",
            );
        });
    })?;
    shown.finish_and_clear();
    let until = format_utc(newest.until_us.unwrap_or(0).max(cut.point().time_us));
    let revoked = match &newest.rows {
        Some(later) => revoke_like(later, cut)?,
        None => Vec::new(),
    };
    if !revoked.is_empty() {
        let list = String::from_iter(revoked.iter().map(|revocation| format!("\n  {revocation}")));
        observer.say(&format!(
            "applied the revocations up to {until}; --keep-access leaves them out:{list}"
        ));
    }
    if newest.is_partial {
        observer.say(&format!(
            "warning: revocations after {until} may be unknown, because later files are unusable"
        ));
    }
    Ok(())
}

fn revoke_like(later: &[(Bytes, Bytes)], cut: &mut Cut) -> Result<Vec<Revocation>, ArchiveError> {
    let both = Users::decode(cut.users()).zip(Users::decode(later));
    let (before, later) = both.ok_or(ArchiveError::NewerFormat)?;
    let mut users = before.clone();
    let revoked = users.revoke_like(&later);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    if users.locks_out(&before, now) {
        return Err(ArchiveError::NoAdministrator);
    }
    if !revoked.is_empty() {
        cut.replace_users(users.encode());
    }
    Ok(revoked)
}
