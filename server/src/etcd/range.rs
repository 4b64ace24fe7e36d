//! `Range` and `RangeStream`. A response of any size is collected from pages of one revision.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use raftkv_etcd::Code;
use raftkv_etcd::messages::{RangeRequest, RangeResponse, RangeStreamResponse};
use raftkv_protocol::{
    self as native, Answer, At, Consistency, Cursor, Header, KeySpan, MAX_PAGE_BYTES, Order, RangePage,
    Record, Request, Revision, Shape, key_after,
};
use tokio::time::Instant;

use super::key_counts::KeyCount;
use super::select::Selection;
use super::session::Session;
use super::{Result, Service, errors, records};
use crate::runtime::{Reservation, page_bytes};

/// Maximum memory of a response.
const MAX_RESPONSE_BYTES: usize = 512 << 20;

pub(super) async fn range(session: &Session, request: RangeRequest) -> Result<RangeResponse> {
    range_within(session, &request, &mut session.service.memory.response()).await
}

/// Reads a range, and adds its memory to `held`, which has that of the earlier ranges of the same response.
pub(super) async fn range_within(
    session: &Session,
    request: &RangeRequest,
    held: &mut Reservation,
) -> Result<RangeResponse> {
    if request.range_end.is_empty() && request.revision <= 0 {
        return get(session, request, held).await;
    }
    // The state of a listing would enlarge the future of each single read.
    Box::pin(async {
        let selection = Selection::new(request)?;
        let pages = begin_pages(session, request, &selection).await?;
        list(&session.service, pages, selection, held).await
    })
    .await
}

/// Checks the memory of a response.
pub(super) fn check_response(held: &Reservation) -> Result<()> {
    if held.bytes() <= MAX_RESPONSE_BYTES {
        return Ok(());
    }
    let limit = MAX_RESPONSE_BYTES >> 20;
    Err(errors::own(
        Code::ResourceExhausted,
        &format!("the response would exceed {limit} MiB; read in pages with a limit"),
    ))
}

fn consistency(request: &RangeRequest) -> Consistency {
    if request.serializable {
        Consistency::Stale
    } else {
        Consistency::Linearizable
    }
}

async fn get(session: &Session, request: &RangeRequest, held: &mut Reservation) -> Result<RangeResponse> {
    // The selection is made again after the wait, because it would enlarge the future.
    Selection::new(request)?;
    let (header, record) = read_record(session, &request.key, consistency(request), held).await?;
    check_response(held)?;
    Ok(RangeResponse {
        header: records::header(&header),
        ..Selection::new(request)?.finish_with(record)
    })
}

/// Reads the current record of one key. The node's header has the revision of the state that it has read.
async fn read_record(
    session: &Session,
    key: &Bytes,
    consistency: Consistency,
    held: &mut Reservation,
) -> Result<(Header, Option<Record>)> {
    session.limits().check_key(key).map_err(errors::of_read)?;
    let read = || {
        let key = key.clone();
        session
            .ask(Request::Get { key, consistency })
            .map(|answer| match answer? {
                (header, Answer::Found(record)) => Ok((header, Some(record))),
                (header, Answer::NotFound) => Ok((header, None)),
                (header, Answer::Read { record, .. }) => Ok((header, record)),
                (_, other) => Err(errors::unexpected(&other)),
            })
    };
    held.add(read, |(_, record)| {
        record.as_ref().map_or(0, |record| record.value.len())
    })
    .await
}

async fn begin_pages(session: &Session, request: &RangeRequest, selection: &Selection<'_>) -> Result<Pages> {
    let pages = Pages::new(session, first_page(request, selection))?;
    // The node reads the past locally, but the header and a compaction have to be current.
    if request.revision > 0 && !request.serializable {
        session.service.catch_up().await?;
    }
    Ok(pages)
}

fn first_page(request: &RangeRequest, selection: &Selection<'_>) -> native::RangeRequest {
    native::RangeRequest {
        order: selection.plain_order().unwrap_or_default(),
        shape: selection.shape(),
        at: records::past(request.revision).map_or(At::Latest, At::Revision),
        limit: selection.missing(),
        consistency: consistency(request),
        ..native::RangeRequest::new(records::span(&request.key, &request.range_end))
    }
}

