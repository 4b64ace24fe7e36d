//! The size of an answer, for rate limits and for bounds of memory.

use postcard::ser_flavors::Size;
use raftkv_protocol::Answer;
use serde::Serialize;

/// Size of the records in an answer, in bytes.
#[must_use]
pub fn answer_bytes(answer: &Answer) -> u64 {
    fn size(value: &impl Serialize) -> u64 {
        postcard::serialize_with_flavor(value, Size::default()).map_or(0, |size: usize| size as u64)
    }
    match answer {
        Answer::Found(record)
        | Answer::Read {
            record: Some(record), ..
        } => size(record),
        Answer::Txn(result) => size(&result.results),
        Answer::Range(page) => size(&page.kvs),
        Answer::History(page) => size(&page.changes),
        Answer::Diff(page) => size(&page.differences),
        Answer::Lease(lease) => size(lease),
        Answer::Leases(leases) => size(leases),
        _ => 0,
    }
}
