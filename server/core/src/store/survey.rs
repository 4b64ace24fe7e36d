//! The state in a directory, as a start finds it. A survey only reads.

use std::path::Path;

use super::base::{BaseView, Found, LsmBase};
use super::error::StoreError;
use super::records::flush_metadata::FlushMetadata;
use super::records::reading::flush_metadata_in;
use super::tables::{Tables, tables_in};

/// Result of [`LsmBase::survey`].
#[derive(Clone, Debug)]
pub enum Surveyed {
    /// The directory does not exist, or has no data.
    NoStore,
    /// There are tables or value files, but the file `current` is missing.
    TablesWithoutList,
    /// The store has had no flush.
    Empty,
    /// The state after the last flush.
    Flushed {
        /// The result of [`flush_metadata_in`].
        flush_metadata: Box<FlushMetadata>,
        /// The result of [`tables_in`].
        tables: Box<Tables>,
    },
}

impl Surveyed {
    /// Reads the state of an existing store.
    ///
    /// # Errors
    /// If the LSM store fails or a row is damaged.
    pub fn of(view: &impl BaseView) -> Result<Surveyed, StoreError> {
        let Some(flush_metadata) = flush_metadata_in(view)? else {
            return Ok(Surveyed::Empty);
        };
        Ok(Surveyed::Flushed {
            flush_metadata: Box::new(flush_metadata),
            tables: Box::new(tables_in(view)?),
        })
    }
}

impl LsmBase {
    /// Reads the state in `directory`, and changes no file. No process may have the store open. Unstable.
    ///
    /// # Errors
    /// Whatever would make [`LsmBase::open`], [`flush_metadata_in`] or [`tables_in`] fail in a read.
    #[doc(hidden)]
    pub fn survey(directory: &Path) -> Result<Surveyed, StoreError> {
        Ok(match LsmBase::read_unopened(directory, Surveyed::of)? {
            Found::Nothing => Surveyed::NoStore,
            Found::Unlisted => Surveyed::TablesWithoutList,
            Found::Store(surveyed) => surveyed,
        })
    }
}
