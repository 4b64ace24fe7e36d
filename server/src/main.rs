//! The server program: reads the settings, runs the server, and converts the result to an exit status.

use std::ffi::OsStr;
use std::process::ExitCode;

use raftkv_server::config::{Command, Invocation};
use raftkv_server::{
    DescribeError, EtcdError, ServerError, check_system_clock, end_process_on_panic, flush_logging,
    init_logging, log_last_words, name_log_lines, run_command, run_describe, run_etcd, run_invocation,
    run_recover_with, run_restore_with, run_resume,
};

/// Threads free memory that others have allocated, a memtable at a time. This allocator returns it to the
/// system without using more CPU time than others (`bench/README.md`). Its settings need a background
/// thread, which it lacks on macOS.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const USAGE: u8 = 2;

const _: () = assert!(
    cfg!(debug_assertions) || !raftkv_raft::simulation::HAS_HOOKS,
    "a release build of the server must not contain planted bugs"
);

fn main() -> ExitCode {
    end_process_on_panic();
    // Data directories contain all stored data, so only the server's user may access the files that it
    // creates.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let invocation = Invocation::read(std::env::args_os().collect(), &std::env::vars_os().collect());
    let invocation = invocation.unwrap_or_else(|error| error.exit());
    init_logging(&invocation.flags.log);
    for variable in &invocation.settings.unknown_variables {
        tracing::warn!(%variable, "ignoring an environment variable that matches no flag");
    }
    for warning in &invocation.settings.warnings {
        tracing::warn!("{warning}");
    }
    let status = match (&invocation.describe, check_system_clock()) {
        (None, Err(error)) => fail(&invocation, &error),
        (None, Ok(())) => match start(&invocation) {
            Ok(()) => ExitCode::SUCCESS,
            Err(EtcdError::Server(error)) => exit_status(&invocation, Err(error)),
            Err(error @ EtcdError::Setting(_)) => {
                fail(&invocation, &error);
                ExitCode::from(USAGE)
            }
            Err(error) => fail(&invocation, &error),
        },
        (Some(describe), _) => match run_describe(describe, &invocation) {
            Ok(()) => ExitCode::SUCCESS,
            Err(DescribeError::Check(error)) => exit_status(&invocation, Err(error)),
            Err(error) => fail(&invocation, &error),
        },
    };
    flush_logging();
    status
}

fn start(invocation: &Invocation) -> Result<(), EtcdError> {
    let flags = &invocation.flags;
    if let Some(command) = &flags.command {
        command.check().map_err(ServerError::from)?;
        return Ok(match command {
            Command::Recover(recover) => {
                let salvage = invocation.salvage.then_some(&invocation.other_directories[..]);
                run_recover_with(recover, salvage, invocation.succession)
            }
            Command::Restore(restore) => {
                run_restore_with(restore, &invocation.key_files, invocation.succession)
            }
            Command::Dev(_) => run_command(command, flags),
        }?);
    }
    if let Some(directory) = &invocation.resume {
        return Ok(run_resume(directory)?);
    }
    let config = invocation.config().map_err(ServerError::from)?;
    name_log_lines(&config.name);
    let others = invocation.settings.beyond_flags().map(Into::into);
    // The flags of etcd can have secrets, which their translation has not.
    let typed = std::env::args_os().skip(1).filter(|_| invocation.etcd.is_none());
    let arguments: Vec<_> = typed.chain(others).collect();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        flags = %arguments.join(OsStr::new(" ")).display(),
        data = %std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone()).display(),
        "opening the data directory"
    );
    match &invocation.etcd {
        Some(etcd) => run_etcd(invocation, etcd, config),
        None => Ok(run_invocation(invocation, &config)?),
    }
}

fn exit_status(invocation: &Invocation, outcome: Result<(), ServerError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(ServerError::CommandLine(error)) => {
            let error = describe(invocation, &error);
            let sources = invocation.settings.beyond_flags();
            let sources: String = sources.map(|setting| format!("\n{setting}")).collect();
            let message = format_args!("{error}{sources}\nTry: {} --help", invocation.program);
            log_last_words(&invocation.flags.log, message);
            ExitCode::from(USAGE)
        }
        Err(error) => {
            let is_advised =
                !invocation.salvage && !matches!(invocation.flags.command, Some(Command::Restore(_)));
            match error.advice().filter(|_| is_advised) {
                Some(advice) => fail(invocation, &std::io::Error::other(format!("{error}. {advice}"))),
                None => fail(invocation, &error),
            }
        }
    }
}

fn fail(invocation: &Invocation, error: &dyn std::error::Error) -> ExitCode {
    log_last_words(
        &invocation.flags.log,
        format_args!("{}", describe(invocation, error)),
    );
    ExitCode::FAILURE
}

/// Formats an error, with the installed name of the program in the commands that it advises.
fn describe(invocation: &Invocation, error: &dyn std::error::Error) -> String {
    error
        .to_string()
        .replace("`server ", &format!("`{} ", invocation.program))
}
