//! Merges the sources of settings in this order: flag, environment variable, configuration file, default.
//!
//! Names and parsers come from [`Flags`], so a new flag is also a variable and a key of the file.

mod unknown_variables;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::num::ParseIntError;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches};
use thiserror::Error;

use super::{Flags, etcd_variables, file};

/// Environment variables by name.
pub(crate) type Variables = BTreeMap<OsString, OsString>;

/// Beginning of the names of all variables of the server.
pub(crate) const VARIABLE_PREFIX: &str = "RAFTKV_";

/// Flag that names the configuration file.
pub(super) const FILE_FLAG: &str = "config";

/// Settings that exclude each other. A source with one of them overrides both in later sources.
const ALTERNATIVES: [&str; 2] = ["peers", "join"];

/// Origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Flag,
    Variable(String),
    File {
        path: PathBuf,
        line: usize,
    },
    /// The translation of this setting of etcd.
    Etcd(String),
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Flag => to.write_str("flag"),
            Source::Variable(name) => write!(to, "variable {name}"),
            Source::File { path, line } => write!(to, "{}:{line}", path.display()),
            Source::Etcd(origin) => to.write_str(origin),
            Source::Default => to.write_str("default"),
        }
    }
}

/// An unusable variable or configuration file.
#[derive(Debug, Error)]
pub(super) enum SettingsError {
    #[error("failed to read the configuration file {path:?} (--config, RAFTKV_CONFIG): {source}")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{at}: {problem}")]
    Invalid { at: Source, problem: String },
}

/// A setting and its origin.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// Name of the flag without dashes in front.
    pub(crate) name: String,
    /// Empty if the setting is not set, and its default is not a constant.
    pub(crate) values: Vec<OsString>,
    pub(crate) source: Source,
}

impl Setting {
    fn arguments(&self) -> impl Iterator<Item = OsString> {
        let flag = OsString::from(format!("--{}", self.name));
        let argument = move |value: &OsString| [flag.as_os_str(), value].join(OsStr::new("="));
        self.values.iter().map(argument)
    }

    /// Parses this setting alone, so that an error can name its source.
    fn check(&self, definition: &Arg) -> Result<(), SettingsError> {
        let name = &self.name;
        let problem = if self.values.is_empty() || self.values.iter().any(|value| value.is_empty()) {
            // Usually a gap in a template. Ignoring it could disable permissions or split a cluster.
            format!("{name} is empty: set a value, or remove the setting")
        } else if let Err(error) = parse(self.arguments()) {
            let choices = definition.get_possible_values();
            let choices: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
            let reason = match error.source() {
                Some(reason) if reason.is::<ParseIntError>() => {
                    "expected a whole number without a unit or sign".to_owned()
                }
                Some(reason) => reason.to_string(),
                None if choices.is_empty() => error.kind().to_string(),
                None => format!("expected one of {}", choices.join(", ")),
            };
            format!("invalid value {:?} for {name}: {reason}", self.text())
        } else {
            return Ok(());
        };
        let at = self.source.clone();
        Err(SettingsError::Invalid { at, problem })
    }

    /// The values, separated by commas.
    pub(crate) fn text(&self) -> String {
        self.values.join(OsStr::new(",")).to_string_lossy().into_owned()
    }
}

/// The text and the source of each setting of a node, in the order of the help.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) all: Vec<Setting>,
    /// Variables that begin with `RAFTKV_` and resemble no setting.
    pub(crate) unknown_variables: Vec<String>,
    /// Descriptions of other variables that have no effect.
    pub(crate) warnings: Vec<String>,
}

