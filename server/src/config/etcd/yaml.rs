//! The file of `--config-file`. Its keys are the names of the flags, except in a few sections.

mod tree;

use std::path::Path;

use super::sources::{Given, Value};
use super::table::{self, Rule};
use super::{InvalidEtcdSetting, checks};
use crate::config::file::read_text;
use tree::{Place, Tree};

const CLIENTS: &str = "client-transport-security";
const PEERS: &str = "peer-transport-security";

/// The last two are names from etcd's source, which has no other keys for revocation lists.
const SECTIONS: [&str; 6] = [
    CLIENTS,
    PEERS,
    "socket-options",
    "discovery-config",
    "clienttlsinfo",
    "peertlsinfo",
];

/// The keys of `CLIENTS` and `PEERS` with the name of a flag, which begins with `peer-` for `PEERS`.
const SECURITY_KEYS: [&str; 7] = [
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
];

/// Flags that protect a port. etcd ignores their keys outside of the right section, but raftkv applies them if it
/// can: the operator has meant them. Each switch follows the file that it needs.
const PROTECTIONS: [(&str, Option<&str>); 13] = [
    ("cert-file", None),
    ("key-file", None),
    ("trusted-ca-file", None),
    ("client-crl-file", None),
    ("client-cert-auth", Some("trusted-ca-file")),
    ("client-cert-allowed-hostname", Some("trusted-ca-file")),
    ("peer-cert-file", None),
    ("peer-key-file", None),
    ("peer-trusted-ca-file", None),
    ("peer-crl-file", None),
    ("peer-client-cert-auth", Some("peer-trusted-ca-file")),
    ("peer-cert-allowed-cn", Some("peer-cert-file")),
    ("peer-cert-allowed-hostname", Some("peer-cert-file")),
];

pub(super) fn read(path: &Path) -> Result<Given, InvalidEtcdSetting> {
    let given = read_text(path)
        .map_err(|error| error.to_string())
        .and_then(|text| parse(&text));
    given.map_err(|problem| InvalidEtcdSetting(format!("{} (--config-file): {problem}", path.display())))
}

fn parse(text: &str) -> Result<Given, String> {
    let tree = Tree::parse(text).map_err(|error| format!("invalid YAML: {error}"))?;
    let mut file = File {
        tree: &tree,
        given: Given::default(),
        misplaced: Vec::new(),
    };
    for (key, value) in file.entries(0, "the file")? {
        if !SECTIONS.contains(&&*key) {
            let name = key.replace("catch-up", "catchup");
            file.add(&name, is_at_top_level(&name), &key, value)?;
            continue;
        }
        let mut entries = file.entries(value, &key)?;
        if let Some(place) = entries
            .iter()
            .position(|(inner, _)| key == "discovery-config" && inner == "client")
        {
            let (_, client) = entries.remove(place);
            entries.extend(file.entries(client, "discovery-config.client")?);
        }
        for (inner, value) in entries {
            let origin = format!("{key}.{inner}");
            if (&*key, &*inner) == (CLIENTS, "allowed-cn") {
                // It has no flag, and is a check like the one of hosts.
                let names = Value {
                    flag: table::find("client-cert-allowed-hostname").expect("the table has the flag"),
                    text: file.text(&origin, value)?,
                    origin: format!("the key {origin} of --config-file"),
                };
                file.given.client_names = Some(names).filter(|names| !names.text.is_empty());
            } else {
                let (name, is_read) = flag_in(&key, &inner);
                file.add(&name, is_read, &origin, value)?;
            }
        }
    }
    file.finish().map_err(|error| error.0)
}

/// Returns whether etcd reads the key of this flag outside of the sections.
fn is_at_top_level(flag: &str) -> bool {
    let is_of_section = SECURITY_KEYS.contains(&flag.trim_start_matches("peer-"));
    !(is_of_section || flag.contains("-allowed-") || flag.ends_with("-crl-file") || flag == "config-file")
}

