//! gzip for the messages of a gRPC call. Responses are compressed if the requests are.

use std::io::{self, Read, Write};

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use futures_util::stream::TryStreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use raftkv_etcd::{Code, Frames, Payload, Status, write_payload};

use super::{Result, errors};
use crate::runtime::{MemoryBudget, Transfer};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Size below which a response is sent as it is.
const MIN_BYTES: usize = 1 << 10;

/// Size that is compressed before other calls get their turn.
const STEP_BYTES: usize = 64 << 10;

/// Returns whether the header of a call announces gzip.
pub(super) fn is_used(fields: &HeaderMap) -> bool {
    fields.get(ENCODING) == Some(&GZIP)
}

/// Decoder of the messages of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Inflater {
    pub(super) is_used: bool,
    /// Maximum size of a message after decompression.
    pub(super) max_bytes: usize,
}

impl Inflater {
    /// Returns the protobuf of a message.
    pub(super) fn inflate(self, payload: &Payload) -> Result<Bytes> {
        if !payload.is_compressed {
            return Ok(payload.bytes.clone());
        }
        if !self.is_used {
            let message = "a compressed message needs grpc-encoding: gzip; use that, or turn compression off";
            return Err(errors::own(Code::Unimplemented, message));
        }
        let (mut message, max) = (Vec::new(), self.max_bytes);
        MultiGzDecoder::new(&payload.bytes[..])
            .take(max as u64 + 1)
            .read_to_end(&mut message)
            .map_err(|error| {
                errors::own(Code::Internal, &format!("the request is not valid gzip: {error}"))
            })?;
        if message.len() > max {
            let message = format!("grpc: received message after decompression larger than max {max}");
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        Ok(message.into())
    }
}

/// Compresses the messages of a response. Each piece of its body has to consist of whole messages.
pub(super) fn compress(mut response: Response, memory: MemoryBudget, client: Transfer) -> Response {
    if Status::read(response.headers()).is_some() {
        // A refusal has no body, and must not get one.
        return response;
    }
    response.headers_mut().insert(ENCODING, GZIP);
    response.map(|body| {
        let frames = BodyStream::new(body).and_then(move |frame| {
            let (held, client) = (memory.response(), client.clone());
            async move {
                let Some(data) = frame.data_ref().filter(|data| data.len() >= MIN_BYTES) else {
                    return Ok(frame);
                };
                let data = compress_messages(data.clone()).await.map_err(axum::Error::new)?;
                Ok(Frame::data(held.until_sent(data, &client)))
            }
        });
        Body::new(StreamBody::new(frames))
    })
}

async fn compress_messages(mut data: Bytes) -> io::Result<Bytes> {
    let mut out = bytes::BytesMut::new();
    while let Some(mut payload) = Frames::take_first(&mut data) {
        if payload.bytes.len() >= MIN_BYTES {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            for step in payload.bytes.chunks(STEP_BYTES) {
                encoder.write_all(step)?;
                tokio::task::yield_now().await;
            }
            (payload.bytes, payload.is_compressed) = (encoder.finish()?.into(), true);
        }
        write_payload(&mut out, &payload);
    }
    assert!(
        data.is_empty(),
        "a piece of a response consists of whole messages"
    );
    Ok(out.freeze())
}
