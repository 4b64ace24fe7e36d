//! Answers as JSON. The node, the term and the revision of an answer are header fields.

use std::cell::RefCell;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use raftkv_protocol::{
    Header, KeyValue, LeaderHint, Member, NodeInfo, OpResult, Previous, ReadBasis, Record, Revision, Status,
};
use serde::Serialize;

use super::documents::{self, Nullable, Octets};
use super::number::Seconds;
use super::read_state::ReadState;
use super::write::Written;
use crate::runtime::Reservation;

/// Initial capacities of a body and of the header fields.
const USUAL_BODY_BYTES: usize = 512;
const USUAL_FIELDS: usize = 8;

/// Size of a record without its key and value, and of a result without its records, at most.
const RECORD_BYTES: usize = 200;
const RESULT_BYTES: usize = 100;

/// The content type of JSON.
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

impl From<&LeaderHint> for documents::Leader {
    fn from(hint: &LeaderHint) -> documents::Leader {
        documents::Leader {
            id: hint.name.clone(),
            address: hint.address.clone(),
            http: Nullable(hint.http.clone()),
        }
    }
}

pub(super) fn found(header: &Header, key: &[u8], record: &Record, remaining: Option<Seconds>) -> Response {
    let body = documents::Found {
        key: Octets::of(key),
        value: Octets::of(&record.value),
        revision: record.mod_revision.0,
        remaining_seconds: remaining,
    };
    json(header, &body)
}

pub(super) fn put(header: &Header, key: &[u8], mut written: Written, previous: Previous) -> Response {
    let room = written.room.take();
    let body = documents::Written {
        key: Octets::of(key),
        revision: written.revision.0,
        previous: written.before(previous),
    };
    json_within(header, &body, room)
}

pub(super) fn deleted(header: &Header, key: &[u8], mut written: Written, previous: Previous) -> Response {
    let room = written.room.take();
    let body = documents::Deleted {
        key: Octets::of(key),
        deleted: written.is_change,
        revision: written.revision.0,
        previous: written.before(previous),
    };
    json_within(header, &body, room)
}

pub(super) fn status(header: &Header, status: &Status, info: &NodeInfo) -> Response {
    json(header, &documents::Status::new(status, Some(info)))
}

pub(super) fn members(header: &Header, members: &[Member]) -> Response {
    let members = members.iter().map(documents::Member::new).collect();
    json(header, &documents::Members { members })
}

/// Adds header fields with the method of a read and the state that was read.
pub(super) fn with_state(
    mut response: Response,
    basis: Option<ReadBasis>,
    at: Option<ReadState>,
) -> Response {
    let fields = response.headers_mut();
    if let Some(basis) = basis {
        add_basis(fields, basis);
    }
    if let Some(at) = at {
        at.add_to(fields);
    }
    response
}

fn add_basis(fields: &mut HeaderMap, basis: ReadBasis) {
    let mut add = |name: &'static str, text: String| {
        let value = HeaderValue::try_from(text).expect("words and digits are a header value");
        fields.insert(HeaderName::from_static(name), value);
    };
    match basis {
        ReadBasis::ReadIndex => add("raftkv-read-basis", "read_index".to_owned()),
        ReadBasis::LeaderLease => add("raftkv-read-basis", "leader_lease".to_owned()),
        ReadBasis::Local {
            applied_index,
            leader_contact_ms,
        } => {
            add("raftkv-read-basis", "local".to_owned());
            add("raftkv-applied-index", applied_index.to_string());
            if let Some(age) = leader_contact_ms {
                add("raftkv-leader-contact-ms", age.to_string());
            }
        }
    }
}

pub(super) fn ready(header: &Header, warning: Option<&str>) -> Response {
    json(header, &documents::Ready { ready: true, warning })
}

/// An answer with a JSON body and the header fields of the node.
pub(super) fn json(header: &Header, body: &impl Serialize) -> Response {
    json_within(header, body, None)
}

