//! Responses of a stream: messages, or bytes that other streams send too.

use bytes::{Bytes, BytesMut};
use raftkv_etcd::{Message, write_frame};

use super::reply::Encoding;

/// Size from which a complete shared message is worth a frame of HTTP/2. Smaller ones are copied into a batch.
const SHARED_BYTES: usize = 1 << 10;

/// Like [`SHARED_BYTES`] for a message with a head of its own, which needs a second frame.
const SPLIT_BYTES: usize = 16 << 10;

/// The form in which a call sends its responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Style {
    pub(super) encoding: Encoding,
    /// Each piece of the body has to consist of whole messages.
    pub(super) is_whole: bool,
}

/// A response of a stream.
pub(super) trait Outgoing: Send + 'static {
    type Message: Message;

    fn prepare(self, style: Style) -> Prepared<Self::Message>;
}

impl<R: Message> Outgoing for R {
    type Message = R;

    fn prepare(self, _: Style) -> Prepared<R> {
        Prepared::Message(self)
    }
}

/// A response that is ready to be written.
#[derive(Debug)]
pub(super) enum Prepared<R> {
    Message(R),
    /// The two halves of an encoded message, which are both copied.
    Joined(Vec<u8>, Bytes),
    /// Like `Joined`, but the second half is sent without a copy. Its owner counts its memory.
    Shared(Vec<u8>, Bytes),
}

impl<R: Message> Prepared<R> {
    /// An encoded message, of which other calls send the `body` too. `head` can be empty.
    pub(super) fn encoded(head: Vec<u8>, body: Bytes, style: Style) -> Prepared<R> {
        let is_shared = match style.encoding {
            // Some clients parse each chunk as one document.
            Encoding::Json => head.is_empty(),
            Encoding::Grpc if head.is_empty() => body.len() >= SHARED_BYTES,
            Encoding::Grpc => !style.is_whole && body.len() >= SPLIT_BYTES,
        };
        match is_shared {
            true => Prepared::Shared(head, body),
            false => Prepared::Joined(head, body),
        }
    }

    /// Memory that [`Prepared::write`] needs, in bytes.
    pub(super) fn own_bytes(&self) -> usize {
        match self {
            Prepared::Message(message) => message.encoded_len(),
            Prepared::Joined(head, body) => head.len() + body.len(),
            Prepared::Shared(head, _) => head.len(),
        }
    }

    /// Appends the response, and returns the shared bytes that have to follow. In JSON it is one line.
    pub(super) fn write(self, encoding: Encoding, out: &mut BytesMut) -> Option<Bytes> {
        match (self, encoding) {
            (Prepared::Message(message), Encoding::Grpc) => write_frame(out, &message),
            (Prepared::Message(message), Encoding::Json) => {
                out.unsplit(Bytes::from(line(&message)).into());
            }
            (Prepared::Joined(head, body), _) => {
                out.reserve(head.len() + body.len());
                out.extend_from_slice(&head);
                out.extend_from_slice(&body);
            }
            (Prepared::Shared(head, body), _) => {
                out.extend_from_slice(&head);
                return Some(body);
            }
        }
        None
    }
}

/// A response in a stream of the gateway.
pub(super) fn line<R: Message>(response: &R) -> String {
    let mut line = String::with_capacity(128 + response.encoded_len() * 3 / 2);
    line.push_str(r#"{"result":"#);
    R::write(response, &mut line);
    line + "}\n"
}
