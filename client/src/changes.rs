//! All changes of a range of keys.

use raftkv_protocol::{
    Answer, Consistency, DiffPage, HistoryRequest, HistorySubject, KeySpan, Request, Revision,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

impl Client {
    /// Reads all changes of a range of keys, newest first, as far back as history is kept. The server reads the
    /// changes of all keys for this, so a page can be empty although more follow.
    pub fn changes(&self, span: KeySpan) -> Changes<'_> {
        Changes {
            client: self,
            request: HistoryRequest::new(HistorySubject::Changes(span)),
            is_at_end: false,
        }
    }
}

/// Read of the changes of a range; see [`Client::changes`].
#[derive(Clone, Debug)]
#[must_use = "changes are read by `next_page`"]
pub struct Changes<'a> {
    client: &'a Client,
    request: HistoryRequest,
    is_at_end: bool,
}

impl<'a> Changes<'a> {
    /// Sets the newest revision to include. Default: the latest.
    pub fn until(mut self, revision: Revision) -> Changes<'a> {
        self.request.to = Some(revision);
        self
    }

    /// Sets the maximum number of changes in a page. Default and maximum: 1,000.
    pub fn page_size(mut self, changes: u32) -> Changes<'a> {
        self.request.limit = changes;
        self
    }

    /// Sets the consistency level of the first page.
    pub fn consistency(mut self, consistency: Consistency) -> Changes<'a> {
        self.request.consistency = consistency;
        self
    }

    /// Reads the next page; `None` after the last one. Each difference is one change with the record that it
    /// replaced, and `from` is the oldest readable revision. After an error the call can be repeated.
    ///
    /// # Errors
    /// The same as [`History::next_page`](crate::History::next_page).
    pub async fn next_page(&mut self) -> Result<Option<DiffPage>, Error> {
        if self.is_at_end {
            return Ok(None);
        }
        self.request.check(&NO_LIMITS).map_err(Error::Rejected)?;
        let request = Request::History(Box::new(self.request.clone()));
        match self.client.execute(request).await? {
            Answer::Diff(page) => {
                self.is_at_end = page.cursor.is_none();
                self.request.cursor = page.cursor.clone();
                Ok(Some(page))
            }
            other => Err(unexpected("the changes of a range", &other, Applied::No)),
        }
    }
}
