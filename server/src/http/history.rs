//! `GET /v1/history`, `GET /v1/diff` and `POST /v1/undo`. Each call handles one page.

mod plans;
mod undo;

use axum::extract::Extension;
use axum::http::Uri;
use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Change, DiffPage, Difference, Header, HistoryRequest, HistorySubject, KeySpan, Request,
    Revision, Shape, format_utc,
};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::{Nullable, Octets, Record, Text, history as doc};
use super::error::HttpError;
use super::list::{self, cursor_of, cursor_text};
use super::number::Seconds;
use super::parameter::{self, Necessity, Parameter};
use super::query::Query;
use super::read::ReadOf;
pub(crate) use plans::UndoPlans;
pub(super) use undo::undo;

static ONE_KEY: Parameter = Parameter {
    about: "Instead of a range: this key.",
    necessity: Necessity::Optional,
    ..parameter::KEY
};
static LIMIT: Parameter = Parameter {
    about: "Maximum number of items in the page. Default and maximum: 1000.",
    ..parameter::LIMIT
};
static NEWEST: Parameter = Parameter {
    about: "The newest revision to include. Default: the latest.",
    ..parameter::REVISION
};
static FROM_REVISION: Parameter = Parameter {
    name: "from_revision",
    about: "The older revision.",
    ..parameter::REVISION
};
static AGO: Parameter = Parameter {
    about: "Instead of from_revision: the state of this long ago, a number with its unit (ms, s, m, h, d).",
    ..parameter::AGO
};
static TO_REVISION: Parameter = Parameter {
    name: "to_revision",
    about: "The newer revision. Default: the latest.",
    ..parameter::REVISION
};

/// The parameters of `GET /v1/history`.
pub(super) static HISTORY: [&Parameter; 10] = [
    &ONE_KEY,
    &parameter::PREFIX,
    &parameter::FROM,
    &parameter::TO,
    &NEWEST,
    &parameter::KEYS_ONLY,
    &LIMIT,
    &parameter::CURSOR,
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
];

/// The parameters of `GET /v1/diff`.
pub(super) static DIFF: [&Parameter; 11] = [
    &ONE_KEY,
    &parameter::PREFIX,
    &parameter::FROM,
    &parameter::TO,
    &FROM_REVISION,
    &AGO,
    &TO_REVISION,
    &LIMIT,
    &parameter::CURSOR,
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
];

/// `GET /v1/history`
pub(super) async fn history(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &HISTORY)?;
    let key = query.bytes(&ONE_KEY);
    let span = api.key_or_span(key.as_deref(), list::span(&query)?)?;
    let subject = key
        .clone()
        .map_or(HistorySubject::Changes(span), HistorySubject::Key);
    let request = request(&query, subject, &NEWEST)?;
    let shape = match query.is_set(&parameter::KEYS_ONLY)? {
        true => Shape::KeysOnly,
        false => Shape::Records,
    };
    let (header, page) = api.ask(Request::History(Box::new(request.clone()))).await?;
    let (changes, oldest, next) = match &page {
        Answer::History(page) => {
            let changes = page.changes.iter().map(|one| change(one, shape));
            (changes.collect(), page.oldest, page.cursor.clone())
        }
        Answer::Diff(page) => {
            let changes = page.differences.iter().map(|one| change_in_range(one, shape));
            (changes.collect(), page.from, page.cursor.clone())
        }
        other => return Err(unexpected(other)),
    };
    let next = HistoryRequest {
        cursor: next,
        ..request
    };
    let body = doc::History {
        key: key.as_deref().map(Octets::of),
        changes,
        oldest_revision: oldest.0,
        cursor: cursor(next.cursor.as_ref()),
        next_revision: next.cursor()?.map(|position| position.to.0),
    };
    Ok(answer::json(&header, &body))
}

/// `GET /v1/diff`
pub(super) async fn diff(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &DIFF)?;
    let from = match (query.whole(&FROM_REVISION)?, query.duration_ms(&AGO)?) {
        (Some(revision), None) => At::Revision(Revision(revision)),
        (None, Some(ago_ms)) => At::Ago { ago_ms },
        _ => {
            let message = "give the older state either as from_revision=R or as an age such as ago=10m";
            return Err(HttpError::bad_request(message));
        }
    };
    let span = api.key_or_span(query.get(&ONE_KEY), list::span(&query)?)?;
    let request = request(&query, HistorySubject::Diff { span, from }, &TO_REVISION)?;
    let (header, page) = api.diff(request).await?;
    let differences = page.differences.iter().map(|difference| {
        let before = difference.before.as_ref();
        doc::Difference {
            key: Octets::of(&difference.key),
            before: Nullable(before.map(|record| Record::without_key(record, Shape::Records))),
            change: change(&difference.change, Shape::Records),
        }
    });
    let body = doc::Diff {
        from_revision: page.from.0,
        to_revision: page.to.0,
        differences: differences.collect(),
        cursor: cursor(page.cursor.as_ref()),
    };
    Ok(answer::json(&header, &body))
}

impl Api {
    async fn diff(&self, request: HistoryRequest) -> Result<(Header, DiffPage), HttpError> {
        match self.ask(Request::History(Box::new(request))).await? {
            (header, Answer::Diff(page)) => Ok((header, page)),
            (_, other) => Err(unexpected(&other)),
        }
    }

    fn key_or_span(&self, key: Option<&[u8]>, span: Option<KeySpan>) -> Result<KeySpan, HttpError> {
        match (key, span) {
            (Some(key), None) => {
                self.limits.check_key(key)?;
                Ok(KeySpan::one(key))
            }
            (None, Some(span)) => Ok(span),
            _ => Err(HttpError::bad_request(
                "give either key or prefix; an empty prefix selects all keys",
            )),
        }
    }
}

/// The request with the options of a query; `to` names its newest revision.
fn request(query: &Query<'_>, subject: HistorySubject, to: &Parameter) -> Result<HistoryRequest, HttpError> {
    let limit = query.whole(&LIMIT)?.and_then(|limit| limit.try_into().ok());
    Ok(HistoryRequest {
        subject,
        to: query.whole(to)?.map(Revision),
        limit: limit.unwrap_or(u32::MAX),
        consistency: ReadOf::parse(query)?.consistency,
        cursor: query.get(&parameter::CURSOR).map(cursor_of).transpose()?,
    })
}

fn cursor(cursor: Option<&Bytes>) -> Nullable<String> {
    Nullable(cursor.map(|cursor| cursor_text(cursor)))
}

fn change(change: &Change, shape: Shape) -> doc::Change<'_> {
    let record = change.record.as_ref();
    let with_value = record.filter(|_| shape == Shape::Records);
    doc::Change {
        key: None,
        revision: change.revision.0,
        time: change.time_us.map(format_utc),
        author: change.author.as_deref(),
        deleted: record.is_none(),
        value: with_value.map(|record| Octets::of(&record.value)),
        create_revision: record.map(|record| record.create_revision.0),
        version: record.map(|record| record.version),
        lease: record.and_then(|record| record.lease).map(Text),
        remaining_seconds: change.remaining_ms.map(Seconds),
        before: None,
    }
}

/// A change with its key, and with the record that it replaced.
fn change_in_range(difference: &Difference, shape: Shape) -> doc::Change<'_> {
    let before = difference.before.as_ref().map(|record| Record {
        remaining_seconds: difference.before_remaining_ms.map(Seconds),
        ..Record::without_key(record, shape)
    });
    doc::Change {
        key: Some(Octets::of(&difference.key)),
        before,
        ..change(&difference.change, shape)
    }
}
