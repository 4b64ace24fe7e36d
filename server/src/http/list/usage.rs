//! `GET /v1/usage`: keys and bytes of the largest folders below a prefix.
//!
//! The count of a large range takes long. Its answer begins at once, and has a space for each page before the
//! document. So proxies keep the connection, and the count ends when the client has gone. A later error takes the
//! place of the document, and the transfer fails.

use axum::Extension;
use axum::body::Body;
use axum::http::Uri;
use axum::response::IntoResponse;
use bytes::Bytes;
use raftkv_node::rights::Need;
use raftkv_protocol::{RangePage, RangeRequest, UsageRanking};

use crate::http::answer::{self, json_bytes};
use crate::http::api::{Outcome, Shared};
use crate::http::documents::{Octets, Usage, UsageEntry};
use crate::http::listing::{Format, PageWriter, streamed};
use crate::http::parameter::{self, Parameter};
use crate::http::query::{Query, refused};
use crate::http::read::ReadOf;
use crate::http::read_state::ReadState;

const DEFAULT_ENTRIES: u64 = 100;
const MAX_ENTRIES: u64 = 1000;

static LIMIT: Parameter = Parameter {
    about: "Number of the largest entries to return, up to 1000. Default: 100.",
    ..parameter::LIMIT
};

/// The parameters of `GET /v1/usage`.
pub(in crate::http) static PARAMETERS: [&Parameter; 6] = [
    &parameter::PREFIX,
    &LIMIT,
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
    &parameter::REVISION,
    &parameter::AGO,
];

/// `GET /v1/usage`
pub(in crate::http) async fn read(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &PARAMETERS)?;
    let limit = query.whole(&LIMIT)?.unwrap_or(DEFAULT_ENTRIES);
    if !(1..=MAX_ENTRIES).contains(&limit) {
        return Err(refused(&LIMIT, "must be from 1 to 1000"));
    }
    let ReadOf { at, consistency, .. } = ReadOf::parse(&query)?;
    let request = RangeRequest {
        at,
        consistency,
        ..RangeRequest::usage(query.get(&parameter::PREFIX).unwrap_or_default())
    };
    request.check(&api.limits)?;
    let (header, page) = api.page(request.clone()).await?;
    let (basis, at) = (page.basis, ReadState::of(&page));
    let need = Extension(Need::Read(request.span.clone()));
    let mut count = Count(Some(UsageRanking::new(limit as usize)));
    let body = match page.cursor {
        None => Body::from(count.write(page)),
        Some(_) => streamed(api, request, page, count),
    };
    let response = (answer::header_fields(&header), Format::Json.fields(), need, body).into_response();
    Ok(answer::with_state(response, basis, Some(at)))
}

/// The sums of the pages so far; `None`: the document is written.
struct Count(Option<UsageRanking>);

impl PageWriter for Count {
    fn write(&mut self, page: RangePage) -> Bytes {
        let mut ranking = self.0.take().expect("no page follows the last one");
        ranking.add(page.usage.unwrap_or_default().into_vec());
        if page.cursor.is_some() {
            self.0 = Some(ranking);
            return Bytes::from_static(b" ");
        }
        let usage = ranking.finish(page.at);
        let entries = usage.entries.iter().map(|entry| UsageEntry {
            key: Octets::of(&entry.key),
            folder: entry.is_folder,
            keys: entry.keys,
            bytes: entry.bytes,
        });
        let document = Usage {
            entries: entries.collect(),
            entry_count: usage.entry_count,
            keys: usage.keys,
            bytes: usage.bytes,
            revision: usage.at.0,
        };
        json_bytes(&document).into()
    }

    fn before_error(&self) -> &'static [u8] {
        b""
    }
}
