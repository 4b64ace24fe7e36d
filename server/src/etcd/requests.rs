//! Receives and decodes the requests of a call, within the memory budget of the node.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::http::{Request, Version};
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftkv_etcd::{Code, Decoded, Frames, Message, Status};
use raftkv_protocol::{self as native, ScrubCommand};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::reply::Encoding;
use super::session::Session;
use super::{Result, errors};
use crate::runtime::{Reservation, Transfer};

/// Size by which a received message can exceed `--max-request-bytes`, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;

/// Size from which a request is refused unread if its client has no permission at all. The methods that need
/// none have small requests.
const MAX_UNPERMITTED_BYTES: usize = 64 << 10;

/// Size up to which the requests of a stream are read ahead of its handler.
const READ_AHEAD_BYTES: usize = 4 << 20;

fn max_message_bytes(session: &Session) -> usize {
    session.service.settings.flags.max_request_bytes + MESSAGE_OVERHEAD_BYTES
}

/// The body of a call.
pub(super) struct Unread {
    body: Incoming,
    encoding: Encoding,
    is_http2: bool,
    held: Reservation,
}

impl Unread {
    pub(super) fn new(
        session: &Session,
        client: &Transfer,
        encoding: Encoding,
        request: Request<Incoming>,
    ) -> Unread {
        Unread {
            encoding,
            is_http2: request.version() == Version::HTTP_2,
            held: session.service.settings.memory.request(client),
            body: request.into_body(),
        }
    }

    /// Makes room for the bytes that were received so far.
    async fn hold(&mut self, session: &Session, bytes: usize) -> Result<()> {
        if bytes > MAX_UNPERMITTED_BYTES
            && let Some(grants) = session.login.grants()
            && grants.read_prefixes().is_empty()
            && grants.write_prefixes().is_empty()
        {
            // Only administrators pass; the others get their usual refusal.
            session.admit(native::Request::Scrub(ScrubCommand::Start))?;
        }
        let resized = self.held.resize_body(bytes, self.is_http2).await;
        resized.map_err(|_| errors::TOO_MANY_REQUESTS)
    }

