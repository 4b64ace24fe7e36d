//! Ranges of keys, read page by page or as a stream.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use raftkv_protocol::{
    Answer, At, Consistency, ErrorCode, Failure, KeySpan, KeyValue, Order, RangePage, RangeRequest, Request,
    Revision, Shape,
};

use crate::client::{Client, unexpected};
use crate::error::{Applied, Error};
use crate::request::OwnedClient;

/// Read of a range of keys; see [`Client::range`].
///
/// All pages show the same state, whatever is written meanwhile and whichever node answers: the latest state
/// at the first page, or the requested revision.
///
/// # Ranges and historical reads
/// ```
/// use std::time::Duration;
/// use raftkv_client::{Client, KeySpan, Order};
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), raftkv_client::Error> {
/// # let example = Example::start();
/// # let client = example.client();
/// # for number in 0..101 {
/// #     client.set(format!("user/{number:03}"), "x").await?;
/// # }
/// # client.set("colour", "blue").await?;
/// // All keys are read at one revision, whatever is written meanwhile. At most two pages are in memory.
/// // The stream also implements `futures_core::Stream`.
/// let mut users = client.prefix("user/").stream();
/// while let Some(user) = users.next().await {
///     let user = user?;
///     println!("{:?} was changed at revision {}", user.key, user.record.mod_revision);
/// }
///
/// // The last ten keys below "m", in their state of a moment ago.
/// let below_m = KeySpan { from: "".into(), to: Some("m".into()) };
/// let range = client.range(below_m).order(Order::Descending).limit(10).ago(Duration::from_millis(1));
/// let then = range.collect_all(10).await?;
///
/// // One page at a time. The cursor can be stored and used by another process.
/// let page = client.prefix("user/").limit(100).page().await?;
/// if let Some(cursor) = page.cursor {
///     let next = client.prefix("user/").limit(100).cursor(cursor).page().await?;
///     assert_eq!(next.at, page.at);
///     # assert_eq!(next.kvs.len(), 1);
/// }
///
/// let how_many = client.prefix("user/").count().await?;
/// # assert_eq!(how_many, 101);
/// // Deletes all keys at one revision, up to the limit of a transaction.
/// let deleted = client.delete_prefix("session/").await?;
/// println!("{} sessions ended at revision {}", deleted.count, deleted.revision);
/// let before = client.get("colour").at_revision(page.at).await?;
/// # assert!(before.is_some());
/// # drop((then, how_many, before));
/// # Ok(())
/// # }
/// ```
/// History is kept for a limited time. A read of an older revision is rejected with `compacted`, and the
/// message contains the oldest revision that can still be read.
#[derive(Clone, Debug)]
#[must_use = "a range is read by one of `page`, `stream`, `count` and `collect_all`"]
pub struct Range<'a> {
    client: OwnedClient<'a>,
    request: RangeRequest,
    limit: Option<u64>,
}

