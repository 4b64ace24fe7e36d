//! The complete command line of the program: the [`Flags`], `--config`, and the subcommands that only
//! describe the program or its settings.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, FromArgMatches, Subcommand, value_parser};
use clap_complete::Shell;

use super::flags::{Flags, all_flags, double_dashes};
use super::settings::{self, Settings, Variables};
use super::{
    Config, ConfigError, EtcdSettings, HistoryFlags, LimitFlags, LogLevel, NodeTrustFlags, Proxies,
    RepairFlags, etcd, help, hide_passwords, small_volume,
};
use crate::recovery::Succession;

/// Name of the program in packages and images.
const INSTALLED_NAME: &str = "raftkv";

/// Settings of the installed service.
const INSTALLED_FILE: &str = "/etc/raftkv/raftkv.toml";

const CONFIG_HELP: &str = "\
TOML file with settings, such as data-dir = \"/var/lib/raftkv\". Each flag is also an environment variable, \
such as RAFTKV_DATA_DIR. A flag overrides a variable, and a variable overrides the file";

/// Flag of `server dev`, which sets the log level of its nodes.
const VERBOSE_FLAG: &str = "verbose";
const VERBOSE_HELP: &str = "Show the log of each node. Default: only warnings and errors";

/// Flag of `server restore`; see [`Invocation::key_files`].
const KEY_FILE_FLAG: &str = "key-file";
const KEY_FILE_HELP: &str = "File of age-keygen with the secret key of an encrypted FILE; can be repeated";

/// Flag of `server recover`; see [`Invocation::salvage`].
const SALVAGE_FLAG: &str = "salvage";
const SALVAGE_HELP: &str = "\
Accept damaged or missing files: save all readable keys, and give up the others and the history. The old files and \
the list of lost keys are kept in DIR/damaged-ID. It needs disk space for a second copy of the data";

/// Flag of `server recover`; see [`Invocation::other_directories`].
const WITH_FLAG: &str = "with";
const WITH_HELP: &str = "\
Data directory of another stopped node of the cluster, or a copy of it; can be repeated. A salvage then loses only \
what is intact in none of them";

/// Flag of `server recover`; see [`Invocation::succession`].
const DRILL_FLAG: &str = "drill";
const DRILL_HELP: &str = "\
Make an independent cluster, to test a recovery or to read the keys of a directory. Without this flag the new cluster \
supersedes the old one, and fences the old nodes that reach it";

/// Flag of `server restore`; see [`Invocation::succession`].
const SUPERSEDE_FLAG: &str = "supersede";
const SUPERSEDE_HELP: &str = "\
Declare the cluster of the backup dead: the new cluster fences the old nodes that reach it. Give it on each node that \
you restore. Without this flag the new cluster is independent, as a test restore must be";

/// Name of `server resume`; see [`Invocation::resume`].
const RESUME: &str = "resume";
const RESUME_ABOUT: &str = "\
Let a fenced node try again, whether or not it runs. It needs no login, and changes no data. If the cause is still there, \
the node is fenced again.";
const DATA_DIR_FLAG: &str = "data-dir";

/// Subcommands that use no data directory and no port.
#[derive(Clone, Debug, Subcommand)]
#[non_exhaustive]
pub enum Describe {
    /// Print the settings that a node would use, and the source of each: flag, variable, file or default.
    /// Without --config and --id, the file is /etc/raftkv/raftkv.toml if it exists.
    Config {
        /// Also validate the settings, and the files that they name.
        #[arg(long)]
        check: bool,
    },
    /// Print a completion script for a shell.
    Completions {
        /// Name of the shell.
        shell: Shell,
    },
    /// Write the manual pages into a directory.
    #[command(hide = true)]
    Man {
        /// Directory for the pages; created if missing.
        directory: PathBuf,
    },
}

