//! How does a whole state reach another node, or a backup?
//!
//! ```text
//! sending.rs    snapshots sent to lagging followers
//! receiving.rs  a snapshot that is being received
//! shortage.rs   the wait for disk space after a snapshot that did not fit
//! backups.rs    snapshots that clients read
//! ```

pub(super) mod backups;
pub(super) mod receiving;
pub(super) mod sending;
pub(super) mod shortage;
