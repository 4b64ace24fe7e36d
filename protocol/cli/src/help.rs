//! The summary that `-h` prints, and the groups of commands in `--help`.
//!
//! Both derive from the definition of a program, and are made only after the parser has found a request for help.
//! So they affect neither the parser, nor completions and manual pages.

mod text;

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, Error};

use self::text::{WIDTH, shortened, table};

/// Limits of a summary, which [`HelpLayout::faults`] checks.
const MAX_LINES: usize = 30;
const MAX_FLAGS: usize = 12;

/// The choices that the definition of a program does not express.
#[derive(Clone, Copy, Debug)]
pub struct HelpLayout {
    /// Subjects, each with its commands, separated by spaces. Without subjects the commands form one list.
    pub groups: &'static [(&'static str, &'static str)],
    /// Commands with many flags, such as `kvctl migrate`, and the flags of their summary, separated by spaces. The
    /// summary of any other command has all of its own flags.
    pub common_flags: &'static [(&'static str, &'static str)],
}

impl HelpLayout {
    /// Replaces the help in the `error` that `program` has returned for `line`. Other errors stay as they are.
    #[must_use]
    pub fn apply(&self, error: Error, program: &Command, line: &[OsString]) -> Error {
        let is_help = |error: &Error| {
            use ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand};
            matches!(
                error.kind(),
                DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand
            )
        };
        if !is_help(&error) {
            return error;
        }
        let help_of = |program: Command| program.try_get_matches_from(line).err().filter(is_help);
        // The first variant knows only `-h`, so it fails for `--help` and for the command `help`.
        help_of(self.with_summaries(program.clone(), &built(program)))
            .or_else(|| help_of(self.with_groups(program)?))
            .unwrap_or(error)
    }

    /// Returns the violations of the limits of summaries, and the mistakes in this layout.
    #[must_use]
    pub fn faults(&self, program: &Command) -> Vec<String> {
        let program = built(program);
        let (mut faults, mut all) = (self.faults_of_groups(&program), vec![&program]);
        let mut unknown: Vec<_> = self.common_flags.iter().map(|(path, _)| *path).collect();
        while let Some(command) = all.pop() {
            all.extend(commands(command));
            let (path, summary) = (path(command), self.summary(command));
            unknown.retain(|listed| *listed != path);
            let lines = summary.lines().filter(|line| !line.starts_with("Usage: "));
            for line in lines.filter(|line| line.chars().count() > WIDTH) {
                faults.push(format!("{path}: begin the text with a shorter sentence: {line}"));
            }
            let flags: Vec<_> = self.flags(command).filter_map(Arg::get_long).collect();
            if summary.lines().count() > MAX_LINES || flags.len() > MAX_FLAGS {
                faults.push(format!(
                    "{path}: the summary is too long; select its common flags"
                ));
            }
            let listed = self
                .common_flags_of(command)
                .unwrap_or_default()
                .split_whitespace();
            faults.extend(
                listed
                    .filter(|name| !flags.contains(name))
                    .map(|name| format!("{path}: there is no flag --{name}")),
            );
        }
        faults.extend(
            unknown
                .iter()
                .map(|path| format!("{path}: there is no such command")),
        );
        faults
    }

    fn faults_of_groups(&self, program: &Command) -> Vec<String> {
        let grouped = || self.groups.iter().flat_map(|(_, names)| names.split(' '));
        let names: Vec<_> = commands(program).map(Command::get_name).collect();
        let misplaced = names
            .iter()
            .copied()
            .filter(|name| !self.groups.is_empty() && grouped().filter(|listed| listed == name).count() != 1);
        let unknown = grouped().filter(|listed| !names.contains(listed));
        let faults = misplaced.map(|name| format!("{name}: put the command into exactly one group"));
        faults
            .chain(unknown.map(|name| format!("{name}: a group lists this unknown command")))
            .collect()
    }

    /// Makes `-h` print the summary, and removes the other ways to get help.
    fn with_summaries(&self, command: Command, built: &Command) -> Command {
        command
            .override_help(self.summary(built))
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .arg(Arg::new("help").short('h').action(ArgAction::HelpShort))
            .mut_subcommands(|inner| match built.find_subcommand(inner.get_name()) {
                Some(built) => self.with_summaries(inner, built),
                None => inner,
            })
    }

    /// Replaces the list of commands by the groups; `None` if there are none.
    fn with_groups(&self, program: &Command) -> Option<Command> {
        let mut groups = String::new();
        let longest = commands(program).map(|command| names(command).len()).max()?;
        for (subject, members) in self.groups {
            let members = members
                .split(' ')
                .filter_map(|name| program.find_subcommand(name));
            let rows = members.map(|command| (format!("{:longest$}", names(command)), about(command), None));
            groups += &format!("{}\n", table(subject, rows.collect()));
        }
        let usage = usage(&built(program));
        let template = format!("{{about-with-newline}}\n{usage}\n\n{groups}{{all-args}}{{after-help}}");
        let grouped = program.clone().help_template(template);
        (!groups.is_empty()).then(|| grouped.mut_subcommands(|command| command.hide(true)))
    }

    fn summary(&self, command: &Command) -> String {
        let (positionals, flags): (Vec<_>, Vec<_>) =
            self.flags(command).partition(|flag| flag.is_positional());
        let rows = |arguments: Vec<&Arg>| arguments.into_iter().map(row).collect();
        let details = command
            .get_long_about()
            .map(ToString::to_string)
            .unwrap_or_default();
        let example = details
            .lines()
            .find(|line| line.starts_with("Example: ") && line.len() <= WIDTH);
        let more = match command.get_arguments().any(Arg::is_global_set) {
            true => "--help shows the details, all flags and the global options.",
            false => "--help shows the details and all flags.",
        };
        let inner = commands(command).next().map(|_| "COMMAND -h sums up a command. ");
        let parts = [
            shortened(&about(command), WIDTH).to_owned(),
            usage(command),
            self.list_of_commands(command),
            table("Arguments", rows(positionals)),
            table("Options", rows(flags)),
            example.unwrap_or_default().to_owned(),
            format!("{}{more}", inner.unwrap_or_default()),
        ];
        let parts = parts.iter().map(|part| part.trim_end());
        Vec::from_iter(parts.filter(|part| !part.is_empty())).join("\n\n")
    }

    /// Lists the commands: only their names if they have groups, otherwise each with a line.
    fn list_of_commands(&self, command: &Command) -> String {
        let is_grouped = !self.groups.is_empty() && path(command) == command.get_name();
        let groups = self.groups.iter();
        let rows = match is_grouped {
            true => {
                Vec::from_iter(groups.map(|(subject, all)| ((*subject).to_owned(), (*all).to_owned(), None)))
            }
            false => Vec::from_iter(commands(command).map(|inner| (names(inner), about(inner), None))),
        };
        table("Commands", rows)
    }

    /// Returns the flags and positional arguments of a summary.
    fn flags<'a>(&self, command: &'a Command) -> impl Iterator<Item = &'a Arg> + use<'a> {
        let common = self.common_flags_of(command);
        let is_common = move |name: &str| match common {
            Some(common) => common.split(' ').any(|listed| listed == name),
            None => name != "help",
        };
        let own = command
            .get_arguments()
            .filter(|flag| !flag.is_hide_set() && !flag.is_global_set());
        own.filter(move |flag| flag.is_required_set() || flag.get_long().is_none_or(is_common))
    }

    /// Any name of the program matches, because packages install the server under another one.
    fn common_flags_of(&self, command: &Command) -> Option<&'static str> {
        let within = |path: &str| path.split_once(' ').map(|(_, inner)| inner.to_owned());
        let own = within(path(command));
        let found = self.common_flags.iter().find(|(path, _)| within(path) == own);
        found.map(|(_, flags)| *flags)
    }
}

