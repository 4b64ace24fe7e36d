//! Items that only the crates of raftkv need. **They are unstable:** any release can change or remove them.

pub use crate::replica::unstable::*;
pub use crate::store::error::{is_disk_fault, is_failed_read};
pub use crate::store::survey::{Surveyed, verify_state};
