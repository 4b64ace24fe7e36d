//! The configuration file: TOML without tables, with the names of the flags as keys.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use clap::error::ContextKind;
use clap::{Arg, ArgAction, ValueHint};
use toml::de::{DeArray, DeTable, DeValue};

use super::sources::{self, Setting, SettingsError, Source, name_of};

const MAX_BYTES: u64 = 1 << 20;

/// The flags that take their list as one value with commas. The others that take a list can be repeated.
const ADDRESS_LISTS: [&str; 5] = ["http", "probes", "listen", "join", "advertise-http"];

/// Reads the settings of a file. Relative paths in it start at the directory of the file.
pub(super) fn read(path: &Path, definitions: &[Arg]) -> Result<Vec<Setting>, SettingsError> {
    let text = read_text(path).map_err(|source| SettingsError::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    let source = |offset: usize| Source::File {
        path: path.to_owned(),
        line: 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count(),
    };
    let table = DeTable::parse(&text).map_err(|error| SettingsError::Invalid {
        at: source(error.span().map_or(0, |span| span.start)),
        problem: format!(
            "invalid TOML: {}; write each setting once, like id = \"node1\"",
            error.message()
        ),
    })?;
    let directory = path.parent().unwrap_or(path);
    let mut settings = Vec::new();
    for (key, value) in table.get_ref() {
        let (name, source) = (key.get_ref().to_string(), source(key.span().start));
        let definition = definitions.iter().find(|definition| name_of(definition) == name);
        let values = match (definition, value.get_ref()) {
            (_, DeValue::Table(_)) => Err(format!("{name} is a table: write all settings at the top level")),
            (Some(definition), value) => values(definition, value, directory),
            (None, _) => Err(unknown_key(&name)),
        };
        match values {
            Ok(values) => settings.push(Setting { name, values, source }),
            Err(problem) => return Err(SettingsError::Invalid { at: source, problem }),
        }
    }
    Ok(settings)
}

pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(io::Error::other("the file is larger than 1 MiB"));
    }
    let text = raftkv_tls::text::decode(&bytes)?;
    if text.contains('\r') && !text.contains('\n') {
        return Err(io::Error::other(
            "the lines end in CR alone: save the file with LF or CRLF",
        ));
    }
    Ok(text)
}

/// Converts a TOML value to the values of a flag.
fn values(definition: &Arg, value: &DeValue<'_>, directory: &Path) -> Result<Vec<OsString>, String> {
    let name = name_of(definition);
    let is_path = definition.get_value_hint() == ValueHint::AnyPath;
    let is_switch = definition.get_value_parser().type_id() == TypeId::of::<bool>();
    let single = |value: &DeValue<'_>| match value {
        DeValue::String(text) if is_path && !text.is_empty() => Ok(directory.join(&**text).into()),
        DeValue::String(text) => Ok(OsString::from(&**text)),
        DeValue::Boolean(value) if is_switch => Ok(value.to_string().into()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string().into())
            .map_err(|error| format!("invalid value for {name}: {error}")),
        other => Err(format!(
            "{name} has the type {}: write a string or an integer",
            other.type_str()
        )),
    };
    let each = |items: &DeArray<'_>| -> Result<Vec<_>, _> {
        items.iter().map(|item| single(item.get_ref())).collect()
    };
    match (value, definition.get_action()) {
        (DeValue::Array(items), ArgAction::Append) => each(items),
        (DeValue::Array(items), _) if ADDRESS_LISTS.contains(&name) => {
            Ok(vec![each(items)?.join(OsStr::new(","))])
        }
        _ => Ok(vec![single(value)?]),
    }
}

fn unknown_key(key: &str) -> String {
    let error = sources::parse([format!("--{key}").into()]).err();
    match error
        .as_ref()
        .and_then(|error| error.get(ContextKind::SuggestedArg))
    {
        Some(flag) => format!(
            "unknown setting {key:?}: did you mean {}?",
            flag.to_string().trim_start_matches('-')
        ),
        None => format!("unknown setting {key:?}: the keys are the names of the flags in --help"),
    }
}
