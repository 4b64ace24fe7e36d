//! Encoding of messages between nodes.
//!
//! ```text
//! all messages     GroupId, PeerMessage, as the types derive it; then:
//! Append           count, payload_bytes, entry header * count, payload * count
//! SnapshotPart     length, the part, raw
//! SnapshotReply    length, the position, raw
//! ```
//! `entries` encodes the entries of an append.

use bytes::{Bytes, BytesMut};

use super::entries::{append_entries, take_entries};
use super::{append, expect_end, take};
use crate::{GroupId, PeerMessage, ProtocolError, RaftBody, write_frame};

pub(super) const EXPECTED: &str = "a message between nodes";

/// Appends a message between nodes as one frame.
pub fn encode_peer(out: &mut BytesMut, message: &PeerMessage) {
    write_frame(out, |out| {
        let PeerMessage::Raft(raft) = message else {
            return append(out, &(GroupId(0), message));
        };
        append(out, &(raft.group, message));
        match &raft.body {
            RaftBody::Append { entries, .. } => append_entries(out, entries),
            RaftBody::SnapshotPart { part: raw, .. } | RaftBody::SnapshotReply { position: raw, .. } => {
                append(out, &raw.len());
                out.extend_from_slice(raw);
            }
            _ => {}
        }
    });
}

/// Decodes the body of a frame between nodes. Payloads are slices of it.
///
/// # Errors
/// If the body is not a message of this version.
#[expect(
    clippy::needless_pass_by_value,
    reason = "a frame is not needed after its message is decoded"
)]
pub fn decode_peer(body: Bytes) -> Result<PeerMessage, ProtocolError> {
    let ((group, mut message), mut rest) = take::<(GroupId, PeerMessage)>(EXPECTED, &body)?;
    if let PeerMessage::Raft(raft) = &mut message {
        raft.group = group;
        match &mut raft.body {
            RaftBody::Append { entries, .. } => (*entries, rest) = (take_entries(&body, rest)?, &[]),
            RaftBody::SnapshotPart { part: raw, .. } | RaftBody::SnapshotReply { position: raw, .. } => {
                let (taken, after) = take::<&[u8]>(EXPECTED, rest)?;
                (*raw, rest) = (body.slice_ref(taken), after);
            }
            _ => {}
        }
    }
    expect_end(EXPECTED, rest)?;
    Ok(message)
}
