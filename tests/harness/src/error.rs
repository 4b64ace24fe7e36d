//! Errors of the harness.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// Failure of the harness itself. It implies nothing about the server.
#[derive(Debug, Error)]
pub enum HarnessError {
    /// The product could not be built.
    #[error("cargo could not build server and kvctl ({status}); its output is above")]
    Build {
        /// Exit status of cargo.
        status: std::process::ExitStatus,
    },
    /// A binary is missing.
    #[error("there is no {}: build it, or point RAFTKV_BIN_DIR at a directory that holds server and kvctl", path.display())]
    NoBinary {
        /// Expected path of the binary.
        path: PathBuf,
    },
    /// All blocks of ports are taken.
    #[error("no free block of ports on this machine: are hundreds of test processes running?")]
    NoPorts,
    /// A port that a test cannot choose is taken.
    #[error("this test needs port {port} of 127.0.0.1: stop the program that listens there")]
    PortInUse {
        /// The port.
        port: u16,
    },
    /// The system refused an operation.
    #[error("{what}: {source}")]
    System {
        /// Attempted operation.
        what: &'static str,
        /// Error reported by the system.
        #[source]
        source: io::Error,
    },
}

impl HarnessError {
    pub(super) fn system(what: &'static str) -> impl FnOnce(io::Error) -> HarnessError {
        move |source| HarnessError::System { what, source }
    }
}
