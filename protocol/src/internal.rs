//! Items that only the crates of raftkv use. This module is unstable: any release can change its interface. The bytes
//! and texts that it puts on the wire never change once released.

mod message;
mod reason;
mod released_forms;

pub use message::{Message, NODE_MESSAGES, NodeMessage, Restore};
pub use reason::Reason;
