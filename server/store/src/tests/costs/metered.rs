//! An LSM store in memory that counts what is read. Like a disk, it returns copies.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;

use crate::StoreError;
use crate::base::{Base, BaseView, Row, RowAndTombstoneIter, TwinBase, TwinView};

/// The store, or a view of it.
#[derive(Clone)]
pub(super) struct Metered<T> {
    inner: T,
    /// Rows and bytes.
    read: Arc<[AtomicU64; 2]>,
}

impl<T> Metered<T> {
    fn counted(&self, key: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
        let [rows, bytes] = &*self.read;
        rows.fetch_add(1, Ordering::Relaxed);
        bytes.fetch_add(
            (key.len() + value.map_or(0, <[u8]>::len)) as u64,
            Ordering::Relaxed,
        );
        value.map(Bytes::copy_from_slice)
    }
}

impl Metered<TwinBase> {
    pub(super) fn new() -> Self {
        Metered {
            inner: TwinBase::new(),
            read: Arc::default(),
        }
    }

    /// The rows and bytes that were read since the last call.
    pub(super) fn take_read(&self) -> [u64; 2] {
        self.read.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
    }

    /// Size of all rows, in bytes.
    pub(super) fn stored_bytes(&self) -> u64 {
        let rows = self.inner.view().unwrap().range(&[], None).map(Result::unwrap);
        rows.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

impl Base for Metered<TwinBase> {
    type View = Metered<TwinView>;

    fn view(&self) -> Result<Self::View, StoreError> {
        Ok(Metered {
            inner: self.inner.view()?,
            read: self.read.clone(),
        })
    }

    fn ingest(&self, rows: &mut dyn Iterator<Item = Result<Row, StoreError>>) -> Result<(), StoreError> {
        self.inner.ingest(rows)
    }

    fn lock_for_update(&self) -> MutexGuard<'_, ()> {
        self.inner.lock_for_update()
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }

    fn check_files(&self, read: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.inner.check_files(read)
    }
}

impl BaseView for Metered<TwinView> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.counted(key, self.inner.get(key)?.as_deref()))
    }

    fn range_with_tombstones(&self, from: &[u8], to: Option<&[u8]>) -> RowAndTombstoneIter {
        let this = self.clone();
        Box::new(self.inner.range_with_tombstones(from, to).map(move |row| {
            let (key, value) = row?;
            let value = this.counted(&key, value.as_deref());
            Ok((key, value))
        }))
    }

    fn get_ascending(
        &self,
        keys: &mut dyn Iterator<Item = Bytes>,
        found: &mut dyn FnMut(Bytes, Option<Bytes>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.inner.get_ascending(keys, &mut |key, value| {
            let value = self.counted(&key, value.as_deref());
            found(key, value)
        })
    }
}
