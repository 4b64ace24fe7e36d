//! Receives and decodes the requests of a call, within the memory budget of the node.

mod body;
mod json;
mod stream;

use axum::http::{Request, Version, header};
use bytes::Bytes;
use hyper::body::Incoming;
use raftkv_etcd::{Code, Decoded, Frames, Message, Payload, Status};
use raftkv_protocol::{self as native, ScrubCommand};
use tokio::sync::mpsc;

pub(super) use stream::Requests;

use super::gzip::{self, Inflater};
use super::reply::Encoding;
use super::session::{Session, Settings};
use super::{Result, errors};
use crate::metrics::CallCounts;
use crate::runtime::{Announced, Reservation, STREAM_WINDOW_BYTES, Transfer};

/// Size by which a received message can exceed `--max-request-bytes`, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;

/// Size from which a request is refused unread if its client has no permission at all. The methods that need
/// none have small requests.
const MAX_UNPERMITTED_BYTES: usize = 64 << 10;

fn max_message_bytes(settings: &Settings) -> usize {
    settings.flags.max_request_bytes + MESSAGE_OVERHEAD_BYTES
}

/// Maximum size of a request of the gateway: the largest message in base64.
pub(super) fn max_json_bytes(settings: &Settings) -> usize {
    max_message_bytes(settings) * 3 / 2
}

/// The origin of the bytes of a call.
pub(super) enum RequestBody {
    Http(body::Body),
    /// The messages of a WebSocket.
    Socket(mpsc::Receiver<Bytes>),
}

impl RequestBody {
    pub(super) fn of(request: Request<Incoming>) -> Request<RequestBody> {
        let is_http2 = request.version() == Version::HTTP_2;
        request.map(|body| RequestBody::Http(body::Body::new(body, is_http2)))
    }

    /// The most that can arrive in the memory of the node without being read.
    fn arriving(&self) -> Option<u64> {
        match self {
            RequestBody::Http(body) => body.arriving(),
            RequestBody::Socket(_) => None,
        }
    }

    async fn data(&mut self) -> Result<Option<Bytes>> {
        Ok(match self {
            RequestBody::Http(body) => {
                let frame = body.frame().await.transpose().map_err(|_| incomplete())?;
                frame.map(|frame| frame.into_data().unwrap_or_default())
            }
            RequestBody::Socket(messages) => messages.recv().await,
        })
    }
}

/// Reads the body of a refused call of the gateway, because an unread one ends its connection. An open body has no
/// end to wait for.
pub(super) async fn discard_refused(request: &mut Request<RequestBody>, settings: &Settings) {
    let fields = request.headers();
    let is_coming = fields.contains_key(header::CONTENT_LENGTH) && !fields.contains_key(header::EXPECT);
    if let (true, RequestBody::Http(body)) = (is_coming, request.body_mut()) {
        body.discard(max_json_bytes(settings)).await;
    }
}

/// The body of a call.
pub(super) struct Unread {
    body: RequestBody,
    announced: Announced,
    encoding: Encoding,
    inflater: Inflater,
    calls: CallCounts,
    held: Reservation,
}

impl Unread {
    pub(super) fn new(
        session: &Session,
        client: &Transfer,
        encoding: Encoding,
        request: Request<RequestBody>,
    ) -> Unread {
        Unread {
            announced: Announced::by(request.headers()),
            encoding,
            inflater: Inflater {
                is_used: gzip::is_used(request.headers()),
                max_bytes: max_message_bytes(&session.service.settings),
            },
            calls: session.service.calls.clone(),
            held: session.service.memory.request(client),
            body: request.into_body(),
        }
    }

    /// Makes room for the bytes that were received so far.
    async fn hold(&mut self, session: &Session, bytes: usize) -> Result<()> {
        check_permitted(session, bytes)?;
        let resized = self.held.resize_body(bytes, self.body.arriving()).await;
        resized.map_err(|_| errors::TOO_MANY_REQUESTS)
    }

    /// Waits for room for the only message of a call, which has `total` bytes, at most a window. The rest of it is
    /// read meanwhile. That shows a client that sends more, so the call need not count for a whole window.
    async fn hold_announced(&mut self, session: &Session, frames: &mut Frames, total: usize) -> Result<()> {
        check_permitted(session, total)?;
        let read_rest = async {
            while frames.len() <= total {
                match self.body.data().await? {
                    Some(data) => frames.push(&data),
                    None => std::future::pending().await,
                }
            }
            Err(not_one())
        };
        tokio::select! {
            biased;
            resized = self.held.resize_body(total, Some(total as u64)) => resized.map_err(|_| errors::TOO_MANY_REQUESTS)?,
            failed = read_rest => return failed,
        }
        self.held.set(frames.len());
        Ok(())
    }

    async fn data(&mut self) -> Result<Option<Bytes>> {
        self.body.data().await
    }

