//! Reasons why there is no result.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use thiserror::Error;

use crate::plot::PlotError;
use crate::stop::INTERRUPTED;

#[derive(Debug, Error)]
pub(crate) enum CommandError {
    #[error("{0}")]
    Usage(String),
    #[error("cannot start: {0}; the system is out of file descriptors or memory")]
    Runtime(io::Error),
    #[error("cannot use the cluster: {0}; check --endpoints, and that a majority of the nodes is running")]
    Unavailable(String),
    #[error("the operations can not be sent ({reason}): check --key-bytes and --value-bytes")]
    Refused { reason: &'static str },
    #[error("{phase} was aborted: {failures} operations failed, {left} keys are left; check the servers")]
    TooManyFailures {
        phase: &'static str,
        failures: u64,
        left: u64,
    },
    #[error(
        "cannot read the CPU time of process {pid}: {source}; --server-pids needs ids of running processes, and Linux"
    )]
    Cpu { pid: u32, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    WriteFile { path: PathBuf, source: io::Error },
    #[error("cannot write the result: {0}")]
    Tell(io::Error),
    #[error("cannot draw a plot: {0}")]
    Plot(PlotError),
    #[error("cannot prepare {what}: {source}")]
    Prepare { what: String, source: io::Error },
    #[error("{} is in memory ({file_system}), where a sync costs nothing: give a directory on a disk with --dir", path.display())]
    InMemory { path: PathBuf, file_system: String },
    #[error("{name} did not become ready; its output ends:\n{output}")]
    NotReady { name: String, output: String },
    #[error("no write was acknowledged within {after:?} after the leader was killed")]
    NoFailOver { after: Duration },
    #[error("interrupted; all started servers were stopped and their data was removed")]
    Interrupted,
}

impl CommandError {
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            CommandError::Usage(_)
            | CommandError::Refused { .. }
            | CommandError::Cpu { .. }
            | CommandError::WriteFile { .. }
            | CommandError::Tell(_)
            | CommandError::InMemory { .. } => ExitCode::from(2),
            CommandError::Plot(_)
            | CommandError::Runtime(_)
            | CommandError::Unavailable(_)
            | CommandError::TooManyFailures { .. }
            | CommandError::Prepare { .. }
            | CommandError::NotReady { .. }
            | CommandError::NoFailOver { .. } => ExitCode::from(3),
            CommandError::Interrupted => ExitCode::from(INTERRUPTED),
        }
    }
}
