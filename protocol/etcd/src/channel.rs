//! A gRPC client on one HTTP/2 connection. Failures of the connection have the code `Unavailable`.

use bytes::{Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, StatusCode, header};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{CONTENT_TYPE, Code, Frames, Message, Status, write_frame};

/// Flow-control window of a call. The connection has room for several, so one unread call blocks no other.
const WINDOW_BYTES: u32 = 4 << 20;

/// A connection, shared by its clones and closed after the last of them.
#[derive(Clone, Debug)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    origin: String,
    /// Header fields that are sent with each call, such as `token`.
    pub metadata: HeaderMap,
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Status {
        Status::new(
            Code::Unavailable,
            format!("the HTTP/2 connection failed: {error}"),
        )
    }
}

impl Channel {
    /// Starts HTTP/2 on a connection to `origin`, such as `http://host:2379`.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        origin: String,
    ) -> Result<Channel, Status> {
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(8 * WINDOW_BYTES);
        let (sender, connection) = builder.handshake(stream).await?;
        // The calls on the connection see how it ends.
        tokio::spawn(connection);
        Ok(Channel {
            sender,
            origin,
            metadata: HeaderMap::new(),
        })
    }

    /// Calls a method, such as `/etcdserverpb.KV/Put`, with one request and one response.
    ///
    /// # Errors
    /// The status of the server, or the failure of the connection.
    pub async fn call<R: Message>(&self, path: &str, request: &impl Message) -> Result<R, Status> {
        let mut call = self.begin(path, framed(request), true).await?;
        match (call.next().await?, call.next::<R>().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(Status::fixed(
                Code::Internal,
                "the server did not send exactly one response",
            )),
        }
    }

    /// Begins a call with many requests or responses.
    ///
    /// # Errors
    /// As for [`Channel::call`].
    pub async fn stream(&self, path: &str, first: &impl Message) -> Result<Streaming, Status> {
        self.begin(path, framed(first), false).await
    }

    /// Begins a call with one request and many responses.
    ///
    /// # Errors
    /// As for [`Channel::call`].
    pub async fn download(&self, path: &str, request: &impl Message) -> Result<Streaming, Status> {
        self.begin(path, framed(request), true).await
    }

    /// Reports whether the connection can still begin calls.
    pub async fn is_open(&self) -> bool {
        self.sender.clone().ready().await.is_ok()
    }

    async fn begin(&self, path: &str, first: Bytes, is_last: bool) -> Result<Streaming, Status> {
        let mut request = Request::post(format!("{}{path}", self.origin))
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .header(header::TE, "trailers")
            .body(())
            .map_err(|error| Status::new(Code::InvalidArgument, format!("{}: {error}", self.origin)))?;
        request.headers_mut().extend(self.metadata.clone());
        let (response, mut requests) = self.sender.clone().ready().await?.send_request(request, false)?;
        requests.send_data(first, is_last)?;
        let (head, responses) = response.await?.into_parts();
        if head.status != StatusCode::OK {
            let message = format!("{} is no gRPC server: it answers {}", self.origin, head.status);
            return Err(Status::new(Code::Unknown, message));
        }
        match Status::read(&head.headers) {
            Some(status) if status.code != Code::OK => Err(status),
            _ => Ok(Streaming {
                requests,
                responses,
                frames: Frames::new(usize::MAX),
            }),
        }
    }
}

fn framed(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    write_frame(&mut out, message);
    out.freeze()
}

/// A call in progress. Dropping it cancels the call.
#[derive(Debug)]
pub struct Streaming {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    frames: Frames,
}

impl Streaming {
    /// Queues another request.
    ///
    /// # Errors
    /// If the call has ended.
    pub fn send(&mut self, request: &impl Message) -> Result<(), Status> {
        Ok(self.requests.send_data(framed(request), false)?)
    }

    /// Waits for the next response; `None`: the call has succeeded. Cancelling this future loses nothing.
    ///
    /// # Errors
    /// As for [`Channel::call`].
    pub async fn next<R: Message>(&mut self) -> Result<Option<R>, Status> {
        loop {
            if let Some(response) = self.frames.pop()? {
                return Ok(Some(response));
            }
            let Some(data) = self.responses.data().await.transpose()? else {
                break;
            };
            self.responses.flow_control().release_capacity(data.len())?;
            self.frames.push(&data);
        }
        match self.responses.trailers().await?.as_ref().and_then(Status::read) {
            Some(status) if status.code == Code::OK => Ok(None),
            Some(status) => Err(status),
            None => Err(Status::fixed(
                Code::Unavailable,
                "the call ended without a status",
            )),
        }
    }
}
