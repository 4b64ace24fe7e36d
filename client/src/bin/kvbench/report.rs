//! Report of a run, as text, HTML and JSON.

mod html;
mod json;
mod settings_table;
mod text;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use crate::cpu::CpuTime;
use crate::error::CommandError;
use crate::ledger::Ledger;
use crate::machine::Machine;
use crate::recorder::{Latencies, Recorder};
use crate::run::per_second;
use crate::series::Point;
use crate::settings::Settings;

/// Maximum number of violations that are listed; the others are only counted.
const LISTED_VIOLATIONS: usize = 10;

/// Results of a run, with its settings and environment.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) settings: Settings,
    pub(crate) server_version: String,
    pub(crate) machine: Machine,
    pub(crate) recorder: Recorder,
    pub(crate) series: Vec<Point>,
    pub(crate) elapsed: Duration,
    pub(crate) cpu: CpuTime,
    /// Number of operations of an open loop that were due but not started, because no client was free.
    pub(crate) unstarted: u64,
    /// Result of the final check; `None` without --verify.
    pub(crate) ledger: Option<Ledger>,
}

impl Report {
    /// Reports whether an acknowledged write was missing or wrong.
    pub(crate) fn is_violated(&self) -> bool {
        let ledger = self.ledger.as_ref();
        ledger.is_some_and(|ledger| !ledger.violations().is_empty())
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(u8::from(self.is_violated()))
    }

    pub(crate) fn operations_per_second(&self) -> f64 {
        per_second(self.recorder.answers, self.elapsed)
    }

    pub(crate) fn client_cpu_us(&self) -> f64 {
        self.cpu_us_per_operation(self.cpu.client)
    }

    fn cpu_us_per_operation(&self, spent: Duration) -> f64 {
        spent.as_secs_f64() * 1e6 / self.recorder.answers.max(1) as f64
    }

    /// Returns the CPU time of the servers per operation; `None` without --server-pids.
    pub(crate) fn server_cpu_us(&self) -> Option<f64> {
        (!self.settings.server_pids.is_empty()).then(|| self.cpu_us_per_operation(self.cpu.servers))
    }

    /// Returns the latencies of reads and writes together.
    pub(crate) fn latencies(&self) -> Latencies {
        let mut all = self.recorder.reads.clone();
        all.add(&self.recorder.writes).expect("both have the same bounds");
        all
    }
}

/// Writes a result to a file.
pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), CommandError> {
    std::fs::write(path, text).map_err(|source| CommandError::WriteFile {
        path: path.to_owned(),
        source,
    })
}
