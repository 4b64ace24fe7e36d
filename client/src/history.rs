//! History: the changes of a key, the differences between two revisions, and undo.

mod exchange;
mod plan;
mod replay;
mod undo;

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Consistency, DiffPage, HistoryPage, HistoryRequest, HistorySubject, KeySpan, LastChange,
    Request, Revision, Revisions, UndoReader, UndoSubject,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::into_bytes::{IntoBytes, bytes};
use crate::range::ago_of;
use crate::request::NO_LIMITS;
pub use undo::{Undo, UndoPage};

impl Client {
    /// Reads the changes of a key, newest first, as far back as history is kept.
    pub fn history<K>(&self, key: impl IntoBytes<K>) -> History<'_> {
        History(Pages::new(self, HistorySubject::Key(bytes(key))))
    }

    /// Reads the keys of a range that differ from their state at revision `from`. [`Diff::undo`] restores
    /// that state.
    /// ```
    /// use raftkv_client::{KeySpan, UndoAction};
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// # let client = example.client();
    /// let good = client.set("app/host", "db1").await?;
    /// client.delete_prefix("app/").await?;
    ///
    /// let mut undo = client.diff(KeySpan::prefix(b"app/"), good).undo().apply(true);
    /// while let Some(page) = undo.next_page().await? {
    ///     for (difference, action) in page.keys {
    ///         println!("{action} {:?}, changed by {:?}", difference.key, difference.change.author);
    ///         # assert_eq!(action, UndoAction::Restore);
    ///     }
    /// }
    /// assert!(client.get("app/host").await?.is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn diff(&self, span: KeySpan, from: Revision) -> Diff<'_> {
        let from = At::Revision(from);
        Diff(Pages::new(self, HistorySubject::Diff { span, from }))
    }

    /// Like [`Client::diff`], from the state of this long ago by the leader's clock.
    pub fn diff_ago(&self, span: KeySpan, ago: Duration) -> Diff<'_> {
        let from = ago_of(ago);
        Diff(Pages::new(self, HistorySubject::Diff { span, from }))
    }

    /// Takes back what these revisions have changed in a range, and nothing else. This is a dry run without
    /// [`Undo::apply`]. If the client may read and write only parts of the range, it covers those.
    /// ```
    /// use raftkv_client::KeySpan;
    ///
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// # let client = example.client();
    /// client.set("app/host", "db1").await?;
    /// let mistake = client.delete_prefix("app/").await?.revision;
    ///
    /// let mut undo = client.undo(KeySpan::all(), mistake).apply(true);
    /// while let Some(page) = undo.next_page().await? {
    ///     assert!(page.unrestored.is_empty());
    /// }
    /// println!("the undo has written revision {}", undo.written());
    /// # assert!(client.get("app/host").await?.is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn undo(&self, span: KeySpan, revisions: impl Into<Revisions>) -> Undo<'_> {
        Undo::new(
            self,
            UndoSubject::listed(span, revisions.into()).map(UndoReader::new),
        )
    }

    /// Finds the last write that has changed a key, up to the revision `until` or the latest one. It passes over writes
    /// that only repeat the value or renew its time to live.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `key_not_found` if history has no such write; else the same as [`History::next_page`].
    pub async fn last_change<K>(
        &self,
        key: impl IntoBytes<K>,
        until: Option<Revision>,
    ) -> Result<Revision, Error> {
        let mut search = LastChange::new(bytes(key), until);
        self.complete(&mut search).await?;
        search.revision().map_err(Error::Rejected)
    }
}

/// State for requesting the next page.
#[derive(Clone, Debug)]
struct Pages<'a> {
    client: &'a Client,
    request: HistoryRequest,
    is_at_end: bool,
}

