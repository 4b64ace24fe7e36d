//! Removes a whole log, so that another one can replace it.

use std::io;

use super::error::{LogError, io_error};
use super::names;
use crate::disk::Disk;

/// Durably removes every file of the log; a second call does nothing. Only for directories whose durable
/// state does not need the log, and that get a new identity.
///
/// # Errors
/// When the disk fails.
pub fn discard<D: Disk>(disk: &D) -> Result<(), LogError> {
    let listed = disk
        .list()
        .map_err(io_error("listing the directory of", names::MADE))?;
    // The note `log.made` is removed last: until then, missing segments are recognized as a damaged log.
    let of_the_log = listed
        .iter()
        .filter(|name| super::owns(name) && *name != names::MADE);
    for name in of_the_log.map(String::as_str).chain([names::MADE]) {
        match disk.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error("removing", name)(error));
            }
            Ok(()) | Err(_) => {}
        }
    }
    disk.sync_directory()
        .map_err(io_error("syncing the directory of", names::MADE))
}
