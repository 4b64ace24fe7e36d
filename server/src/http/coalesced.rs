//! Sends the HTTP/2 frames of one turn of a connection's task together.
//!
//! The crate `h2` flushes after each payload of 256 bytes or more. That is a system call for nearly every
//! gRPC response, and took a third of the HTTP thread's time.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Size from which collected bytes are sent before more are accepted.
const FULL_BYTES: usize = 32 << 10;

/// A stream that defers a flush: it wakes the task, whose next read or flush sends the bytes.
#[derive(Debug)]
pub(super) struct Coalesced<S> {
    stream: S,
    is_on: bool,
    unsent: BytesMut,
    /// Bytes were written since the last flush.
    has_new: bool,
}

impl<S: AsyncWrite + Unpin> Coalesced<S> {
    /// Wraps a stream. It is unchanged until [`Coalesced::turn_on`].
    pub(super) fn new(stream: S) -> Coalesced<S> {
        Coalesced {
            stream,
            is_on: false,
            unsent: BytesMut::new(),
            has_new: false,
        }
    }

    pub(super) fn turn_on(&mut self) {
        self.is_on = true;
    }

    pub(super) fn get_ref(&self) -> &S {
        &self.stream
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.unsent.advance(count),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unsent.is_empty() {
            // A full socket does not prevent reading.
            let _ = self.poll_send(context)?;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.is_on {
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        }
        if self.unsent.len() >= FULL_BYTES {
            ready!(self.poll_send(context))?;
        }
        let before = self.unsent.len();
        for slice in slices {
            let room = FULL_BYTES - self.unsent.len();
            self.unsent.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        self.has_new = true;
        Poll::Ready(Ok(self.unsent.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_new) {
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        self.poll_send(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn frames_are_sent_together_and_none_is_lost() {
        let mut coalesced = Coalesced::new(Vec::new());
        coalesced.turn_on();
        for frame in [b"a", b"b"] {
            coalesced.write_all(frame).await.unwrap();
            coalesced.flush().await.unwrap();
        }
        assert_eq!(coalesced.stream, b"");
        coalesced.flush().await.unwrap();
        assert_eq!(coalesced.stream, b"ab");
        coalesced.write_all(&vec![0; FULL_BYTES + 5]).await.unwrap();
        assert_eq!(coalesced.stream.len(), FULL_BYTES + 2);
        coalesced.shutdown().await.unwrap();
        assert_eq!(coalesced.stream.len(), FULL_BYTES + 7);
    }
}
