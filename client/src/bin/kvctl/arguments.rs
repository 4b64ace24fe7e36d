//! Command line of `kvctl`: global options and commands.

pub(crate) mod help;
pub(crate) mod hints;
pub(crate) mod prefix_switch;

use clap::{Parser, Subcommand};

use crate::commands::access::{
    AuthArguments, CertificateArguments, LimitArguments, QuotaArguments, RoleArguments, TokenArguments,
    UserArguments, WhoAmI,
};
use crate::commands::backups::{ArchiveArguments, Backup, Export, Import, SyncArguments};
use crate::commands::cluster::{
    ClusterVersionArguments, MemberArguments, ScrubArguments, Status, TopArguments,
};
use crate::commands::help::{Completions, Man};
use crate::commands::history::{Diff, History, Undo};
use crate::commands::keys::{Delete, Du, Edit, Get, Increment, Ls, Set, Txn, Watch};
use crate::commands::leases::{Elect, LeaseArguments, Lock};
use crate::commands::migrate::Migrate;
use crate::connection::Options;

/// Exit codes, shown after the help. Lines are shorter than 80 characters, because wrapping by the terminal
/// would break the columns.
const AFTER_HELP: &str = "\
Exit codes:
  0  success
  1  the key, lease, user, role, token or limit does not exist
  2  the command line or the request is invalid, or the client lacks permission
  3  the cluster can not be reached, has no leader or is overloaded; nothing
     was changed
  4  a condition does not hold (--if-revision, --if-absent, --guarded, or the
     conditions of a txn), the value is not a number, the lock was not acquired
     in time, or a change of members or users was refused; nothing was changed,
     except by the else branch of a txn; or an undo cannot put back all keys
  5  the outcome of the write is unknown: read the key (or list the members)
     before trying again; or the lock was lost while the command ran; or
     an undo stopped halfway
  sync also exits with 4 if --check finds drift, and with 5 if it stops midway.
  lock returns the exit code of its command, if that ran to its end.";

/// Command-line client of raftkv, a distributed key-value store
#[derive(Debug, Parser)]
#[command(name = "kvctl", version, after_help = AFTER_HELP, arg_required_else_help = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) options: Options,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Get(Get),
    #[command(alias = "list")]
    Ls(Ls),
    Du(Du),
    // The aliases are the names of these commands in other stores.
    #[command(visible_alias = "put")]
    Set(Set),
    #[command(visible_alias = "del", alias = "rm")]
    Delete(Delete),
    Edit(Edit),
    Watch(Watch),
    History(History),
    Diff(Diff),
    Undo(Undo),
    Increment(Increment),
    Txn(Txn),
    Lease(LeaseArguments),
    Lock(Lock),
    Elect(Elect),
    Backup(Backup),
    Archive(ArchiveArguments),
    Export(Export),
    Import(Import),
    Sync(SyncArguments),
    Migrate(Migrate),
    Member(MemberArguments),
    ClusterVersion(ClusterVersionArguments),
    Scrub(ScrubArguments),
    Status(Status),
    Top(TopArguments),
    Certificate(CertificateArguments),
    User(UserArguments),
    Role(RoleArguments),
    Token(TokenArguments),
    Auth(AuthArguments),
    Limit(LimitArguments),
    Quota(QuotaArguments),
    Whoami(WhoAmI),
    Completions(Completions),
    #[command(hide = true)]
    Man(Man),
}

