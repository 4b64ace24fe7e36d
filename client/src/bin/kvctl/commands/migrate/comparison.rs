//! Reads the keys of both stores side by side.

use std::collections::VecDeque;

use bytes::Bytes;
use indicatif::ProgressBar;
use raftkv_client::{Client, KeySpan, KeyValue, RangeStream, Record};
use raftkv_etcd::messages as etcd;

use super::destination::is_checkpoint;
use super::source::Source;
use crate::outcome::CommandError;
use crate::output::progress;

/// A key that at least one of the stores has.
pub(super) struct Pair {
    pub(super) key: Bytes,
    /// The record in etcd.
    pub(super) original: Option<etcd::KeyValue>,
    /// The record in this cluster.
    pub(super) copy: Option<Record>,
}

impl Pair {
    /// Returns whether the copy has the same value, a higher revision, and no lease yet.
    pub(super) fn is_equal(&self) -> bool {
        self.original
            .as_ref()
            .zip(self.copy.as_ref())
            .is_some_and(|(original, copy)| {
                original.value == copy.value
                    && copy.mod_revision.0 > original.mod_revision.cast_unsigned()
                    && copy.lease.is_none()
            })
    }

    /// Returns whether both stores lack the key, or have the same value, revisions, version and lease.
    pub(super) fn is_identical(&self) -> bool {
        let (Some(original), Some(copy)) = (&self.original, &self.copy) else {
            return self.original.is_none() && self.copy.is_none();
        };
        let numbers = [
            original.create_revision,
            original.mod_revision,
            original.version,
            original.lease,
        ];
        let lease = copy.lease.map_or(0, |id| id.0);
        original.value == copy.value
            && numbers.map(i64::cast_unsigned)
                == [copy.create_revision.0, copy.mod_revision.0, copy.version, lease]
    }
}

pub(super) struct Comparison<'s> {
    source: &'s mut Source,
    revision: i64,
    originals: VecDeque<etcd::KeyValue>,
    /// The range after `originals`; `None`: etcd has no more keys.
    unread: Option<KeySpan>,
    copies: RangeStream,
    next_copy: Option<KeyValue>,
    /// Number of keys in etcd.
    pub(super) keys: u64,
    shown: ProgressBar,
}

impl<'s> Comparison<'s> {
    /// Compares a revision of etcd with the present state of the destination. Later writes are not seen.
    pub(super) async fn begin(
        source: &'s mut Source,
        (client, span): (&Client, &KeySpan),
        revision: i64,
    ) -> Result<Comparison<'s>, CommandError> {
        let mut copies = client.range(span.clone()).stream();
        let (page, unread) = source.page(span.clone(), revision).await?;
        let keys = page.count.cast_unsigned();
        Ok(Comparison {
            source,
            revision,
            originals: page.kvs.into(),
            unread,
            next_copy: copies.next().await.transpose()?,
            copies,
            keys,
            shown: progress::keys(Some(keys)),
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Pair>, CommandError> {
        loop {
            if let Some(span) = self.unread.take_if(|_| self.originals.is_empty()) {
                let (page, unread) = self.source.page(span, self.revision).await?;
                (self.originals, self.unread) = (page.kvs.into(), unread);
            }
            let keys = [
                self.originals.front().map(|kv| &kv.key),
                self.next_copy.as_ref().map(|kv| &kv.key),
            ];
            let Some(key) = keys.into_iter().flatten().min().cloned() else {
                return Ok(None);
            };
            let original = self.originals.pop_front_if(|kv| kv.key == key);
            let copy = self.next_copy.take_if(|kv| kv.key == key);
            if copy.is_some() {
                self.next_copy = self.copies.next().await.transpose()?;
            }
            self.shown.inc(u64::from(original.is_some()));
            if !is_checkpoint(&key) {
                let copy = copy.map(|kv| kv.record);
                return Ok(Some(Pair { key, original, copy }));
            }
        }
    }
}
