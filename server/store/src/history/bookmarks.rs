//! The places at which listings continue in a file of before-images.
//!
//! Each page of a past revision merges the before-images of all later memtables. A long listing of large values has
//! hundreds of these, and most have no key in the page. A bookmark proves that without a read.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Order, key_after};

use super::file::Sealed;
use super::images::{Image, Images, owned};
use crate::StoreError;

/// Number of bookmarks in one file. Further listings displace the oldest.
const MAX: usize = 8;

/// Maximum size of the keys and the value of a bookmark, in bytes.
const MAX_BYTES: usize = 2048;

/// The first before-image of a range.
#[derive(Debug)]
struct Bookmark {
    range: KeySpan,
    direction: Order,
    first: Option<Image>,
}

impl Bookmark {
    /// Returns whether the bookmark also has the first before-image of `range`.
    fn serves(&self, range: &KeySpan, direction: Order) -> bool {
        let own = &self.range;
        let ends_within = |end: &Bytes| range.to.as_ref().is_some_and(|to| to <= end);
        self.direction == direction
            && own.from <= range.from
            && own.to.as_ref().is_none_or(ends_within)
            && self.first.as_ref().is_none_or(|first| range.contains(&first.key))
    }

    fn size_bytes(&self) -> usize {
        let first = self.first.as_ref();
        let record = first.and_then(|first| first.stored.as_ref());
        self.range.from.len()
            + self.range.to.as_ref().map_or(0, Bytes::len)
            + first.map_or(0, |first| first.key.len())
            + record.map_or(0, |record| record.value.encoded_len())
    }

    /// A copy that keeps neither a block nor a request in memory.
    fn detached(self) -> Bookmark {
        let copy = |key: Bytes| Bytes::copy_from_slice(&key);
        Bookmark {
            range: KeySpan {
                from: copy(self.range.from),
                to: self.range.to.map(copy),
            },
            direction: self.direction,
            first: self.first.map(|first| Image {
                key: copy(first.key),
                first_revision: first.first_revision,
                stored: first.stored.map(owned),
            }),
        }
    }
}

/// The bookmarks of one file, oldest first.
#[derive(Debug, Default)]
pub(super) struct Bookmarks(Mutex<VecDeque<Bookmark>>);

impl Bookmarks {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Bookmark>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first before-image of a range, if a bookmark has it. `Some(None)`: the range has none.
    fn first_of(&self, range: &KeySpan, direction: Order) -> Option<Option<Image>> {
        let all = self.lock();
        let bookmark = all.iter().find(|bookmark| bookmark.serves(range, direction))?;
        Some(bookmark.first.clone())
    }

    fn add(&self, bookmark: Bookmark) {
        if bookmark.size_bytes() > MAX_BYTES {
            return;
        }
        let mut all = self.lock();
        if all.len() == MAX {
            all.pop_front();
        }
        all.push_back(bookmark.detached());
    }
}

/// Like [`Images`], but begins with a bookmark if there is one, and leaves one at the last image that it has read.
pub(super) struct BookmarkedImages<F> {
    sealed: Arc<Sealed<F>>,
    /// The range whose first image is the last result.
    range: KeySpan,
    direction: Order,
    /// The last result; `None` before the first one and after an error.
    last: Option<Option<Image>>,
    /// The reader of the file, once a bookmark was not enough.
    images: Option<Images<F>>,
}

impl<F: DiskFile> BookmarkedImages<F> {
    pub(super) fn new(sealed: Arc<Sealed<F>>, range: KeySpan, direction: Order) -> BookmarkedImages<F> {
        BookmarkedImages {
            sealed,
            range,
            direction,
            last: None,
            images: None,
        }
    }

    fn advance(&mut self) -> Result<Option<Image>, StoreError> {
        match (self.last.take().flatten(), self.direction) {
            (Some(last), Order::Ascending) => self.range.from = key_after(&last.key),
            (Some(last), Order::Descending) => self.range.to = Some(last.key),
            (None, _) => {}
        }
        let images = match &mut self.images {
            Some(images) => images,
            closed => match self.sealed.bookmarks.first_of(&self.range, self.direction) {
                Some(first) => return Ok(first),
                None => closed.insert(Images::new(
                    Arc::clone(&self.sealed),
                    self.range.clone(),
                    self.direction,
                )?),
            },
        };
        images.next().transpose()
    }
}

impl<F: DiskFile> Iterator for BookmarkedImages<F> {
    type Item = Result<Image, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.advance();
        self.last = next.as_ref().ok().cloned();
        next.transpose()
    }
}

impl<F> Drop for BookmarkedImages<F> {
    fn drop(&mut self) {
        if let (Some(_), Some(first)) = (&self.images, self.last.take()) {
            self.sealed.bookmarks.add(Bookmark {
                range: self.range.clone(),
                direction: self.direction,
                first,
            });
        }
    }
}