/// One call of the program.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Invocation {
    /// Name of the program in help texts: `raftkv` if it is installed under this name, otherwise `server`.
    pub program: &'static str,
    /// Subcommand that runs in place of a node or of [`Flags::command`].
    pub describe: Option<Describe>,
    /// Values in force, from all sources.
    pub flags: Flags,
    /// Values in force for the certificates of nodes.
    pub node_trust: NodeTrustFlags,
    /// Values in force for the limits of requests.
    pub limits: LimitFlags,
    /// Value in force for repairs.
    pub repair: RepairFlags,
    pub(crate) proxies: Proxies,
    pub(crate) history: HistoryFlags,
    /// Source of each value. Empty for subcommands that read only their own flags.
    pub settings: Settings,
    /// Further settings of `server etcd`; `None`: the program runs with its own flags.
    pub etcd: Option<EtcdSettings>,
    /// `server recover` may give up damaged data.
    pub salvage: bool,
    /// The directories from which a salvage takes what its own lacks. Unstable.
    #[doc(hidden)]
    pub other_directories: Vec<PathBuf>,
    /// Files with the secret keys for `server restore`.
    pub key_files: Vec<PathBuf>,
    /// Whether the cluster that `server recover` or `server restore` makes supersedes the old one. Unstable.
    #[doc(hidden)]
    pub succession: Succession,
    /// The data directory of `server resume`, which runs in place of a node. Unstable.
    #[doc(hidden)]
    pub resume: Option<PathBuf>,
}

impl Invocation {
    /// Reads the arguments (the first is the program's name), the environment and the configuration file.
    ///
    /// # Errors
    /// When a source is invalid, and also for `--help` and `--version`: [`clap::Error::exit`] prints and
    /// exits correctly in all cases.
    pub fn read(arguments: Vec<OsString>, variables: &Variables) -> Result<Invocation, clap::Error> {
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
            let (settings, etcd) = etcd::read(arguments, variables)?;
            let mut invocation = Invocation::of(program, settings.flags()?, settings)?;
            invocation.node_trust.etcd = Some(etcd.ports.clone().into());
            invocation.etcd = Some(etcd);
            return Ok(invocation);
        }
        let line = double_dashes(arguments);
        let typed = grammar(program).try_get_matches_from(&line);
        let typed = typed.map_err(|error| help::NODE.apply(error, &grammar(program), &line))?;
        let describes = typed.subcommand_name().is_some_and(Describe::has_subcommand);
        let describe = describes.then(|| Describe::from_arg_matches(&typed));
        let read = |typed, fallback| -> Result<_, clap::Error> {
            let settings = Settings::read(typed, variables, fallback).map_err(|error| {
                clap::Error::raw(ErrorKind::InvalidValue, hide_passwords(&format!("{error}\n")))
            })?;
            Ok((settings.flags()?, settings))
        };
        let (mut flags, settings) = match typed.subcommand() {
            None => read(&typed, None)?,
            Some(("config", typed)) => read(
                typed,
                Some(Path::new(INSTALLED_FILE)).filter(|file| file.exists()),
            )?,
            Some(_) => (Flags::from_arg_matches(&typed)?, Settings::default()),
        };
        // This hidden flag is no setting.
        flags.stop_with_input = typed.get_flag("stop_with_input");
        if typed
            .subcommand_matches("dev")
            .is_some_and(|dev| !dev.get_flag(VERBOSE_FLAG))
        {
            flags.log.log_level = LogLevel::Warn;
        }
        let recover = typed.subcommand_matches("recover");
        let supersedes = match typed.subcommand() {
            Some(("recover", recover)) => !recover.get_flag(DRILL_FLAG),
            Some(("restore", restore)) => restore.get_flag(SUPERSEDE_FLAG),
            Some(_) | None => false,
        };
        Ok(Invocation {
            succession: match supersedes {
                true => Succession::Superseding,
                false => Succession::Independent,
            },
            resume: paths(typed.subcommand_matches(RESUME), DATA_DIR_FLAG).pop(),
            describe: describe.transpose()?,
            salvage: recover.is_some_and(|recover| recover.get_flag(SALVAGE_FLAG)),
            other_directories: paths(recover, WITH_FLAG),
            key_files: paths(typed.subcommand_matches("restore"), KEY_FILE_FLAG),
            ..Invocation::of(program, flags, settings)?
        })
    }

    /// Adds the groups of flags beside `flags`.
    fn of(
        program: &'static str,
        mut flags: Flags,
        mut settings: Settings,
    ) -> Result<Invocation, clap::Error> {
        small_volume::fit(&mut flags, &mut settings);
        let proxies: Proxies = settings.flags()?;
        settings.warnings.extend(proxies.warning());
        Ok(Invocation {
            program,
            describe: None,
            flags,
            node_trust: settings.flags()?,
            limits: settings.flags()?,
            repair: settings.flags()?,
            proxies,
            history: settings.flags()?,
            settings,
            etcd: None,
            salvage: false,
            other_directories: Vec::new(),
            key_files: Vec::new(),
            succession: Succession::Independent,
            resume: None,
        })
    }

    /// Derives the settings of a node, like [`Config::from_flags`] but from all flags.
    ///
    /// # Errors
    /// When required flags are missing, or flags are malformed or contradict each other.
    pub fn config(&self) -> Result<Config, ConfigError> {
        Config::with_trust(&self.flags, &self.node_trust)
    }
}

