//! Arguments of `kvctl archive run` that are valid, but probably typing errors.

use std::path::Path;
use std::time::Duration;

use humantime::format_duration;
use raftkv_archive::{Archive, ArchiveError};

use crate::input::confirm;
use crate::outcome::CommandError;

/// Refuses a directory that is a mistyped URL of a bucket. An archive that exists there stays usable.
pub(super) fn refuse_mistyped_bucket(path: &Path) -> Result<(), ArchiveError> {
    let text = path.to_string_lossy();
    let is_bucket = ["s3:", "S3:", "s3//"].iter().any(|start| text.starts_with(start));
    if !is_bucket || Archive::exists_in(path) {
        return Ok(());
    }
    let rest = text[2..].trim_start_matches([':', '/']);
    Err(ArchiveError::Location(format!(
        "{text} is not a URL: write s3://{rest} for a bucket, or ./{text} for a directory"
    )))
}

/// Guards an unusual directory. `absolute` is the full form of `typed`.
pub(super) fn confirm_directory(typed: &Path, absolute: &Path) -> Result<(), CommandError> {
    if looks_remote(typed) {
        let doubt = format!(
            "{} names the local directory {}",
            typed.display(),
            absolute.display()
        );
        confirm::doubtful_argument(&doubt, "a bucket is s3://BUCKET/PREFIX")?;
    }
    confirm_outside_data(absolute)
}

/// Returns whether a path begins like a URL, or like a target of `scp`. A single letter is a drive.
fn looks_remote(path: &Path) -> bool {
    let first = path.iter().next().unwrap_or_default().to_string_lossy();
    first.split_once(':').is_some_and(|(name, rest)| {
        name.len() > 1 && (rest.is_empty() || name.chars().all(char::is_alphabetic))
    })
}

/// Guards a backup or an archive in the data directory of a node.
pub(crate) fn confirm_outside_data(path: &Path) -> Result<(), CommandError> {
    let is_data = |path: &&Path| ["identity", "LOCK"].iter().all(|name| path.join(name).is_file());
    // Links and `..` can lead into a data directory, or out of it.
    let path = Path::new(".").join(path);
    let existing = path.ancestors().find_map(|path| path.canonicalize().ok());
    let Some(data) = existing.iter().flat_map(|path| path.ancestors()).find(is_data) else {
        return Ok(());
    };
    let doubt = format!(
        "{} is the data directory of a node, and the backup would be lost with it",
        data.display()
    );
    confirm::doubtful_argument(&doubt, "choose another disk")
}

/// Guards a `keep` below the time between the full backups, which probably has a wrong unit.
pub(super) fn confirm_keep(keep: Duration, full_every: Duration) -> Result<(), CommandError> {
    if keep >= full_every {
        return Ok(());
    }
    let doubt = format!(
        "--keep {} is shorter than --full-every {}, and older times are deleted",
        format_duration(keep),
        format_duration(full_every)
    );
    confirm::doubtful_argument(&doubt, "m means minutes, and a month is 30d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_after_a_scheme_or_a_host_looks_remote() {
        for path in ["gs:/bucket/x", "gs:bucket/x", "root@backup1:/archive"] {
            assert!(looks_remote(Path::new(path)), "{path}");
        }
        for path in [
            "./gs:/bucket",
            "/mnt/gs:",
            "C:/archive",
            "archive-2027-01-08T09:12",
        ] {
            assert!(!looks_remote(Path::new(path)), "{path}");
        }
    }
}
