//! Items that only the crates of raftkv use. This module is unstable: any release can change its interface. The bytes
//! and texts that it puts on the wire never change once released.

mod reason;

pub use reason::Reason;
