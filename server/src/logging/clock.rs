//! The times of day that the server can work with.

use std::io;
use std::time::{Duration, SystemTime};

/// The beginning of the year 10000, in seconds since 1970.
const END: Duration = Duration::from_secs(253_402_300_800);

/// Checks that the system clock is between 1970 and 9999. The libraries for HTTP, TLS and the LSM store panic at other times.
///
/// # Errors
/// Tells the operator to set the clock.
pub(crate) fn check_system_clock() -> io::Result<()> {
    let time = match SystemTime::UNIX_EPOCH.elapsed() {
        Err(_) => "before 1970",
        Ok(since_1970) if since_1970 >= END => "after 9999",
        Ok(_) => return Ok(()),
    };
    Err(io::Error::other(format!(
        "the system clock shows a year {time}, which raftkv cannot work with. The data is not affected: set the clock, \
         best with NTP, and start again"
    )))
}