async fn list(
    service: &Service,
    mut pages: Pages,
    mut selection: Selection<'_>,
    held: &mut Reservation,
) -> Result<RangeResponse> {
    let before = held.bytes();
    loop {
        let (header, page) = pages.next_within(service, held).await?;
        selection.add(page.kvs);
        held.set(before + selection.bytes());
        check_response(held)?;
        if pages.is_done() {
            let count = pages.total(service, page.at).await?;
            return Ok(RangeResponse {
                header: records::header(&header),
                ..selection.finish(count)
            });
        }
    }
}

/// Sends a range page by page. One that must be sorted or filtered is collected first.
pub(super) fn stream(
    session: Session,
    request: RangeRequest,
) -> impl Stream<Item = Result<RangeStreamResponse>> {
    let begin = async move {
        let selection = Selection::new(&request)?;
        if selection.plain_order().is_none() {
            // The parts are counted only as they are sent, so a permit limits the memory of the rest.
            let permit = session
                .service
                .large_ranges
                .acquire(session.service.owner())
                .await;
            let parts = stream::iter(split(range(&session, request).await?));
            return Result::Ok(
                parts
                    .map(move |part| {
                        let _kept = &permit;
                        Ok(part)
                    })
                    .boxed(),
            );
        }
        let mut pages = begin_pages(&session, &request, &selection).await?;
        pages.is_streamed = true;
        Ok(stream::try_unfold((session, pages), next_part).boxed())
    };
    stream::once(begin)
        .try_flatten()
        .map_ok(|part| RangeStreamResponse {
            range_response: Some(part),
        })
}

async fn next_part(
    (session, mut pages): (Session, Pages),
) -> Result<Option<(RangeResponse, (Session, Pages))>> {
    if pages.is_done() {
        return Ok(None);
    }
    let mut held = session.service.memory.response();
    let (header, page) = pages.next_within(&session.service, &mut held).await?;
    let mut part = RangeResponse {
        kvs: page.kvs.into_iter().map(records::key_value).collect(),
        ..RangeResponse::default()
    };
    if pages.is_done() {
        let count = pages.total(&session.service, page.at).await?;
        (part.header, part.more, part.count) =
            (records::header(&header), count > pages.keys, count.cast_signed());
    }
    Ok(Some((part, (session, pages))))
}

fn split(mut whole: RangeResponse) -> Vec<RangeResponse> {
    let pieces = records::split(std::mem::take(&mut whole.kvs), MAX_PAGE_BYTES as usize);
    let parts = pieces.into_iter().map(|kvs| RangeResponse {
        kvs,
        ..RangeResponse::default()
    });
    parts.chain([whole]).collect()
}

/// The pages of a range, up to the limit of the request.
pub(super) struct Pages {
    /// Request for the next page.
    request: native::RangeRequest,
    /// Number of keys in the pages so far.
    keys: u64,
    is_begun: bool,
    /// Whether the client gets each page at once.
    is_streamed: bool,
}

