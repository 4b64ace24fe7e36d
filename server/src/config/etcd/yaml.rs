//! The file of `--config-file`. Its keys are the names of the flags, except in a few sections.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::sources::{Given, Value};
use super::{InvalidEtcdSetting, table};
use crate::config::file::read_text;

const CLIENTS: &str = "client-transport-security";
const PEERS: &str = "peer-transport-security";
const SECTIONS: [&str; 4] = [CLIENTS, PEERS, "socket-options", "discovery-config"];

pub(super) fn read(path: &Path) -> Result<Given, InvalidEtcdSetting> {
    let given = read_text(path)
        .map_err(|error| error.to_string())
        .and_then(|text| parse(&text));
    given.map_err(|problem| InvalidEtcdSetting(format!("{} (--config-file): {problem}", path.display())))
}

pub(super) fn parse(text: &str) -> Result<Given, String> {
    let text = text.trim_start_matches('\u{feff}');
    let documents = YamlLoader::load_from_str(text).map_err(|error| format!("invalid YAML: {error}"))?;
    let mut given = Given::default();
    for (key, value) in entries(documents.first().unwrap_or(&Yaml::Null), "the file")? {
        if !SECTIONS.contains(&key) {
            add(&mut given, &key.replace("catch-up", "catchup"), key, value)?;
            continue;
        }
        for (inner, value) in entries(value, key)? {
            let (name, origin) = (flag_in(key, inner), format!("{key}.{inner}"));
            if [CLIENTS, PEERS].contains(&key) && table::find(&name).is_none() {
                return Err(format!(
                    "{origin} is no security setting of etcd: correct or remove it"
                ));
            }
            add(&mut given, &name, &origin, value)?;
        }
    }
    Ok(given)
}

/// Name of the flag for a key of a section.
fn flag_in(section: &str, key: &str) -> String {
    match (section, key) {
        // Both select client certificates by a name, which is refused.
        (CLIENTS, "allowed-cn" | "allowed-hostname") => "client-cert-allowed-hostname".to_owned(),
        (CLIENTS | PEERS, "skip-client-san-verification") => format!("peer-{key}"),
        (PEERS, "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        (PEERS, _) => format!("peer-{key}"),
        ("socket-options", _) => format!("socket-{key}"),
        ("discovery-config", _) => format!("discovery-{key}"),
        _ => key.to_owned(),
    }
}

fn entries<'a>(mapping: &'a Yaml, what: &str) -> Result<Vec<(&'a str, &'a Yaml)>, String> {
    let entries = match mapping {
        Yaml::Null => Some(Vec::new()),
        Yaml::Hash(mapping) => mapping
            .iter()
            .map(|(key, value)| Some((key.as_str()?, value)))
            .collect(),
        _ => None,
    };
    entries.ok_or_else(|| format!("{what} must consist of lines like `key: value`"))
}

fn add(given: &mut Given, name: &str, key: &str, value: &Yaml) -> Result<(), String> {
    let Some(flag) = table::find(name) else {
        given.warnings.push(format!(
            "the key {key} of --config-file matches no flag of etcd and is ignored"
        ));
        return Ok(());
    };
    let text = text(value).ok_or_else(|| format!("{key} must be a single value or a list"))?;
    // etcd reads YAML 1.1, which has more words for booleans.
    let text = match text.to_lowercase().as_str() {
        "" => return Ok(()),
        "y" | "yes" | "on" if flag.is_switch => "true",
        "n" | "no" | "off" if flag.is_switch => "false",
        _ => &text,
    };
    given.set(Value::new(flag, text, format!("the key {key} of --config-file")).map_err(|error| error.0)?);
    Ok(())
}

/// Converts a value to the syntax of a flag.
fn text(value: &Yaml) -> Option<String> {
    match value {
        Yaml::Null => Some(String::new()),
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(switch) => Some(switch.to_string()),
        Yaml::Array(items) => Some(items.iter().map(text).collect::<Option<Vec<_>>>()?.join(",")),
        _ => None,
    }
}
