//! Encoding of the entries of an append: their number, the total length of their payloads, all headers, all
//! payloads.
//!
//! With the total length, one pass over the entry headers is enough to cut the payloads out of the frame.

use bytes::{Bytes, BytesMut};

use super::peer::EXPECTED;
use super::{append, expect_end, take};
use crate::{EntriesError, ProtocolError, WireEntry};

/// Minimum size of an entry header, in bytes: one byte for each field.
const MIN_ENTRY_HEADER_BYTES: usize = 7;

/// Maximum number of entries to allocate memory for before their headers are read.
const MAX_ENTRIES_AHEAD: usize = 1024;

/// Appends the number of `entries`, the length of their payloads, their headers and their payloads.
pub(super) fn append_entries(out: &mut BytesMut, entries: &[WireEntry]) {
    let payload_bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    append(out, &(entries.len(), payload_bytes));
    for entry in entries {
        append(out, &(entry, entry.payload.len()));
    }
    out.reserve(payload_bytes);
    for entry in entries {
        out.extend_from_slice(&entry.payload);
    }
}

/// Reads the entries from `rest`, the end of `frame`.
pub(super) fn take_entries(frame: &Bytes, rest: &[u8]) -> Result<Vec<WireEntry>, ProtocolError> {
    let ((count, payload_bytes), rest) = take::<(u64, u64)>(EXPECTED, rest)?;
    let headers_length = usize::try_from(payload_bytes)
        .ok()
        .and_then(|bytes| rest.len().checked_sub(bytes));
    let Some(headers_length) = headers_length else {
        let (announced, available) = (payload_bytes, rest.len());
        return Err(EntriesError::PayloadsMissing { announced, available }.into());
    };
    let (mut headers, mut payloads) = rest.split_at(headers_length);
    let max = (headers.len() / MIN_ENTRY_HEADER_BYTES).min(MAX_ENTRIES_AHEAD);
    let mut entries = Vec::with_capacity(usize::try_from(count).map_or(max, |count| count.min(max)));
    for position in 0..count {
        let ((mut entry, payload_bytes), later) = take::<(WireEntry, u64)>("an entry's header", headers)?;
        let length = usize::try_from(payload_bytes).unwrap_or(usize::MAX);
        let Some((payload, later_payloads)) = payloads.split_at_checked(length) else {
            return Err(EntriesError::PayloadTooLong { position }.into());
        };
        (headers, payloads) = (later, later_payloads);
        entry.payload = frame.slice_ref(payload);
        entries.push(entry);
    }
    expect_end("the entry headers of an append", headers)?;
    match payloads.len() {
        0 => Ok(entries),
        count => Err(EntriesError::PayloadLeftOver { count }.into()),
    }
}
