//! Deletion of more keys than one transaction can delete.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, KeySpan, Revision, Shape, key_after};

use crate::{Client, Error};

/// Maximum number of keys in a step. A transaction deletes up to 10,000 keys; the difference leaves room for
/// keys that are written meanwhile.
const STEP_KEYS: u64 = 5_000;

/// On a full disk, earlier steps take room until they are flushed. So a step is repeated this often, with this pause.
const TRIES_FOR_ROOM: u32 = 60;
const PAUSE_FOR_ROOM: Duration = Duration::from_millis(500);

/// Deletes all keys of `span` in steps, each at its own revision. Returns their number and the last revision,
/// or `None` if there were no keys. The caller must have confirmed a range with an empty start.
///
/// # Errors
/// The same as any write. Earlier steps stay done.
pub async fn delete_in_portions(client: &Client, span: KeySpan) -> Result<(u64, Option<Revision>), Error> {
    delete_with_progress(client, span, |_, _| {}).await
}

/// Like [`delete_in_portions`], and after each step that has deleted keys, reports their total number and its revision.
///
/// # Errors
/// The same as any write. Earlier steps stay done.
pub async fn delete_with_progress(
    client: &Client,
    mut span: KeySpan,
    mut report: impl FnMut(u64, Revision),
) -> Result<(u64, Option<Revision>), Error> {
    let (mut count, mut revision) = (0, None);
    let (mut step_keys, mut tries_left) = (STEP_KEYS, 0);
    loop {
        let mut keys = client
            .range(span.clone())
            .shape(Shape::KeysOnly)
            .limit(step_keys)
            .stream();
        let (mut last, mut listed) = (None, 0);
        while let Some(kv) = keys.next().await {
            last = Some(kv?.key);
            listed += 1;
        }
        let Some(last) = last else {
            return Ok((count, revision));
        };
        let end = key_after(&last);
        let step = KeySpan {
            from: span.from.clone(),
            to: Some(end.clone()),
        };
        match client.delete_range(step).all().await {
            Ok(deleted) => {
                count += deleted.count;
                revision = Some(deleted.revision);
                span.from = end;
                step_keys = STEP_KEYS.min(step_keys + step_keys.div_ceil(8));
                tries_left = TRIES_FOR_ROOM;
                if deleted.count > 0 {
                    report(count, deleted.revision);
                }
            }
            // A transaction also limits the size of the values, which a listing of keys does not show.
            Err(Error::Rejected(failure)) if failure.code == ErrorCode::TooLarge && listed > 1 => {
                step_keys = listed / 2
            }
            Err(Error::Rejected(failure)) if failure.code == ErrorCode::NoSpace && tries_left > 0 => {
                (step_keys, tries_left) = (listed.div_ceil(2), tries_left - 1);
                tokio::time::sleep(PAUSE_FOR_ROOM).await;
            }
            Err(error) => return Err(error),
        }
    }
}
