//! What the tests of other crates need from the server.

use std::error::Error;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;

pub use crate::access::Access;
pub use crate::config::Bounds;
use crate::config::{Flags, Variables};
pub use crate::logging::end_process_on_panic;
use crate::startup::{ServerHandle, ServerSettings};

/// A cluster of one on a port that the system chooses. Log files are preallocated, so they are small.
const FLAGS: &str = "server --id node1 --listen 127.0.0.1:0 --log-segment-mib 1";

/// A server within the process of a test. If it is dropped, it stops in the background.
///
/// Unlike the program, it does not start again for the repairs that need a new identity.
#[derive(Debug)]
pub struct TestServer(ServerHandle);

impl TestServer {
    /// Starts a cluster of one with these further flags. `limit` can lower the limits that have no flag.
    ///
    /// # Errors
    /// When the flags are invalid, or the server cannot start.
    pub fn start(
        data_dir: &Path,
        flags: &str,
        limit: impl FnOnce(&mut Bounds),
    ) -> Result<TestServer, Box<dyn Error>> {
        let words = FLAGS
            .split(' ')
            .chain(flags.split_whitespace())
            .map(OsString::from);
        let arguments = words.chain(["--data-dir".into(), data_dir.into()]);
        let mut settings = ServerSettings::new(&Flags::read(arguments.collect(), &Variables::new())?)?;
        limit(&mut settings.requests.bounds);
        Ok(TestServer(ServerHandle::start(settings, None)?))
    }

    /// Address for peers and native clients.
    #[must_use]
    pub fn native_address(&self) -> SocketAddr {
        self.0.addresses.native
    }

    /// Address of `--http`.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.0.addresses.http
    }

    /// Address of `--probes`.
    #[must_use]
    pub fn probes_address(&self) -> Option<SocketAddr> {
        self.0.addresses.probes
    }

    /// Stops gracefully, and returns when the data directory is free.
    ///
    /// # Errors
    /// When the server had failed, or fails while it stops.
    pub fn stop(self) -> Result<(), Box<dyn Error>> {
        Ok(self.0.stop()?)
    }
}