    /// Reads the whole body of a gateway call, or the first message of its WebSocket.
    async fn text(&mut self, session: &Session) -> Result<Bytes> {
        let text = match &mut self.body {
            RequestBody::Http(_) => self.collect(session).await?,
            RequestBody::Socket(messages) => {
                let text = messages.recv().await.ok_or_else(incomplete)?;
                check_permitted(session, text.len())?;
                // The socket has waited for this room, and now releases it.
                self.held.set(text.len());
                text
            }
        };
        Ok(text.slice_ref(
            text.strip_prefix("\u{feff}".as_bytes())
                .unwrap_or(&text)
                .trim_ascii_end(),
        ))
    }

    async fn collect(&mut self, session: &Session) -> Result<Bytes> {
        let limit = max_json_bytes(&session.service.settings);
        if self.announced.exceeds(limit) {
            if let (RequestBody::Http(body), false) = (&mut self.body, self.announced.awaits_continue) {
                Box::pin(body.discard(limit)).await;
            }
            return Err(errors::TOO_LARGE);
        }
        let (mut text, mut length) = (Ok(Vec::new()), 0);
        // A refused body is read to its end, because a client that still sends would miss the answer.
        while let Some(data) = self.data().await? {
            length += data.len();
            if length > limit {
                return Err(errors::TOO_LARGE);
            }
            let Ok(kept) = &mut text else { continue };
            kept.extend_from_slice(&data);
            if let Err(status) = self.hold(session, length).await {
                text = Err(status);
                self.held.set(0);
            }
        }
        text.map(Bytes::from)
    }

    /// Reads the first message of a gRPC call.
    async fn message(&mut self, session: &Session, is_only: bool) -> Result<Payload> {
        let mut frames = Frames::new(self.inflater.max_bytes);
        let message = loop {
            match self.data().await? {
                Some(data) => frames.push(&data),
                None if frames.is_empty() => return Err(not_one()),
                None => return Err(incomplete()),
            }
            check_permitted(session, frames.len())?;
            if !self.held.try_resize(frames.len()) {
                let can_read_on = is_only && self.body.arriving().is_some();
                match frames.announced_len() {
                    Some(total) if can_read_on && total <= STREAM_WINDOW_BYTES as usize => {
                        Box::pin(self.hold_announced(session, &mut frames, total)).await?;
                    }
                    _ => self.hold(session, frames.len()).await?,
                }
            }
            if let Some(message) = frames.pop_payload()? {
                break message;
            }
        };
        while is_only
            && frames.is_empty()
            && let Some(data) = self.data().await?
        {
            frames.push(&data);
        }
        if is_only && !frames.is_empty() {
            Err(not_one())
        } else {
            Ok(message)
        }
    }

    /// Reads the first request. With `is_only` a gRPC body has to end after it. Like etcd, the gateway ignores the rest.
    pub(super) async fn first<M: Message>(
        mut self,
        session: &Session,
        is_only: bool,
    ) -> Result<(M, Reservation)> {
        let inflater = self.inflater;
        match self.encoding {
            Encoding::Grpc => {
                let payload = self.message(session, is_only).await?;
                self.decode(|| {
                    let encoded = inflater.inflate(&payload)?;
                    check_permitted(session, encoded.len())?;
                    let inflated_bytes = if payload.is_compressed { encoded.len() } else { 0 };
                    Ok((Decoded::from_protobuf(encoded)?, inflated_bytes))
                })
                .await
            }
            Encoding::Json => {
                let text = self.text(session).await?;
                self.decode(|| {
                    // An empty body is a request without fields.
                    let decoded = Decoded::from_json(if text.is_empty() { b"{}" } else { &text })?;
                    Ok((decoded, 0))
                })
                .await
            }
        }
    }

    /// Decodes a request that has arrived. `decode` also returns the memory that it took for keys and values.
    async fn decode<M: Message>(
        self,
        decode: impl Fn() -> Result<(Decoded<M>, usize)>,
    ) -> Result<(M, Reservation)> {
        let Unread {
            mut held,
            body,
            calls,
            ..
        } = self;
        drop(body);
        held.depend_on(None);
        let size = |(decoded, bytes): &(Decoded<M>, usize)| decoded.list_bytes + bytes;
        let (decoded, _) = held.add(|| std::future::ready(decode()), size).await?;
        calls.received(decoded.message.encoded_len());
        Ok((decoded.message, held))
    }
}

/// Refuses a large request of a client without any permission.
fn check_permitted(session: &Session, bytes: usize) -> Result<()> {
    if bytes > MAX_UNPERMITTED_BYTES
        && let Some(grants) = session.login.grants()
        && grants.is_empty()
    {
        // The client gets its usual refusal.
        session.admit(native::Request::Scrub(ScrubCommand::Start))?;
    }
    Ok(())
}

fn not_one() -> Status {
    errors::own(Code::InvalidArgument, "this method takes exactly one request")
}

fn incomplete() -> Status {
    errors::own(Code::Canceled, "the request is incomplete")
}
