//! The range of a mirror, and the warning about a read outside of it.

use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_protocol::KeySpan;

/// The keys that a mirror and all of its views can know.
#[derive(Debug)]
pub(super) struct Bounds {
    pub(super) span: KeySpan,
    has_warned: AtomicBool,
}

impl Bounds {
    pub(super) fn new(span: KeySpan) -> Bounds {
        let has_warned = AtomicBool::new(false);
        Bounds { span, has_warned }
    }

    /// Warns of the first key that is missing only because it lies outside of the range.
    pub(super) fn note_missing(&self, key: &[u8]) {
        if self.span.contains(key) || self.has_warned.swap(true, Ordering::Relaxed) {
            return;
        }
        let (from, key) = (self.span.from.escape_ascii(), key.escape_ascii());
        let advice = match self.span == KeySpan::prefix(&self.span.from) {
            true => format!("pass the full key, such as \"{from}{key}\""),
            false => format!("pass a full key of the range that begins at \"{from}\""),
        };
        tracing::warn!(
            "the key \"{key}\" is outside of the mirror's range, so it is always missing; {advice}"
        );
    }
}
