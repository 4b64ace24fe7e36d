//! The streamed listing of a range. It holds one page in memory and requests the next one when the client has
//! read it. All pages are of the same revision. When the client disconnects, the body is dropped and no more
//! pages are requested.
//!
//! ```text
//! JSON      {"kvs":[ record , record ... ],"count":N,"cursor":null,"revision":R}
//! NDJSON    one record per line
//! ```
//! After an error the last line is `{"error":"...","code":"..."}`, and the transfer fails. A document stays open, so
//! it is not valid JSON either.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use raftkv_protocol::{ErrorCode, RangePage, RangeRequest, Shape};

use super::answer::{json_bytes, records_bytes, text_bytes};
use super::api::Api;
use super::breaking;
use super::documents::{self, Nullable, Record};
use super::error::HttpError;
use super::list::cursor_text;
use super::read::remaining;
use crate::runtime::{Reservation, page_bytes};

/// Bytes of keys and values in a page of a streamed listing.
pub(super) const STREAMED_PAGE_BYTES: u32 = 128 << 10;

/// The format of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// One document.
    Json,
    /// One record per line.
    Ndjson,
}

/// The beginning of a document.
const HEAD: &[u8] = br#"{"kvs":["#;

const NDJSON: &str = "application/x-ndjson";

impl Format {
    /// The format that the client accepts: lines if `Accept` names them, otherwise a document.
    pub(super) fn of(headers: &HeaderMap) -> Format {
        let mut accepted = headers.get_all(header::ACCEPT).iter();
        let names_lines = |value: &HeaderValue| value.to_str().is_ok_and(|value| value.contains(NDJSON));
        match accepted.any(names_lines) {
            true => Format::Ndjson,
            false => Format::Json,
        }
    }

    pub(super) fn fields(self) -> HeaderMap {
        let kind = match self {
            Format::Json => "application/json",
            Format::Ndjson => NDJSON,
        };
        HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(kind))])
    }
}

/// Writes pages as one document.
#[derive(Debug)]
pub(super) struct Encoder {
    format: Format,
    shape: Shape,
    state: Written,
    count: u64,
}

/// Part of the document that is already written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    Nothing,
    Head,
    Records,
}

impl Encoder {
    pub(super) fn new(format: Format, shape: Shape) -> Encoder {
        Encoder {
            format,
            shape,
            state: Written::Nothing,
            count: 0,
        }
    }

    /// Writes the records of a page.
    pub(super) fn page(&mut self, out: &mut Vec<u8>, page: &RangePage) {
        self.count += page.count;
        self.head(out);
        for (index, kv) in page.kvs.iter().enumerate() {
            if self.format == Format::Json && self.state == Written::Records {
                out.push(b',');
            }
            self.state = Written::Records;
            let record = Record {
                remaining_seconds: remaining(page, index),
                ..Record::of(kv, self.shape)
            };
            serde_json::to_writer(&mut *out, &record).expect("memory takes plain data");
            if self.format == Format::Ndjson {
                out.push(b'\n');
            }
        }
    }

    /// Ends the listing after the last page.
    pub(super) fn end(&mut self, out: &mut Vec<u8>, last: &RangePage) {
        self.head(out);
        let count = self.count;
        if self.format == Format::Json {
            let listing = json_bytes(&documents::Listing {
                kvs: Vec::new(),
                count: Some(count),
                cursor: Some(Nullable(last.cursor.as_deref().map(cursor_text))),
                revision: Some(last.at.0),
            });
            out.extend_from_slice(&listing[HEAD.len()..]);
        } else if self.shape == Shape::CountOnly {
            out.extend_from_slice(format!("{{\"count\":{count},\"revision\":{}}}\n", last.at).as_bytes());
        }
    }

    fn head(&mut self, out: &mut Vec<u8>) {
        if self.format == Format::Json && self.state == Written::Nothing {
            out.extend_from_slice(HEAD);
            self.state = Written::Head;
        }
    }
}

/// Turns the pages of a range into the pieces of a body.
pub(super) trait PageWriter: Send + 'static {
    /// The text of a page. The last one has no cursor.
    fn write(&mut self, page: RangePage) -> Bytes;

    /// The text between the last page and the line of an error.
    fn before_error(&self) -> &'static [u8];
}

impl PageWriter for Encoder {
    fn write(&mut self, page: RangePage) -> Bytes {
        let mut out = Vec::with_capacity(records_bytes(&page.kvs, text_bytes) + 512);
        self.page(&mut out, &page);
        if page.cursor.is_none() {
            self.end(&mut out, &page);
        }
        out.into()
    }

    fn before_error(&self) -> &'static [u8] {
        match self.format {
            Format::Json => b"\n",
            Format::Ndjson => b"",
        }
    }
}

