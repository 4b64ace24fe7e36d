//! Reads flags and variables by the rules of etcd.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

use super::table::{self, Flag, Rule};
use super::{InvalidEtcdSetting, NAME, checks, grammar, yaml};
use crate::config::{Variables, help};

const PREFIX: &str = "ETCD_";
const FILE_FLAG: &str = "config-file";

/// The value of a flag from any source. That of a switch is `true` or `false`.
#[derive(Clone, Debug)]
pub(super) struct Value {
    pub(super) flag: Flag,
    pub(super) text: String,
    /// The flag, variable or key as the operator wrote it.
    pub(super) origin: String,
}

impl Value {
    pub(super) fn new(flag: Flag, text: &str, origin: String) -> Result<Value, InvalidEtcdSetting> {
        let text = match text {
            _ if !flag.is_switch => text,
            "1" | "t" | "T" | "true" | "True" | "TRUE" => "true",
            "0" | "f" | "F" | "false" | "False" | "FALSE" => "false",
            // etcd takes any value for its former flags, and for the variables of other versions.
            _ if matches!(flag.rule, Rule::Ignored(_) | Rule::Missing(..)) => text,
            _ => {
                return Err(InvalidEtcdSetting(format!(
                    "{origin}: expected true or false, not {text:?}"
                )));
            }
        };
        Ok(Value {
            flag,
            text: text.to_owned(),
            origin,
        })
    }

    pub(super) fn invalid(&self, problem: impl Display) -> InvalidEtcdSetting {
        InvalidEtcdSetting(format!("{}: {problem}", self.origin))
    }
}

/// The values by the names of their flags. None is empty.
#[derive(Debug, Default)]
pub(super) struct Given {
    pub(super) values: BTreeMap<&'static str, Value>,
    pub(super) warnings: Vec<String>,
    /// The allowed common names of clients, for which only the file has a key.
    pub(super) client_names: Option<Value>,
    /// The file with the authorities of the system.
    pub(super) system_authorities: Option<PathBuf>,
}

impl Given {
    /// Replaces an earlier value. An empty one means the default.
    pub(super) fn set(&mut self, value: Value) {
        match value.text.is_empty() {
            true => self.values.remove(value.flag.name),
            false => self.values.insert(value.flag.name, value),
        };
    }
}

/// Reads a command line as Go does: a flag has one dash or two, and its last value counts.
pub(super) fn flags(arguments: &[OsString]) -> Result<Given, clap::Error> {
    let invalid = |problem: String| clap::Error::raw(ErrorKind::InvalidValue, problem + "\n");
    let mut arguments = arguments.iter().map(|argument| {
        argument
            .to_str()
            .ok_or_else(|| invalid(format!("{argument:?} is not UTF-8")))
    });
    let mut given = Given::default();
    while let Some(argument) = arguments.next().transpose()? {
        if argument == "--version=false" || (argument == "--" && arguments.len() == 0) {
            continue;
        }
        let Some(bare) = argument.strip_prefix("--").or(argument.strip_prefix('-')) else {
            return Err(invalid(match argument {
                "gateway" | "grpc-proxy" => {
                    format!(
                        "raftkv has no {argument}: clients can connect to any node, or to a TCP load balancer"
                    )
                }
                _ => format!(
                    "{argument:?} is not a flag; a switch takes its value after =, as in --pre-vote=true"
                ),
            }));
        };
        let (name, text) = bare
            .split_once('=')
            .map_or((bare, None), |(name, text)| (name, Some(text)));
        let Some(flag) = table::find(name) else {
            // clap prints the help, the version, or the most similar flag.
            let dashes = if name == "h" { "-" } else { "--" };
            let line = [NAME.into(), format!("{dashes}{name}").into()];
            let typed = grammar().try_get_matches_from::<_, &OsString>(&line);
            typed.map_err(|error| help::ETCD.apply(error, &grammar(), &line))?;
            continue;
        };
        let text = match text {
            Some(text) => text,
            None if flag.is_switch => "true",
            None => arguments
                .next()
                .ok_or_else(|| invalid(format!("--{name} needs a value")))??,
        };
        given.set(Value::new(flag, text, format!("--{name}")).map_err(|error| invalid(error.0))?);
    }
    Ok(given)
}

/// Adds the variables to the flags, or replaces both by the file of `--config-file`.
pub(super) fn merge(mut given: Given, variables: &Variables) -> Result<Given, InvalidEtcdSetting> {
    let set = variables.iter().filter(|(_, value)| !value.is_empty());
    let set = set.filter_map(|(name, value)| Some((name.to_str()?, value)));
    let set: Vec<_> = set.filter(|(name, _)| name.starts_with(PREFIX)).collect();
    let of_variable = set.iter().find(|(name, _)| *name == variable(FILE_FLAG));
    let of_flag = given
        .values
        .remove(FILE_FLAG)
        .map(|value| OsString::from(value.text));
    if let Some(path) = of_flag.as_ref().or(of_variable.map(|(_, path)| *path)) {
        let mut file = yaml::read(Path::new(path))?;
        let variables = set.iter().filter_map(|(name, text)| {
            let flag = flag_of(name).filter(|flag| flag.name != FILE_FLAG)?;
            Value::new(flag, &text.to_string_lossy(), (*name).to_owned()).ok()
        });
        let unused: Vec<_> = given.values.into_values().chain(variables).collect();
        let is_in_file = |value: &Value| {
            file.values
                .get(value.flag.name)
                .is_some_and(|own| own.text != "false")
        };
        checks::refuse(
            unused.iter().filter(|value| !is_in_file(value)),
            "the file of --config-file replaces all flags and variables: move the setting into that file",
        )?;
        if !unused.is_empty() {
            let unused = Vec::from_iter(unused.into_iter().map(|value| value.origin)).join(", ");
            file.warnings
                .push(format!("as in etcd, the file of --config-file replaces {unused}"));
        }
        return Ok(file);
    }
    for (name, text) in set {
        match flag_of(name) {
            Some(flag) => add_variable(&mut given, flag, name, text)?,
            // Kubernetes sets these for a service whose name begins with `etcd`.
            None if name.split('_').any(|word| matches!(word, "PORT" | "SERVICE")) => {}
            None => given.warnings.push(format!(
                "the variable {name} matches no flag of etcd and is ignored"
            )),
        }
    }
    Ok(given)
}

fn add_variable(given: &mut Given, flag: Flag, name: &str, text: &OsStr) -> Result<(), InvalidEtcdSetting> {
    if let Some(typed) = given.values.get(flag.name) {
        return Err(typed.invalid(format_args!(
            "the variable {name} sets it too: remove one of them"
        )));
    }
    let text = text
        .to_str()
        .ok_or_else(|| InvalidEtcdSetting(format!("{name} is not UTF-8")))?;
    given.set(Value::new(flag, text, name.to_owned())?);
    Ok(())
}

fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

fn flag_of(name: &str) -> Option<Flag> {
    table::flags().find(|flag| variable(flag.name) == name)
}