impl<'a> Range<'a> {
    pub(crate) fn new(client: &Client, span: KeySpan) -> Range<'a> {
        Range {
            client: OwnedClient::new(client),
            request: RangeRequest::new(span),
            limit: None,
        }
    }

    /// Sets the order of the keys. Default: ascending.
    pub fn order(mut self, order: Order) -> Range<'a> {
        self.request.order = order;
        self
    }

    /// Sets the returned data: whole records, keys without values, or only the number
    /// of keys. Default: whole records.
    pub fn shape(mut self, shape: Shape) -> Range<'a> {
        self.request.shape = shape;
        self
    }

    /// Sets the maximum number of keys in total. Default: no limit.
    pub fn limit(mut self, keys: u64) -> Range<'a> {
        self.limit = Some(keys);
        self
    }

    /// Sets the time of the state to read. Default: the latest state.
    pub fn at(mut self, at: At) -> Range<'a> {
        self.request.at = at;
        self
    }

    /// Reads the state right after this revision.
    pub fn at_revision(self, revision: Revision) -> Range<'a> {
        self.at(At::Revision(revision))
    }

    /// Reads the state of this long ago, by the leader's clock.
    pub fn ago(self, ago: Duration) -> Range<'a> {
        self.at(ago_of(ago))
    }

    /// Sets the consistency level of the first page, which determines the state of all pages.
    pub fn consistency(mut self, consistency: Consistency) -> Range<'a> {
        self.request.consistency = consistency;
        self
    }

    /// Sets the maximum size of a page, in bytes of keys and values. A single larger record is still
    /// returned. The server's own limit is 1 MiB.
    pub fn page_bytes(mut self, bytes: u32) -> Range<'a> {
        self.request.max_bytes = bytes;
        self
    }

    /// Reads the remaining time to live of each key as well: [`RangeStream::next_with_lifetime`].
    pub fn with_lifetimes(mut self) -> Range<'a> {
        self.request.with_lifetimes = true;
        self
    }

    /// Continues after an earlier page of the same range; see [`crate::RangePage::cursor`].
    pub fn cursor(mut self, cursor: impl Into<Bytes>) -> Range<'a> {
        self.request.cursor = Some(cursor.into());
        self
    }

    /// Reads one page. If there are more keys, the result contains a cursor, with
    /// which any client can continue.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `compacted` if the state is no longer kept (the message contains
    /// the oldest available revision), or with `future_revision` if the revision does not exist
    /// yet; else the same as any read.
    pub async fn page(self) -> Result<crate::RangePage, Error> {
        let mut request = self.request;
        request.limit = self.limit.map(page_limit);
        ask(&self.client, request).await.map(Into::into)
    }

    /// Returns a stream of the whole range. It reads one page ahead, so at most two pages are in memory.
    #[must_use = "a stream reads nothing until it is polled"]
    pub fn stream(self) -> RangeStream {
        RangeStream {
            pages: Pages::new(self),
            current: VecDeque::new(),
            lifetimes: VecDeque::new(),
            next: Next::Unasked,
            at: None,
        }
    }

    /// Returns the number of keys in the range.
    ///
    /// # Errors
    /// The same as [`Range::page`].
    pub async fn count(mut self) -> Result<u64, Error> {
        self.request.shape = Shape::CountOnly;
        let mut pages = Pages::new(self);
        let mut count = 0;
        while let Some(request) = pages.next_request() {
            let page = ask(&pages.client, request).await?;
            count += page.count;
            pages.note(&page);
        }
        Ok(count)
    }

    /// Reads the whole range if it has at most `max` keys.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `too_large` if there are more keys; else the same as [`Range::page`].
    pub async fn collect_all(mut self, max: usize) -> Result<Vec<KeyValue>, Error> {
        let is_limited = self.limit.is_some_and(|limit| limit <= max as u64);
        if !is_limited {
            self.limit = Some((max as u64).saturating_add(1));
        }
        let mut pages = Pages::new(self);
        let mut all = Vec::new();
        while let Some(request) = pages.next_request() {
            let page = ask(&pages.client, request).await?;
            pages.note(&page);
            all.extend(page.kvs);
            if all.len() > max {
                let message =
                    format!("the range has more than {max} keys; read it as a stream, or increase the limit");
                return Err(Error::Rejected(Failure::new(ErrorCode::TooLarge, message)));
            }
        }
        Ok(all)
    }
}