/// The body that begins with `first`, the answer to `request`, and reads each further page when it is needed.
pub(super) fn streamed(
    api: Arc<Api>,
    request: RangeRequest,
    first: RangePage,
    writer: impl PageWriter,
) -> Body {
    let (cursor, of_client) = (first.cursor.clone(), api.clone());
    let rest = stream::try_unfold(cursor, move |cursor| {
        let (api, request) = (
            api.clone(),
            RangeRequest {
                cursor,
                ..request.clone()
            },
        );
        async move {
            if request.cursor.is_none() {
                return Ok::<_, HttpError>(None);
            }
            let (_, page) = api.page(request).await?;
            let cursor = page.cursor.clone();
            Ok(Some((page, cursor)))
        }
    });
    let pages = stream::iter([Ok(first)]).chain(rest).and_then(move |page| {
        let (bytes, mut room) = (records_bytes(&page.kvs, text_bytes), of_client.reservation());
        async move {
            // Only large values make a page so long.
            if bytes > 4 * STREAMED_PAGE_BYTES as usize
                && room.resize_answer(bytes, page_bytes(&page)).await.is_err()
            {
                let message = "too many large values wait to be sent by this node; list fewer ranges at once";
                return Err(HttpError::from_code(ErrorCode::Overloaded, message));
            }
            Ok((page, room))
        }
    });
    Body::from_stream(written(pages, writer))
}

fn written(
    pages: impl Stream<Item = Result<(RangePage, Reservation), HttpError>>,
    mut writer: impl PageWriter,
) -> impl Stream<Item = io::Result<Bytes>> {
    pages.flat_map(move |page| {
        let (text, error) = match page {
            Ok((page, room)) => (room.keep_for(writer.write(page)), None),
            Err(error) => (Bytes::from_static(writer.before_error()), Some(error)),
        };
        let end = stream::iter(error.as_ref().map(breaking::with_reason)).flatten();
        // A page without records has no text.
        stream::iter((!text.is_empty()).then_some(Ok(text))).chain(end)
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use raftkv_protocol::Revision;

    use super::super::documents::tests::kv;
    use super::*;
    use crate::runtime::MemoryBudget;

    fn page(keys: &[&'static [u8]], cursor: Option<&'static [u8]>) -> RangePage {
        RangePage {
            at: Revision(9),
            kvs: keys.iter().map(|key| kv(key, b"v")).collect(),
            count: keys.len() as u64,
            cursor: cursor.map(Bytes::from_static),
            basis: None,
            as_of_us: None,
            remaining_ms: None,
            usage: None,
        }
    }

    const RECORD: &str = r#"{"key":"a","value":"v","create_revision":2,"mod_revision":5,"version":3}"#;

    /// The text of a listing, and `<failed>` where its transfer fails.
    fn written(format: Format, pages: &[RangePage], error: Option<HttpError>) -> String {
        let pages = stream::iter(pages.iter().cloned().map(Ok).chain(error.map(Err)));
        let pieces = super::written(
            pages.map_ok(|page| (page, MemoryBudget::default().response())),
            Encoder::new(format, Shape::Records),
        );
        let pieces = pieces.map(|piece| piece.map_or_else(|_| b"<failed>".to_vec(), Vec::from));
        let text = pieces.concat().now_or_never().expect("all pages are there");
        String::from_utf8(text).expect("text")
    }

    #[test]
    fn pages_are_one_document() {
        let pages = [
            page(&[b"a"], Some(b"\x01")),
            page(&[], Some(b"\x01")),
            page(&[b"a"], None),
        ];
        assert_eq!(
            written(Format::Json, &pages, None),
            format!(r#"{{"kvs":[{RECORD},{RECORD}],"count":2,"cursor":null,"revision":9}}"#) + "\n"
        );
        assert_eq!(
            written(Format::Ndjson, &pages, None),
            format!("{RECORD}\n{RECORD}\n")
        );
        assert_eq!(
            written(Format::Json, &[page(&[], None)], None),
            "{\"kvs\":[],\"count\":0,\"cursor\":null,\"revision\":9}\n"
        );
    }

    #[test]
    fn an_error_is_the_last_line_and_fails_the_transfer() {
        let pages = [page(&[b"a"], Some(b"\x01"))];
        for (format, head) in [(Format::Json, r#"{"kvs":["#), (Format::Ndjson, "")] {
            let error = HttpError::from_code(ErrorCode::Compacted, "gone");
            assert_eq!(
                written(format, &pages, Some(error)),
                format!("{head}{RECORD}\n{{\"error\":\"gone\",\"code\":\"compacted\"}}\n<failed>")
            );
        }
    }

    #[test]
    fn lines_are_written_to_who_names_them() {
        let format = |value: &'static str| {
            Format::of(&HeaderMap::from_iter([(
                header::ACCEPT,
                HeaderValue::from_static(value),
            )]))
        };
        assert_eq!(format("application/x-ndjson, */*"), Format::Ndjson);
        assert_eq!(format("*/*"), Format::Json);
        assert_eq!(Format::of(&HeaderMap::new()), Format::Json);
    }
}
