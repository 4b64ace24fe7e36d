//! Commands that copy the store to files, and keys from files into the store.

pub(crate) mod archive;
mod backup;
mod encryption;
pub(crate) mod export;
mod import;
mod sync;

pub(crate) use archive::ArchiveArguments;
pub(crate) use backup::Backup;
pub(crate) use export::Export;
pub(crate) use import::Import;
pub(crate) use sync::SyncArguments;
