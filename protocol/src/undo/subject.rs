//! The keys and revisions of an undo.

use bytes::Bytes;

use super::Revisions;
use crate::spans::common_spans;
use crate::{At, ErrorCode, Failure, KeySpan, Revision};

/// What an undo takes back: all changes of a range between two states, or only those of some revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoSubject {
    /// The requested keys.
    pub span: KeySpan,
    /// The state before the first change.
    pub from: At,
    /// The last revision to take back; `None`: the latest one.
    pub to: Option<Revision>,
    /// `None`: all revisions between these two.
    pub(super) revisions: Option<Revisions>,
    /// The parts of `span` that the undo covers, ascending.
    pub(super) spans: Vec<KeySpan>,
}

impl UndoSubject {
    /// All changes of a range after the state `from`, up to the revision `to`.
    #[must_use]
    pub fn between(span: KeySpan, from: At, to: Option<Revision>) -> UndoSubject {
        UndoSubject {
            spans: vec![span.clone()],
            span,
            from,
            to,
            revisions: None,
        }
    }

    /// The changes that these revisions have made in a range.
    ///
    /// # Errors
    /// `bad_request` if there is no revision.
    pub fn listed(span: KeySpan, revisions: Revisions) -> Result<UndoSubject, Failure> {
        let none = || Failure::new(ErrorCode::BadRequest, "the list of revisions is empty");
        let (first, last) = revisions.bounds().ok_or_else(none)?.into_inner();
        let from = At::Revision(Revision(first.0.saturating_sub(1)));
        Ok(UndoSubject {
            revisions: Some(revisions),
            ..UndoSubject::between(span, from, Some(last))
        })
    }

    /// Returns whether the undo names its revisions. Only such an undo adapts to the rights of its client.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.revisions.is_some()
    }

    /// Limits the undo of listed revisions to the keys that its client may both read and write. If there are none,
    /// it stays as it is: a reader gets its dry run, and the node refuses all else with the missing right.
    pub(super) fn limit_to(&mut self, (reads, writes): (&[KeySpan], &[KeySpan])) {
        let permitted = common_spans(&common_spans(&self.spans, reads), writes);
        if self.is_listed() && !permitted.is_empty() {
            self.spans = permitted;
        }
    }

    /// Returns whether the undo leaves out requested keys, for lack of rights.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.spans != std::slice::from_ref(&self.span)
    }

    /// The ranges that the undo covers, ascending.
    #[must_use]
    pub fn spans(&self) -> &[KeySpan] {
        &self.spans
    }

    /// Returns whether the undo needs a confirmation, because an unset variable may have made it that of all keys.
    #[must_use]
    pub fn is_wide(&self) -> bool {
        self.span.from.is_empty() && !self.is_listed()
    }
}

/// The part of ascending ranges that begins at `key`, up to the end of the range that has its first key.
pub(super) fn span_from(spans: &[KeySpan], key: &Bytes) -> Option<KeySpan> {
    let passed = spans.partition_point(|span| span.to.as_ref().is_some_and(|to| to <= key));
    spans.get(passed).map(|span| KeySpan {
        from: key.max(&span.from).clone(),
        to: span.to.clone(),
    })
}
