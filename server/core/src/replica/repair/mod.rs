//! How does a node find wrong data, and what does it do about damage?
//!
//! ```text
//! integrity/       comparison of states and stored records, and verification of files
//! state_repair.rs  a damaged state, fetched again from another member
//! discarding.rs    damaged history and damaged log that the state does not need
//! ```

pub(super) mod discarding;
pub(super) mod integrity;
pub(super) mod state_repair;
