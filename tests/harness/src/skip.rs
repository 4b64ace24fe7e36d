//! Tests that need something which this machine lacks.

use std::fmt::Display;
use std::io::Write;

/// Reports that the calling test cannot run. The caller then returns.
///
/// # Panics
/// Panics if the variable `CI` is set and not empty, because every test must run there.
#[track_caller]
pub fn skip(reason: impl Display) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "the test cannot run, and CI is set: {reason}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // The test runner hides the output of `eprintln!` if a test passes.
    let _ = writeln!(std::io::stderr(), "skipped {test}: {reason}");
}