impl Command {
    /// Reports whether the command uses the rights of a user. Every client can read the status, and a login would
    /// need a leader.
    pub(crate) fn needs_login(&self) -> bool {
        match self {
            Command::Status(_) | Command::Certificate(_) | Command::Completions(_) | Command::Man(_) => false,
            Command::Archive(archive) => archive.needs_cluster(),
            Command::Token(token) => !token.is_local(),
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::ReadConsistency;
    use crate::output::Format;
    use clap::CommandFactory;

    fn parse(line: &[&str]) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(std::iter::once(&"kvctl").chain(line))
    }

    #[test]
    fn the_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn options_stand_before_or_after_the_command() {
        let before = parse(&[
            "--endpoints",
            "a:1 , b:2",
            "--output",
            "json",
            "--consistency",
            "stale",
            "get",
            "k",
        ]);
        let after = parse(&[
            "get",
            "k",
            "--endpoints",
            "a:1,b:2",
            "--output",
            "json",
            "--consistency",
            "stale",
        ]);
        for arguments in [before.unwrap(), after.unwrap()] {
            assert_eq!(arguments.options.endpoints(), ["a:1", "b:2"]);
            assert_eq!(arguments.options.output, Format::Json);
            assert_eq!(arguments.options.consistency, ReadConsistency::Stale);
        }
    }

    #[test]
    fn what_contradicts_itself_or_is_not_complete_is_refused() {
        let wrong: [&[&str]; 38] = [
            &["increment", "k", "much"],
            &["lock", "l"],
            &["lock", "l", "command"],
            &["lock", "l", "--wait", "1s", "--no-wait", "--", "command"],
            &["lease", "grant"],
            &["lease", "get", "not hexadecimal"],
            &["txn", "a", "b"],
            &["export", "a", "--output", "yaml"],
            &["set", "k", "v", "--ttl", "1s", "--lease", "7"],
            &["get"],
            &["get", "k", "--prefix", "k"],
            &["get", "k", "--limit", "1"],
            &["get", "k", "--keys-only"],
            &["get", "--limit", "1"],
            &["get", "--prefix", "k", "--from", "k"],
            &["get", "--prefix", "k", "--limit", "0"],
            &["get", "--prefix", "k", "--limit", "many"],
            &["get", "--prefix", "k", "--keys-only", "--count-only"],
            &["get", "--prefix", "k", "--at-revision", "0"],
            &["watch"],
            &["watch", "k", "--prefix", "k"],
            &["watch", "k", "--from-revision", "0"],
            &["watch", "k", "--from-revision", "3", "--snapshot"],
            &["watch", "k", "l"],
            &["watch", "k", "--reverse"],
            &["get", "k", "--timeout", "5"],
            &["get", "k", "--consistency", "eventual"],
            &["set"],
            &["set", "k", "v", "--file", "f"],
            &["set", "k", "v", "--if-absent", "--if-revision", "3"],
            &["set", "k", "v", "--if-revision", "three"],
            &["delete"],
            &["delete", "k", "--ttl", "2s"],
            &["delete", "k", "--prefix", "k"],
            &["delete", "k", "--to", "l"],
            &["delete", "--prefix", "k", "--from", "k"],
            &["delete", "--prefix", "k", "--if-revision", "3"],
            &["frobnicate"],
        ];
        for line in wrong {
            let error = parse(line).expect_err(&line.join(" "));
            assert_eq!(error.exit_code(), 2, "{line:?}");
        }
    }

    #[test]
    fn a_locks_command_may_have_flags_of_its_own() {
        let line = ["lock", "l", "--output", "json", "--", "env", "--output", "-x"];
        let Command::Lock(lock) = parse(&line).expect("a command line").command else {
            panic!("expected lock")
        };
        assert_eq!(lock.command, ["env", "--output", "-x"]);
    }

    #[test]
    fn the_help_documents_the_exit_codes() {
        let help = Arguments::command().render_help().to_string();
        assert!(help.contains("5  the outcome of the write is unknown"), "{help}");
        assert!(AFTER_HELP.lines().all(|line| line.len() < 80));
    }

    #[test]
    fn a_commands_own_options_stand_apart_from_those_of_every_command() {
        let mut program = Arguments::command();
        program.build();
        let set = program.find_subcommand("set").expect("a command");
        let heading = |name: &str| {
            let option = set.get_arguments().find(|option| option.get_long() == Some(name));
            option.expect(name).get_help_heading()
        };
        assert_eq!(heading("if-absent"), None);
        assert_eq!(heading("timeout"), Some("Global options"));
        assert_eq!(heading("tls-ca"), Some("TLS and tokens"));
    }

    #[test]
    fn the_names_of_other_stores_do_the_same() {
        let command = |line: &[&str]| Arguments::try_parse_from(line).unwrap().command;
        assert!(matches!(command(&["kvctl", "put", "k", "v"]), Command::Set(_)));
        assert!(matches!(command(&["kvctl", "del", "k"]), Command::Delete(_)));
    }

    #[cfg(unix)]
    #[test]
    fn keys_and_values_are_bytes() {
        use std::ffi::OsString;
        use std::os::unix::ffi::OsStringExt;

        let raw = || OsString::from_vec(vec![b'k', 0xff]);
        let line = ["kvctl".into(), "set".into(), raw(), raw()];
        let Command::Set(set) = Arguments::try_parse_from(line).unwrap().command else {
            panic!("expected set")
        };
        assert_eq!((set.key, set.value), (raw(), Some(raw())));
    }
}
