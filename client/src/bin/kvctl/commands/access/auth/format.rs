//! Output about users, roles and tokens.

use raftkv_client::{KeySpan, Permission, PermissionKind, RuleSource};
use raftkv_tls::token::Expiry;
use serde_json::{Map, Value, json};
use std::time::{Duration, SystemTime};

use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
pub(super) use crate::output::spans::keys;
use crate::output::table::{Table, columns};
use crate::output::{self, Format};

/// Prints the auth revision after a change.
pub(crate) fn changed(format: Format, revision: u64) -> Result<Outcome, CommandError> {
    output::write_change(&match format {
        Format::Text | Format::Table => format!("auth revision {revision}\n").into_bytes(),
        Format::Json => output::document(&json!({ "auth_revision": revision })),
    })?;
    Ok(Outcome::Done)
}

/// Prints a list as rows, or as the document.
pub(crate) fn listing(
    format: Format,
    header: &[&str],
    rows: Vec<Vec<String>>,
    document: &Value,
) -> Result<Outcome, CommandError> {
    output::write(&match format {
        Format::Text => columns(&rows).into_bytes(),
        Format::Table => {
            let mut table = Table::new(header);
            rows.into_iter().for_each(|row| table.push(row));
            table.take()
        }
        Format::Json => output::document(document),
    })?;
    Ok(Outcome::Done)
}

/// Formats labelled values, one per line.
pub(super) fn facts(facts: Vec<(&str, String)>) -> Vec<u8> {
    let row = |(label, value): (&str, String)| vec![label.to_owned(), value];
    columns(&facts.into_iter().map(row).collect::<Vec<_>>()).into_bytes()
}

/// Formats the name of a user, role or token. It can contain control characters.
pub(crate) fn name(name: &str) -> String {
    escaped(name.as_bytes()).to_string()
}

pub(super) fn names(names: &[String]) -> String {
    match names {
        [] => "-".to_owned(),
        names => name(&names.join(",")),
    }
}

/// Formats seconds since 1970 like the expiry of a token. A time after the year 9999 stays a number.
pub(crate) fn time(seconds: u64) -> String {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds));
    let time = time.and_then(|time| Expiry::at(time).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.to_string())
}

pub(super) fn rules(rules: RuleSource) -> &'static str {
    match rules {
        RuleSource::None => "none: every client may do everything",
        RuleSource::File => "the file of --access",
        _ => "the users of the cluster",
    }
}

pub(super) fn rules_name(rules: RuleSource) -> &'static str {
    match rules {
        RuleSource::None => "none",
        RuleSource::File => "file",
        _ => "users",
    }
}

pub(super) fn kind(kind: PermissionKind) -> &'static str {
    match kind {
        PermissionKind::Read => "read",
        PermissionKind::Write => "write",
        PermissionKind::ReadWrite => "read,write",
    }
}

/// Returns `key`, or `prefix`, or `from` and possibly `to`. All keys have the empty prefix.
pub(super) fn keys_json(span: &KeySpan) -> Map<String, Value> {
    let mut object = Map::new();
    if *span == KeySpan::one(&span.from) {
        output::insert_bytes(&mut object, "key", &span.from);
    } else if *span == KeySpan::prefix(&span.from) {
        output::insert_bytes(&mut object, "prefix", &span.from);
    } else {
        output::insert_bytes(&mut object, "from", &span.from);
        if let Some(to) = &span.to {
            output::insert_bytes(&mut object, "to", to);
        }
    }
    object
}

pub(super) fn permission_json(permission: &Permission) -> Map<String, Value> {
    let mut object = keys_json(&permission.span());
    object.insert("read".to_owned(), permission.reads().into());
    object.insert("write".to_owned(), permission.writes().into());
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_described_by_their_simplest_form() {
        let range = |from: &'static str, to: Option<&'static str>| KeySpan {
            from: from.into(),
            to: to.map(Into::into),
        };
        for (span, text, document) in [
            (KeySpan::all(), "all keys", json!({"prefix": ""})),
            (KeySpan::one(b"a\n"), "key a\\n", json!({"key": "a\n"})),
            (
                KeySpan::prefix(b"\xff"),
                "prefix \\xff",
                json!({"prefix_base64": "/w=="}),
            ),
            (range("a", None), "from a", json!({"from": "a"})),
            (
                range("a", Some("c")),
                "from a to c",
                json!({"from": "a", "to": "c"}),
            ),
        ] {
            assert_eq!((keys(&span).as_str(), keys_json(&span).into()), (text, document));
        }
    }
}
