//! Messages in the body of a gRPC call: a compression flag, the length as a big-endian `u32`, and protobuf.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::HeaderValue;

use crate::{Code, Message, Status};

/// Media type of gRPC requests and responses.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

const PREFIX_BYTES: usize = 5;

/// Appends a message to a body.
///
/// # Panics
/// If the message has 4 GiB or more.
pub fn write_frame(out: &mut BytesMut, message: &impl Message) {
    let length = message.encoded_len();
    out.reserve(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(
        length
            .try_into()
            .expect("messages are limited to less than 4 GiB"),
    );
    message.encode(out).expect("the buffer grows");
}

/// Appends an encoded message to a body.
///
/// # Panics
/// If the message has 4 GiB or more.
pub fn write_payload(out: &mut BytesMut, payload: &Payload) {
    let length = u32::try_from(payload.bytes.len()).expect("messages are limited to less than 4 GiB");
    out.put_u8(payload.is_compressed.into());
    out.put_u32(length);
    out.put_slice(&payload.bytes);
}

/// An encoded message.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Payload {
    /// Its protobuf, or the compressed form of that.
    pub bytes: Bytes,
    /// True if it is compressed by the method in the header field `grpc-encoding`.
    pub is_compressed: bool,
}

/// Decoder of the messages of a body.
#[derive(Debug)]
pub struct Frames {
    received: BytesMut,
    max_bytes: usize,
}

impl Frames {
    /// Creates a decoder for messages of up to `max_bytes`.
    #[must_use]
    pub fn new(max_bytes: usize) -> Frames {
        Frames {
            received: BytesMut::new(),
            max_bytes,
        }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Number of received bytes that are not decoded yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.received.len()
    }

    /// Returns whether all received bytes were decoded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.received.is_empty()
    }

    /// Size of the next message with its prefix; `None`: the prefix is not complete yet.
    #[must_use]
    pub fn announced_len(&self) -> Option<usize> {
        let [_, length @ ..] = self.received.first_chunk::<PREFIX_BYTES>()?;
        Some(PREFIX_BYTES.saturating_add(u32::from_be_bytes(*length) as usize))
    }

    /// Decodes the next message; `None`: it is not complete yet.
    ///
    /// # Errors
    /// If the message is compressed, too large or malformed.
    pub fn pop<M: Message>(&mut self) -> Result<Option<M>, Status> {
        let payload = self.pop_payload()?;
        if payload.as_ref().is_some_and(|payload| payload.is_compressed) {
            return Err(Status::fixed(
                Code::Unimplemented,
                "compressed messages are not supported",
            ));
        }
        let message = payload.map(|payload| M::decode(payload.bytes)).transpose();
        message.map_err(|error| Status::new(Code::Internal, error.to_string()))
    }

    /// Like [`Frames::pop`], but leaves the message encoded.
    ///
    /// # Errors
    /// If the message is too large.
    pub fn pop_payload(&mut self) -> Result<Option<Payload>, Status> {
        let Some(&[compression, ref length @ ..]) = self.received.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let (length, max) = (u32::from_be_bytes(*length) as usize, self.max_bytes);
        if length > max {
            let message = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        if self.received.len() - PREFIX_BYTES < length {
            return Ok(None);
        }
        self.received.advance(PREFIX_BYTES);
        let bytes = self.received.split_to(length).freeze();
        if self.received.len() < length {
            // An idle stream must not keep the buffer of a large message.
            self.received = BytesMut::from(&self.received[..]);
        }
        Ok(Some(Payload {
            bytes,
            is_compressed: compression != 0,
        }))
    }

    /// Takes the first message off a part of a body, without a copy; `None`: it is not complete.
    pub fn take_first(data: &mut Bytes) -> Option<Payload> {
        let &[compression, ref length @ ..] = data.first_chunk::<PREFIX_BYTES>()?;
        let end = PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
        (end <= data.len()).then(|| Payload {
            bytes: data.split_to(end).slice(PREFIX_BYTES..),
            is_compressed: compression != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::PutRequest;

    #[test]
    fn messages_arrive_in_pieces_of_any_size() {
        let put = PutRequest {
            key: "k".into(),
            lease: 7,
            ..PutRequest::default()
        };
        let mut body = BytesMut::new();
        write_frame(&mut body, &put);
        assert_eq!(body[..], [0, 0, 0, 0, 5, 0x0a, 1, b'k', 0x18, 7]);
        write_frame(&mut body, &PutRequest::default());
        for size in 1..=body.len() {
            let (mut frames, mut decoded) = (Frames::new(5), Vec::<PutRequest>::new());
            for piece in body.chunks(size) {
                frames.push(piece);
                decoded.extend(std::iter::from_fn(|| frames.pop::<PutRequest>().unwrap()));
            }
            assert_eq!(decoded, [put.clone(), PutRequest::default()]);
            assert!(frames.is_empty());
        }
    }

    #[test]
    fn bad_frames_are_refused() {
        for (bytes, code) in [
            (&[1, 0, 0, 0, 0][..], Code::Unimplemented),
            (&[0, 0, 0, 0, 6], Code::ResourceExhausted),
            (&[0, 0, 0, 0, 2, 0x0a, 9], Code::Internal),
        ] {
            let mut frames = Frames::new(5);
            frames.push(bytes);
            assert_eq!(frames.pop::<PutRequest>().unwrap_err().code, code);
        }
    }
}
