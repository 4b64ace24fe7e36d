//! Translates the settings of etcd into those of raftkv, for `server etcd` and the program name `etcd`.
//!
//! ```text
//! table.rs      the rule for each flag of etcd 3.4 to 3.7
//! sources.rs    reads flags and variables
//! yaml.rs       reads the file of --config-file
//! translate.rs  applies the rules
//! checks.rs     the checks of certificates, which are never ignored
//! numbers.rs    numbers and durations
//! ports.rs      rules for connections that no flag of raftkv expresses
//! auth_token.rs the expiry of tokens
//! urls.rs       lists of URLs, and --initial-cluster
//! ```

mod auth_token;
mod checks;
mod numbers;
mod ports;
mod sources;
mod table;
#[cfg(test)]
mod tests;
mod translate;
mod urls;
mod yaml;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use raftkv_protocol::NodeName;

use super::{EtcdMetrics, Sources, Variables, hide_passwords};
pub(crate) use ports::{EtcdPorts, SelfSigned};

/// Name of the program and of the subcommand.
pub(super) const NAME: &str = "etcd";

/// The subdirectory of etcd's data directory that holds the files of raftkv.
pub(crate) const SUBDIRECTORY: &str = "raftkv";

const MAX_NAME_BYTES: usize = 255;

const ABOUT: &str = "Run a node with the flags, ETCD_* variables and YAML file of etcd 3.4 to 3.7";

/// A setting of etcd that is invalid or not supported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InvalidEtcdSetting(pub(crate) String);

/// The settings of etcd that have no equivalent among the flags.
#[derive(Clone, Debug)]
pub(crate) struct EtcdSettings {
    /// etcd's `--data-dir`.
    pub(crate) data_dir: PathBuf,
    /// etcd's `--wal-dir`.
    pub(crate) wal_dir: Option<PathBuf>,
    /// `--initial-cluster-state` is `existing`.
    pub(crate) is_existing: bool,
    /// `--force-new-cluster` is set.
    pub(crate) forces_new_cluster: bool,
    /// One line for each setting that has no effect.
    pub(crate) notes: Vec<String>,
    /// No setting names a usable peer URL, so a member keeps the one that it has.
    pub(crate) keeps_address: bool,
    /// The URLs of `--initial-advertise-peer-urls`.
    pub(crate) peer_urls: Vec<String>,
    /// The members of `--lost-members`: names, ids or peer URLs.
    pub(crate) lost_members: Vec<String>,
    /// `--omit-unsupported` is on.
    pub(crate) omits_unsupported: bool,
    /// Parsed late, because a member ignores it.
    initial_cluster: Option<String>,
    has_peer_tls: bool,
    pub(crate) ports: EtcdPorts,
    pub(crate) metrics: EtcdMetrics,
    /// Cost of bcrypt for new passwords; `None`: the default.
    pub(crate) password_cost: Option<u32>,
    /// The error for a node without data. A member ignores the setting.
    pub(crate) first_start: Option<InvalidEtcdSetting>,
}

/// The name of a member for any name of etcd. The labels of metrics cannot have all characters.
pub(crate) fn member_name(label: &str) -> NodeName {
    let mut name = label.replace(|c: char| c.is_control() || matches!(c, '"' | '\\'), "_");
    if name.len() > MAX_NAME_BYTES {
        let ending = format!("-{:08x}", crc32c::crc32c(label.as_bytes()));
        let end = (0..=MAX_NAME_BYTES - ending.len()).rfind(|end| name.is_char_boundary(*end));
        name.replace_range(end.unwrap_or(0).., &ending);
    }
    NodeName::from(name.as_str())
}

/// Returns the arguments for etcd if the program is called as `etcd`, or with that subcommand.
pub(super) fn arguments(all: &[OsString]) -> Option<&[OsString]> {
    match all {
        [program, rest @ ..] if Path::new(program).ends_with(NAME) => Some(rest),
        [_, subcommand, rest @ ..] if subcommand == NAME => Some(rest),
        _ => None,
    }
}

/// Reads and translates all sources.
pub(super) fn read(
    arguments: &[OsString],
    variables: &Variables,
) -> Result<(Sources, EtcdSettings), clap::Error> {
    let invalid = |error: &dyn std::error::Error| {
        clap::Error::raw(ErrorKind::InvalidValue, hide_passwords(&format!("{error}\n")))
    };
    let flags = sources::flags(arguments)?;
    let mut given = sources::merge(flags, variables).map_err(|error| invalid(&error))?;
    given.system_authorities = ports::system_authorities(variables);
    let translation = translate::translate(given).map_err(|error| invalid(&error))?;
    let settings = Sources::of_etcd(translation.settings, translation.defaults, variables);
    let mut settings = settings.map_err(|error| invalid(&error))?;
    settings.warnings.extend(translation.warnings);
    Ok((settings, translation.rest))
}

/// The flags of etcd, for help, suggestions, completions and manual pages.
pub(super) fn grammar() -> Command {
    let flags = table::flags().map(|flag| {
        let argument = Arg::new(flag.name).long(flag.name).help(flag.rule.description());
        match flag.is_switch {
            true => argument.action(ArgAction::SetTrue),
            false => argument.value_name("VALUE"),
        }
    });
    // Installers parse the first line, which begins with `etcd Version:`.
    let version = format!(
        "Version: {}\nraftkv Version: {}",
        raftkv_etcd::VERSION,
        env!("CARGO_PKG_VERSION")
    );
    let command = Command::new(NAME).about(ABOUT).max_term_width(100);
    command.version(&*version.leak()).args(flags)
}
