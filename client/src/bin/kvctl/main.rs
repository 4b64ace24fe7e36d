//! `kvctl`: the command line of raftkv.

mod arguments;
mod commands;
mod connection;
mod input;
#[cfg(test)]
mod layers;
mod outcome;
mod output;
mod running;
mod system;

use std::process::ExitCode;

use clap::CommandFactory;
use futures_util::future::LocalBoxFuture;
use raftkv_client::command_line::with_layout;

use crate::arguments::{Arguments, Command, help, hints, prefix_switch};
use crate::commands::backups::{archive, export};
use crate::outcome::{CommandError, Outcome};
use crate::output::escape;

fn main() -> ExitCode {
    let line: Vec<_> = std::env::args_os().collect();
    let parsed = prefix_switch::parse(&line);
    let arguments: Arguments = parsed.unwrap_or_else(|error| {
        if error.use_stderr() && archive::is_extract_to_output(&line) {
            archive::mark_failed_extract();
        }
        if error.use_stderr() && export::is_first_command(&Arguments::command(), &line) {
            export::mark_failure("export");
        }
        let error = with_layout::<Arguments>(error, line.clone(), &help::LAYOUT);
        hints::with_hint(error, &line).exit()
    });
    let outcome = run(&arguments);
    if let Err(error) = &outcome {
        if matches!(&arguments.command, Command::Export(export) if export.is_to_output()) {
            export::mark_failure("export");
        }
        eprintln!("kvctl: {}", escape::for_terminal(error.to_string().as_bytes()));
    }
    outcome::exit_code(&outcome)
}

fn run(arguments: &Arguments) -> Result<Outcome, CommandError> {
    #[cfg(unix)]
    running::signals::end_like_any_process().map_err(CommandError::Runtime)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CommandError::Runtime)?;
    let options = &arguments.options;
    if arguments.command.needs_login() {
        options.login.prepare(options.tls.has_token())?;
    }
    // One type for all commands, because the runtime is compiled again for each type of future.
    let command: LocalBoxFuture<'_, _> = match &arguments.command {
        Command::Get(get) => Box::pin(get.run(options)),
        Command::Ls(ls) => Box::pin(ls.run(options)),
        Command::Du(du) => Box::pin(du.run(options)),
        Command::Edit(edit) => Box::pin(edit.run(options)),
        Command::Set(set) => Box::pin(set.run(options)),
        Command::Delete(delete) => Box::pin(delete.run(options)),
        Command::Member(member) => Box::pin(member.run(options)),
        Command::ClusterVersion(version) => Box::pin(version.run(options)),
        Command::Scrub(scrub) => Box::pin(scrub.run(options)),
        Command::Status(status) => Box::pin(status.run(options)),
        Command::Top(top) => Box::pin(top.run(options)),
        Command::Watch(watch) => Box::pin(watch.run(options)),
        Command::History(history) => Box::pin(history.run(options)),
        Command::Diff(diff) => Box::pin(diff.run(options)),
        Command::Undo(undo) => Box::pin(undo.run(options)),
        Command::Increment(increment) => Box::pin(increment.run(options)),
        Command::Txn(txn) => Box::pin(txn.run(options)),
        Command::Lease(lease) => Box::pin(lease.run(options)),
        Command::Lock(lock) => Box::pin(lock.run(options)),
        Command::Elect(elect) => Box::pin(elect.run(options)),
        Command::Backup(backup) => Box::pin(backup.run(options)),
        Command::Archive(archive) => Box::pin(archive.run(options)),
        Command::Export(export) => Box::pin(export.run(options)),
        Command::Import(import) => Box::pin(import.run(options)),
        Command::Sync(sync) => Box::pin(sync.run(options)),
        Command::Migrate(migrate) => Box::pin(migrate.run(options)),
        Command::Certificate(certificate) => return certificate.run(options),
        Command::Token(token) => Box::pin(token.run(options)),
        Command::User(user) => Box::pin(user.run(options)),
        Command::Role(role) => Box::pin(role.run(options)),
        Command::Auth(auth) => Box::pin(auth.run(options)),
        Command::Limit(limit) => Box::pin(limit.run(options)),
        Command::Quota(quota) => Box::pin(quota.run(options)),
        Command::Whoami(whoami) => Box::pin(whoami.run(options)),
        Command::Completions(completions) => return completions.run(Arguments::command()),
        Command::Man(man) => return man.run(Arguments::command()),
    };
    runtime.block_on(command)
}
