//! Small files that describe a data directory as a whole. Each is durable before the node acts on it.
//!
//! ```text
//! identity.rs    the name and identity of the node
//! quarantine.rs  the reason why a diverged node does not serve
//! ```

pub mod identity;
pub mod quarantine;
