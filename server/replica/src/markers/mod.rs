//! The content of the marker files of a data directory. The crate `raftkv-node` reads and writes them.
//!
//! ```text
//! damage_record.rs  damage to the state, and its repairs
//! fence.rs          the reason for which the node waits for an operator
//! origin.rs         the restore or recovery that has created the directory
//! quarantine.rs     the report of a diverged replica
//! ```

pub(crate) mod damage_record;
pub(crate) mod fence;
pub(crate) mod origin;
pub(crate) mod quarantine;