impl Sources {
    /// Reads all sources. The file `fallback` is used if flags and variables name neither a file nor a node.
    pub(super) fn read(
        typed: &ArgMatches,
        variables: &Variables,
        fallback: Option<&Path>,
    ) -> Result<Sources, SettingsError> {
        etcd_variables::refuse_protections(variables)?;
        let definitions = definitions();
        let flags: Vec<_> = definitions
            .iter()
            .filter_map(|flag| of_flag(flag, typed))
            .collect();
        let mut set: Vec<_> = definitions
            .iter()
            .filter_map(|flag| of_variable(flag, variables))
            .collect();
        let has = |source: &[Setting], name| {
            source
                .iter()
                .any(|setting| setting.name == name && !setting.text().is_empty())
        };
        let named = variables
            .get(OsStr::new(&variable(FILE_FLAG)))
            .filter(|path| !path.is_empty());
        let path = typed
            .get_one::<PathBuf>(FILE_FLAG)
            .map(PathBuf::as_path)
            .or(named.map(Path::new))
            .or(fallback.filter(|_| !has(&flags, "id") && !has(&set, "id")));
        let file = path.map_or(Ok(Vec::new()), |path| file::read(path, &definitions))?;
        let has_tls = [&flags, &set, &file].iter().any(|source| has(source, "tls-cert"));
        // With neither of these, each node of a cluster would found one of its own.
        let has_cluster = [&flags, &set, &file]
            .iter()
            .any(|source| ALTERNATIVES.iter().any(|name| has(source, name)));
        let is_needed =
            |name: &str| needs_value(name, has_tls) || (ALTERNATIVES.contains(&name) && !has_cluster);
        let is_unset = |setting: &mut Setting| setting.text().is_empty() && !is_needed(&setting.name);
        let unset: Vec<_> = set.extract_if(.., is_unset).collect();
        let warnings = unset
            .iter()
            .map(|setting| format!("the {} is empty and counts as not set", setting.source));
        let sources = [flags, set, file];
        let all = definitions.iter().map(|definition| select(definition, &sources));
        Ok(Sources {
            all: all.collect::<Result<_, _>>()?,
            unknown_variables: unknown_variables::find(&known_variables(&definitions), variables)?,
            warnings: warnings.collect(),
        })
    }

    /// Completes the translated settings of etcd. Variables of raftkv set what etcd has no flag for, and override
    /// its `defaults`. They cannot change the identity, addresses or TLS of the node.
    pub(super) fn of_etcd(
        translated: Vec<Setting>,
        defaults: Vec<Setting>,
        variables: &Variables,
    ) -> Result<Sources, SettingsError> {
        let definitions = definitions();
        let is_of_etcd = |setting: &Setting| {
            let names = ["id", "data-dir", "http", "probes", "listen", "peers", "join"];
            names.contains(&&*setting.name)
                || ["advertise", "tls-"]
                    .iter()
                    .any(|start| setting.name.starts_with(start))
        };
        let set = definitions.iter().filter_map(|flag| of_variable(flag, variables));
        let set = set.filter(|setting| !setting.text().is_empty() || needs_value(&setting.name, false));
        let (unused, set): (Vec<_>, Vec<_>) = set.partition(is_of_etcd);
        // The file has no effect here, but the image names one.
        let path = variables.get(OsStr::new(&variable(FILE_FLAG)));
        let file = path.and_then(|path| file::read(Path::new(path), &definitions).ok());
        refuse_protections(unused.iter().chain(file.iter().flatten()))?;
        let warnings = unused
            .iter()
            .map(|setting| format!("the {} is ignored: use the flags of etcd", setting.source));
        let sources = [translated, set, defaults];
        let all = definitions.iter().map(|definition| select(definition, &sources));
        Ok(Sources {
            all: all.collect::<Result<_, _>>()?,
            unknown_variables: unknown_variables::find(&known_variables(&definitions), variables)?,
            warnings: warnings.collect(),
        })
    }

    pub(super) fn flags(&self) -> Result<Flags, clap::Error> {
        Flags::from_arg_matches(&parse(self.explicit().flat_map(Setting::arguments))?)
    }