fn paths(subcommand: Option<&clap::ArgMatches>, flag: &str) -> Vec<PathBuf> {
    let paths = subcommand.and_then(|subcommand| subcommand.get_many(flag));
    paths.into_iter().flatten().cloned().collect()
}

/// All flags and subcommands, for the parser, completions and manual pages.
pub(crate) fn grammar(program: &'static str) -> clap::Command {
    let file = Arg::new(settings::FILE_FLAG)
        .long(settings::FILE_FLAG)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help_heading(None)
        .display_order(0)
        .help(CONFIG_HELP);
    let switch = |name, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let (salvage, drill) = (switch(SALVAGE_FLAG, SALVAGE_HELP), switch(DRILL_FLAG, DRILL_HELP));
    let with = Arg::new(WITH_FLAG)
        .long(WITH_FLAG)
        .value_name("DIR")
        .value_parser(value_parser!(PathBuf))
        .action(ArgAction::Append)
        .requires(SALVAGE_FLAG)
        .help(WITH_HELP);
    let key_file = Arg::new(KEY_FILE_FLAG)
        .long(KEY_FILE_FLAG)
        .value_name("KEY_FILE")
        .value_parser(value_parser!(PathBuf))
        .action(ArgAction::Append)
        .help(KEY_FILE_HELP);
    let data_dir = Arg::new(DATA_DIR_FLAG)
        .long(DATA_DIR_FLAG)
        .value_name("DIR")
        .value_parser(value_parser!(PathBuf))
        .required(true)
        .help("Data directory of the fenced node");
    let describe = Describe::augment_subcommands(clap::Command::new(program).next_display_order(None));
    let node = all_flags().name(program);
    let examples = node.get_after_help().map(ToString::to_string).unwrap_or_default();
    node.after_help(examples.replace("    server ", &format!("    {program} ")))
        .arg(&file)
        .subcommand(clap::Command::new(RESUME).about(RESUME_ABOUT).arg(data_dir))
        .subcommand(etcd::grammar())
        .subcommands(describe.get_subcommands())
        .mut_subcommand("dev", |dev| dev.arg(switch(VERBOSE_FLAG, VERBOSE_HELP)))
        .mut_subcommand("recover", |recover| recover.args([drill, salvage, with]))
        .mut_subcommand("restore", |restore| {
            restore.args([switch(SUPERSEDE_FLAG, SUPERSEDE_HELP), key_file])
        })
        .mut_subcommand("config", |config| config.arg(file).args(settings::definitions()))
}
