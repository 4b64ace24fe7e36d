//! Reads the [`Flags`] from the command line and from the other sources.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, FromArgMatches, value_parser};

use super::sources::{self, Sources, Variables};
use super::{Command, Flags, LogLevel, etcd, help, hide_passwords, small_volume};

/// Name of the program in packages and images.
const INSTALLED_NAME: &str = "raftkv";

/// Settings of the installed service.
const INSTALLED_FILE: &str = "/etc/raftkv/raftkv.toml";

const CONFIG_HELP: &str = "\
TOML file with settings, such as data-dir = \"/var/lib/raftkv\". Each flag is also an environment variable, \
such as RAFTKV_DATA_DIR. A flag overrides a variable, and a variable overrides the file";

impl Flags {
    /// Reads the arguments (the first is the program's name), the environment and the configuration file.
    ///
    /// # Errors
    /// When a source is invalid, and also for `--help` and `--version`: [`clap::Error::exit`] prints and
    /// exits correctly in all cases.
    pub(crate) fn read(arguments: Vec<OsString>, variables: &Variables) -> Result<Flags, clap::Error> {
        let program = match arguments.first() {
            Some(path)
                if [INSTALLED_NAME, etcd::NAME]
                    .iter()
                    .any(|name| Path::new(path).ends_with(name)) =>
            {
                INSTALLED_NAME
            }
            Some(_) | None => "server",
        };
        if let Some(arguments) = etcd::arguments(&arguments) {
            let (sources, etcd) = etcd::read(arguments, variables)?;
            let mut flags = Flags::of(sources)?;
            flags.node_trust.etcd = Some(etcd.ports.clone().into());
            (flags.program, flags.etcd) = (program, Some(etcd));
            return Ok(flags);
        }
        let line = double_dashes(arguments);
        let matches = grammar(program).try_get_matches_from(&line);
        let matches = matches.map_err(|error| help::NODE.apply(error, &grammar(program), &line))?;
        let mut typed = Flags {
            program,
            ..Flags::from_arg_matches(&matches)?
        };
        if matches!(&typed.command, Some(Command::Dev(dev)) if !dev.verbose) {
            typed.log.log_level = LogLevel::Warn;
        }
        let sources = match matches.subcommand() {
            None => Sources::read(&matches, variables, None),
            Some(("config", matches)) => {
                let installed = Some(Path::new(INSTALLED_FILE)).filter(|file| file.exists());
                Sources::read(matches, variables, installed)
            }
            Some(_) => return Ok(typed),
        };
        let sources = sources.map_err(|error| {
            clap::Error::raw(ErrorKind::InvalidValue, hide_passwords(&format!("{error}\n")))
        })?;
        Ok(Flags {
            program,
            command: typed.command,
            // This hidden flag is no setting.
            stop_with_input: typed.stop_with_input,
            ..Flags::of(sources)?
        })
    }

    /// The values that are in force according to the sources.
    fn of(sources: Sources) -> Result<Flags, clap::Error> {
        let mut flags = sources.flags()?;
        flags.sources = sources;
        small_volume::fit(&mut flags);
        flags.sources.warnings.extend(flags.proxies.warning());
        Ok(flags)
    }
}

/// All flags and subcommands, for the parser, completions and manual pages.
pub(crate) fn grammar(program: &'static str) -> clap::Command {
    let file = Arg::new(sources::FILE_FLAG)
        .long(sources::FILE_FLAG)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help_heading(None)
        .display_order(0)
        .help(CONFIG_HELP);
    let node = Flags::command().name(program);
    let examples = node.get_after_help().map(ToString::to_string).unwrap_or_default();
    node.after_help(examples.replace("    server ", &format!("    {program} ")))
        .arg(&file)
        .subcommand(etcd::grammar())
        .mut_subcommand("config", |config| config.arg(file).args(sources::definitions()))
}

/// Turns `-id` and `-id=x` into `--id` and `--id=x`, except for values of flags and for arguments after `--`.
/// Unknown names are converted, too: no single-letter flags can be combined, and an error should show the
/// whole word.
fn double_dashes(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let names = long_names();
    let mut is_value = true; // the program's name is not converted
    let mut is_verbatim = false;
    let mut normal = Vec::new();
    for argument in arguments {
        let is_literal = std::mem::take(&mut is_value) || is_verbatim;
        let Some(text) = argument.to_str().filter(|_| !is_literal) else {
            normal.push(argument);
            continue;
        };
        is_verbatim = text == "--";
        let bare = text.trim_start_matches('-');
        let dashes = text.len() - bare.len();
        let (name, has_value) = bare
            .split_once('=')
            .map_or((bare, false), |(name, _)| (name, true));
        let known = names.iter().find(|known| known.name == name);
        match known {
            Some(known) if dashes == 1 || dashes == 2 => {
                is_value = known.takes_value && !has_value;
                normal.push(format!("--{bare}").into());
            }
            None if dashes == 1 && is_word(name) => normal.push(format!("--{bare}").into()),
            Some(_) | None => normal.push(argument),
        }
    }
    normal
}

/// Is it longer than a short flag such as `-h`, and not a number?
fn is_word(name: &str) -> bool {
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic())
}

struct LongName {
    name: String,
    /// The next argument can be its value.
    takes_value: bool,
}

fn long_names() -> Vec<LongName> {
    let mut program = Flags::command();
    program.build();
    let commands = std::iter::once(&program).chain(program.get_subcommands());
    commands
        .flat_map(clap::Command::get_arguments)
        .filter_map(|argument| {
            Some(LongName {
                name: argument.get_long()?.to_owned(),
                takes_value: argument.get_action().takes_values() && !argument.is_require_equals_set(),
            })
        })
        .collect()
}