pub(crate) fn ago_of(ago: Duration) -> At {
    At::Ago {
        ago_ms: u64::try_from(ago.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Converts the limit for a page, which never has more keys than fit into a `u32`.
fn page_limit(keys: u64) -> u32 {
    u32::try_from(keys).unwrap_or(u32::MAX)
}

pub(crate) async fn ask(client: &Client, request: RangeRequest) -> Result<RangePage, Error> {
    match client.execute(Request::Range(request)).await? {
        Answer::Range(page) => Ok(page),
        other => Err(unexpected("a page of a range", &other, Applied::No)),
    }
}

/// State for requesting the next page.
#[derive(Debug)]
struct Pages {
    client: Client,
    request: RangeRequest,
    left: Option<u64>,
    is_at_end: bool,
}

impl Pages {
    fn new(range: Range<'_>) -> Pages {
        Pages {
            client: Client::clone(&range.client),
            request: range.request,
            left: range.limit,
            is_at_end: false,
        }
    }

    fn next_request(&self) -> Option<RangeRequest> {
        if self.is_at_end || self.left == Some(0) {
            return None;
        }
        let mut request = self.request.clone();
        request.limit = self.left.map(page_limit);
        Some(request)
    }

    fn note(&mut self, page: &RangePage) {
        self.left = self.left.map(|left| left.saturating_sub(page.count));
        self.is_at_end = page.cursor.is_none();
        self.request.cursor.clone_from(&page.cursor);
    }
}

type Fetching = Pin<Box<dyn Future<Output = Result<RangePage, Error>> + Send>>;

/// Page after the current one.
enum Next {
    /// The page was not requested yet.
    Unasked,
    /// The page was requested ahead of time. If the request fails, the consumer has not waited
    /// for it yet, so it is repeated.
    Ahead(Fetching),
    /// The consumer waits for the page.
    Awaited(Fetching),
    /// There are no more pages.
    End,
}

/// Stream of the keys of a range, in order; see [`Range::stream`].
///
/// It continues across failures of nodes, and all keys show the same state. It ends after an error. It can be
/// dropped at any time.
pub struct RangeStream {
    pages: Pages,
    current: VecDeque<KeyValue>,
    /// The lifetimes of those keys; empty if the server did not report them.
    lifetimes: VecDeque<Lifetime>,
    next: Next,
    at: Option<Revision>,
}

/// How long a key lives without further writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The key has no time to live of its own. A lease may end it.
    Unlimited,
    /// The key expires after this time. Zero: it is about to be deleted.
    Remaining(Duration),
    /// The range was read without [`Range::with_lifetimes`].
    Unknown,
}

impl Lifetime {
    fn of(remaining_ms: Option<u64>) -> Lifetime {
        remaining_ms.map_or(Lifetime::Unlimited, |remaining_ms| {
            Lifetime::Remaining(Duration::from_millis(remaining_ms))
        })
    }
}

impl RangeStream {
    /// Returns the revision of the state that is read, or `None` before the first key.
    #[must_use]
    pub fn at(&self) -> Option<Revision> {
        self.at
    }

    /// Returns the next key with its record. For callers that do not use `Stream`.
    pub async fn next(&mut self) -> Option<Result<KeyValue, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// The next key with its record and lifetime; see [`Range::with_lifetimes`].
    pub async fn next_with_lifetime(&mut self) -> Option<Result<(KeyValue, Lifetime), Error>> {
        poll_fn(|context| self.poll_with_lifetime(context)).await
    }

    fn fetch(&self) -> Option<Fetching> {
        let request = self.pages.next_request()?;
        let client = self.pages.client.clone();
        Some(Box::pin(async move { ask(&client, request).await }))
    }

    fn take_page(&mut self, page: RangePage, context: &mut Context<'_>) {
        self.at = Some(page.at);
        self.pages.note(&page);
        self.current = page.kvs.into();
        let lifetimes = page.remaining_ms.into_iter().flatten();
        self.lifetimes = lifetimes.map(Lifetime::of).collect();
        self.next = match self.fetch() {
            None => Next::End,
            Some(mut fetching) => {
                // The first poll sends the request. The next poll follows when the current page is consumed.
                match fetching.as_mut().poll(context) {
                    Poll::Pending => Next::Ahead(fetching),
                    Poll::Ready(answer) => Next::Ahead(Box::pin(std::future::ready(answer))),
                }
            }
        };
    }

    fn poll_with_lifetime(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<(KeyValue, Lifetime), Error>>> {
        loop {
            if let Some(kv) = self.current.pop_front() {
                let lifetime = self.lifetimes.pop_front().unwrap_or(Lifetime::Unknown);
                return Poll::Ready(Some(Ok((kv, lifetime))));
            }
            let answer = match &mut self.next {
                Next::End => return Poll::Ready(None),
                Next::Unasked => {
                    self.next = self.fetch().map_or(Next::End, Next::Awaited);
                    continue;
                }
                Next::Ahead(fetching) | Next::Awaited(fetching) => ready!(fetching.as_mut().poll(context)),
            };
            match (answer, &self.next) {
                (Ok(page), _) => self.take_page(page, context),
                // The request may have failed long ago, while the consumer was busy with the page before.
                (Err(error), Next::Ahead(_)) if !matches!(error, Error::Rejected(_)) => {
                    self.next = Next::Unasked;
                }
                (Err(error), _) => {
                    self.next = Next::End;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

impl Stream for RangeStream {
    type Item = Result<KeyValue, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.get_mut().poll_with_lifetime(context));
        Poll::Ready(next.map(|next| next.map(|(kv, _)| kv)))
    }
}

impl std::fmt::Debug for RangeStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangeStream")
            .field("pages", &self.pages)
            .field("waiting", &self.current.len())
            .finish_non_exhaustive()
    }
}
