//! Reads the differences of an undo in pages, in the order of their keys.

use bytes::Bytes;

use super::merge::Merge;
use super::{Exchange, UndoSubject};
use crate::{
    Answer, At, Consistency, DiffPage, ErrorCode, Failure, HistoryRequest, HistorySubject, KeySpan,
    MAX_PAGE_CHANGES, Request,
};

/// First byte of the cursor of listed revisions, which the next key follows. It differs from that of other cursors.
const LISTED_CURSOR: u8 = 3;

/// The position of an undo among its pages. One [`Exchange`] reads a page, and [`UndoReader::take_page`] returns it.
#[derive(Clone, Debug)]
pub struct UndoReader {
    subject: UndoSubject,
    /// Maximum number of keys in a page.
    pub limit: u32,
    /// Consistency with which the latest revision is determined.
    pub consistency: Consistency,
    /// The cursor of the previous page.
    cursor: Option<Bytes>,
    /// The key of that cursor.
    start: Bytes,
    is_at_end: bool,
    /// The reads of listed revisions, from the first request on.
    merge: Option<Merge>,
    /// The page of any other undo, once it is read.
    page: Option<DiffPage>,
}

impl UndoReader {
    /// Starts at the first page.
    #[must_use]
    pub fn new(subject: UndoSubject) -> UndoReader {
        UndoReader {
            subject,
            limit: MAX_PAGE_CHANGES,
            consistency: Consistency::Linearizable,
            cursor: None,
            start: Bytes::new(),
            is_at_end: false,
            merge: None,
            page: None,
        }
    }

    /// The subject. Its two revisions are fixed after the first page.
    #[must_use]
    pub fn subject(&self) -> &UndoSubject {
        &self.subject
    }

    /// Adapts the subject to the keys that the client may read and write; see [`UndoSubject::is_limited`].
    pub fn limit_to(&mut self, rights: (&[KeySpan], &[KeySpan])) {
        self.subject.limit_to(rights);
    }

    /// Makes all pages compare the same revisions as this one.
    pub fn fix_revisions(&mut self, page: &DiffPage) {
        (self.subject.from, self.subject.to) = (At::Revision(page.from), Some(page.to));
    }

    /// The first key that the next page can have; empty for the first page.
    #[must_use]
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// Returns whether the last page was read.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Continues with the cursor of a page that another reader has read; `None`: that was the last page.
    ///
    /// # Errors
    /// `bad_request` if the cursor does not belong to this kind of undo.
    pub fn continue_at(&mut self, cursor: Option<Bytes>) -> Result<(), Failure> {
        self.merge = None;
        self.advance(cursor)
    }

    /// Continues after a page that another reader has read.
    ///
    /// # Errors
    /// The same as [`UndoReader::continue_at`].
    pub fn pass(&mut self, page: &DiffPage) -> Result<(), Failure> {
        self.fix_revisions(page);
        self.continue_at(page.cursor.clone())
    }

    /// Returns the page that a complete exchange has read, and continues after it.
    ///
    /// # Errors
    /// `bad_request` if the node has sent an invalid cursor.
    pub fn take_page(&mut self) -> Result<DiffPage, Failure> {
        let Some(merge) = &mut self.merge else {
            let page = self.page.take().expect("the exchange is complete");
            return self.pass(&page).map(|()| page);
        };
        let page = merge.take_page(|key| [&[LISTED_CURSOR], key].concat().into());
        self.advance(page.cursor.clone()).map(|()| page)
    }

    fn advance(&mut self, cursor: Option<Bytes>) -> Result<(), Failure> {
        (self.is_at_end, self.cursor) = (cursor.is_none(), cursor);
        if !self.subject.is_listed() {
            if let Some(cursor) = self.diff().cursor()? {
                (self.subject.from, self.subject.to) = (At::Revision(cursor.from), Some(cursor.to));
                self.start = cursor.key;
            }
        } else if let Some(cursor) = &self.cursor {
            if cursor.first() != Some(&LISTED_CURSOR) {
                let message = "invalid cursor: not returned by the undo of these revisions";
                return Err(Failure::new(ErrorCode::BadRequest, message));
            }
            self.start = cursor.slice(1..);
        }
        Ok(())
    }

    /// The request for the next page of the whole subject.
    fn diff(&self) -> HistoryRequest {
        HistoryRequest {
            subject: HistorySubject::Diff {
                span: self.subject.span.clone(),
                from: self.subject.from,
            },
            to: self.subject.to,
            limit: self.limit,
            consistency: self.consistency,
            cursor: self.cursor.clone(),
        }
    }
}

impl Exchange for UndoReader {
    fn request(&mut self) -> Result<Option<Request>, Failure> {
        let request = match &self.subject.revisions {
            None => self.page.is_none().then(|| self.diff()),
            Some(revisions) => {
                let start = || Merge::new(revisions, &self.start, self.limit);
                let request = self.merge.get_or_insert_with(start).request(&self.subject.spans);
                request.map(|request| HistoryRequest {
                    consistency: self.consistency,
                    ..request
                })
            }
        };
        Ok(request.map(|request| Request::History(Box::new(request))))
    }

    fn accept(&mut self, answer: &Answer) -> Option<()> {
        let Answer::Diff(page) = answer else { return None };
        match &mut self.merge {
            Some(merge) => merge.accept(page, &self.subject.spans)?,
            None => self.page = Some(page.clone()),
        }
        Some(())
    }
}
