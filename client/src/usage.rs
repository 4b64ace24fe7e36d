//! Keys and bytes of each folder below a prefix.

use raftkv_protocol::{
    Answer, At, Consistency, KeySpan, RangeRequest, Request, Usage, UsageRanking, common_spans,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::NO_LIMITS;

const DEFAULT_ENTRIES: usize = 100;

impl Client {
    /// Counts the keys and bytes of each key and folder directly below a prefix, at one revision. A folder ends
    /// at the next `/`. The server visits each key, and sends no values.
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), raftkv_client::Error> {
    /// # let example = Example::start();
    /// # let client = example.client();
    /// client.set("app/db/host", "db1").await?;
    /// let usage = client.usage("app/").limit(10).read().await?;
    /// for entry in usage.entries {
    ///     println!("{:?}: {} keys, {} bytes", entry.key, entry.keys, entry.bytes);
    /// }
    /// # assert_eq!(usage.bytes, 14);
    /// # Ok(())
    /// # }
    /// ```
    pub fn usage(&self, prefix: impl AsRef<[u8]>) -> UsageRead<'_> {
        UsageRead {
            client: self,
            request: RangeRequest::usage(prefix.as_ref()),
            spans: vec![KeySpan::all()],
            limit: DEFAULT_ENTRIES,
        }
    }
}

/// Read of the keys and bytes below a prefix; see [`Client::usage`].
#[derive(Clone, Debug)]
#[must_use = "the usage is read by `read`"]
pub struct UsageRead<'a> {
    client: &'a Client,
    request: RangeRequest,
    spans: Vec<KeySpan>,
    limit: usize,
}

impl<'a> UsageRead<'a> {
    /// Sets the number of the largest entries to return, which bounds the memory of the read. Default: 100.
    pub fn limit(mut self, entries: usize) -> UsageRead<'a> {
        self.limit = entries;
        self
    }

    /// Counts only the keys in these ranges, such as those that the client may read. Default: all keys with the prefix.
    pub fn within(mut self, spans: Vec<KeySpan>) -> UsageRead<'a> {
        self.spans = spans;
        self
    }

    /// Sets the time of the state to count. Default: the latest state.
    pub fn at(mut self, at: At) -> UsageRead<'a> {
        self.request.at = at;
        self
    }

    /// Sets the consistency level of the first page, which determines the state of all pages.
    pub fn consistency(mut self, consistency: Consistency) -> UsageRead<'a> {
        self.request.consistency = consistency;
        self
    }

    /// Counts the keys. The time-out of the client applies to each page.
    ///
    /// # Errors
    /// The same as [`Range::page`](crate::Range::page).
    pub async fn read(self) -> Result<Usage, Error> {
        self.read_with_progress(|_| {}).await
    }

    /// Like [`UsageRead::read`]; `progress` gets the number of keys so far after each page.
    ///
    /// # Errors
    /// The same as [`UsageRead::read`].
    pub async fn read_with_progress(mut self, mut progress: impl FnMut(u64)) -> Result<Usage, Error> {
        self.request.check(&NO_LIMITS).map_err(Error::Rejected)?;
        let mut spans = common_spans(std::slice::from_ref(&self.request.span), &self.spans).into_iter();
        let no_span = || Error::bad_request("none of the ranges has keys with this prefix");
        self.request.span = spans.next().ok_or_else(no_span)?;
        let mut ranking = UsageRanking::new(self.limit);
        loop {
            let page = match self.client.execute(Request::Range(self.request.clone())).await? {
                Answer::Range(page) if page.usage.is_some() => page,
                other => return Err(unexpected("the sizes of folders", &other, Applied::No)),
            };
            ranking.add(page.usage.unwrap_or_default().into_vec());
            progress(ranking.keys());
            self.request.cursor = page.cursor;
            if self.request.cursor.is_none() {
                match spans.next() {
                    Some(span) => (self.request.span, self.request.at) = (span, At::Revision(page.at)),
                    None => return Ok(ranking.finish(page.at)),
                }
            }
        }
    }
}
