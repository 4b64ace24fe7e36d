//! Output of the process: log lines and last messages, which never block a node.
//!
//! ```text
//! setup.rs      severity and format of log lines
//! log_lines.rs  queue of log lines with a thread that writes them
//! bounded.rs    a bound for the lines that clients can cause
//! escape.rs     keeps text from clients from forging lines
//! console.rs    other output, and the messages of a process that ends
//! ```

mod bounded;
mod clock;
mod console;
mod escape;
mod log_lines;
mod setup;

pub(crate) use bounded::BoundedLines;
pub(crate) use clock::check_system_clock;
pub use console::end_process_on_panic;
pub(crate) use console::{flush_logging, tell, write_error};
pub(crate) use escape::excerpt;
pub(crate) use log_lines::dropped_log_lines;
pub(crate) use setup::{init_logging, log_last_words, name_log_lines};
