//! Ranges of keys in messages.

use raftkv_client::KeySpan;

use crate::output::escape::escaped;

/// Maximum number of items that a message lists.
const MAX_NAMED: usize = 10;

/// Describes keys in the words of the flags that select them.
pub(crate) fn keys(span: &KeySpan) -> String {
    let from = escaped(&span.from);
    match &span.to {
        None if span.from.is_empty() => "all keys".to_owned(),
        _ if *span == KeySpan::one(&span.from) => format!("key {from}"),
        _ if *span == KeySpan::prefix(&span.from) => format!("prefix {from}"),
        None => format!("from {from}"),
        Some(to) if span.from.is_empty() => format!("to {}", escaped(to)),
        Some(to) => format!("from {from} to {}", escaped(to)),
    }
}

/// Joins the first items, and counts the others.
pub(crate) fn listed(mut items: impl Iterator<Item = String>) -> String {
    let named = Vec::from_iter(items.by_ref().take(MAX_NAMED)).join(", ");
    match items.count() {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

/// Says that a command covers only these ranges, because the client has no `rights` for other keys.
pub(crate) fn report_limit(spans: &[KeySpan], rights: &str) {
    let spans = listed(spans.iter().map(keys));
    eprintln!("kvctl: this covers only the keys that you may {rights}: {spans}");
}
