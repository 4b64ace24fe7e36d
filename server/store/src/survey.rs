//! The state in a directory, as a start finds it. A survey only reads.

use std::path::Path;

use super::base::{BaseView, Found, LsmBase, VALUES};
use super::error::StoreError;
use super::records::checkpoint::Checkpoint;
use super::records::reading::checkpoint_in;
use super::tables::{Tables, tables_in};
use super::values::replaced_at;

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
        /// The result of [`checkpoint_in`].
        checkpoint: Box<Checkpoint>,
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
        let Some(checkpoint) = checkpoint_in(view)? else {
            return Ok(Surveyed::Empty);
        };
        Ok(Surveyed::Flushed {
            checkpoint: Box::new(checkpoint),
            tables: Box::new(tables_in(view)?),
        })
    }
}

/// Reads all tables and values of a state (R100). A damaged value that only history needs is no error.
///
/// # Errors
/// The first damage, or an error of the file system.
pub fn verify_state(view: &impl BaseView) -> Result<(), StoreError> {
    view.doubt_tables();
    view.verify_tables(&[], None)?;
    let is_replaced = |error: &StoreError| match error {
        // Offset 0 stands for a whole value file.
        StoreError::Damaged {
            file,
            offset: offset @ 1..,
            ..
        } => replaced_at(view, &(file.clone(), *offset)).is_some(),
        _ => false,
    };
    let mut errors = view.range(&[VALUES], None).filter_map(Result::err);
    errors.find(|error| !is_replaced(error)).map_or(Ok(()), Err)
}

impl LsmBase {
    /// Runs [`verify_state`] on the store in `directory`, if [`LsmBase::survey`] finds one.
    ///
    /// # Errors
    /// Those of both functions.
    pub fn verify(directory: &Path) -> Result<(), StoreError> {
        LsmBase::read_unopened(directory, verify_state).map(drop)
    }

    /// Reads the state in `directory`, and changes no file. It can fail while a process changes the store.
    ///
    /// # Errors
    /// Whatever would make [`LsmBase::open`], [`checkpoint_in`] or [`tables_in`] fail in a read.
    pub fn survey(directory: &Path) -> Result<Surveyed, StoreError> {
        Ok(match LsmBase::read_unopened(directory, Surveyed::of)? {
            Found::Nothing => Surveyed::NoStore,
            Found::Unlisted => Surveyed::TablesWithoutList,
            Found::Store(surveyed) => surveyed,
        })
    }
}
