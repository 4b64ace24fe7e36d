//! What does a node start with, and what does it exchange with its driver?
//!
//! ```text
//! config.rs         settings and restored state
//! output.rs         the outputs
//! carried.rs        the values that inputs and outputs carry
//! log_event.rs      log events for operators
//! damage_record.rs  what a data directory remembers about damage
//! mend.rs           the jobs of a mend, and their results
//! origin.rs         the restore or recovery that has created a data directory
//! quarantine.rs     the report of a diverged replica
//! restart.rs        the reasons for which a node starts again
//! stop.rs           the reason for which it waits for an operator
//! ```

pub(super) mod carried;
pub(super) mod config;
pub(super) mod damage_record;
pub(super) mod fence;
pub(super) mod log_event;
pub(super) mod mend;
pub(super) mod origin;
pub(super) mod output;
pub(super) mod quarantine;
pub(super) mod restart;