/// Like [`json`], with an optional reservation. The buffer gets that size, because reallocation can double it.
pub(super) fn json_within(header: &Header, body: &impl Serialize, room: Option<Reservation>) -> Response {
    let mut response = Response::new(match room {
        Some(room) => {
            let text = encode(body, room.bytes());
            Body::from(room.keep_for(text.into()))
        }
        None => Body::from(json_bytes(body)),
    });
    *response.headers_mut() = header_fields(header);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// The JSON body of an answer. It ends with a newline, so that a shell's prompt begins on its own line.
pub(super) fn json_bytes(body: &impl Serialize) -> Vec<u8> {
    encode(body, USUAL_BODY_BYTES)
}

/// The size of a key or value as JSON, at most. A control character takes six bytes, and base64 a third more.
pub(super) fn text_bytes(bytes: &[u8]) -> usize {
    let added = |byte: &u8| 5 * usize::from(*byte < b' ') + usize::from(matches!(byte, b'"' | b'\\'));
    match std::str::from_utf8(bytes) {
        Ok(_) => bytes.len() + bytes.iter().map(added).sum::<usize>(),
        Err(_) => bytes.len().div_ceil(3) * 4,
    }
}

/// The size of records at most, by the `size` of their keys and values.
pub(super) fn records_bytes(kvs: &[KeyValue], size: fn(&[u8]) -> usize) -> usize {
    let sizes = kvs
        .iter()
        .map(|kv| RECORD_BYTES + size(&kv.key) + size(&kv.record.value));
    sizes.sum()
}

/// Likewise for the results of a transaction.
pub(super) fn results_bytes(results: &[OpResult], size: fn(&[u8]) -> usize) -> usize {
    let records = |result: &OpResult| match result {
        OpResult::Put { previous } => records_bytes(previous.as_slice(), size),
        OpResult::Incremented { .. } => 0,
        OpResult::Deleted { previous: kvs, .. } | OpResult::Got { kvs, .. } => records_bytes(kvs, size),
        OpResult::Txn { results, .. } => results_bytes(results, size),
    };
    results.iter().map(|result| RESULT_BYTES + records(result)).sum()
}

fn encode(body: &impl Serialize, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(capacity);
    serde_json::to_writer(&mut bytes, body).expect("plain data in memory");
    bytes.push(b'\n');
    bytes
}

/// The header fields with cluster, node, term, revision and history epoch of an answer.
pub(super) fn header_fields(header: &Header) -> HeaderMap {
    thread_local! {
        /// The last header without its revision, and its fields. They rarely change, and a copy of them costs much
        /// less than new ones.
        static LAST: RefCell<Option<(Header, HeaderMap)>> = const { RefCell::new(None) };
    }
    let lasting = Header {
        revision: Revision(0),
        ..*header
    };
    let mut fields = LAST.with_borrow_mut(|last| {
        last.take_if(|(known, _)| *known != lasting);
        let (_, known) = last.get_or_insert_with(|| (lasting, lasting_fields(header)));
        let mut fields = HeaderMap::with_capacity(USUAL_FIELDS);
        for (name, value) in &*known {
            fields.insert(name, value.clone());
        }
        fields
    });
    fields.insert(
        const { HeaderName::from_static("raftkv-revision") },
        header.revision.0.into(),
    );
    fields
}

fn lasting_fields(header: &Header) -> HeaderMap {
    let mut fields = HeaderMap::new();
    let mut add = |name: &'static str, value: HeaderValue| {
        fields.insert(HeaderName::from_static(name), value);
    };
    let hexadecimal = |text: String| HeaderValue::try_from(text).expect("hex digits are a header value");
    if let Some(cluster) = header.cluster {
        add("raftkv-cluster-id", hexadecimal(cluster.to_string()));
    }
    add("raftkv-node-id", hexadecimal(header.node.to_string()));
    add("raftkv-term", HeaderValue::from(header.term));
    add("raftkv-history-epoch", HeaderValue::from(header.epoch.0));
    fields
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{HistoryEpoch, NodeId};

    use super::*;

    #[test]
    fn the_fields_follow_each_change_of_the_header() {
        for (term, revision) in [(1, 5), (1, 6), (2, 6), (1, 5)] {
            let fields = header_fields(&Header {
                cluster: None,
                node: NodeId(7),
                term,
                revision: Revision(revision),
                epoch: HistoryEpoch(3),
            });
            let found = ["raftkv-term", "raftkv-revision"].map(|name| fields[name].clone());
            assert_eq!(
                (found, fields.len()),
                ([term, revision].map(HeaderValue::from), 4)
            );
        }
    }
}
