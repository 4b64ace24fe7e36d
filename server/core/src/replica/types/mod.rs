//! What does a node start with, and what does it exchange with its driver?
//!
//! ```text
//! config.rs     settings and restored state
//! event.rs      events and effects
//! log_event.rs  log events for operators
//! ```

pub(super) mod config;
pub(super) mod event;
pub(super) mod log_event;
