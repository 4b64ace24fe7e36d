//! The whole program: reads the flags, runs a node or a subcommand, and converts the result to an exit status.

use std::ffi::OsStr;
use std::fmt::Display;
use std::process::ExitCode;

use super::{ProgramError, describe, dev, etcd, recover, restore, resume};
use crate::config::{Command, Flags, RecoverFlags};
use crate::error::ServerError;
use crate::logging::{
    check_system_clock, end_process_on_panic, flush_logging, init_logging, log_last_words, name_log_lines,
};
use crate::startup::{self, ServerSettings};

/// The exit status for invalid settings.
const USAGE: u8 = 2;

/// Runs the program `server` with the arguments and the environment of this process.
#[must_use]
pub fn run_program() -> ExitCode {
    end_process_on_panic();
    // Data directories contain all stored data, so only the server's user may access the files that it
    // creates.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let flags = Flags::read(std::env::args_os().collect(), &std::env::vars_os().collect());
    let flags = flags.unwrap_or_else(|error| error.exit());
    init_logging(&flags.log);
    for variable in &flags.sources.unknown_variables {
        tracing::warn!(%variable, "ignoring an environment variable that matches no flag");
    }
    for warning in &flags.sources.warnings {
        tracing::warn!("{warning}");
    }
    let status = run(&flags).map_or_else(|error| report(&flags, &error), |()| ExitCode::SUCCESS);
    flush_logging();
    status
}

fn run(flags: &Flags) -> Result<(), ProgramError> {
    let only_describes = matches!(
        flags.command,
        Some(Command::Config { .. } | Command::Completions { .. } | Command::Man { .. })
    );
    if !only_describes {
        check_system_clock().map_err(ProgramError::Clock)?;
    }
    match &flags.command {
        None => run_node(flags)?,
        Some(Command::Dev(dev)) => dev::run_dev(dev, &flags.log)?,
        Some(Command::Recover(recover)) => recover::run_recover(recover)?,
        Some(Command::Restore(restore)) => restore::run_restore(restore)?,
        Some(Command::Resume { data_dir }) => resume::run_resume(data_dir)?,
        Some(Command::Config { check }) => describe::print_settings(flags, *check)?,
        Some(Command::Completions { shell }) => describe::print_completions(flags.program, *shell)?,
        Some(Command::Man { directory }) => describe::write_manual_pages(flags.program, directory)?,
    }
    Ok(())
}

fn run_node(flags: &Flags) -> Result<(), ProgramError> {
    let settings = ServerSettings::new(flags).map_err(ServerError::from)?;
    let data_dir = &settings.storage.data_dir;
    name_log_lines(&settings.storage.name);
    let others = flags.sources.beyond_flags().map(Into::into);
    // The flags of etcd can have secrets, which their translation has not.
    let typed = std::env::args_os().skip(1).filter(|_| flags.etcd.is_none());
    let arguments: Vec<_> = typed.chain(others).collect();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        flags = %arguments.join(OsStr::new(" ")).display(),
        data = %std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.clone()).display(),
        "opening the data directory"
    );
    match &flags.etcd {
        Some(etcd) => etcd::run_etcd(etcd, settings),
        None => Ok(startup::run(&settings)?),
    }
}

/// Logs the failure, and returns its exit status.
fn report(flags: &Flags, error: &ProgramError) -> ExitCode {
    // The commands that a message advises get the installed name of the program.
    let renamed = |text: &dyn Display| {
        text.to_string()
            .replace("`server ", &format!("`{} ", flags.program))
    };
    let (message, status) = match error {
        ProgramError::Server(ServerError::CommandLine(_)) => {
            let sources = flags.sources.beyond_flags();
            let sources: String = sources.map(|setting| format!("\n{setting}")).collect();
            let message = format!("{}{sources}\nTry: {} --help", renamed(error), flags.program);
            (message, ExitCode::from(USAGE))
        }
        ProgramError::EtcdSetting(_) => (renamed(error), ExitCode::from(USAGE)),
        _ => match advice(flags, error) {
            Some(advice) => (renamed(&format_args!("{error}. {advice}")), ExitCode::FAILURE),
            None => (renamed(error), ExitCode::FAILURE),
        },
    };
    log_last_words(&flags.log, format_args!("{message}"));
    status
}

/// The advice about damaged files. It would recommend a salvage or a restore to an operator who is running one.
fn advice(flags: &Flags, error: &ProgramError) -> Option<impl Display> {
    match (error, &flags.command) {
        (_, Some(Command::Restore(_) | Command::Recover(RecoverFlags { salvage: true, .. }))) => None,
        (ProgramError::Server(error), _) => error.advice(),
        _ => None,
    }
}
