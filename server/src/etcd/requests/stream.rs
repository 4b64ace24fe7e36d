//! The requests of a stream, which arrive while its responses are sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftkv_etcd::{Decoded, Frames, Message, Status};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::json::JsonRequests;
use super::{RequestBody, Unread, incomplete, max_json_bytes};
use crate::etcd::gzip::Inflater;
use crate::etcd::reply::{Encoding, no_permit};
use crate::etcd::session::Session;
use crate::etcd::{Result, errors};
use crate::metrics::{CallCounts, MethodName};
use crate::runtime::UNCOUNTED_BYTES;

/// Size up to which the requests of a stream are read ahead of its handler, unless a single one can be larger.
const READ_AHEAD_BYTES: usize = 4 << 20;

impl Unread {
    /// Begins to read a stream of requests. `is_endless`: the answer has the permit for its connection, and ends
    /// when the node stops.
    pub(in crate::etcd) async fn all<M: Message>(
        self,
        session: &Session,
        method: &'static MethodName,
        is_endless: bool,
    ) -> Result<Requests<M>> {
        let is_json = self.encoding == Encoding::Json;
        let has_http_status = is_json && matches!(self.body, RequestBody::Http(_));
        let ahead = Arc::new(ReadAhead {
            buffer: Mutex::new(Buffer {
                decoder: match self.encoding {
                    Encoding::Grpc => Decoder::Grpc(Frames::new(self.inflater.max_bytes), self.inflater),
                    Encoding::Json => {
                        Decoder::Json(JsonRequests::new(max_json_bytes(&session.service.settings)))
                    }
                },
                end: None,
            }),
            arrived: Notify::new(),
            taken: Notify::new(),
        });
        let task = tokio::spawn(self.read_ahead(session.clone(), ahead.clone(), is_json && !is_endless));
        let mut requests = Requests {
            calls: session.service.calls.clone(),
            method,
            first: None,
            source: Some(Source(ahead, task.abort_handle())),
        };
        if has_http_status {
            // An invalid first request gets an HTTP status, which a running stream cannot send.
            requests.first = requests.next().await?.map(Box::new);
        }
        Ok(requests)
    }

    /// Reads while the handler is busy. The crate `h2` closes a connection with too many unread frames, and
    /// etcd's Go client reads no responses while it cannot send.
    async fn read_ahead(mut self, session: Session, ahead: Arc<ReadAhead>, can_overstay: bool) {
        let max_bytes = READ_AHEAD_BYTES.max(2 * self.inflater.max_bytes);
        let mut overstayed = can_overstay.then(|| Box::pin(overstay(&session)));
        loop {
            let (bytes, has_ended) = {
                let buffer = ahead.buffer();
                (buffer.decoder.len(), buffer.end.is_some())
            };
            if has_ended || bytes >= max_bytes {
                self.held.set(bytes);
                ahead.taken.notified().await;
                continue;
            }
            let read = async {
                self.hold(&session, bytes).await?;
                self.data().await
            };
            let read = tokio::select! {
                biased;
                read = read => read,
                () = ahead.taken.notified() => continue,
                Some(status) = futures_util::future::OptionFuture::from(overstayed.as_mut()) => Err(status),
            };
            let mut buffer = ahead.buffer();
            match read {
                Ok(Some(data)) => buffer.decoder.push(&data),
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

/// Waits until the open body of a gateway call has to end. A short one needs no permit, so that watches cannot
/// prevent renewals.
async fn overstay(session: &Session) -> Status {
    let settings = &session.service.settings;
    let mut stop = settings.stop.guard();
    let without_permit = async {
        tokio::time::sleep(settings.body_timeout).await;
        if let Some(_permit) = settings.endless_answers.try_acquire(session.service.owner()) {
            std::future::pending().await
        }
    };
    tokio::select! {
        () = stop.begun() => errors::STOPPED,
        () = without_permit => no_permit(),
    }
}

/// Splits the received bytes into requests.
enum Decoder {
    Grpc(Frames, Inflater),
    Json(JsonRequests),
}

impl Decoder {
    fn push(&mut self, data: &Bytes) {
        match self {
            Decoder::Grpc(frames, _) => frames.push(data),
            Decoder::Json(requests) => requests.push(data),
        }
    }

    fn len(&self) -> usize {
        match self {
            Decoder::Grpc(frames, _) => frames.len(),
            Decoder::Json(requests) => requests.len(),
        }
    }

    fn pop<M: Message>(&mut self) -> Result<Option<Decoded<M>>> {
        match self {
            Decoder::Grpc(frames, inflater) => frames
                .pop_payload()?
                .map(|payload| Decoded::from_protobuf(inflater.inflate(&payload)?))
                .transpose(),
            Decoder::Json(requests) => requests.pop(),
        }
    }

    /// Checks that the body has not ended within a request.
    fn finish(&self) -> Result<()> {
        match self {
            Decoder::Grpc(frames, _) if frames.is_empty() => Ok(()),
            Decoder::Grpc(..) => Err(incomplete()),
            Decoder::Json(requests) => requests.finish(),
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
    decoder: Decoder,
    end: Option<Result<()>>,
}

impl ReadAhead {
    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn next<M: Message>(&self) -> Result<Option<M>> {
        // Requests that need no answer must not keep the thread from other calls.
        tokio::task::coop::consume_budget().await;
        loop {
            {
                let mut buffer = self.buffer();
                let before = buffer.decoder.len();
                let decoded = buffer.decoder.pop()?;
                // A small buffer neither stops the reading task, nor holds memory that it could return.
                if buffer.decoder.len() < before && before > UNCOUNTED_BYTES {
                    self.taken.notify_one();
                }
                if let Some(decoded) = decoded {
                    return Ok(Some(decoded.message));
                }
                if buffer.end.clone().transpose()?.is_some() {
                    return buffer.decoder.finish().map(|()| None);
                }
            }
            self.arrived.notified().await;
        }
    }
}

/// The requests of a stream. Each is decoded when the handler takes it.
pub(in crate::etcd) struct Requests<M> {
    calls: CallCounts,
    method: &'static MethodName,
    /// A request that was read before the handler began.
    first: Option<Box<M>>,
    /// `None` after the last request.
    source: Option<Source>,
}

/// The buffer, and the task that fills it.
struct Source(Arc<ReadAhead>, AbortHandle);

impl Drop for Source {
    fn drop(&mut self) {
        self.1.abort();
    }
}

impl<M: Message> Requests<M> {
    /// Waits for the next request; `None`: the client sends no more. Cancelling this future loses nothing.
    pub(in crate::etcd) async fn next(&mut self) -> Result<Option<M>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(*first));
        }
        let Some(Source(ahead, _)) = &self.source else {
            return Ok(None);
        };
        let request: Option<M> = ahead.next().await?;
        match &request {
            Some(request) => self.calls.received_in_stream(self.method, request.encoded_len()),
            None => self.source = None,
        }
        Ok(request)
    }
}
