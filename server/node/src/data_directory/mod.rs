//! Small files that describe a data directory as a whole. Each is durable before the node acts on it.
//!
//! ```text
//! identity.rs    the name and identity of the node
//! origin.rs      the restore or recovery that has created it
//! quarantine.rs  the reason why a diverged node does not serve
//! fence.rs       the reason why a node does not vote until an operator decides
//! ```

pub mod damage_record;
pub mod fence;
pub mod identity;
pub mod origin;
pub mod quarantine;