impl Pages<'_> {
    fn new(client: &Client, subject: HistorySubject) -> Pages<'_> {
        Pages {
            client,
            request: HistoryRequest::new(subject),
            is_at_end: false,
        }
    }

    async fn ask(&self) -> Result<Option<Answer>, Error> {
        if self.is_at_end {
            return Ok(None);
        }
        self.request.check(&NO_LIMITS).map_err(Error::Rejected)?;
        let request = Request::History(Box::new(self.request.clone()));
        self.client.execute(request).await.map(Some)
    }

    fn continue_at(&mut self, cursor: Option<Bytes>) {
        self.is_at_end = cursor.is_none();
        self.request.cursor = cursor;
    }
}

/// Read of the changes of a key; see [`Client::history`].
#[derive(Clone, Debug)]
#[must_use = "changes are read by `next_page`"]
pub struct History<'a>(Pages<'a>);

impl<'a> History<'a> {
    /// Sets the newest revision to include. Default: the latest.
    pub fn until(mut self, revision: Revision) -> History<'a> {
        self.0.request.to = Some(revision);
        self
    }

    /// Sets the maximum number of changes in a page. Default and maximum: 1,000.
    pub fn page_size(mut self, changes: u32) -> History<'a> {
        self.0.request.limit = changes;
        self
    }

    /// Sets the consistency level of the first page.
    pub fn consistency(mut self, consistency: Consistency) -> History<'a> {
        self.0.request.consistency = consistency;
        self
    }

    /// Reads the next page; `None` after the last one. After an error the call can be repeated.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `compacted` if a revision is no longer kept, or with `future_revision` if it
    /// does not exist yet; else the same as any read.
    pub async fn next_page(&mut self) -> Result<Option<HistoryPage>, Error> {
        match self.0.ask().await? {
            None => Ok(None),
            Some(Answer::History(page)) => {
                self.0.continue_at(page.cursor.clone());
                Ok(Some(page))
            }
            Some(other) => Err(unexpected("the changes of a key", &other, Applied::No)),
        }
    }
}

/// Read of the differences between two revisions; see [`Client::diff`].
#[derive(Clone, Debug)]
#[must_use = "differences are read by `next_page`"]
pub struct Diff<'a>(Pages<'a>);

impl<'a> Diff<'a> {
    /// Sets the newer revision. Default: the latest one when the first page is read.
    pub fn until(mut self, revision: Revision) -> Diff<'a> {
        self.0.request.to = Some(revision);
        self
    }

    /// Sets the maximum number of keys in a page. Default and maximum: 1,000. A lower number also limits the
    /// transactions of [`Diff::undo`].
    pub fn page_size(mut self, keys: u32) -> Diff<'a> {
        self.0.request.limit = keys;
        self
    }

    /// Sets the consistency level of the first page.
    pub fn consistency(mut self, consistency: Consistency) -> Diff<'a> {
        self.0.request.consistency = consistency;
        self
    }

    /// Takes back the differences that were not read yet. This is a dry run without [`Undo::apply`].
    pub fn undo(self) -> Undo<'a> {
        let (client, request) = (self.0.client, self.0.request);
        let HistorySubject::Diff { span, from } = request.subject else {
            unreachable!("a diff has this subject");
        };
        let mut reader = UndoReader::new(UndoSubject::between(span, from, request.to));
        (reader.limit, reader.consistency) = (request.limit, request.consistency);
        let continued = match request.cursor.is_some() || self.0.is_at_end {
            true => reader.continue_at(request.cursor),
            false => Ok(()),
        };
        Undo::new(client, continued.map(|()| reader))
    }

    /// Reads the next page; `None` after the last one. After an error the call can be repeated.
    ///
    /// # Errors
    /// The same as [`History::next_page`].
    pub async fn next_page(&mut self) -> Result<Option<DiffPage>, Error> {
        let page = match self.0.ask().await? {
            None => return Ok(None),
            Some(Answer::Diff(page)) => page,
            Some(other) => return Err(unexpected("differences", &other, Applied::No)),
        };
        // Later pages compare the same revisions.
        self.0.request.to = Some(page.to);
        if let HistorySubject::Diff { from, .. } = &mut self.0.request.subject {
            *from = At::Revision(page.from);
        }
        self.0.continue_at(page.cursor.clone());
        Ok(Some(page))
    }
}