    /// Describes each value from a variable or the file, such as `--id n1 (variable RAFTKV_ID)`. Errors name
    /// flags, and these lines show where to correct them.
    pub(crate) fn beyond_flags(&self) -> impl Iterator<Item = String> {
        let others = self.explicit().filter(|setting| setting.source != Source::Flag);
        others.map(|setting| format!("--{} {} ({})", setting.name, setting.text(), setting.source))
    }

    /// Returns whether a flag, a variable or the file gives this setting a value, even the default one.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.explicit().any(|setting| setting.name == name)
    }

    fn explicit(&self) -> impl Iterator<Item = &Setting> {
        self.all
            .iter()
            .filter(|setting| setting.source != Source::Default)
    }
}

/// The flags that are settings. Each has a long name and takes a value.
pub(super) fn definitions() -> Vec<Arg> {
    let flags = Flags::command();
    flags
        .get_arguments()
        .filter(|flag| !flag.is_hide_set())
        .cloned()
        .collect()
}

pub(super) fn name_of(definition: &Arg) -> &str {
    definition.get_long().expect("each setting has a long flag")
}

pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<ArgMatches, clap::Error> {
    Flags::command().try_get_matches_from(std::iter::once("server".into()).chain(arguments))
}

fn variable(name: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

fn of_flag(definition: &Arg, typed: &ArgMatches) -> Option<Setting> {
    let id = definition.get_id().as_str();
    let values = typed.get_raw(id)?;
    (typed.value_source(id)? == ValueSource::CommandLine).then(|| Setting {
        name: name_of(definition).to_owned(),
        values: values.map(OsString::from).collect(),
        source: Source::Flag,
    })
}

fn of_variable(definition: &Arg, variables: &Variables) -> Option<Setting> {
    let variable = variable(name_of(definition));
    Some(Setting {
        name: name_of(definition).to_owned(),
        values: vec![variables.get(OsStr::new(&variable))?.clone()],
        source: Source::Variable(variable),
    })
}

/// Returns whether an empty variable is an error. Without these settings a node would serve an empty store,
/// or admit clients that it should refuse.
fn needs_value(name: &str, has_tls: bool) -> bool {
    matches!(name, "data-dir" | "access") || (has_tls && name.starts_with("tls-"))
}

/// Takes a setting from the first source that has it or its alternative.
fn select(definition: &Arg, sources: &[Vec<Setting>]) -> Result<Setting, SettingsError> {
    let name = name_of(definition);
    let decides = |other: &Setting| {
        other.name == name || (ALTERNATIVES.contains(&name) && ALTERNATIVES.contains(&other.name.as_str()))
    };
    let source = sources.iter().find(|source| source.iter().any(decides));
    match source.and_then(|source| source.iter().find(|setting| setting.name == name)) {
        Some(setting) if setting.source == Source::Flag => Ok(setting.clone()),
        Some(setting) => setting.check(definition).map(|()| setting.clone()),
        None => Ok(Setting {
            name: name.to_owned(),
            values: definition
                .get_default_values()
                .iter()
                .map(OsString::from)
                .collect(),
            source: Source::Default,
        }),
    }
}

fn known_variables(definitions: &[Arg]) -> Vec<String> {
    let names = definitions.iter().map(name_of).chain([FILE_FLAG]);
    names.map(variable).collect()
}

/// Refuses the settings that would protect a node with its own flags, among those that `server etcd` ignores.
fn refuse_protections<'a>(mut ignored: impl Iterator<Item = &'a Setting>) -> Result<(), SettingsError> {
    match ignored.find(|setting| setting.name == "access" || setting.name.starts_with("tls-")) {
        None => Ok(()),
        Some(setting) => Err(SettingsError::Invalid {
            at: setting.source.clone(),
            problem: format!(
                "{} does not protect a node of the subcommand `etcd`: remove it, and use the settings of etcd",
                setting.name
            ),
        }),
    }
}

#[cfg(test)]
mod tests;
