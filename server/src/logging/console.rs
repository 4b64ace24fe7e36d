//! Output of the program besides its log lines, and its last messages.
//!
//! The reader may be gone (a closed pipe, a full disk). `println!` would panic then, but a store must not
//! fail for lack of a reader. The reader may also hang; then this module waits at most [`LAST_WORDS`].

use std::fmt;
use std::io::{self, Write};
use std::panic;
use std::time::Duration;

use super::log_lines;

/// Maximum time that a process waits at its end for the reader of its last lines.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Writes a line to standard output.
pub(crate) fn tell(line: fmt::Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// Writes a line to standard error, after the queued log lines.
pub(crate) fn complain(line: fmt::Arguments<'_>) {
    match log_lines::begun() {
        Some(lines) => lines.put(format!("{line}\n").as_bytes()),
        None => write_error(line),
    }
}

/// Writes a line to standard error and waits for its reader.
pub(crate) fn write_error(line: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Waits until the log lines are written, for a second at most. For programs that are about to end.
pub(crate) fn flush_logging() {
    if let Some(lines) = log_lines::begun() {
        lines.flush(LAST_WORDS);
    }
}

/// Makes a panic of any thread end this process at once, after the panic's own message.
///
/// A panic means that the state of this process is wrong. Without this function it would end only one thread
/// or task, and leave a node that looks alive to peers and clients but, for example, never writes its log
/// again.
pub fn end_process_on_panic() {
    let say_where = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // The message below is written directly, and its reader may hang.
        let _ = std::thread::Builder::new().name("abort".into()).spawn(|| {
            std::thread::sleep(2 * LAST_WORDS);
            std::process::abort();
        });
        flush_logging();
        if let Err(error) = super::check_system_clock() {
            write_error(format_args!("server: {error}"));
            std::process::exit(1);
        }
        say_where(panic);
        write_error(format_args!(
            "server: this is a defect of the server, which stops because a part of it has failed. Keep \
             its data directory, start it again, and report the lines above"
        ));
        std::process::abort();
    }));
}
