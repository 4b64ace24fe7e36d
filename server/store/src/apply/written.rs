//! Keys and ranges that a transaction has written so far.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use raftkv_protocol::{Failure, Reason, Spans};

/// Effect of the transaction on a key so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// No effect.
    Untouched,
    /// The key was put, by the change at this position.
    Put(usize),
    /// The key was deleted, if it existed.
    Gone,
}

/// Keys and ranges that a transaction has written so far. Whether a key is written twice depends only on the
/// operations, not on which keys exist.
///
/// # Invariants
/// * No key was deleted after it was put, directly or as part of a range. Only [`Written::put_new`] puts a
///   deleted key.
#[derive(Debug, Default)]
pub(super) struct Written<'a> {
    /// Keys that were put, with the positions of their changes.
    puts: BTreeMap<&'a [u8], usize>,
    /// Keys that were deleted individually.
    deletes: BTreeSet<&'a [u8]>,
    /// Ranges that were deleted.
    ranges: Spans<&'a [u8]>,
}

impl<'a> Written<'a> {
    pub(super) fn fate(&self, key: &[u8]) -> Fate {
        match self.puts.get(key) {
            Some(place) => Fate::Put(*place),
            None if self.deletes.contains(key) || self.ranges.contains(key) => Fate::Gone,
            None => Fate::Untouched,
        }
    }

    /// Keys of a range that were put, ascending.
    pub(super) fn put_in(&self, from: &[u8], to: Option<&[u8]>) -> impl Iterator<Item = &'a [u8]> {
        let bounds = (Included(from), to.map_or(Unbounded, Excluded));
        let puts = (!is_empty(from, to)).then(|| self.puts.range::<[u8], _>(bounds));
        puts.into_iter().flatten().map(|(key, _)| *key)
    }

    /// Records a put of a key by the change at `place`.
    ///
    /// # Errors
    /// If the key was already written.
    pub(super) fn put(&mut self, key: &'a [u8], place: usize) -> Result<(), Failure> {
        match self.fate(key) {
            Fate::Untouched => {
                self.puts.insert(key, place);
                Ok(())
            }
            Fate::Put(_) | Fate::Gone => Err(Reason::written_twice()),
        }
    }

    /// Records a put of a key that an earlier delete has covered, but that did not exist.
    pub(super) fn put_new(&mut self, key: &'a [u8], place: usize) {
        let earlier = self.puts.insert(key, place);
        assert!(earlier.is_none(), "a key is put once");
    }

    /// Records the delete of a single key.
    ///
    /// # Errors
    /// If the key was already put or individually deleted.
    pub(super) fn delete(&mut self, key: &'a [u8]) -> Result<(), Failure> {
        match !self.puts.contains_key(key) && self.deletes.insert(key) {
            true => Ok(()),
            false => Err(Reason::written_twice()),
        }
    }

    /// Records the delete of a range.
    ///
    /// # Errors
    /// If one of its keys was already put.
    pub(super) fn delete_range(&mut self, from: &'a [u8], to: Option<&'a [u8]>) -> Result<(), Failure> {
        if self.put_in(from, to).next().is_some() {
            return Err(Reason::written_twice());
        }
        self.ranges.insert(from, to);
        Ok(())
    }
}

/// Returns whether no key can be in `from..to`.
fn is_empty(from: &[u8], to: Option<&[u8]>) -> bool {
    to.is_some_and(|to| to <= from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(ranges: &[(&'static str, Option<&'static str>)]) -> Written<'static> {
        let mut written = Written::default();
        for (from, to) in ranges {
            written
                .delete_range(from.as_bytes(), to.map(str::as_bytes))
                .expect("nothing was put");
        }
        written
    }

    #[test]
    fn a_key_is_put_once_and_in_no_deleted_range() {
        let mut written = written(&[("b", Some("d"))]);
        assert_eq!(written.fate(b"b"), Fate::Gone);
        assert!(written.put(b"bb", 0).is_err() && written.put(b"b", 0).is_err());
        // Keys next to the range.
        written.put(b"a", 0).expect("untouched");
        written.put(b"d", 1).expect("untouched");
        assert!(written.put(b"a", 2).is_err() && written.delete(b"a").is_err());
        assert_eq!(
            (written.fate(b"d"), written.fate(b"e")),
            (Fate::Put(1), Fate::Untouched)
        );
        assert_eq!(written.put_in(b"", None).collect::<Vec<_>>(), [b"a", b"d"]);
        assert!(written.delete_range(b"", Some(b"aa")).is_err());
        assert!(written.delete_range(b"d", None).is_err());
    }

    #[test]
    fn deletes_overlap_but_for_the_same_name() {
        let mut written = written(&[("b", Some("d"))]);
        written.delete(b"c").expect("a range does not name it");
        assert!(written.delete(b"c").is_err());
        written.delete_range(b"c", Some(b"e")).expect("nothing was put");
        assert_eq!(written.fate(b"dd"), Fate::Gone);
    }
}
