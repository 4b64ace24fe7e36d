//! Tables for readers, and the memory for their indexes and filters.
//!
//! The engine either keeps the complete index and filter of a table in memory, or loads them completely
//! through its cache. An index contains the last key of each block. With keys of 4 KiB it is as large as the
//! data, which is too large for memory and for any cache. The engine's own tables therefore keep neither,
//! which is enough for compactions. Readers use their own tables:
//! - a second engine table with index and filter in memory, if the index is small ([`Shared::is_small`]: keys
//!   of up to about 250 bytes) and [`BaseConfig::index_bytes`] is not used up
//! - a [`SparseTable`] otherwise
//!
//! [`BaseConfig::index_bytes`]: super::BaseConfig::index_bytes

use std::collections::BTreeMap;
use std::io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lsm_tree::{BoxedIterator, InternalValue, SeqNo, Table, TreeId};
use raftkv_log::disk::Operation;

use super::config::Caches;
use super::engine::carried;
use super::rereading::{Resuming, repeated};
use super::rows::Bounds;
use super::sparse::{SparseRows, SparseTable};
use super::verifying::Unverified;
use crate::error::{StoreError, fs_error};

/// Makes all rows visible: a version contains no rows newer than itself.
const ALL: SeqNo = SeqNo::MAX;

/// A single table can use at most this fraction of the memory for indexes.
const MAX_TABLES: u64 = 32;

/// Tables that do not overlap, in key order.
pub(super) type Run = Arc<[Arc<ReadTable>]>;

/// State shared by all tables of an LSM store.
pub(super) struct Shared {
    pub(super) tree: TreeId,
    pub(super) caches: Caches,
    /// Memory limit for indexes and filters, in bytes.
    pub(super) index_bytes: u64,
}

/// A table for readers.
pub(super) struct ReadTable {
    /// The engine's table. Its file exists as long as this reference.
    table: Table,
    access: Access,
    /// Access to single blocks. Its index is created by the first use.
    sparse: Arc<SparseTable>,
    /// Set by [`ReadTable::verify`] until [`ReadTable::doubt`].
    is_verified: AtomicBool,
}

pub(super) enum Access {
    /// A second engine table for the same file, with index and filter in memory.
    Whole(Table),
    Sparse(Arc<SparseTable>),
}

impl Shared {
    /// Returns whether the complete index of `table` can be in memory, at least for a short time.
    pub(super) fn is_small(&self, table: &Table) -> bool {
        u64::from(table.regions.tli.size()) <= self.index_bytes / MAX_TABLES
    }
}

impl ReadTable {
    fn new(table: &Table, shared: &Arc<Shared>, is_whole: bool) -> lsm_tree::Result<ReadTable> {
        let sparse = Arc::new(SparseTable::new(table.clone(), Arc::clone(shared)));
        let access = match is_whole {
            true => Access::Whole(repeated(|| {
                Table::recover(
                    table.path.to_path_buf(),
                    table.checksum(),
                    table.global_seqno(),
                    shared.tree,
                    Arc::clone(&shared.caches.blocks),
                    Some(Arc::clone(&shared.caches.files)),
                    true,
                    true,
                )
            })?),
            false => Access::Sparse(Arc::clone(&sparse)),
        };
        Ok(ReadTable {
            table: table.clone(),
            access,
            sparse,
            is_verified: AtomicBool::new(false),
        })
    }

    /// Verifies the whole file, unless that was done since the last [`ReadTable::doubt`].
    pub(super) fn verify(&self) -> Result<(), StoreError> {
        if !self.is_verified.load(Ordering::Acquire) {
            Unverified::of(&self.table)?.verify()?;
            self.is_verified.store(true, Ordering::Release);
        }
        Ok(())
    }

    pub(super) fn doubt(&self) {
        self.is_verified.store(false, Ordering::Release);
    }

    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.table.metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.table.metadata.key_range.max()
    }

    pub(super) fn sparse(&self) -> &SparseTable {
        &self.sparse
    }

    pub(super) fn access(&self) -> &Access {
        &self.access
    }

    /// Row of `key`; `hash` is the hash of the key.
    pub(super) fn get(&self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        let row = match &self.access {
            Access::Whole(table) => repeated(|| table.get(key, ALL, hash)),
            Access::Sparse(table) => table.get(key, hash),
        };
        row.map_err(|error| carried(table_error(&self.table.path, error)))
    }

    /// Rows within `bounds`, including tombstones.
    pub(super) fn rows(&self, bounds: &Bounds) -> BoxedIterator<'static> {
        let path = Arc::clone(&self.table.path);
        let named = move |row: lsm_tree::Result<_>| row.map_err(|error| carried(table_error(&path, error)));
        match &self.access {
            Access::Whole(table) => {
                let (table, bounds) = (table.clone(), bounds.clone());
                Box::new(Resuming::new(move || table.range(bounds.clone())).map(named))
            }
            Access::Sparse(table) => Box::new(SparseRows::new(Arc::clone(table), bounds.clone()).map(named)),
        }
    }

    /// Memory use of the index and the filter, in bytes.
    pub(super) fn index_bytes(&self) -> u64 {
        self.whole_bytes() + self.sparse.index_bytes()
    }

    /// Memory use of index and filter, in bytes; 0 for sparse tables.
    fn whole_bytes(&self) -> u64 {
        match &self.access {
            Access::Whole(table) => index_bytes(table),
            Access::Sparse(_) => 0,
        }
    }
}

/// Creates the error for a failed read of the table in `path`. The engine's own errors name no file.
pub(super) fn table_error(path: &Path, error: lsm_tree::Error) -> StoreError {
    let file = path.display().to_string();
    match error {
        lsm_tree::Error::Io(source) if !matches!(source.kind(), InvalidData | NotFound | UnexpectedEof) => {
            fs_error(Operation::Read, "reading", &file)(source)
        }
        invalid => StoreError::unreadable("reading a table", format!("{file}: {invalid}"), None),
    }
}

/// Size of the file without its last few hundred bytes.
pub(super) fn file_bytes(table: &Table) -> u64 {
    let last = &table.regions.metadata;
    *last.offset() + u64::from(last.size())
}

fn index_bytes(table: &Table) -> u64 {
    u64::from(table.regions.tli.size()) + u64::from(table.filter_size())
}

/// Creates readers for all `tables`, by table number. Reuses the readers in `known`.
pub(super) fn readers(
    shared: &Arc<Shared>,
    tables: &[Table],
    known: Option<&BTreeMap<u64, Arc<ReadTable>>>,
) -> Result<BTreeMap<u64, Arc<ReadTable>>, StoreError> {
    let mut readers = BTreeMap::new();
    let mut new = Vec::new();
    for table in tables {
        match known.and_then(|known| known.get(&table.id())) {
            Some(reader) => {
                readers.insert(table.id(), Arc::clone(reader));
            }
            None => new.push(table),
        }
    }
    let mut left_bytes = shared
        .index_bytes
        .saturating_sub(readers.values().map(|reader| reader.whole_bytes()).sum());
    for table in new {
        let is_whole = shared.is_small(table) && index_bytes(table) <= left_bytes;
        if is_whole {
            left_bytes -= index_bytes(table);
        }
        let reader =
            ReadTable::new(table, shared, is_whole).map_err(|error| table_error(&table.path, error))?;
        readers.insert(table.id(), Arc::new(reader));
    }
    Ok(readers)
}
