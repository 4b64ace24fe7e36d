//! Arguments of `kvctl archive run` that are valid, but probably typing errors.

use std::path::Path;
use std::time::Duration;

use humantime::format_duration;

use super::error::ArchiveError;
use super::format::Name;
use crate::input::confirm;
use crate::outcome::Trouble;

/// Refuses a directory that is a mistyped URL of a bucket. An archive that exists there stays usable.
pub(super) fn refuse_mistyped_bucket(path: &Path) -> Result<(), ArchiveError> {
    let text = path.to_string_lossy();
    let is_bucket = ["s3:", "S3:", "s3//"].iter().any(|start| text.starts_with(start));
    if !is_bucket || path.join(Name::Identity.to_string()).exists() {
        return Ok(());
    }
    let rest = text[2..].trim_start_matches([':', '/']);
    Err(ArchiveError::Location(format!(
        "{text} is not a URL: write s3://{rest} for a bucket, or ./{text} for a directory"
    )))
}

/// Asks whether an unusual directory is intended. `absolute` is the full form of `typed`.
pub(super) fn confirm_directory(typed: &Path, absolute: &Path) -> Result<(), Trouble> {
    let is_data = |path: &&Path| ["identity", "LOCK"].iter().all(|name| path.join(name).is_file());
    let first = typed.iter().next().unwrap_or_default().to_string_lossy();
    if let Some(data) = absolute.ancestors().find(is_data) {
        let doubt = format!(
            "{} is the data directory of a node, and the archive would be lost with it",
            data.display()
        );
        confirm::doubtful_argument(&doubt, "choose another disk")?;
    } else if first.len() > "C:".len() && first.ends_with(':') {
        let doubt = format!(
            "{} names the local directory {}",
            typed.display(),
            absolute.display()
        );
        confirm::doubtful_argument(&doubt, "a bucket is s3://BUCKET/PREFIX")?;
    }
    Ok(())
}

/// Asks whether a `keep` below the time between the full backups is intended. Returns the value to use.
pub(super) fn confirm_keep(keep: Duration, full_every: Duration) -> Result<Option<Duration>, Trouble> {
    if keep >= full_every {
        return Ok(Some(keep));
    }
    let doubt = format!(
        "--keep {} is shorter than --full-every {} (m means minutes, a month is 30d)",
        format_duration(keep),
        format_duration(full_every)
    );
    confirm::doubtful_change(&doubt)?;
    Ok(Some(keep))
}
