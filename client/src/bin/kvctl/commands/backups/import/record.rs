//! The fields of one record of the input.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftkv_client::LeaseId;
use raftkv_protocol::{MAX_TTL_MS, parse_duration};
use serde_json::{Map, Value};

use super::objects::number;
use super::source::Source;
use crate::commands::backups::export::TTL;

type Fields = Map<String, Value>;

/// Key to import.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    /// Time to live; zero if it had passed when the key was listed.
    pub(super) ttl: Option<Duration>,
    pub(super) lease: Option<LeaseId>,
}

impl Record {
    /// Parses a record and removes the fields that it uses.
    pub(super) fn take(fields: &mut Fields, source: Source) -> Result<Record, String> {
        // These values mean "none". Redis writes a ttl of -1.
        fields.retain(|name, value| match name.as_str() {
            "flags" | "lease" if *value == 0 || *value == "0" => false,
            "ttl" if matches!(number(value), Some(0.0 | -1.0)) => false,
            _ => !value.is_null(),
        });
        let missing = match fields.contains_key("Key") {
            true => {
                "it has Key, like an answer of Consul's HTTP API; import the output of `consul kv export` instead"
            }
            false => "it has neither key nor key_base64",
        };
        let key = take_bytes(fields, "key", source)?.ok_or(missing)?;
        if key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        // etcd omits an empty value.
        let value = take_bytes(fields, "value", source)?.or((source == Source::Etcd).then(Bytes::new));
        Ok(Record {
            key,
            value: value.ok_or("it has neither value nor value_base64")?,
            ttl: take_ttl(fields)?,
            lease: take_valid(fields, "lease", lease),
        })
    }
}

/// Takes a field in the encoding of the source, or in base64 under the name with the suffix `_base64`.
pub(super) fn take_bytes(fields: &mut Fields, name: &str, source: Source) -> Result<Option<Bytes>, String> {
    let base64_name = format!("{name}_base64");
    let bytes = match (fields.remove(name), fields.remove(&base64_name)) {
        (None, None) => return Ok(None),
        (Some(Value::String(text)), None) if source.encoded_fields().contains(&name) => STANDARD
            .decode(text)
            .map_err(|_| format!("its {name} is not base64; for plain text use --format raftkv")),
        (Some(Value::String(text)), None) => Ok(text.into_bytes()),
        (None, Some(Value::String(text))) => STANDARD
            .decode(text)
            .map_err(|error| format!("{base64_name} is not base64: {error}")),
        (Some(_), Some(_)) => Err(format!("it has both {name} and {base64_name}")),
        (Some(_), None) | (None, Some(_)) => Err(format!("its {name} is not a string")),
    };
    Ok(Some(bytes?.into()))
}

fn take_ttl(fields: &mut Fields) -> Result<Option<Duration>, String> {
    if let Some(value) = fields.remove(TTL) {
        let invalid = || format!("its {TTL} is not a number of seconds from 0.001 to 100 years");
        return ttl(&value).map(Some).ok_or_else(invalid);
    }
    let remaining = |value: &Value| ttl(value).or((number(value) == Some(0.0)).then_some(Duration::ZERO));
    Ok(take_valid(fields, "remaining_seconds", remaining).or_else(|| take_valid(fields, "ttl", ttl)))
}

/// Takes a field if it can be parsed. Otherwise it stays, and is reported as unused.
fn take_valid<T>(fields: &mut Fields, name: &str, parse: impl Fn(&Value) -> Option<T>) -> Option<T> {
    let parsed = parse(fields.get(name)?)?;
    fields.remove(name);
    Some(parsed)
}

/// Parses a number of seconds, or a duration with units.
fn ttl(value: &Value) -> Option<Duration> {
    let ttl = match number(value) {
        Some(seconds) => Duration::try_from_secs_f64(seconds).ok()?,
        None => parse_duration(value.as_str()?).ok()?,
    };
    (Duration::from_millis(1)..=Duration::from_millis(MAX_TTL_MS))
        .contains(&ttl)
        .then_some(ttl)
}

/// Parses the hexadecimal id of raftkv, or the number of etcd, which jq may have rounded.
fn lease(value: &Value) -> Option<LeaseId> {
    let number = value.as_i64().or_else(|| Some(value.as_f64()? as i64));
    let id = match number {
        Some(number) => LeaseId(number.cast_unsigned()),
        None => {
            let text = value.as_str()?;
            // The JSON gateway of etcd writes up to 19 decimal digits, possibly with a sign.
            let decimal = |_| text.parse().map(|number: i64| LeaseId(number.cast_unsigned()));
            text.parse().or_else(decimal).ok()?
        }
    };
    (id.0 != 0).then_some(id)
}
