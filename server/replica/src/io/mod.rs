//! What a replica exchanges with its driver.
//!
//! ```text
//! input.rs           the inputs
//! output.rs          the outputs
//! values.rs          the values that they carry
//! measurement.rs     the free space of the disk
//! warning.rs         dangers to the data
//! log_event.rs       log events for operators
//! partial_repair.rs  the jobs of a partial repair, and their results
//! restart.rs         the reasons for which a node starts again
//! ```

pub(crate) mod input;
pub(crate) mod log_event;
pub(crate) mod measurement;
pub(crate) mod output;
pub(crate) mod partial_repair;
pub(crate) mod restart;
pub(crate) mod values;
pub(crate) mod warning;
