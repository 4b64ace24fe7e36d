//! `GET /v1/usage`: keys and bytes of the largest folders below a prefix.
//!
//! The count of a large range takes long. Its answer begins at once, and has a space for each page before the
//! document. So proxies keep the connection, and the count ends when the client has gone. A later error takes the
//! place of the document.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::Uri;
use axum::response::IntoResponse;
use bytes::Bytes;
use raftkv_protocol::{RangePage, RangeRequest, UsageRanking};

use crate::http::answer::{self, json_bytes};
use crate::http::api::{Api, Outcome, Shared};
use crate::http::documents::{Octets, Usage, UsageEntry};
use crate::http::error::HttpError;
use crate::http::listing::Format;
use crate::http::parameter::{self, Parameter};
use crate::http::query::{Query, refused};
use crate::http::read::ReadOf;
use crate::http::read_state::ReadState;
use crate::rights::Need;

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
    let count = Count {
        api,
        request,
        ranking: UsageRanking::new(limit as usize),
    };
    let body = match count.add(page) {
        (document, None) => Body::from(document),
        (_, rest) => Body::from_stream(futures_util::stream::unfold(rest, |rest| async move {
            let (text, rest) = rest?.step().await;
            Some((Ok::<_, Infallible>(text), rest))
        })),
    };
    let response = (answer::header_fields(&header), Format::Json.fields(), need, body).into_response();
    Ok(answer::with_state(response, basis, Some(at)))
}

/// A count with the request for its next page.
struct Count {
    api: Arc<Api>,
    request: RangeRequest,
    ranking: UsageRanking,
}

impl Count {
    /// Reads the next page. Returns the next part of the answer, and the count if it continues.
    async fn step(self) -> (Bytes, Option<Count>) {
        let page: Result<_, HttpError> = self.api.page(self.request.clone()).await;
        match page {
            Ok((_, page)) => self.add(page),
            Err(error) => (format!("{}\n", error.json().trim_end()).into(), None),
        }
    }

    fn add(mut self, page: RangePage) -> (Bytes, Option<Count>) {
        self.ranking.add(page.usage.unwrap_or_default().into_vec());
        if page.cursor.is_some() {
            self.request.cursor = page.cursor;
            return (Bytes::from_static(b" "), Some(self));
        }
        let usage = self.ranking.finish(page.at);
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
        (json_bytes(&document).into(), None)
    }
}
