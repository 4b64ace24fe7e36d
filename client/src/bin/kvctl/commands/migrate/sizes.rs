//! Names the keys of etcd that exceed the limits of this cluster.

use raftkv_client::{Error, ErrorCode, Failure, KeySpan};
use raftkv_protocol::{AdmittedSizes, Limits, MAX_VALUE_BYTES};

use super::source::Source;
use crate::connection::Options;
use crate::connection::each::ask_members;
use crate::outcome::CommandError;
use crate::output::escape::escaped;
use crate::output::progress;

/// Largest write that the etcd API of a node accepts if the node does not report it, in bytes.
const ETCD_WRITE_BYTES: usize = 1536 << 10;

/// Length after which a key is shortened in messages, in bytes.
const SHOWN_KEY_BYTES: usize = 200;

/// The lowest limits of the members, because a write can reach any of them.
pub(super) struct Sizes {
    limits: Limits,
    etcd_write_bytes: usize,
}

impl Sizes {
    /// Asks the members. Those that do not answer cannot receive writes either.
    pub(super) async fn of_cluster(options: &Options) -> Result<Sizes, CommandError> {
        let members = options.lasting_client()?.status().await?.members;
        let answers = ask_members(
            options,
            &members,
            |client| async move { client.node_info().await },
        )
        .await?;
        let usual = AdmittedSizes::new(&Limits::default(), ETCD_WRITE_BYTES);
        let min = |size: fn(AdmittedSizes) -> usize| {
            let infos = answers.iter().filter_map(|answer| answer.outcome.as_ref().ok());
            let sizes = infos.map(|info| size(info.sizes.unwrap_or(usual)));
            sizes.min().unwrap_or(size(usual))
        };
        Ok(Sizes {
            limits: Limits {
                key_bytes: min(|sizes| sizes.key_bytes),
                value_bytes: min(|sizes| sizes.value_bytes),
                ..Limits::default()
            },
            etcd_write_bytes: min(|sizes| sizes.etcd_write_bytes),
        })
    }

    /// Reads all keys before the first write, and prints each one that is too large.
    pub(super) async fn check_all(
        &self,
        source: &mut Source,
        span: &KeySpan,
        revision: i64,
    ) -> Result<(), CommandError> {
        let shown = progress::activity("checking sizes");
        let (mut unread, mut count) = (Some(span.clone()), 0);
        while let Some(span) = unread {
            let (page, rest) = source.page(span, revision).await?;
            count += shown.suspend(|| {
                page.kvs
                    .iter()
                    .filter(|kv| !self.fits(&kv.key, &kv.value))
                    .count()
            });
            unread = rest;
        }
        refuse(count)
    }

    /// Returns whether this cluster accepts a record.
    pub(super) fn admits(&self, key: &[u8], value: &[u8]) -> bool {
        key.len() <= self.limits.key_bytes && value.len() <= self.limits.value_bytes
    }

    /// Returns whether etcd clients can also write it again.
    pub(super) fn is_usual(&self, key: &[u8], value: &[u8]) -> bool {
        self.admits(key, value) && key.len() + value.len() <= self.etcd_write_bytes
    }

    /// Checks one change.
    pub(super) fn check(&self, key: &[u8], value: &[u8]) -> Result<(), CommandError> {
        refuse(usize::from(!self.fits(key, value)))
    }

    /// Returns whether a record can be copied, and prints any problem.
    pub(super) fn fits(&self, key: &[u8], value: &[u8]) -> bool {
        let name = escaped(&key[..key.len().min(SHOWN_KEY_BYTES)]);
        let more = if key.len() > SHOWN_KEY_BYTES { "..." } else { "" };
        let bytes = key.len() + value.len();
        let advice = match key.len() <= self.limits.key_bytes && value.len() <= MAX_VALUE_BYTES {
            true => "; raise --max-request-bytes on all nodes",
            false => "",
        };
        if let Err(failure) = self
            .limits
            .check_key(key)
            .and_then(|()| self.limits.check_value(value))
        {
            eprintln!("kvctl: cannot copy \"{name}\"{more}: {}{advice}", failure.message);
            return false;
        }
        if bytes > self.etcd_write_bytes {
            eprintln!(
                "kvctl: warning: etcd clients cannot write \"{name}\"{more} again: key and value have {bytes} \
                 bytes, their limit is {} bytes{advice}",
                self.etcd_write_bytes
            );
        }
        true
    }
}

fn refuse(count: usize) -> Result<(), CommandError> {
    let keys = match count {
        0 => return Ok(()),
        1 => "the key".to_owned(),
        _ => format!("the {count} keys"),
    };
    let message =
        format!("delete or shorten {keys} above in etcd, or choose another --prefix, and run again");
    Err(Error::Rejected(Failure::new(ErrorCode::TooLarge, message)).into())
}