/// Completes a definition with the full names of its commands, and with the global flags in each.
fn built(program: &Command) -> Command {
    let mut program = program.clone();
    program.build();
    program
}

fn commands(command: &Command) -> impl Iterator<Item = &Command> {
    let mut all = Vec::from_iter(command.get_subcommands());
    all.sort_by_key(|inner| inner.get_display_order());
    all.into_iter()
        .filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
}

fn path(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn names(command: &Command) -> String {
    Vec::from_iter(command.get_name_and_visible_aliases()).join(", ")
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn usage(command: &Command) -> String {
    command.clone().render_usage().to_string()
}

/// Returns the name of an argument, its text, and its choices or its default.
fn row(argument: &Arg) -> text::Row {
    let name = match argument.get_short() {
        Some(short) => format!("-{short}, {argument}"),
        None => argument.to_string(),
    };
    let choices = argument.get_possible_values();
    let choices = Vec::from_iter(
        choices
            .iter()
            .filter(|choice| !choice.is_hide_set())
            .map(|choice| choice.get_name()),
    );
    let note = match argument.get_default_values() {
        _ if !argument.get_action().takes_values() => None,
        _ if !choices.is_empty() => Some(choices.join(", ")),
        [default] if !default.is_empty() => Some(format!("default: {}", default.display())),
        _ => None,
    };
    (
        name,
        argument.get_help().map(ToString::to_string).unwrap_or_default(),
        note,
    )
}

#[cfg(test)]
mod tests;
