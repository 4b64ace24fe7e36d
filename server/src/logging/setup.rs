//! Setup of log lines: severity and format.

use std::fmt;
use std::io::{self, IsTerminal};

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use super::console::complain;
use super::escape::{Escaped, indented};
use super::log_lines;
use crate::config::{LogFlags, LogFormat, LogLevel};

/// Sends the log lines of this process to standard error. Has no effect if logging is already set up.
///
/// A separate thread writes them. If their reader does not keep up, lines are dropped and counted.
pub(crate) fn init_logging(flags: &LogFlags) {
    let level = match flags.log_level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let writer = match log_lines::standard_error() {
        Some(lines) => BoxMakeWriter::new(lines.clone()),
        None => BoxMakeWriter::new(io::stderr),
    };
    // See no-color.org.
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let lines = tracing_subscriber::fmt()
        .with_max_level(level)
        .with_target(false)
        // A line that can not be written is lost; reporting that on the same broken pipe would panic.
        .log_internal_errors(false)
        .with_writer(writer)
        .with_ansi(io::stderr().is_terminal() && !no_color);
    let started = match flags.log_format {
        LogFormat::Text => lines.map_fmt_fields(Escaped).try_init(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .with_ansi(false)
            .map_event_format(Escaped)
            .try_init(),
    };
    // It fails only if logging is set up already.
    drop(started);
}

/// Adds the field `node` with this name to each JSON line of this process. For processes that run one node.
pub(crate) fn name_log_lines(node: &raftkv_protocol::NodeName) {
    if let Some(lines) = log_lines::begun() {
        lines.name_node(&node.0);
    }
}

/// Reports the reason for the end of the process, in the format of the log lines.
pub(crate) fn log_last_words(flags: &LogFlags, reason: fmt::Arguments<'_>) {
    match flags.log_format {
        LogFormat::Text => complain(format_args!("server: {}", indented(&reason.to_string()))),
        LogFormat::Json => tracing::error!("{reason}"),
    }
}
