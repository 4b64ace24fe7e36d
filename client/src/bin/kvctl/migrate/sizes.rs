//! Names the keys of etcd that exceed the limits of this cluster.

use raftkv_client::{Error, ErrorCode, Failure, KeySpan};
use raftkv_protocol::Limits;

use super::source::Source;
use crate::outcome::Trouble;
use crate::progress;

/// Largest write that the etcd API accepts, in bytes.
const ETCD_WRITE_BYTES: usize = 1536 << 10;

/// Length after which a key is shortened in messages, in bytes.
const SHOWN_KEY_BYTES: usize = 200;

/// Reads all keys before the first write, and prints each one that is too large.
pub(super) async fn check_all(source: &mut Source, span: &KeySpan, revision: i64) -> Result<(), Trouble> {
    let shown = progress::activity("checking sizes");
    let (mut unread, mut count) = (Some(span.clone()), 0);
    while let Some(span) = unread {
        let (page, rest) = source.page(span, revision).await?;
        count += shown.suspend(|| page.kvs.iter().filter(|kv| !fits(&kv.key, &kv.value)).count());
        unread = rest;
    }
    refuse(count)
}

/// Checks one change.
pub(super) fn check(key: &[u8], value: &[u8]) -> Result<(), Trouble> {
    refuse(usize::from(!fits(key, value)))
}

fn refuse(count: usize) -> Result<(), Trouble> {
    let keys = match count {
        0 => return Ok(()),
        1 => "the key".to_owned(),
        _ => format!("the {count} keys"),
    };
    let message =
        format!("delete or shorten {keys} above in etcd, or choose another --prefix, and run again");
    Err(Error::Rejected(Failure::new(ErrorCode::TooLarge, message)).into())
}

/// Returns whether a record can be copied, and prints any problem.
fn fits(key: &[u8], value: &[u8]) -> bool {
    let limits = Limits::default();
    let name = key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii();
    let more = if key.len() > SHOWN_KEY_BYTES { "..." } else { "" };
    if let Err(failure) = limits.check_key(key).and_then(|()| limits.check_value(value)) {
        eprintln!("kvctl: cannot copy \"{name}\"{more}: {}", failure.message);
        return false;
    }
    let bytes = key.len() + value.len();
    if bytes > ETCD_WRITE_BYTES {
        eprintln!(
            "kvctl: warning: etcd clients cannot write \"{name}\"{more} again: key and value have {bytes} \
             bytes, their limit is {ETCD_WRITE_BYTES} bytes"
        );
    }
    true
}
