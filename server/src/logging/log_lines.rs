//! Asynchronous output of log lines to standard error.
//!
//! Their reader may be slow or hang (a paused terminal, a full pipe), and a node must not wait for it. So
//! lines go into a buffer of limited size, and a separate thread writes them. Lines that exceed the limit are
//! dropped and counted. As soon as there is space again, a log line reports their number.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tracing_subscriber::fmt::MakeWriter;

use crate::config::hide_passwords;

/// Maximum size of the buffer in bytes: some two thousand lines.
const MAX_BYTES: usize = 256 << 10;

/// Buffer of this process; `None`: the system could not create its thread, so lines are written directly.
static STANDARD_ERROR: OnceLock<Option<LogLines>> = OnceLock::new();

/// A buffer of lines with the thread that writes them. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct LogLines(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    max_bytes: usize,
    state: Mutex<State>,
    changed: Condvar,
    /// Inserted before the fields of each JSON line.
    label: OnceLock<String>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<u8>,
    is_writing: bool,
    dropped: u64,
    /// Number of dropped lines that were not reported yet.
    unreported: u64,
}

/// Buffer of this process; the first call starts its thread.
pub(super) fn standard_error() -> Option<&'static LogLines> {
    let start = || {
        let lines = LogLines::new(MAX_BYTES);
        let tell = |count| {
            tracing::warn!(
                lines = count,
                "log lines were dropped because the reader of standard error did not keep up"
            );
        };
        lines.write_to(io::stderr(), tell).ok().map(|()| lines)
    };
    STANDARD_ERROR.get_or_init(start).as_ref()
}

/// Buffer of this process, if logging has begun.
pub(super) fn begun() -> Option<&'static LogLines> {
    STANDARD_ERROR.get().and_then(Option::as_ref)
}

/// Number of dropped log lines of this process.
pub(crate) fn dropped_log_lines() -> u64 {
    begun().map_or(0, |lines| lines.state().dropped)
}

impl LogLines {
    fn new(max_bytes: usize) -> LogLines {
        LogLines(Arc::new(Shared {
            max_bytes,
            state: Mutex::default(),
            changed: Condvar::new(),
            label: OnceLock::new(),
        }))
    }

    /// Starts the thread that writes to `output`. It calls `tell` with the number of lines dropped since the
    /// last call.
    fn write_to(
        &self,
        mut output: impl Write + Send + 'static,
        tell: impl Fn(u64) + Send + 'static,
    ) -> io::Result<()> {
        let lines = self.clone();
        let write = move || {
            let mut batch = Vec::new();
            loop {
                let unreported = lines.take(&mut batch);
                // The reader may be gone; then the lines are lost.
                let _ = output.write_all(&batch);
                batch.clear();
                if unreported > 0 {
                    tell(unreported);
                }
            }
        };
        let thread = std::thread::Builder::new().name("log lines".into()).spawn(write);
        thread.map(drop)
    }

    /// Waits for lines and swaps them with the empty `batch`. Returns the number of dropped lines to report
    /// after them.
    fn take(&self, batch: &mut Vec<u8>) -> u64 {
        let mut state = self.state();
        state.is_writing = false;
        self.0.changed.notify_all();
        while state.waiting.is_empty() {
            state = self.0.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.is_writing = true;
        std::mem::swap(&mut state.waiting, batch);
        std::mem::take(&mut state.unreported)
    }

    /// Adds whole lines to the buffer, or drops them. Any line can quote a URL, so passwords are removed here.
    pub(super) fn put(&self, lines: &[u8]) {
        let lines = hide_passwords(&String::from_utf8_lossy(lines)).into_bytes();
        let state = &mut *self.state();
        if state.waiting.len() + lines.len() > self.0.max_bytes {
            state.dropped += 1;
            state.unreported += 1;
            return;
        }
        match (self.0.label.get(), lines.strip_prefix(b"{")) {
            (Some(label), Some(fields)) => {
                state.waiting.extend_from_slice(label.as_bytes());
                state.waiting.extend_from_slice(fields);
            }
            _ => state.waiting.extend_from_slice(&lines),
        }
        self.0.changed.notify_all();
    }

    /// Adds the field `node` to all following JSON lines.
    pub(super) fn name_node(&self, name: &str) {
        // Only the first name of the process is used.
        let _ = self.0.label.set(format!("{{\"node\":\"{name}\","));
    }

    /// Waits until all lines are written, but at most for `patience`.
    pub(super) fn flush(&self, patience: Duration) {
        let until = Instant::now() + patience;
        let mut state = self.state();
        while state.is_writing || !state.waiting.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            let waited = self.0.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each line is written as a whole.
impl Write for &LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogLines {
    type Writer = &'a LogLines;

    fn make_writer(&'a self) -> &'a LogLines {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// A reader that takes one batch each time the test allows it.
    struct SlowReader {
        allowed: Receiver<()>,
        taken: Sender<String>,
    }

    impl Write for SlowReader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // Without its owner the test is over.
            let _ = self.allowed.recv();
            let _ = self.taken.send(String::from_utf8_lossy(bytes).into_owned());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_stands_still_costs_lines_and_no_time() {
        let (allow, allowed) = channel();
        let (taken, batches) = channel();
        let (tell, reported) = channel();
        let lines = LogLines::new(30);
        let tell = move |count| tell.send(count).expect("the test waits for it");
        lines
            .write_to(SlowReader { allowed, taken }, tell)
            .expect("a thread");
        lines.put(b"first\n");
        while !lines.state().is_writing {
            std::thread::yield_now();
        }
        // The reader hangs, and nothing below waits for it.
        for _ in 0..5 {
            lines.put(b"ten bytes\n");
        }
        assert_eq!(lines.state().dropped, 2);
        lines.flush(Duration::from_millis(1));
        allow.send(()).expect("it reads");
        allow.send(()).expect("it reads");
        assert_eq!(batches.recv_timeout(PATIENCE).as_deref(), Ok("first\n"));
        let rest = batches.recv_timeout(PATIENCE);
        assert_eq!(rest.as_deref(), Ok("ten bytes\nten bytes\nten bytes\n"));
        assert_eq!(reported.recv_timeout(PATIENCE), Ok(2));
        lines.flush(PATIENCE);
        assert!(lines.state().waiting.is_empty());
    }

    #[test]
    fn json_lines_name_their_node() {
        let lines = LogLines::new(1000);
        lines.name_node("node1");
        lines.put(b"{\"level\":\"INFO\"}\n");
        lines.put(b"text\n");
        let written = String::from_utf8(lines.state().waiting.clone());
        assert_eq!(
            written.as_deref(),
            Ok("{\"node\":\"node1\",\"level\":\"INFO\"}\ntext\n")
        );
    }
}
