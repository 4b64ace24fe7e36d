//! Encoding of messages as bodies of frames.
//!
//! A body begins with a header in postcard, which is compact but does not describe itself: a released struct
//! never changes, variants are only appended, and a test compares the bytes of each version with golden
//! files. Raw bytes (keys, values, commands, payloads of entries) follow the header unencoded. The encoder
//! copies them once into the output; decoders return them as slices of the frame.

mod client;
mod entries;
mod handshake;
mod peer;

use bytes::BytesMut;
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};

use crate::ProtocolError;

pub use client::{
    ClientRequest, ConnectionContext, begin_watch_response, decode_request, decode_response, encode_request,
    encode_response, encode_watch_part, peek_request,
};
pub use handshake::{
    decode_handshake_reply, decode_hello, encode_handshake_reply, encode_hello, encode_hello_line,
};
pub use peer::{decode_peer, encode_peer};

/// Postcard output that appends directly to a buffer.
struct Appender<'a>(&'a mut BytesMut);

impl Flavor for Appender<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.extend_from_slice(&[byte]);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Appends the encoding of `value`.
pub(crate) fn append(out: &mut BytesMut, value: &impl Serialize) {
    postcard::serialize_with_flavor(value, Appender(out))
        .expect("a growing buffer takes everything, and our types only hold sequences of known length");
}

/// Decodes a `T` from the start of `bytes` and returns the remaining bytes.
pub(crate) fn take<'a, T: Deserialize<'a>>(
    expected: &'static str,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), ProtocolError> {
    postcard::take_from_bytes(bytes).map_err(|source| ProtocolError::Malformed { expected, source })
}

/// Checks that nothing follows a message without raw bytes.
pub(crate) fn expect_end(expected: &'static str, rest: &[u8]) -> Result<(), ProtocolError> {
    match rest.len() {
        0 => Ok(()),
        count => Err(ProtocolError::TrailingBytes { expected, count }),
    }
}
