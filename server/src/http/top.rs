//! `GET /v1/top`: the load of the whole cluster by user, address or prefix.

use axum::Extension;
use axum::http::Uri;
use raftkv_protocol::{Consumer, Grouping, Load, MAX_TOP_DEPTH, MAX_TOP_ROWS};

use super::answer;
use super::api::{Outcome, Shared};
use super::documents::{Octets, top as doc};
use super::error::HttpError;
use super::parameter::{Form, Necessity, Parameter};
use super::query::{Query, refused};
use crate::access::Admitted;

static BY: Parameter = Parameter {
    name: "by",
    about: "The property by which calls are summed up: user (the default), address or prefix.",
    form: Form::Word(&["user", "address", "prefix"]),
    example: "prefix",
    necessity: Necessity::Optional,
};
static DEPTH: Parameter = Parameter {
    name: "depth",
    about: "With by=prefix: the number of folders in a prefix, 1 to 8. Default: 2.",
    form: Form::Whole,
    example: "3",
    necessity: Necessity::Optional,
};
static LIMIT: Parameter = Parameter {
    name: "limit",
    about: "Maximum number of rows, 1 to 200. Default: 20.",
    form: Form::Whole,
    example: "10",
    necessity: Necessity::Optional,
};

pub(super) static PARAMETERS: [&Parameter; 3] = [&BY, &DEPTH, &LIMIT];

pub(super) async fn read(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &PARAMETERS)?;
    let limit = up_to(&query, &LIMIT, MAX_TOP_ROWS as u64)?.unwrap_or(20);
    let grouping = match (query.get(&BY), up_to(&query, &DEPTH, MAX_TOP_DEPTH.into())?) {
        (None | Some(b"user"), None) => Grouping::User,
        (Some(b"address"), None) => Grouping::Address,
        (Some(b"prefix"), depth) => Grouping::Prefix {
            depth: depth.unwrap_or(2) as u8,
        },
        (None | Some(b"user" | b"address"), Some(_)) => return Err(refused(&DEPTH, "needs by=prefix")),
        (Some(_), _) => return Err(refused(&BY, "must be user, address or prefix")),
    };
    let guard = Admitted::administrator(api.grants.as_ref())?;
    let (header, top) = api.node_handle.top(grouping, guard, api.request_timeout).await?;
    let missing = top.missing.iter().map(|(id, error)| doc::Uncounted { id, error });
    let body = doc::Top {
        rows: top.rows.iter().take(limit as usize).map(row).collect(),
        total: document(&top.total),
        nodes: top.nodes.into(),
        missing: missing.collect(),
    };
    Ok(answer::json(&header, &body))
}

fn up_to(query: &Query<'_>, parameter: &Parameter, max: u64) -> Result<Option<u64>, HttpError> {
    match query.whole(parameter)? {
        Some(number) if !(1..=max).contains(&number) => {
            Err(refused(parameter, &format!("must be 1 to {max}")))
        }
        number => Ok(number),
    }
}

fn row((consumer, load): &(Consumer, Load)) -> doc::TopRow<'_> {
    let mut row = doc::TopRow {
        user: None,
        address: None,
        prefix: None,
        load: document(load),
    };
    match consumer {
        Consumer::User(name) => row.user = Some(name),
        Consumer::Address(address) => row.address = Some(address.to_string()),
        Consumer::Prefix(prefix) => row.prefix = Some(Octets::of(prefix)),
        _ => {}
    }
    row
}

fn document(load: &Load) -> doc::Load {
    doc::Load {
        calls: load.calls,
        failed: load.failed,
        keys: load.keys,
        bytes_in: load.bytes_in,
        bytes_out: load.bytes_out,
        time_us: load.time_us,
        costly_us: load.costly_us,
        watches: load.watches,
        held_bytes: load.held_bytes,
    }
}