/// Name of the flag for a key of a section, and whether etcd reads that key.
fn flag_in(section: &str, key: &str) -> (String, bool) {
    match (section, key) {
        (CLIENTS, "allowed-hostname") => ("client-cert-allowed-hostname".to_owned(), true),
        (CLIENTS | PEERS, "skip-client-san-verification") => (format!("peer-{key}"), true),
        (PEERS, "allowed-cn" | "allowed-hostname") => (format!("peer-cert-{key}"), true),
        (PEERS, _) => (format!("peer-{key}"), SECURITY_KEYS.contains(&key)),
        (CLIENTS, _) => (key.to_owned(), SECURITY_KEYS.contains(&key)),
        ("clienttlsinfo", "crlfile") => ("client-crl-file".to_owned(), true),
        ("peertlsinfo", "crlfile") => ("peer-crl-file".to_owned(), true),
        ("socket-options", _) => (format!("socket-{key}"), true),
        ("discovery-config", _) => (format!("discovery-{key}"), true),
        _ => (String::new(), false),
    }
}

struct File<'a> {
    tree: &'a Tree,
    given: Given,
    /// Values of [`PROTECTIONS`] at places where etcd ignores them.
    misplaced: Vec<Value>,
}

impl File<'_> {
    /// The entries of a mapping. etcd ignores the case of keys.
    fn entries(&self, mapping: Place, what: &str) -> Result<Vec<(String, Place)>, String> {
        let entries = self.tree.entries(mapping);
        let entries = entries.ok_or_else(|| format!("{what} must consist of lines like `key: value`"))?;
        Ok(entries
            .into_iter()
            .map(|(key, value)| (key.to_lowercase(), value))
            .collect())
    }

    fn text(&self, key: &str, value: Place) -> Result<String, String> {
        let text = self.tree.text(value);
        text.ok_or_else(|| format!("{key} must be a single value or a list"))
    }

    fn add(&mut self, name: &str, is_read: bool, key: &str, value: Place) -> Result<(), String> {
        let is_protection = PROTECTIONS.iter().any(|(flag, _)| *flag == name);
        let origin = format!("the key {key} of --config-file");
        let Some(flag) = table::find(name).filter(|_| is_read || is_protection) else {
            self.ignore(&origin);
            return Ok(());
        };
        let value = self.text(key, value).and_then(|text| {
            // etcd reads YAML 1.1, which has more words for booleans.
            let text = match text.to_lowercase().as_str() {
                "" => return Ok(None),
                "y" | "yes" | "on" if flag.is_switch => "true",
                "n" | "no" | "off" if flag.is_switch => "false",
                _ => &text,
            };
            Value::new(flag, text, origin.clone())
                .map(Some)
                .map_err(|error| error.0)
        });
        match value {
            Ok(Some(value)) if is_read => self.given.set(value),
            Ok(value) => self.misplaced.extend(value),
            // The version of etcd may not know the key.
            Err(_) if !is_read || matches!(flag.rule, Rule::Ignored(_) | Rule::Missing(..)) => {
                self.ignore(&origin)
            }
            Err(problem) => return Err(problem),
        }
        Ok(())
    }

    fn ignore(&mut self, origin: &str) {
        let warning = format!("{origin} is ignored: etcd has no such setting in that place");
        self.given.warnings.push(warning);
    }

    /// Applies the misplaced values, unless the right place has the setting too. One that lacks its file is ignored, or
    /// refused if it is a check.
    fn finish(mut self) -> Result<Given, InvalidEtcdSetting> {
        let misplaced = std::mem::take(&mut self.misplaced);
        for (name, needed) in PROTECTIONS {
            for value in misplaced.iter().filter(|value| value.flag.name == name) {
                let has = |flag| self.given.values.contains_key(flag);
                if has(name) {
                    self.ignore(&value.origin);
                } else if !needed.map_or_else(|| Path::new(&value.text).exists(), has) {
                    let cause = format!("etcd ignores it in that place: move it into {CLIENTS} or {PEERS}");
                    checks::refuse([value], &cause)?;
                    self.ignore(&value.origin);
                } else {
                    let warning = format!("{} applies, although etcd ignores it in that place", value.origin);
                    self.given.warnings.push(warning);
                    self.given.set(value.clone());
                }
            }
        }
        Ok(self.given)
    }
}
