//! Tests of the public wire API: round trips of all messages, hostile bytes, and golden bytes.

mod cluster_version;
mod frames;
mod golden;
mod history;
mod hostile;
mod messages;
mod node_messages;
mod reasons;
mod round_trip;
mod zero_copy;

use bytes::{Bytes, BytesMut};
use raftkv_protocol::FrameDecoder;
use tokio_util::codec::Decoder;

/// Maximum body length in these tests, in bytes.
const MAX_FRAME_BYTES: usize = 1 << 20;

/// Body of the single frame that `encode` writes.
fn body(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    let frame = FrameDecoder::new(MAX_FRAME_BYTES)
        .decode(&mut out)
        .expect("a valid frame")
        .expect("a whole frame");
    assert!(out.is_empty(), "{} bytes after the frame", out.len());
    frame
}