    async fn data(&mut self) -> Result<Option<Bytes>> {
        let frame = self.body.frame().await.transpose().map_err(|_| incomplete())?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the whole body of a gateway call.
    async fn text(&mut self, session: &Session) -> Result<Bytes> {
        let (mut text, mut length) = (Ok(Vec::new()), 0);
        // A refused body is read to its end, because a client that still sends would miss the answer.
        while let Some(data) = self.data().await? {
            length += data.len();
            if length > max_message_bytes(session) * 3 / 2 {
                return Err(errors::TOO_LARGE);
            }
            let Ok(kept) = &mut text else { continue };
            kept.extend_from_slice(&data);
            if let Err(status) = self.hold(session, length).await {
                text = Err(status);
                self.held.set(0);
            }
        }
        let text = Bytes::from(text?);
        Ok(text.slice_ref(
            text.strip_prefix("\u{feff}".as_bytes())
                .unwrap_or(&text)
                .trim_ascii_end(),
        ))
    }

    /// Reads the first message of a gRPC call.
    async fn message(&mut self, session: &Session, is_only: bool) -> Result<Bytes> {
        let mut frames = Frames::new(max_message_bytes(session));
        let message = loop {
            match self.data().await? {
                Some(data) => frames.push(&data),
                None if frames.is_empty() => return Err(not_one()),
                None => return Err(incomplete()),
            }
            self.hold(session, frames.len()).await?;
            if let Some(message) = frames.pop_encoded()? {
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

    /// Reads the first request. With `is_only` the body has to end after it.
    pub(super) async fn first<M: Message>(
        mut self,
        session: &Session,
        is_only: bool,
    ) -> Result<(M, Reservation)> {
        let encoding = self.encoding;
        let encoded = match encoding {
            Encoding::Grpc => self.message(session, is_only).await?,
            Encoding::Json => self.text(session).await?,
        };
        let Unread { mut held, body, .. } = self;
        drop(body);
        held.depend_on(None);
        let decode = || {
            std::future::ready(match encoding {
                Encoding::Json if !encoded.is_empty() => Decoded::from_json(&encoded),
                // An empty body is a request without fields.
                Encoding::Json | Encoding::Grpc => Decoded::from_protobuf(encoded.clone()),
            })
        };
        let decoded = held
            .add(decode, |decoded: &Decoded<M>| decoded.list_bytes)
            .await?;
        if is_only && decoded.encoded_bytes < encoded.len() {
            return Err(not_one());
        }
        Ok((decoded.message, held))
    }

    /// Begins to read a stream of requests.
    pub(super) async fn all<M: Message>(mut self, session: &Session) -> Result<Requests<M>> {
        if self.encoding == Encoding::Json {
            let text = self.text(session).await?;
            // An invalid first request gets an HTTP status, which a running stream cannot send.
            if !text.is_empty() {
                Decoded::<M>::from_json(&text)?;
            }
            return Ok(Requests(Source::Received(text, self.held), PhantomData));
        }
        let ahead = Arc::new(ReadAhead {
            buffer: Mutex::new(Buffer {
                frames: Frames::new(max_message_bytes(session)),
                end: None,
            }),
            arrived: Notify::new(),
            taken: Notify::new(),
        });
        let task = tokio::spawn(self.read_ahead(session.clone(), ahead.clone()));
        Ok(Requests(
            Source::Arriving(ahead, task.abort_handle()),
            PhantomData,
        ))
    }

    /// Reads while the handler is busy. The crate `h2` closes a connection with too many unread frames, and
    /// etcd's Go client reads no responses while it cannot send.
    async fn read_ahead(mut self, session: Session, ahead: Arc<ReadAhead>) {
        loop {
            let (bytes, has_ended) = {
                let buffer = ahead.buffer();
                (buffer.frames.len(), buffer.end.is_some())
            };
            if has_ended || bytes >= READ_AHEAD_BYTES.max(2 * max_message_bytes(&session)) {
                self.held.set(bytes);
                ahead.taken.notified().await;
                continue;
            }
            let read = async {
                self.hold(&session, bytes).await?;
                self.data().await
            };
            let read = tokio::select! {
                read = read => read,
                () = ahead.taken.notified() => continue,
            };
            let mut buffer = ahead.buffer();
            match read {
                Ok(Some(data)) => buffer.frames.push(&data),
                // Clients open another stream only after `Unavailable`.
                Err(status) if status == errors::TOO_MANY_REQUESTS => {
                    buffer.end = Some(Err(errors::TIMED_OUT))
                }
                end => buffer.end = Some(end.map(drop)),
            }
            ahead.arrived.notify_one();
        }
    }
}

/// The bytes of a stream between the task that reads them and the handler.
struct ReadAhead {
    buffer: Mutex<Buffer>,
    arrived: Notify,
    taken: Notify,
}

struct Buffer {
    frames: Frames,
    end: Option<Result<()>>,
}

impl ReadAhead {
    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn next(&self) -> Result<Option<Bytes>> {
        loop {
            {
                let mut buffer = self.buffer();
                if let Some(message) = buffer.frames.pop_encoded()? {
                    self.taken.notify_one();
                    return Ok(Some(message));
                }
                if buffer.end.clone().transpose()?.is_some() {
                    return buffer.frames.is_empty().then_some(None).ok_or_else(incomplete);
                }
            }
            self.arrived.notified().await;
        }
    }
}

/// The requests of a stream. Each is decoded when the handler takes it.
pub(super) struct Requests<M>(Source, PhantomData<M>);

enum Source {
    /// gRPC requests, which arrive while responses are sent.
    Arriving(Arc<ReadAhead>, AbortHandle),
    /// The rest of the body of a gateway call.
    Received(Bytes, Reservation),
    Ended,
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Source::Arriving(_, task) = self {
            task.abort();
        }
    }
}

impl<M: Message> Requests<M> {
    /// Waits for the next request; `None`: the client sends no more. Cancelling this future loses nothing.
    pub(super) async fn next(&mut self) -> Result<Option<M>> {
        let decoded = match &mut self.0 {
            Source::Arriving(ahead, _) => ahead.next().await?.map(Decoded::from_protobuf).transpose()?,
            Source::Received(text, _held) if !text.is_empty() => {
                tokio::task::coop::consume_budget().await;
                let decoded = Decoded::from_json(text)?;
                text.advance(decoded.encoded_bytes);
                Some(decoded)
            }
            Source::Received(..) | Source::Ended => None,
        };
        if decoded.is_none() {
            self.0 = Source::Ended;
        }
        Ok(decoded.map(|decoded| decoded.message))
    }
}

fn not_one() -> Status {
    errors::own(Code::InvalidArgument, "this method takes exactly one request")
}

fn incomplete() -> Status {
    errors::own(Code::Canceled, "the request is incomplete")
}