impl Pages {
    /// Checks the permissions of the client.
    pub(super) fn new(session: &Session, request: native::RangeRequest) -> Result<Pages> {
        session.admit(Request::Range(request.clone()))?;
        Ok(Pages {
            request,
            keys: 0,
            is_begun: false,
            is_streamed: false,
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_begun && (self.request.cursor.is_none() || self.request.limit == Some(0))
    }

    /// Reads the next page. The header has the revision that was read, so that clients can watch from the next
    /// one. For a past state it has the current revision.
    pub(super) async fn next(&mut self, service: &Service) -> Result<(Header, RangePage)> {
        let read = read_page(service, self.request.clone()).await;
        self.advance(read)
    }

    /// Like [`Pages::next`], and adds the memory of the page to `held`.
    pub(super) async fn next_within(
        &mut self,
        service: &Service,
        held: &mut Reservation,
    ) -> Result<(Header, RangePage)> {
        let read = || read_page(service, self.request.clone());
        let read = held.add(read, |(_, page)| page_bytes(page)).await;
        self.advance(read)
    }

    fn advance(&mut self, read: Result<(Header, RangePage)>) -> Result<(Header, RangePage)> {
        let (mut header, page) = self.repeatable(read)?;
        if self.request.at == At::Latest {
            header.revision = page.at;
        }
        self.is_begun = true;
        self.keys += page.count;
        self.request.cursor.clone_from(&page.cursor);
        self.request.limit = self
            .request
            .limit
            .map(|limit| limit.saturating_sub(page.count as u32));
        Ok((header, page))
    }

    /// Lets the client repeat a read of the latest state that a compaction has overtaken. A stream names the compaction.
    fn repeatable<T>(&self, outcome: Result<T>) -> Result<T> {
        match outcome {
            Err(status)
                if status == errors::COMPACTED && self.request.at == At::Latest && !self.is_streamed =>
            {
                Err(errors::TIMED_OUT)
            }
            outcome => outcome,
        }
    }

    /// Returns the number of keys in the whole range, including those beyond the limit.
    async fn total(&self, service: &Service, at: Revision) -> Result<u64> {
        let Some(cursor) = self.request.cursor().map_err(errors::of_read)? else {
            return Ok(self.keys);
        };
        let span = self.request.span.clone();
        if self.request.order == Order::Descending {
            let rest = KeySpan {
                to: Some(cursor.last),
                ..span
            };
            return Ok(self.keys + self.repeatable(count(service, rest, at).await)?);
        }
        let rest = KeySpan {
            from: key_after(&cursor.last),
            to: span.to.clone(),
        };
        let keys = match service.key_counts.enclosing(at, &span) {
            Some(known) => {
                // This range is empty, unless the client has read the previous page from another node.
                let between = KeySpan {
                    from: known.span.from,
                    to: Some(span.from),
                };
                known.keys - self.repeatable(count(service, between, at).await)? - self.keys
            }
            None => self.repeatable(count(service, rest.clone(), at).await)?,
        };
        service.key_counts.remember(KeyCount { at, span: rest, keys });
        Ok(self.keys + keys)
    }
}

/// Reads a page. It waits for a missing leader without its permits, which serializable reads need meanwhile.
async fn read_page(service: &Service, request: native::RangeRequest) -> Result<(Header, RangePage)> {
    let (deadline, impatient) = (Instant::now() + service.read_timeout(), service.impatient());
    loop {
        match read_page_in_turn(&impatient, request.clone()).await {
            Err(status) if status == errors::NO_LEADER && service.is_patient() => {
                let led = Box::pin(tokio::time::timeout_at(deadline, service.pause_until_led()));
                led.await.map_err(|_| errors::TIMED_OUT)?;
            }
            outcome => return outcome,
        }
    }
}

async fn read_page_in_turn(service: &Service, request: native::RangeRequest) -> Result<(Header, RangePage)> {
    let permits = async {
        let count = match request.shape {
            Shape::CountOnly => Some(service.counts.acquire(service.owner()).await),
            Shape::Records | Shape::KeysOnly => None,
        };
        (count, service.pages.acquire(service.owner()).await)
    };
    let permits = tokio::time::timeout(service.timeout(), permits).await;
    let _permits = permits.map_err(|_| errors::TIMED_OUT)?;
    match service.ask(Request::Range(request)).await? {
        (header, Answer::Range(page)) if records::precedes_restore(page.at, &header) => {
            Err(errors::COMPACTED)
        }
        (header, Answer::Range(page)) => Ok((header, page)),
        (_, other) => Err(errors::unexpected(&other)),
    }
}

/// Counts keys. It sends no cursor, because the node would then drop the snapshot view of the listing.
async fn count(service: &Service, mut span: KeySpan, at: Revision) -> Result<u64> {
    let mut keys = 0;
    while !span.is_empty() {
        let request = native::RangeRequest {
            shape: Shape::CountOnly,
            at: At::Revision(at),
            ..native::RangeRequest::new(span.clone())
        };
        let (_, page) = read_page(service, request).await?;
        keys += page.count;
        let Some(cursor) = page.cursor else { break };
        span.from = key_after(&Cursor::decode(&cursor).map_err(errors::of_read)?.last);
    }
    Ok(keys)
}
