//! `/v1/backup`: all data, as the file that `server restore` reads. It holds one piece in memory and requests
//! the next one when the client has read it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Extension;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use hyper::body::Frame;
use raftkv_node::rights::Need;
use raftkv_protocol::{Answer, BackupPiece, BackupRequest, Header, Request};

use super::api::{Api, Outcome, Shared, unexpected};
use super::error::HttpError;
use super::{answer, foreign_page};

/// Time-out of a piece. The first one waits until the node has flushed its memory to disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(120);

/// `GET`. Web pages of another origin are refused: a backup changes nothing, but it costs work, and a node
/// allows only a few at a time.
pub(super) async fn read(Extension(api): Shared, headers: HeaderMap) -> Outcome {
    foreign_page::refuse(&headers)?;
    let (header, first) = api.piece(BackupRequest::Begin).await?;
    let next = Next::Piece(first);
    let need = Extension(Need::Backup);
    Ok((answer::header_fields(&header), need, Pieces { api, next }).into_response())
}

/// `HEAD`, without starting a backup.
pub(super) async fn head(Extension(api): Shared) -> Outcome {
    api.admitted(Request::Backup(BackupRequest::Begin))?;
    let next = Next::Nothing;
    Ok(Pieces { api, next }.into_response())
}

impl Api {
    async fn piece(&self, request: BackupRequest) -> Result<(Header, BackupPiece), HttpError> {
        match self.ask_within(Request::Backup(request), PIECE_TIMEOUT).await? {
            (header, Answer::Backup(piece)) => Ok((header, piece)),
            (_, other) => Err(unexpected(&other)),
        }
    }
}

type Asked = Pin<Box<dyn Future<Output = Result<(Header, BackupPiece), HttpError>> + Send>>;

enum Next {
    Piece(BackupPiece),
    Asked(Asked),
    Nothing,
}

struct Pieces {
    api: Arc<Api>,
    next: Next,
}

impl Pieces {
    fn ask(&self, place: Bytes) -> Asked {
        let api = self.api.clone();
        Box::pin(async move { api.piece(BackupRequest::Continue(place)).await })
    }
}

impl IntoResponse for Pieces {
    fn into_response(self) -> Response {
        let kind = HeaderValue::from_static("application/octet-stream");
        ([(header::CONTENT_TYPE, kind)], Body::new(self)).into_response()
    }
}

impl HttpBody for Pieces {
    type Data = Bytes;
    /// An error closes the connection, so the client knows that the backup is incomplete.
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let piece = match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::Nothing => return Poll::Ready(None),
            Next::Piece(piece) => piece,
            Next::Asked(mut asked) => match asked.as_mut().poll(context) {
                Poll::Pending => {
                    self.next = Next::Asked(asked);
                    return Poll::Pending;
                }
                Poll::Ready(Ok((_, piece))) => piece,
                Poll::Ready(Err(error)) => return Poll::Ready(Some(Err(io::Error::other(error.json())))),
            },
        };
        if let Some(place) = piece.next {
            self.next = Next::Asked(self.ask(place));
        }
        let length = u32::try_from(piece.bytes.len()).expect("a piece is far below 4 GiB");
        let mut bytes = BytesMut::with_capacity(4 + piece.bytes.len());
        bytes.put_u32_le(length);
        bytes.put_slice(&piece.bytes);
        Poll::Ready(Some(Ok(Frame::data(bytes.freeze()))))
    }
}
